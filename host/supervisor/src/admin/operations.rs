//! Implements the actions of the admin API.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use mz_sink_admin::recovery::{Command, CommandResult};
use mz_sink_admin::{Fleet, Name, Operations, Pause, Problem, Record, Upload, Work};
use mz_sink_config::tenants::TenantSink;
use mz_sink_config::{ComponentPlace, Config};
use mz_sink_message::Message;
use mz_sink_runtime::deployment::{Accounting, LoadedComponent};
use mz_sink_runtime::escape::one_line;
use mz_sink_runtime::last_failure;
use tokio::sync::watch;

use crate::deploy::Deployer;
use crate::names::{pause_file, sink_name};
use crate::pause;
use crate::resources::{SharedResources, lock};
use crate::source::SinkCatalog;

/// What is needed to open a sink beside its worker.
#[derive(Clone)]
pub struct SinkSpec {
    /// The component.
    pub component: ComponentPlace,
    /// Its configuration.
    pub config: Config,
    /// The component of the running worker. Its file may have been replaced since.
    pub loaded: Option<LoadedComponent>,
    /// The quotas that commands are charged to.
    pub accounting: Option<Accounting>,
    /// The file that persists a pause, if the sink has one.
    pub pause_file: Option<PathBuf>,
    /// Whether the source of the desired state alone decides about pausing.
    pub is_pause_declared: bool,
}

impl SinkSpec {
    /// Describes a sink that shares no resources with others.
    pub(crate) fn of_run(component: ComponentPlace, config: Config) -> Self {
        Self {
            pause_file: Some(mz_sink_runtime::state::pause_file::path(&config)),
            component,
            config,
            loaded: None,
            accounting: None,
            is_pause_declared: false,
        }
    }

    fn refresh_pause(&self, record: &Record) {
        record.set_hold_limit(self.config.source.hold_limit());
        if let Some(file) = &self.pause_file {
            let unstored = record.current_pause();
            let unstored = unstored.filter(|pause| pause.is_volatile && !pause.has_ended());
            record.pause(pause::read(file).or(unstored));
        } else if self.is_pause_declared {
            // Nobody could resume such a sink from a pause in its checkpoint.
            record.progress.set_resumed_at(u64::MAX);
        }
    }
}

/// The sinks of the process, as they are deployed now.
pub struct SinkOperations {
    pub(super) fleet: Fleet,
    pub(super) resources: Option<Arc<SharedResources>>,
    sinks: Mutex<BTreeMap<Name, Arc<SinkSpec>>>,
    /// Becomes true when the process ends.
    pub(super) ends: watch::Sender<bool>,
    /// `None` unless the sinks come from a directory.
    pub deployer: Option<Deployer>,
    /// `None` unless other processes run sinks that this one can recover.
    pub(crate) catalog: Option<Arc<dyn SinkCatalog>>,
}

impl SinkOperations {
    /// For the sinks of a fleet; those of `serve` share resources.
    pub fn new(fleet: Fleet, resources: Option<Arc<SharedResources>>) -> Self {
        Self {
            fleet,
            resources,
            sinks: Mutex::default(),
            ends: watch::Sender::new(false),
            deployer: None,
            catalog: None,
        }
    }

    /// Replaces all sinks; `None` keeps a sink's previous specification. Also rereads the pause
    /// files, which another process may have changed.
    pub fn set(&self, sinks: impl Iterator<Item = (Name, Option<SinkSpec>)>) {
        let mut known = lock(&self.sinks);
        let before = std::mem::take(&mut *known);
        for (name, sink) in sinks {
            let sink = sink.map(Arc::new).or_else(|| before.get(&name).cloned());
            if let Some((sink, record)) = sink.as_ref().zip(self.fleet.get(&name)) {
                sink.refresh_pause(&record);
            }
            known.extend(sink.map(|sink| (name, sink)));
        }
    }

    /// Follows the pauses that other processes have stored, and ends those whose time has come.
    pub(crate) fn refresh_pauses(&self) {
        for (record, _) in self.all() {
            // The lock keeps `pause` from changing the file between its read and its effect.
            if let Some(sink) = lock(&self.sinks).get(&record.name) {
                sink.refresh_pause(&record);
            }
        }
    }

    /// Returns each sink of this process that has had a valid configuration.
    pub(crate) fn all(&self) -> Vec<(Arc<Record>, Arc<SinkSpec>)> {
        let sinks = lock(&self.sinks);
        let known =
            |(name, spec): (&Name, &Arc<SinkSpec>)| Some((self.fleet.get(name)?, spec.clone()));
        sinks.iter().filter_map(known).collect()
    }

    /// Whether the process is `serve`.
    pub(crate) fn is_served(&self) -> bool {
        self.resources.is_some()
    }

    /// Cancels running actions at shutdown.
    pub fn end(&self) {
        self.ends.send_replace(true);
    }

    fn deployer(&self) -> Result<&Deployer, Problem> {
        self.deployer.as_ref().ok_or_else(Problem::no_uploads)
    }

    /// The version that a command uses: the running one, or with `wants_desired` the one that a snapshot is
    /// for. Either has the tenant's current grants and quotas.
    pub(super) fn admit(&self, name: &Name, wants_desired: bool) -> Result<Arc<SinkSpec>, Problem> {
        let Some(resources) = &self.resources else {
            return lock(&self.sinks).get(name).cloned().ok_or_else(unusable);
        };
        let name = sink_name(name);
        let elsewhere = || Some(Ok((Arc::new(self.catalog.as_ref()?.get(&name)?), None)));
        let version = resources
            .versions
            .get(&name, wants_desired)
            .or_else(elsewhere);
        let (sink, loaded) = version.ok_or_else(unusable)?.map_err(|error| {
            let text = format!("the operator's current grants do not allow this sink: {error}");
            Problem::conflict("unusable", one_line(&text))
        })?;
        Ok(Arc::new(SinkSpec {
            loaded,
            accounting: Some(resources.accounting(&name, &sink)),
            ..deployed(&sink)
        }))
    }

    /// Makes the commands of a single sink use the component that its worker has loaded.
    pub fn set_loaded(&self, name: &Name, loaded: LoadedComponent) {
        if let Some(sink) = lock(&self.sinks).get_mut(name) {
            Arc::make_mut(sink).loaded = Some(loaded);
        }
    }
}

fn unusable() -> Problem {
    let text = Message::new("this sink's configuration is currently invalid")
        .advise("see its status or the log");
    Problem::conflict("unusable", text)
}

impl Operations for SinkOperations {
    fn max_component_bytes(&self, tenant: &str) -> Result<u64, Problem> {
        self.deployer()?.max_component_bytes(tenant)
    }

    fn deploy(&self, name: Name, upload: Upload) -> CommandResult<'_, String> {
        Box::pin(async move { self.deployer()?.deploy(&name, upload).await })
    }

    fn rollback(&self, name: Name) -> CommandResult<'_, String> {
        Box::pin(async move { self.deployer()?.rollback(&name).await })
    }

    fn remove(&self, name: Name) -> Work<'_> {
        Box::pin(async move { self.deployer()?.remove(&name).await })
    }

    fn pause(&self, sink: &Record, mut pause: Option<Pause>) -> Result<bool, Problem> {
        // Hold the lock throughout, so that `set` sees the pause file and the record change
        // together.
        let sinks = lock(&self.sinks);
        let deployed = sinks.get(&sink.name).ok_or_else(unusable)?;
        if deployed.is_pause_declared {
            let text = Message::new("this sink is a Kubernetes resource").advise(
                "set its spec.state to paused or running, or its annotation \
                 sink.materialize.com/paused-until",
            );
            return Err(Problem::conflict("kubernetes", text));
        }
        let current = sink.current_pause();
        let resumed_at = Pause::resume_time(current.as_ref());
        if let Some(path) = &deployed.pause_file
            && let Err(message) = match &pause {
                Some(pause) => pause::write(path, pause),
                None => pause::resume(path, resumed_at),
            }
        {
            // `run` needs no writable state folder, and must still be able to pause without one.
            if self.is_served() || path.exists() {
                return Err(Problem::failed("state", message));
            }
            pause.iter_mut().for_each(|pause| pause.is_volatile = true);
        }
        if pause.is_none() {
            sink.progress.set_resumed_at(resumed_at);
        }
        sink.set_pause_error(None);
        let has_changed = pause.is_some() != current.is_some();
        // The sink's supervisor must also share a longer pause, or start a worker that passes a stored one.
        if !sink.pause(pause) && current.is_some() {
            sink.restart();
        }
        Ok(has_changed)
    }

    fn recover(&self, name: Name, command: Command) -> CommandResult<'_> {
        Box::pin(self.run(name, command))
    }

    fn last_failure(&self, name: Name) -> Work<'_, serde_json::Value> {
        Box::pin(async move {
            let sink = self.admit(&name, false)?;
            let read = tokio::task::spawn_blocking(move || last_failure::read(&sink.config)).await;
            let read = read.map_err(|error| Problem::failed("panicked", error.to_string()))?;
            let found = read
                .map_err(|failure| Problem::conflict(failure.code(), one_line(failure.text())))?;
            Ok(serde_json::json!(found))
        })
    }

    fn undeployed_failure(&self, name: &Name) -> Option<serde_json::Value> {
        self.deployer.as_ref()?.undeployed_failure(name)
    }

    fn runs_elsewhere(&self, name: &Name) -> bool {
        let catalog = self.catalog.as_ref();
        catalog.is_some_and(|catalog| catalog.contains(&sink_name(name)))
    }
}

pub(crate) fn deployed(sink: &TenantSink) -> SinkSpec {
    SinkSpec {
        component: sink.component.clone(),
        config: sink.config.clone(),
        loaded: None,
        accounting: None,
        pause_file: pause_file(sink),
        is_pause_declared: sink.paused.is_some(),
    }
}
