//! Prepares and runs one sink.

mod run;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use mz_sink_config::{ComponentPlace, Config};
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::types::Envelope;
use mz_sink_driver::{Progress, SpillFiles};
use mz_sink_http::RateLimiter;
use mz_sink_sandbox::{Counts, Engine, Usage};
use mz_sink_scheduler::Share;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::dead_letters::WorkerDeadLetters;
use crate::deployment::{DeployedSink, Deployment, LoadedComponent};
use crate::failure::Failure;
use crate::route::Route;
use crate::upstream::UpstreamSlot;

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
///
/// Create it with [`Self::prepare`], keep [`Self::progress`] if you want its counters, and then await
/// [`Self::run`]. The [crate's documentation](crate) has a complete program.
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
        let spill = spill_files(config)?;
        let mut dead_letters = WorkerDeadLetters::new(config, deployment.state()?.clone())?;
        dead_letters.defer_flushes(config, deployment.mode());
        if deployment.session().envelope == Envelope::Upsert || deployment.pairs_rows() {
            dead_letters.track_deliveries(deployment.session().guarantee);
        }
        Ok(Self {
            dead_letters: Arc::new(dead_letters),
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

    /// Installs a hook that intercepts the calls of the sandboxed sink.
    pub fn interpose(&mut self, interposer: Arc<dyn mz_sink_sandbox::interpose::Interposer>) {
        self.sink.sink.0.interpose(interposer);
    }

    /// Makes the run end once it has committed through Materialize's current timestamp, and then
    /// set `has_finished`.
    pub fn set_once(&mut self, has_finished: Arc<AtomicBool>) {
        self.once = Some(has_finished);
    }

    /// Marks this [`Self::set_once`] run as the first step of a CLI command. The run then fails if
    /// the sink has no checkpoint, and keeps its history hold in [`WorkerContext::upstream`] when
    /// it ends.
    pub fn precede_command(&mut self) {
        self.precedes_command = true;
    }

    /// Sets the tenant's share of Materialize connections, which comparisons also draw from.
    pub fn set_sessions(&mut self, sessions: Share) {
        self.sessions = Some(sessions);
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

    /// Returns a description of the worker's views and target.
    pub fn route(&self) -> Route {
        Route::of(&self.deployment.config, &self.deployment.inspection.name)
    }

    /// Returns the name of the sink's delivery guarantee, such as `transactional`.
    pub fn guarantee(&self) -> &'static str {
        match self.deployment.mode() {
            DeliveryMode::Transactional => "transactional",
            DeliveryMode::Leased { .. } => "leased",
            DeliveryMode::Convergent => "convergent",
            DeliveryMode::Events { .. } => "at-least-once",
        }
    }

    /// Spawns a task, such as a progress display, that is cancelled before the final log line.
    pub fn spawn_observer(&mut self, observer: impl Future<Output = ()> + Send + 'static) {
        self.observer = Some(tokio::spawn(observer));
    }

    /// Runs until the stream ends, an error occurs, or `shutdown` becomes true.
    ///
    /// # Errors
    /// Returns the error that ended the session. Temporary errors are first retried as `[retry]`
    /// says. To restart the sink, prepare another worker.
    // Boxed, because every crate that awaits an `async fn` compiles its own copy of the data path.
    #[inline(never)]
    pub fn run(
        self,
        shutdown: watch::Receiver<bool>,
    ) -> Pin<Box<dyn Future<Output = Result<(), Failure>> + Send>> {
        Box::pin(self.run_session(shutdown))
    }
}

/// Opens the folder for rows that do not fit into memory.
pub(crate) fn spill_files(config: &Config) -> Result<SpillFiles, Failure> {
    let folder = config.buffer.dir.clone().unwrap_or_else(std::env::temp_dir);
    SpillFiles::open(folder.clone()).map_err(|error| {
        let text = format!("{} cannot be written: {error}", folder.display());
        Failure::from(config.wrong("buffer.dir", text))
    })
}
