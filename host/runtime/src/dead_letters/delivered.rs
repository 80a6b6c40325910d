//! Finds the dead letters that are no longer open, because a later change has delivered their key or
//! has a dead letter of its own. They stay in their store, but no longer count against the sink's health.
//!
//! The worker records such changes in a file in the sink's state folder. A snapshot settles every row
//! that it does not reject again, and so does a comparison that finds a whole view in the target. A
//! delivery that is missed or lost only leaves an alert firing.

pub(super) mod open;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use mz_sink_config::Config;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::delivery::POSSIBLE_LEFTOVER;
use mz_sink_core::types::{Frontier, Timestamp};
use serde_json::json;

use crate::state::failure_file;

/// The timestamp below which the dead letters of a row are closed, by its correlation key. A key that begins
/// with [`VIEW_PREFIX`] has the frontier below which the target had every row of that view.
type Deliveries = BTreeMap<String, Timestamp>;

const VIEW_PREFIX: &str = "view:";

/// Begins the key of the earliest time at which an uncommitted snapshot of a view was taken, if that is
/// before the committed frontier, as for a scheduled view. The next attempt may skip the rows that it rejected.
const SNAPSHOT_PREFIX: &str = "snapshot:";

pub(super) fn path(config: &Config) -> PathBuf {
    failure_file::path(config).with_extension(failure_file::DELIVERED_EXTENSION)
}

fn read(config: &Config) -> Deliveries {
    read_file(&path(config))
}

fn read_file(path: &Path) -> Deliveries {
    parse(&std::fs::read(path).unwrap_or_default())
}

/// Limits the comparison of a view to the time of its uncommitted snapshot, which can still reject
/// rows that the comparison has found.
fn parse(bytes: &[u8]) -> Deliveries {
    let mut deliveries: Deliveries = serde_json::from_slice(bytes).unwrap_or_default();
    for (key, taken) in deliveries.clone() {
        if let Some(view) = key.strip_prefix(SNAPSHOT_PREFIX)
            && let Some(frontier) = deliveries.get_mut(&format!("{VIEW_PREFIX}{view}"))
        {
            *frontier = taken.min(*frontier);
        }
    }
    deliveries
}

fn is_delivered(deliveries: &Deliveries, entry: &Entry) -> bool {
    let of_view = deliveries.get(&format!("{VIEW_PREFIX}{}", entry.view));
    entry.category != POSSIBLE_LEFTOVER
        && !entry.is_withheld()
        && deliveries.get(&entry.key).max(of_view) > Some(&entry.change.time)
}

fn write(config: &Config, deliveries: &Deliveries) {
    write_file(&path(config), deliveries);
}

fn write_file(path: &Path, deliveries: &Deliveries) {
    if let Err(error) = failure_file::write(path, json!(deliveries).to_string().as_bytes()) {
        tracing::debug!(%error, "the delivered rows of dead letters cannot be recorded");
    }
}

/// Records that the target had every row of `view` below `frontier`. Does blocking I/O.
pub(crate) fn record_complete_view(config: &Config, view: &str, frontier: Frontier) {
    let mut deliveries = read(config);
    deliveries.insert(format!("{VIEW_PREFIX}{view}"), frontier);
    write(config, &deliveries);
}

/// The deliveries that a replay has taken out of each file.
#[derive(Default)]
pub(super) struct Reopened(Vec<(PathBuf, Deliveries)>);

impl Reopened {
    /// Opens the dead letters `entries` again. Does blocking I/O.
    pub(super) fn new(config: &Config, entries: &[Entry]) -> Self {
        let mut reopened = Self::default();
        // The worker may reach Materialize at another address than this command.
        for path in failure_file::of_all_copies(config, failure_file::DELIVERED_EXTENSION) {
            let mut deliveries = read_file(&path);
            let keys = entries.iter().map(|entry| &entry.key);
            let removed =
                Deliveries::from_iter(keys.filter_map(|key| deliveries.remove_entry(key)));
            if !removed.is_empty() {
                write_file(&path, &deliveries);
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
                removed.extend(read_file(&path));
                write_file(&path, &removed);
            }
        }
    }
}

/// Whether the sink omits some changes. A later change may then count as delivered, although the
/// receiver has nothing in place of the rejected one.
fn omits_changes(config: &Config) -> bool {
    !config.sink["when"].is_null() || config.sink["deletes"] == "ignore"
}

/// Forgets what comparisons have found from `time` on. After the import of an older checkpoint, such
/// changes are written again and can be rejected this time.
fn rewind(deliveries: &mut Deliveries, time: Timestamp) {
    for (key, frontier) in deliveries {
        if key.starts_with(VIEW_PREFIX) {
            *frontier = time.min(*frontier);
        }
    }
}

/// Returns for each of a sink's dead letters whether a later change has superseded it. Does blocking
/// I/O.
pub fn delivered_since(config: &Config, entries: &[Entry]) -> Vec<bool> {
    if entries.is_empty() || omits_changes(config) {
        return vec![false; entries.len()];
    }
    let deliveries = read(config);
    let flags = entries.iter().map(|entry| is_delivered(&deliveries, entry));
    flags.collect()
}

/// Returns how many of a sink's dead letters have rows that were not delivered since. Does blocking
/// I/O.
pub fn undelivered(config: &Config, entries: &[Entry]) -> usize {
    let flags = delivered_since(config, entries).into_iter();
    flags.filter(|is_delivered| !is_delivered).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_uncommitted_snapshot_limits_only_a_later_comparison_of_its_view() {
        let stored = json!({
            "snapshot:a": 5, "view:a": 6, "snapshot:b": 5, "view:b": 4, "view:c": 9, "row": 7,
        });
        let mut expected = stored.clone();
        expected["view:a"] = json!(5);
        assert_eq!(json!(parse(stored.to_string().as_bytes())), expected);
    }
}
