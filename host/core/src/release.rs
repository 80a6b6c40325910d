//! Buffers the changes of one view until a progress row closes their timestamp.
//!
//! ```text
//!   row ──> open chunk ──seal──> segments (memory, then spilled) ──take──> batch
//!                                   released below the frontier
//! ```
//!
//! Recordings of a real server show these rules. The first progress row equals AS OF and closes
//! nothing. A later progress row `T` closes every timestamp below `T`. A timestamp never spans two
//! of the server's batches. A non-materialized view of constants ignores AS OF: its only progress
//! row and its changes have the maximum timestamp.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::chunk::Chunk;
use crate::decode::{Decoded, Decoder, Fields};
use crate::ordinals::BucketOrdinals;
use crate::planted::{self, Planted};
use crate::types::{CLOSED, Frontier, Timestamp};

mod error;
mod segment;
mod start;
#[cfg(test)]
mod tests;

pub use error::StreamError;
pub use segment::Segment;
pub use start::{Start, resume_as_of};

/// A chunk is sealed when it reaches this many bytes.
pub const CHUNK_BYTES: usize = 1 << 20;

/// Identifies a segment within this process.
pub type SegmentId = u64;

/// The id of a placeholder segment that represents a view's whole snapshot. Its rows are read on
/// demand with [`Event::RowsWanted`](crate::session::Event::RowsWanted).
pub const STREAMED: SegmentId = SegmentId::MAX - 1;

/// The number of low bits of a segment id that hold a counter. The higher bits hold the index of
/// the view.
const VIEW_BITS: u32 = 48;

/// Buffers the changes of one view that are not yet in a batch.
#[derive(Debug)]
pub struct Held {
    /// The chunk to which new rows are appended.
    open: Chunk,
    /// Whether `open` continues a timestamp that began in an earlier segment.
    open_is_continuation: bool,
    segments: VecDeque<Segment>,
    next_id: SegmentId,
    start: Start,
    /// A frontier at which a batch must be able to end. See [`Self::set_boundary`].
    boundary: Option<Frontier>,
    /// The exclusive end of the stream. See [`Self::set_end`].
    end: Frontier,
    /// The time at which the snapshot is read, and the later time that it represents. See
    /// [`Self::read_early`].
    read_early: Option<(Timestamp, Timestamp)>,
    /// The earlier timestamp that the rows of the snapshot get. See [`Self::backdate_snapshot`].
    snapshot_date: Option<Timestamp>,
    /// The timestamp of the first progress row, once that row has arrived.
    as_of: Option<Timestamp>,
    /// Whether the stream began at the maximum timestamp, as a view of constants does.
    is_constant: bool,
    /// The timestamp of the latest progress row.
    announced: Timestamp,
    /// Every timestamp below this frontier is closed, so a change below it is an error.
    frontier: Frontier,
    last: Timestamp,
    next_ordinal: u32,
    /// The ordinal of the last [withheld](Role::Withheld) row.
    pub(crate) withheld_ordinal: u32,
    buckets: BucketOrdinals,
    /// The bytes of values accepted since the size of the open chunk was last computed.
    unmeasured: usize,
}

/// The result of accepting a row.
#[derive(Clone, Debug)]
pub enum Accepted {
    /// The row was a change, and is buffered.
    Held,
    /// The row was a progress row that did not advance the frontier.
    Nothing,
    /// The row was a progress row that closed every timestamp below this frontier.
    Advanced(Frontier),
    /// Several rows have the same key, and the caller must report this violation. During a snapshot
    /// the key is omitted, and after the snapshot it is deleted. The chunk contains a single row in
    /// which only the key columns are set.
    KeyViolation(Arc<Chunk>),
}

/// How a row is treated when a stream is corrected for duplicated keys. Withholding or substituting
/// a row does not change the ordinals of other rows, so their idempotency keys stay stable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Change,
    /// The row consumes an ordinal, but is not sent to the sink.
    Withheld,
    /// The row was fetched by a separate query to replace withheld rows. It gets the given ordinal.
    Substitute(u32),
}

impl Held {
    /// Creates an empty buffer. `empty` is an empty chunk with the view's index and column types.
    pub fn new(empty: Chunk, start: Start) -> Self {
        Self {
            // Ids must be unique across views, because all views share one spill store.
            next_id: u64::from(empty.view) << VIEW_BITS,
            open: empty,
            open_is_continuation: false,
            segments: VecDeque::new(),
            start,
            boundary: None,
            end: CLOSED,
            read_early: None,
            snapshot_date: None,
            as_of: None,
            is_constant: false,
            announced: 0,
            frontier: match start {
                Start::Snapshot | Start::SnapshotAt(_) => 0,
                Start::Resume(frontier) => frontier,
            },
            last: 0,
            next_ordinal: 0,
            withheld_ordinal: 0,
            buckets: BucketOrdinals::default(),
            unmeasured: 0,
        }
    }

    /// Discards the buffered changes and prepares for a new stream. Returns the ids of the
    /// discarded segments that had been spilled.
    pub fn restart(&mut self, start: Start) -> Vec<SegmentId> {
        let spilled = self
            .segments
            .iter()
            .filter(|s| s.chunk.is_none())
            .map(|s| s.id)
            .collect();
        let kept = planted::is(Planted::UnclosedKept).then(|| self.open.clone());
        let next_id = self.next_id;
        *self = Self {
            next_id,
            ..Self::new(self.open.empty_like(), start)
        };
        if let Some(open) = kept {
            self.open = open;
        }
        spilled
    }

    /// Ensures that [`Self::take_below`] can cut at `frontier`, even if the surrounding rows are
    /// spilled. This is needed when another view has a snapshot just below `frontier`. Call this
    /// before the first row.
    pub fn set_boundary(&mut self, frontier: Frontier) {
        self.boundary = Some(frontier);
    }

    /// Sets the exclusive end of the stream, which caps the frontier. The cap is needed because
    /// Materialize omits changes beyond the end, but still sends progress rows beyond it. Those
    /// rows would close timestamps whose changes were never sent. Call this before the first row.
    pub fn set_end(&mut self, end: Frontier) {
        self.end = end;
    }

    /// Treats a snapshot that is read at `read_at` as the snapshot at the later time `as_of`. A
    /// change between the two times is an error. Call this before the first row.
    pub(crate) fn read_early(&mut self, read_at: Timestamp, as_of: Timestamp) {
        self.read_early = Some((read_at, as_of));
    }

    /// Gives the rows of the snapshot the earlier timestamp `date`. Call this before the first row.
    pub(crate) fn backdate_snapshot(&mut self, date: Timestamp) {
        self.snapshot_date = Some(date);
    }

    /// Lets a cut of other views' snapshots at `as_of` pass this view, which has no subscription. The
    /// caller must not advance the committed frontier with that cut.
    pub(crate) fn leave_unread(&mut self, as_of: Timestamp) {
        self.as_of = Some(as_of);
        self.frontier = as_of.saturating_add(1);
    }

    /// Decodes one row of the stream, and buffers the change or advances the frontier.
    ///
    /// # Errors
    /// Returns an error if the row cannot be decoded or violates the protocol. The caller must not
    /// release any buffered changes after that.
    pub fn accept(
        &mut self,
        decoder: &Decoder,
        row: &(impl Fields + ?Sized),
    ) -> Result<Accepted, StreamError> {
        self.accept_as(Role::Change, decoder, row)
    }

    pub(crate) fn accept_as(
        &mut self,
        role: Role,
        decoder: &Decoder,
        row: &(impl Fields + ?Sized),
    ) -> Result<Accepted, StreamError> {
        let (mut time, is_violation) = match decoder.decode(row, &mut self.open)? {
            Decoded::Progress(time) => {
                return self.progress(self.read_early.map_or(time, |(_, as_of)| time.max(as_of)));
            }
            Decoded::Change(time) => (time, false),
            // A key violation is buffered as a delete, because the target's row for the key is no
            // longer correct. The server also reports a violation when all rows of a key are
            // deleted at once, and without the delete the target would keep its row forever.
            Decoded::KeyViolation(time) => (time, true),
        };
        let at = self.open.rows() - 1;
        if time == CLOSED {
            time = self.instead_of_maximum();
            self.open.timestamps[at] = time;
        } else if let Some((read_at, as_of)) = self.read_early
            && time <= as_of
        {
            if time != read_at {
                return Err(StreamError::Refreshed);
            }
            time = as_of;
            self.open.timestamps[at] = as_of;
        }
        let accepted = match is_violation {
            true => Accepted::KeyViolation(Arc::new(self.open.slice(at..at + 1))),
            false => Accepted::Held,
        };
        // Drop a key violation in a snapshot instead of buffering it as a delete, because there is
        // no earlier row to delete.
        let ignored = planted::is(Planted::KeyViolationIgnored);
        if is_violation && !decoder.marks_violations && (self.in_snapshot(time) || ignored) {
            self.open.pop();
            self.check_time(time)?;
            return Ok(accepted);
        }
        self.check_time(time)?;
        if time != self.last && at == 0 {
            self.open_is_continuation = false;
        }
        if at > 0 && time != self.last && self.must_seal_between(at, time) {
            let rest = self.open.slice(at..at + 1);
            self.open.pop();
            self.seal();
            self.open = rest;
            self.open_is_continuation = false;
        }
        if time != self.last && !planted::is(Planted::OrdinalGoesOn) {
            self.next_ordinal = 0;
            self.buckets.reset();
        }
        if let Some(ordinal) = self.open.ordinals.last_mut() {
            *ordinal = match role {
                Role::Substitute(ordinal) => ordinal,
                _ => decoder.ordinal(row, self.next_ordinal, &mut self.buckets)?,
            };
        }
        if let Some(date) = self.snapshot_date
            && self.in_snapshot(time)
            && let Some(timestamp) = self.open.timestamps.last_mut()
        {
            *timestamp = date;
        }
        self.next_ordinal = self.next_ordinal.saturating_add(1);
        self.last = time;
        if role == Role::Withheld {
            self.withheld_ordinal = self.open.ordinals.last().copied().unwrap_or_default();
            self.open.pop();
            return Ok(accepted);
        }
        // Computing the chunk's size visits every column, so it is done only every 64 rows, or
        // sooner if a few large rows could have filled the chunk.
        let size = |i| row.get(i).map_or(0, <[u8]>::len);
        self.unmeasured += (0..row.len()).map(size).sum::<usize>();
        if self.open.rows().is_multiple_of(64) || self.unmeasured >= CHUNK_BYTES {
            self.unmeasured = 0;
            if self.open.byte_len() >= CHUNK_BYTES {
                self.seal();
                self.open_is_continuation = true;
            }
        }
        Ok(accepted)
    }

    /// Returns the timestamp to assign to a row that arrives with the maximum timestamp. A
    /// substitute is needed because no frontier can close the maximum timestamp.
    fn instead_of_maximum(&self) -> Timestamp {
        match self.start {
            Start::SnapshotAt(as_of) if self.is_constant => as_of,
            Start::Resume(frontier) if self.as_of.is_none() => resume_as_of(frontier),
            Start::Snapshot if self.is_constant => self.end.saturating_sub(1),
            _ => CLOSED - 1,
        }
    }

    fn in_snapshot(&self, time: Timestamp) -> bool {
        self.start.is_snapshot() && self.as_of == Some(time)
    }

    /// Returns whether the open chunk must be sealed before row `at`, the first row with the
    /// timestamp `time`. For example, a timestamp that spans several segments must not share its
    /// last segment with later timestamps, because a commit never ends inside a timestamp.
    fn must_seal_between(&self, at: usize, time: Timestamp) -> bool {
        self.open_is_continuation
            || self.in_snapshot(self.last)
            || self.boundary.is_some_and(|at| self.last < at && at <= time)
            || (at.is_multiple_of(64) && self.open.byte_len() >= CHUNK_BYTES / 2)
    }

    fn check_time(&self, time: Timestamp) -> Result<(), StreamError> {
        if self.as_of.is_none() {
            return Err(StreamError::NoStart);
        }
        if time < self.frontier && !planted::is(Planted::ResumeTooEarly) {
            return Err(StreamError::BelowFrontier {
                time,
                frontier: self.frontier,
            });
        }
        if time < self.last {
            return Err(StreamError::OutOfOrder {
                time,
                after: self.last,
            });
        }
        Ok(())
    }

    fn progress(&mut self, mut time: Timestamp) -> Result<Accepted, StreamError> {
        if time == CLOSED {
            self.is_constant |= self.as_of.is_none();
            time = self.instead_of_maximum();
        }
        if self.as_of.is_none() {
            let expected = self.start.as_of().unwrap_or(time);
            if time != expected {
                return Err(StreamError::WrongStart {
                    expected,
                    found: time,
                });
            }
            if self.start.is_snapshot() {
                let early = u64::from(planted::is(Planted::CommitAtFirstProgress));
                self.frontier = time.saturating_add(early);
            }
            self.as_of = Some(time);
            self.announced = time;
            return Ok(Accepted::Nothing);
        }
        if time < self.announced {
            return Err(StreamError::FrontierWentBack {
                from: self.announced,
                to: time,
            });
        }
        self.announced = time;
        let time = time.min(self.end);
        if time <= self.frontier {
            return Ok(Accepted::Nothing);
        }
        self.frontier = time;
        Ok(Accepted::Advanced(time))
    }

    /// Records that the stream ended cleanly, which closes every timestamp below its end. If no end
    /// was set, the view will never change again.
    ///
    /// # Errors
    /// Returns [`StreamError::EndedBeforeStart`] if no timestamp was closed.
    pub fn finish(&mut self) -> Result<(), StreamError> {
        self.frontier = self.frontier.max(self.end);
        // This also fails if a snapshot was requested with an end at or before its AS OF, because
        // the server then omits the snapshot.
        self.closed()
            .map_or(Err(StreamError::EndedBeforeStart), |_| Ok(()))
    }

    /// Returns the frontier below which every timestamp is closed. Returns `None` before the first
    /// progress row, and while the snapshot is incomplete.
    pub fn closed(&self) -> Option<Frontier> {
        let as_of = self.as_of?;
        (!self.start.is_snapshot() || self.frontier > as_of).then_some(self.frontier)
    }

    /// Returns the snapshot's timestamp. Returns `None` if the stream has no snapshot, before the
    /// first progress row, and after [`Self::take_below`] has removed the snapshot.
    pub fn snapshot_at(&self) -> Option<Timestamp> {
        self.start.is_snapshot().then_some(self.as_of)?
    }

    /// Returns whether any change below `frontier` is buffered.
    pub fn has_rows_below(&self, frontier: Frontier) -> bool {
        let first = match self.segments.front() {
            Some(segment) => Some(segment.min),
            None => self.open.timestamps.first().copied(),
        };
        first.is_some_and(|first| first < frontier)
    }

    /// Returns the greatest frontier, at most `below`, at which [`Self::take_below`] can cut
    /// without splitting a segment or a timestamp. The frontier is lowered to keep the batch within
    /// `max_bytes`, but that limit never excludes the first segment.
    pub fn cut_at(&self, below: Frontier, max_bytes: usize) -> Frontier {
        let mut bytes = 0;
        let mut last = None;
        for segment in &self.segments {
            if segment.max >= below {
                // A segment that spans the frontier must wait until all of its timestamps are
                // closed.
                return below.min(segment.min);
            }
            if last.is_some_and(|last| segment.min > last) && bytes + segment.bytes > max_bytes {
                return segment.min;
            }
            bytes += segment.bytes;
            last = Some(segment.max);
        }
        below
    }

    /// Removes and returns the changes below `upper`, in timestamp order. Afterwards the buffer
    /// behaves as if the stream had resumed at `upper`.
    ///
    /// `upper` must be a result of [`Self::cut_at`], and must not exceed [`Self::closed`].
    pub fn take_below(&mut self, upper: Frontier) -> Vec<Segment> {
        let below = self.open.timestamps.partition_point(|t| *t < upper);
        if below > 0 {
            let rest = self.open.slice(below..self.open.rows());
            let released = if below == self.open.rows() {
                std::mem::replace(&mut self.open, rest)
            } else {
                let released = self.open.slice(0..below);
                self.open = rest;
                released
            };
            self.push_segment(released);
            self.open_is_continuation = false;
        }
        let mut segments = Vec::new();
        while self.segments.front().is_some_and(|next| next.max < upper) {
            segments.extend(self.segments.pop_front());
            if planted::is(Planted::SplitTimestamp) {
                break;
            }
        }
        self.start = Start::Resume(upper);
        segments
    }

    /// Turns the open chunk into a segment. If only some of its timestamps are closed, splits it
    /// into two segments, so that the closed rows can go into a batch.
    fn seal(&mut self) {
        let empty = self.open.empty_like();
        let chunk = std::mem::replace(&mut self.open, empty);
        let closed = chunk.timestamps.partition_point(|t| *t < self.frontier);
        if (1..chunk.rows()).contains(&closed) {
            self.push_segment(chunk.slice(0..closed));
            self.push_segment(chunk.slice(closed..chunk.rows()));
        } else {
            self.push_segment(chunk);
        }
    }

    fn push_segment(&mut self, chunk: Chunk) {
        if chunk.rows() > 0 {
            self.segments.push_back(Segment {
                id: self.next_id,
                ..Segment::alone(Arc::new(chunk))
            });
            self.next_id += 1;
        }
    }

    /// Returns the size in bytes of the buffered changes that are in memory.
    pub fn memory_bytes(&self) -> usize {
        let in_memory = self.segments.iter().filter(|s| s.chunk.is_some());
        let sealed: usize = in_memory.map(|s| s.bytes).sum();
        // Do not count an empty open chunk. Its offsets occupy a few bytes, which callers would
        // mistake for unwritten changes.
        if self.open.rows() == 0 {
            return sealed;
        }
        sealed + self.open.byte_len()
    }

    /// Removes the rows of the newest in-memory segment, so that the caller can spill them. Older
    /// segments stay in memory because they are written first. Returns the id, the rows and their
    /// size in bytes.
    pub fn spill_newest(&mut self) -> Option<(SegmentId, Arc<Chunk>, usize)> {
        let segment = self.segments.iter_mut().rev().find(|s| s.chunk.is_some())?;
        let chunk = segment.chunk.take()?;
        Some((segment.id, chunk, segment.bytes))
    }
}
