//! Decides the first lines of `status`: the sink's state, since when, and why.
//!
//! A worker's own report counts first. Without one, the last run on this machine counts, unless the
//! checkpoint shows a later worker. Of a worker on another machine, only its commits are known.

#[cfg(test)]
mod tests;

use std::time::{Duration, UNIX_EPOCH};

use mz_sink_core::message::{Audience, Message, command};
use mz_sink_core::plural::counted;
use mz_sink_core::redact::HIDDEN;
use mz_sink_core::types::CLOSED;
use mz_sink_runtime::Failure;
use mz_sink_runtime::last_run::{LastRun, RunOutcome};
use mz_sink_runtime::route::Route;
use serde_json::{Value, json};

use super::span;
use crate::commands::remote::WorkerReport;
use crate::output::{self, one_line};

/// How far Materialize's timestamps may be ahead of this machine's clock.
const CLOCK_SKEW_MS: u64 = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Running,
    Behind,
    Stuck,
    Paused,
    Stopped,
    Failed,
    Unknown,
}

impl State {
    fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Behind => "behind",
            Self::Stuck => "stuck",
            Self::Paused => "paused",
            Self::Stopped => "stopped",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// The sink's position according to the checkpoint and Materialize.
#[derive(Default)]
pub(super) struct Position {
    pub(super) epoch: Option<u64>,
    pub(super) frontier: Option<u64>,
    /// How far the views are ahead of the checkpoint.
    pub(super) lag: Option<Duration>,
    /// How often a worker commits while nothing changes.
    pub(super) idle_interval: Duration,
    /// Why the views themselves are old.
    pub(super) stale: Option<String>,
    /// The view that is gone.
    pub(super) missing: Option<Message>,
}

/// Everything that is known about a sink. Times are in milliseconds since the Unix epoch.
pub(super) struct Facts<'a> {
    worker: Option<&'a WorkerReport>,
    pub(super) last_run: Option<LastRun>,
    pub(super) position: Option<Position>,
    /// Why there is no position.
    pub(super) unreadable: Option<Message>,
    pub(super) dead_letters: usize,
    max_lag: Duration,
    now: u64,
}

pub(super) struct Headline {
    state: State,
    since: Option<u64>,
    /// The cause, in one line.
    reason: String,
    /// An error that continues `reason`, or only the next step.
    cause: Message,
    is_healthy: bool,
    now: u64,
}

impl<'a> Facts<'a> {
    pub(super) fn new(
        worker: Option<&'a WorkerReport>,
        last_run: Option<LastRun>,
        max_lag: Duration,
    ) -> Self {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        Self {
            worker,
            last_run,
            position: None,
            unreadable: None,
            dead_letters: 0,
            max_lag,
            now,
        }
    }

    pub(super) fn headline(&self) -> Headline {
        let writer = self
            .worker
            .filter(|report| report.status.state != "standing-by");
        let last_run = self.last_run.as_ref().filter(|_| self.worker.is_none());
        let mut headline = match writer {
            Some(report) => self.of_worker(report),
            None => last_run
                .and_then(|run| self.of_last_run(run))
                .unwrap_or_else(|| self.of_checkpoint()),
        };
        if let Some(missing) = self
            .position
            .as_ref()
            .and_then(|position| position.missing.clone())
        {
            match headline.state {
                State::Running | State::Behind | State::Stuck => {
                    let lag_ms = writer.and_then(|report| report.status.lag_ms);
                    headline = self
                        .state(State::Stuck, self.before(lag_ms), "")
                        .because(missing);
                }
                _ => {
                    headline.reason = format!("{}; {}", missing.without_remedy(), headline.reason);
                    headline.is_healthy = false;
                }
            }
        }
        if writer.is_some_and(|report| report.fields["is_throttled"] == true)
            && matches!(headline.state, State::Running | State::Behind)
            && headline.cause == Message::default()
        {
            headline.reason += "; it is throttled by a service's rate limit";
        }
        if self.dead_letters > 0 && headline.cause == Message::default() {
            headline.reason += &format!(
                "; it has {}",
                counted(self.dead_letters, "dead letter", "dead letters")
            );
        }
        match &self.unreadable {
            Some(error) if matches!(headline.state, State::Running | State::Unknown) => {
                headline.reason += ", but its checkpoint cannot be checked: ";
                headline
                    .because(error.clone().without_remedy())
                    .healthy_if(false)
            }
            Some(_) => headline.healthy_if(false),
            None => headline,
        }
    }

    /// The route of the last run here, if nothing has claimed the sink since.
    pub(super) fn route_of_last_writer(&self) -> Option<&Route> {
        let (run, epoch) = (self.last_run.as_ref()?, self.position.as_ref()?.epoch?);
        (run.epoch == Some(epoch)).then_some(&run.route)
    }

    fn state(&self, state: State, since: Option<u64>, reason: impl Into<String>) -> Headline {
        Headline {
            state,
            since,
            reason: reason.into(),
            cause: Message::default(),
            is_healthy: state == State::Running,
            now: self.now,
        }
    }

    fn before(&self, millis: Option<u64>) -> Option<u64> {
        Some(self.now.saturating_sub(millis?))
    }

    fn is_recent(&self, time: Option<u64>) -> bool {
        time.is_some_and(|time| {
            Duration::from_millis(self.now.saturating_sub(time)) <= self.max_lag
        })
    }

    fn of_worker(&self, report: &WorkerReport) -> Headline {
        let status = &report.status;
        let (entered, current_at) = (
            self.before(Some(status.state_for_ms)),
            self.before(status.lag_ms),
        );
        let since = current_at.or(entered);
        let error = report.parts.diagnostic.clone().unwrap_or_default();
        let stale = self
            .position
            .as_ref()
            .and_then(|position| position.stale.as_deref());
        let stale = stale.or(report.fields["stale"]["text"].as_str());
        let behind = |reason: &str| {
            self.state(State::Behind, since, reason)
                .healthy_if(self.is_recent(current_at))
        };
        match (&*status.state, stale) {
            ("failed", _) => self.state(State::Failed, entered, "").because(error),
            ("paused", _) if status.stuck.is_some() => self
                .state(State::Paused, entered, "an operator paused it, and ")
                .because(error),
            ("paused", _) => {
                let resume =
                    Message::default().advise_with("run {} to continue", [command("resume")]);
                self.state(State::Paused, entered, "an operator paused it")
                    .because(resume)
            }
            ("finished", _) => self.finished(entered),
            _ if report.lacks_view() => self
                .state(State::Stuck, since, "")
                .because(report.parts.last_error.clone().unwrap_or(error)),
            (_, Some(stale)) if report.parts.code == "silent" => {
                self.state(State::Stuck, since, stale)
            }
            _ if status.stuck.is_some() => self.state(State::Stuck, since, "").because(error),
            _ if status.is_retrying() => behind("retrying after an error: ").because(error),
            (_, Some(stale)) => behind(stale),
            ("running", _) => match status.lag_ms {
                Some(lag) if self.is_recent(current_at) => self.state(
                    State::Running,
                    entered,
                    format!("the target is up to date within {}", span(lag)),
                ),
                Some(_) if report.has_current_error() => {
                    behind("waiting after an error: ").because(error)
                }
                Some(_) if status.memory_bytes + status.disk_bytes > 0 => {
                    behind("changes are waiting for the target")
                }
                Some(_) => behind("it is waiting for changes from Materialize"),
                None if status.frontier.is_some() => {
                    self.state(State::Running, entered, "the target is up to date")
                }
                None => behind("nothing is committed yet"),
            },
            ("snapshot", _) => match report.fields["snapshot_ratio"].as_f64() {
                Some(ratio) => behind(&format!(
                    "it has read {}% of a snapshot",
                    (ratio * 100.0).floor()
                )),
                None => behind("it is writing a snapshot"),
            },
            ("queued", _) => behind("it waits for other sinks to finish their snapshots"),
            ("waiting", _) => behind("it waits for capacity in its process"),
            (other, _) => behind(&format!("it is {other}")),
        }
    }

    fn finished(&self, since: Option<u64>) -> Headline {
        self.state(
            State::Stopped,
            since,
            "its stream has ended, and everything is committed",
        )
        .healthy_if(true)
    }

    /// Returns `None` if the checkpoint says more than the record does.
    fn of_last_run(&self, run: &LastRun) -> Option<Headline> {
        let last_seen = run.end.as_ref().map_or(run.started_at, |(time, _)| *time);
        let frontier = self
            .position
            .as_ref()
            .and_then(|position| position.frontier);
        let frontier = frontier.filter(|frontier| *frontier <= self.now + CLOCK_SKEW_MS);
        let is_fenced =
            matches!(&run.end, Some((_, RunOutcome::Failed { code, .. })) if code == "fenced");
        // A command also claims an epoch, but it does not advance the frontier.
        let has_successor = self.position.as_ref().is_some_and(|position| {
            position.epoch > run.epoch && (is_fenced || frontier > Some(last_seen + CLOCK_SKEW_MS))
        });
        if run.is_alive || has_successor {
            return None;
        }
        let since = Some(last_seen);
        Some(match run.end.as_ref().map(|(_, outcome)| outcome) {
            Some(RunOutcome::Failed { message, .. }) => self
                .state(State::Failed, since, "")
                .because(message.clone()),
            Some(RunOutcome::Stopped) => {
                self.state(State::Stopped, since, "a signal stopped its worker")
            }
            Some(RunOutcome::CaughtUp) => self
                .state(State::Stopped, since, "`run --once` caught up and exited")
                .healthy_if(self.is_recent(frontier.or(since))),
            Some(RunOutcome::Finished) => self.finished(since),
            None => self.state(
                State::Failed,
                frontier.map(|frontier| frontier.max(last_seen)),
                "its process was killed or has crashed, some time after its last commit",
            ),
        })
    }

    fn of_checkpoint(&self) -> Headline {
        let is_unresponsive =
            self.worker.is_none() && self.last_run.as_ref().is_some_and(|run| run.is_alive);
        let local = match self.worker {
            Some(_) => "this worker stands by for another",
            None if is_unresponsive => "its process on this machine does not respond",
            None => "no worker runs on this machine",
        };
        let Some(position) = &self.position else {
            let current_at = self.before(self.worker.and_then(|report| report.status.lag_ms));
            let state = if self.is_recent(current_at) {
                State::Running
            } else {
                State::Unknown
            };
            return self.state(state, None, local);
        };
        let frontier = match (position.epoch, position.frontier) {
            (None, _) if is_unresponsive => return self.state(State::Unknown, None, local),
            (None, _) => {
                return self.state(
                    State::Stopped,
                    None,
                    "it has no checkpoint here, so it was never started or was retired",
                );
            }
            (_, None) => {
                return self.state(
                    State::Unknown,
                    None,
                    format!("{local}, and the first snapshot is not committed"),
                );
            }
            (_, Some(CLOSED)) => return self.finished(None),
            (_, Some(frontier)) => frontier,
        };
        if frontier > self.now + CLOCK_SKEW_MS {
            let reason = format!("{local}, and the target is up to date until the next refresh");
            return self.state(State::Unknown, None, reason).healthy_if(true);
        }
        let is_committing = position.lag.is_some_and(|lag| {
            lag <= 2 * position.idle_interval + Duration::from_millis(CLOCK_SKEW_MS)
        });
        let (since, is_recent) = (Some(frontier), self.is_recent(Some(frontier)));
        match &position.stale {
            Some(stale) if is_committing => self
                .state(State::Behind, since, format!("{stale} ({local})"))
                .healthy_if(is_recent),
            _ if is_committing && is_unresponsive => self
                .state(
                    State::Unknown,
                    None,
                    format!("{local}, but it has committed recently"),
                )
                .healthy_if(is_recent),
            _ if is_committing => {
                let age = span(self.now.saturating_sub(frontier));
                let reason = format!(
                    "presumably elsewhere, because its last commit is only {age} old ({local})"
                );
                self.state(State::Running, None, reason)
                    .healthy_if(is_recent)
            }
            _ if is_unresponsive || self.worker.is_some() => self.state(
                State::Stuck,
                since,
                format!("nothing newer is committed, and {local}"),
            ),
            _ => {
                let reason = format!(
                    "nothing newer is committed, and {local}; one elsewhere would be paused, stuck or behind"
                );
                self.state(State::Stopped, since, reason)
                    .healthy_if(is_recent)
            }
        }
    }
}

impl Headline {
    fn because(self, cause: Message) -> Self {
        Self { cause, ..self }
    }

    pub(super) fn has_state_of(&self, other: &Self) -> bool {
        self.state == other.state
    }

    fn healthy_if(self, is_healthy: bool) -> Self {
        Self { is_healthy, ..self }
    }

    /// The state, the route, any details and the next step, and an empty line.
    pub(super) fn text(&self, route: &Route, audience: &Audience) -> String {
        let layout = self.cause.layout(audience);
        let since = self.since.map(|since| {
            format!(
                " for {} (since {})",
                span(self.now.saturating_sub(since)),
                output::time(since)
            )
        });
        let (state, since) = (self.state.name(), since.unwrap_or_default());
        let mut lines = vec![
            format!("{state}{since}: {}{}", self.reason, layout.summary),
            route.to_string(),
        ];
        lines.extend(layout.details.iter().map(|detail| format!("  {detail}")));
        lines.extend(layout.help.map(|help| format!("  help: {help}")));
        if audience.sink.contains(HIDDEN) && lines.iter().any(|line| line.contains(HIDDEN)) {
            lines.push(format!("  note: replace {HIDDEN} by what you passed here"));
        }
        lines
            .iter()
            .map(|line| one_line(line) + "\n")
            .collect::<String>()
            + "\n"
    }

    pub(super) fn json(&self, route: &Route, audience: &Audience) -> Value {
        let layout = self.cause.layout(audience);
        json!({
            "state": self.state.name(),
            "since": self.since,
            "reason": self.reason.clone() + &layout.summary,
            "details": layout.details,
            "help": layout.help,
            "is_healthy": self.is_healthy,
            "source": route.source,
            "target": route.target,
        })
    }

    /// The result of the command, which depends on the sink's health only with `--check`.
    pub(super) fn exit(&self, is_check: bool) -> Result<(), Failure> {
        if self.is_healthy || !is_check {
            return Ok(());
        }
        let problem = format!(
            "the target is not being kept up to date (state: {})",
            self.state.name()
        );
        Err(Failure::failed("unhealthy", problem))
    }
}
