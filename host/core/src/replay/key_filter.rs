//! Lets a replay of a few keys read only their rows.

use super::{ViewReplay, kept};
use crate::duplicates::is_exact;
use crate::slice::Relation;
use crate::statements;

/// The most keys that are compared with literals.
const MAX_KEYS: usize = 100;

/// Stays far below the server's limit of 1,000,000 bytes for a statement.
const MAX_FILTER_BYTES: usize = 256 << 10;

/// Internal.
#[doc(hidden)]
impl ViewReplay {
    /// Restricts `relation` to the keys of the replay. Returns `None` if they are many, or if a literal
    /// might miss its row, which the replay would then delete.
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

    /// Whether every key that the view was known to have has been read.
    pub fn has_found_all_puts(&self) -> bool {
        let mut puts = self.entries.iter().filter(|entry| entry.change.op == "put");
        puts.all(|entry| !self.missing.contains(&entry.key))
    }
}
