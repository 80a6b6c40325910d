//! The stages of a worker's run.
//!
//! ```text
//!  log the start ─> session ─> record the outcome ─> verify (--once) ─> log the stop
//!                    ^   │
//!                    └───┘ wait for a dropped object
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mz_sink_core::batch::{self, SinkError};
use mz_sink_core::catalog::{CatalogError, ResolvedObject};
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::context::PriorRun;
use mz_sink_core::session::{Notice, OnFailure, Outcome, SessionConfig, SessionError};
use mz_sink_core::types::{CLOSED, Frontier, Guarantee};
use mz_sink_driver::state::SinkState as _;
use mz_sink_driver::{DeadLetters as _, Options, Progress, Services, Snapshot, SpillFiles};
use mz_sink_message::{Message, command};
use mz_sink_sandbox::Usage;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::{Worker, WorkerContext};
use crate::dead_letters::{WorkerDeadLetters, once};
use crate::deployment::{DeployedSink, Deployment};
use crate::escape::one_line;
use crate::failure::Failure;
use crate::state::{State, pause_file};
use crate::verify::Verifier;
use crate::{
    capabilities, caught_up, checkpoints, fall_through, machine, notices, random_seed, route,
    staleness,
};

impl Worker {
    /// Runs all stages in order, and returns the result of [`Worker::run`].
    pub(super) async fn run_session(self, shutdown: watch::Receiver<bool>) -> Result<(), Failure> {
        let deployment = &self.deployment;
        let state = deployment.state()?;
        log_start(&self, state);
        let usage = self.usage();
        let at_start = self.progress.snapshot();
        let spec = deployment.spec();
        let spill = Arc::new(self.spill);
        let sink = self.sink;
        let verifier = Verifier::new(
            deployment,
            &self.progress,
            &self.context.upstream,
            self.sessions,
            &shutdown,
        )?;
        let mut run = Run {
            deployment,
            context: &self.context,
            state,
            dead_letters: &self.dead_letters,
            progress: &self.progress,
            once: self.once.as_deref(),
            precedes_command: self.precedes_command,
            // The command that follows may be the repair, so damage must not fail its catch-up.
            verifier: if self.precedes_command {
                None
            } else {
                verifier
            },
            spec,
            spill,
            at_start,
            usage,
            shutdown,
            requested_rejections: Vec::new(),
        };
        let mut outcome = run.run_sessions(sink).await?;
        run.record_outcome(&outcome);
        stop_observer(self.observer).await;
        let verified = run.verify_before_exit(&outcome).await;
        if let Ok(false) = verified {
            outcome = Outcome::ShutDown;
        }
        run.report_end(&outcome);
        match outcome {
            Outcome::Finished => verified.and_then(|_| run.check_dead_letters()),
            Outcome::ShutDown => verified.map(drop),
            Outcome::Failed(error) => Err(session_failure(&error, state)),
        }
    }
}

/// The data that the stages of one run share.
struct Run<'a> {
    deployment: &'a Deployment,
    context: &'a WorkerContext,
    state: &'a State,
    dead_letters: &'a Arc<WorkerDeadLetters>,
    progress: &'a Arc<Progress>,
    /// Under `--once`, the flag to set when the run has caught up. Otherwise `None`.
    once: Option<&'a AtomicBool>,
    precedes_command: bool,
    verifier: Option<Verifier>,
    spec: SinkSpec,
    spill: Arc<SpillFiles>,
    /// The progress counters at the start of this run, which include the work of earlier workers.
    at_start: Snapshot,
    usage: Arc<Usage>,
    shutdown: watch::Receiver<bool>,
    /// The dead-letter categories that the sink of the last session has reported as requested.
    requested_rejections: Vec<String>,
}

impl Run<'_> {
    /// Runs a session, and starts another whenever one ends because its object was dropped and the
    /// sink is configured to wait for it. Returns the final outcome.
    async fn run_sessions(&mut self, mut sink: DeployedSink) -> Result<Outcome, Failure> {
        let deployment = self.deployment;
        let config = &deployment.config;
        let waits_for_object =
            self.once.is_none() && (self.spec.schema.follows() || config.source.refollow);
        let stale_watch = staleness::watch(deployment, self.progress.clone());
        let announcement = self
            .once
            .is_none()
            .then(|| caught_up::announce(config.sink_id.clone(), self.progress.clone()));
        let is_first_worker = self.at_start.epoch.is_none();
        let warnings = is_first_worker.then(|| capabilities::log_warnings(config));
        let mut prefetched = is_first_worker.then(|| deployment.prefetched_objects());
        let outcome = loop {
            let services = self.services(prefetched.take().unwrap_or_default());
            let outcome = self.run_one_session(sink, services).await;
            let Some(name) = fall_through::dropped_object(deployment, &outcome).await else {
                break outcome;
            };
            if !waits_for_object {
                break Outcome::Failed(CatalogError::Dropped(name).into());
            }
            if !self.wait_for_object(&name).await {
                break Outcome::ShutDown;
            }
            sink = deployment.sink()?;
        };
        drop((stale_watch, announcement, warnings));
        Ok(outcome)
    }

    /// Builds the services for one session. `prefetched` objects replace its first catalog lookup.
    fn services(&self, prefetched: Vec<ResolvedObject>) -> Services {
        let mut services = self.context.upstream.services(self.deployment);
        services.ledger = self.state.ledger();
        services.open_letters = self.dead_letters.open_keys.clone().map(|keys| keys as _);
        services.prefetched = prefetched;
        let pause_file = pause_file::path(&self.deployment.config);
        let progress = self.progress.clone();
        services.pause_clock = Some(Box::new(move || {
            let mut clock = pause_file::clock(&pause_file);
            clock.resumed_at = clock.resumed_at.max(progress.resumed_at());
            clock
        }));
        services.is_once = self.once.is_some();
        services.keeps_hold =
            services.is_once && (self.precedes_command || self.verifier.is_some());
        let connected = (self.precedes_command.then_some(PriorRun::Checkpointed))
            .or(self.at_start.epoch.map(|_| PriorRun::Connected));
        let has_read_objects = self.state.has_read_objects();
        services.prior = connected.or(has_read_objects.then_some(PriorRun::ReadObjects));
        services
    }

    /// Builds the callback that logs a session's notices, and reacts to its claims and commits.
    fn notice_handler(&self) -> Box<dyn FnMut(&Notice) + Send> {
        let deployment = self.deployment;
        let sink_id = deployment.config.sink_id.clone();
        let is_unverifiable = deployment.mode().is_leased() && !deployment.can_read_back();
        let mut log = notices::logger(sink_id.clone(), &self.spec, self.state.clone());
        let mut log_recovery = notices::recovery_logger(sink_id.clone(), self.progress);
        let dead_letters = self.dead_letters.clone();
        let failures = deployment.failures();
        Box::new(move |notice: &Notice| {
            if let Notice::Committed { .. } = notice {
                failures.committed();
                dead_letters.summarize();
            }
            if let Notice::Claimed { .. } = notice {
                // Open the dead-letter store early. An error is ignored here, because storing
                // the first dead letter opens it again and reports the error.
                drop(dead_letters.open());
                dead_letters.adopt_resent_events();
            }
            log(notice);
            log_recovery(notice);
            if is_unverifiable && matches!(notice, Notice::Resyncing { .. }) {
                let message = Message::with(
                    "a resync writes only what has changed in the view, and this sink has no \
                     `list` to check its target; if the target has lost rows, only \
                     {} restores them",
                    [command("resnapshot")],
                );
                tracing::warn!(message = message.logged(), %sink_id);
            }
        })
    }

    /// Runs one session to its end. Except under `--once`, comparisons run concurrently with it.
    async fn run_one_session(&mut self, sink: DeployedSink, services: Services) -> Outcome {
        let deployment = self.deployment;
        let options = Options {
            tell: self.notice_handler(),
            session: SessionConfig {
                take_over_after: self.context.take_over_after,
                ..deployment.session()
            },
            seed: random_seed(),
            spill: self.spill.clone(),
            dead_letters: self.dead_letters.clone(),
            progress: self.progress.clone(),
            shutdown: self.shutdown.clone(),
            sink_threads: self.context.sink_threads.clone(),
        };
        let connections = self.spec.peak_connections(&options.session);
        let sources = (0..connections).map(|_| deployment.source());
        let findings = sink.sink.0.findings();
        let session = mz_sink_driver::run(sources, sink, options, self.spec.clone(), services);
        let is_once = self.once.is_some();
        let batches = self.progress.snapshot().batches;
        let outcome = match &mut self.verifier {
            Some(verifier) if !is_once => verifier.beside(session).await,
            _ => session.await,
        };
        self.requested_rejections = findings.requested_rejections();
        if let Outcome::Failed(SessionError::SinkPermanent(_)) = outcome {
            findings.log_all();
        }
        // A sink can postpone an error until its next commit, which this run has not reached.
        if outcome == Outcome::Finished
            && self.progress.snapshot().batches == batches
            && let Some(finding) = findings.all().into_iter().find(|finding| finding.is_error)
        {
            let failure = batch::Failure {
                code: "target".into(),
                message: finding.message,
                retry_after_ms: None,
            };
            return Outcome::Failed(SessionError::of_sink("open", SinkError::Permanent(failure)));
        }
        outcome
    }

    /// Reports that the object `name` was dropped, and waits up to about a minute for it to be
    /// recreated. Returns false if a shutdown was requested first.
    async fn wait_for_object(&mut self, name: &str) -> bool {
        let deployment = self.deployment;
        let error = SessionError::from(CatalogError::Awaited(one_line(name)));
        let message = error.message();
        tracing::warn!(message = message.logged(), sink_id = %deployment.config.sink_id);
        self.progress.begin();
        self.progress.mention(error.code(), message);
        let shutdown = &mut self.shutdown;
        tokio::select! {
            () = fall_through::wait(deployment, name) => true,
            true = async { shutdown.wait_for(|is_asked| *is_asked).await.is_ok() } => false,
        }
    }

    /// Updates the state directory after the last session. If the sink refused a snapshot before
    /// writing anything, other sinks are no longer marked as superseded. If the run finished, its
    /// last failure is marked as recovered.
    fn record_outcome(&self, outcome: &Outcome) {
        let start = &self.at_start;
        let end = self.progress.snapshot();
        if let Outcome::Failed(SessionError::SinkPermanent(call)) = outcome
            && call.failure.code == "snapshot-needs-clear"
            && (end.rows_committed, end.retries) == (start.rows_committed, start.retries)
        {
            self.state.withdraw(end.committed > 0);
        }
        if *outcome == Outcome::Finished {
            self.deployment.failures().committed();
        }
    }

    /// Runs the comparison that is due after `--once` has caught up, if any. Returns `Ok(false)` if
    /// the comparison was interrupted, and an error if differences or leftovers remain.
    async fn verify_before_exit(&mut self, outcome: &Outcome) -> Result<bool, Failure> {
        let has_caught_up = self.once.is_some() && *outcome == Outcome::Finished;
        if !has_caught_up {
            return Ok(true);
        }
        if let Some(verifier) = &mut self.verifier
            && !verifier.before_exit().await?
        {
            return Ok(false);
        }
        match self.progress.verification() {
            Some(last) if !last.leftovers.is_empty() => {
                Err(Failure::failed("different", last.message()))
            }
            _ => Ok(true),
        }
    }

    /// Logs the run's totals. If `--once` has caught up, also sets its flag.
    fn report_end(&self, outcome: &Outcome) {
        let end = self.progress.snapshot();
        // Skip the totals if the worker failed before its claim, because they would only distract
        // from the error.
        if end.epoch.is_some() || !matches!(outcome, Outcome::Failed(_)) {
            self.log_stop(outcome, &end);
        }
        if let Some(has_finished) = self.once
            && *outcome == Outcome::Finished
        {
            has_finished.store(true, Ordering::Relaxed);
        }
    }

    /// Fails a `--once` run that has open dead letters, unless a command such as their replay follows.
    fn check_dead_letters(&self) -> Result<(), Failure> {
        if self.once.is_none() || self.precedes_command {
            return Ok(());
        }
        let expected = once::Expected {
            categories: self.requested_rejections.clone(),
            skips_batches: self.deployment.session().on_failure == OnFailure::Skip,
        };
        let rejected = self.progress.snapshot().dead_letters;
        once::check(&self.state.config(), rejected, &expected)
    }

    fn log_stop(&self, outcome: &Outcome, end: &Snapshot) {
        let config = &self.deployment.config;
        let start = &self.at_start;
        tracing::info!(
            sink_id = %config.sink_id,
            rows = end.rows_committed - start.rows_committed,
            batches = end.batches - start.batches,
            frontier = as_timestamp(end.committed),
            retries = end.retries - start.retries,
            fell_behind = end.fell_behind - start.fell_behind,
            dead_letters = end.dead_letters - start.dead_letters,
            dead_letters_by_category = by_category(self.progress),
            near_limits = near_limits(&self.usage),
            "{}",
            match outcome {
                Outcome::Finished if self.once.is_some() => "stopped: the sink has caught up",
                Outcome::Finished => "stopped: everything up to the end of the stream is committed",
                _ => "stopped",
            }
        );
    }
}

/// Logs the configuration's warnings, then what the sink reads, writes and guarantees.
fn log_start(worker: &Worker, state: &State) {
    let config = &worker.deployment.config;
    let inspection = &worker.deployment.inspection;
    let warnings = config.limits.warnings(machine::memory());
    let of_config = config.warnings().chain(config.unset_variables());
    for warning in warnings.iter().cloned().chain(of_config) {
        tracing::warn!(message = warning.logged(), sink_id = %config.sink_id);
    }
    for warning in route::schema_warnings(config, &inspection.name) {
        tracing::warn!(message = warning.logged(), sink_id = %config.sink_id);
    }
    tracing::info!(
        sink_id = %config.sink_id,
        component = %inspection.name,
        guarantee = worker.guarantee(),
        "starting: {}",
        worker.route()
    );
    tracing::debug!(
        sink_id = %config.sink_id,
        version = %inspection.version,
        digest = %inspection.digest,
        checkpoint = %checkpoints::location(config, inspection),
        // Marks `checkpoint.store` as possibly unused: only opening the sink shows whether it
        // stores its own checkpoint.
        checkpoint_optional = (config.checkpoint.is_offered
            && inspection.guarantee == Guarantee::AtLeastOnce)
            .then_some(true),
        ledger = (worker.deployment.spec().keeps_ledger())
            .then(|| tracing::field::display(state.ledger_location())),
        "{}",
        describe_guarantee(worker.deployment.mode())
    );
}

/// Cancels the task that [`Worker::spawn_observer`] started, if any.
async fn stop_observer(observer: Option<JoinHandle<()>>) {
    if let Some(observer) = observer {
        observer.abort();
        // Wait for the task to end, so that its progress line is erased before the final log line.
        let _ = observer.await;
    }
}

/// Converts the error that ended the run. If the checkpoint is missing, the message also names
/// earlier sinks on this machine that the operator may have meant to continue.
fn session_failure(error: &SessionError, state: &State) -> Failure {
    let failure = Failure::of_session(error);
    if let SessionError::CheckpointMissing = error {
        let earlier = state.earlier_sinks();
        return failure.map_message(|message| message.append(earlier));
    }
    failure
}

/// Formats the dead-letter counts as `category=count` pairs, or returns `None` if there are none.
fn by_category(progress: &Progress) -> Option<String> {
    let counts = progress.dead_letters();
    let pairs = counts.iter().map(|(category, n)| format!("{category}={n}"));
    pairs.reduce(|all, pair| format!("{all} {pair}"))
}

/// Formats each limit that was more than half used as `metric=peak/allowed`, or returns `None` if
/// there is no such limit.
fn near_limits(usage: &Usage) -> Option<String> {
    let near = usage.near_limit();
    let pairs = near
        .iter()
        .map(|(limit, peak, allowed)| format!("{}={peak}/{allowed}", limit.metric()));
    pairs.reduce(|all, pair| format!("{all} {pair}"))
}

/// Returns `frontier` if it is a timestamp, or `None` if it is 0 (nothing committed) or `CLOSED`.
fn as_timestamp(frontier: Frontier) -> Option<Frontier> {
    (frontier != 0 && frontier != CLOSED).then_some(frontier)
}

/// Returns a sentence for the log that explains what the sink's guarantee means for the target.
fn describe_guarantee(mode: DeliveryMode) -> &'static str {
    match mode {
        DeliveryMode::Transactional => "each change is applied to the target exactly once",
        DeliveryMode::Leased { .. } => {
            "the target matches the view once the sink has caught up, unless a request is delayed \
             past the lease"
        }
        DeliveryMode::Convergent => "the target matches the view after each completed batch",
        DeliveryMode::Events { .. } => {
            "each change is sent at least once, and duplicates have the same key"
        }
    }
}
