//! Writes of rows. They are split by size, and several are in flight.

use mz_sink_guest::convergent::{Parts, Place, Unsent, Window};
use mz_sink_guest::{Batch, Chunk, Clock, Error, Failure, Http, Log};

use crate::checkpoint::ControlDocument;
use crate::client::{Client, Trouble, Writing};
use crate::config::Config;
use crate::encode::{self, Made, Stamp};
use crate::schema::Table;
use crate::vector::ColumnVectors;

/// The maximum number of bytes pulled at once: enough for large requests, and small compared with a
/// guest's memory.
const MAX_PULL_BYTES: u32 = 4 << 20;

/// The writes of one batch.
pub(crate) struct Writes<'a, H: Http> {
    pub(super) client: &'a Client<H>,
    /// For what an error says.
    document: &'a ControlDocument,
    pub(super) tables: &'a [Table],
    /// One for each view; `None` when the batch must not have rows for it.
    places: &'a [Option<Place>],
    pub(super) stamp: Stamp,
    pub(super) limits: Limits,
    /// Those of the current chunk.
    pub(super) vectors: ColumnVectors,
    in_flight: Window<InFlight<'a, H::Exchange>>,
    /// Measured on the last body, so that the next one is allocated with the right size.
    bytes_per_row: usize,
    started: usize,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) rows: usize,
    pub(super) bytes: usize,
    pub(super) in_flight: usize,
    pub(super) pull_bytes: u32,
}

struct InFlight<'a, E> {
    writing: Result<Writing<E>, Trouble>,
    /// Kept for a retry, if repeating the batch could restart a snapshot or compute embeddings again.
    body: Option<Vec<u8>>,
    rows: u64,
    table: &'a Table,
    view: usize,
    place: &'a Place,
}

impl<'a, H: Http + Clock + Log> Writes<'a, H> {
    pub(crate) fn new(
        client: &'a Client<H>,
        document: &'a ControlDocument,
        tables: &'a [Table],
        places: &'a [Option<Place>],
        stamp: Stamp,
        config: &Config,
    ) -> Self {
        Writes {
            client,
            document,
            tables,
            places,
            stamp,
            limits: Limits {
                rows: config.max_request_rows as usize,
                bytes: config.max_request_bytes as usize,
                in_flight: config.requests_in_flight as usize,
                // JSON is at most about twice as large as columns.
                pull_bytes: (config.max_request_bytes / 2).min(MAX_PULL_BYTES),
            },
            in_flight: Window::new(config.requests_in_flight as usize),
            bytes_per_row: 0,
            started: 0,
            vectors: ColumnVectors::new(),
        }
    }

    /// Writes rows of a chunk, with the vectors that were computed for them. Rejects a row that is too
    /// large for a request.
    pub(super) fn send<B: Batch>(
        &mut self,
        table: &'a Table,
        chunk: &Chunk,
        rows: &[u32],
        made: &Made,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let mut parts = Parts::new(rows, self.limits.rows);
        while let Some(part) = parts.next() {
            let place = self.place(chunk)?;
            let capacity = self.bytes_per_row * part.len() * 9 / 8 + 1024;
            let body = encode::body(
                table,
                chunk,
                part,
                self.stamp,
                &self.vectors,
                made,
                capacity,
            )?;
            let bytes = body.len();
            if bytes <= self.limits.bytes {
                self.bytes_per_row = bytes / part.len().max(1);
                self.start(table, chunk, place, body, part.len())?;
            } else if let Err(row) = parts.halve(part) {
                self.too_large(table, chunk, row, bytes, batch)?;
            }
        }
        Ok(())
    }

    /// Returns where the rows of a chunk are written.
    pub(super) fn place(&self, chunk: &Chunk) -> Result<&'a Place, Unsent> {
        let place = self.places.get(chunk.view()).and_then(Option::as_ref);
        place.ok_or(Unsent::Missing(chunk.view()))
    }

    /// Rejects a row that alone makes a request of so many bytes.
    pub(super) fn too_large<B: Batch>(
        &mut self,
        table: &'a Table,
        chunk: &Chunk,
        row: u32,
        bytes: usize,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let message = format!("the row makes a request of {bytes} bytes");
        self.refuse(table, chunk, row, ("row-too-large", &message), batch)
    }

    /// Rejects a row, with a category and a message, and hides the older document of its key.
    pub(super) fn refuse<B: Batch>(
        &mut self,
        table: &'a Table,
        chunk: &Chunk,
        row: u32,
        (category, message): (&str, &str),
        batch: &mut B,
    ) -> Result<(), Unsent> {
        batch.reject(chunk.position(row as usize), category, message)?;
        self.hide(table, chunk, &[row])
    }

    /// Hides older documents of the keys of rejected rows. A namespace that is being loaded has
    /// none.
    pub(super) fn hide(
        &mut self,
        table: &'a Table,
        chunk: &Chunk,
        rows: &[u32],
    ) -> Result<(), Unsent> {
        let places = self.places;
        match places.get(chunk.view()).and_then(Option::as_ref) {
            Some(place) if !place.is_new => {
                let body = encode::tombstones(table, chunk, rows, self.stamp)?;
                self.start(table, chunk, place, body, rows.len())
            }
            _ => Ok(()),
        }
    }

    fn start(
        &mut self,
        table: &'a Table,
        chunk: &Chunk,
        place: &'a Place,
        body: Vec<u8>,
        rows: usize,
    ) -> Result<(), Unsent> {
        self.started += 1;
        while let Some(oldest) = self.in_flight.excess() {
            self.settle(oldest)?;
        }
        let kept = (self.is_snapshot() || !table.transforms.is_empty()).then(|| body.clone());
        let writing = self.client.start_write_of_rows(&place.name, body);
        self.in_flight.push(InFlight {
            writing,
            body: kept,
            rows: rows as u64,
            table,
            view: chunk.view(),
            place,
        });
        Ok(())
    }

    /// Waits for all requests.
    pub(super) fn finish(&mut self) -> Result<(), Unsent> {
        while let Some(oldest) = self.in_flight.pop() {
            self.settle(oldest)?;
        }
        Ok(())
    }

    fn is_snapshot(&self) -> bool {
        self.places.iter().flatten().any(|place| place.is_new)
    }

    /// Whether restarting the snapshot would repeat more than one request. Otherwise the host retries the
    /// batch, by the operator's policy.
    pub(super) fn is_long_snapshot(&self) -> bool {
        self.started > 1 && self.is_snapshot()
    }

    fn settle(&mut self, request: InFlight<'a, H::Exchange>) -> Result<(), Unsent> {
        let InFlight { table, place, .. } = request;
        let mut written = request.writing.and_then(Writing::wait);
        let is_first_attempt = written.is_ok();
        if is_first_attempt {
            self.in_flight.succeeded();
        } else if let Some(body) = request.body
            && (self.is_long_snapshot() || !table.transforms.is_empty())
        {
            self.in_flight.shrink();
            let mut first = Some(written);
            let again = || {
                self.client
                    .start_write_of_rows(&place.name, body.clone())?
                    .wait()
            };
            written = self.client.retrying(|| first.take().unwrap_or_else(again));
        }
        let written =
            written.map_err(|trouble| self.explained(trouble, table, request.view, place))?;
        // In a new namespace, only a repeated request finds documents that its condition skips.
        if place.is_new && is_first_attempt && written.rows_upserted() != request.rows {
            return Err(Unsent::Error(Error::retryable(
                "incomplete-load",
                format!(
                    "turbopuffer wrote {} of {} rows of a snapshot",
                    written.rows_upserted(),
                    request.rows
                ),
            )));
        }
        Ok(())
    }

    /// Returns the error for a write of rows that did not succeed.
    pub(super) fn explained(
        &self,
        trouble: Trouble,
        table: &Table,
        view: usize,
        place: &Place,
    ) -> Unsent {
        Unsent::Error(match trouble {
            Trouble::NoNamespace(_) => return Unsent::Missing(view),
            // Sending the schema alone shows whether it is the cause. The response then contains no
            // row values.
            Trouble::BadRequest(failure) => match self.client.declare(&place.name, false, table) {
                Err(Trouble::BadRequest(conflict)) => self.conflicting(&conflict, table),
                _ => Error::Permanent(failure),
            },
            other => other.of_idempotent(),
        })
    }

    fn conflicting(&self, failure: &Failure, table: &Table) -> Error {
        Error::permanent(
            "schema-conflict",
            format!(
                "the stored documents of view `{}` do not fit the configured schema: {}. If you \
                 changed `types` or `id_type`, change it back; otherwise {}",
                table.view,
                failure.message,
                self.document.start_again()
            ),
        )
    }
}
