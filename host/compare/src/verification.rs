//! Decides when a worker compares its target with its views and whether it repairs differences, and
//! records the result.
//!
//! ```text
//!   due ─> compare ─differs─> compare again ─confirmed─> refused? ─no─> repair ─> compare again
//! ```

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use mz_sink_core::other_rows;
use mz_sink_message::plural::counted;
use mz_sink_message::{Message, assign, command, command_with, setting};
use serde::{Deserialize, Serialize};

/// The maximum number of differences per view that a worker repairs.
pub const MAX_REPAIRS: usize = 100_000;

/// The check at startup is skipped if the views' total size exceeds this many bytes.
pub const MAX_STARTUP_BYTES: u64 = 32 << 20;

/// The maximum number of repaired keys that are remembered to detect recurring differences. A key
/// that did not fit is remembered by the next repair, if it differs again.
const REMEMBERED_KEYS: usize = 1000;

/// The initial backoff after a failed comparison. Also the longest delay before a worker compares
/// again after an operator's command, which may have fixed the differences.
const RETRY: Duration = Duration::from_secs(60);

/// The shortest time from one comparison to the next one that a suspicion or a command causes.
pub const SUSPICION_PAUSE: Duration = Duration::from_secs(10);

/// The shortest time between two comparisons for a standing suspicion.
pub const STANDING_PAUSE: Duration = Duration::from_secs(60);

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    #[default]
    Matches,
    /// The target differed, and matched after a repair.
    Repaired,
    Differs,
    /// The comparison or the repair could not run.
    Failed,
    /// The views are too large for the check at startup.
    Skipped,
}

impl Verdict {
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

/// The reason why a worker has left differences in the target unrepaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Unrepaired {
    Disabled,
    NoKey,
    TooManyRows,
    TooManyDeletes,
    Referenced,
    OtherSink,
    Recurring,
    ShortHistory,
    Ineffective,
    /// The extra rows may be those of another writer.
    OtherRows,
    /// The extra rows may be those of another view of this sink.
    OtherView,
    /// A shared target lists rows of the view more than once.
    Duplicates,
    /// A repair wrote the missing rows, but the target still does not list them.
    NotListed,
    /// The repaired rows are now correct, but other rows have started to differ since the repair.
    NewDifferences,
    AwaitsRefresh,
    /// The repair must wait for the sink's next commit. The differing keys changed at the last
    /// committed timestamp, and a repair cannot overwrite rows with that timestamp.
    AwaitsCommit,
    /// Repaired rows still differ, and the target has triggers that can change or skip them.
    Triggers,
}

impl Unrepaired {
    /// Appends this reason and its remedy to `message`.
    pub fn advise(self, message: Message) -> Message {
        let repair = command_with("verify", ["--repair"]);
        let resnapshot = command("resnapshot");
        let because = |cause: &str| message.clone().append(format!(", and {cause}"));
        match self {
            Self::Disabled => message.advise_with(
                "run {}, or set {}",
                [repair, assign("verify.repair", "true")],
            ),
            Self::NoKey => because("rows without a key cannot be repaired individually")
                .advise_with("run {}", [resnapshot]),
            Self::TooManyRows => because("these are too many to repair individually")
                .advise_with("run {}", [resnapshot]),
            Self::TooManyDeletes => because("a repair would delete too many rows").advise_with(
                "if nobody needs them, run {}, or raise {}",
                [repair, setting("verify.max_deletes")],
            ),
            Self::Referenced => because("a repair would delete rows that other data may depend on")
                .advise_with("if nobody needs them, run {}", [repair]),
            Self::OtherSink => because("another sink has written to it").advise_with(
                "retire that sink or give it another target, then run {}",
                [repair],
            ),
            Self::Recurring => because("repaired rows differ again")
                .advise_with("stop whatever changes them, then run {}", [repair]),
            Self::ShortHistory => because("the view keeps too little history for a repair")
                .advise_with("run {}", [resnapshot]),
            Self::OtherRows => {
                other_rows::advise(because("the extra rows may belong to another writer"))
            }
            Self::OtherView => because("several views of this sink share one collection")
                .advise_with("set {}", [assign(other_rows::SETTING, "\"keep\"")]),
            Self::Duplicates => because("it lists rows of the view more than once")
                .advise_with("remove the copies in the target; {} shows their keys", [command("verify")]),
            Self::NotListed => because("rows that were written are not listed under their keys")
                .advise_with(
                    "if the target lists changes late, raise {}. If it normalises keys, the view needs \
                     the same form, but changing a key deletes its record and creates it again",
                    [setting("verify.settle_time")],
                ),
            Self::NewDifferences => because("these rows differ only since a repair of other rows")
                .advise_with(
                    "check whether something else changes the target, or two keys lead to the same \
                     record; {} shows the rows",
                    [command("verify")],
                ),
            Self::AwaitsRefresh => because("their repair must wait for the view's next refresh")
                .advise_with("to correct them now, run {}", [resnapshot]),
            Self::AwaitsCommit => because("their repair must wait for the sink's next commit")
                .advise_with("run {} after that", [repair]),
            Self::Triggers => because("a trigger may change or skip the rows that the sink writes")
                .advise_with(
                    "leave the columns that it sets out of the view, or make it ignore the sink's role; \
                     {} lists the triggers and columns",
                    [command("verify")],
                ),
            Self::Ineffective => {
                because("a repair did not correct that").advise_with("run {}", [resnapshot])
            }
        }
    }
}

/// What is known about the effect of the last repair on the recorded differences.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RepairEffect {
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
    pub verdict: Verdict,
    /// The numbers of missing, extra and different rows. A failed comparison keeps the previous
    /// numbers.
    pub missing: u64,
    pub extra: u64,
    pub different: u64,
    /// The number of rows that the repair wrote.
    pub repaired: u64,
    pub unrepaired: Option<Unrepaired>,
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

    /// Returns how long an unscheduled comparison waits after this one: a millisecond for each row,
    /// but at least `shortest` and at most a day.
    pub fn pause(&self, shortest: Duration) -> Duration {
        Duration::from_millis(self.rows).clamp(shortest, DAY)
    }

    /// Returns whether a suspicion may start a comparison at `now`. A failed comparison has its own
    /// backoff in [`Self::is_due`].
    pub fn has_paused(&self, shortest: Duration, now: u64) -> bool {
        let elapsed = Duration::from_millis(now.abs_diff(self.time));
        self.verdict != Verdict::Failed && elapsed >= self.pause(shortest)
    }

    /// Returns this result updated for snapshots of `views` that may leave outdated rows behind. The
    /// next comparison is then due.
    pub fn with_leftovers(mut self, views: impl IntoIterator<Item = String>) -> Self {
        self.leftovers.extend(views);
        self.verdict = Verdict::Differs;
        self.epoch = 0;
        self
    }

    /// Returns whether the next comparison is due at `now`, for a worker with this epoch.
    pub fn is_due(&self, interval: Option<Duration>, epoch: u64, now: u64) -> bool {
        let longest = interval.unwrap_or(DAY);
        let wait = match (self.verdict, interval) {
            (Verdict::Failed, _) => {
                let doublings = self.failures.saturating_sub(1).min(20);
                (RETRY * (1_u32 << doublings)).min(longest)
            }
            (Verdict::Differs, _) if epoch != self.epoch => {
                self.pause(SUSPICION_PAUSE).min(RETRY).min(longest)
            }
            (_, None) => return false,
            (Verdict::Skipped, Some(_)) => return true,
            // Jitter of up to 10%, so that sinks that start together drift apart.
            (_, Some(interval)) => interval - interval / 10_000 * (self.time % 1000) as u32,
        };
        // Use the absolute difference, so that setting the clock back cannot postpone the
        // comparison indefinitely.
        Duration::from_millis(now.abs_diff(self.time)) >= wait
    }

    /// Returns whether the views were found too large for the startup check within the last day.
    /// This avoids scanning the views for their size at every start.
    pub fn is_known_large(&self, now: u64) -> bool {
        self.large_at
            .is_some_and(|then| Duration::from_millis(now.abs_diff(then)) < DAY)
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

    /// Returns the result as a message, with a remedy if the operator needs to act.
    pub fn message(&self) -> Message {
        let message = Message::new(self);
        let verify = command("verify");
        if !self.leftovers.is_empty() {
            return self.leftovers_message();
        }
        match (self.verdict, self.unrepaired) {
            (Verdict::Matches | Verdict::Repaired, _) => message,
            (Verdict::Differs, Some(cause)) => cause.advise(message),
            (Verdict::Differs, None) => {
                message.advise_with("run {} to see whether it still does", [verify])
            }
            (Verdict::Failed, _) if self.differences() > 0 => message.advise_with(
                "see the log, and run {}",
                [command_with("verify", ["--repair"])],
            ),
            (Verdict::Failed, _) => message.advise_with("see the log, or run {}", [verify]),
            (Verdict::Skipped, _) => {
                message.advise_with("set {}, or run {}", [setting("verify.interval"), verify])
            }
        }
    }
}

impl Verification {
    fn leftovers_message(&self) -> Message {
        let views = mz_sink_message::names::quoted(&self.leftovers);
        Message::new(format!(
            "{self}: no ledger recorded which rows this sink had written for {views}, so its \
             snapshot has deleted nothing (target-differs)"
        ))
        .advise_with(
            "If the sink has `list`, {} shows the extra rows, and {} deletes them. If no other \
             writer has rows in the target, {} clears and refills it. Otherwise remove the \
             leftovers there, and set {}",
            [
                command("verify"),
                command_with("verify", ["--repair"]),
                command("resnapshot"),
                assign(other_rows::SETTING, "\"keep\""),
            ],
        )
    }
}

/// Describes the result, without its time or a remedy.
impl fmt::Display for Verification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows = |count: u64| counted(count, "row", "rows");
        let differs = format!(
            "the target differs from its view in {} ({} missing, {} extra, {} different)",
            rows(self.differences()),
            self.missing,
            self.extra,
            self.different
        );
        let code = self.error.as_deref().unwrap_or_default();
        match self.verdict {
            Verdict::Matches => f.write_str("the target matches its view"),
            Verdict::Repaired => write!(f, "repaired {} in the target", rows(self.repaired)),
            _ if self.differences() == 0 && !self.leftovers.is_empty() => {
                f.write_str("the target may have rows that have left their view")
            }
            Verdict::Differs => f.write_str(&differs),
            Verdict::Failed if self.differences() > 0 => {
                write!(f, "{differs}, and the last attempt failed ({code})")
            }
            Verdict::Failed => write!(f, "the comparison could not run ({code})"),
            Verdict::Skipped => write!(
                f,
                "views of more than {} MiB are not compared at startup",
                MAX_STARTUP_BYTES >> 20
            ),
        }?;
        if !matches!(self.verdict, Verdict::Matches | Verdict::Repaired) {
            return Ok(());
        }
        if self.other_rows > 0 {
            write!(
                f,
                ", beside {}",
                counted(self.other_rows, "other row", "other rows")
            )?;
        }
        if !self.not_compared.is_empty() {
            let names = mz_sink_message::names::quoted(&self.not_compared);
            write!(f, " (not compared: {names})")?;
        }
        Ok(())
    }
}

/// The facts from which a worker decides whether it may repair confirmed differences.
#[derive(Clone, Debug, Default)]
pub struct RepairPlan {
    pub is_enabled: bool,
    pub lacks_key: bool,
    /// Whether a view has more than [`MAX_REPAIRS`] differences.
    pub is_truncated: bool,
    pub deletes: u64,
    pub max_deletes: u64,
    /// Whether the repair would delete rows that other data may depend on, according to the sink.
    pub deletes_referenced: bool,
    pub has_other_sink: bool,
    /// The reason why extra rows must not be deleted, if any. Such rows are excluded from `deletes`
    /// and `keys`.
    pub withheld_deletes: Option<Unrepaired>,
    /// Whether the view's history could expire while the worker is paused for the repair.
    pub has_short_history: bool,
    /// Digests of the keys that the repair would write.
    pub keys: BTreeSet<u64>,
}

impl RepairPlan {
    /// Returns why the worker must leave the differences to an operator, or `None` if it may repair
    /// them. `last` is the result of the previous comparison.
    pub fn refusal(&self, last: &Verification) -> Option<Unrepaired> {
        use Unrepaired::*;
        let recurs = !self.keys.is_disjoint(&last.repaired_keys);
        let was_ineffective = last.unrepaired == Some(Ineffective);
        // A key that the target never lists must not permanently block the repair of other rows.
        let was_unlisted = last.unrepaired == Some(NotListed);
        let has_new_keys = self.keys.len() as u64 > last.missing.saturating_add(self.deletes);
        // In each of these three cases, report `withheld_deletes` as the reason if it is set. The
        // usual reason would advise a command that deletes the extra rows.
        let writes_nothing = self.is_truncated || !self.is_enabled || self.keys.is_empty();
        let reasons = [
            (self.lacks_key, NoKey),
            (self.has_other_sink, OtherSink),
            (
                writes_nothing && self.withheld_deletes.is_some(),
                self.withheld_deletes.unwrap_or(OtherRows),
            ),
            (self.is_truncated, TooManyRows),
            (!self.is_enabled, Disabled),
            (
                self.keys.is_empty() || (recurs && was_ineffective),
                Ineffective,
            ),
            (recurs && was_unlisted && !has_new_keys, NotListed),
            (recurs && !was_unlisted, Recurring),
            (self.deletes_referenced, Referenced),
            (self.deletes > self.max_deletes, TooManyDeletes),
            (self.has_short_history, ShortHistory),
        ];
        let mut reasons = reasons.into_iter();
        reasons.find_map(|(applies, reason)| applies.then_some(reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;
    const HOUR: Option<Duration> = Some(Duration::from_secs(3600));

    #[test]
    fn a_comparison_is_due_after_its_interval_and_sooner_after_a_failure_or_a_command() {
        use Verdict::*;
        let start = 1_000 * MINUTE;
        for (verdict, failures, interval, epoch, expected) in [
            (Matches, 0, HOUR, 1, Some(60)),
            (Matches, 0, HOUR, 2, Some(60)),
            (Repaired, 0, None, 2, None),
            (Differs, 0, HOUR, 1, Some(60)),
            (Differs, 0, HOUR, 2, Some(1)),
            (Differs, 0, None, 1, None),
            (Differs, 0, None, 2, Some(1)),
            (Failed, 1, HOUR, 1, Some(1)),
            (Failed, 4, HOUR, 1, Some(8)),
            (Failed, u32::MAX, HOUR, 1, Some(60)),
            (Failed, u32::MAX, None, 1, Some(24 * 60)),
            (Skipped, 0, None, 2, None),
            (Skipped, 0, HOUR, 1, Some(0)),
        ] {
            let last = Verification {
                time: start,
                verdict,
                failures,
                epoch: 1,
                ..Verification::default()
            };
            let due = (0..2000_u64)
                .find(|minutes| last.is_due(interval, epoch, start + minutes * MINUTE));
            assert_eq!(due, expected, "{verdict:?} {failures} {interval:?} {epoch}");
        }
    }

    #[test]
    fn comparisons_drift_apart_and_a_clock_that_goes_back_does_not_stop_them() {
        let last = Verification {
            time: 1_000 * MINUTE + 999,
            ..Verification::default()
        };
        assert!(!last.is_due(HOUR, 0, last.time + 54 * MINUTE));
        assert!(last.is_due(HOUR, 0, last.time + 55 * MINUTE));
        assert!(last.is_due(HOUR, 0, 0));
    }

    #[test]
    fn a_repair_that_could_do_harm_is_left_to_a_command() {
        use Unrepaired::*;
        let mut last = Verification::default();
        last.remember([7]);
        let refusal = |last: &Verification, edit: fn(&mut RepairPlan)| {
            let mut plan = RepairPlan {
                is_enabled: true,
                deletes: 3,
                max_deletes: 3,
                keys: [1, 2].into(),
                ..RepairPlan::default()
            };
            edit(&mut plan);
            plan.refusal(last)
        };
        assert_eq!(refusal(&last, |_| {}), None);
        let check = |reason: Unrepaired, edit: fn(&mut RepairPlan)| {
            assert_eq!(refusal(&last, edit), Some(reason));
            let advice = reason.advise(Message::new("it differs")).to_string();
            assert!(advice.contains("run `mz-wasm-sink "), "{advice}");
        };
        check(Disabled, |plan| plan.is_enabled = false);
        check(NoKey, |plan| plan.lacks_key = true);
        check(TooManyRows, |plan| plan.is_truncated = true);
        check(TooManyDeletes, |plan| plan.deletes = 4);
        check(Referenced, |plan| plan.deletes_referenced = true);
        check(OtherSink, |plan| plan.has_other_sink = true);
        check(Recurring, |plan| plan.keys.extend([7]));
        check(ShortHistory, |plan| plan.has_short_history = true);
        check(Ineffective, |plan| plan.keys.clear());
        last.unrepaired = Some(Ineffective);
        assert_eq!(
            refusal(&last, |plan| plan.keys.extend([7])),
            Some(Ineffective)
        );
    }

    #[test]
    fn a_suspicion_waits_longer_after_a_larger_comparison() {
        for (rows, seconds) in [(0, 10), (10_000, 10), (1_000_000, 1000), (u64::MAX, 86_400)] {
            let last = Verification {
                rows,
                ..Verification::default()
            };
            assert!(!last.has_paused(SUSPICION_PAUSE, seconds * 1000 - 1));
            assert!(last.has_paused(SUSPICION_PAUSE, seconds * 1000));
        }
    }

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
