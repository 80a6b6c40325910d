//! Filters the subscription of a small replay, so that it reads only the rows of the replayed keys.

use super::{ViewReplay, kept};
use crate::duplicates::is_exact;
use crate::slice::Relation;
use crate::statements;

/// The maximum number of keys that a filter lists as SQL literals.
const MAX_KEYS: usize = 100;

/// The maximum size of the filter, which is far below the server's statement limit of 1,000,000
/// bytes.
const MAX_FILTER_BYTES: usize = 256 << 10;

/// Methods for reading only the replayed keys. Internal to the host.
#[doc(hidden)]
impl ViewReplay {
    /// Restricts `relation` to the keys of the replay. Returns `None` if there are too many keys,
    /// or if a literal might fail to match its row, because the replay would then delete that row.
    pub fn select_keys(&self, mut relation: Relation) -> Option<Relation> {
        let view = &self.view;
        let has_exact_key = view.key.iter().all(|at| is_exact(&view.columns[*at].ty));
        if !has_exact_key || self.entries.len() > MAX_KEYS {
            return None;
        }
        let keys = self.entries.iter().map(|entry| kept::key(view, entry));
        let filter = statements::has_key(&view.key_names(), &keys.collect::<Option<Vec<_>>>()?);
        relation.filter = Some(format!("({filter})"));
        (filter.len() <= MAX_FILTER_BYTES).then_some(relation)
    }

    /// Returns whether the view had a row for the key of every dead letter that is a put.
    pub fn has_found_all_puts(&self) -> bool {
        let mut puts = self.entries.iter().filter(|entry| entry.change.op == "put");
        puts.all(|entry| !self.missing.contains(&entry.key))
    }
}
