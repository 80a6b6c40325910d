//! Decides which differences the dead letters of a view explain.
//!
//! A dead letter remains stored after its key has been written again, so a matching key alone does
//! not explain a difference.
//!
//! | dead letter | explains |
//! | --- | --- |
//! | a put of a row that the view still has | a missing row, or an older row if the sink keeps it |
//! | such a put with the category `awaits-record` | only a missing row, so that a repair fills a new record |
//! | a delete | an extra row, while the view has none for the key |
//! | any with the category [`Rejections::AWAITS_REPLAY`] | a missing row, whatever its values |
//!
//! Under the diff envelope, a dead letter explains as many copies of its row as its count says.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use mz_sink_core::dead_letter::{Entry, KEY_VIOLATION};
use mz_sink_core::delivery::AWAITS_RECORD;

use super::KeyComparison;
use crate::Form;
use crate::differences::digest;

/// The rejected changes of one view.
#[derive(Debug)]
pub struct Rejections {
    has_key: bool,
    keys: HashMap<Vec<u8>, Rejected>,
    has_older_rows: AtomicBool,
}

#[derive(Debug, Default)]
struct Rejected {
    /// The digest of the non-key values and the multiplicity of each rejected put.
    puts: Vec<(u64, u64)>,
    deletes: u64,
    awaits_replay: bool,
    /// Whether the target can still have an older row, whose values are not known.
    keeps_older_row: bool,
}

impl Rejections {
    /// A dead-letter category that explains a missing target row, whatever the row's values.
    /// Callers assign it to a key violation if they know that the key has not been written since
    /// the violation.
    pub const AWAITS_REPLAY: &str = "mz:awaits-replay";

    /// Collects the dead letters of the view that `form` describes.
    pub fn new<'a>(form: &Form, entries: impl IntoIterator<Item = &'a Entry>) -> Self {
        let mut rejections = Self {
            has_key: form.has_key(),
            keys: HashMap::new(),
            has_older_rows: AtomicBool::new(false),
        };
        for entry in entries {
            rejections.add(form, entry);
        }
        rejections
    }

    /// Adds a further dead letter of that view.
    pub fn add(&mut self, form: &Form, entry: &Entry) {
        let Some(texts) = &entry.text else {
            return;
        };
        let count = entry.change.count;
        if entry.change.op == "put" {
            if let Some(row) = form.row_of(texts) {
                let rejected = self.keys.entry(row.key).or_default();
                rejected.puts.push((digest(&row.rest), count));
                rejected.keeps_older_row |= entry.category != AWAITS_RECORD
                    && (!form.deletes_rejected || is_host_category(&entry.category));
            }
        // Skip key violations. Their dead letters are stored as deletes, but the sink did
        // receive those deletes, so they cannot explain an extra row in the target.
        } else if entry.category != KEY_VIOLATION
            && let Some(key) = form.key_of(texts)
        {
            let rejected = self.keys.entry(key).or_default();
            rejected.deletes = rejected.deletes.saturating_add(count);
            rejected.awaits_replay |= entry.category == Self::AWAITS_REPLAY;
        }
    }

    /// Returns whether a comparison accepted an outdated target row without checking its values.
    /// The target keeps such a row when a newer change to its key is rejected.
    pub fn has_older_rows(&self) -> bool {
        self.has_older_rows.load(Relaxed)
    }

    /// Returns whether the dead letters of this key fully explain how the target differs.
    pub(super) fn explain(&self, key: &[u8], state: &KeyComparison) -> bool {
        let Some(rejected) = self.keys.get(key) else {
            return false;
        };
        let versions = state.latest.iter().chain(&state.earlier);
        let digests = HashSet::<u64>::from_iter(versions.map(|rest| digest(rest)));
        let puts = rejected
            .puts
            .iter()
            .filter(|(rest, _)| digests.contains(rest));
        let puts = puts.fold(0, |sum: u64, (_, count)| sum.saturating_add(*count));
        if self.has_key && rejected.awaits_replay && state.found == 0 {
            return true;
        }
        if self.has_key {
            let is_foreign = state.wrong.is_some() && !rejected.keeps_older_row;
            let is_explained = state.found <= 1
                && (puts > 0 && !is_foreign || rejected.deletes > 0 && state.min_count == 0);
            if is_explained && state.wrong.is_some() {
                self.has_older_rows.store(true, Relaxed);
            }
            return is_explained;
        }
        state.min_count.saturating_sub(state.found) <= puts
            && state.found.saturating_sub(state.max_count) <= rejected.deletes
    }
}

/// Returns whether `category` means that the host, not the sink, rejected a row, for example by
/// skipping a batch. In that case the sink has not deleted the key's older row.
fn is_host_category(category: &str) -> bool {
    let prefixes = ["sink-", "mz-", "mz:"];
    category == KEY_VIOLATION || prefixes.iter().any(|prefix| category.starts_with(prefix))
}
