//! Prepares workers, sharing loaders and compilers fairly between tenants.

use std::sync::Arc;
use std::time::{Duration, Instant};

use mz_sink_admin::Record;
use mz_sink_config::tenants::{SinkName, TenantSink};
use mz_sink_message::Message;
use mz_sink_runtime::deployment::{LoadedComponent, load_component};
use mz_sink_runtime::preparation::{self, Level};
use mz_sink_runtime::{Failure, UpstreamSlot, Worker, WorkerContext, fetch};
use mz_sink_sandbox::Engine;
use mz_sink_scheduler::Permit;
use tokio::runtime::Handle;

use crate::resources::{SharedResources, TenantShares};

/// Prepares the workers of one sink.
pub struct Launcher {
    /// The sink.
    pub name: SinkName,
    /// The shares of the process-wide resources that belong to the sink's tenant.
    pub shares: TenantShares,
    /// The process-wide resources.
    pub resources: Arc<SharedResources>,
    /// The sink's record in the admin API.
    pub record: Arc<Record>,
    /// The sink's use of its tenant's shared connections.
    pub upstream: Arc<UpstreamSlot>,
}

impl Launcher {
    /// Creates the launcher of `sink`, with its tenant's current shares.
    pub fn new(resources: &Arc<SharedResources>, sink: &TenantSink, record: Arc<Record>) -> Self {
        let name = crate::names::sink_name(&record.name);
        let shares = resources.shares(&name, sink);
        Self {
            upstream: Arc::new(UpstreamSlot::shared(shares.upstreams.clone())),
            resources: resources.clone(),
            name,
            shares,
            record,
        }
    }

    /// Prepares a worker on a blocking thread, and returns it with the warnings about its grants. With
    /// `standby`, the worker takes over only after the active process has not committed for that long.
    ///
    /// # Errors
    /// Returns an error if the component, the configuration or a secret cannot be used, or if the
    /// settings name a target that is not granted.
    pub async fn launch(
        &self,
        sink: Arc<TenantSink>,
        loaded: Option<LoadedComponent>,
        standby: Option<Duration>,
    ) -> Result<(Box<Worker>, Vec<Message>), Failure> {
        // Check the grants only for a newly loaded component. A version that has already run may
        // restart after a grant is revoked, and runs until one of its requests is denied.
        let is_new = loaded.is_none();
        let loaded = match loaded {
            Some(loaded) => loaded,
            None => self.load(&sink).await?,
        };
        let permit = self.shares.loading.wait(1).await;
        let counts = self.resources.counts(&self.name, &sink);
        let context = WorkerContext {
            engine: Some(self.resources.engine.clone()),
            loaded: Some(loaded),
            accounting: Some((
                counts,
                self.shares.processor.clone(),
                self.shares.rate_limiter.clone(),
            )),
            sink_threads: Some(self.resources.threads.clone()),
            take_over_after: standby,
            progress: Some(self.record.progress.clone()),
            upstream: self.upstream.clone(),
        };
        let sessions = self.shares.sessions.clone();
        run_blocking(permit, move || {
            if let Some(folder) = &sink.config.buffer.dir {
                std::fs::create_dir_all(folder).map_err(|error| {
                    let text = format!("cannot create {}: {error}", folder.display());
                    Failure::usage("config", text)
                })?;
            }
            let worker = Worker::prepare(&sink.component, sink.config.clone(), context);
            let mut worker = Handle::current().block_on(worker)?;
            worker.set_sessions(sessions);
            let mut findings = preparation::findings(worker.deployment(), Level::Warning);
            // The worker has accepted the rest of its configuration, and logs its warnings.
            findings.retain(|finding| {
                finding.check == "sessions" || is_new && finding.check == "grants"
            });
            Ok((Box::new(worker), preparation::verdict(findings)?))
        })
        .await
    }

    /// Loads the component, and compiles it on a cache miss. Compilers can be busy for minutes, so
    /// the first attempt runs without one, and a cached component never waits for them.
    async fn load(&self, sink: &Arc<TenantSink>) -> Result<LoadedComponent, Failure> {
        // Fetch without a permit, because a registry can be slow. Loading then hits the cache.
        fetch::scoped(&sink.component, Some(&sink.config)).await?;
        let load = |engine: Engine| {
            let sink = sink.clone();
            move || {
                let described = load_component(&sink.component, &sink.config, Some(&engine));
                Handle::current().block_on(described)
            }
        };
        let engine = &self.resources.engine;
        let permit = self.shares.loading.wait(1).await;
        match run_blocking(permit, load(engine.without_compiler())).await {
            Err(failure) if failure.code() == "not-compiled" => {
                let permit = self.shares.compiling.wait(1).await;
                run_blocking(permit, load(engine.clone())).await
            }
            loaded => loaded,
        }
    }
}

/// Runs blocking work and charges its duration to the tenant.
async fn run_blocking<T: Send + 'static>(
    permit: Permit,
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let started = Instant::now();
    let done = tokio::task::spawn_blocking(work).await;
    permit.charge(started.elapsed().as_micros() as u64);
    done.unwrap_or_else(|error| Err(Failure::failed("panicked", error.to_string())))
}
