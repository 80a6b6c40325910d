//! What follows a failed write of rows.
//!
//! | response | what happens |
//! | --- | --- |
//! | temporary failure | a retry, if repeating the batch would be expensive |
//! | 429 twice, for rows that turbopuffer embeds | the request is halved: it may exceed the token rate |
//! | 400, 413, 422 | the request is bisected, and rows that fail alone become dead letters |
//!
//! A row is blamed only if a [probe](super::probe) succeeds both before and after it fails alone.

use std::cell::Cell;

use mz_sink_guest::convergent::{Backoff, Parts, Place, RejectedRow, Unsent, retry};
use mz_sink_guest::{Batch, Clock, Error, Http, Level, Log};

use super::probe;
use super::writes::{Content, Write, Writes};
use crate::client::{Rejection, Trouble};
use crate::encode;
use crate::schema::Table;

/// Rows that fail alone between two probes. This bounds the requests if all writes start to fail.
const ROWS_PER_PROBE: usize = 32;

impl<'a, H: Http + Clock + Log> Writes<'a, H> {
    /// Records a successful request.
    pub(super) fn accepted(&mut self, write: &Write<'_>, rows: usize) {
        write.table.row_limit.succeeded(rows);
        self.rejections[write.input.chunk.view()].accepted();
    }

    /// Writes or rejects each row of a request that failed with `trouble`.
    pub(super) fn recover<B: Batch>(
        &mut self,
        write: &Write<'a>,
        rows: &[u32],
        trouble: Trouble,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let (table, view) = (write.table, write.input.chunk.view());
        let (mut parts, mut first) = (Parts::new(rows, usize::MAX), Some(trouble));
        let (mut is_probed, mut has_bad_row, mut largest_accepted) = (false, false, 0);
        let (mut suspects, mut repeated) = (Vec::new(), None);
        while let Some(part) = repeated.take().or_else(|| parts.next()) {
            if first.is_none() && part.len() > table.row_limit.get() && parts.halve(part).is_ok() {
                continue;
            }
            let can_shrink = part.len() > 1
                && matches!(&write.content, Content::Rows(made) if encode::native_columns(made, part[0]) != 0);
            let body = self.body(write, part)?;
            match self.attempt(table, write.place, &body, first.take(), can_shrink) {
                Ok(()) => {
                    self.accepted(write, part.len());
                    largest_accepted = largest_accepted.max(part.len());
                }
                Err(Trouble::NotProcessed(failure))
                    if can_shrink && failure.code == "rate-limited" =>
                {
                    table.row_limit.lower(part.len().div_ceil(2));
                    if !Backoff::default().wait(self.client.host(), &failure) {
                        return Err(Error::Retryable(failure).into());
                    }
                    let _ = parts.halve(part);
                }
                Err(Trouble::RowsRejected(_, rejection)) if is_probed => {
                    if let Err(row) = parts.halve(part) {
                        has_bad_row = true;
                        suspects.push((row, rejection));
                    }
                }
                Err(Trouble::RowsRejected(..)) => {
                    self.probe(table, view, write.place)?;
                    is_probed = true;
                    // A single row is sent again, in case the error has passed.
                    if parts.halve(part).is_err() {
                        repeated = Some(part);
                    }
                }
                Err(trouble) => return Err(unsent(trouble, view)),
            }
            if suspects.len() == ROWS_PER_PROBE {
                self.blame(write, std::mem::take(&mut suspects), batch)?;
            }
        }
        if is_probed && !has_bad_row && largest_accepted < rows.len() {
            // Only the size of the request was at fault.
            table.row_limit.lower(largest_accepted);
        }
        self.blame(write, suspects, batch)
    }

    /// Sends a request and waits for it. `first` is the result of an attempt that was already made. With
    /// `can_shrink`, the second 429 is returned.
    fn attempt(
        &self,
        table: &Table,
        place: &Place,
        body: &[u8],
        mut first: Option<Trouble>,
        can_shrink: bool,
    ) -> Result<(), Trouble> {
        let mut send = || match first.take() {
            Some(trouble) => Err(trouble),
            None => self
                .client
                .start_write_of_rows(&place.name, body.to_vec())?
                .wait()
                .map(drop),
        };
        if !self.is_long_snapshot() && table.transforms.is_empty() {
            // The host retries the batch, by the operator's policy.
            return send();
        }
        let was_throttled = Cell::new(false);
        retry(
            self.client.host(),
            |trouble: &Trouble| {
                let failure = trouble.transient()?;
                let gives_up =
                    can_shrink && failure.code == "rate-limited" && was_throttled.replace(true);
                (!gives_up).then_some(failure)
            },
            send,
        )
    }

    /// Fails if the namespace rejects writes whatever their rows are. The server's message can be shown,
    /// because these requests have no row values.
    pub(super) fn probe(&self, table: &Table, view: usize, place: &Place) -> Result<(), Unsent> {
        if let Err(Trouble::BadRequest(failure)) = self.client.declare(&place.name, table) {
            let message = format!(
                "turbopuffer rejects the configured schema of view `{}`: {}. If you changed `types` or \
                 `id_type`, change it back; otherwise {}",
                table.view,
                failure.message,
                self.document.start_again()
            );
            return Err(Error::permanent("schema-conflict", message).into());
        }
        match self.attempt(table, place, &probe::upsert(table)?, None, false) {
            Ok(()) => {
                // If this fails, a harmless tombstone remains.
                let _ = self.client.write(&place.name, probe::delete(table));
                Ok(())
            }
            Err(Trouble::RowsRejected(failure, rejection)) => {
                let message = format!(
                    "turbopuffer returned {} for namespace `{}`, even for a test document without row \
                     values: {}",
                    rejection.status,
                    place.name,
                    rejection.quoted()
                );
                Err(Error::permanent(failure.code, message).into())
            }
            Err(trouble) => Err(unsent(trouble, view)),
        }
    }

    /// Rejects rows that failed alone, and hides the older documents of their keys.
    fn blame<B: Batch>(
        &mut self,
        write: &Write<'a>,
        suspects: Vec<(u32, Rejection)>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        if suspects.is_empty() {
            return Ok(());
        }
        let (table, chunk) = (write.table, &write.input.chunk);
        self.probe(table, chunk.view(), write.place)?;
        if matches!(write.content, Content::Tombstones) {
            // The rows are dead letters already. A tombstone has only a key, so that key was never stored.
            self.client.host().log(
                Level::Warn,
                "turbopuffer rejected the keys of rejected rows, so no tombstones were written for them",
                &[("view", &table.view), ("rows", &suspects.len().to_string())],
            );
            return Ok(());
        }
        let rows: Vec<u32> = suspects.iter().map(|(row, _)| *row).collect();
        for (
            row,
            Rejection {
                status,
                server_message,
            },
        ) in suspects
        {
            let rejected = RejectedRow {
                position: chunk.position(row as usize),
                category: if status == 413 {
                    "row-too-large"
                } else {
                    "refused"
                },
                message: format!(
                    "turbopuffer returned {status} for this row: `mz-wasm-sink dlq show` prints its message"
                ),
                server_message,
            };
            self.rejections[chunk.view()].add(rejected, write.place, batch)?;
        }
        self.hide(table, &write.input, &rows, batch)
    }
}

/// The error for a write of rows that cannot be recovered.
pub(super) fn unsent(trouble: Trouble, view: usize) -> Unsent {
    match trouble {
        Trouble::NoNamespace(_) => Unsent::Missing(view),
        other => other.of_idempotent().into(),
    }
}
