//! Serves the rows of one write to the sink that pulls them, from memory and from the spill file.

use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use mz_sink_core::batch::{
    Access, BatchInfo, BatchRows, Failure, Flusher, Piece, PullError, SinkError,
};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::Refused;
use mz_sink_core::delivery::{BatchKey, DeliveryMode, Rejection};
use mz_sink_core::types::View;
use mz_sink_message::Message;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::disk::blocking;
use crate::ledger::Tee;
use attempt::Attempt;
pub(crate) use attempt::{PieceRejections, PulledChunks};
pub(crate) use part::select;
use part::{Part, Placed, concat, load};
pub(crate) use prepare::Prepare;
use streamed::{RowRequests, Streamed};

mod attempt;
mod paired;
mod part;
mod prepare;
mod streamed;
#[cfg(test)]
mod tests;

pub(crate) fn lost(error: PullError) -> SinkError {
    SinkError::Retryable(Failure {
        code: "source-lost".into(),
        message: error.into(),
        retry_after_ms: None,
    })
}

/// A loaded chunk, with the indexes of consecutive rows of the batch in it.
type Rows = (Arc<Chunk>, Range<usize>);

/// Caches the most recently loaded rows, because the next access is likely to be near them.
#[derive(Default)]
struct Loaded {
    part: Option<(u64, Arc<Chunk>)>,
    streamed: Streamed,
}

/// Gives a sink access to the rows of one write, and loads them on demand.
pub struct BatchReader {
    info: BatchInfo,
    /// The indexes of the views that have a snapshot in this batch, even if the sink receives the
    /// snapshot as ordinary changes.
    snapshot_of: Vec<u32>,
    key: BatchKey,
    attempt: Attempt,
    parts: Vec<Placed>,
    /// Whether the batch was reduced to the last change of each key.
    pub(crate) is_netted: bool,
    /// The next row to pull.
    pub(crate) position: u64,
    pub(crate) resync_of: Vec<u32>,
    /// The checkpoint from which to read the origin (storage shard) of resynced rows. `None` means
    /// the checkpoint that this batch commits.
    pub(crate) resync_origin: Option<String>,
    /// Records the rows of a snapshot in the ledger as they are pulled.
    pub(crate) tee: Option<Tee>,
    pulls: Loaded,
    rejects: Loaded,
    views: Arc<[View]>,
    prepare: Prepare,
}

impl BatchReader {
    fn new(prepare: &Prepare, info: BatchInfo, views: Arc<[View]>, parts: Vec<Part>) -> Self {
        let mut streamed = 0;
        let place = |part: Part| {
            let streamed_first = part.is_streamed().then_some(streamed);
            streamed += streamed_first.map_or(0, |_| part.rows() as u64);
            Placed::new(part, streamed_first)
        };
        let mut reader = Self {
            snapshot_of: info.snapshot_of.clone(),
            info,
            key: BatchKey::default(),
            attempt: Attempt::default(),
            parts: parts.into_iter().map(place).collect(),
            is_netted: false,
            position: 0,
            resync_of: Vec::new(),
            resync_origin: None,
            tee: None,
            pulls: Loaded::default(),
            rejects: Loaded::default(),
            views,
            prepare: prepare.clone(),
        };
        reader.reorder();
        reader
    }

    /// Moves the read position to the first row of `view`.
    pub(crate) fn seek_view(&mut self, view: u32) {
        let first = self.parts.iter().find(|placed| placed.part.view() >= view);
        self.position = first.map_or(self.info.rows, |placed| placed.first);
    }

    /// Whether the next row belongs to this view.
    pub(crate) fn is_in_view(&mut self, view: u32) -> bool {
        self.locate(Access::Next(0))
            .is_some_and(|(placed, ..)| placed.part.view() == view)
    }

    /// Removes the streamed snapshots of the views that `is_replaced` selects. The ledger supplies
    /// other rows for those views, such as the differences that a resync found.
    pub(crate) fn replace_snapshots(&mut self, is_replaced: impl Fn(&u32) -> bool) {
        self.parts
            .retain(|placed| !(placed.part.is_streamed() && is_replaced(&placed.part.view())));
        self.reorder();
    }

    /// Returns the positions of the rows that are streamed from Materialize.
    pub(crate) fn streamed_rows(&self) -> Vec<Range<u64>> {
        let parts = self.parts.iter();
        let streamed = parts.filter(|placed| placed.part.is_streamed() && placed.rows() > 0);
        streamed
            .map(|placed| placed.first..placed.first + placed.rows())
            .collect()
    }

    /// Updates all positions after whole parts were removed or reordered.
    fn reorder(&mut self) {
        self.renumber();
        for placed in &mut self.parts {
            placed.origin = placed.first;
        }
    }

    /// Updates the sink's positions.
    fn renumber(&mut self) {
        self.info.rows = 0;
        for placed in &mut self.parts {
            placed.first = self.info.rows;
            self.info.rows += placed.rows();
        }
    }

    /// Returns the index of the part that holds `row`, or the number of parts if none does.
    fn part_at(&self, row: u64) -> usize {
        self.parts
            .partition_point(|placed| placed.first + placed.rows() <= row)
    }

    /// Finds the part that holds the accessed row, and the row's index in that part. Returns `None`
    /// if the row is beyond the end of the batch.
    fn locate(&mut self, access: Access) -> Option<(&Placed, u64, &mut Loaded, &Prepare)> {
        let row = match access {
            Access::Next(_) => self.position,
            Access::Reject(row) => row,
        };
        let placed = self.parts.get(self.part_at(row))?;
        let loaded = match access {
            Access::Next(_) => &mut self.pulls,
            Access::Reject(_) => &mut self.rejects,
        };
        let index = placed.range.start + row - placed.first;
        Some((placed, index, loaded, &self.prepare))
    }

    /// Loads the accessed row, and those that follow it in the same chunk. Fails instead of waiting
    /// if a streamed row has not arrived yet.
    fn load(&mut self, access: Access) -> Result<Option<Rows>, PullError> {
        let Some((placed, row, loaded, prepare)) = self.locate(access) else {
            return Ok(None);
        };
        let (chunk, start) = if let Some(first) = placed.streamed_first {
            let unready = || {
                Err(PullError::Limit(
                    "a streamed snapshot needs `poll_ready` on this runtime".into(),
                ))
            };
            loaded.streamed.get(first + row).unwrap_or_else(unready)?
        } else {
            let chunk = match loaded.part.take() {
                Some((origin, chunk)) if origin == placed.origin => chunk,
                _ => load(&placed.part, &prepare.spill)?,
            };
            loaded.part = Some((placed.origin, chunk.clone()));
            (chunk, row as usize)
        };
        let end = chunk.rows().min(start + (placed.range.end - row) as usize);
        Ok(Some((chunk, start..end)))
    }

    /// Reads the next rows of one view: at least one, and at most `max_rows` or about `max_bytes`.
    fn read(&mut self, max_bytes: usize, max_rows: u64) -> Result<Option<Arc<Chunk>>, PullError> {
        let last = self.position.saturating_add(max_rows);
        let access = Access::Next(max_bytes);
        let Some(mut next) = self.load(access)? else {
            return Ok(None);
        };
        let view = next.0.view;
        let mut bytes = 0;
        let mut pieces = Vec::new();
        // Join consecutive parts up to `max_bytes`, because a part has only about 1 MiB and sinks
        // send one request per chunk. If the next part cannot be read, the next call returns the
        // error.
        while next.0.view == view {
            let (part, Range { start, end }) = next;
            let fitting = part.end_within(start, max_bytes.saturating_sub(bytes));
            let end = end.min(fitting.max(start + usize::from(pieces.is_empty())));
            let rows = ((end - start) as u64).min(last - self.position);
            if rows == 0 {
                break;
            }
            let rows = start..start + rows as usize;
            bytes += part.bytes_of(rows.clone());
            self.position += rows.len() as u64;
            pieces.push((part, rows));
            match self.load(access) {
                Ok(Some(rows)) => next = rows,
                _ => break,
            }
        }
        Ok(Some(concat(&pieces)))
    }

    /// Returns `Ready` once the rows for `access` have arrived from the source.
    fn poll_rows(&mut self, context: &mut Context<'_>, access: Access) -> Poll<()> {
        let max_bytes = match access {
            Access::Next(max_bytes) => max_bytes,
            Access::Reject(_) => 0,
        };
        if let Some((placed, row, loaded, prepare)) = self.locate(access)
            && let Some(first) = placed.streamed_first
        {
            return loaded
                .streamed
                .poll(context, first + row, max_bytes, prepare);
        }
        Poll::Ready(())
    }

    /// Stores a row of this batch as a dead letter, and returns its size.
    pub(crate) fn keep_letter(
        &self,
        chunk: &Chunk,
        row: usize,
        rejection: &Rejection,
    ) -> Result<u64, PullError> {
        let refused = Refused {
            view: &self.views[chunk.view as usize],
            chunk,
            row,
            is_snapshot: self.snapshot_of.contains(&chunk.view),
            is_event: self.prepare.mode.sends_events(),
            category: &rejection.category,
            message: &rejection.message,
            server_message: rejection.server_message.as_deref(),
        };
        let letters = &self.prepare.dead_letters;
        blocking(|| letters.keep(&refused)).map_err(|error| PullError::NotKept(not_stored(error)))
    }

    /// Blocks until the accessed row is available, for native sinks that do not call `poll_ready`.
    fn block_until_ready(&mut self, access: Access) {
        if self
            .poll_rows(&mut Context::from_waker(Waker::noop()), access)
            .is_pending()
            && let Ok(runtime) = Handle::try_current()
            && runtime.runtime_flavor() == RuntimeFlavor::MultiThread
        {
            blocking(|| {
                runtime.block_on(std::future::poll_fn(|context| {
                    self.poll_rows(context, access)
                }))
            });
        }
    }
}

pub(crate) fn not_stored(error: std::io::Error) -> Message {
    let cause = match error.downcast::<Message>() {
        Ok(message) => message,
        Err(error) => Message::new(error),
    };
    cause.after("the dead-letter log cannot be written: ")
}

impl BatchRows for BatchReader {
    fn flusher(&self) -> Option<Flusher> {
        let letters = self.prepare.dead_letters.clone();
        if !letters.needs_flush() {
            return None;
        }
        Some(Box::new(move || letters.flush().map_err(not_stored)))
    }

    fn info(&self) -> &BatchInfo {
        &self.info
    }

    fn resync_of(&self) -> &[u32] {
        &self.resync_of
    }

    fn origin_checkpoint(&self, view: u32) -> Option<&str> {
        if !self.resync_of.contains(&view) {
            return None;
        }
        self.resync_origin.as_deref()
    }

    fn poll_ready(&mut self, context: &mut Context<'_>, access: Access) -> Poll<()> {
        if let Some(tee) = &self.tee {
            ready!(tee.poll_ready(context));
        }
        self.poll_rows(context, access)
    }

    fn next(&mut self, max_bytes: usize) -> Result<Option<(u64, Arc<Chunk>)>, PullError> {
        let first = self.position;
        let max_rows = self.begin_pull();
        self.block_until_ready(Access::Next(max_bytes));
        let Some(chunk) = self.read(max_bytes, max_rows)? else {
            return Ok(None);
        };
        self.end_pull(first, &chunk);
        if let Some(tee) = &self.tee {
            tee.record(first, &chunk);
        }
        Ok(Some((first, chunk)))
    }

    fn acknowledge(&mut self, rows: Range<u64>) {
        // A rollback also loses the rows that a transactional sink has acknowledged.
        if self.prepare.mode != DeliveryMode::Transactional {
            self.settle(rows);
        }
    }

    fn seek(&mut self, row: u64) -> Result<(), PullError> {
        self.position = row;
        Ok(())
    }

    fn rewind(&mut self) {
        self.position = 0;
        self.pulls.part = None;
    }

    fn piece(&self) -> Option<Piece> {
        self.attempt.piece.as_ref().map(|piece| piece.info)
    }

    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<u64, PullError> {
        self.reject_with_server_message(row, category, message, None)
    }

    fn reject_with_server_message(
        &mut self,
        row: u64,
        category: &str,
        message: &str,
        server_message: Option<&str>,
    ) -> Result<u64, PullError> {
        self.block_until_ready(Access::Reject(row));
        if let Some((chunk, rows)) = self.load(Access::Reject(row))? {
            let rejection = Rejection {
                category: category.into(),
                message: message.into(),
                server_message: server_message.map(Into::into),
            };
            let piece = self.attempt.piece.as_ref();
            if piece.is_some_and(|piece| piece.collect(row, &rejection)) {
                return Ok(0);
            }
            let bytes = self.keep_letter(&chunk, rows.start, &rejection)?;
            self.settle(row..row + 1);
            return Ok(bytes);
        }
        Err(PullError::Limit(format!(
            "row {row} cannot be rejected: this batch has {} rows",
            self.info.rows
        )))
    }
}
