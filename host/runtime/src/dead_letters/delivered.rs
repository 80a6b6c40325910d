//! Finds the dead letters that are no longer open, because a later change has delivered their key or
//! has a dead letter of its own. They stay in their store, but no longer count against the sink's health.
//!
//! The worker records such changes in a file in the sink's state folder. A snapshot settles every row
//! that it does not reject again, and so does a comparison that finds a whole view in the target. A
//! delivery that is missed or lost only leaves an alert firing.

mod file;
pub(super) mod open;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::PathBuf;

use mz_sink_config::Config;
use mz_sink_core::dead_letter::{Entry, RESEND};
use mz_sink_core::delivery::POSSIBLE_LEFTOVER;
use mz_sink_core::types::{Frontier, Timestamp};

use crate::state::failure_file;
use file::{Deliveries, VIEW_PREFIX};

pub(super) fn path(config: &Config) -> PathBuf {
    failure_file::path(config).with_extension(failure_file::DELIVERED_EXTENSION)
}

fn read(config: &Config) -> Deliveries {
    Deliveries::read(&path(config), |_| true)
}

fn is_delivered(deliveries: &Deliveries, entry: &Entry) -> bool {
    let of_view = deliveries.get(&format!("{VIEW_PREFIX}{}", entry.view));
    ![POSSIBLE_LEFTOVER, RESEND].contains(&entry.category.as_str())
        && !entry.is_withheld()
        && !entry.is_own_key()
        && !entry.version
        && deliveries.get(&entry.key).max(of_view) > Some(entry.change.time)
}

/// Records that the target had every row of `view` below `frontier`. Does blocking I/O.
pub(crate) fn record_complete_view(config: &Config, view: &str, frontier: Frontier) {
    let mut deliveries = read(config);
    deliveries.insert(&format!("{VIEW_PREFIX}{view}"), frontier);
    file::write(&path(config), deliveries.iter());
}

/// The deliveries that a replay has taken out of each file.
#[derive(Default)]
pub(super) struct Reopened(Vec<(PathBuf, BTreeMap<String, Timestamp>)>);

impl Reopened {
    /// Opens the dead letters `entries` again. Does blocking I/O.
    pub(super) fn new(config: &Config, entries: &[Entry]) -> Self {
        let mut reopened = Self::default();
        // The worker may reach Materialize at another address than this command.
        for path in failure_file::of_all_copies(config, failure_file::DELIVERED_EXTENSION) {
            let mut deliveries = Deliveries::read(&path, |_| true);
            let take = |entry: &Entry| {
                deliveries
                    .remove(&entry.key)
                    .map(|time| (entry.key.clone(), time))
            };
            let removed = BTreeMap::from_iter(entries.iter().filter_map(take));
            if !removed.is_empty() {
                file::write(&path, deliveries.iter());
                reopened.0.push((path, removed));
            }
        }
        reopened
    }

    /// Closes the dead letters again whose key `is_untouched` at the receiver. Does blocking I/O.
    pub(super) fn restore(self, is_untouched: impl Fn(&str) -> bool) {
        for (path, mut removed) in self.0 {
            removed.retain(|key, _| is_untouched(key));
            if !removed.is_empty() {
                let current = Deliveries::read(&path, |_| true);
                removed.retain(|key, _| current.get(key).is_none());
                file::write(&path, current.iter().chain(removed));
            }
        }
    }
}

/// Whether the sink omits some changes. A later change may then count as delivered, although the
/// receiver has nothing in place of the rejected one.
fn omits_changes(config: &Config) -> bool {
    !config.sink["when"].is_null() || config.sink["deletes"] == "ignore"
}

/// The dead letters of a sink that a later change has superseded.
pub struct Delivered {
    /// `None` if no change supersedes a dead letter.
    path: Option<PathBuf>,
    deliveries: OnceCell<Deliveries>,
}

impl Delivered {
    /// Reads nothing until the first call of [`Self::contains`].
    pub fn new(config: &Config) -> Self {
        Self {
            path: (!omits_changes(config)).then(|| path(config)),
            deliveries: OnceCell::new(),
        }
    }

    /// Returns whether a later change has superseded `entry`. Does blocking I/O.
    pub fn contains(&self, entry: &Entry) -> bool {
        let Some(path) = &self.path else {
            return false;
        };
        let deliveries = self
            .deliveries
            .get_or_init(|| Deliveries::read(path, |_| true));
        is_delivered(deliveries, entry)
    }
}
