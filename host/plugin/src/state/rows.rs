//! The rows of the `write` that is running.

use std::sync::Arc;

use mz_sink_core::batch::{Access, BatchRows, PullError};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::declared::UNEXPECTED_NULL;
use mz_sink_core::delivery::AWAITS_RECORD;
use mz_sink_core::json::RowWriter;
use sha2::{Digest, Sha256};
use wasmtime::component::Resource;

use super::acknowledged::AcknowledgedRows;
use super::not_null::WithheldRows;
use super::refused::Refused;
use super::{State, Stop};
use crate::bindings::BatchHandle;
use crate::bindings::materialize::sink::{changes, types};
use crate::budget::Held;
use crate::convert;
use crate::limits::{Exceeded, Limit, Limits};
use crate::text::clean;

/// Rows that a guest reads again after a rewind count as progress, but only for this many rewinds
/// per `write`. A guest may need several slow passes over its rows. One that reads the same rows
/// for ever must be stopped by `idle_timeout`. Rows that the guest reads for the first time in this
/// `write` always count.
const REWINDS: u32 = 16;
/// The length of a hash in hex and its line break.
const HASHED_LINE: usize = 65;
/// The longest category and message of a rejected row, in bytes.
const CATEGORY: usize = 64;
const MESSAGE: usize = 2 << 10;

/// The rows of a `write`, lent to the guest until it returns.
pub(super) struct Lent {
    rows: Box<dyn BatchRows>,
    handle: u32,
    refused: Refused,
    acknowledged: AcknowledgedRows,
    /// How far into the batch the guest has pulled, in rows.
    furthest: u64,
    rewinds: u32,
    /// Some rows were read but could not be given to the guest. The guest must rewind first, because
    /// the next pull would skip them.
    has_gap: bool,
    withheld: WithheldRows,
    /// The result of the next pull, if its rows had to be checked for NULLs first.
    checked: Option<NextRows>,
}

type NextRows = Result<Option<(u64, Arc<Chunk>)>, PullError>;

/// Pulled rows, and the position of the first of them.
pub(super) type Pulled = (u64, Held<Arc<Chunk>>);

impl State {
    /// Lends `rows` to the guest for one `write`, and returns the batch handle to pass to it.
    ///
    /// # Errors
    /// Returns an error if the memory budget cannot cover another handle.
    pub(crate) fn lend(
        &mut self,
        rows: Box<dyn BatchRows>,
    ) -> Result<Resource<BatchHandle>, Exceeded> {
        let handle = self.host.handles.give()?;
        self.batch = Some(Lent {
            rows,
            handle,
            refused: Refused::new(self.host.account.budget.nothing()),
            acknowledged: AcknowledgedRows::default(),
            furthest: 0,
            rewinds: 0,
            has_gap: false,
            withheld: WithheldRows::default(),
            checked: None,
        });
        Ok(Resource::new_own(handle))
    }

    fn open(&mut self, handle: &Resource<BatchHandle>) -> Result<&mut Lent, PullError> {
        match &mut self.batch {
            Some(lent) if lent.handle == handle.rep() => Ok(lent),
            _ => Err(PullError::SourceLost(
                "the batch is no longer valid: `write` has returned".to_owned(),
            )),
        }
    }

    /// Waits for the source of a streamed snapshot.
    async fn wait_for_rows(&mut self, handle: &Resource<BatchHandle>, access: Access) {
        let clocks = self.clocks.clone();
        if let Ok(lent) = self.open(handle) {
            let is_excused = lent.rewinds <= REWINDS;
            std::future::poll_fn(|context| {
                let ready = lent.rows.poll_ready(context, access);
                clocks.set_starved(is_excused && ready.is_pending());
                ready
            })
            .await;
        }
    }

    /// Waits for the rows of the next pull, and makes dead letters of those with an unexpected NULL.
    async fn prepare_pull(
        &mut self,
        handle: &Resource<BatchHandle>,
        max: usize,
    ) -> wasmtime::Result<()> {
        let required = self.required_columns.clone();
        loop {
            self.wait_for_rows(handle, Access::Next(max)).await;
            let lent = match self.open(handle) {
                Ok(lent) if !required.is_empty() && lent.checked.is_none() => lent,
                _ => return Ok(()),
            };
            let (first_row, chunk) = match lent.rows.next(max.max(1)) {
                Ok(Some(next)) => next,
                other => {
                    lent.checked = Some(other);
                    return Ok(());
                }
            };
            let (kept, violations) = required.split(chunk);
            for (index, message) in violations {
                let row = first_row + index as u64;
                let rejected = self
                    .reject_row(handle, row, UNEXPECTED_NULL, message, None)
                    .await?;
                let lent = self.open(handle)?;
                if let Err(error) = rejected {
                    // The error stays until a rewind, because the chunk has been consumed.
                    lent.checked = Some(Err(error));
                    return Ok(());
                }
                lent.withheld.insert(row);
            }
            if kept.rows() > 0 {
                let lent = self.open(handle)?;
                lent.checked = Some(Ok(Some((lent.withheld.guest_position(first_row), kept))));
                return Ok(());
            }
        }
    }

    pub(super) fn pull(
        &mut self,
        handle: &Resource<BatchHandle>,
        max_bytes: usize,
    ) -> Result<Option<Pulled>, PullError> {
        let max = max_bytes.clamp(1, self.host.account.limits.pull_bytes.max(1));
        self.host.result_permit = self.host.account.budget.nothing();
        // Reserve memory before reading the rows. A single row can exceed `max`, which is only
        // known afterwards, so the permit is resized below.
        let mut permit = self.host.account.budget.take(max).map_err(over)?;
        let lent = self.open(handle)?;
        if lent.has_gap {
            return Err(PullError::Limit(
                "earlier rows were not delivered to the sink; call `rewind` to return to the \
                 first row"
                    .to_owned(),
            ));
        }
        if let Some(Err(error)) = &lent.checked {
            return Err(error.clone());
        }
        let next = lent.checked.take().unwrap_or_else(|| lent.rows.next(max));
        let Some((first_row, chunk)) = next? else {
            return Ok(None);
        };
        if let Err(exceeded) = permit.resize(chunk.byte_len()) {
            lent.has_gap = true;
            return Err(over(exceeded));
        }
        // A pull at the end of the rows is no progress, and neither is reading the same rows for
        // ever.
        let end = first_row + chunk.rows() as u64;
        let is_further = end > lent.furthest || lent.rewinds <= REWINDS;
        let is_first = lent.furthest == 0;
        lent.furthest = lent.furthest.max(end);
        if is_further && !lent.rows.info().snapshot_of.is_empty() {
            if is_first {
                self.host.reporter.requests().resolve_all();
            }
            self.clocks.renew();
            // Also reset the quota of random bytes, unless the operator has lowered it, because a
            // sink may generate a UUID for each row of a snapshot.
            if self.host.limits().random >= Limits::default().random {
                self.random = 0;
            }
        }
        if is_further {
            self.clocks.progress();
        }
        Ok(Some((first_row, Held::new(permit, chunk))))
    }

    pub(super) fn pull_json(
        &mut self,
        handle: &Resource<BatchHandle>,
        max_bytes: usize,
    ) -> Result<Option<String>, PullError> {
        let max_bytes = max_bytes.min(self.host.account.limits.pull_bytes);
        let Some((first_row, chunk)) = self.pull(handle, max_bytes / self.json_factor)? else {
            return Ok(None);
        };
        let text = self.json(first_row, &chunk);
        if text.is_err() {
            self.open(handle)?.has_gap = true;
        }
        Ok(Some(self.host.hand_over(text?)))
    }

    fn json(&mut self, first_row: u64, chunk: &Chunk) -> Result<Held<String>, PullError> {
        let writer = self
            .views
            .get(chunk.view as usize)
            .filter(|writer| writer.view().columns.len() == chunk.columns.len())
            .ok_or_else(|| {
                PullError::SourceLost("the rows do not match the view that was opened".to_owned())
            })?;
        let mut out = Vec::new();
        writer.write_rows(chunk, first_row, 0..chunk.rows(), &mut out);
        let permit = self
            .host
            .account
            .budget
            .take(out.capacity())
            .map_err(over)?;
        self.json_factor = out.len().div_ceil(chunk.byte_len().max(1)).max(1);
        // The rows do not change, so pulling them again cannot help.
        let text = String::from_utf8(out).map_err(|_| {
            PullError::Limit(format!(
                "a text value of `{}` is not UTF-8, which JSON cannot represent; pull columns \
                 instead",
                writer.view().name
            ))
        })?;
        Ok(Held::new(permit, text))
    }

    async fn reject_for_guest(
        &mut self,
        batch: Resource<BatchHandle>,
        row: u64,
        category: &str,
        message: &str,
        server_message: Option<&str>,
    ) -> wasmtime::Result<Result<(), changes::PullError>> {
        self.host.reporter.requests().resolve_all();
        let row = self
            .open(&batch)
            .map_or(row, |lent| lent.withheld.batch_position(row));
        let rejected = self.reject_row(&batch, row, category, message, server_message);
        Ok(rejected.await?.map_err(convert::pull_error))
    }

    /// Makes a dead letter of a row. The guest gets the inner error, and can continue. The outer
    /// error stops the guest, because the row would be lost.
    async fn reject_row(
        &mut self,
        batch: &Resource<BatchHandle>,
        row: u64,
        category: &str,
        message: &str,
        server_message: Option<&str>,
    ) -> wasmtime::Result<Result<(), PullError>> {
        match self.open(batch).map(|lent| lent.refused.contains(row)) {
            Ok(false) => {}
            // A guest may reject the same row again after a rewind. The row is already stored.
            Ok(true) => return Ok(Ok(())),
            Err(error) => return Ok(Err(error)),
        }
        self.wait_for_rows(batch, Access::Reject(row)).await;
        let account = self.host.account.clone();
        let limits = &account.limits;
        let lent = self.open(batch)?;
        let usage = &account.usage;
        let piece = lent.rows.piece().unwrap_or_default();
        if !piece.is_retry {
            let earlier = if category == AWAITS_RECORD {
                0
            } else {
                piece.rejections
            };
            let rows = earlier + lent.refused.rows() + 1;
            usage.check(Limit::RejectRows, rows, limits.reject_rows)?;
        }
        let category = clean(category, CATEGORY);
        let message = clean(message, MESSAGE);
        let server_message = server_message.map(|text| clean(text, MESSAGE));
        let rejected = lent.rows.reject_with_server_message(
            row,
            &category,
            &message,
            server_message.as_deref(),
        );
        let bytes = match rejected {
            Ok(bytes) => bytes,
            Err(PullError::NotKept(text)) => return Err(Stop::NotKept(text).into()),
            Err(error) => return Ok(Err(error)),
        };
        lent.refused.insert(row, bytes)?;
        let total_bytes = lent.refused.bytes();
        self.host.flusher = lent.rows.flusher();
        usage.check(Limit::RejectBytes, total_bytes, limits.reject_bytes)?;
        // The dead letter of a key that was already waiting replaces its earlier one.
        if (bytes > 0 || category != AWAITS_RECORD) && !piece.is_retry {
            account.refuse()?;
        }
        self.clocks.progress();
        Ok(Ok(()))
    }
}

impl changes::Host for State {
    fn value_types(&mut self, view: u32) -> wasmtime::Result<Option<Vec<changes::ValueType>>> {
        let typed = self.views.get(view as usize).filter(|view| view.is_typed());
        Ok(typed.map(|view| {
            view.view()
                .columns
                .iter()
                .map(convert::value_type)
                .collect()
        }))
    }
}

impl changes::HostBatch for State {
    fn info(&mut self, batch: Resource<BatchHandle>) -> wasmtime::Result<changes::Info> {
        match self.open(&batch) {
            Ok(lent) => Ok(convert::info(lent.rows.info())),
            Err(error) => Err(Stop::Contract(error.to_string()).into()),
        }
    }

    fn origin(
        &mut self,
        batch: Resource<BatchHandle>,
        view: u32,
    ) -> wasmtime::Result<Option<String>> {
        let lent = self
            .open(&batch)
            .map_err(|error| Stop::Contract(error.to_string()))?;
        let other = lent.rows.origin_checkpoint(view).map(str::to_owned);
        let checkpoint = other.as_ref().unwrap_or(&self.next_checkpoint);
        let view = self.views.get(view as usize).map(RowWriter::view);
        Ok(view.and_then(|view| Checkpoint::origin(checkpoint, &view.name)))
    }

    fn is_resync(&mut self, batch: Resource<BatchHandle>, view: u32) -> wasmtime::Result<bool> {
        match self.open(&batch) {
            Ok(lent) => Ok(lent.rows.resync_of().contains(&view)),
            Err(error) => Err(Stop::Contract(error.to_string()).into()),
        }
    }

    async fn next(
        &mut self,
        batch: Resource<BatchHandle>,
        max_bytes: u32,
    ) -> wasmtime::Result<Result<Option<types::Chunk>, changes::PullError>> {
        let max = (max_bytes as usize).min(self.host.account.limits.pull_bytes);
        self.prepare_pull(&batch, max).await?;
        let pulled = self.pull(&batch, max_bytes as usize).and_then(|next| {
            next.map(|(first_row, chunk)| convert::chunk(first_row, self.host.hand_over(chunk)))
                .transpose()
        });
        Ok(pulled.map_err(convert::pull_error))
    }

    async fn next_json(
        &mut self,
        batch: Resource<BatchHandle>,
        max_bytes: u32,
    ) -> wasmtime::Result<Result<Option<String>, changes::PullError>> {
        let max = (max_bytes as usize).min(self.host.account.limits.pull_bytes);
        self.prepare_pull(&batch, max / self.json_factor).await?;
        Ok(self
            .pull_json(&batch, max_bytes as usize)
            .map_err(convert::pull_error))
    }

    fn hash_lines(&mut self, _: Resource<BatchHandle>, text: String) -> wasmtime::Result<String> {
        let size = text.split('\n').count() * HASHED_LINE;
        self.host.result_permit = self.host.account.budget.take(text.len() + size)?;
        let mut hashes = String::with_capacity(size);
        for line in text.split('\n') {
            hashes += &hex::encode(Sha256::digest(line));
            hashes.push('\n');
        }
        Ok(hashes)
    }

    fn acknowledge(
        &mut self,
        batch: Resource<BatchHandle>,
        first_row: u64,
        rows: u64,
    ) -> wasmtime::Result<()> {
        if let Ok(lent) = self.open(&batch) {
            // A guest cannot have delivered rows that it has not pulled.
            let end = first_row.saturating_add(rows).min(lent.furthest);
            let [from, to] = [first_row, end].map(|row| lent.withheld.batch_position(row));
            lent.rows.acknowledge(from..to);
            if lent.acknowledged.insert(first_row..end) {
                // Under a low quota, the rows of a single pull can take longer than a call may.
                if !lent.rows.info().snapshot_of.is_empty() {
                    self.clocks.renew();
                }
                self.clocks.progress();
                self.host.account.usage.throttling.record_progress();
            }
        }
        Ok(())
    }

    fn rewind(&mut self, batch: Resource<BatchHandle>) -> wasmtime::Result<()> {
        // Rewinding after `write` has returned is a no-op. The next pull reports the error.
        if let Ok(lent) = self.open(&batch) {
            lent.rows.rewind();
            lent.has_gap = false;
            lent.checked = None;
            lent.rewinds = lent.rewinds.saturating_add(1);
        }
        Ok(())
    }

    async fn reject(
        &mut self,
        batch: Resource<BatchHandle>,
        row: u64,
        category: String,
        message: String,
    ) -> wasmtime::Result<Result<(), changes::PullError>> {
        self.reject_for_guest(batch, row, &category, &message, None)
            .await
    }

    async fn reject_with_server_message(
        &mut self,
        batch: Resource<BatchHandle>,
        row: u64,
        category: String,
        message: String,
        server_message: String,
    ) -> wasmtime::Result<Result<(), changes::PullError>> {
        self.reject_for_guest(batch, row, &category, &message, Some(&server_message))
            .await
    }

    fn drop(&mut self, batch: Resource<BatchHandle>) -> wasmtime::Result<()> {
        if self.open(&batch).is_ok() {
            self.batch = None;
        }
        self.host.handles.dropped();
        Ok(())
    }
}

/// Converts an exceeded limit into a pull error, not a trap, because a smaller pull may succeed.
fn over(exceeded: Exceeded) -> PullError {
    PullError::Limit(exceeded.to_string())
}
