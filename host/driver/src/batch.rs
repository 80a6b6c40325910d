//! Serves the rows of one write to the sink that pulls them, from memory and from the spill file.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use mz_sink_core::batch::{Access, BatchInfo, BatchRows, Failure, PullError, SinkError};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::{KEY_VIOLATION, Refused};
use mz_sink_core::netting;
use mz_sink_core::pairing;
use mz_sink_core::release::{STREAMED, Segment};
use mz_sink_core::session::{DeadLetter, Write};
use mz_sink_core::types::View;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::dead_letter::DeadLetters;
use crate::disk::blocking;
use crate::spill::Spill;
pub(crate) use acknowledged::Acknowledged;
use part::{Part, concat, load};
use streamed::{RowRequests, Streamed};

mod acknowledged;
mod paired;
mod part;
mod shared;
mod streamed;
#[cfg(test)]
mod tests;

/// Turns a [`Write`] into a [`BatchReader`], from which a sink pulls the rows.
#[derive(Clone)]
pub(crate) struct Prepare {
    pub(crate) spill: Spill,
    pub(crate) requests: RowRequests,
    pub(crate) dead_letters: Arc<dyn DeadLetters>,
    pub(crate) acknowledged: Acknowledged,
    /// The `buffer.memory` setting, in bytes.
    pub(crate) memory: usize,
    /// Whether the sink gets [previous rows](pairing).
    pub(crate) pairs_rows: bool,
    /// Whether other writers have rows in the target.
    pub(crate) shares_target: bool,
    /// Whether a batch has at most one change for each key.
    pub(crate) is_netted: bool,
}

impl Prepare {
    pub(crate) fn batch(&self, write: &Write) -> Result<BatchReader, SinkError> {
        let mut info = write.info.clone();
        let (mut parts, segments) = self
            .parts(&write.views, &write.segments, &info.snapshot_of)
            .map_err(lost)?;
        self.acknowledged.begin(write, &segments);
        if write.net {
            parts = self.net(write).map_err(lost)?;
        }
        if write.net || self.pairs_rows {
            info.rows = parts.iter().map(|p| p.rows() as u64).sum();
        }
        let (mut first, mut streamed) = (0, 0);
        let place = |part: Part| {
            let rows = part.rows() as u64;
            let placed = Placed {
                first,
                streamed_first: part.is_streamed().then_some(streamed),
                part,
            };
            first += rows;
            streamed += placed.streamed_first.map_or(0, |_| rows);
            placed
        };
        Ok(BatchReader {
            snapshot_of: info.snapshot_of.clone(),
            info,
            parts: parts.into_iter().map(place).collect(),
            position: 0,
            resync_of: Vec::new(),
            resync_origin: None,
            pulls: Loaded::default(),
            rejects: Loaded::default(),
            views: self.sink_views(&write.views),
            prepare: self.clone(),
        })
    }

    /// Splits `segments` into parts. Also returns the segments with their row counts as the sink
    /// sees them, which pairing can reduce.
    fn parts(
        &self,
        views: &[View],
        segments: &[Segment],
        snapshot_of: &[u32],
    ) -> Result<(Vec<Part>, Vec<Segment>), PullError> {
        if self.pairs_rows {
            return self.pair(views, segments, snapshot_of);
        }
        Ok((segments.iter().map(Part::of).collect(), segments.to_vec()))
    }

    /// Returns the views as the sink sees them, with the extra columns for previous rows if
    /// enabled.
    fn sink_views(&self, views: &Arc<[View]>) -> Arc<[View]> {
        if self.pairs_rows {
            return views.iter().map(pairing::extended).collect();
        }
        views.clone()
    }

    /// Reduces each view's changes to the last change per key.
    fn net(&self, write: &Write) -> Result<Vec<Part>, PullError> {
        let mut netted = Vec::new();
        let fits = write.segments.iter().map(|s| s.bytes).sum::<usize>() <= self.memory;
        for (view, index) in write.views.iter().zip(0..) {
            let segments: Vec<_> = write.segments.iter().filter(|s| s.view == index).collect();
            if segments.iter().any(|segment| segment.id == STREAMED) {
                // A streamed snapshot has each key only once, so it needs no netting.
                netted.extend(segments.into_iter().map(Part::of));
                continue;
            }
            let load = |segment: &Segment| load(&Part::of(segment), &self.spill);
            if !fits {
                let is_last =
                    blocking(|| netting::last_changes(&segments, &view.key, self.memory, load))?;
                let parts = segments.into_iter().zip(is_last);
                let parts = parts.map(|(segment, is_last)| Part::of(segment).filtered(is_last));
                netted.extend(parts.filter(|part| part.rows() > 0));
                continue;
            }
            let chunks = segments
                .into_iter()
                .map(load)
                .collect::<Result<Vec<_>, _>>()?;
            let chunks = netting::net(&chunks, &view.key);
            netted.extend(chunks.into_iter().map(|c| Part::Memory(Arc::new(c))));
        }
        Ok(netted)
    }

    /// Keeps in memory the rows of `dead` that are still queued for spilling. They could otherwise
    /// be discarded before [`Self::dead_letter`] logs them. Returns how many bytes of memory `dead`
    /// then holds.
    pub(crate) fn hold(&self, dead: &mut DeadLetter) -> usize {
        let mut bytes = 0;
        for segment in &mut dead.segments {
            if segment.chunk.is_none() {
                segment.chunk = self.spill.pending(segment.id);
            }
            bytes += segment.chunk.as_ref().map_or(0, |_| segment.bytes);
        }
        bytes + size_of::<DeadLetter>() + dead.message.len()
    }

    /// Writes the rows that the sink has not acknowledged to the dead-letter log. May block on disk
    /// I/O.
    pub(crate) fn dead_letter(&self, dead: &DeadLetter) -> io::Result<()> {
        let (parts, segments) = self
            .parts(&dead.views, &dead.segments, &[])
            .map_err(io::Error::other)?;
        let views = self.sink_views(&dead.views);
        let mut is_acknowledged = self.acknowledged.of(&segments).into_iter();
        for part in &parts {
            let chunk = load(part, &self.spill).map_err(io::Error::other)?;
            let view = &views[chunk.view as usize];
            let rows = (0..chunk.rows()).filter(|_| is_acknowledged.next() != Some(true));
            let mut rows =
                rows.map(|row| refused(view, &chunk, row, &dead.category, &dead.message));
            if dead.category == KEY_VIOLATION {
                self.dead_letters
                    .keep_violations(&rows.collect::<Vec<_>>())?;
            } else {
                rows.try_for_each(|row| self.dead_letters.keep(&row).map(drop))?;
            }
        }
        Ok(())
    }
}

/// Describes a rejected row for the dead-letter log.
fn refused<'a>(
    view: &'a View,
    chunk: &'a Chunk,
    row: usize,
    category: &'a str,
    message: &'a str,
) -> Refused<'a> {
    Refused {
        view,
        chunk,
        row,
        is_snapshot: false,
        category,
        message,
    }
}

pub(crate) fn lost(error: PullError) -> SinkError {
    SinkError::Retryable(Failure {
        code: "source-lost".into(),
        message: error.to_string(),
        retry_after_ms: None,
    })
}

/// A [`Part`] with the position of its first row, both in the batch and among the streamed rows.
struct Placed {
    part: Part,
    first: u64,
    streamed_first: Option<u64>,
}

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
    parts: Vec<Placed>,
    /// The next row to pull.
    position: u64,
    resync_of: Vec<u32>,
    /// The checkpoint from which to read the origin (storage shard) of resynced rows. `None` means
    /// the checkpoint that this batch commits.
    pub(crate) resync_origin: Option<String>,
    pulls: Loaded,
    rejects: Loaded,
    views: Arc<[View]>,
    prepare: Prepare,
}

impl BatchReader {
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
    pub(crate) fn replace_snapshots(
        &mut self,
        is_replaced: impl Fn(&u32) -> bool,
        resync_of: Vec<u32>,
    ) {
        self.parts
            .retain(|placed| !(placed.part.is_streamed() && is_replaced(&placed.part.view())));
        self.resync_of = resync_of;
        self.renumber();
    }

    /// Updates the positions after parts were removed or reordered.
    fn renumber(&mut self) {
        self.info.rows = 0;
        for placed in &mut self.parts {
            placed.first = self.info.rows;
            self.info.rows += placed.part.rows() as u64;
        }
    }

    /// Finds the part that holds the accessed row, and the row's index in that part. Returns `None`
    /// if the row is beyond the end of the batch.
    fn locate(&mut self, access: Access) -> Option<(&Placed, u64, &mut Loaded, &Prepare)> {
        let (row, loaded) = match access {
            Access::Next(_) => (self.position, &mut self.pulls),
            Access::Reject(row) => (row, &mut self.rejects),
        };
        let at = self
            .parts
            .partition_point(|placed| placed.first + placed.part.rows() as u64 <= row);
        let placed = self.parts.get(at)?;
        Some((placed, row - placed.first, loaded, &self.prepare))
    }

    /// Loads the chunk that holds the accessed row, and returns it with the row's index in it.
    /// Fails instead of waiting if a streamed row has not arrived yet.
    fn load(&mut self, access: Access) -> Result<Option<(Arc<Chunk>, usize)>, PullError> {
        let Some((placed, row, loaded, prepare)) = self.locate(access) else {
            return Ok(None);
        };
        if let Some(first) = placed.streamed_first {
            let unready = || {
                Err(PullError::Limit(
                    "a streamed snapshot needs `poll_ready` on this runtime".into(),
                ))
            };
            return loaded
                .streamed
                .get(first + row)
                .unwrap_or_else(unready)
                .map(Some);
        }
        let chunk = match loaded.part.take() {
            Some((first, chunk)) if first == placed.first => chunk,
            _ => load(&placed.part, &prepare.spill)?,
        };
        loaded.part = Some((placed.first, chunk.clone()));
        Ok(Some((chunk, row as usize)))
    }

    /// Blocks until the accessed row is available, for native sinks that do not call `poll_ready`.
    fn block_until_ready(&mut self, access: Access) {
        if self
            .poll_ready(&mut Context::from_waker(Waker::noop()), access)
            .is_pending()
            && let Ok(runtime) = Handle::try_current()
            && runtime.runtime_flavor() == RuntimeFlavor::MultiThread
        {
            blocking(|| {
                runtime.block_on(std::future::poll_fn(|context| {
                    self.poll_ready(context, access)
                }))
            });
        }
    }
}

impl BatchRows for BatchReader {
    fn info(&self) -> &BatchInfo {
        &self.info
    }

    fn resync_of(&self) -> &[u32] {
        &self.resync_of
    }

    fn origin_checkpoint(&self, view: u32) -> Option<&str> {
        self.resync_origin
            .as_deref()
            .filter(|_| self.resync_of.contains(&view))
    }

    fn poll_ready(&mut self, context: &mut Context<'_>, access: Access) -> Poll<()> {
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

    fn next(&mut self, max_bytes: usize) -> Result<Option<(u64, Arc<Chunk>)>, PullError> {
        let (at, access) = (self.position, Access::Next(max_bytes));
        self.block_until_ready(access);
        let Some((part, row)) = self.load(access)? else {
            return Ok(None);
        };
        // Return at least one row, even if that row is larger than `max_bytes`.
        let end = part.end_within(row, max_bytes).max(row + 1);
        let (view, mut bytes) = (part.view, part.bytes_of(row..end));
        let mut pieces = vec![(part, row..end)];
        self.position += (end - row) as u64;
        // Join consecutive parts up to `max_bytes`, because a part has only about 1 MiB and sinks
        // send one request per chunk. If the next part cannot be read, the next call returns the
        // error.
        while let Ok(Some((part, row))) = self.load(access) {
            let end = part.end_within(row, max_bytes.saturating_sub(bytes));
            if part.view != view || end == row {
                break;
            }
            bytes += part.bytes_of(row..end);
            pieces.push((part, row..end));
            self.position += (end - row) as u64;
        }
        Ok(Some((at, concat(&pieces))))
    }

    fn acknowledge(&mut self, rows: Range<u64>) {
        self.prepare.acknowledged.delivered(rows);
    }

    fn seek(&mut self, row: u64) -> Result<(), PullError> {
        self.position = row;
        Ok(())
    }

    fn rewind(&mut self) {
        self.position = 0;
        self.pulls.part = None;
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
        if let Some((chunk, index)) = self.load(Access::Reject(row))?
            && let Some(view) = self.views.get(chunk.view as usize)
        {
            let refused = Refused {
                is_snapshot: self.snapshot_of.contains(&chunk.view),
                ..refused(view, &chunk, index, category, message)
            };
            let letters = &self.prepare.dead_letters;
            let bytes = blocking(|| letters.keep_with_server_message(&refused, server_message))
                .map_err(|e| {
                    PullError::NotKept(format!("the dead-letter log cannot be written: {e}"))
                })?;
            self.prepare.acknowledged.insert(row..row + 1);
            return Ok(bytes);
        }
        Err(PullError::Limit(format!(
            "row {row} cannot be rejected: this batch has {} rows",
            self.info.rows
        )))
    }
}
