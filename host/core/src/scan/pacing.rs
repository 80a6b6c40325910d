//! Divides a backlog into windows of time that fit into the memory budget.
//!
//! The server cannot report the size of a backlog. The first window is therefore short, and each
//! later window is sized by the rate of changes in the previous one.

use super::{DOUBLINGS, Scan};
use crate::budget::MemoryBudget;
use crate::catalog::ResolvedObject;
use crate::decode::Fields;
use crate::release::Start;
use crate::session::Now;
use crate::slice::scale;
use crate::types::{CLOSED, Frontier};

/// The width of the first window, in milliseconds. An ordinary reconnect or restart has a shorter
/// backlog, and so needs no window.
const FIRST_WIDTH: u64 = 30_000;

/// The minimum width of a window in milliseconds, which is one tick of the server's clock. A
/// narrower window would not contain fewer timestamps.
const MIN_WIDTH: u64 = 1000;

/// The longest backlog, in milliseconds, that needs no memory reservation. This is two ticks of the
/// server's clock, which a running subscription may also receive at once.
const NO_BACKLOG: u64 = 2000;

/// The maximum factor by which a window can be wider than the previous window.
const GROWTH: u64 = 8;

/// The factor by which the rate of changes can rise before a window exceeds its size estimate.
const HEADROOM: u64 = 2;

#[derive(Debug)]
pub(super) struct Pacing {
    budget: MemoryBudget,
    /// The object's write frontier at the time `looked_up`.
    write: Frontier,
    looked_up: Now,
    /// Whether the object's write frontier advances with the wall clock.
    follows_clock: bool,
    snapshot_bytes: Option<u64>,
    /// The timestamp at which the current SUBSCRIBE began.
    opened: Frontier,
    /// The bytes that the current window has delivered.
    received: u64,
    /// The width in milliseconds and the size in bytes of the last completed window.
    sample: Option<(u64, u64)>,
}

impl Pacing {
    fn present(&self, now: Now) -> Frontier {
        if !self.follows_clock {
            return self.write;
        }
        let elapsed = now.saturating_sub(self.looked_up).as_millis() as u64;
        self.write.saturating_add(elapsed)
    }

    fn width(&self) -> u64 {
        let Some((width, bytes)) = self.sample else {
            return FIRST_WIDTH;
        };
        let fitting = scale(width, self.budget.max_result() / HEADROOM, bytes);
        fitting.min(width.saturating_mul(GROWTH)).max(MIN_WIDTH)
    }

    pub(super) fn count(&mut self, row: &(impl Fields + ?Sized)) {
        let values = (0..row.len()).filter_map(|at| row.get(at));
        self.received += values.map(|value| value.len() as u64).sum::<u64>();
    }

    pub(super) fn close_window(&mut self, upper: Frontier) {
        self.sample = Some((upper.saturating_sub(self.opened), self.received));
    }
}

impl Scan {
    /// Enables pacing: `fit` then limits each SUBSCRIBE so that its result fits into
    /// `budget`.
    pub fn pace(
        &mut self,
        budget: MemoryBudget,
        found: &ResolvedObject,
        looked_up: Now,
        snapshot_bytes: Option<u64>,
    ) {
        let write = found.object.frontiers.map(|frontiers| frontiers.write);
        self.pacing = Some(Pacing {
            budget,
            write: write.unwrap_or_default(),
            looked_up,
            follows_clock: found.follows_clock(),
            snapshot_bytes,
            opened: 0,
            received: 0,
            sample: None,
        });
    }

    /// Estimates the size in bytes of the snapshot or backlog that the next SUBSCRIBE delivers
    /// first. Returns `None` if there is no significant backlog, or if pacing is off.
    pub(crate) fn expected_bytes(&self, now: Now) -> Option<u64> {
        let pacing = self.pacing.as_ref()?;
        let most = pacing.budget.max_result();
        // A time window is already set, which means that the server has refused a result as too
        // large. Assume the maximum size.
        if self.window.is_some() {
            return Some(most);
        }
        let Start::Resume(lower) = self.start else {
            return Some(pacing.snapshot_bytes.unwrap_or(most));
        };
        let backlog = self.backlog(pacing, lower, now);
        if backlog <= if pacing.follows_clock { NO_BACKLOG } else { 0 } {
            return None;
        }
        let expected = pacing.sample.map_or(0, |(width, bytes)| {
            scale(bytes, backlog.min(pacing.width()), width).saturating_mul(HEADROOM)
        });
        Some(expected.max(pacing.budget.min_backlog()).min(most))
    }

    fn backlog(&self, pacing: &Pacing, lower: Frontier, now: Now) -> u64 {
        let upper = pacing.present(now).min(self.end.unwrap_or(CLOSED));
        upper.saturating_sub(lower)
    }

    /// Limits the next SUBSCRIBE to a time window if the backlog is long. No window is set unless
    /// `stays_readable` is true, meaning that the server will keep the history for the later
    /// windows. Call this before [`Self::statements`].
    pub(crate) fn fit(&mut self, now: Now, stays_readable: bool) {
        let lower = self.lower();
        let Some(mut pacing) = self.pacing.take() else {
            return;
        };
        pacing.opened = lower.unwrap_or_default();
        pacing.received = 0;
        if let Some(lower) = lower
            && stays_readable
            && self.window.is_none()
            && pacing.follows_clock
            && self.backlog(&pacing, lower, now) > pacing.width()
        {
            let is_snapshot = self.start.is_snapshot();
            self.open_window(lower, if is_snapshot { 1 } else { pacing.width() });
            // Do not double this window. Doubling applies only after the server has refused a
            // result as too large.
            self.doublings = DOUBLINGS;
        }
        self.pacing = Some(pacing);
    }

    /// Returns whether the current SUBSCRIBE has delivered its initial snapshot or backlog.
    pub(crate) fn has_caught_up(&self) -> bool {
        match (&self.pacing, self.start) {
            (Some(pacing), Start::Resume(closed)) => {
                closed > pacing.opened && closed >= pacing.write.min(self.end.unwrap_or(CLOSED))
            }
            _ => false,
        }
    }

    /// Returns whether a paced scan may still open a SUBSCRIBE, which would need the object's
    /// history.
    pub(crate) fn needs_history(&self) -> bool {
        self.pacing.is_some() && !self.holds_history()
    }

    /// Returns the AS OF of the next SUBSCRIBE, or `None` if the server chooses it.
    pub(crate) fn as_of(&self) -> Option<Frontier> {
        self.start.as_of()
    }
}
