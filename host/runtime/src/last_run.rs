//! Records when the last process to run a sink on this machine started, and how it ended.
//!
//! The process keeps the record locked while it runs, so an unlocked record without an end means
//! that the process was killed. It also touches the record every second, so a locked record that
//! is older means that the process is frozen. Only reports of the sink's health use the record, so
//! write errors do not stop the sink.

use std::fs::{File, TryLockError};
use std::io::{self, BufReader};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use mz_sink_compare::verification::Verification;
use mz_sink_config::Config;
use mz_sink_core::owner::Hex;
use mz_sink_health::verdict::Process;
use mz_sink_message::Message;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::last_failure::{self, LastFailure, now_ms};
use crate::route::Route;
use crate::state::{address, failure_file, pause_file, record};

/// A process that has not touched its record for this long counts as unresponsive.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);

const HEARTBEAT_POLL: Duration = Duration::from_millis(50);

/// How a run ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunOutcome {
    /// A signal stopped the run.
    Stopped,
    /// A run with `--once` caught up with Materialize.
    CaughtUp,
    /// The stream ended.
    Finished,
    /// The run ended with an error.
    Failed {
        /// The machine-readable error code.
        code: String,
        /// The error's message, which has no row values.
        message: Message,
    },
}

/// The stored record of a sink's last run. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LastRun {
    /// The sink's id.
    pub sink_id: String,
    /// The run's views and target.
    pub route: Route,
    /// When the process started.
    pub started_at: u64,
    /// The last epoch that the run claimed.
    pub epoch: Option<u64>,
    /// When and how the run ended. `None` if it is still running or was killed.
    pub end: Option<(u64, RunOutcome)>,
    /// When a command last advanced the checkpoint in place of a worker, after this run had ended.
    pub advanced_at: Option<u64>,
    /// Whether the process still exists.
    #[serde(skip)]
    pub is_alive: bool,
    /// The evidence of the sink's health that the process has published last, or `null`.
    pub health: serde_json::Value,
    /// Whether the process touches this record. Older releases do not.
    has_heartbeat: bool,
    /// The time since the record was last touched.
    #[serde(skip)]
    pub age: Duration,
    /// When the record was last touched.
    #[serde(skip)]
    pub touched_at: u64,
    /// Identifies the run. It is random, because two runs can start in the same millisecond.
    id: u64,
    /// A digest of the checkpoint's location and the Materialize URL.
    places: Option<Hex<8>>,
    /// A digest of the flags that the sink was derived from, or of its configuration file's path.
    flags: Option<Hex<8>>,
    #[serde(skip)]
    path: PathBuf,
}

fn path_of(config: &Config) -> PathBuf {
    failure_file::path(config).with_extension(failure_file::RUN_EXTENSION)
}

fn places_of(config: &Config) -> Hex<8> {
    let checkpoint = address::of_checkpoint(config);
    let server = address::of_server(config);
    address::digest(&format!("{checkpoint} {server}"))
}

impl LastRun {
    /// Returns the last run of this sink, or `None` if it has no readable record. Runs are matched
    /// by checkpoint location and Materialize URL, so a run still counts after other settings were
    /// edited or overridden with `--set`.
    pub fn of(config: &Config) -> Option<Self> {
        let places = places_of(config);
        let records = record::files_with(path_of(config).parent()?, failure_file::RUN_EXTENSION);
        Self::latest(records, |run| run.places == Some(places))
    }

    /// Returns the last run that was started with `flags`. Unlike [`Self::of`], this needs no
    /// configuration. Deriving one could require a connection to Materialize, or environment
    /// variables that are not set.
    pub fn with_flags(flags: &str) -> Option<Self> {
        let digest = address::digest(flags);
        Self::latest(failure_file::all_runs(), |run| run.flags == Some(digest))
    }

    /// Returns the last run with this sink id, whatever its target was.
    pub fn with_id(sink_id: &str) -> Option<Self> {
        Self::latest(failure_file::all_runs(), |run| run.sink_id == sink_id)
    }

    fn latest(
        files: impl IntoIterator<Item = PathBuf>,
        is_match: impl Fn(&Self) -> bool,
    ) -> Option<Self> {
        let runs = files.into_iter().filter_map(Self::read);
        runs.filter(is_match)
            .max_by_key(|run| (run.is_alive, run.started_at))
    }

    fn read(path: PathBuf) -> Option<Self> {
        let read_once = || {
            let file = File::open(&path).ok()?;
            let touched = file.metadata().ok()?.modified().ok()?;
            let since_epoch = touched.duration_since(SystemTime::UNIX_EPOCH);
            Some(Self {
                touched_at: since_epoch.unwrap_or_default().as_millis() as u64,
                is_alive: matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)),
                age: touched.elapsed().unwrap_or_default(),
                path: path.clone(),
                ..serde_json::from_reader(BufReader::new(&file)).ok()?
            })
        };
        // If the writer replaces the file just after we open it, we see an unlocked record without
        // an end, as if the process had been killed. Read again in that case.
        read_once()
            .filter(|run| run.is_alive || run.end.is_some())
            .or_else(read_once)
    }

    /// Returns what has become of the run's process. That is [`Process::Unknown`] while it works,
    /// because the record does not say what it is doing.
    pub fn process(&self) -> Process {
        match self.end.as_ref().map(|(_, outcome)| outcome) {
            Some(RunOutcome::Failed { .. }) => Process::Failed,
            Some(RunOutcome::Stopped) => Process::Stopped,
            Some(RunOutcome::CaughtUp) => Process::CaughtUp,
            Some(RunOutcome::Finished) => Process::Reports(mz_sink_health::Activity::Finished),
            None if !self.is_alive => Process::Killed,
            None if self.has_heartbeat && self.age >= HEARTBEAT_TIMEOUT => Process::Unresponsive,
            None => Process::Unknown,
        }
    }

    /// Reads the record again once its process has touched it, has ended, or counts as unresponsive.
    pub async fn after_next_heartbeat(self) -> Self {
        let mut run = Self::read(self.path.clone()).unwrap_or(self);
        // The age of a record stays zero if the clock was set back.
        let deadline = tokio::time::Instant::now() + HEARTBEAT_TIMEOUT + HEARTBEAT_POLL;
        while run.has_heartbeat
            && run.process() == Process::Unknown
            && tokio::time::Instant::now() < deadline
        {
            tokio::time::sleep(HEARTBEAT_POLL).await;
            match Self::read(run.path.clone()) {
                Some(next) if next.touched_at == run.touched_at => run = next,
                next => return next.unwrap_or(run),
            }
        }
        run
    }

    /// Returns the path of the pause file of the sink that this run belongs to.
    pub fn pause_file(&self) -> PathBuf {
        self.path.with_file_name(pause_file::NAME)
    }

    /// Reads the last failure of the sink that this run belongs to.
    ///
    /// # Errors
    /// Returns an error if the failure file cannot be read.
    pub fn last_failure(&self) -> Result<Option<LastFailure>, Failure> {
        last_failure::read_file(&self.path.with_extension(failure_file::EXTENSION))
    }
}

/// Gives the last `--once` run the outcome that it would have after a command's comparison with this
/// `result`. This record is all that `status` has for the id of a stopped sink.
pub(crate) fn set_damage(config: &Config, result: &Verification) {
    let Some(mut run) = LastRun::of(config).filter(|run| !run.is_alive) else {
        return;
    };
    let Some((_, outcome)) = &mut run.end else {
        return;
    };
    *outcome = match outcome {
        RunOutcome::CaughtUp if result.is_damaged() => {
            RunOutcome::from(&Failure::failed("different", result.message()))
        }
        RunOutcome::Failed { code, .. } if code == "different" && !result.is_damaged() => {
            RunOutcome::CaughtUp
        }
        _ => return,
    };
    RunRecorder { run, lock: None }.write();
}

/// Records that a command has advanced a stopped sink's checkpoint, which would otherwise look like
/// the work of a worker on another machine.
pub fn record_advance(config: &Config) {
    if let Some(mut run) = LastRun::of(config).filter(|run| !run.is_alive) {
        run.advanced_at = Some(now_ms());
        RunRecorder { run, lock: None }.write();
    }
}

/// Writes the [`LastRun`] record of the current process.
pub struct RunRecorder {
    run: LastRun,
    lock: Option<File>,
}

impl RunRecorder {
    /// Starts the record of a run. `flags` identifies the sink's arguments, for
    /// [`LastRun::with_flags`].
    pub fn start(config: &Config, route: Route, flags: Option<&str>) -> Self {
        Self::restart(LastRun {
            sink_id: config.sink_id.clone(),
            route,
            flags: flags.map(address::digest),
            path: path_of(config),
            places: Some(places_of(config)),
            ..LastRun::default()
        })
    }

    /// Starts the record of another run of the same sink.
    pub fn restart(earlier: LastRun) -> Self {
        let run = LastRun {
            id: crate::random_seed(),
            started_at: now_ms(),
            epoch: None,
            end: None,
            advanced_at: None,
            health: serde_json::Value::Null,
            has_heartbeat: true,
            ..earlier
        };
        let mut recorder = Self { run, lock: None };
        if !recorder.has_other_owner() {
            recorder.write();
        }
        recorder
    }

    /// Updates the route once the component is loaded. The change is stored with the next write.
    pub fn set_route(&mut self, route: &Route) {
        self.run.route.clone_from(route);
    }

    /// Records the epoch that the worker has claimed. This overwrites the run record even if an
    /// earlier process that is still running wrote it.
    pub fn set_epoch(&mut self, epoch: Option<u64>) {
        if self.run.epoch != epoch {
            self.run.epoch = epoch;
            if self.is_current() {
                self.write();
            }
        }
    }

    /// Returns the last epoch that was recorded.
    pub fn epoch(&self) -> Option<u64> {
        self.run.epoch
    }

    /// Shows that the process is not frozen. Must be called at least every second.
    pub fn heartbeat(&self) {
        if let Some(Err(error)) =
            (self.lock.as_ref()).map(|file| file.set_modified(SystemTime::now()))
        {
            tracing::debug!(%error, "the record of this run cannot be touched");
        }
    }

    /// Stores the evidence of the sink's health, unless another run has replaced the record.
    pub fn publish(&mut self, health: serde_json::Value) {
        self.run.health = health;
        if self.stored().is_some_and(|stored| stored.id == self.run.id) {
            self.write();
        }
    }

    /// Reads the sink's record, which may be that of another process.
    pub fn stored(&self) -> Option<LastRun> {
        LastRun::read(self.run.path.clone())
    }

    /// Records how the run ended.
    pub fn end(mut self, outcome: RunOutcome) {
        self.run.end = Some((now_ms(), outcome));
        if self.is_current() && (self.run.epoch.is_some() || !self.has_other_owner()) {
            self.write();
        }
    }

    fn has_other_owner(&self) -> bool {
        self.stored()
            .is_some_and(|stored| stored.is_alive && stored.id != self.run.id)
    }

    /// Returns whether this process may still write the run record. Returns false once `retire` has
    /// deleted the record or a later process has claimed the sink.
    fn is_current(&self) -> bool {
        self.stored().is_some_and(|stored| {
            stored.started_at <= self.run.started_at || stored.epoch <= self.run.epoch
        })
    }

    fn write(&mut self) {
        let bytes = serde_json::to_vec(&self.run).map_err(io::Error::other);
        match bytes.and_then(|bytes| failure_file::write_locked(&self.run.path, &bytes)) {
            Ok(file) => drop(self.lock.replace(file)),
            Err(error) => tracing::debug!(%error, "the record of this run cannot be stored"),
        }
    }
}

impl From<&Failure> for RunOutcome {
    fn from(failure: &Failure) -> Self {
        // Dead letters are a warning of their own in the sink's health.
        if failure.is_undelivered() {
            return Self::CaughtUp;
        }
        Self::Failed {
            code: failure.code().into(),
            message: failure.message().clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_follows_the_worker_that_writes_until_it_is_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.run");
        let stored = || LastRun::read(path.clone()).unwrap();
        let start = |order: u64| {
            let mut recorder = RunRecorder::restart(LastRun {
                path: path.clone(),
                ..LastRun::default()
            });
            recorder.run.started_at += order;
            recorder
        };
        let mut first = start(0);
        first.set_epoch(Some(1));
        start(1).end(RunOutcome::Stopped);
        assert!(stored().is_alive && stored().end.is_none());
        let mut successor = start(2);
        successor.set_epoch(Some(2));
        first.end(RunOutcome::Stopped);
        assert!(stored().epoch == Some(2) && stored().end.is_none());
        std::fs::remove_file(&path).unwrap();
        successor.end(RunOutcome::Stopped);
        assert!(!path.exists());
    }
}
