//! Gathers the facts for the verdict on a sink's health, and puts that verdict into words.

use std::sync::LazyLock;
use std::time::Duration;

use mz_sink_compare::verification;
use mz_sink_core::types::CLOSED;
use mz_sink_driver::Snapshot;
use mz_sink_health::verdict::{Facts, MAX_LAG, Process, Reason, State, Verdict, Warning, verdict};
use mz_sink_health::{Activity, FAILING, Observation, StuckReason};
use mz_sink_message::plural::counted;
use mz_sink_message::{Audience, Message, command};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::diagnostic::Diagnostic;
use crate::pause::Pause;
use crate::record::Record;
use crate::status::{Status, lag, stuck_message};

/// The verdict on a sink's health.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Health {
    /// `running`, `degraded`, `behind`, `stuck`, `failed`, `paused`, `stopped` or `unknown`.
    pub state: String,
    /// Whether the target is being kept up to date and has no known damage, as `status --check` decides it.
    pub is_healthy: bool,
    /// Why the sink is in this state.
    pub reason: Diagnostic,
    /// Further problems that need attention.
    pub warnings: Vec<Diagnostic>,
    /// Whether the reporting process stands by for another one.
    pub is_standby: bool,
    /// The process that a standby stands by for, if both share a state directory.
    pub active_process: Option<String>,
}

/// The numbers of a sink's stored dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeadLetterCount {
    /// All dead letters, as `dlq list` shows them.
    pub stored: usize,
    /// The dead letters whose rows have not been delivered since.
    pub undelivered: usize,
}

/// The facts of a verdict, and the details that explain it. Contains no row values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Evidence {
    /// The facts that decide the verdict.
    pub facts: Facts,
    /// The error that keeps the sink from delivering, or else its last one.
    pub error: Option<Message>,
    /// Whether the sink has not advanced since that error.
    pub is_error_current: bool,
    /// Whether changes are buffered in memory or on disk.
    pub has_pending_changes: bool,
    /// Why the views themselves are old.
    pub stale: Option<String>,
    /// The rows of the current load that are done, and all of its rows.
    pub load: Option<(u64, u64)>,
    /// Whether a rate limit or a quota slows the sink down.
    pub is_throttled: bool,
    /// The operator's pause.
    pub pause: Option<Pause>,
    /// Why the sink's current files are not in effect.
    pub refused_change: Option<Message>,
    /// The result of the last comparison.
    pub verification: Option<Message>,
    /// Whether the reporting process stands by for another one.
    pub is_standby: bool,
    /// The name of the process that writes the sink, if that is not the reporting one.
    pub active_process: Option<String>,
}

/// Returns this process's name, as `HOST:PID`.
pub fn process_name() -> &'static str {
    static NAME: LazyLock<String> = LazyLock::new(|| {
        let host = whoami::hostname().unwrap_or_else(|_| "localhost".into());
        format!("{host}:{}", std::process::id())
    });
    &NAME
}

fn is_working(activity: Activity) -> bool {
    use Activity::{Running, Snapshot, Starting};
    matches!(activity, Starting | Snapshot | Running)
}

/// Whether a worker whose current error has this code waits for a view that is gone.
fn lacks_view(activity: Activity, code: &str) -> bool {
    is_working(activity) && matches!(code, "object-dropped" | "unknown-object")
}

impl Evidence {
    /// Returns what this process knows about a sink.
    pub fn of(record: &Record) -> Self {
        Status::of(record).parts.evidence
    }

    /// As [`Self::of`], but `error` is set only if it is that of another process.
    pub(crate) fn gather(record: &Record, worker: &Snapshot, seen: &Observation) -> Self {
        let progress = &record.progress;
        let audience = record.audience();
        let is_standby = seen.activity == Activity::StandingBy;
        let stuck = progress.stuck(seen);
        // The active process needs a minute of its own failures before it counts as stuck.
        let has_newer_failure = is_standby && stuck.is_some() && seen.since < FAILING;
        let frontier = progress.current_frontier();
        let mut lag = lag(record, frontier, seen.activity);
        // A worker that another process has fenced says nothing about the sink, even if it never stands by.
        let is_replaced = seen.activity == Activity::Failed
            && (progress.last_error()).is_some_and(|error| error.code == "fenced");
        let active = if is_standby || is_replaced {
            record.active()
        } else {
            None
        };
        let active_process = (active.as_ref()).and_then(|active| active.active_process.clone());
        if let Some(mut active) = active {
            let state = active.verdict().state;
            // The active process publishes only changes of its verdict, and not its growing lag.
            if is_standby && !matches!(state, State::Running | State::Degraded) {
                active.facts.lag = active.facts.lag.max(lag);
            }
            if !(has_newer_failure && state == State::Behind) {
                active.is_standby = true;
                return active;
            }
        }
        if frontier == CLOSED {
            lag = Some(Duration::ZERO);
        } else if is_standby {
            // A standby's frontier is only as recent as its last read of the checkpoint.
            lag = lag.map(|lag| lag.saturating_sub(progress.standby_interval()));
        }
        let error = progress.last_error();
        let error = error.filter(|error| lag.is_none_or(|lag| error.ago <= lag));
        let is_new_worker = progress.is_new_worker();
        let stale = progress.staleness();
        let refused_change = record.refused_change();
        // A standby does not compare, so its result may be outdated.
        let compared = if is_standby {
            None
        } else {
            progress.verification()
        };
        let mut evidence = Self {
            facts: Facts {
                process: Process::Reports(seen.activity),
                lag,
                stuck,
                is_retrying: is_working(seen.activity)
                    && (worker.failures > 0 || (is_new_worker && seen.failing.is_some())),
                is_new_worker: is_new_worker && !progress.awaits_quota(),
                lacks_view: (error.as_ref())
                    .is_some_and(|error| lacks_view(seen.activity, &error.code)),
                is_stale: stale.is_some(),
                dead_letters: (record.dead_letters())
                    .map_or(worker.dead_letters, |count| count.undelivered as u64),
                is_change_refused: refused_change.is_some(),
                clock_skew_ms: progress.clock_skew_ms(),
                ..Facts::default()
            },
            is_error_current: error.is_some(),
            has_pending_changes: worker.memory + worker.spilled > 0,
            stale: stale.map(|stale| stale.to_string()),
            load: progress.loading().map(|load| (load.rows, load.total)),
            is_throttled: record.component().1.is_throttled() || progress.awaits_quota(),
            refused_change: refused_change.map(|(_, error)| error.with_settings_for(&audience)),
            pause: record.current_pause(),
            is_standby,
            active_process,
            ..Self::default()
        };
        if let Some(last) = compared {
            evidence.set_verification(&last, &audience);
        }
        evidence
    }

    /// Whether the reporting process knows the lag. A fenced process that does not stand by no longer
    /// reads the checkpoint.
    pub(crate) fn has_own_lag(&self, activity: Activity) -> bool {
        !(self.is_standby && activity == Activity::Failed)
    }

    /// Adds the result of the last comparison.
    pub fn set_verification(&mut self, last: &verification::Verification, audience: &Audience) {
        if last.verdict != verification::Verdict::Skipped {
            // The number of leftovers is unknown.
            self.facts.differences = last.differences().max(last.is_wrong().into());
            self.facts.is_damaged = last.is_damaged();
            self.facts.is_unverified = last.verdict == verification::Verdict::Failed;
            self.verification = Some(last.message().with_settings_for(audience));
        }
    }

    /// Returns the verdict with the default limit for the lag.
    pub fn verdict(&self) -> Verdict {
        verdict(&self.facts, MAX_LAG)
    }

    /// Words `verdict` for a reader.
    pub fn health(&self, verdict: &Verdict, audience: &Audience) -> Health {
        let word = |reason: Reason| {
            let mut worded = Diagnostic::new(reason.code(), &self.explain(reason), audience);
            worded.summary.insert_str(0, self.introduction(reason));
            worded
        };
        let mut reason = word(verdict.reason);
        let is_delivering = matches!(verdict.state, State::Running | State::Behind);
        if let Some((done, total)) = self.load
            && verdict.state == State::Behind
        {
            let percent = done.saturating_mul(100) / total.max(1);
            reason.summary += &format!("; {done} of {total} rows are done ({percent}%)");
        }
        if self.is_throttled && is_delivering {
            reason.summary += "; it is throttled by a service's rate limit";
        }
        let warnings = verdict.warnings.iter().copied().map(Reason::Warning);
        Health {
            state: verdict.state.name().into(),
            is_healthy: verdict.is_healthy,
            reason,
            warnings: (warnings
                .filter(|warning| *warning != verdict.reason)
                .map(word))
            .collect(),
            is_standby: self.is_standby,
            active_process: self.active_process.clone(),
        }
    }

    /// Returns the words that precede an error in the summary of a reason.
    fn introduction(&self, reason: Reason) -> &'static str {
        match reason {
            Reason::Retrying => "the last attempt failed: ",
            Reason::Lagging if self.is_error_current => "waiting after an error: ",
            Reason::Unreadable if self.error.is_some() => "its checkpoint cannot be checked: ",
            Reason::Warning(Warning::ChangeRefused) => {
                "it runs a previous version until its process exits, because its files were \
                 refused: "
            }
            _ => "",
        }
    }

    /// Returns a reason as a sentence, with the next step.
    pub(crate) fn explain(&self, reason: Reason) -> Message {
        let error = || self.error.clone().unwrap_or_default();
        let process = match &self.active_process {
            Some(name) => format!("its process {name}"),
            None => "its process".into(),
        };
        Message::new(match reason {
            Reason::Warning(warning) => return self.explain_warning(warning),
            Reason::Stale | Reason::Stuck(StuckReason::Silent) if self.stale.is_some() => {
                self.stale.as_deref().unwrap_or_default()
            }
            Reason::Stuck(reason) => {
                return self.error.clone().unwrap_or_else(|| stuck_message(reason));
            }
            Reason::ViewMissing | Reason::Retrying => return error(),
            Reason::Unreadable if self.error.is_some() => return error(),
            Reason::Unreadable => "no worker runs on this machine",
            Reason::Stale => "its views have stopped advancing",
            Reason::UpToDate => "the target is up to date",
            Reason::Elsewhere => "presumably elsewhere, because its checkpoint advances",
            Reason::Lagging if self.is_error_current => return error(),
            Reason::Lagging if self.facts.lag.is_none() => "nothing is committed yet",
            Reason::Lagging if self.has_pending_changes => "changes are waiting for the target",
            Reason::Lagging if self.facts.process == Process::Reports(Activity::Running) => {
                "it is waiting for changes from Materialize"
            }
            Reason::Lagging => "its last commit is old",
            Reason::Activity(Activity::Paused) => {
                return self.pause.clone().unwrap_or_default().message();
            }
            Reason::Activity(Activity::Finished) => {
                "its stream has ended, and everything is committed"
            }
            Reason::Activity(Activity::Snapshot) => "it is writing a snapshot",
            Reason::Activity(Activity::Queued) => {
                "it waits for other sinks to finish their snapshots"
            }
            Reason::Activity(Activity::Waiting) => "it waits for capacity in its process",
            Reason::Activity(other) => return Message::new(format!("it is {}", other.name())),
            Reason::Unresponsive => {
                return Message::new(format!("{process} does not respond"))
                    .advise("if it is frozen, continue it or restart it");
            }
            Reason::Exited => {
                return Message::new(format!("{process} has exited"))
                    .advise("wait for the standby to take over, or touch the sink's file");
            }
            Reason::Killed => {
                return Message::new(format!("{process} was killed or has crashed"))
                    .advise("start it again");
            }
            Reason::Stopped => "a signal stopped its worker, or it was disabled",
            Reason::CaughtUp => "`run --once` caught up and exited",
            Reason::NeverStarted => {
                "it has no checkpoint here, so it was never started or was retired"
            }
            Reason::NoWorker => {
                "nothing newer is committed, and no worker runs on this machine; one elsewhere \
                 would be paused, stuck or behind"
            }
            Reason::Uncommitted => {
                "no worker runs on this machine, and the first snapshot is not committed"
            }
            Reason::AwaitsRefresh => {
                "no worker runs on this machine, and the target is up to date until the next refresh"
            }
        })
    }

    fn explain_warning(&self, warning: Warning) -> Message {
        match warning {
            Warning::TargetDiffers | Warning::Unverified => {
                self.verification.clone().unwrap_or_default()
            }
            Warning::DeadLetters => {
                let letters = counted(self.facts.dead_letters, "dead letter", "dead letters");
                Message::new(format!("it has {letters} that the target still lacks"))
                    .advise_with("see why with {}", [command("dlq list")])
            }
            Warning::ChangeRefused => self.refused_change.clone().unwrap_or_default(),
            Warning::ClockSkew => mz_sink_driver::clock_skew(self.facts.clock_skew_ms),
        }
    }
}
