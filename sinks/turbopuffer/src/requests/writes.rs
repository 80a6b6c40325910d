//! Writes of rows. They are split by size, and several are in flight.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use mz_sink_guest::convergent::{Parts, Place, Rejections, Unsent};
use mz_sink_guest::{Batch, Chunk, Clock, Error, Http, Log};

use super::embedding::Embeddings;
use super::flight::{InFlight, Job};
use super::lane::Lane;
use super::pipeline::Queues;
use super::reuse::PendingLookup;
use super::suspects::Suspects;
use crate::checkpoint::ControlDocument;
use crate::client::Client;
use crate::encode::{self, Made, Stamp};
use crate::row_limit::RowLimit;
use crate::schema::Table;
use crate::schema_updates::SchemaState;
use crate::sink::Turbopuffer;
use crate::token_rate::TokenRate;
use crate::vector::ColumnVectors;

/// The maximum number of bytes pulled at once: enough for large requests, and small compared with a
/// guest's memory.
const MAX_PULL_BYTES: u32 = 4 << 20;

/// The memory for each write that may be in flight. Larger ones leave room for fewer.
const BYTES_PER_WRITE: usize = 4 << 20;

/// The least memory for a lane. It is also the most with transforms, whose vectors stay in the guest.
const LANE_BYTES: usize = 64 << 20;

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
    pub(super) embeddings: Embeddings<'a, H>,
    /// Queries have their own lane, because they would wait behind the much slower writes.
    pub(super) lookups: Lane<PendingLookup<'a, H::Exchange>>,
    pub(super) lane: Lane<InFlight<'a, H::Exchange>>,
    /// The writes that wait for room in `lane` to be repeated.
    pub(super) failed: VecDeque<Job<'a>>,
    pub(super) schemas: &'a SchemaState,
    /// How many unfinished writes are patches.
    pub(super) patches: usize,
    /// When an upsert last succeeded.
    pub(super) confirmed_ns: u64,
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

impl<'a, H: Http + Clock + Log> Writes<'a, H> {
    pub(super) fn new(
        sink: &'a Turbopuffer<H>,
        places: &'a [Option<Place>],
        generation: u64,
    ) -> Self {
        let (config, tables) = (&sink.config, &sink.tables);
        let in_flight = config.requests_in_flight as usize;
        let write_bytes = if config.transforms.is_empty() {
            (in_flight * BYTES_PER_WRITE).max(LANE_BYTES)
        } else {
            LANE_BYTES
        };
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
            embeddings: Embeddings::new(&sink.client, in_flight),
            lane: Lane::new(write_bytes),
            failed: VecDeque::new(),
            schemas: &sink.schemas,
            lookups: Lane::new(LANE_BYTES),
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
        let body = match &write.content {
            Content::Rows(made) => {
                let capacity = self.bytes_per_row * rows.len() * 9 / 8 + 1024;
                encode::body(table, chunk, rows, self.stamp, vectors, made, capacity)
            }
            Content::Tombstones => encode::tombstones(table, chunk, rows, self.stamp),
        };
        Ok(self.schemas.adapt(table, &write.input.place.name, body?))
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
        if self.started > 1 {
            self.client.waits_for_quota.set(true);
        }
        let job = Job::Upsert {
            write: write.clone(),
            rows: rows.to_vec(),
            is_repeated: false,
        };
        self.submit(job, body, batch)
    }

    fn is_snapshot(&self) -> bool {
        self.places.iter().flatten().any(|place| place.is_new)
    }

    /// Whether restarting the snapshot would repeat more than one request. Otherwise the host retries the
    /// batch, by the operator's policy.
    pub(super) fn is_long_snapshot(&self) -> bool {
        self.started > 1 && self.is_snapshot()
    }

    /// Whether a request is retried here after any temporary failure, instead of the whole batch by the host.
    pub(super) fn is_costly_to_repeat(&self, table: &Table) -> bool {
        self.is_long_snapshot() || self.has_several_tenants || !table.transforms.is_empty()
    }
}
