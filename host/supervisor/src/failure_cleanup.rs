//! Deletes the last failure of a sink that no longer exists. It can quote a row, which a later sink or
//! tenant of the same name must not see.

use std::collections::BTreeSet;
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
            let folder = self.state_dir.join(&name.tenant).join(&name.sink);
            if let Err(error) = last_failure::remove_served(&folder) {
                tracing::warn!("{error}");
            }
            has_worker(name)
        });
    }
}
