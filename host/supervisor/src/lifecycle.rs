//! Supervises one sink: starts its workers one after another, as its files and its failures demand.

mod failures;

use std::sync::Arc;
use std::time::{Duration, Instant};

use mz_sink_admin::OperatorRequest;
use mz_sink_config::tenants::TenantSink;
use mz_sink_core::retry::{Retries, RetryPolicy};
use mz_sink_health::Activity;
use mz_sink_runtime::deployment::LoadedComponent;
use mz_sink_runtime::escape::one_line;
use mz_sink_runtime::state::State;
use mz_sink_runtime::{Failure, Worker};
use mz_sink_scheduler::Permit;
use tokio::sync::watch;

use crate::admin::{self, SinkSpec};
use crate::capacity::{NO_SESSIONS, NO_SLOT, take};
use crate::desired::{DesiredConfig, DesiredState};
use crate::env;
use crate::launcher::Launcher;
use crate::pause::SharedCheckpoint;

/// The restart backoff for workers that have exhausted their own retries.
const RESTARTS: RetryPolicy = RetryPolicy {
    attempts: u32::MAX,
    min_backoff: Duration::from_secs(2),
    max_backoff: Duration::from_secs(300),
    reset_after: Duration::from_secs(600),
};

/// An update is rolled back if it has no commit after this long and this many retries.
pub const PROBATION: Duration = Duration::from_secs(60);
pub const PROBATION_RETRIES: u64 = 5;

/// The deadline for stopping a worker whose grants changed, even if its successor is not ready.
const GRANTS_WITHIN: Duration = Duration::from_secs(5);

/// Runs a sink's successive workers and holds its permits.
pub struct SinkSupervisor {
    launcher: Launcher,
    desired: DesiredState,
    /// The operator request when the current worker started.
    request: OperatorRequest,
    retries: Retries,
    /// Set while another process runs this sink: how long that process must go without a commit
    /// before this one takes over.
    standby: Option<Duration>,
    /// Whether a failed worker may still be replaced by a standby. That happens once for each
    /// failure, whose cause can also lie in this process.
    may_rejoin: bool,
    /// The sink's slot. Acquired before connections, to avoid deadlock.
    slot: Option<Permit>,
    /// The connections that the sink may have, with their number. The next worker takes them over.
    sessions: Option<(usize, Permit)>,
    started: Instant,
}

/// What a worker runs.
struct Version {
    sink: Arc<TenantSink>,
    /// The component, if a worker had it before. Its file may have been replaced since.
    loaded: Option<LoadedComponent>,
    /// The worker, if it is ready.
    worker: Option<Box<Worker>>,
}

impl Version {
    /// A version that is not loaded yet.
    fn new(sink: Arc<TenantSink>) -> Box<Self> {
        Box::new(Self {
            sink,
            loaded: None,
            worker: None,
        })
    }
}

/// A worker that is ready to run, or the reason why there is none.
type Prepared = Result<Box<Worker>, Failure>;

/// What runs next; `None` at the end.
type Next = Option<Box<Version>>;

/// Why a worker has ended.
enum WorkerOutcome {
    /// The worker's stream has ended.
    Finished,
    /// The desired configuration changed.
    Changed(Next),
    /// An operator requested a restart or a pause.
    Requested(Next),
    Failed {
        failure: Failure,
        has_committed: bool,
    },
}

impl SinkSupervisor {
    /// A sink that has had no worker yet.
    pub fn new(launcher: Launcher, desired: watch::Receiver<DesiredConfig>) -> Self {
        Self {
            desired: DesiredState::new(desired, launcher.record.wishes()),
            launcher,
            request: OperatorRequest::default(),
            retries: Retries::default(),
            standby: None,
            may_rejoin: true,
            slot: None,
            sessions: None,
            started: Instant::now(),
        }
    }

    /// Runs workers until the sink is to end.
    pub async fn run(mut self) {
        let mut next = self.desired.config().map(Version::new);
        // The version before the last change, to roll back to.
        let mut before: Next = None;
        let mut is_next_start = true;
        while let Some(mut version) = next {
            let is_start = std::mem::take(&mut is_next_start);
            self.request = self.desired.request();
            if self.request.rests() {
                let checkpoint = self.shared_checkpoint(&version.sink);
                tokio::select! {
                    () = checkpoint.share(&self.launcher.record) => {}
                    () = self.desired.superseded() => {}
                }
                self.sessions = None;
                self.slot = None;
                self.load_verification(version.sink.clone()).await;
                self.launcher.record.paused_with(version.sink.content);
                let record = self.launcher.record.clone();
                let interval = self.launcher.resources.serve.take_over_after;
                next = tokio::select! {
                    next = self.change() => next,
                    never = checkpoint.watch(&record, is_start, interval) => match never {},
                };
                // A change during a pause is deliberate, so its failure must not be hidden.
                let has_change = |next: &Version| next.sink.content != version.sink.content;
                if self.request.is_paused && next.as_deref().is_some_and(has_change) {
                    self.launcher.resources.versions.forget(&self.launcher.name);
                    before = None;
                }
                continue;
            }
            if self.slot.is_none() {
                let slot = take(&self.launcher, self.launcher.shares.slots.wait(1), NO_SLOT);
                tokio::select! {
                    slot = slot => {
                        // Tenants with more slots get lower priority.
                        slot.charge(1);
                        self.slot = Some(slot);
                    }
                    changed = self.desired.changed() => {
                        next = changed.map(Version::new);
                        continue;
                    }
                }
            }
            self.launcher.record.is(Activity::Starting);
            let ready = match version.worker.take() {
                Some(worker) => Ok(worker),
                None => match self.prepare(&version.sink, version.loaded.clone()).await {
                    Some(prepared) => prepared,
                    None => {
                        next = self.desired.changed().await.map(Version::new);
                        continue;
                    }
                },
            };
            let end = match ready {
                Ok(worker) => {
                    version.loaded = Some(worker.loaded());
                    self.work(&version.sink.clone(), worker, before.is_some())
                        .await
                }
                Err(failure) => WorkerOutcome::Failed {
                    failure,
                    has_committed: false,
                },
            };
            if let WorkerOutcome::Failed { failure, .. } = &end
                && !failure.is_fenced()
            {
                self.note_failed(&version.sink, failure);
            }
            next = match end {
                WorkerOutcome::Finished => {
                    self.sessions = None;
                    self.slot = None;
                    self.launcher.record.is(Activity::Finished);
                    self.change().await
                }
                WorkerOutcome::Changed(next) => {
                    before = Some(version);
                    next
                }
                WorkerOutcome::Requested(next) => {
                    // With a restart, changes that could not be used before are tried again.
                    let has_change = |next: &Version| next.sink.content != version.sink.content;
                    before = next.as_deref().is_some_and(has_change).then_some(version);
                    next
                }
                WorkerOutcome::Failed {
                    failure,
                    has_committed,
                } => {
                    // Never roll back a change of grants.
                    let grants = version.sink.grants;
                    let before = before.take();
                    let has_standby = self.launcher.resources.serve.take_over_after.is_some();
                    match before.filter(|before| !has_committed && before.sink.grants == grants) {
                        _ if failure.is_fenced() && has_standby => {
                            self.stand_by(&failure, has_committed);
                            Some(version)
                        }
                        Some(before) => {
                            let what =
                                "the change failed, so the sink runs with its previous version";
                            self.report(&failure, what);
                            Some(before)
                        }
                        None => self.handle_failure(&failure, version).await,
                    }
                }
            };
        }
        self.launcher.resources.versions.forget(&self.launcher.name);
    }

    /// Returns the checkpoint of a resting sink, with the configuration that its last worker had.
    fn shared_checkpoint(&self, sink: &TenantSink) -> SharedCheckpoint {
        let Launcher {
            name, resources, ..
        } = &self.launcher;
        let running = resources.versions.get(name, false).and_then(Result::ok);
        let (sink, loaded) = match &running {
            Some((sink, loaded)) => (&**sink, loaded.clone()),
            None => (sink, None),
        };
        let spec = SinkSpec {
            loaded,
            accounting: Some(resources.accounting(name, sink)),
            ..admin::deployed(sink)
        };
        SharedCheckpoint::new(spec, Some(resources.engine.clone()))
    }

    /// Shows the result of the last comparison, which a paused sink has no worker to load.
    async fn load_verification(&self, sink: Arc<TenantSink>) {
        let progress = &self.launcher.record.progress;
        // A Kubernetes resource has it in its status, which can be newer than this pod's file.
        if sink.paused.is_some() || progress.verification().is_some() {
            return;
        }
        let progress = progress.clone();
        let load = move || State::show_presumed_verification(&sink.config, &progress);
        drop(tokio::task::spawn_blocking(load).await);
    }

    /// Prepares a worker, or returns `None` if the desired state changes first.
    async fn prepare(
        &self,
        sink: &Arc<TenantSink>,
        loaded: Option<LoadedComponent>,
    ) -> Option<Prepared> {
        let launched = tokio::select! {
            launched = self.launcher.launch(sink.clone(), loaded, self.standby) => launched,
            () = self.desired.superseded() => return None,
        };
        for warning in launched.iter().flat_map(|(_, warnings)| warnings) {
            tracing::warn!(message = warning.logged(), sink_id = %sink.config.sink_id);
        }
        Some(launched.map(|(worker, _)| worker))
    }

    /// Runs a worker until it exits or its successor is ready.
    async fn work(
        &mut self,
        sink: &Arc<TenantSink>,
        worker: Box<Worker>,
        is_changed: bool,
    ) -> WorkerOutcome {
        let loaded = worker.loaded();
        let connections = worker.connections();
        if self
            .sessions
            .as_ref()
            .is_none_or(|(held, _)| *held < connections)
        {
            self.sessions = None;
            let sessions = tokio::select! {
                sessions = take(&self.launcher, self.launcher.shares.sessions.wait(connections), NO_SESSIONS) => sessions,
                next = self.desired.changed() => {
                    let next = next.map(Version::new);
                    return if self.desired.request() == self.request { WorkerOutcome::Changed(next) } else { WorkerOutcome::Requested(next) };
                }
            };
            sessions.charge(connections as u64);
            self.sessions = Some((connections, sessions));
        }
        let progress = worker.progress();
        let first = progress.snapshot();
        let has_committed = || progress.snapshot().batches > first.batches;
        let settings = admin::settings(sink.settings());
        let record = &self.launcher.record;
        let name = &self.launcher.name;
        record.set_target(worker.route().target);
        record.works(admin::sink_info(&worker, settings), worker.usage());
        record.rollout_started(sink.content);
        let versions = &self.launcher.resources.versions;
        versions.start(name, (sink.clone(), Some(loaded.clone())), record.clone());
        let (stop, stopped) = watch::channel(false);
        let mut work = tokio::spawn(worker.run(stopped));
        let probation = tokio::time::sleep(PROBATION);
        tokio::pin!(probation);
        let mut is_on_probation = is_changed;
        let mut is_asked = false;
        let next = loop {
            tokio::select! {
                ended = &mut work => {
                    let ended = ended.unwrap_or_else(|error| Err(Failure::failed("panicked", error.to_string())));
                    let has_committed = has_committed();
                    if has_committed {
                        self.retries.reset_if_old(&RESTARTS, self.started.elapsed());
                        (self.standby, self.may_rejoin) = (None, true);
                    }
                    return match ended {
                        Ok(()) => WorkerOutcome::Finished,
                        Err(failure) => WorkerOutcome::Failed { failure, has_committed },
                    };
                }
                () = &mut probation, if is_on_probation => {
                    is_on_probation = false;
                    let failed = progress.snapshot().retries - first.retries;
                    if has_committed() || failed < PROBATION_RETRIES {
                        continue;
                    }
                    stop.send_replace(true);
                    let _ = work.await;
                    let text = format!(
                        "it committed nothing within {PROBATION:?}, and failed {failed} times"
                    );
                    return WorkerOutcome::Failed {
                        failure: Failure::failed("no-commit", text),
                        has_committed: false,
                    };
                }
                next = self.desired.changed() => {
                    let Some(mut version) = next.map(Version::new) else { break None };
                    if self.desired.request() != self.request {
                        self.standby = None;
                        is_asked = true;
                        break Some(version);
                    }
                    let new = &version.sink;
                    if new.content == sink.content {
                        if progress.snapshot().seen.activity != Activity::StandingBy {
                            continue;
                        }
                        // Touching the files of a standby tells it to take over.
                        self.standby = None;
                        break Some(version);
                    }
                    if has_committed() {
                        self.standby = None;
                    }
                    let has_other_grants = new.grants != sink.grants;
                    let limit = async {
                        if has_other_grants { tokio::time::sleep(GRANTS_WITHIN).await } else { std::future::pending().await }
                    };
                    let prepared = tokio::select! {
                        prepared = self.prepare(&version.sink, None) => prepared,
                        () = limit => break Some(version),
                    };
                    if let Some(Err(failure)) = &prepared {
                        self.note_failed(&version.sink, failure);
                    }
                    match prepared {
                        Some(Ok(worker)) => {
                            version.worker = Some(worker);
                            break Some(version);
                        }
                        Some(Err(failure)) if has_other_grants => {
                            // The error may be in the sink's own configuration.
                            let former = self.with_grants_of(sink, &loaded, new).await;
                            let what = match &former {
                                Some(_) => {
                                    "the change is invalid, so the sink continues unchanged, with \
                                     the operator's current grants"
                                }
                                None => "the operator's change is invalid, so the sink stops",
                            };
                            self.report(&failure, what);
                            break Some(former.unwrap_or(version));
                        }
                        Some(Err(failure)) => {
                            self.report(&failure, "the change is invalid, so the sink continues unchanged");
                        }
                        // The next iteration sees the newer desired state.
                        None => {}
                    }
                }
            }
        };
        stop.send_replace(true);
        // The result does not matter: the next worker reads the checkpoint.
        let _ = work.await;
        if is_asked {
            WorkerOutcome::Requested(next)
        } else {
            WorkerOutcome::Changed(next)
        }
    }

    /// Prepares the running configuration with the grants of `new`, if possible.
    async fn with_grants_of(
        &self,
        present: &TenantSink,
        loaded: &LoadedComponent,
        new: &TenantSink,
    ) -> Option<Box<Version>> {
        let name = &self.launcher.name;
        let serve = &self.launcher.resources.serve;
        let mut sink = present.with_grants_of(new, name, serve, env).ok()?;
        // Invert the digest, because this version must never match the one in the files.
        sink.content = !sink.content;
        let sink = Arc::new(sink);
        let worker = self.prepare(&sink, Some(loaded.clone())).await?.ok()?;
        Some(Box::new(Version {
            sink,
            loaded: Some(loaded.clone()),
            worker: Some(worker),
        }))
    }

    /// Waits for a configuration update or an operator request. Either also ends standby.
    async fn change(&mut self) -> Next {
        let next = self.desired.changed().await;
        self.standby = None;
        next.map(Version::new)
    }

    fn note_failed(&self, sink: &TenantSink, failure: &Failure) {
        let record = &self.launcher.record;
        let message = failure.message().clone();
        let text = one_line(&message.text(&record.audience()));
        record.rollout_failed_with(sink.content, failure.code(), &text, message);
    }

    fn report(&self, failure: &Failure, what: &str) {
        let record = &self.launcher.record;
        let code = failure.code();
        let message = failure.message();
        record.progress.mention(code, message.clone());
        let message = message
            .with_settings_for(&record.audience())
            .after(format!("{what}: "));
        tracing::error!(message = message.logged(), sink = %self.launcher.name, %code);
    }
}
