//! Adapts a batch to one attempt at writing it: hides the settled rows, cuts the rest into pieces,
//! and reports the progress.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use mz_sink_protocol::batch::{Access, BatchInfo, BatchRows, PullError};
use mz_sink_protocol::chunk::Chunk;
use mz_sink_protocol::release::CHUNK_BYTES;

use super::{Acknowledged, BatchReader, Loaded, Part, Placed, Prepare};
use crate::mutex::lock;
use crate::piece_size::PieceSize;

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
        (self.prepare.acknowledged).begin(&self.key, self.info.rows, may_grow);
        self.is_tracked = true;
        self.attempt.unchanged = compared.unwrap_or(0).saturating_sub(self.info.rows);
    }

    #[cfg(test)]
    pub(crate) fn acknowledged(&self) -> Acknowledged {
        self.prepare.acknowledged.clone()
    }

    /// Removes the rows that the sink need not get again. Returns whether there were any.
    pub(crate) fn hide_settled(&mut self) -> bool {
        let hidden = self.prepare.acknowledged.hide_settled();
        self.attempt.total = self.attempt.unchanged + self.info.rows;
        for placed in std::mem::take(&mut self.parts) {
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
        let has_meter = self.prepare.piece_size().traffic().is_some();
        self.attempt.limits_pulls = has_meter && !self.prepare.mode.tracks_progress();
    }

    /// Returns how many rows the sink gets from the first `rows` rows of the whole batch.
    pub(crate) fn visible_before(&self, rows: u64) -> u64 {
        let visible = |placed: &Placed| {
            let start = placed.origin + placed.range.start;
            rows.saturating_sub(start).min(placed.rows())
        };
        self.parts.iter().map(visible).sum()
    }

    /// Keeps the chunks that the sink pulls from now on.
    pub(crate) fn keep_pulled(&mut self) -> PulledChunks {
        let pulled = PulledChunks {
            start: self.prepare.acknowledged.first_unsettled(),
            chunks: Arc::new(Mutex::new(Some(VecDeque::new()))),
        };
        self.attempt.pulled.insert(pulled).clone()
    }

    /// Returns how many rows of the batch need not be sent any more, and how many it has.
    pub(crate) fn progress(&self) -> (u64, u64) {
        let settled = self.prepare.acknowledged.settled_rows();
        (self.attempt.unchanged + settled, self.attempt.total)
    }

    fn report_progress(&self) {
        if self.attempt.total > 0 {
            self.prepare.progress.set_delivery(Some(self.progress()));
        }
    }

    /// Passes the positions in the whole batch of the sink's `rows` to `settle`.
    pub(super) fn settle(&self, rows: Range<u64>, settle: fn(&Acknowledged, Range<u64>)) {
        if !self.is_tracked || rows.is_empty() {
            return;
        }
        let parts = self.parts[self.part_at(rows.start)..].iter();
        for placed in parts.take_while(|placed| placed.first < rows.end) {
            let start = rows.start.saturating_sub(placed.first);
            let end = (rows.end - placed.first).min(placed.rows());
            let origin = placed.origin + placed.range.start;
            if start < end {
                settle(&self.prepare.acknowledged, origin + start..origin + end);
            }
        }
        self.report_progress();
    }

    /// Returns the maximum number of rows in the sink's next pull.
    pub(super) fn begin_pull(&mut self) -> u64 {
        if self.is_tracked {
            self.prepare.acknowledged.set_pulled();
        }
        if !self.attempt.limits_pulls {
            return u64::MAX;
        }
        let last = std::mem::take(&mut self.attempt.last_pull);
        let mut size = self.prepare.piece_size();
        if self.prepare.acknowledged.first_unsettled() < last.end {
            size.outrun();
        } else if !last.is_empty() {
            size.delivered(last.end - last.start);
        }
        size.begin()
    }

    /// Records that the sink has pulled `chunk` at the position `first`.
    pub(super) fn end_pull(&mut self, first: u64, chunk: &Arc<Chunk>) {
        self.attempt.last_pull = first..first + chunk.rows() as u64;
        if self.is_tracked {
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
        let (first, mut chunks) = (self.position, Vec::new());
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

    /// Returns a batch that has only `chunks`, and is a snapshot of the views in `snapshot_of`.
    pub(crate) fn piece(&self, chunks: Vec<Arc<Chunk>>, snapshot_of: Vec<u32>) -> Self {
        let info = BatchInfo {
            bytes: chunks.iter().map(|chunk| chunk.byte_len() as u64).sum(),
            snapshot_of,
            ..self.info.clone()
        };
        let parts = chunks.into_iter().map(Part::Memory);
        let mut piece = Self {
            info,
            snapshot_of: self.snapshot_of.clone(),
            key: Default::default(),
            is_tracked: false,
            attempt: Attempt::default(),
            parts: parts.map(|part| Placed::new(part, None)).collect(),
            is_netted: self.is_netted,
            position: 0,
            resync_of: self.resync_of.clone(),
            resync_origin: None,
            tee: None,
            pulls: Loaded::default(),
            rejects: Loaded::default(),
            views: self.views.clone(),
            prepare: self.prepare.clone(),
        };
        piece.reorder();
        piece
    }
}

impl Prepare {
    pub(crate) fn piece_size(&self) -> MutexGuard<'_, PieceSize> {
        lock(&self.piece_size)
    }
}
