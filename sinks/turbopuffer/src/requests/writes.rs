//! Writes of rows. They are split by size, and several are in flight.

use std::collections::BTreeMap;
use std::rc::Rc;

use mz_sink_guest::convergent::{Parts, Place, Rejections, Unsent};
use mz_sink_guest::{Batch, Chunk, Clock, Error, Http, Log};

use super::embedding::Embeddings;
use super::lane::Lane;
use super::pipeline::{Part, Queues};
use super::reuse::Lookup;
use super::suspects::Suspects;
use crate::checkpoint::ControlDocument;
use crate::client::{Client, Querying, Trouble, Writing, Written};
use crate::encode::{self, Made, Stamp};
use crate::row_limit::RowLimit;
use crate::schema::Table;
use crate::sink::Turbopuffer;
use crate::token_rate::TokenRate;
use crate::vector::ColumnVectors;

/// The maximum number of bytes pulled at once: enough for large requests, and small compared with a
/// guest's memory.
const MAX_PULL_BYTES: u32 = 4 << 20;

/// How long the responses of turbopuffer may go unread while the sink waits for embeddings.
const OVERDUE_NS: u64 = 10_000_000_000;

/// What a snapshot has written, by namespace.
pub(crate) type Loads = BTreeMap<String, Load>;

#[derive(Default)]
pub(crate) struct Load {
    pub(crate) rows: u64,
    pub(crate) requests: u64,
}

/// The writes of one batch.
pub(super) struct Writes<'a, H: Http> {
    pub(super) client: &'a Client<H>,
    /// For what an error says.
    pub(super) document: &'a ControlDocument,
    pub(super) tables: &'a [Table],
    /// One for each view; `None` when the batch must not have rows for it.
    pub(super) places: &'a [Option<Place>],
    pub(super) stamp: Stamp,
    pub(super) limits: Limits,
    /// One for each view.
    pub(super) rejections: Vec<Rejections>,
    /// One for each view.
    pub(super) suspects: Vec<Suspects>,
    /// One for each view.
    pub(super) loads: Vec<Loads>,
    pub(super) has_several_tenants: bool,
    pub(super) token_rate: &'a TokenRate,
    pub(super) queues: Queues<'a>,
    pub(super) embeddings: Embeddings<'a, H::Exchange>,
    /// Queries have their own lane, because they would wait behind the much slower writes.
    pub(super) lookups: Lane<(Lookup<'a>, Querying<H::Exchange>)>,
    lane: Lane<InFlight<'a, H::Exchange>>,
    /// How many writes in `lane` are patches.
    pub(super) patches: usize,
    /// When an upsert last succeeded.
    confirmed_ns: u64,
    /// Measured on the last body, so that the next one is allocated with the right size.
    bytes_per_row: usize,
    started: usize,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) rows: usize,
    pub(super) bytes: usize,
    pub(super) pull_bytes: u32,
}

/// A chunk with its parsed vector columns, and the namespace for some of its rows.
pub(super) struct Input {
    pub(super) chunk: Rc<Chunk>,
    pub(super) vectors: Rc<ColumnVectors>,
    pub(super) place: Place,
}

/// Everything that is needed to encode a request for any of a chunk's rows.
#[derive(Clone)]
pub(super) struct Write<'a> {
    pub(super) table: &'a Table,
    pub(super) input: Rc<Input>,
    pub(super) content: Content,
}

impl Write<'_> {
    /// Whether turbopuffer embeds these rows. It does so for all rows of a request, or for none.
    pub(super) fn is_embedded(&self, rows: &[u32]) -> bool {
        matches!((&self.content, rows), (Content::Rows(made), [row, ..]) if encode::native_columns(made, *row) != 0)
    }

    pub(super) fn row_limit(&self, rows: &[u32]) -> &RowLimit {
        if self.is_embedded(rows) {
            &self.table.embedded_row_limit
        } else {
            &self.table.row_limit
        }
    }
}

#[derive(Clone)]
pub(super) enum Content {
    /// The rows, with the vectors that were computed for them.
    Rows(Rc<Made>),
    /// Tombstones for their keys.
    Tombstones,
}

/// A write to turbopuffer.
pub(super) enum InFlight<'a, E> {
    Upsert(Write<'a>, Vec<u32>, Result<Writing<E>, Trouble>),
    Patch(Part<'a>, Result<Writing<E>, Trouble>),
}

impl<'a, H: Http + Clock + Log> Writes<'a, H> {
    pub(super) fn new(
        sink: &'a Turbopuffer<H>,
        places: &'a [Option<Place>],
        generation: u64,
    ) -> Self {
        let (config, tables) = (&sink.config, &sink.tables);
        Writes {
            client: &sink.client,
            document: &sink.document,
            tables,
            places,
            stamp: Stamp {
                generation,
                written_at_ms: sink.client.host().now_ms(),
            },
            loads: tables.iter().map(|_| Loads::new()).collect(),
            has_several_tenants: false,
            token_rate: &sink.token_rate,
            limits: Limits {
                rows: config.max_request_rows as usize,
                bytes: config.max_request_bytes as usize,
                // JSON is at most about twice as large as columns.
                pull_bytes: (config.max_request_bytes / 2).min(MAX_PULL_BYTES),
            },
            queues: Queues::default(),
            embeddings: Embeddings::new(config.requests_in_flight as usize),
            lane: Lane::new(config.requests_in_flight as usize),
            lookups: Lane::new(config.requests_in_flight as usize),
            patches: 0,
            confirmed_ns: sink.client.host().monotonic_ns(),
            bytes_per_row: 0,
            started: 0,
            suspects: tables.iter().map(|_| Suspects::default()).collect(),
            rejections: tables
                .iter()
                .map(|table| Rejections::new(&table.view))
                .collect(),
        }
    }

    /// Writes rows of a chunk, with the vectors that were computed for them. Rejects a row that is too
    /// large for a request.
    pub(super) fn send<B: Batch>(
        &mut self,
        table: &'a Table,
        input: &Rc<Input>,
        rows: &[u32],
        made: Rc<Made>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let write = Write {
            table,
            input: input.clone(),
            content: Content::Rows(made),
        };
        self.start_all(&write, rows, batch)
    }

    fn start_all<B: Batch>(
        &mut self,
        write: &Write<'a>,
        rows: &[u32],
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let mut rest = rows;
        while !rest.is_empty() {
            // Each response can change the limit.
            let limit = self.limits.rows.min(write.row_limit(rest).get());
            let (first, others) = rest.split_at(limit.min(rest.len()));
            self.start_fitting(write, first, batch)?;
            rest = others;
        }
        Ok(())
    }

    /// Starts as many requests as the limit on bytes requires.
    fn start_fitting<B: Batch>(
        &mut self,
        write: &Write<'a>,
        rows: &[u32],
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let mut parts = Parts::new(rows, usize::MAX);
        while let Some(part) = parts.next() {
            let body = self.body(write, part)?;
            let bytes = body.len();
            if bytes <= self.limits.bytes || matches!(write.content, Content::Tombstones) {
                self.bytes_per_row = bytes / part.len();
                self.start(write, part, body, batch)?;
            } else if let Err(row) = parts.halve(part) {
                self.too_large(write.table, &write.input, row, bytes, batch)?;
            }
        }
        Ok(())
    }

    pub(super) fn body(&self, write: &Write<'_>, rows: &[u32]) -> Result<Vec<u8>, Error> {
        let (table, Input { chunk, vectors, .. }) = (write.table, &*write.input);
        match &write.content {
            Content::Rows(made) => {
                let capacity = self.bytes_per_row * rows.len() * 9 / 8 + 1024;
                encode::body(table, chunk, rows, self.stamp, vectors, made, capacity)
            }
            Content::Tombstones => encode::tombstones(table, chunk, rows, self.stamp),
        }
    }

    /// Rejects a row that alone makes a request of so many bytes, and hides the older document of its key.
    pub(super) fn too_large<B: Batch>(
        &mut self,
        table: &'a Table,
        input: &Rc<Input>,
        row: u32,
        bytes: usize,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let message =
            format!("the row needs a request of {bytes} bytes, which exceeds `max_request_bytes`");
        batch.reject(
            input.chunk.position(row as usize),
            "row-too-large",
            &message,
        )?;
        self.hide(table, input, &[row], batch)
    }

    /// Hides older documents of the keys of rejected rows. A namespace that is being loaded has
    /// none.
    pub(super) fn hide<B: Batch>(
        &mut self,
        table: &'a Table,
        input: &Rc<Input>,
        rows: &[u32],
        batch: &mut B,
    ) -> Result<(), Unsent> {
        if input.place.is_new {
            return Ok(());
        }
        let write = Write {
            table,
            input: input.clone(),
            content: Content::Tombstones,
        };
        self.start_all(&write, rows, batch)
    }

    fn start<B: Batch>(
        &mut self,
        write: &Write<'a>,
        rows: &[u32],
        body: Vec<u8>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        self.started += 1;
        self.make_room(batch)?;
        let bytes = body.len();
        let writing = (self.client).start_write_of_rows(&write.input.place.name, body);
        self.push(
            InFlight::Upsert(write.clone(), rows.to_vec(), writing),
            bytes,
        );
        Ok(())
    }

    /// Waits until another write may start.
    pub(super) fn make_room<B: Batch>(&mut self, batch: &mut B) -> Result<(), Unsent> {
        while let Some(oldest) = self.lane.excess() {
            self.settle(oldest, batch)?;
        }
        Ok(())
    }

    pub(super) fn push(&mut self, request: InFlight<'a, H::Exchange>, bytes: usize) {
        self.patches += usize::from(matches!(request, InFlight::Patch(..)));
        self.lane.push(request, bytes);
    }

    /// Waits for the oldest write. Returns false if there is none.
    pub(super) fn settle_oldest<B: Batch>(&mut self, batch: &mut B) -> Result<bool, Unsent> {
        let Some(oldest) = self.lane.pop() else {
            return Ok(false);
        };
        self.settle(oldest, batch).map(|()| true)
    }

    /// Reads all responses if no write has been confirmed for a while. Behind a slow embeddings service,
    /// the lane would take too long to fill, and the host would see no progress.
    pub(super) fn settle_overdue<B: Batch>(&mut self, batch: &mut B) -> Result<(), Unsent> {
        let now_ns = self.client.host().monotonic_ns();
        if now_ns.saturating_sub(self.confirmed_ns) >= OVERDUE_NS {
            while self.settle_oldest(batch)? {}
        }
        Ok(())
    }

    /// Lets the upserts of a failed batch complete, so that its retry finds their vectors.
    pub(super) fn let_writes_complete(&mut self) {
        while let Some(request) = self.lane.pop() {
            if let InFlight::Upsert(_, _, Ok(writing)) = request {
                // The caller reports the first error.
                let _ = writing.wait();
            }
        }
    }

    fn is_snapshot(&self) -> bool {
        self.places.iter().flatten().any(|place| place.is_new)
    }

    /// Whether restarting the snapshot would repeat more than one request. Otherwise the host retries the
    /// batch, by the operator's policy.
    pub(super) fn is_long_snapshot(&self) -> bool {
        self.started > 1 && self.is_snapshot()
    }

    fn settle<B: Batch>(
        &mut self,
        request: InFlight<'a, H::Exchange>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        match request {
            InFlight::Upsert(write, rows, writing) => {
                let response = writing.and_then(Writing::wait);
                self.lane.adapt(response.is_ok());
                match response {
                    Ok(written) => self.check_written(&write, &rows, &written, batch),
                    Err(trouble) => self.recover(&write, &rows, trouble, batch),
                }
            }
            InFlight::Patch(part, writing) => {
                self.patches -= 1;
                let response = writing.and_then(Writing::wait);
                self.lane.adapt(response.is_ok());
                self.receive_patch(&part, response, batch)
            }
        }
    }

    fn check_written(
        &mut self,
        write: &Write<'a>,
        rows: &[u32],
        written: &Written,
        batch: &mut impl Batch,
    ) -> Result<(), Unsent> {
        self.accepted(write, rows, batch);
        self.confirmed_ns = self.client.host().monotonic_ns();
        // In a new namespace, only a repeated request finds documents that its condition skips.
        if write.input.place.is_new && written.rows_upserted() != rows.len() as u64 {
            return Err(Unsent::Error(Error::retryable(
                "incomplete-load",
                format!(
                    "turbopuffer wrote only {} of {} rows of a snapshot",
                    written.rows_upserted(),
                    rows.len()
                ),
            )));
        }
        Ok(())
    }
}
