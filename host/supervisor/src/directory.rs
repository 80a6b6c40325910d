//! A configuration directory as the source of the desired state.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mz_sink_config::tenants::{self, Listing, Serve};
use mz_sink_runtime::Failure;
use tokio::sync::Notify;

use crate::env;
use crate::source::{DesiredStateSource, WritableDirectory};
use crate::watcher::DirectoryWatcher;

/// Reads a configuration directory once. See [`DesiredStateSource::read`].
pub fn read_directory(path: &Path, running: Option<&Serve>) -> Result<Listing, Failure> {
    tenants::read(path, running, env).map_err(Failure::from)
}

/// Watches a directory with `tenants/`, `sinks/` and an optional `serve.toml`.
pub struct DirectorySource {
    path: PathBuf,
    /// Started after the first successful read.
    watcher: Option<DirectoryWatcher>,
    reload: Arc<Notify>,
    is_unreadable: bool,
}

impl DirectorySource {
    /// Creates the source without accessing the directory. If the directory cannot be read at first,
    /// [`supervise`](crate::supervise) returns that error.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            watcher: None,
            reload: Arc::default(),
            is_unreadable: false,
        }
    }

    /// Returns a handle whose `notify_one` forces a new read.
    pub fn reload_trigger(&self) -> Arc<Notify> {
        self.reload.clone()
    }
}

impl fmt::Display for DirectorySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(f)
    }
}

impl DesiredStateSource for DirectorySource {
    async fn read(&mut self, running: Option<&Serve>) -> Result<Listing, Failure> {
        let path = self.path.clone();
        let running = running.cloned();
        // A network file system may block the thread.
        let listing = tokio::task::spawn_blocking(move || read_directory(&path, running.as_ref()))
            .await
            .unwrap_or_else(|error| Err(Failure::failed("runtime", error.to_string())))
            .inspect_err(|_| self.is_unreadable = true)?;
        let watcher = self
            .watcher
            .get_or_insert_with(|| DirectoryWatcher::new(&self.path));
        if std::mem::take(&mut self.is_unreadable) {
            tracing::info!("the directory is readable again");
            watcher.restart();
        }
        watcher.track(&listing);
        Ok(listing)
    }

    fn writable(&self) -> Option<WritableDirectory> {
        Some(WritableDirectory {
            path: self.path.clone(),
            reload: self.reload.clone(),
        })
    }

    async fn changed(&mut self) {
        let Some(watcher) = &self.watcher else { return };
        tokio::select! {
            () = watcher.changed() => {}
            () = self.reload.notified() => {}
        }
    }
}
