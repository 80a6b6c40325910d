//! Classifies a sink's health for readiness checks, metrics and status output.
//!
//! [`stuck`] applies time limits to a worker's [`Observation`], and `verdict` judges a sink from
//! that result and from the facts that outlive the worker. This crate must not use I/O, a clock or
//! randomness.

pub mod verdict;

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A sink is stuck after failing for this long.
pub const FAILING: Duration = Duration::from_secs(60);

/// Materialize reports its progress every second, also when nothing changes. It is silent for longer
/// only when a cluster is down, or when an object is not ready yet.
pub const SILENT: Duration = Duration::from_secs(5 * 60);

/// A sink is stuck if pending changes stay uncommitted for this long.
pub const SLOW: Duration = Duration::from_secs(10 * 60);

/// A sink is stuck after waiting this long for a slot or a connection.
pub const CROWDED: Duration = Duration::from_secs(60);

/// A sink's lifecycle state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Activity {
    /// It waits for its place in the process, or for connections to Materialize.
    #[default]
    Waiting,
    /// It loads its component, and finds its objects and its checkpoint.
    Starting,
    /// It writes the first rows of a view.
    Snapshot,
    /// It writes changes.
    Running,
    /// Another worker writes to the target, and this one would take over.
    StandingBy,
    /// An operator has paused it.
    Paused,
    /// It has failed, and starts again after a while.
    Restarting,
    /// It has failed, and an operator must act.
    Failed,
    /// Its stream has ended, and everything is committed.
    Finished,
    /// It waits until other sinks have finished their reads from Materialize.
    Queued,
}

impl Activity {
    /// Every activity.
    pub const ALL: [Self; 10] = [
        Self::Waiting,
        Self::Starting,
        Self::Queued,
        Self::Snapshot,
        Self::Running,
        Self::StandingBy,
        Self::Paused,
        Self::Restarting,
        Self::Failed,
        Self::Finished,
    ];

    /// A stable name for scripts and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Starting => "starting",
            Self::Snapshot => "snapshot",
            Self::Running => "running",
            Self::StandingBy => "standing-by",
            Self::Paused => "paused",
            Self::Restarting => "restarting",
            Self::Failed => "failed",
            Self::Finished => "finished",
            Self::Queued => "queued",
        }
    }

    /// Whether a worker is there that reads and writes.
    fn has_worker(self) -> bool {
        matches!(self, Self::Starting | Self::Snapshot | Self::Running)
    }

    /// Whether the target has what the views have, as far as the sink is not stuck.
    pub fn delivers(self) -> bool {
        matches!(self, Self::Running | Self::Finished)
    }
}

/// The health signals of a sink at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    /// What it does.
    pub activity: Activity,
    /// For how long it has been doing this.
    pub since: Duration,
    /// For how long it has been failing without a commit; `None` if it does not fail.
    pub failing: Option<Duration>,
    /// How long ago Materialize has sent a row or progress.
    pub silent: Duration,
    /// For how long complete changes have been waiting without any commit; `None` if there are none.
    pub unwritten: Option<Duration>,
    /// How far the history reaches back before the last commit, in milliseconds. A worker that stops
    /// now could resume for so long. `None` if this is not known.
    pub margin_ms: Option<i64>,
}

/// Why a sink does not deliver, and will not by itself or not soon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
#[error("{}; {}", self.problem(), self.remedy())]
#[non_exhaustive]
pub enum StuckReason {
    /// It has stopped.
    Failed,
    /// It fails again and again.
    Failing,
    /// It cannot resume from its checkpoint.
    HistoryLost,
    /// Materialize sends neither rows nor progress.
    Silent,
    /// Nothing is committed.
    Slow,
    /// It does not start.
    Crowded,
}

impl StuckReason {
    /// All of them.
    pub const ALL: [Self; 6] = [
        Self::Failed,
        Self::Failing,
        Self::HistoryLost,
        Self::Silent,
        Self::Slow,
        Self::Crowded,
    ];

    /// The description of the problem.
    pub fn problem(self) -> &'static str {
        match self {
            Self::Failed => "it has failed and needs an operator",
            Self::Failing => "it is failing repeatedly",
            Self::HistoryLost => "the history since its last commit is lost",
            Self::Silent => "Materialize has sent nothing for several minutes",
            Self::Slow => {
                "it has committed nothing for several minutes although changes are waiting"
            }
            Self::Crowded => "there is no capacity for it",
        }
    }

    /// The remedy.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Failed => "fix the cause of the error, and restart the sink",
            Self::Failing => "fix the cause of the error, and the sink recovers by itself",
            Self::HistoryLost => {
                "take a new snapshot with `mz-wasm-sink resnapshot TENANT/NAME`, and raise RETAIN \
                 HISTORY on the object"
            }
            Self::Silent => {
                "check that the object's cluster has a replica, and that the object is ready"
            }
            Self::Slow => "check its target and its log",
            Self::Crowded => {
                "raise `sinks` or `sessions` in serve.toml, or `sessions` in the tenant's file"
            }
        }
    }

    /// A stable code for scripts and metrics.
    pub fn code(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Failing => "failing",
            Self::HistoryLost => "history-lost",
            Self::Silent => "silent",
            Self::Slow => "slow",
            Self::Crowded => "crowded",
        }
    }
}

/// Whether a sink is stuck. The most important reason counts.
pub fn stuck(seen: &Observation) -> Option<StuckReason> {
    let Observation {
        activity, since, ..
    } = *seen;
    let is_over = |time: Option<Duration>, limit| time.is_some_and(|time| time >= limit);
    if activity == Activity::Failed {
        return Some(StuckReason::Failed);
    }
    // A worker that runs does not need the history that is behind its last commit, and one that stands
    // by leaves the commits to another. A queued one starts to read before its history expires, and a
    // snapshot is the remedy.
    let needs_history = !matches!(
        activity,
        Activity::Running
            | Activity::Snapshot
            | Activity::Finished
            | Activity::StandingBy
            | Activity::Queued
    );
    if needs_history && seen.margin_ms.is_some_and(|margin| margin < 0) {
        return Some(StuckReason::HistoryLost);
    }
    let is_failing = activity.has_worker() && is_over(seen.failing, FAILING);
    if activity == Activity::Restarting || is_failing {
        return Some(StuckReason::Failing);
    }
    if activity == Activity::Waiting && since >= CROWDED {
        return Some(StuckReason::Crowded);
    }
    if !activity.has_worker() {
        return None;
    }
    // While a snapshot is written, the limits of the call say how long it may take.
    if activity == Activity::Running && is_over(seen.unwritten, SLOW) {
        return Some(StuckReason::Slow);
    }
    let is_silent = seen.unwritten.is_none() && seen.silent.min(since) >= SILENT;
    is_silent.then_some(StuckReason::Silent)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(activity: Activity, change: impl FnOnce(&mut Observation)) -> Option<StuckReason> {
        let mut seen = Observation {
            activity,
            since: Duration::from_secs(24 * 3600),
            ..Observation::default()
        };
        change(&mut seen);
        stuck(&seen)
    }

    #[test]
    fn a_sink_without_trouble_is_not_stuck_however_long_it_runs() {
        for activity in Activity::ALL {
            let expected = match activity {
                Activity::Failed => Some(StuckReason::Failed),
                Activity::Restarting => Some(StuckReason::Failing),
                Activity::Waiting => Some(StuckReason::Crowded),
                _ => None,
            };
            assert_eq!(seen(activity, |_| {}), expected, "{activity:?}");
        }
    }

    #[test]
    fn a_failure_counts_after_a_minute_without_a_commit() {
        let after = |secs| {
            seen(Activity::Running, |seen| {
                seen.failing = Some(Duration::from_secs(secs));
            })
        };
        assert_eq!(after(59), None);
        assert_eq!(after(60), Some(StuckReason::Failing));
        // What failed before a pause is no concern until it goes on.
        for rests in [Activity::Paused, Activity::StandingBy] {
            assert_eq!(seen(rests, |seen| seen.failing = Some(SLOW)), None);
        }
    }

    #[test]
    fn silence_counts_only_while_a_worker_has_nothing_else_to_do() {
        let silent = |activity, change: fn(&mut Observation)| {
            seen(activity, |seen| {
                seen.silent = SILENT;
                change(seen);
            })
        };
        assert_eq!(silent(Activity::Running, |_| {}), Some(StuckReason::Silent));
        assert_eq!(
            silent(Activity::Snapshot, |_| {}),
            Some(StuckReason::Silent)
        );
        let is_new: fn(&mut Observation) = |seen| seen.since = SILENT / 2;
        assert_eq!(silent(Activity::Starting, is_new), None);
        let writes: fn(&mut Observation) = |seen| seen.unwritten = Some(Duration::ZERO);
        assert_eq!(silent(Activity::Running, writes), None);
        assert_eq!(silent(Activity::Paused, |_| {}), None);
        assert_eq!(silent(Activity::Finished, |_| {}), None);
    }

    #[test]
    fn a_long_write_counts_for_changes_and_not_for_a_snapshot() {
        let writes = |activity| seen(activity, |seen| seen.unwritten = Some(SLOW));
        assert_eq!(writes(Activity::Running), Some(StuckReason::Slow));
        assert_eq!(writes(Activity::Snapshot), None);
    }

    #[test]
    fn lost_history_counts_once_it_is_needed() {
        let lost = |activity| seen(activity, |seen| seen.margin_ms = Some(-1));
        assert_eq!(lost(Activity::Paused), Some(StuckReason::HistoryLost));
        assert_eq!(lost(Activity::Restarting), Some(StuckReason::HistoryLost));
        assert_eq!(lost(Activity::Running), None);
        assert_eq!(lost(Activity::Snapshot), None);
        assert_eq!(lost(Activity::StandingBy), None);
    }

    #[test]
    fn every_reason_has_a_code_and_a_next_step() {
        for reason in StuckReason::ALL {
            assert!(!reason.code().contains(' '));
            assert!(reason.to_string().contains("; "), "{reason}");
        }
    }
}
