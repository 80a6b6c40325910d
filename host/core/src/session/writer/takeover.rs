//! Takes a sink from a worker that commits more often than a successor can open the sink.
//!
//! ```text
//!   open ─> claim ── conflict ─> rebase ─> claim ── fences ─> open ─> claim
//!                                  ^─ conflict ─┘
//! ```
//!
//! A conflict returns the newest checkpoint, so the claim is repeated against it at once. Everything
//! else that the worker has read by then is outdated, above all its ledger. A rebased claim therefore
//! only fences the previous worker, and the session then starts again as it would after a crash.
//!
//! A transactional sink may lock its checkpoint for the whole write. A claim then always finds a newer
//! commit, and its repetition queues behind the next one. So a busy worker leaves a gap at intervals.

use std::time::Duration;

use super::{InFlight, Purpose, Writer};
use crate::checkpoint::Checkpoint;
use crate::session::Now;
use crate::types::Guarantee;

/// The number of immediate repetitions after which a claim backs off.
const MAX_REBASES: u32 = 100;

/// How long a worker writes without a gap.
const BUSY_LIMIT: Duration = Duration::from_secs(4);

/// A gap has room for the round trips of a claim from 50 ms away.
const GAP: Duration = Duration::from_millis(160);

/// Every so many gaps are longer, for a successor that is farther away. All gaps together take less than
/// 5 % of the time.
const GAPS_PER_LONG_GAP: u32 = 16;
const LONG_GAP: Duration = Duration::from_millis(640);

/// The current run of writes without a gap.
#[derive(Debug, Default)]
pub(super) struct BusyPeriod {
    pub(super) since: Now,
    /// The number of earlier periods that have reached [`BUSY_LIMIT`].
    gaps: u32,
}

impl Writer {
    /// Returns the earliest time for the next write.
    pub(in crate::session) fn gap_end(&self) -> Now {
        let is_due = self.config.guarantee == Guarantee::Transactional
            && self.last_commit.saturating_sub(self.busy.since) >= BUSY_LIMIT;
        if !is_due {
            return self.last_commit;
        }
        let is_long = (self.busy.gaps + 1).is_multiple_of(GAPS_PER_LONG_GAP);
        let gap = if is_long { LONG_GAP } else { GAP };
        self.last_commit.saturating_add(gap)
    }

    /// Records that a write begins. A pause that was as long as a gap ends the busy period.
    pub(in crate::session) fn begin_write(&mut self, now: Now) {
        if self.is_ready() && now.saturating_sub(self.last_commit) >= GAP {
            self.busy.gaps += u32::from(self.gap_end() > self.last_commit);
            self.busy.since = now;
        }
    }

    /// Makes the claim `in_flight` expect the checkpoint `stored`, if the previous worker has only
    /// advanced its frontier. Returns whether it has done so.
    pub(super) fn rebase_claim(&mut self, stored: Option<&str>, in_flight: &mut InFlight) -> bool {
        // For a standby, a commit shows that there is no need to take over.
        let is_standby = self.config.takeover_timeout().is_some();
        if in_flight.purpose != Purpose::Claim || in_flight.rebases >= MAX_REBASES || is_standby {
            return false;
        }
        let parse = |text: Option<&str>| Checkpoint::parse(text?, &self.config.sink_id).ok();
        let Some((found, read)) = parse(stored).zip(parse(self.expected.as_deref())) else {
            return false;
        };
        let is_rewind = in_flight.next.frontier != read.frontier;
        if !found.follows(&read) || is_rewind {
            return false;
        }
        let Some(frontier) = found.frontier else {
            return false;
        };
        self.expected = stored.map(str::to_owned);
        self.committed = Some(frontier);
        self.ledger
            .stored_tag
            .clone_from(&found.annotations().ledger);
        in_flight.tag.clone_from(&self.ledger.stored_tag);
        in_flight.info = self.empty_batch(frontier, frontier);
        in_flight.next.frontier = Some(frontier);
        in_flight.rebases += 1;
        true
    }
}

impl Checkpoint {
    /// Returns whether this checkpoint differs from `read` only by ordinary commits of the same worker,
    /// so that a writer that was admitted for one is also admitted for the other.
    pub fn follows(&self, read: &Self) -> bool {
        let untagged = |checkpoint: &Self| {
            let mut annotations = checkpoint.annotations().clone();
            annotations.ledger = None;
            annotations
        };
        (self.epoch, self.generation) == (read.epoch, read.generation)
            && !(self.is_held() || self.is_released())
            && read.frontier.is_some()
            && self.frontier >= read.frontier
            && self.views == read.views
            && untagged(self) == untagged(read)
    }
}
