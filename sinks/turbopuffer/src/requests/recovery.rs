//! What follows a failed write of rows.
//!
//! | response | what happens |
//! | --- | --- |
//! | temporary failure | a retry, if repeating the batch would be expensive |
//! | repeated 429, for rows that turbopuffer embeds | the request is halved: it may exceed the token rate |
//! | 400, 413, 422 | the request is bisected, and rows that fail alone become [suspects](super::suspects) |
//! | another unexpected status | the sink stops, with the server's response to a probe |
//!
//! A row is blamed only if a [probe](super::probe) succeeds both before and after it fails alone.

use std::cell::Cell;

use mz_sink_guest::convergent::{Backoff, Parts, Place, Unsent, retry};
use mz_sink_guest::{Batch, Clock, Error, Http, Log, Op};

use super::writes::{Content, Write, Writes};
use crate::client::Trouble;
use crate::schema::Table;
use crate::tenants::{self, template};

/// Rows that fail alone between two probes. This bounds the requests if all writes start to fail.
const ROWS_PER_PROBE: usize = 32;

impl<'a, H: Http + Clock + Log> Writes<'a, H> {
    /// Records a successful request.
    pub(super) fn accepted(&mut self, write: &Write<'_>, rows: &[u32], batch: &mut impl Batch) {
        write.row_limit(rows).succeeded(rows.len());
        let (chunk, place) = (&write.input.chunk, &write.input.place);
        // This restarts the host's idle timeout. One row suffices, and those of a tenant are scattered.
        if let [row, ..] = rows {
            batch.acknowledge(chunk.position(*row as usize), 1);
        }
        if place.is_new {
            let load = self.loads[chunk.view()]
                .entry(place.name.clone())
                .or_default();
            load.rows += rows.len() as u64;
            load.requests += 1;
        }
        // A server that rejects every document may still accept tombstones.
        if matches!(write.content, Content::Rows(_))
            && rows.iter().any(|&row| chunk.op(row as usize) == Op::Put)
        {
            self.rejections[chunk.view()].accepted();
            self.suspects[chunk.view()].confirm();
        }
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
        let (place, row_limit) = (&write.input.place, write.row_limit(rows));
        let (mut parts, mut first) = (Parts::new(rows, usize::MAX), Some(trouble));
        let (mut is_probed, mut has_bad_row, mut largest_accepted) = (false, false, 0);
        let (mut unprobed, mut repeated) = (0, None);
        while let Some(part) = repeated.take().or_else(|| parts.next()) {
            if first.is_none() && part.len() > row_limit.get() && parts.halve(part).is_ok() {
                continue;
            }
            let can_shrink = part.len() > 1 && write.is_embedded(part);
            let body = self.body(write, part)?;
            match self.attempt(table, place, &body, first.take(), can_shrink) {
                Ok(()) => {
                    self.client.throttle.succeeded();
                    self.accepted(write, part, batch);
                    largest_accepted = largest_accepted.max(part.len());
                }
                Err(Trouble::NotProcessed(failure))
                    if can_shrink && failure.code == "rate-limited" =>
                {
                    row_limit.lower(part.len().div_ceil(2));
                    if !Backoff::default().wait(self.client.host(), &failure) {
                        return Err(Error::Retryable(failure).into());
                    }
                    let _ = parts.halve(part);
                }
                Err(Trouble::RowsRejected(_, rejection)) if is_probed => {
                    if let Err(row) = parts.halve(part) {
                        has_bad_row = true;
                        unprobed += 1;
                        self.suspect(write, row, rejection)?;
                    }
                }
                Err(Trouble::RowsRejected(..)) => {
                    let has_other_schema = self.probe(table, view, place)?;
                    is_probed = true;
                    // A single row is sent again, in case the error has passed.
                    if has_other_schema || parts.halve(part).is_err() {
                        repeated = Some(part);
                    }
                }
                Err(trouble) => return Err(self.explain(trouble, table, view, place)),
            }
            if unprobed == ROWS_PER_PROBE {
                unprobed = 0;
                self.review_suspects(write, batch)?;
            }
        }
        if is_probed && !has_bad_row && largest_accepted < rows.len() {
            // Only the size of the request was at fault.
            row_limit.lower(largest_accepted);
        }
        if unprobed > 0 {
            self.review_suspects(write, batch)?;
        }
        Ok(())
    }

    /// Sends a request of rows and waits for it. `first` is the result of an attempt that was already made.
    pub(super) fn attempt(
        &self,
        table: &Table,
        place: &Place,
        body: &[u8],
        mut first: Option<Trouble>,
        can_shrink: bool,
    ) -> Result<(), Trouble> {
        self.with_retries(table, can_shrink, || match first.take() {
            Some(trouble) => Err(trouble),
            None => self
                .client
                .start_write_of_rows(&place.name, body.to_vec())?
                .wait()
                .map(drop),
        })
    }

    /// Retries a request if repeating the batch would be expensive. With `can_shrink`, the second 429 is
    /// returned.
    pub(super) fn with_retries<T>(
        &self,
        table: &Table,
        can_shrink: bool,
        mut send: impl FnMut() -> Result<T, Trouble>,
    ) -> Result<T, Trouble> {
        if !self.is_costly_to_repeat(table) {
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
}

/// The error for a write of rows that cannot be recovered.
pub(super) fn unsent(trouble: Trouble, view: usize, place: &Place) -> Unsent {
    match trouble {
        Trouble::NoNamespace(_) if !place.is_new && template::split(&place.name).is_some() => {
            tenants::deleted(&place.name).into()
        }
        Trouble::NoNamespace(_) => Unsent::Missing(view),
        other => other.of_idempotent().into(),
    }
}
