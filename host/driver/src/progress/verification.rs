//! The state that a worker shares with the task that verifies its target.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mz_sink_compare::verification::Verification;
use mz_sink_core::catalog::ResolvedObject;
use mz_sink_health::Activity;
use tokio::sync::{RwLockReadGuard, RwLockWriteGuard};

use super::{Progress, lock};

/// The file with the last comparison's result, which a command in another process can replace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ResultFile {
    path: PathBuf,
    /// The inode and the modification time when the file was last seen, or `None` if it was missing.
    version: Option<(u64, i64, i64)>,
}

impl ResultFile {
    fn at(path: &Path) -> Self {
        let metadata = fs::metadata(path).ok();
        Self {
            path: path.to_owned(),
            version: metadata.map(|file| (file.ino(), file.mtime(), file.mtime_nsec())),
        }
    }

    fn read(&self) -> Option<Verification> {
        serde_json::from_slice(&fs::read(&self.path).ok()?).ok()
    }
}

/// Coordination between a worker and its verification task.
impl Progress {
    /// Returns the result of the last comparison of the target with its views, if there is one.
    pub fn verification(&self) -> Option<Arc<Verification>> {
        self.reload_verification();
        lock(&self.state).verification.clone()
    }

    /// Makes [`Self::verification`] return each result that is stored at `path` from now on.
    pub fn follow_verification(&self, path: &Path) {
        self.reload_verification();
        let file = ResultFile::at(path);
        lock(&self.state).verification_file = Some(file);
    }

    fn reload_verification(&self) {
        let Some(known) = lock(&self.state).verification_file.clone() else {
            return;
        };
        let current = ResultFile::at(&known.path);
        if current == known {
            return;
        }
        let result = current.read();
        let mut state = lock(&self.state);
        // Another thread may have loaded a later result meanwhile.
        if state.verification_file == Some(known) {
            state.verification = result.map(Arc::new);
            state.verification_file = Some(current);
        }
    }

    /// Records the result of the last comparison.
    pub fn set_verification(&self, last: Option<Verification>) {
        lock(&self.state).verification = last.map(Arc::new);
    }

    /// Adopts a previous worker's comparison result. Does nothing if there is a result already, or
    /// if verification is disabled and the result shows no damage.
    pub fn inherit_verification(&self, earlier: Verification) {
        let mut state = lock(&self.state);
        if !state.is_verification_disabled || earlier.is_damaged() {
            state.verification.get_or_insert_with(|| Arc::new(earlier));
        }
    }

    /// Enables or disables regular verification. Disabling it clears the last result, which would never be
    /// refreshed, unless it shows damage.
    pub fn enable_verification(&self, is_enabled: bool) {
        let mut state = lock(&self.state);
        state.is_verification_disabled = !is_enabled;
        (state.verification).take_if(|last| !is_enabled && !last.is_damaged());
        state.subscribed_objects.clear();
    }

    /// Returns the objects that the worker last subscribed to.
    pub fn subscribed_objects(&self) -> Vec<ResolvedObject> {
        lock(&self.state).subscribed_objects.clone()
    }

    pub(crate) fn set_subscribed_objects(&self, objects: &[ResolvedObject]) {
        lock(&self.state).subscribed_objects = objects.to_vec();
    }

    /// Whether the worker owns the sink and is streaming changes, with no snapshot in progress and
    /// no current failure.
    pub fn is_running(&self) -> bool {
        let state = lock(&self.state);
        state.activity() == Activity::Running && state.failures == 0
    }

    /// Waits until no batch is being written, and blocks further batches until the returned guard
    /// is dropped.
    pub async fn between_batches(&self) -> RwLockWriteGuard<'_, ()> {
        self.writes.write().await
    }

    /// Waits until no repair is running, and blocks further repairs until the returned guard is
    /// dropped.
    pub async fn between_repairs(&self) -> RwLockReadGuard<'_, ()> {
        self.writes.read().await
    }
}
