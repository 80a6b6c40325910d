//! Gathers the facts for the first lines of `status`, and prints the verdict on them.
//!
//! A worker's own report counts first. Without one, the last run on this machine counts, unless the
//! checkpoint shows a later worker. Of a worker on another machine, only its commits are known.

#[cfg(test)]
mod tests;

use std::time::{Duration, UNIX_EPOCH};

use mz_sink_admin::health::{Evidence, Health};
use mz_sink_admin::{Pause, Status};
use mz_sink_compare::verification::Verification;
use mz_sink_core::types::CLOSED;
use mz_sink_health::Activity;
use mz_sink_health::verdict::{CheckpointState, Process, Reason, State, Verdict, verdict};
use mz_sink_message::redact::HIDDEN;
use mz_sink_message::{Audience, Message};
use mz_sink_runtime::Failure;
use mz_sink_runtime::last_run::{LastRun, RunOutcome};
use mz_sink_runtime::route::Route;
use mz_sink_supervisor::pause;
use serde_json::{Value, json};

use crate::format::span;
use crate::output::{self, one_line};

/// How far Materialize's timestamps may be ahead of this machine's clock.
const CLOCK_SKEW_MS: u64 = 2_000;

/// The facts that `status` has read from the target, Materialize and the sink's state folder.
#[derive(Clone, Default)]
pub(super) struct Position {
    pub(super) epoch: Option<u64>,
    /// The committed frontier, by this machine's clock.
    pub(super) frontier: Option<u64>,
    /// How far the views are ahead of the checkpoint.
    pub(super) lag: Option<Duration>,
    /// How often a worker commits while nothing changes.
    pub(super) idle_interval: Duration,
    /// Whether the sink is one of `run`, and can therefore be run with `--once`.
    pub(super) may_run_once: bool,
    /// Why the views themselves are old.
    pub(super) stale: Option<String>,
    pub(super) clock_skew_ms: i64,
    /// The view that is gone.
    pub(super) missing: Option<Message>,
    /// The dead letters whose rows have not been delivered since, if any are stored.
    pub(super) dead_letters: Option<usize>,
    pub(super) verification: Option<Verification>,
    /// The pause in the checkpoint, unless it has ended for this machine.
    pub(super) pause: Option<Pause>,
}

/// Everything that is known about a sink. Times are in milliseconds since the Unix epoch.
pub(super) struct Sources<'a> {
    worker: Option<&'a Status>,
    pub(super) last_run: Option<LastRun>,
    pub(super) position: Option<Position>,
    /// The operator's pause, which also applies to a sink without a process.
    pub(super) pause: Option<Pause>,
    /// Why there is no position.
    pub(super) unreadable: Option<Message>,
    max_lag: Duration,
    now: u64,
}

pub(super) struct Headline {
    verdict: Verdict,
    pub(super) health: Health,
    pub(super) pause: Option<Pause>,
    since: Option<u64>,
    now: u64,
}

impl<'a> Sources<'a> {
    pub(super) fn new(
        worker: Option<&'a Status>,
        last_run: Option<LastRun>,
        max_lag: Duration,
    ) -> Self {
        let stored = || pause::read(&last_run.as_ref()?.pause_file());
        Self {
            pause: worker.map_or_else(stored, |report| report.pause.clone()),
            worker,
            last_run,
            position: None,
            unreadable: None,
            max_lag,
            now: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
        }
    }

    pub(super) fn headline(&self, audience: &Audience) -> Headline {
        let (mut evidence, entered) = match self.worker {
            Some(report) => {
                let entered = self.now.saturating_sub(report.state_for_ms);
                (report.parts.evidence.clone(), Some(entered))
            }
            None => self.without_worker(audience),
        };
        // A worker on another machine may not know of this machine's pause.
        let has_process = !matches!(
            evidence.facts.process,
            Process::Stopped
                | Process::CaughtUp
                | Process::Killed
                | Process::Failed
                | Process::Unknown
        );
        let runs_elsewhere = evidence.facts.process == Process::Unknown
            && (self.position.as_ref()).is_none_or(|position| position.pause.is_none())
            && evidence.facts.checkpoint == CheckpointState::Advancing;
        if self.pause.is_some() && !has_process && !runs_elsewhere {
            evidence.facts.process = Process::Reports(Activity::Paused);
            evidence.pause.clone_from(&self.pause);
        }
        let missing = (self.position.as_ref()).and_then(|position| position.missing.clone());
        if let Some(position) = &self.position {
            self.add_position(position, &mut evidence);
        }
        evidence.facts.is_unreadable = self.unreadable.is_some();
        let verdict = verdict(&evidence.facts, self.max_lag);
        match verdict.reason {
            Reason::Unreadable => {
                evidence.error = self.unreadable.clone().map(Message::without_remedy);
            }
            Reason::ViewMissing => evidence.error = missing.clone().or(evidence.error),
            _ => {}
        }
        let mut health = evidence.health(&verdict, audience);
        let summary = &mut health.reason.summary;
        let lag = evidence.facts.lag;
        let lag_ms = lag.map(|lag| lag.as_millis() as u64);
        match (verdict.reason, missing, lag_ms) {
            (Reason::ViewMissing, ..) => {}
            (_, Some(missing), _) => *summary = format!("{}; {summary}", missing.without_remedy()),
            (Reason::UpToDate, _, Some(lag_ms))
                if !evidence.is_standby && !evidence.is_throttled =>
            {
                *summary += &format!(" within {}", span(lag_ms));
            }
            _ => {}
        }
        let current_at = lag_ms.map(|lag_ms| self.now.saturating_sub(lag_ms));
        let since = match (verdict.state, verdict.reason) {
            (State::Behind | State::Stuck, _) | (_, Reason::NoWorker) => current_at.or(entered),
            (State::Paused, _) => (self.pause.as_ref())
                .and_then(|pause| pause.since)
                .or(entered),
            (_, Reason::Killed) => current_at.max(entered),
            (State::Degraded | State::Unknown, _) => None,
            _ => {
                if evidence.is_standby {
                    None
                } else {
                    entered
                }
            }
        };
        Headline {
            verdict,
            health,
            pause: self.pause.clone(),
            since,
            now: self.now,
        }
    }

    /// The route of the last run here, if nothing has claimed the sink since.
    pub(super) fn route_of_last_writer(&self) -> Option<&Route> {
        let run = self.last_run.as_ref()?;
        let epoch = self.position.as_ref()?.epoch?;
        (run.epoch == Some(epoch)).then_some(&run.route)
    }

    /// Adds what `status` has seen itself, which is more recent than a worker's report.
    fn add_position(&self, position: &Position, evidence: &mut Evidence) {
        let facts = &mut evidence.facts;
        facts.lacks_view |= position.missing.is_some();
        facts.is_stale |= position.stale.is_some();
        evidence.stale = position.stale.clone().or(evidence.stale.take());
        facts.dead_letters = (position.dead_letters).map_or(facts.dead_letters, |n| n as u64);
        if position.clock_skew_ms != 0 && facts.clock_skew_ms == 0 {
            facts.clock_skew_ms = position.clock_skew_ms;
            // The worker has not noticed the wrong clock yet, so its lag includes the skew.
            if self.worker.is_some() {
                let skew = Duration::from_millis(position.clock_skew_ms.max(0).unsigned_abs());
                facts.lag = facts.lag.map(|lag| lag.saturating_sub(skew));
            }
        }
    }

    /// Returns the evidence of the last run and the checkpoint, and when that run was last seen.
    fn without_worker(&self, audience: &Audience) -> (Evidence, Option<u64>) {
        let position = self.position.as_ref();
        let frontier = position.and_then(|position| position.frontier);
        let run = (self.last_run.as_ref()).filter(|run| !self.has_successor(run));
        let last_seen = run.map(last_seen);
        let checkpoint = position.map_or(CheckpointState::Unread, |found| self.checkpoint(found));
        let age = |time: u64| Duration::from_millis(self.now.saturating_sub(time));
        let mut process = run.map_or(Process::Unknown, LastRun::process);
        let mut evidence = run.map(mz_sink_supervisor::published).unwrap_or_default();
        if run.is_some() && process == Process::Unknown {
            // The process lives, but `status` cannot reach its socket.
            if evidence.facts.process != Process::Unknown {
                // The process publishes only changes of its verdict, and not its growing lag.
                let slack = match (evidence.verdict().state, position) {
                    (State::Running | State::Degraded, Some(found)) => 2 * found.idle_interval,
                    _ => Duration::ZERO,
                };
                let lag = frontier.map(|time| age(time).saturating_sub(slack));
                evidence.facts.lag = evidence.facts.lag.max(lag);
                return (evidence, None);
            }
            use CheckpointState::{Advancing, AwaitsRefresh, Closed};
            if !matches!(checkpoint, Advancing | AwaitsRefresh | Closed) {
                process = Process::Unresponsive;
            }
        }
        evidence = Evidence {
            active_process: evidence.active_process,
            ..Evidence::default()
        };
        if let Some((_, RunOutcome::Failed { message, .. })) = run.and_then(|run| run.end.as_ref())
        {
            evidence.error = Some(message.clone());
        }
        // The frontier of a view with a refresh schedule does not say when the last run was.
        let committed = frontier.filter(|frontier| *frontier <= self.now + CLOCK_SKEW_MS);
        let caught_up = if process == Process::CaughtUp {
            last_seen
        } else {
            None
        };
        let facts = &mut evidence.facts;
        facts.process = process;
        facts.checkpoint = checkpoint;
        facts.lag = committed.or(caught_up).map(age);
        facts.may_run_once = position.is_some_and(|position| position.may_run_once);
        if let Some(last) = position.and_then(|position| position.verification.as_ref()) {
            evidence.set_verification(last, audience);
        }
        (
            evidence,
            if process == Process::Unknown {
                None
            } else {
                last_seen
            },
        )
    }

    /// Whether the checkpoint shows a worker that came after `run`.
    fn has_successor(&self, run: &LastRun) -> bool {
        let is_fenced =
            matches!(&run.end, Some((_, RunOutcome::Failed { code, .. })) if code == "fenced");
        let last_commit = run.advanced_at.unwrap_or_else(|| last_seen(run));
        let recent = last_commit + CLOCK_SKEW_MS + 1..=self.now + CLOCK_SKEW_MS;
        // A command also claims an epoch, but it records when it has advanced the frontier.
        self.position.as_ref().is_some_and(|position| {
            let has_advanced = (position.frontier).is_some_and(|time| recent.contains(&time));
            position.epoch > run.epoch && (is_fenced || has_advanced)
        })
    }

    fn checkpoint(&self, position: &Position) -> CheckpointState {
        let longest = 2 * position.idle_interval + Duration::from_millis(CLOCK_SKEW_MS);
        match (position.epoch, position.frontier) {
            (None, _) => CheckpointState::Missing,
            (_, None) => CheckpointState::Uncommitted,
            (_, Some(CLOSED)) => CheckpointState::Closed,
            (_, Some(time)) if time > self.now + CLOCK_SKEW_MS => CheckpointState::AwaitsRefresh,
            _ if position.lag.is_some_and(|lag| lag <= longest) => CheckpointState::Advancing,
            _ => CheckpointState::Idle,
        }
    }
}

/// The last time at which the run can have committed.
fn last_seen(run: &LastRun) -> u64 {
    match &run.end {
        Some((time, _)) => *time,
        // A standby's heartbeat says nothing about who has committed meanwhile.
        None if mz_sink_supervisor::published(run).is_standby => run.started_at,
        None => run.started_at.max(run.touched_at),
    }
}

impl Headline {
    /// The state, the route, any details, the next step and the warnings, and an empty line.
    pub(super) fn text(&self, route: &Route, audience: &Audience) -> String {
        let Health { state, reason, .. } = &self.health;
        let since = self.since.map(|since| {
            let time = span(self.now.saturating_sub(since));
            format!(" for {time} (since {})", output::time(since))
        });
        let mut lines = vec![
            format!("{state}{}: {}", since.unwrap_or_default(), reason.summary),
            route.to_string(),
        ];
        lines.extend(reason.lines().into_iter().skip(1));
        for warning in &self.health.warnings {
            lines.push(format!("warning: {}", warning.summary));
            lines.extend(warning.lines().into_iter().skip(1));
        }
        if audience.sink.contains(HIDDEN) && lines.iter().any(|line| line.contains(HIDDEN)) {
            lines.push(format!("  note: replace {HIDDEN} by what you passed here"));
        }
        lines
            .iter()
            .map(|line| one_line(line) + "\n")
            .collect::<String>()
            + "\n"
    }

    /// The released field `summary`, which has no state `degraded`.
    pub(super) fn json(&self, route: &Route) -> Value {
        let Health { state, reason, .. } = &self.health;
        json!({
            "state": if self.verdict.state == State::Degraded { "running" } else { state },
            "since": self.since,
            "reason": reason.summary,
            "details": reason.details,
            "help": reason.help,
            "is_healthy": self.health.is_healthy,
            "source": route.source,
            "target": route.target,
        })
    }

    /// The result of `--check`. With `is_strict`, a warning fails it too.
    pub(super) fn check(&self, is_strict: bool) -> Result<(), Failure> {
        let problem = if !self.verdict.is_up_to_date {
            "the target is not being kept up to date"
        } else if !self.verdict.is_healthy {
            "the target differs from its views"
        } else if is_strict && !self.verdict.warnings.is_empty() {
            "the sink needs attention"
        } else {
            return Ok(());
        };
        let problem = format!("{problem} (state: {})", self.health.state);
        Err(Failure::failed("unhealthy", problem))
    }
}
