//! Runs one sink.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mz_sink_config::{ComponentPlace, Config};
use mz_sink_core::catalog::CatalogError;
use mz_sink_core::message::{Message, command};
use mz_sink_core::session::context::PriorRun;
use mz_sink_core::session::{Notice, Outcome, SessionConfig, SessionError};
use mz_sink_core::types::{CLOSED, Frontier, Guarantee};
use mz_sink_driver::state::SinkState as _;
use mz_sink_driver::{Options, Progress, SpillFiles};
use mz_sink_http::{HttpClient, RateLimiter};
use mz_sink_sandbox::{Counts, Engine, Inspection, Usage};
use mz_sink_scheduler::Share;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::caught_up;
use crate::checkpoints;
use crate::dead_letters::WorkerDeadLetters;
use crate::deployment::{DeployedSink, Deployment, LoadedComponent};
use crate::escape::one_line;
use crate::failure::Failure;
use crate::fall_through;
use crate::machine;
use crate::notices;
use crate::random_seed;
use crate::route::{self, Route};
use crate::staleness;
use crate::upstream::UpstreamSlot;
use crate::verify::Verifier;

/// State shared with other workers. The default shares nothing.
#[derive(Default)]
pub struct WorkerContext {
    /// The engine that runs components and caches their compiled code.
    pub engine: Option<Engine>,
    /// The component that an earlier worker has loaded. If set, the component's file is not read
    /// again.
    pub loaded: Option<LoadedComponent>,
    /// The quota usage of the sink's earlier workers, the tenant's CPU share, and the tenant's HTTP
    /// rate limiter.
    pub accounting: Option<(Counts, Share, RateLimiter)>,
    /// The runtime for guest code; by default the current one.
    pub sink_threads: Option<Handle>,
    /// How long another writer must be idle before this worker takes over. See
    /// [`SessionConfig::take_over_after`](mz_sink_core::session::SessionConfig).
    pub take_over_after: Option<Duration>,
    /// Progress counters carried over from earlier workers.
    pub progress: Option<Arc<Progress>>,
    /// The connections to Materialize that this worker shares with other workers.
    pub upstream: Arc<UpstreamSlot>,
}

/// A sink that is ready to run.
pub struct Worker {
    deployment: Deployment,
    context: WorkerContext,
    sink: DeployedSink,
    spill: SpillFiles,
    dead_letters: Arc<WorkerDeadLetters>,
    progress: Arc<Progress>,
    observer: Option<JoinHandle<()>>,
    once: Option<Arc<AtomicBool>>,
    precedes_command: bool,
    sessions: Option<Share>,
}

impl Worker {
    /// Loads the component and reads the secrets, without connecting to Materialize or the target.
    /// Blocks the thread, because it may compile the component and run the commands that supply
    /// secrets.
    ///
    /// # Errors
    /// Returns an error if the component, the configuration or a secret cannot be used.
    pub async fn prepare(
        component: &ComponentPlace,
        config: Config,
        mut context: WorkerContext,
    ) -> Result<Self, Failure> {
        let mut deployment = match context.loaded.take() {
            Some(loaded) => Deployment::with(loaded, config)?,
            None => Deployment::load(component, config, context.engine.as_ref()).await?,
        };
        deployment.accounting = context.accounting.take();
        let sink = deployment.sink()?;
        let config = &deployment.config;
        let folder = config.buffer.dir.clone().unwrap_or_else(std::env::temp_dir);
        let spill = SpillFiles::open(folder.clone()).map_err(|error| {
            let text = format!("{} cannot be written: {error}", folder.display());
            Failure::from(config.wrong("buffer.dir", text))
        })?;
        Ok(Self {
            dead_letters: Arc::new(WorkerDeadLetters::new(config, deployment.state()?.clone())?),
            progress: context.progress.take().unwrap_or_default(),
            observer: None,
            once: None,
            precedes_command: false,
            sessions: None,
            spill,
            sink,
            deployment,
            context,
        })
    }

    /// Installs a hook that intercepts the calls of the sandboxed sink. Internal.
    #[doc(hidden)]
    pub fn interpose(&mut self, interposer: Arc<dyn mz_sink_sandbox::interpose::Interposer>) {
        self.sink.sink.0.interpose(interposer);
    }

    /// Makes the run end once it has committed through Materialize's current timestamp, and then
    /// set `has_finished`. Internal.
    #[doc(hidden)]
    pub fn set_once(&mut self, has_finished: Arc<AtomicBool>) {
        self.once = Some(has_finished);
    }

    /// Prepares a [`Self::set_once`] run for a command that follows it: the run leaves its history
    /// held in [`WorkerContext::upstream`], and fails if the sink has no checkpoint. Internal.
    #[doc(hidden)]
    pub fn precede_command(&mut self) {
        self.precedes_command = true;
    }

    /// Sets the tenant's share of Materialize connections, which comparisons also draw from.
    /// Internal.
    #[doc(hidden)]
    pub fn set_sessions(&mut self, sessions: Share) {
        self.sessions = Some(sessions);
    }

    pub(crate) fn http_client(&mut self) -> Option<HttpClient> {
        self.sink.sink.http_client()
    }

    /// Returns the loaded component, so that the next worker can reuse it.
    pub fn loaded(&self) -> LoadedComponent {
        self.deployment.loaded()
    }

    /// Returns the number of Materialize connections that count towards the tenant's `sessions`
    /// limit.
    pub fn connections(&self) -> usize {
        self.deployment
            .spec()
            .charged_connections(&self.deployment.session())
    }

    /// Returns the component's resource usage, measured against its limits.
    pub fn usage(&self) -> Arc<Usage> {
        self.sink.sink.0.usage()
    }

    /// Returns the progress counters, which can be read during and after the run.
    pub fn progress(&self) -> Arc<Progress> {
        self.progress.clone()
    }

    /// Returns the worker's configuration and component.
    pub fn deployment(&self) -> &Deployment {
        &self.deployment
    }

    /// Returns a description of the worker's views and target. Internal.
    #[doc(hidden)]
    pub fn route(&self) -> Route {
        Route::of(&self.deployment.config, &self.deployment.inspection.name)
    }

    /// Returns the name of the sink's delivery guarantee, such as `transactional`.
    pub fn guarantee(&self) -> &'static str {
        guarantee(&self.deployment.inspection)
    }

    /// Spawns a task, such as a progress display, that is cancelled before the final log line.
    pub fn spawn_observer(&mut self, observer: impl Future<Output = ()> + Send + 'static) {
        self.observer = Some(tokio::spawn(observer));
    }

    /// Runs until the stream ends, an error occurs, or `shutdown` becomes true.
    ///
    /// # Errors
    /// Returns the error that ended the session.
    // Boxed, because every crate that awaits an `async fn` compiles its own copy of the data path.
    #[inline(never)]
    pub fn run(
        self,
        shutdown: watch::Receiver<bool>,
    ) -> Pin<Box<dyn Future<Output = Result<(), Failure>> + Send>> {
        Box::pin(self.run_session(shutdown))
    }

    async fn run_session(self, mut shutdown: watch::Receiver<bool>) -> Result<(), Failure> {
        let Deployment {
            config, inspection, ..
        } = &self.deployment;
        let state = self.deployment.state()?;
        let warnings = config.limits.warnings(machine::memory());
        let of_config = config.warnings().chain(config.unset_variables());
        for warning in warnings.iter().cloned().chain(of_config) {
            tracing::warn!(sink_id = %config.sink_id, "{warning}");
        }
        for warning in route::schema_warnings(config, &inspection.name) {
            tracing::warn!(message = warning.logged(), sink_id = %config.sink_id);
        }
        tracing::info!(
            sink_id = %config.sink_id,
            component = %inspection.name,
            guarantee = guarantee(inspection),
            "starting: {}",
            self.route()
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
            ledger = state.ledger().map(|_| tracing::field::display(state.ledger_location())),
            "{}",
            describe_guarantee(inspection)
        );
        let usage = self.usage();
        let first = self.progress.snapshot();
        let (spec, spill) = (self.deployment.spec(), Arc::new(self.spill));
        let waits =
            self.once.is_none() && (spec.settings().schema.follows() || config.source.refollow);
        let mut sink = self.sink;
        let mut verifier = Verifier::new(
            &self.deployment,
            &self.progress,
            &self.context.upstream,
            self.sessions,
            &shutdown,
        )?;
        let is_unverifiable =
            checkpoints::is_leased(inspection) && !self.deployment.can_read_back();
        let stale_watch = staleness::watch(&self.deployment, self.progress.clone());
        let announcement = self
            .once
            .is_none()
            .then(|| caught_up::announce(config.sink_id.clone(), self.progress.clone()));
        let mut prefetched = first
            .epoch
            .is_none()
            .then(|| self.deployment.prefetched_objects());
        let mut outcome = loop {
            let mut upstream = self.context.upstream.services(&self.deployment);
            upstream.ledger = state.ledger();
            upstream.prefetched = prefetched.take().unwrap_or_default();
            upstream.is_once = self.once.is_some();
            upstream.keeps_hold = upstream.is_once && (self.precedes_command || verifier.is_some());
            let connected = (self.precedes_command.then_some(PriorRun::Checkpointed))
                .or(first.epoch.map(|_| PriorRun::Connected));
            upstream.prior =
                connected.or(state.has_read_objects().then_some(PriorRun::ReadObjects));
            let mut log = notices::logger(config.sink_id.clone(), &spec, state.clone());
            let dead_letters = self.dead_letters.clone();
            let failures = self.deployment.failures();
            let sink_id = config.sink_id.clone();
            let tell = move |notice: &Notice| {
                if let Notice::Committed { .. } = notice {
                    failures.committed();
                }
                if let Notice::Claimed { .. } = notice {
                    // Lock the dead-letter store early. An error is ignored here, because storing
                    // the first dead letter opens it again and reports the error.
                    drop(dead_letters.open());
                }
                log(notice);
                if is_unverifiable && matches!(notice, Notice::Resyncing { .. }) {
                    let message = Message::with(
                        "a resync writes only what has changed in the view, and this sink has no \
                         `list` to check its target; if the target has lost rows, only \
                         {} restores them",
                        [command("resnapshot")],
                    );
                    tracing::warn!(message = message.logged(), %sink_id);
                }
            };
            let options = Options {
                session: SessionConfig {
                    take_over_after: self.context.take_over_after,
                    ..self.deployment.session()
                },
                seed: random_seed(),
                spill: spill.clone(),
                dead_letters: self.dead_letters.clone(),
                progress: self.progress.clone(),
                tell: Box::new(tell),
                shutdown: shutdown.clone(),
                sink_threads: self.context.sink_threads.clone(),
            };
            let connections = spec.peak_connections(&options.session);
            let sources = (0..connections).map(|_| self.deployment.source());
            let session = mz_sink_driver::run_spec(sources, sink, options, spec.clone(), upstream);
            let outcome = match verifier.as_mut().filter(|_| self.once.is_none()) {
                Some(verifier) => verifier.beside(session).await,
                None => session.await,
            };
            let Some(name) = fall_through::dropped_object(&self.deployment, &outcome).await else {
                break outcome;
            };
            if !waits {
                break Outcome::Failed(CatalogError::Dropped(name).into());
            }
            let error = SessionError::from(CatalogError::Awaited(one_line(&name)));
            let message = error.message();
            tracing::warn!(message = message.logged(), sink_id = %config.sink_id);
            self.progress.begin();
            self.progress.mention_message(error.code(), message);
            tokio::select! {
                () = fall_through::wait(&self.deployment, &name) => {}
                true = async { shutdown.wait_for(|is_asked| *is_asked).await.is_ok() } => {
                    break Outcome::ShutDown;
                }
            }
            sink = self.deployment.sink()?;
        };
        drop((stale_watch, announcement));
        let last = self.progress.snapshot();
        if let Outcome::Failed(SessionError::SinkPermanent(call)) = &outcome
            && call.failure.code == "snapshot-needs-clear"
            && (last.rows_committed, last.retries) == (first.rows_committed, first.retries)
        {
            state.withdraw(last.committed > 0);
        }
        if outcome == Outcome::Finished {
            self.deployment.failures().committed();
        }
        if let Some(observer) = self.observer {
            observer.abort();
            // Wait for the task to end, so that its progress line is erased before the final log
            // line.
            let _ = observer.await;
        }
        let mut verified = Ok(true);
        if let Some(verifier) = verifier.as_mut().filter(|_| self.once.is_some())
            && outcome == Outcome::Finished
        {
            verified = verifier.before_exit().await;
        }
        if let Ok(false) = verified {
            outcome = Outcome::ShutDown;
        }
        let end = self.progress.snapshot();
        // Skip the totals if the worker failed before its claim, because they would only distract
        // from the error.
        if end.epoch.is_some() || !matches!(outcome, Outcome::Failed(_)) {
            tracing::info!(
                sink_id = %config.sink_id,
                rows = end.rows_committed - first.rows_committed,
                batches = end.batches - first.batches,
                frontier = as_timestamp(end.committed),
                retries = end.retries - first.retries,
                fell_behind = end.fell_behind - first.fell_behind,
                dead_letters = end.dead_letters - first.dead_letters,
                dead_letters_by_category = by_category(&self.progress),
                near_limits = near_limits(&usage),
                "{}",
                match outcome {
                    Outcome::Finished if self.once.is_some() => "stopped: the sink has caught up",
                    Outcome::Finished => "stopped: everything up to the end of the stream is committed",
                    _ => "stopped",
                }
            );
        }
        if let Some(has_finished) = self.once.as_ref().filter(|_| outcome == Outcome::Finished) {
            has_finished.store(true, Ordering::Relaxed);
            report_dead_letters(&state.config(), end.dead_letters);
        }
        match outcome {
            Outcome::Finished | Outcome::ShutDown => verified.map(drop),
            Outcome::Failed(error @ SessionError::CheckpointMissing) => {
                let earlier = state.earlier_sinks();
                Err(Failure::of_session(&error).map_message(|message| message.append(earlier)))
            }
            Outcome::Failed(error) => Err(Failure::of_session(&error)),
        }
    }
}

/// Warns about the dead letters at the end of `--once`: the number `rejected` in this run, and the
/// number stored, which includes those of earlier runs.
fn report_dead_letters(config: &Config, rejected: u64) {
    let stored = match crate::dead_letters::list(config) {
        Ok(None) if rejected > 0 => Message::new("they are not stored; set dead_letter.path"),
        Ok(Some(stored)) if !stored.is_empty() => Message::new(format!("{} stored", stored.len()))
            .advise_with("see {}", [command("dlq list")]),
        Ok(_) => return,
        Err(failure) => failure
            .message()
            .clone()
            .after("the stored ones cannot be read: "),
    };
    let message = stored.after(format!("dead letters: {rejected} in this run, and "));
    tracing::warn!(message = message.logged(), sink_id = %config.sink_id);
}

/// Formats the dead-letter counts as `category=count` pairs, or returns `None` if there are none.
fn by_category(progress: &Progress) -> Option<String> {
    let counts = progress.dead_letters();
    let counts: Vec<_> = counts
        .iter()
        .map(|(category, n)| format!("{category}={n}"))
        .collect();
    (!counts.is_empty()).then(|| counts.join(" "))
}

/// Formats each limit that was more than half used as `metric=peak/allowed`, or returns `None` if
/// there is no such limit.
fn near_limits(usage: &Usage) -> Option<String> {
    let near = usage.near_limit();
    let near: Vec<_> = near
        .iter()
        .map(|(limit, peak, allowed)| format!("{}={peak}/{allowed}", limit.metric()))
        .collect();
    (!near.is_empty()).then(|| near.join(" "))
}

/// Returns `frontier` if it is a timestamp, or `None` if it is 0 (nothing committed) or `CLOSED`.
fn as_timestamp(frontier: Frontier) -> Option<Frontier> {
    (frontier != 0 && frontier != CLOSED).then_some(frontier)
}

fn guarantee(inspection: &Inspection) -> &'static str {
    match inspection.guarantee {
        Guarantee::Transactional => "transactional",
        Guarantee::Convergent if checkpoints::is_leased(inspection) => "leased",
        Guarantee::Convergent => "convergent",
        Guarantee::AtLeastOnce => "at-least-once",
    }
}

/// Returns a sentence for the log that explains what the sink's guarantee means for the target.
fn describe_guarantee(inspection: &Inspection) -> &'static str {
    match inspection.guarantee {
        Guarantee::Transactional => "each change is applied to the target exactly once",
        Guarantee::Convergent if checkpoints::is_leased(inspection) => {
            "the target matches the view once the sink has caught up, unless a request is delayed \
             past the lease"
        }
        Guarantee::Convergent => "the target matches the view after each completed batch",
        Guarantee::AtLeastOnce => {
            "each change is sent at least once, and duplicates have the same key"
        }
    }
}
