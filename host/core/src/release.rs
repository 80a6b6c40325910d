//! Holds the changes of one view until a progress row closes their time.
//!
//! ```text
//!   row ──> open chunk ──seal──> segments (memory, then spilled) ──take──> batch
//!                                   released below the frontier
//! ```
//!
//! Rules (from recordings of a real server): the first progress row equals AS OF and proves
//! nothing; a progress row `T` closes everything below `T`; a timestamp never straddles two
//! of the server's batches. A plain view of constants ignores AS OF: its only progress row and its
//! changes have the maximum timestamp.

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

/// The id of a segment that stands for a view's whole snapshot, whose rows are read on demand with
/// [`Event::RowsWanted`](crate::session::Event::RowsWanted).
pub const STREAMED: SegmentId = SegmentId::MAX - 1;

/// A segment id has a counter in this many low bits, and the index of the view in the bits above.
const VIEW_BITS: u32 = 48;

/// The changes of one view that are not yet in a batch.
#[derive(Debug)]
pub struct Held {
    open: Chunk,
    open_is_continuation: bool,
    segments: VecDeque<Segment>,
    next_id: SegmentId,
    start: Start,
    /// A frontier at which a cut must be possible, see [`Self::set_boundary`].
    boundary: Option<Frontier>,
    /// Where the stream ends, see [`Self::set_end`].
    end: Frontier,
    /// See [`Self::read_early`].
    read_early: Option<(Timestamp, Timestamp)>,
    /// The first progress row.
    as_of: Option<Timestamp>,
    /// Whether the stream began at the maximum timestamp.
    is_constant: bool,
    /// The latest progress row.
    announced: Timestamp,
    /// No change below it may come any more.
    frontier: Frontier,
    last: Timestamp,
    next_ordinal: u32,
    /// That of the last [withheld](Role::Withheld) row.
    pub(crate) withheld_ordinal: u32,
    buckets: BucketOrdinals,
    /// Bytes of values accepted since the open chunk was measured.
    unmeasured: usize,
}

/// The result of accepting a row.
#[derive(Clone, Debug)]
pub enum Accepted {
    /// A change is held.
    Held,
    /// A progress row said nothing new.
    Nothing,
    /// Everything below this frontier is closed.
    Advanced(Frontier),
    /// Several rows have the same key, which must be reported. A snapshot leaves the key out, and
    /// later changes delete it. Carries one row with only the key.
    KeyViolation(Arc<Chunk>),
}

/// What a key watch has made of a row. The other rows keep their ordinals, and so their idempotency keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Change,
    /// It takes an ordinal, but the sink does not get it.
    Withheld,
    /// It comes from a lookup, and has this ordinal.
    Substitute(u32),
}

impl Held {
    /// Nothing yet. `empty` gives the shape of chunks.
    pub fn new(empty: Chunk, start: Start) -> Self {
        Self {
            // Segments of several views share one spill store.
            next_id: u64::from(empty.view) << VIEW_BITS,
            open: empty,
            open_is_continuation: false,
            segments: VecDeque::new(),
            start,
            boundary: None,
            end: CLOSED,
            read_early: None,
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

    /// Forgets what is held and expects a new stream. Gives the segments that were spilled.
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

    /// Makes sure that [`Self::take_below`] can cut here, even if the rows around are spilled. This
    /// is needed when another view has a snapshot just below `frontier`. To be called before any
    /// row.
    pub fn set_boundary(&mut self, frontier: Frontier) {
        self.boundary = Some(frontier);
    }

    /// Sets the end of the stream, exclusive. The server leaves out later changes, but its progress
    /// rows go beyond the end (a recorded fact), and would close times whose changes were never
    /// sent. To be called before any row.
    pub fn set_end(&mut self, end: Frontier) {
        self.end = end;
    }

    /// Accepts a snapshot that is read at `read_at` as the snapshot at the later time `as_of`. A
    /// change in between is an error. To be called before any row.
    pub(crate) fn read_early(&mut self, read_at: Timestamp, as_of: Timestamp) {
        self.read_early = Some((read_at, as_of));
    }

    /// Takes in one row.
    ///
    /// # Errors
    /// When the stream breaks a rule. What is held must then not be released any further.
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
            // The target's row for the key is no longer right, so it is deleted. The server also
            // reports a violation when all rows of the key are deleted at once. Without the delete,
            // the target's row would then stay for ever.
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
        // During a snapshot there is no earlier row to delete.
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
        self.next_ordinal = self.next_ordinal.saturating_add(1);
        self.last = time;
        if role == Role::Withheld {
            self.withheld_ordinal = self.open.ordinals.last().copied().unwrap_or_default();
            self.open.pop();
            return Ok(accepted);
        }
        // Measuring goes through all columns, so it is not done for every row. But a few large rows
        // must not make the chunk too large.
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

    /// The time that replaces the maximum timestamp, which no frontier could close.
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

    /// Whether the chunk must end between two timestamps. A commit never ends inside a timestamp,
    /// so a timestamp that needs several segments does not share them with others.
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

    /// The stream has ended cleanly, so everything up to its end is closed. A stream without a set
    /// end will never have changes again.
    ///
    /// # Errors
    /// [`StreamError::EndedBeforeStart`].
    pub fn finish(&mut self) -> Result<(), StreamError> {
        self.frontier = self.frontier.max(self.end);
        // This also fails when the end is not after AS OF, because the server then leaves out the
        // snapshot.
        self.closed()
            .map_or(Err(StreamError::EndedBeforeStart), |_| Ok(()))
    }

    /// The frontier below which everything is closed; `None` until something is.
    pub fn closed(&self) -> Option<Frontier> {
        let as_of = self.as_of?;
        (!self.start.is_snapshot() || self.frontier > as_of).then_some(self.frontier)
    }

    /// The snapshot's time, while the snapshot is expected or held.
    pub fn snapshot_at(&self) -> Option<Timestamp> {
        self.start.is_snapshot().then_some(self.as_of)?
    }

    /// Whether any change below `frontier` is held.
    pub fn has_rows_below(&self, frontier: Frontier) -> bool {
        let first = match self.segments.front() {
            Some(segment) => Some(segment.min),
            None => self.open.timestamps.first().copied(),
        };
        first.is_some_and(|first| first < frontier)
    }

    /// The greatest frontier, at most `below`, at which [`Self::take_below`] can cut. It takes
    /// whole segments, and therefore whole timestamps. If there are more than `max_bytes` of
    /// changes, the frontier is earlier, but there is always something to take.
    pub fn cut_at(&self, below: Frontier, max_bytes: usize) -> Frontier {
        let mut bytes = 0;
        let mut last = None;
        for segment in &self.segments {
            if segment.max >= below {
                // A segment across the frontier waits until all of it is closed.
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

    /// Takes what is held below `upper`, in time order. From here on this is an ordinary stream
    /// that starts at `upper`.
    ///
    /// `upper` must be one that [`Self::cut_at`] gave, not above [`Self::closed`].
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

    /// Seals the open chunk. If only a part of it is closed, it becomes two segments, so that the
    /// closed part can be taken.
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
        let (Some(min), Some(max)) = (chunk.timestamps.first(), chunk.timestamps.last()) else {
            return;
        };
        self.segments.push_back(Segment {
            id: self.next_id,
            rows: chunk.rows(),
            bytes: chunk.byte_len(),
            min: *min,
            max: *max,
            view: chunk.view,
            chunk: Some(Arc::new(chunk)),
        });
        self.next_id += 1;
    }

    /// Bytes held in memory.
    pub fn memory_bytes(&self) -> usize {
        let in_memory = self.segments.iter().filter(|s| s.chunk.is_some());
        let sealed: usize = in_memory.map(|s| s.bytes).sum();
        // An empty chunk has a few bytes of offsets, which would look like unwritten changes.
        if self.open.rows() == 0 {
            return sealed;
        }
        sealed + self.open.byte_len()
    }

    /// The newest sealed rows in memory, to be spilled: the oldest are wanted first.
    pub fn spill_newest(&mut self) -> Option<(SegmentId, Arc<Chunk>, usize)> {
        let segment = self.segments.iter_mut().rev().find(|s| s.chunk.is_some())?;
        let chunk = segment.chunk.take()?;
        Some((segment.id, chunk, segment.bytes))
    }
}
