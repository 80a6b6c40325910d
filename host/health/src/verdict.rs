//! The one verdict on a sink's health, which every command, the page, the metrics and a `Sink`
//! resource show.
//!
//! ```text
//!  the sink's process ─┐
//!  its run record ─────┼─> Facts ─> verdict() ─> State, Reason and Warnings
//!  its checkpoint ─────┘
//! ```

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Activity, FAILING, StuckReason};

/// The lag above which a sink is behind, unless its reader chooses another limit.
pub const MAX_LAG: Duration = Duration::from_secs(60);

/// The condition of the process that runs a sink, or that ran it last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Process {
    /// The process responds, and reports this activity.
    Reports(Activity),
    /// The process exists, but does not respond.
    Unresponsive,
    /// The process is gone, and a standby has not taken over yet.
    Exited,
    /// The process ended without recording why.
    Killed,
    /// An error ended the process.
    Failed,
    /// A signal stopped the process, or the sink was disabled.
    Stopped,
    /// `run --once` caught up.
    CaughtUp,
    /// No process is known, so only the checkpoint counts.
    #[default]
    Unknown,
}

/// The state of the checkpoint, which counts for a sink whose process is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CheckpointState {
    /// The checkpoint was not read.
    #[default]
    Unread,
    /// No checkpoint is stored.
    Missing,
    /// The first snapshot is not committed.
    Uncommitted,
    /// The checkpoint is as recent as a running worker keeps it.
    Advancing,
    /// The checkpoint is older than that.
    Idle,
    /// The frontier is the next refresh of a view.
    AwaitsRefresh,
    /// The stream has ended.
    Closed,
}

/// Everything that the verdict depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// The state of the sink's process.
    pub process: Process,
    /// The state of the checkpoint.
    pub checkpoint: CheckpointState,
    /// The time since the target last had every change. `None` before the first commit.
    pub lag: Option<Duration>,
    /// The result of [`stuck`](crate::stuck) for the worker's timers.
    pub stuck: Option<StuckReason>,
    /// Whether the worker is retrying an error.
    pub is_retrying: bool,
    /// Whether the current worker has delivered nothing since it started.
    pub is_new_worker: bool,
    /// Whether one of the sink's views does not exist.
    pub lacks_view: bool,
    /// Whether a view has stopped advancing in Materialize.
    pub is_stale: bool,
    /// Whether the reader has failed to reach the target or Materialize.
    pub is_unreadable: bool,
    /// Whether the sink may run with `--once` elsewhere, so that no worker is expected in between.
    pub may_run_once: bool,
    /// The stored dead letters whose rows have not been delivered since.
    pub dead_letters: u64,
    /// The unrepaired differences that the last comparison found.
    pub differences: u64,
    /// Whether those differences are known damage, as opposed to other writers' rows, for example.
    pub is_damaged: bool,
    /// Whether the last comparison could not run.
    pub is_unverified: bool,
    /// Whether the sink runs a previous version, because its current files were refused.
    pub is_change_refused: bool,
    /// How far the machine's clock is ahead of Materialize's, in milliseconds. 0 if they agree.
    pub clock_skew_ms: i64,
}

/// The states that people see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The sink keeps its target up to date.
    Running,
    /// The sink would be running, but has a [`Warning`].
    Degraded,
    /// The target lags, or an attempt has just failed.
    Behind,
    /// The sink does not deliver, and is unlikely to recover soon by itself.
    Stuck,
    /// The sink has ended with an error.
    Failed,
    /// An operator has paused the sink.
    Paused,
    /// The sink has no worker.
    Stopped,
    /// The facts do not show the state.
    Unknown,
}

impl State {
    /// The name that commands and the admin API show.
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Degraded => "degraded",
            Self::Behind => "behind",
            Self::Stuck => "stuck",
            Self::Failed => "failed",
            Self::Paused => "paused",
            Self::Stopped => "stopped",
            Self::Unknown => "unknown",
        }
    }
}

/// A problem that needs attention, but does not stop delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Warning {
    /// The last comparison found differences.
    TargetDiffers,
    /// The sink has undelivered dead letters.
    DeadLetters,
    /// The sink's current files were refused.
    ChangeRefused,
    /// The last comparison could not run.
    Unverified,
    /// The machine's clock differs from Materialize's.
    ClockSkew,
}

/// Why a sink is in its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The lag is within its limit.
    UpToDate,
    /// No worker is known, but the checkpoint advances.
    Elsewhere,
    /// The sink delivers, but has this warning.
    Warning(Warning),
    /// The worker is busy with something other than changes, is paused, or has finished.
    Activity(Activity),
    /// The worker is retrying an error.
    Retrying,
    /// A view has stopped advancing in Materialize.
    Stale,
    /// The lag exceeds its limit.
    Lagging,
    /// The worker is stuck.
    Stuck(StuckReason),
    /// One of the sink's views does not exist.
    ViewMissing,
    /// The sink's process does not respond.
    Unresponsive,
    /// The process that a standby waits for has exited.
    Exited,
    /// The last process was killed.
    Killed,
    /// The last run was stopped.
    Stopped,
    /// The last run has caught up and ended.
    CaughtUp,
    /// The sink has no checkpoint.
    NeverStarted,
    /// No worker advances the checkpoint.
    NoWorker,
    /// The first snapshot is not committed.
    Uncommitted,
    /// The frontier is the next refresh of a view.
    AwaitsRefresh,
    /// The target or Materialize cannot be reached.
    Unreadable,
}

impl Reason {
    /// A stable code for scripts and metrics.
    pub fn code(self) -> &'static str {
        match self {
            Self::UpToDate => "up-to-date",
            Self::Elsewhere => "elsewhere",
            Self::Warning(Warning::TargetDiffers) => "target-differs",
            Self::Warning(Warning::DeadLetters) => "dead-letters",
            Self::Warning(Warning::ChangeRefused) => "change-refused",
            Self::Warning(Warning::Unverified) => "unverified",
            Self::Warning(Warning::ClockSkew) => "clock-skew",
            Self::Activity(activity) => activity.name(),
            Self::Retrying => "retrying",
            Self::Stale => "stale",
            Self::Lagging => "lagging",
            Self::Stuck(reason) => reason.code(),
            Self::ViewMissing => "view-missing",
            Self::Unresponsive => "unresponsive",
            Self::Exited => "exited",
            Self::Killed => "killed",
            Self::Stopped => "stopped",
            Self::CaughtUp => "caught-up",
            Self::NeverStarted => "never-started",
            Self::NoWorker => "no-worker",
            Self::Uncommitted => "uncommitted",
            Self::AwaitsRefresh => "awaits-refresh",
            Self::Unreadable => "unreadable",
        }
    }
}

/// The health of a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The state that people see.
    pub state: State,
    /// Why the sink is in this state.
    pub reason: Reason,
    /// Whether the target is being kept up to date. Warnings do not count.
    pub is_up_to_date: bool,
    /// Whether the target is up to date, and has no known damage.
    pub is_healthy: bool,
    /// All warnings, in any state, the most important first.
    pub warnings: Vec<Warning>,
}

impl Verdict {
    /// Returns the reason if the sink is stuck or has failed, which is when its alert fires.
    pub fn stuck(&self) -> Option<Reason> {
        matches!(self.state, State::Stuck | State::Failed).then_some(match self.reason {
            // Released metrics and JSON count a missing view as a failure.
            Reason::ViewMissing => Reason::Stuck(StuckReason::Failing),
            reason => reason,
        })
    }
}

/// Judges a sink. It is behind if its lag exceeds `max_lag`.
pub fn verdict(facts: &Facts, max_lag: Duration) -> Verdict {
    let is_recent = facts.lag.is_some_and(|lag| lag <= max_lag);
    let (mut state, mut reason) = match facts.process {
        Process::Reports(activity) => of_worker(facts, activity, is_recent),
        Process::Unresponsive => (State::Stuck, Reason::Unresponsive),
        Process::Exited => (State::Stuck, Reason::Exited),
        Process::Killed => (State::Failed, Reason::Killed),
        Process::Failed => (State::Failed, Reason::Stuck(StuckReason::Failed)),
        Process::Stopped => (State::Stopped, Reason::Stopped),
        Process::CaughtUp => (State::Stopped, Reason::CaughtUp),
        Process::Unknown => of_checkpoint(facts, is_recent),
    };
    if facts.lacks_view && matches!(state, State::Running | State::Behind) {
        state = State::Stuck;
        reason = Reason::ViewMissing;
    }
    if facts.is_unreadable && state == State::Running {
        state = State::Unknown;
        reason = Reason::Unreadable;
    }
    let is_current = match (state, reason) {
        (State::Running, _) => true,
        (_, Reason::Activity(Activity::Finished) | Reason::AwaitsRefresh) => true,
        (State::Behind, _) | (_, Reason::CaughtUp) => is_recent,
        (_, Reason::NoWorker) => is_recent && facts.may_run_once,
        _ => false,
    };
    let warnings = warnings(facts);
    if let (State::Running, Some(first)) = (state, warnings.first()) {
        state = State::Degraded;
        reason = Reason::Warning(*first);
    }
    let is_up_to_date = is_current && !facts.lacks_view && !facts.is_unreadable;
    Verdict {
        state,
        reason,
        is_up_to_date,
        is_healthy: is_up_to_date && !facts.is_damaged,
        warnings,
    }
}

fn of_worker(facts: &Facts, activity: Activity, is_recent: bool) -> (State, Reason) {
    // A worker's own failure timer starts again with each process and each takeover. The age of
    // the checkpoint does not.
    let inherits_outage = facts.is_retrying && facts.is_new_worker && facts.lag >= Some(FAILING);
    match (activity, facts.stuck) {
        (Activity::Failed, stuck) => (
            State::Failed,
            Reason::Stuck(stuck.unwrap_or(StuckReason::Failed)),
        ),
        (Activity::Paused, None) => (State::Paused, Reason::Activity(activity)),
        (Activity::Finished, _) => (State::Stopped, Reason::Activity(activity)),
        _ if facts.lacks_view => (State::Stuck, Reason::ViewMissing),
        (_, Some(stuck)) => (State::Stuck, Reason::Stuck(stuck)),
        _ if inherits_outage => (State::Stuck, Reason::Stuck(StuckReason::Failing)),
        _ if facts.is_retrying => (State::Behind, Reason::Retrying),
        _ if facts.is_stale => (State::Behind, Reason::Stale),
        (Activity::Running | Activity::StandingBy, _) if is_recent => {
            (State::Running, Reason::UpToDate)
        }
        (Activity::Running | Activity::StandingBy, _) => (State::Behind, Reason::Lagging),
        _ => (State::Behind, Reason::Activity(activity)),
    }
}

fn of_checkpoint(facts: &Facts, is_recent: bool) -> (State, Reason) {
    match facts.checkpoint {
        CheckpointState::Unread => (State::Unknown, Reason::Unreadable),
        CheckpointState::Missing => (State::Stopped, Reason::NeverStarted),
        CheckpointState::Uncommitted => (State::Unknown, Reason::Uncommitted),
        CheckpointState::Closed => (State::Stopped, Reason::Activity(Activity::Finished)),
        CheckpointState::AwaitsRefresh => (State::Unknown, Reason::AwaitsRefresh),
        CheckpointState::Idle => (State::Stopped, Reason::NoWorker),
        CheckpointState::Advancing if facts.is_stale => (State::Behind, Reason::Stale),
        CheckpointState::Advancing if is_recent => (State::Running, Reason::Elsewhere),
        CheckpointState::Advancing => (State::Behind, Reason::Lagging),
    }
}

fn warnings(facts: &Facts) -> Vec<Warning> {
    let all = [
        (facts.differences > 0, Warning::TargetDiffers),
        (facts.dead_letters > 0, Warning::DeadLetters),
        (facts.is_change_refused, Warning::ChangeRefused),
        (facts.is_unverified, Warning::Unverified),
        (facts.clock_skew_ms != 0, Warning::ClockSkew),
    ];
    let present = all.into_iter().filter(|(is_present, _)| *is_present);
    present.map(|(_, warning)| warning).collect()
}

#[cfg(test)]
mod tests;
