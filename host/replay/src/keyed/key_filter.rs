//! Filters the subscription of a small replay, so that it reads only the rows of the replayed keys.

use mz_sink_core::duplicates::is_exact;
use mz_sink_core::release::resume_as_of;
use mz_sink_core::slice::Relation;
use mz_sink_core::statements;
use mz_sink_core::types::Frontier;

use super::{ViewReplay, kept};

/// The maximum size of the filter, which is far below the server's statement limit of 1,000,000
/// bytes.
const MAX_FILTER_BYTES: usize = 256 << 10;

impl ViewReplay {
    /// Adds a filter to `relation` that selects only the replayed keys. Returns `None` if it
    /// would be too long, or if a key's SQL literal might not match its row. The replay would wrongly
    /// delete a row that the filter missed.
    pub(crate) fn select_keys(&self, mut relation: Relation) -> Option<Relation> {
        let view = &self.view;
        let has_exact_key = view.key.iter().all(|at| is_exact(&view.columns[*at].ty));
        if !has_exact_key {
            return None;
        }
        let keys = self.entries.iter().map(|entry| kept::key(view, &entry));
        let filter = statements::has_key(&view.key_names(), &keys.collect::<Option<Vec<_>>>()?);
        relation.filter = Some(format!("({filter})"));
        (filter.len() <= MAX_FILTER_BYTES).then_some(relation)
    }

    /// Returns whether the rows from a read filtered by [`Self::select_keys`] are sufficient. If a
    /// key is duplicated, or the filter has missed a key that is known to be in the view, the whole
    /// view must be read instead.
    pub(crate) fn has_exact_rows(&self) -> bool {
        let mut puts = self.entries.iter().filter(|entry| entry.change.op == "put");
        puts.all(|entry| !self.selected.is_missing(&entry.key)) && self.duplicates().is_none()
    }

    /// Moves the replay to a later committed `frontier`, reusing the rows from a read filtered by
    /// [`Self::select_keys`]. Returns `None` unless the subscription has shown that those rows are
    /// still current at `frontier`.
    pub(crate) fn advance_to(mut self, frontier: Frontier) -> Option<Self> {
        let last = resume_as_of(frontier);
        let is_current = !self.has_changes && self.last <= last && frontier <= self.progress;
        self.last = last;
        (is_current && self.has_exact_rows()).then_some(self)
    }
}
