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

use mz_sink_guest::convergent::{Parts, Place, Unsent};
use mz_sink_guest::{Batch, Clock, Http, Log, Op};

use super::writes::{Content, Write, Writes};
use crate::client::{Operation, Trouble};
use crate::schema::Table;
use crate::tenants::{self, template};

/// Rows that fail alone between two probes. This bounds the requests if all writes start to fail.
const ROWS_PER_PROBE: usize = 32;

impl<'a, H: Http + Clock + Log> Writes<'a, H> {
    /// Records a successful request.
    pub(super) fn accepted(&mut self, write: &Write<'_>, rows: &[u32], batch: &mut impl Batch) {
        write.row_limit(rows).succeeded(rows.len());
        let chunk = &write.input.chunk;
        let place = &write.input.place;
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

    /// Writes or rejects each row of a request that the server has rejected.
    pub(super) fn recover<B: Batch>(
        &mut self,
        write: &Write<'a>,
        rows: &[u32],
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let table = write.table;
        let view = write.input.chunk.view();
        let place = &write.input.place;
        let row_limit = write.row_limit(rows);
        let mut parts = Parts::new(rows, usize::MAX);
        // A single row is sent again, in case the error has passed.
        if !self.probe(view, place)? && rows.len() > 1 {
            parts = Parts::new(&[], 1);
            let _ = parts.halve(rows);
        }
        let mut failed_alone = 0;
        let mut largest_accepted = 0;
        while let Some(part) = parts.next() {
            if part.len() > row_limit.get() && parts.halve(part).is_ok() {
                continue;
            }
            match self.attempt(table, place, &self.body(write, part)?) {
                Ok(()) => {
                    self.client.throttle.succeeded();
                    self.accepted(write, part, batch);
                    largest_accepted = largest_accepted.max(part.len());
                }
                Err(Trouble::RowsRejected(_, rejection)) => {
                    if let Err(row) = parts.halve(part) {
                        failed_alone += 1;
                        self.suspect(write, row, rejection)?;
                        if failed_alone % ROWS_PER_PROBE == 0 {
                            self.review_suspects(write, batch)?;
                        }
                    }
                }
                Err(trouble) => return Err(self.explain(trouble, view, place)),
            }
        }
        if failed_alone == 0 && largest_accepted < rows.len() {
            // Only the size of the request was at fault.
            row_limit.lower(largest_accepted);
        }
        if failed_alone % ROWS_PER_PROBE > 0 {
            self.review_suspects(write, batch)?;
        }
        Ok(())
    }

    /// Sends a request of rows and waits for it.
    pub(super) fn attempt(&self, table: &Table, place: &Place, body: &[u8]) -> Result<(), Trouble> {
        let client = self.client;
        let start = || client.start_write(&place.name, body.to_vec(), Operation::WriteRows);
        self.with_retries(table, || start().wait().map(drop))
    }

    /// Retries a request if repeating the batch would be expensive. Otherwise the host retries the batch,
    /// by the operator's policy.
    pub(super) fn with_retries<T>(
        &self,
        table: &Table,
        mut send: impl FnMut() -> Result<T, Trouble>,
    ) -> Result<T, Trouble> {
        if self.is_costly_to_repeat(table) {
            self.client.retrying(send)
        } else {
            send()
        }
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
