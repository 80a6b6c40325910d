//! Implements the actions of the admin API.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mz_sink_admin::{DeadLetter, Fleet, Name, Operations, Problem, Record, Upload, Work};
use mz_sink_config::{ComponentPlace, Config};
use mz_sink_runtime::escape::one_line;
use mz_sink_runtime::{Deployment, Failure, checkpoint_ops, dead_letters};
use mz_sink_sandbox::Engine;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::deploy::Deployer;

/// A worker stops after its write in flight. It is not waited for longer than this.
const STOPS_WITHIN: Duration = Duration::from_secs(120);

/// How often to check whether a worker has stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What is needed to open a sink beside its worker.
#[derive(Clone)]
pub struct SinkSpec {
    /// The component.
    pub component: ComponentPlace,
    /// Its configuration.
    pub config: Config,
    /// The marker file that persists a pause; `None` for a single sink.
    pub pause_file: Option<PathBuf>,
    /// Whether the source of the desired state alone decides about pausing.
    pub is_pause_declared: bool,
}

/// The sinks of the process, as they are deployed now.
pub struct SinkOperations {
    fleet: Fleet,
    engine: Option<Engine>,
    sinks: Mutex<BTreeMap<Name, Arc<SinkSpec>>>,
    /// Whether each sink had dead letters when its file last had this length.
    letter_files: Mutex<BTreeMap<Name, (u64, bool)>>,
    /// Becomes true when the process ends.
    ends: watch::Sender<bool>,
    /// `None` unless the sinks come from a directory.
    pub deployer: Option<Deployer>,
}

impl SinkOperations {
    /// For the sinks of a fleet; those of `serve` share an engine.
    pub fn new(fleet: Fleet, engine: Option<Engine>) -> Self {
        Self {
            fleet,
            engine,
            sinks: Mutex::default(),
            letter_files: Mutex::default(),
            ends: watch::Sender::new(false),
            deployer: None,
        }
    }

    /// Replaces all sinks; `None` keeps a sink's previous specification. Also rereads the pause
    /// files, which another process may have changed.
    pub fn set(&self, sinks: impl Iterator<Item = (Name, Option<SinkSpec>)>) {
        let mut known = self.sinks();
        let before = std::mem::take(&mut *known);
        for (name, sink) in sinks {
            let sink = sink.map(Arc::new).or_else(|| before.get(&name).cloned());
            let pause_file = sink.as_ref().and_then(|sink| sink.pause_file.as_ref());
            if let Some((file, record)) = pause_file.zip(self.fleet.get(&name)) {
                record.pause(file.exists());
            }
            known.extend(sink.map(|sink| (name, sink)));
        }
    }

    /// Cancels running actions at shutdown.
    pub fn end(&self) {
        self.ends.send_replace(true);
    }

    /// A panic cannot leave the content half changed.
    fn sinks(&self) -> MutexGuard<'_, BTreeMap<Name, Arc<SinkSpec>>> {
        self.sinks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Without `views`, this accepts another environment.
    async fn request_snapshot(
        &self,
        name: Name,
        views: Option<Vec<String>>,
    ) -> Result<String, Problem> {
        let sink = self.get(&name)?;
        let engine = self.engine.clone();
        let requested = self.blocking(move || async move {
            let config = sink.config.clone();
            let deployment = Deployment::load(&sink.component, config, engine.as_ref()).await?;
            match views {
                Some(views) => checkpoint_ops::request_snapshot(&deployment, &views).await,
                None => checkpoint_ops::accept_environment(&deployment).await,
            }
        });
        let message = requested.await?;
        // The version that needed the snapshot has stopped, or was rolled back.
        let failed = self.fleet.get(&name);
        if let Some(record) = failed.filter(|record| record.rollout().failed.is_some()) {
            record.restart();
        }
        Ok(message)
    }

    fn deployer(&self) -> Result<&Deployer, Problem> {
        self.deployer.as_ref().ok_or_else(Problem::no_uploads)
    }

    fn get(&self, name: &Name) -> Result<Arc<SinkSpec>, Problem> {
        self.sinks().get(name).cloned().ok_or_else(unusable)
    }

    /// Runs an action on a blocking thread.
    async fn blocking<T: Send + 'static, F: Future<Output = Result<T, Failure>>>(
        &self,
        work: impl FnOnce() -> F + Send + 'static,
    ) -> Result<T, Problem> {
        let mut ends = self.ends.subscribe();
        let done = tokio::task::spawn_blocking(move || {
            Handle::current().block_on(async {
                tokio::select! {
                    biased;
                    _ = ends.wait_for(|ends| *ends) => {
                        let text = "the process is shutting down; try again once it is running";
                        Err(Failure::failed("not-finished", text))
                    }
                    done = work() => done,
                }
            })
        })
        .await;
        let failed = |failure: Failure| Problem::conflict(failure.code(), one_line(failure.text()));
        match done {
            Ok(done) => done.map_err(failed),
            Err(_) => Err(Problem::failed(
                "panicked",
                "the action failed; see the log",
            )),
        }
    }

    /// Runs an action with the sink stopped, for exclusive access to its dead-letter file.
    async fn stopped<T: Send + 'static, F: Future<Output = Result<T, Failure>>>(
        &self,
        name: &Name,
        work: impl FnOnce() -> F + Send + 'static,
    ) -> Result<T, Problem> {
        let gone = || Problem::conflict("unknown-sink", "the sink no longer exists");
        let record = self.fleet.get(name).ok_or_else(gone)?;
        record.hold(true);
        let _held = HoldGuard(record.clone());
        let stops = async {
            while record.has_worker() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(STOPS_WITHIN, stops).await.is_err() {
            let text =
                "the sink did not stop in time because a write is still running; try again later";
            return Err(Problem::conflict("busy", text));
        }
        self.blocking(work).await
    }
}

fn unusable() -> Problem {
    let text = "this sink's files are currently invalid; see the log";
    Problem::conflict("unusable", text)
}

/// Keeps a sink stopped until dropped.
struct HoldGuard(Arc<Record>);

impl Drop for HoldGuard {
    fn drop(&mut self) {
        self.0.hold(false);
    }
}

impl Operations for SinkOperations {
    fn max_component_bytes(&self, tenant: &str) -> Result<u64, Problem> {
        self.deployer()?.max_component_bytes(tenant)
    }

    fn deploy(&self, name: Name, upload: Upload) -> Work<'_> {
        Box::pin(async move { self.deployer()?.deploy(&name, upload).await })
    }

    fn remove(&self, name: Name) -> Work<'_> {
        Box::pin(async move { self.deployer()?.remove(&name).await })
    }

    fn pause(&self, sink: &Record, is_paused: bool) -> Result<bool, Problem> {
        // Until the end, so that `set` sees both the file and the sink as before, or as after this.
        let sinks = self.sinks();
        let deployed = sinks.get(&sink.name).ok_or_else(unusable)?;
        if deployed.is_pause_declared {
            let text =
                "this sink is a Kubernetes resource; set its spec.state to paused or running";
            return Err(Problem::conflict("kubernetes", text));
        }
        if let Some(path) = &deployed.pause_file {
            let folder = path.parent().unwrap_or(path);
            let written = if is_paused {
                std::fs::create_dir_all(folder).and_then(|()| std::fs::write(path, ""))
            } else {
                match std::fs::remove_file(path) {
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
                    removed => removed,
                }
            };
            written.map_err(|error| {
                let text = format!("{} cannot be written: {error}", path.display());
                Problem::failed("state", text)
            })?;
        }
        Ok(sink.pause(is_paused))
    }

    fn resnapshot(&self, name: Name, views: Vec<String>) -> Work<'_> {
        Box::pin(self.request_snapshot(name, Some(views)))
    }

    fn accept_environment(&self, name: Name) -> Work<'_> {
        Box::pin(self.request_snapshot(name, None))
    }

    fn has_dead_letters(&self, sink: &Record) -> bool {
        let spec = self.get(&sink.name).ok();
        let file = spec
            .as_ref()
            .and_then(|spec| Some((&spec.config, spec.config.dead_letter.path.as_ref()?)));
        let Some((config, path)) = file else {
            return !sink.progress.dead_letters().is_empty();
        };
        let length = std::fs::metadata(path).map_or(0, |file| file.len());
        let mut files = self
            .letter_files
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let (known_length, has_any) = files.entry(sink.name.clone()).or_default();
        // The file can be large, and appending to it removes nothing.
        if length < *known_length || (length > *known_length && !*has_any) {
            // An unreadable file needs attention too.
            *has_any =
                !matches!(dead_letters::list(config), Ok(Some(letters)) if letters.is_empty());
        }
        *known_length = length;
        *has_any
    }

    fn dead_letters(&self, name: Name) -> Work<'_, Vec<DeadLetter>> {
        Box::pin(async move {
            let sink = self.get(&name)?;
            let kept = self
                .blocking(move || async move { dead_letters::list(&sink.config) })
                .await?;
            let Some(kept) = kept else {
                let text = "dead letters are not stored; set dead_letter.path";
                return Err(Problem::conflict("not-kept", text));
            };
            let letter = |entry: mz_sink_core::dead_letter::Entry| DeadLetter {
                id: entry.id,
                view: entry.view,
                time: entry.change.time,
                category: entry.category,
                message: entry.message,
            };
            Ok(kept.into_iter().map(letter).collect())
        })
    }

    fn replay(&self, name: Name, ids: Vec<String>) -> Work<'_> {
        Box::pin(async move {
            let sink = self.get(&name)?;
            if self.dead_letters(name.clone()).await?.is_empty() {
                return Ok("there are no dead letters".to_owned());
            }
            let work = move || async move {
                dead_letters::replay_ids(&sink.component, &sink.config, &ids).await
            };
            self.stopped(&name, work).await
        })
    }

    fn discard(&self, name: Name, ids: Vec<String>) -> Work<'_> {
        Box::pin(async move {
            let sink = self.get(&name)?;
            if self.dead_letters(name.clone()).await?.is_empty() {
                return Ok("there are no dead letters".to_owned());
            }
            let work = move || async move { dead_letters::discard_ids(&sink.config, &ids) };
            self.stopped(&name, work).await
        })
    }
}
