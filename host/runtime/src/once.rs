//! Lets a run wait for an earlier `run --once` of its sink on this machine.
//!
//! The earlier run locks a file, and writes a counter to it while it makes progress. This only
//! saves repeated work: a run that does not wait fences the other one, as it would from another
//! machine.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use mz_sink_config::Config;
use mz_sink_driver::Progress;
use mz_sink_sandbox::{RequestOutcome, Usage};
use tokio::time::Instant;

use crate::{Worker, random_seed, state};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a waiting run waits for the next heartbeat before it takes over.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a run may wait for Materialize or for one call of its sink, and still count as
/// progressing.
const QUIET_LIMIT: Duration = Duration::from_secs(5 * 60);

/// The limit that applies instead of [`QUIET_LIMIT`] while the run is retrying an error.
const FAILING_LIMIT: Duration = Duration::from_secs(20);

type Counters = (Arc<Progress>, Arc<Usage>);

/// A lock that makes later runs of the same sink wait until it is dropped.
pub struct OnceGuard {
    path: PathBuf,
    file: Arc<File>,
    workers: mpsc::Sender<Counters>,
}

impl OnceGuard {
    /// Waits for an earlier `run --once` of this sink to finish. Returns a guard if `is_once` is
    /// set, so that later runs wait for this one.
    pub async fn acquire(config: &Config, is_once: bool) -> Option<Self> {
        let path = state::once_file(config);
        let acquired = Self::acquire_at(path, is_once, HEARTBEAT_TIMEOUT).await;
        acquired.unwrap_or_else(|error| {
            tracing::debug!(%error, "runs of this sink cannot wait for each other");
            None
        })
    }

    async fn acquire_at(
        path: PathBuf,
        is_once: bool,
        timeout: Duration,
    ) -> io::Result<Option<Self>> {
        let mut last: Option<(Vec<u8>, Instant)> = None;
        loop {
            if !is_once && !path.exists() {
                return Ok(None);
            }
            let mut options = OpenOptions::new();
            let file = options
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o600)
                .open(&path)?;
            match file.try_lock() {
                // The previous holder deleted the file after we opened it, so open it again.
                Ok(()) if !is_at(&file, &path) => continue,
                Ok(()) => {
                    let guard = Self::start(path, file)?;
                    return Ok(is_once.then_some(guard));
                }
                Err(TryLockError::WouldBlock) => {}
                Err(TryLockError::Error(error)) => return Err(error),
            }
            let heartbeat = fs::read(&path).unwrap_or_default();
            match &last {
                None => {
                    tracing::info!("waiting for an earlier `run --once` of this sink to finish")
                }
                Some((earlier, _)) if *earlier != heartbeat => {}
                Some((_, since)) if since.elapsed() < timeout => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    continue;
                }
                Some(_) => {
                    tracing::warn!("the earlier `run --once` makes no progress; taking over");
                    // Delete the stalled run's file, so that later runs wait for this run instead.
                    if is_at(&file, &path) {
                        fs::remove_file(&path)?;
                    }
                }
            }
            last = Some((heartbeat, Instant::now()));
        }
    }

    fn start(path: PathBuf, file: File) -> io::Result<Self> {
        let file = Arc::new(file);
        let (workers, inbox) = mpsc::channel();
        let heartbeat_file = file.clone();
        // The heartbeat needs a dedicated thread, because compiling a component blocks the
        // runtime's threads.
        let thread = std::thread::Builder::new().name("once".into());
        thread.spawn(move || write_heartbeats(&heartbeat_file, &inbox))?;
        Ok(Self {
            path,
            file,
            workers,
        })
    }

    /// Makes the heartbeat stop when `worker` stops making progress.
    pub fn watch(&self, worker: &Worker) {
        drop(self.workers.send((worker.progress(), worker.usage())));
    }
}

impl Drop for OnceGuard {
    fn drop(&mut self) {
        if is_at(&self.file, &self.path) {
            drop(fs::remove_file(&self.path));
        }
        drop(self.file.unlock());
    }
}

fn is_at(file: &File, path: &Path) -> bool {
    let inodes = file
        .metadata()
        .and_then(|metadata| Ok((metadata.ino(), path.metadata()?.ino())));
    inodes.is_ok_and(|(open, named)| open == named)
}

fn write_heartbeats(file: &File, workers: &mpsc::Receiver<Counters>) {
    let mut worker = None::<Counters>;
    let mut counter = random_seed();
    let mut done = [0; 4];
    let mut since = std::time::Instant::now();
    loop {
        let mut limit = QUIET_LIMIT;
        if let Some((progress, usage)) = &worker {
            let now = progress.snapshot();
            let pulled = progress.loading().map_or(0, |loading| loading.rows);
            let accepted = usage.traffic.requests(RequestOutcome::Accepted);
            // Rows read do not count as progress during failures, because a run that cannot write
            // keeps reading.
            let read = if now.failures == 0 {
                now.rows_read
            } else {
                done[3]
            };
            let counts = [now.batches, pulled, accepted, read];
            if std::mem::replace(&mut done, counts) != counts {
                since = std::time::Instant::now();
            }
            if now.failures > 0 {
                limit = FAILING_LIMIT;
            }
        }
        if since.elapsed() < limit {
            counter = counter.wrapping_add(1);
            drop(file.write_all_at(&counter.to_be_bytes(), 0));
        }
        match workers.recv_timeout(HEARTBEAT_INTERVAL) {
            Ok(next) => worker = Some(next),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn a_run_takes_over_from_a_frozen_one_and_later_runs_wait_for_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("s.once");
        let frozen = File::create(&path).unwrap();
        frozen.lock().unwrap();
        let acquire = |timeout| OnceGuard::acquire_at(path.clone(), true, timeout);
        let second = acquire(Duration::ZERO).await.unwrap().unwrap();
        let mut third = std::pin::pin!(acquire(Duration::MAX));
        assert!(
            tokio::time::timeout(3 * POLL_INTERVAL, &mut third)
                .await
                .is_err()
        );
        drop(second);
        drop(third.await.unwrap().unwrap());
        assert!(!path.exists());
    }
}
