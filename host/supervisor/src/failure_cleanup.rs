//! Deletes the last failure of a sink that no longer exists. It can quote a row, which a later sink or
//! tenant of the same name must not see.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mz_sink_config::tenants::{Listing, SinkName};
use mz_sink_runtime::last_failure;

pub(crate) struct FailureCleanup {
    state_dir: PathBuf,
    /// The sinks that may have a stored failure.
    sinks: BTreeSet<SinkName>,
}

fn names_in(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let folders = entries.filter(|entry| entry.path().is_dir());
    folders
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect()
}

pub(crate) fn folder_of(state_dir: &Path, name: &SinkName) -> PathBuf {
    state_dir.join(&name.tenant).join(&name.sink)
}

/// Whether one of the `others` has the folder of `name`, as on a file system that ignores case.
fn is_shared<'a>(
    state_dir: &Path,
    name: &SinkName,
    others: impl Iterator<Item = &'a SinkName>,
) -> bool {
    let inode = |name| Some(folder_of(state_dir, name).metadata().ok()?.ino());
    others
        .filter(|other| *other != name && other.sink.eq_ignore_ascii_case(&name.sink))
        .any(|other| inode(other).is_some() && inode(other) == inode(name))
}

impl FailureCleanup {
    /// Starts with the folders in `state_dir`, because sinks can be removed while no process runs.
    pub(crate) fn new(state_dir: &Path) -> Self {
        let mut sinks = BTreeSet::new();
        for tenant in names_in(state_dir) {
            for sink in names_in(&state_dir.join(&tenant)) {
                sinks.insert(SinkName {
                    tenant: tenant.clone(),
                    sink,
                });
            }
        }
        Self {
            state_dir: state_dir.into(),
            sinks,
        }
    }

    /// A sink for which `has_worker` is true can still store a failure, so it is checked again later.
    pub(crate) fn update(&mut self, listing: &Listing, has_worker: impl Fn(&SinkName) -> bool) {
        let tenants = listing.grants();
        let exists = |name: &SinkName| {
            tenants.contains_key(&name.tenant)
                && (listing.sinks.contains_key(name) || listing.unread.contains(&name.tenant))
        };
        self.sinks
            .extend(listing.sinks.keys().filter(|name| exists(name)).cloned());
        self.sinks.retain(|name| {
            if exists(name) {
                return true;
            }
            let folder = folder_of(&self.state_dir, name);
            if is_shared(&self.state_dir, name, listing.sinks.keys()) {
                return false;
            }
            if let Err(error) = last_failure::remove_served(&folder) {
                tracing::warn!("{error}");
            }
            has_worker(name)
        });
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn names_that_differ_in_case_share_a_folder_only_if_the_file_system_says_so() {
        let state = tempfile::tempdir().unwrap();
        let name = |tenant: &str, sink: &str| SinkName {
            tenant: tenant.into(),
            sink: sink.into(),
        };
        let old = name("acme", "orders");
        let new = name("acme", "Orders");
        let unrelated = name("other", "Orders");
        for name in [&old, &unrelated] {
            std::fs::create_dir_all(folder_of(state.path(), name)).unwrap();
        }
        // The link imitates a file system that ignores case. On a real one, it exists already.
        let _ = std::os::unix::fs::symlink("orders", folder_of(state.path(), &new));
        assert!(is_shared(state.path(), &old, [&new].into_iter()));
        assert!(!is_shared(
            state.path(),
            &old,
            [&old, &unrelated].into_iter()
        ));
    }
}
