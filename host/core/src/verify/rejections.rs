//! Decides which differences the dead letters of a view explain.
//!
//! A dead letter stays after its key has been written again, so its key alone explains nothing.
//!
//! | dead letter | explains |
//! | --- | --- |
//! | a put of a row that the view still has | that row is missing, or an older one is in its place unless the sink deletes that |
//! | a delete | an extra row, while the view has none for the key |
//! | one of the category [`Rejections::AWAITS_REPLAY`] | a missing row, whatever its values |
//!
//! Without a key, each explains as many copies of its row as it counts.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::{Form, Known};
use crate::dead_letter::{Entry, KEY_VIOLATION};

/// The rejected changes of one view.
#[derive(Debug)]
pub struct Rejections {
    has_key: bool,
    keys: HashMap<Vec<u8>, Rejected>,
    has_older_rows: AtomicBool,
}

#[derive(Debug, Default)]
struct Rejected {
    /// The values beside the key, and how many copies were to be added.
    puts: Vec<(Vec<u8>, u64)>,
    deletes: u64,
    awaits_replay: bool,
    /// Whether the target can still have an older row, whose values are not known.
    keeps_older_row: bool,
}

impl Rejections {
    /// For a caller that knows that a key has not been written since its key violation.
    pub const AWAITS_REPLAY: &str = "mz:awaits-replay";

    /// Collects the dead letters of the view that `form` describes.
    pub fn new<'a>(form: &Form, entries: impl IntoIterator<Item = &'a Entry>) -> Self {
        let mut keys: HashMap<_, Rejected> = HashMap::new();
        for entry in entries {
            let (Some(texts), count) = (&entry.text, entry.change.count) else {
                continue;
            };
            if entry.change.op == "put" {
                if let Some(row) = form.row_of(texts) {
                    let rejected = keys.entry(row.key).or_default();
                    rejected.puts.push((row.rest, count));
                    rejected.keeps_older_row |=
                        !form.deletes_rejected || is_of_host(&entry.category);
                }
            // The host's letter for a duplicate key is a delete too, but that one is delivered.
            } else if entry.category != "key-violation"
                && let Some(key) = form.key_of(texts)
            {
                let rejected = keys.entry(key).or_default();
                rejected.deletes = rejected.deletes.saturating_add(count);
                rejected.awaits_replay |= entry.category == Self::AWAITS_REPLAY;
            }
        }
        let has_key = form.has_key();
        Self {
            has_key,
            keys,
            has_older_rows: AtomicBool::new(false),
        }
    }

    /// Whether a comparison has excused a row of the target whose values nothing records.
    pub fn has_older_rows(&self) -> bool {
        self.has_older_rows.load(Relaxed)
    }

    /// Whether the target differs for this key only as its dead letters say.
    pub(super) fn explain(&self, key: &[u8], known: &Known) -> bool {
        let Some(rejected) = self.keys.get(key) else {
            return false;
        };
        let puts = rejected.puts.iter().filter(|(rest, _)| known.had(rest));
        let puts = puts.fold(0, |sum: u64, (_, count)| sum.saturating_add(*count));
        if self.has_key && rejected.awaits_replay && known.found == 0 {
            return true;
        }
        if self.has_key {
            let is_foreign = known.wrong.is_some() && !rejected.keeps_older_row;
            let is_explained = known.found <= 1
                && (puts > 0 && !is_foreign || rejected.deletes > 0 && known.least == 0);
            if is_explained && known.wrong.is_some() {
                self.has_older_rows.store(true, Relaxed);
            }
            return is_explained;
        }
        known.least.saturating_sub(known.found) <= puts
            && known.found.saturating_sub(known.most) <= rejected.deletes
    }
}

/// Whether the host wrote this dead letter, as for a skipped batch, so that the sink deleted nothing.
fn is_of_host(category: &str) -> bool {
    let prefixes = ["sink-", "mz-", "mz:"];
    category == KEY_VIOLATION || prefixes.iter().any(|it| category.starts_with(it))
}
