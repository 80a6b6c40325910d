//! Writes of rows. They are split by size, and several are in flight.

use std::collections::BTreeMap;
use std::rc::Rc;

use mz_sink_guest::convergent::{Place, Rejections, Unsent};
use mz_sink_guest::requests::{RequestLoop, Requests};
use mz_sink_guest::{Batch, Chunk, Clock, Error, Http, Info, Log};

use super::embedding::Embeddings;
use super::flight::Job;
use super::pipeline::Queues;
use super::reuse::Lookups;
use super::suspects::Suspects;
use super::takeover::TakeoverWatch;
use crate::client::{Client, Pending};
use crate::config::Config;
use crate::encode::{self, Made, Stamp};
use crate::row_limit::RowLimit;
use crate::schema::Table;
use crate::sink::Turbopuffer;
use crate::vector::ColumnVectors;

/// The memory for each write that may be in flight. Larger ones leave room for fewer.
const BYTES_PER_WRITE: usize = 4 << 20;

/// The minimum memory budget for the requests of one kind in flight. With transforms, whose vectors
/// stay in the guest, it is also the maximum.
const IN_FLIGHT_BYTES: usize = 64 << 20;

/// What a snapshot has written, by namespace.
pub(crate) type Loads = BTreeMap<String, Load>;

#[derive(Default)]
pub(crate) struct Load {
    pub(crate) rows: u64,
    pub(crate) requests: u64,
}

/// The writes of one batch.
pub(super) struct Writes<'a, H: Http> {
    pub(super) sink: &'a Turbopuffer<H>,
    pub(super) client: &'a Client<H>,
    pub(super) tables: &'a [Table],
    /// One for each view; `None` when the batch must not have rows for it.
    pub(super) places: &'a [Option<Place>],
    pub(super) stamp: Stamp,
    pub(super) config: &'a Config,
    /// One for each view.
    pub(super) rejections: Vec<Rejections>,
    /// One for each view.
    pub(super) suspects: Vec<Suspects>,
    /// One for each view.
    pub(super) loads: Vec<Loads>,
    pub(super) has_several_tenants: bool,
    pub(super) queues: Queues<'a>,
    pub(super) embeddings: Embeddings<'a, H>,
    pub(super) takeover: TakeoverWatch<'a, H>,
    /// Queries have their own loop, because they would wait behind the much slower writes.
    pub(super) lookups: Lookups<'a, H>,
    pub(super) requests: Requests<'a, H, Job<'a>, Pending<H::Exchange>>,
    /// When an upsert last succeeded.
    pub(super) confirmed_ns: u64,
    /// Measured on the last body, so that the next one is allocated with the right size.
    pub(super) bytes_per_row: usize,
    /// The number of writes so far, without repeated ones.
    pub(super) started: usize,
}

/// A chunk with its parsed vector columns, and the namespace for some of its rows.
pub(super) struct Input {
    pub(super) chunk: Rc<Chunk>,
    pub(super) vectors: Rc<ColumnVectors>,
    pub(super) place: Place,
    /// Whether the key of a rejected row gets its tombstone at once. Otherwise the rows belong to a
    /// snapshot or resync.
    pub(super) hides_rejected: bool,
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
    /// The rows without vectors, for documents whose vectors are still valid.
    Patch {
        /// Whether a probe has shown that the namespace accepts other writes.
        is_probed: bool,
    },
}

impl<'a, H: Http + Clock + Log> Writes<'a, H> {
    pub(super) fn new(sink: &'a Turbopuffer<H>, places: &'a [Option<Place>], info: &Info) -> Self {
        let config = &sink.config;
        let tables = &sink.tables;
        let in_flight = config.requests_in_flight as usize;
        let write_bytes = if config.transforms.is_empty() {
            (in_flight * BYTES_PER_WRITE).max(IN_FLIGHT_BYTES)
        } else {
            IN_FLIGHT_BYTES
        };
        Writes {
            sink,
            client: &sink.client,
            tables,
            places,
            stamp: Stamp {
                generation: info.generation,
                is_repair: info.is_repair(),
                written_at_ms: sink.client.host().now_ms(),
            },
            loads: tables.iter().map(|_| Loads::new()).collect(),
            has_several_tenants: false,
            config,
            queues: Queues::default(),
            embeddings: Embeddings::new(&sink.client, in_flight),
            takeover: TakeoverWatch::new(sink),
            requests: sink.client.requests(write_bytes),
            lookups: Lookups::new(&sink.client, IN_FLIGHT_BYTES),
            confirmed_ns: sink.client.host().monotonic_ns(),
            bytes_per_row: 0,
            started: 0,
            suspects: tables.iter().map(|_| Suspects::default()).collect(),
            rejections: tables
                .iter()
                .map(|table| Rejections::new(&table.view, config.on_rejected_snapshot))
                .collect(),
        }
    }

    /// Starts to write rows of a chunk. Rejects a row that is too large for a request. Skips tombstones
    /// unless the input [hides rejected rows](Input::hides_rejected).
    pub(super) fn send<B: Batch>(
        &mut self,
        table: &'a Table,
        input: &Rc<Input>,
        rows: &[u32],
        content: Content,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        if rows.is_empty() || (!input.hides_rejected && matches!(content, Content::Tombstones)) {
            return Ok(());
        }
        let write = Write {
            table,
            input: input.clone(),
            content,
        };
        self.submit(Job::new(write, rows.to_vec()), batch)
    }

    pub(super) fn body(&self, write: &Write<'_>, rows: &[u32]) -> Result<Vec<u8>, Error> {
        let table = write.table;
        let Input { chunk, vectors, .. } = &*write.input;
        let body = match &write.content {
            Content::Rows(made) => {
                let capacity = self.bytes_per_row * rows.len() * 9 / 8 + 1024;
                encode::body(table, chunk, rows, self.stamp, vectors, made, capacity)
            }
            Content::Tombstones => encode::tombstones(table, chunk, rows, self.stamp),
            Content::Patch { .. } => encode::patch(table, chunk, rows, self.stamp),
        };
        let namespace = &write.input.place.name;
        Ok(self.sink.schemas.adapt(table, namespace, body?))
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
