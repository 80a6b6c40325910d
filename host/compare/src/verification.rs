//! The result of a worker's latest comparison of its target with its views. From that result,
//! `schedule` decides when the worker compares again, and `repair` whether it repairs differences.
//!
//! ```text
//!   due ─> compare ─differs─> compare again ─confirmed─> refused? ─no─> repair ─> compare again
//! ```

mod message;
mod repair;
mod schedule;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use repair::{MAX_REPAIRS, RepairPlan, Unrepaired};
pub use schedule::{STANDING_PAUSE, SUSPICION_PAUSE};

/// The check at startup is skipped if the views' total size exceeds this many bytes.
pub const MAX_STARTUP_BYTES: u64 = 32 << 20;

/// The maximum number of repaired keys that are remembered to detect recurring differences. A key
/// that did not fit is remembered by the next repair, if it differs again.
const REMEMBERED_KEYS: usize = 1000;

/// How a comparison has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The target equals its views.
    #[default]
    Matches,
    /// The target differed, and matched after a repair.
    Repaired,
    /// The target has differences that no repair has removed.
    Differs,
    /// The comparison or the repair could not run.
    Failed,
    /// The views are too large for the check at startup.
    Skipped,
}

impl Verdict {
    /// Returns the name that JSON and metrics use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Matches => "matches",
            Self::Repaired => "repaired",
            Self::Differs => "differs",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
        }
    }
}

/// What is known about the effect of the last repair on the recorded differences.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RepairEffect {
    /// No repair has written the rows.
    #[default]
    Untried,
    /// The target has accepted the rows, and no comparison has followed yet.
    Unchecked,
    /// The target has accepted the rows, and they still differ.
    Ineffective,
}

/// The result of the latest comparison. It is stored as JSON, and contains no row data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verification {
    /// When the comparison ended, in milliseconds since the Unix epoch.
    pub time: u64,
    /// How the comparison has ended.
    pub verdict: Verdict,
    /// The number of rows that the target lacks. A failed comparison keeps the previous number, as it
    /// does for `extra` and `different`.
    pub missing: u64,
    /// The number of rows that only the target has.
    pub extra: u64,
    /// The number of rows whose values differ.
    pub different: u64,
    /// The number of rows that the repair wrote.
    pub repaired: u64,
    /// Why the differences were left in the target, if they were.
    pub unrepaired: Option<Unrepaired>,
    /// The effect of the last repair on the recorded differences.
    pub repair_effect: RepairEffect,
    /// The number of rows that were compared, which limits the rate of unscheduled comparisons.
    pub rows: u64,
    /// The number of rows in a shared target that belong to other writers.
    pub other_rows: u64,
    /// The columns that the target does not return.
    pub not_compared: BTreeSet<String>,
    /// The error code of a failed comparison. The error message is only logged, because it may
    /// quote data from the target.
    pub error: Option<String>,
    /// The number of consecutive failed comparisons, which determines the backoff.
    pub failures: u32,
    /// The worker's epoch at the time of the comparison. Every operator command that writes
    /// increments the epoch, so a different epoch means that the result may be stale.
    pub epoch: u64,
    /// When the views were last found too large for the check at startup.
    pub large_at: Option<u64>,
    /// Digests of the keys that were repaired since the last comparison without differences.
    pub repaired_keys: BTreeSet<u64>,
    /// The views whose snapshots could not delete the rows that had left them, because no ledger
    /// knew those keys. A full comparison that matches ends this, and so does a snapshot that clears
    /// the target.
    pub leftovers: BTreeSet<String>,
}

impl Verification {
    /// Returns the total of the missing, extra and different rows.
    pub fn differences(&self) -> u64 {
        (self.missing.saturating_add(self.extra)).saturating_add(self.different)
    }

    /// Returns whether the target has wrong rows, or may have leftovers.
    pub fn is_wrong(&self) -> bool {
        self.differences() > 0 || !self.leftovers.is_empty()
    }

    /// Returns whether rows are known to be wrong. Rows that may be another writer's do not count, and
    /// neither do differences that a repair has failed to remove.
    pub fn has_damaged_rows(&self) -> bool {
        use Unrepaired::{Duplicates, OtherRows, OtherView};
        let owns_extra_rows = !matches!(self.unrepaired, Some(OtherRows | OtherView | Duplicates));
        let is_damaged =
            self.missing > 0 || self.different > 0 || (self.extra > 0 && owns_extra_rows);
        is_damaged && self.repair_effect != RepairEffect::Ineffective
    }

    /// Returns whether this result fails `status --check` and `--once`.
    pub fn is_damaged(&self) -> bool {
        self.has_damaged_rows() || !self.leftovers.is_empty()
    }

    /// Returns this result updated for snapshots of `views` that may leave outdated rows behind. The
    /// next comparison is then due.
    pub fn with_leftovers(mut self, views: impl IntoIterator<Item = String>) -> Self {
        self.leftovers.extend(views);
        self.verdict = Verdict::Differs;
        self.epoch = 0;
        self
    }

    /// Returns this result updated for a comparison that failed with the error `code`.
    pub fn failed(self, code: &str) -> Self {
        Self {
            verdict: Verdict::Failed,
            error: Some(code.into()),
            failures: self.failures.saturating_add(1),
            ..self
        }
    }

    /// Replaces the stored digests of repaired keys.
    pub fn remember(&mut self, keys: impl IntoIterator<Item = u64>) {
        self.repaired_keys = keys.into_iter().take(REMEMBERED_KEYS).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_other_writers_and_rows_that_resist_a_repair_are_not_damage() {
        use RepairEffect::{Ineffective, Unchecked, Untried};
        use Unrepaired::{Disabled, OtherRows};
        for (missing, extra, cause, repair_effect, expected) in [
            (1, 0, Disabled, Untried, true),
            (0, 1, Disabled, Untried, true),
            (0, 1, OtherRows, Untried, false),
            (1, 1, OtherRows, Untried, true),
            (1, 0, Disabled, Unchecked, true),
            (1, 1, OtherRows, Ineffective, false),
        ] {
            let last = Verification {
                missing,
                extra,
                unrepaired: Some(cause),
                repair_effect,
                ..Verification::default()
            };
            assert_eq!(last.is_damaged(), expected, "{last:?}");
        }
    }

    #[test]
    fn a_failure_does_not_hide_known_differences() {
        let differs = Verification {
            verdict: Verdict::Differs,
            missing: 2,
            ..Verification::default()
        };
        assert_eq!(
            differs.failed("connection").to_string(),
            "the target differs from its view in 2 rows (2 missing, 0 extra, 0 different), and the \
             last attempt failed (connection)"
        );
    }
}
