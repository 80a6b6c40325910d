//! Schedules a worker's comparisons of its target: concurrently with its session or, under
//! `--once`, after the session has ended.
//!
//! The settings ask for comparisons at startup and at an interval. Whatever they are, a worker also
//! compares when its sink reports a suspicion, and while damage is on record.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use mz_sink_compare::verification::{
    MAX_STARTUP_BYTES, STANDING_PAUSE, SUSPICION_PAUSE, Verification,
};
use mz_sink_driver::Progress;
use mz_sink_driver::timers::shortened;
use mz_sink_message::Message;
use mz_sink_scheduler::Share;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use super::cycle::Cycle;
use super::pacing::ReadPacer;
use crate::deployment::Deployment;
use crate::last_failure::now_ms;
use crate::upstream::UpstreamSlot;
use crate::{Failure, random_seed};

/// The number of connections to Materialize that a comparison opens.
const CONNECTIONS: usize = 2;

/// How long a comparison waits for its connection permits. The wait is bounded because sinks that
/// are starting wait in the same queue.
const CONNECTIONS_TIMEOUT: Duration = Duration::from_secs(10);

/// The shortest and the longest time between two checks of whether a comparison is due.
const POLL: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

/// How long a worker must run before it counts as caught up, if it always has changes to write.
const CATCH_UP: Duration = Duration::from_secs(30);

/// How long a worker must run before it counts as caught up, if it has nothing to write and its
/// views do not advance.
const QUIET: Duration = Duration::from_secs(1);

/// The period over which overdue comparisons are spread under `serve`, where all sinks start
/// together.
const SPREAD: Duration = Duration::from_secs(600);

/// Returns whether a worker compares its target after each start.
pub(crate) fn checks_at_start(deployment: &Deployment) -> bool {
    let by_default = deployment.mode().is_leased() && deployment.can_read_back();
    deployment.config.verify.on_start.unwrap_or(by_default)
}

/// Returns whether a worker compares its target without a reason: at startup or on a schedule.
pub(crate) fn is_enabled(deployment: &Deployment) -> bool {
    deployment.config.verify.interval.is_some() || checks_at_start(deployment)
}

/// Returns a commented-out `[verify]` section for a new configuration file, or an empty string if
/// the sink cannot read its target back.
pub fn commented_settings(deployment: &Deployment) -> &'static str {
    if !deployment.can_read_back() {
        return "";
    }
    "\n# Compares the target with its views, and repairs it. Each comparison reads every row.\n\
     # [verify]\n# interval = \"24h\"\n# repair = true\n"
}

/// Schedules and runs the comparisons of one worker.
pub(crate) struct Verifier {
    cycle: Cycle,
    /// Whether the comparison at startup has yet to run.
    is_starting: bool,
    /// The epoch for which the stored state was last loaded.
    loaded_epoch: Option<u64>,
    not_before: Instant,
    /// Allows only one of the tenant's sinks to run a comparison at a time.
    comparison_permits: Arc<Semaphore>,
    sessions: Option<Share>,
}

impl Verifier {
    /// Creates the verifier, or returns `None` if there can be no comparisons. `sessions` is the
    /// tenant's share of connections.
    pub(crate) fn new(
        deployment: &Deployment,
        progress: &Arc<Progress>,
        upstream: &UpstreamSlot,
        sessions: Option<Share>,
        shutdown: &watch::Receiver<bool>,
    ) -> Result<Option<Self>, Failure> {
        let config = &deployment.config;
        let state = deployment.state()?;
        progress.enable_verification(is_enabled(deployment));
        // Publish the stored comparison result now, although only claiming the sink confirms that
        // the result is this sink's. A failing worker never claims the sink, and would otherwise
        // show no result.
        progress.follow_verification(&state.verification_file());
        if let Some(presumed) = state.verification() {
            progress.inherit_verification(presumed);
        }
        if !is_enabled(deployment) && !deployment.can_read_back() {
            return Ok(None);
        }
        let spread = if config.is_served() {
            config.verify.interval
        } else {
            None
        };
        let spread = spread.unwrap_or_default().min(SPREAD);
        let (budget, comparison_permits) = upstream.comparisons();
        Ok(Some(Self {
            cycle: Cycle {
                config: Arc::new(config.clone()),
                loaded: deployment.loaded(),
                accounting: deployment.accounting.clone(),
                budget,
                state: state.clone(),
                progress: progress.clone(),
                shutdown: shutdown.clone(),
                is_stopped: false,
                pacer: ReadPacer::new(progress.clone(), deployment),
                suspicions: deployment.suspicions.clone(),
                is_enabled: is_enabled(deployment),
            },
            is_starting: checks_at_start(deployment),
            loaded_epoch: None,
            not_before: Instant::now() + spread / 1000 * (random_seed() % 1000) as u32,
            comparison_permits,
            sessions,
        }))
    }

    /// Runs comparisons until `session` ends, and returns the session's output. A comparison that
    /// is still running is then cancelled. A running repair is awaited, because abandoning it would
    /// delay the next worker by a minute.
    pub(crate) async fn beside<T>(&mut self, session: impl Future<Output = T>) -> T {
        let progress = self.cycle.progress.clone();
        let limit = self.stop_within();
        let session = async {
            let outcome = session.await;
            (outcome, timeout(limit, progress.between_repairs()).await)
        };
        // `_guard` blocks new repairs. Hold it until the running verification round has been
        // cancelled.
        let (outcome, _guard) = tokio::select! {
            biased;
            ended = session => ended,
            never = self.watch() => match never {},
        };
        outcome
    }

    /// Runs the comparison that is due at the end of `--once`. Returns false if a shutdown
    /// interrupted it.
    ///
    /// # Errors
    /// Returns an error if rows are damaged. If the configuration asks for comparisons, any other
    /// difference is an error too.
    pub(crate) async fn before_exit(&mut self) -> Result<bool, Failure> {
        self.cycle.is_stopped = true;
        self.not_before = Instant::now();
        let progress = self.cycle.progress.clone();
        let limit = self.stop_within();
        let mut shutdown = self.cycle.shutdown.clone();
        let stopped = async {
            if shutdown.wait_for(|is_asked| *is_asked).await.is_err() {
                pending::<()>().await;
            }
            timeout(limit, progress.between_repairs()).await
        };
        let is_complete = tokio::select! {
            is_complete = self.run_if_due() => is_complete,
            _guard = stopped => false,
        };
        let last = self.cycle.last();
        let is_requested = self.cycle.config.verify.is_requested();
        let is_wrong = last.has_damaged_rows() || (is_requested && last.differences() > 0);
        if is_complete && is_wrong {
            return Err(Failure::failed("different", last.message()));
        }
        Ok(is_complete)
    }

    fn stop_within(&self) -> Duration {
        self.cycle.config.limits.stop_within
    }

    async fn watch(&mut self) -> Infallible {
        let interval = self.cycle.config.verify.interval.unwrap_or(Duration::MAX);
        let poll = (interval / 4).clamp(POLL.0, POLL.1);
        loop {
            let is_loading = self.cycle.is_enabled && self.loaded_epoch.is_none();
            let is_waiting = self.is_starting || is_loading;
            sleep(if is_waiting { POLL.0 } else { poll }).await;
            if self.has_caught_up() {
                self.run_if_due().await;
            }
        }
    }

    fn has_caught_up(&self) -> bool {
        let progress = &self.cycle.progress;
        let now = progress.snapshot();
        let has_read = now.read >= now.committed || now.seen.since >= QUIET;
        let is_drained = has_read && now.seen.unwritten.is_none();
        progress.is_running()
            && now.committed > 0
            && (is_drained || now.seen.since >= CATCH_UP)
            && !*self.cycle.shutdown.borrow()
    }

    /// Runs a round if one is due. Returns false if the round was invalidated and must be repeated.
    async fn run_if_due(&mut self) -> bool {
        self.load().await;
        let interval = self.cycle.config.verify.interval;
        let now = now_ms();
        let last = self.cycle.progress.verification();
        let has_reason = self.has_reason(last.as_deref(), now);
        let is_due = last
            .as_ref()
            .map_or(interval.is_some(), |last| self.is_due(last, now));
        let is_due = is_due && self.cycle.is_enabled && self.not_before <= Instant::now();
        self.is_starting &= !last.is_some_and(|last| last.is_known_large(now));
        if !has_reason && !is_due && !self.is_starting {
            return true;
        }
        let is_unlimited = has_reason || (is_due && interval.is_some());
        let is_complete = self.run((!is_unlimited).then_some(MAX_STARTUP_BYTES)).await;
        self.is_starting &= !is_complete;
        is_complete
    }

    /// Loads what others have stored. A command that writes, and so may have stored a suspicion,
    /// changes the epoch.
    async fn load(&mut self) {
        let epoch = self.cycle.epoch();
        let earlier = self.loaded_epoch.replace(epoch);
        if earlier == Some(epoch) {
            return;
        }
        self.on_thread(async move |cycle: Cycle| {
            cycle.load_suspicion();
            if earlier.is_none() {
                cycle.load();
            }
            true
        })
        .await;
    }

    fn is_due(&self, last: &Verification, now: u64) -> bool {
        // Under `--once`, always recheck known differences, so that the run cannot succeed while
        // they remain.
        last.is_due(self.cycle.config.verify.interval, self.cycle.epoch(), now)
            || (self.cycle.is_stopped && last.is_wrong())
    }

    /// Returns whether a suspicion or recorded damage calls for a comparison now.
    fn has_reason(&self, last: Option<&Verification>, now: u64) -> bool {
        let cycle = &self.cycle;
        let Some(last) = last else {
            return cycle.is_suspect();
        };
        let has_paused = |shortest| last.has_paused(shortened(shortest), now);
        // The exit code of `--once` cannot wait for a pause. Only large views make a run skip the
        // comparison for a standing suspicion.
        let is_cheap = last.pause(STANDING_PAUSE) == STANDING_PAUSE;
        let is_pending =
            cycle.suspicions.is_pending() && (cycle.is_stopped || has_paused(SUSPICION_PAUSE));
        let is_standing = cycle.suspicions.is_standing()
            && ((cycle.is_stopped && is_cheap) || has_paused(STANDING_PAUSE));
        let is_repeated = (cycle.is_suspect() || last.has_damaged_rows()) && self.is_due(last, now);
        is_pending || is_standing || is_repeated
    }

    async fn run(&self, max_view_bytes: Option<u64>) -> bool {
        if !self.cycle.loaded.0.has_read_back() {
            let error = super::failure(mz_sink_driver::VerifyFailure::NotReadable);
            return self.fail(error).await;
        }
        let _comparison_permit = self.comparison_permits.acquire().await;
        let _permit = match &self.sessions {
            None => None,
            Some(sessions) => {
                match timeout(CONNECTIONS_TIMEOUT, sessions.wait(CONNECTIONS)).await {
                    Ok(permit) => Some(permit),
                    Err(_) => {
                        let text = format!(
                            "a comparison needs {CONNECTIONS} more connections to Materialize"
                        );
                        let error = Failure::failed("sessions", text)
                            .advise("raise `sessions` in the tenant's file or in serve.toml");
                        return self.fail(error).await;
                    }
                }
            }
        };
        // The worker may have stopped running during the wait for the permits.
        if !self.cycle.is_stopped && !self.cycle.progress.is_running() {
            return false;
        }
        self.on_thread(async move |cycle: Cycle| cycle.run(max_view_bytes).await)
            .await
    }

    async fn fail(&self, error: Failure) -> bool {
        self.on_thread(async move |cycle: Cycle| {
            cycle.fail(cycle.last(), &error);
            true
        })
        .await
    }

    /// Runs `work` on a blocking thread. Dropping the returned future cancels the work.
    async fn on_thread(&self, work: impl AsyncFnOnce(Cycle) -> bool + Send + 'static) -> bool {
        let cycle = self.cycle.clone();
        let (_waiting, abandoned) = oneshot::channel::<()>();
        let done = tokio::task::spawn_blocking(move || {
            Handle::current().block_on(async {
                tokio::select! {
                    biased;
                    _ = abandoned => false,
                    is_complete = Box::pin(work(cycle)) => is_complete,
                }
            })
        });
        done.await.unwrap_or_else(|error| {
            let error = Failure::failed("panicked", Message::new(error));
            self.cycle.fail(self.cycle.last(), &error);
            true
        })
    }
}
