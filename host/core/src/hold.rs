//! Decides which read transactions stay open, so that sinks can resume without `RETAIN HISTORY`.
//!
//! ```text
//!   ────floor───────────committed──────next──────────> time
//!        └─ keeps `committed - 1` readable  └─ replaces it once `committed` has passed
//! ```
//!
//! A *hold* is an open read transaction. It keeps every object in the schemas that it has read
//! readable from the transaction's timestamp onwards. Holds are only an optimisation: without a
//! hold, a resume fails with a history error and never skips changes.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::types::{Frontier, Timestamp};

#[cfg(test)]
mod tests;

/// The maximum number of open holds across all sinks. Each hold uses its own connection, and a
/// single sink needs two holds.
pub const MAX_HOLDS: usize = 4;

/// How many times a hold is renewed during one [`Demand::limit`].
const RENEWALS: u32 = 5;

/// An object whose history is to be held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldTarget {
    /// The object's storage shard, which survives a replacement of the object.
    pub shard: String,
    /// Database, schema and name.
    pub full_name: [String; 3],
}

/// An open read transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The transaction's read timestamp.
    pub time: Timestamp,
    /// When the transaction was opened, measured from a fixed start time.
    pub opened: Duration,
    /// The shards whose history the transaction is known to retain. Objects that are created later
    /// are not covered.
    pub shards: BTreeSet<String>,
}

/// The position from which a sink would resume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResumePoint {
    /// The committed frontier, if it is known.
    pub committed: Option<Frontier>,
    /// Whether a snapshot is making progress, which exempts the sink's holds from the age limit.
    pub is_loading: bool,
}

/// One sink's request to hold the history of one object.
#[derive(Clone, Copy, Debug)]
pub struct Demand<'a> {
    /// The object's storage shard.
    pub shard: &'a str,
    /// The position from which the sink would resume.
    pub resume: ResumePoint,
    /// The age at which the sink stops using a hold.
    pub limit: Duration,
}

/// The holds that a [`Demand`] needs, as indexes into the list of open holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// The newest hold that keeps enough history to resume from the committed frontier.
    pub floor: Option<usize>,
    /// The oldest hold that is still too recent to resume from the committed frontier. It can
    /// become the `floor` once that frontier has advanced.
    pub next: Option<usize>,
    /// Whether a new hold should be opened.
    pub wants_new: bool,
}

/// Returns whether a hold at `time` keeps enough history to continue from `committed`. A resume
/// reads at `committed - 1`, and a replay reads at `committed - 2`.
pub fn protects(time: Timestamp, committed: Frontier) -> bool {
    time.saturating_add(2) <= committed
}

impl Demand<'_> {
    /// Selects the holds that this demand needs from `holds`, which are ordered from oldest to
    /// newest. A hold that no demand selects can be released.
    pub fn assign(&self, holds: &[Hold], now: Duration) -> Assignment {
        let age = |at: usize| now.saturating_sub(holds[at].opened);
        let mut usable = (0..holds.len()).filter(|at| {
            holds[*at].shards.contains(self.shard)
                && (self.resume.is_loading || age(*at) < self.limit)
        });
        let is_passed = |at: &usize| {
            self.resume
                .committed
                .is_some_and(|f| protects(holds[*at].time, f))
        };
        let floor = usable.clone().rfind(is_passed);
        let next = usable.find(|at| !is_passed(at));
        Assignment {
            floor,
            next,
            wants_new: next.is_none() && floor.is_none_or(|at| age(at) >= self.limit / RENEWALS),
        }
    }
}
