//! Produces the rows of one subscription when the client fetches them.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use crate::buffered::{Buffered, Buffers};
use crate::datarow::RowBuffer;
use crate::envelope::Shape;
use crate::error::SqlError;
use crate::ledger::Ledger;
use crate::literal::round_floats;
use crate::row::{Row, SharedChange, consolidate};
use crate::slice::{Slice, row_size};
use crate::{lock, run_blocking};

/// The options of a subscription. AS OF is already decided.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) shape: Shape,
    pub(crate) slice: Option<Slice<usize>>,
    pub(crate) as_of: u64,
    pub(crate) snapshot: bool,
    pub(crate) up_to: Option<u64>,
    /// Whether a progress row is sent for the frontier that reaches UP TO.
    pub(crate) final_progress: bool,
    /// The maximum size of all updates between two progress rows, in bytes.
    pub(crate) max_batch_bytes: u64,
    pub(crate) lossy_float_digits: Option<i32>,
    pub(crate) buffers: Arc<Buffers>,
}

/// Why [`Feed::fill`] returned.
pub(crate) enum Step {
    /// The buffer is full; there may be more.
    Full,
    /// There is nothing more until a frontier advances. Check again at this time at the latest.
    Idle(Option<Instant>),
    /// The stream has ended, and nothing can follow.
    Ended,
}

/// The rows of one subscription, in order. Rows that were not taken stay for the next call.
pub(crate) trait Feed: Send + Sync {
    /// Adds the available rows to `out`, until it is full.
    ///
    /// # Errors
    /// The error that ends the stream. The rows in `out` must be sent before it.
    fn fill(&mut self, out: &mut RowBuffer) -> Result<Step, SqlError>;

    /// The size of the data that a server would buffer for the client, in bytes.
    fn waiting_bytes(&self) -> u64 {
        0
    }
}

/// Encoded messages that did not fit into the buffer yet.
#[derive(Default)]
pub(crate) struct Pending {
    pub(crate) bytes: Vec<u8>,
    taken: usize,
}

impl Pending {
    fn left(&self) -> u64 {
        (self.bytes.len() - self.taken) as u64
    }

    /// Moves messages to `out`. Returns false if `out` became full before all were moved.
    pub(crate) fn drain(&mut self, out: &mut RowBuffer) -> bool {
        while self.taken < self.bytes.len() {
            if out.is_full() {
                return false;
            }
            let rest = &self.bytes[self.taken..];
            let length = u32::from_be_bytes([rest[1], rest[2], rest[3], rest[4]]) as usize + 1;
            out.push(&rest[..length]);
            self.taken += length;
        }
        self.bytes.clear();
        self.taken = 0;
        true
    }
}

enum Phase {
    Start,
    Snapshot,
    Running { frontier: u64 },
    Ended,
}

/// A subscription to an object with its own history.
pub(crate) struct LedgerFeed {
    ledger: Arc<Mutex<Ledger>>,
    request: Request,
    phase: Phase,
    pending: Pending,
    /// The share of `pending` in the server's memory.
    buffered: Option<Buffered>,
}

impl LedgerFeed {
    pub(crate) fn new(ledger: Arc<Mutex<Ledger>>, request: Request) -> Self {
        Self {
            ledger,
            request,
            phase: Phase::Start,
            pending: Pending::default(),
            buffered: None,
        }
    }

    /// Encodes the next batch. Returns false if the frontier has not advanced.
    fn next_batch(&mut self) -> Result<bool, SqlError> {
        let Request {
            shape,
            as_of,
            snapshot,
            up_to,
            final_progress,
            max_batch_bytes,
            ..
        } = &self.request;
        let out = &mut self.pending.bytes;
        let ledger = lock(&self.ledger);
        let (lower, upper) = match self.phase {
            Phase::Start => {
                if shape.progress {
                    shape.progress_row(out, *as_of);
                }
                self.phase = Phase::Snapshot;
                return Ok(true);
            }
            Phase::Snapshot if ledger.finished() => (*as_of, u64::MAX),
            Phase::Snapshot if ledger.upper() > *as_of => (*as_of, ledger.upper()),
            Phase::Running { frontier } => match ledger.next_upper(frontier) {
                Some(upper) => (frontier - 1, upper),
                None => return Ok(false),
            },
            Phase::Snapshot | Phase::Ended => return Ok(false),
        };
        let below = up_to.unwrap_or(u64::MAX).min(upper);
        if let Some(error) = ledger.error_between(lower, below) {
            return Err(error);
        }
        let history = (matches!(self.phase, Phase::Snapshot) && *snapshot)
            .then(|| Vec::from_iter(ledger.until(*as_of).cloned()));
        let changes = ledger.between(lower, below);
        let changes = Vec::from_iter(changes.map(|(time, batch)| (time, batch.clone())));
        let is_finished = ledger.finished();
        drop(ledger);
        let mut bytes = 0;
        if let Some(history) = history {
            bytes += run_blocking(|| {
                let contents = consolidate(history.iter().flat_map(|batch| batch.iter()));
                encode(&self.request, out, *as_of, contents)
            });
        }
        for (time, batch) in changes {
            bytes += encode(&self.request, out, time, batch.to_vec());
        }
        if out.len() as u64 > *max_batch_bytes {
            out.clear();
            return Err(too_large("result", *max_batch_bytes));
        }
        self.buffered = (bytes > 0).then(|| self.request.buffers.add(bytes));
        if is_finished {
            self.phase = Phase::Ended;
            return Ok(true);
        }
        if shape.progress && (*final_progress || up_to.is_none_or(|end| upper < end)) {
            shape.progress_row(out, upper);
        }
        self.phase = match up_to {
            Some(end) if *end <= upper => Phase::Ended,
            _ => Phase::Running { frontier: upper },
        };
        Ok(true)
    }
}

impl Feed for LedgerFeed {
    fn fill(&mut self, out: &mut RowBuffer) -> Result<Step, SqlError> {
        loop {
            if self.buffered.as_ref().is_some_and(Buffered::is_withheld) {
                return Ok(Step::Idle(None));
            }
            if !self.pending.drain(out) {
                return Ok(Step::Full);
            }
            self.buffered = None;
            if matches!(self.phase, Phase::Ended) {
                return Ok(Step::Ended);
            }
            if !self.next_batch()? {
                return Ok(Step::Idle(None));
            }
        }
    }

    fn waiting_bytes(&self) -> u64 {
        let ledger = lock(&self.ledger);
        let Phase::Running { frontier } = self.phase else {
            return self.pending.left();
        };
        let changes = ledger.between(frontier - 1, ledger.upper());
        let rows = changes.flat_map(|(_, batch)| batch.iter());
        let bytes: u64 = rows.map(|(row, _)| row_bytes(row)).sum();
        let messages = ledger.steps_after(frontier);
        self.pending.left() + bytes + messages * MESSAGE_OVERHEAD
    }
}

/// The additional size that a server counts for each buffered message, in bytes.
const MESSAGE_OVERHEAD: u64 = 1024;

fn row_bytes(row: &Row) -> u64 {
    row.iter().flatten().map(|value| value.len() as u64).sum()
}

/// `limit` is in bytes.
pub(crate) fn too_large(what: &str, limit: u64) -> SqlError {
    let units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let unit = units.into_iter().find(|(size, _)| limit >= *size);
    let limit = match unit {
        Some((size, name)) => format!("{:.1} {name}", limit as f64 / size as f64),
        None => format!("{limit} B"),
    };
    SqlError::new("XX000", format!("{what} exceeds max size of {limit}"))
}

/// Returns the size of the rows in the server's own encoding.
fn encode(request: &Request, out: &mut Vec<u8>, time: u64, mut changes: Vec<SharedChange>) -> u64 {
    let shape = &request.shape;
    if let Some(slice) = &request.slice {
        slice.apply(&mut changes);
    }
    let bytes = changes.iter().map(|(row, _)| row_size(row)).sum();
    if let Some(digits) = request.lossy_float_digits {
        for (row, _) in &mut changes {
            round_floats(Arc::make_mut(row), &shape.oids, digits);
        }
    }
    let mut text = itoa::Buffer::new();
    let time = text.format(time).as_bytes();
    for row in shape.rows(&mut changes) {
        shape.data_row(out, time, &row);
    }
    bytes
}
