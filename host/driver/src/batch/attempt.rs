//! Adapts a batch to one attempt at writing it: sorts the rows, hides the settled ones, cuts the rest
//! into pieces, and reports the progress.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};

use mz_sink_core::batch::{Access, BatchInfo, BatchRows, Piece, PullError};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::delivery::{
    AWAITS_RECORD, CONFLICTS, Order, OrderBuilder, PieceSize, Rank, Rejection, Selection, Settled,
    Traffic,
};
use mz_sink_core::release::CHUNK_BYTES;
use mz_sink_core::types::{Op, Timestamp};

use super::{BatchReader, Loaded, Part, Placed, Prepare, load};
use crate::mutex::lock;

/// The rows that a leased sink rejects in one piece.
pub(crate) struct PieceRejections {
    pub(crate) info: Piece,
    /// Whether another row may help any rejected row, and not only one that has met a conflict.
    pub(crate) retries_all: bool,
    /// Whether the rows have keys, without which none is retried.
    pub(crate) has_keys: bool,
    /// Each row by its index, with its rejection unless that has become a dead letter.
    pub(crate) rows: Mutex<BTreeMap<u64, Option<Rejection>>>,
    /// The number of rejections that count towards the batch's limit.
    pub(crate) counted: AtomicU64,
}

impl PieceRejections {
    /// Records a rejection. Returns true if the row needs no dead letter yet.
    pub(super) fn collect(&self, row: u64, rejection: &Rejection) -> bool {
        let category = &*rejection.category;
        (self.counted).fetch_add(u64::from(category != AWAITS_RECORD), Relaxed);
        let may_retry = self.retries_all && category != AWAITS_RECORD;
        let is_queued =
            self.has_keys && (self.info.is_retry || may_retry || CONFLICTS.contains(&category));
        lock(&self.rows).insert(row, is_queued.then(|| rejection.clone()));
        is_queued
    }
}

type Chunks = VecDeque<(u64, Arc<Chunk>)>;

/// The chunks that an event sink has pulled, until the ledger has confirmed them.
#[derive(Clone)]
pub(crate) struct PulledChunks {
    /// The position of the first row that no earlier attempt has settled.
    pub(crate) start: u64,
    /// Each chunk with its position. `None` once they have exceeded their memory, as with a sink that
    /// acknowledges nothing.
    pub(crate) chunks: Arc<Mutex<Option<Chunks>>>,
}

/// The state of an attempt that keeps its progress.
#[derive(Default)]
pub(super) struct Attempt {
    /// Whether the rows that are settled through this reader count for later attempts.
    is_tracked: bool,
    /// The parts before any rows were hidden.
    whole: Option<Vec<Placed>>,
    pub(super) piece: Option<Arc<PieceRejections>>,
    /// The number of rows in the batch, including those that need not be sent. Zero unless the
    /// attempt keeps its progress.
    total: u64,
    /// The number of rows that a resync has found in the target already.
    unchanged: u64,
    /// Whether each pull is a piece.
    limits_pulls: bool,
    /// The positions of the last pull.
    last_pull: Range<u64>,
    pulled: Option<PulledChunks>,
}

impl BatchReader {
    /// Makes this reader the one that the sink gets, so that the rows it settles are remembered.
    /// `compared` is the size of the batch before it was compared with the ledger, if it was.
    pub(crate) fn begin_attempt(&mut self, compared: Option<u64>) {
        // A leased sink's batch is sorted as a whole, so its rows move when it grows.
        let may_grow = !self.prepare.mode.is_leased();
        (self.prepare.settled()).begin(&self.key, self.info.rows, may_grow);
        self.attempt.is_tracked = true;
        self.attempt.unchanged = compared.unwrap_or(0).saturating_sub(self.info.rows);
    }

    /// Returns the stable order by `rank`, or `None` if the rows are in that order already. `rank` gets
    /// a row's position, view, operation and timestamp.
    pub(crate) fn sort(
        &self,
        rank: impl Fn(u64, u32, Op, Timestamp) -> Rank,
    ) -> Result<Option<Order>, PullError> {
        let mut order = OrderBuilder::default();
        for placed in &self.parts {
            let rows = placed.first..placed.first + placed.rows();
            let view = placed.part.view();
            // A streamed snapshot has only puts, and cannot be read in another order.
            if placed.part.is_streamed() {
                order.push(rows, [rank(placed.first, view, Op::Put, 0)]);
                continue;
            }
            let chunk = load(&placed.part, &self.prepare.spill)?;
            let rank = |(row, position)| rank(position, view, chunk.op(row), chunk.timestamps[row]);
            order.push(rows.clone(), rows.enumerate().map(rank));
        }
        Ok(order.finish())
    }

    /// Puts the rows in `order`, which must come from [`Self::sort`] for the same batch.
    pub(crate) fn arrange(&mut self, Order(selections): &Order) {
        let place =
            |Selection { part, rows, .. }: &Selection| match (self.parts[*part].clone(), rows) {
                (placed, Some(rows)) => Placed::new(placed.part.selected(rows.clone()), None),
                (placed, None) => placed,
            };
        self.parts = selections.iter().map(place).collect();
        self.pulls = Loaded::default();
        self.reorder();
    }

    /// Leaves only the rows that the sink must still get. Returns whether there were others.
    pub(crate) fn hide_settled(&mut self) -> bool {
        let hidden = self.prepare.settled().hide();
        let parts = std::mem::take(&mut self.parts);
        let whole = self.attempt.whole.get_or_insert(parts);
        self.attempt.total = self.attempt.unchanged + whole.iter().map(Placed::rows).sum::<u64>();
        for placed in whole {
            let positions = placed.origin..placed.origin + placed.rows();
            self.parts
                .extend(hidden.gaps(&positions).map(|rows| Placed {
                    range: rows.start - placed.origin..rows.end - placed.origin,
                    ..placed.clone()
                }));
        }
        self.renumber();
        self.report_progress();
        !hidden.is_empty()
    }

    /// Makes each pull of an event sink a piece, unless the sink cannot repeat much anyway.
    pub(crate) fn limit_pulls(&mut self) {
        self.attempt.limits_pulls =
            self.prepare.meter.is_some() && !self.prepare.mode.tracks_progress();
    }

    /// Returns how many rows the sink gets from the first `rows` rows of the whole batch.
    pub(crate) fn visible_before(&self, rows: u64) -> u64 {
        let visible = |placed: &Placed| {
            let start = placed.origin + placed.range.start;
            rows.saturating_sub(start).min(placed.rows())
        };
        self.parts.iter().map(visible).sum()
    }

    /// Returns the number of rows in the whole batch, once the settled ones are hidden.
    pub(crate) fn whole_rows(&self) -> u64 {
        self.attempt.total - self.attempt.unchanged
    }

    /// Keeps the chunks that the sink pulls from now on.
    pub(crate) fn keep_pulled(&mut self) -> PulledChunks {
        let pulled = PulledChunks {
            start: self.prepare.settled().first_unsettled(),
            chunks: Arc::new(Mutex::new(Some(VecDeque::new()))),
        };
        self.attempt.pulled.insert(pulled).clone()
    }

    /// Returns how many rows of the batch need not be sent any more, and how many it has.
    pub(crate) fn progress(&self) -> (u64, u64) {
        let settled = self.prepare.settled().count();
        (self.attempt.unchanged + settled, self.attempt.total)
    }

    pub(crate) fn report_progress(&self) {
        if self.attempt.total > 0 {
            self.prepare.progress.set_delivery(Some(self.progress()));
        }
    }

    /// Returns the positions in the whole batch of the sink's `rows`.
    pub(crate) fn origins(&self, rows: Range<u64>) -> Vec<Range<u64>> {
        let parts = self.parts[self.part_at(rows.start)..].iter();
        let parts = parts.take_while(|placed| placed.first < rows.end);
        let origins = parts.map(|placed| {
            let start = rows.start.saturating_sub(placed.first);
            let end = (rows.end - placed.first).min(placed.rows());
            let origin = placed.origin + placed.range.start;
            origin + start..origin + end
        });
        origins.filter(|rows| !rows.is_empty()).collect()
    }

    /// Records that the sink has delivered or rejected its `rows`.
    pub(super) fn settle(&self, rows: Range<u64>) {
        if self.attempt.is_tracked && !rows.is_empty() {
            for rows in self.origins(rows) {
                self.prepare.settled().insert(rows);
            }
            self.report_progress();
        }
    }

    /// Returns the batch's rows, apart from those of snapshots, with the position of each chunk. They
    /// can still be read when the sink has consumed this reader. Call this before any row is hidden.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (u64, Arc<Chunk>)> + use<> {
        let is_change = |placed: &&Placed| !self.snapshot_of.contains(&placed.part.view());
        let parts = Vec::from_iter(self.parts.iter().filter(is_change).cloned());
        let spill = self.prepare.spill.clone();
        (parts.into_iter())
            .map_while(move |placed| Some((placed.origin, load(&placed.part, &spill).ok()?)))
    }

    /// Returns the maximum number of rows in the sink's next pull.
    pub(super) fn begin_pull(&mut self) -> u64 {
        if self.attempt.is_tracked {
            self.prepare.settled().was_pulled = true;
        }
        if !self.attempt.limits_pulls {
            return u64::MAX;
        }
        let last = std::mem::take(&mut self.attempt.last_pull);
        let mut size = self.prepare.piece_size();
        let traffic = self.prepare.traffic();
        if self.prepare.settled().first_unsettled() < last.end {
            size.outrun();
        } else if !last.is_empty() {
            size.delivered(last.end - last.start, traffic);
        }
        size.begin(traffic)
    }

    /// Records that the sink has pulled `chunk` at the position `first`.
    pub(super) fn end_pull(&mut self, first: u64, chunk: &Arc<Chunk>) {
        self.attempt.last_pull = first..first + chunk.rows() as u64;
        if self.attempt.is_tracked {
            let pulled = (self.attempt.last_pull.end, self.info.rows);
            self.prepare.progress.set_pulled(Some(pulled));
        }
        let Some(pulled) = &self.attempt.pulled else {
            return;
        };
        let mut pulled = lock(&pulled.chunks);
        let Some(chunks) = &mut *pulled else {
            return;
        };
        let bytes: usize = chunks.iter().map(|(_, chunk)| chunk.byte_len()).sum();
        if bytes > self.prepare.memory / 4 + CHUNK_BYTES {
            *pulled = None;
        } else {
            chunks.push_back((first, chunk.clone()));
        }
    }

    /// Reads up to `max_rows` rows into memory, and returns their positions with them. Stops before a
    /// row of an earlier view, because a sink gets one view after another.
    pub(crate) async fn take(
        &mut self,
        max_rows: u64,
    ) -> Result<(Range<u64>, Vec<Arc<Chunk>>), PullError> {
        let first = self.position;
        let mut chunks = Vec::new();
        let mut room = (self.prepare.memory / 4).max(1);
        while room > 0 && self.position - first < max_rows {
            let max_bytes = room.min(CHUNK_BYTES);
            poll_fn(|context| self.poll_ready(context, Access::Next(max_bytes))).await;
            let Some(chunk) = self.read(max_bytes, max_rows - (self.position - first))? else {
                break;
            };
            room = room.saturating_sub(chunk.byte_len());
            let view = chunk.view;
            chunks.push(chunk);
            let next = self.parts.get(self.part_at(self.position));
            if next.is_some_and(|placed| placed.part.view() < view) {
                break;
            }
        }
        Ok((first..self.position, chunks))
    }

    /// Returns a batch that has only `chunks`, and is a snapshot of the views in `snapshot_of`. Without
    /// `piece`, its write commits.
    pub(crate) fn with_rows(
        &self,
        chunks: Vec<Arc<Chunk>>,
        snapshot_of: Vec<u32>,
        piece: Option<Arc<PieceRejections>>,
    ) -> Self {
        let info = BatchInfo {
            bytes: chunks.iter().map(|chunk| chunk.byte_len() as u64).sum(),
            snapshot_of,
            ..self.info.clone()
        };
        let parts = chunks.into_iter().map(Part::Memory).collect();
        Self {
            snapshot_of: self.snapshot_of.clone(),
            resync_of: self.resync_of.clone(),
            attempt: Attempt {
                piece,
                ..Attempt::default()
            },
            ..Self::new(&self.prepare, info, self.views.clone(), parts)
        }
    }
}

impl Prepare {
    pub(crate) fn settled(&self) -> MutexGuard<'_, Settled> {
        lock(&self.settled)
    }

    pub(crate) fn piece_size(&self) -> MutexGuard<'_, PieceSize> {
        lock(&self.piece_size)
    }

    pub(crate) fn traffic(&self) -> Option<Traffic> {
        self.meter.as_ref().map(|meter| meter())
    }
}
