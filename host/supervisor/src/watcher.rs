//! Notices that the directory may have changed.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mz_sink_config::tenants::Listing;
use notify::{EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use tokio::sync::Notify;

use crate::debounce::SETTLE;

/// How often the directory is read in any case. Some file systems do not report changes.
const RESCAN: Duration = Duration::from_secs(10);

/// The polling interval when no file watcher could be started.
const RESCAN_WITHOUT_REPORTS: Duration = Duration::from_secs(1);

/// Watches a directory.
pub struct DirectoryWatcher {
    directory: PathBuf,
    changed: Arc<Notify>,
    watcher: Option<RecommendedWatcher>,
    /// The folders that are watched. Not recursively, because tenants could create any number.
    folders: BTreeSet<PathBuf>,
    /// Whether the log says that changes are not reported.
    has_warned: bool,
}

impl DirectoryWatcher {
    /// Watches a directory that exists.
    pub fn new(directory: &Path) -> Self {
        let mut watch = Self {
            directory: directory.to_owned(),
            changed: Arc::new(Notify::new()),
            watcher: None,
            folders: BTreeSet::new(),
            has_warned: false,
        };
        watch.restart();
        watch
    }

    /// Watches again, because the directory was gone for a while.
    pub fn restart(&mut self) {
        self.folders.clear();
        self.watcher = match self.start() {
            Ok(watcher) => {
                self.has_warned = false;
                Some(watcher)
            }
            Err(error) => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    tracing::warn!(
                        "cannot watch the directory for changes ({error}), so it is polled every \
                         second"
                    );
                }
                None
            }
        };
    }

    fn start(&self) -> notify::Result<RecommendedWatcher> {
        let changed = self.changed.clone();
        let mut watcher =
            notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
                // Ignore access events, which this program's own reads cause.
                if !matches!(event, Ok(event) if matches!(event.kind, EventKind::Access(_))) {
                    changed.notify_one();
                }
            })?;
        watcher.watch(&self.directory, RecursiveMode::NonRecursive)?;
        Ok(watcher)
    }

    /// Watches the folders of all files that were read, and no others.
    pub fn track(&mut self, listing: &Listing) {
        let Some(watcher) = &mut self.watcher else {
            return;
        };
        let of_files = listing.files.iter().filter_map(|file| file.parent());
        let mut folders: BTreeSet<_> = of_files.map(Path::to_owned).collect();
        folders.extend(["tenants", "sinks"].map(|name| self.directory.join(name)));
        // A folder and a link to it have one watch, which must not end with the link.
        let mut folders: BTreeSet<_> = folders
            .into_iter()
            .filter_map(|folder| std::fs::canonicalize(folder).ok())
            .collect();
        if let Ok(directory) = std::fs::canonicalize(&self.directory) {
            folders.remove(&directory);
        }
        for gone in self.folders.difference(&folders) {
            // This fails if the folder no longer exists.
            let _ = watcher.unwatch(gone);
        }
        // A folder that cannot be watched is still rescanned periodically, which retries the watch.
        folders.retain(|folder| {
            self.folders.contains(folder)
                || watcher.watch(folder, RecursiveMode::NonRecursive).is_ok()
        });
        self.folders = folders;
    }

    /// Waits until the directory should be read again.
    pub async fn changed(&self) {
        let rescan = match self.watcher {
            Some(_) => RESCAN,
            None => RESCAN_WITHOUT_REPORTS,
        };
        // Both a notification and the timeout trigger a read, but only a change needs to settle.
        if tokio::time::timeout(rescan, self.changed.notified())
            .await
            .is_ok()
        {
            tokio::time::sleep(SETTLE).await;
        }
    }
}
