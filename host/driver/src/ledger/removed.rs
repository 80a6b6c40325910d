//! Keeps the ledger table of a view that was removed from an event sink or a shared target. If the
//! view is added again, as in a rollback, its snapshot can then delete the rows that left the view
//! in the meantime.

use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::ledger::{Layout, Plan, Table};
use mz_sink_core::session::Write;

use super::Ledger;
use super::log::Log;

impl Ledger {
    /// Marks the views that are missing from `write` as removed, and warns about deletes that
    /// cannot be sent.
    pub(super) fn track_removed_views(&mut self, write: &Write, plan: &Plan) {
        let sink_id = &self.sink_id;
        let manifest = &mut self.log.manifest;
        let configured = |name: &str| (0..).zip(&*write.views).find(|(_, view)| view.name == name);
        // If a view has only gained columns, ledger entries that hold whole rows can be converted
        // by filling the new columns with NULL. Deletes can then still be sent for those rows.
        let converts = self.pairs_rows || write.info.snapshot_of.is_empty();
        let envelope = self.envelope;
        let place = if self.mode.is_leased() {
            "in the target"
        } else {
            "at the receiver"
        };
        let is_converted = |view, table: &Table| {
            converts && Layout::of(view, envelope).adds_columns_to(&table.layout)
        };
        // Unless its target is shared, a leased sink clears such rows, or reports them as leftovers.
        let warns_of_key = self.mode.sends_events() || self.mode.shares_target();
        for (name, table) in &manifest.tables {
            // A delete must use the same view name and key columns as the row that was sent. Once
            // either has changed, the old rows can no longer be deleted.
            let cause = match configured(name) {
                None if manifest.removed.insert(name.clone()) => {
                    "the view was removed or renamed, so unless it is added again"
                }
                Some((index, view))
                    if warns_of_key
                        && plan.locating(table, index, view).is_none()
                        && !is_converted(view, table) =>
                {
                    "the view's key has changed, so"
                }
                _ => continue,
            };
            if !table.runs.is_empty() {
                tracing::warn!(
                    %sink_id,
                    view = %name,
                    "{cause} the rows that were sent for it get no deletes; remove them {place}"
                );
            }
        }
        let (returning, evictable): (Vec<_>, _) =
            (manifest.removed.iter().cloned()).partition(|name| configured(name).is_some());
        for name in returning {
            if !manifest.tables.contains_key(&name) {
                tracing::warn!(
                    %sink_id,
                    view = %name,
                    "the view was added again after its ledger was evicted, so deletes were missed; \
                     remove the rows that it has lost meanwhile {place}"
                );
            }
        }
        self.log.evictable = evictable;
    }

    /// Whether `view` is being added again after it was removed with unconfirmed changes. Those
    /// changes may never have been delivered, although they are now below the committed frontier.
    pub(super) fn was_removed_in_flight(&self, write: &Write, view: &str) -> bool {
        let manifest = &self.log.manifest;
        let is_added = |stored: &str| Checkpoint::origin(stored, view).is_none();
        let mut runs = manifest
            .tables
            .get(view)
            .into_iter()
            .flat_map(|table| &table.runs);
        runs.any(|run| !run.confirmed)
            && (manifest.removed.contains(view) || write.expected.as_deref().is_some_and(is_added))
    }
}

impl Log {
    /// Drops the largest table of a removed view. Returns false if there is none.
    pub(super) fn evict_removed_view(&mut self) -> bool {
        let tables = &mut self.manifest.tables;
        let sizes = self.evictable.iter().filter_map(|name| {
            let bytes: u64 = tables.get(name)?.runs.iter().map(|run| run.bytes).sum();
            (bytes > 0).then_some((bytes, name))
        });
        let Some((_, name)) = sizes.max() else {
            return false;
        };
        tracing::warn!(
            view = %name,
            "the ledger of a removed view was evicted to stay within ledger.max_size"
        );
        tables.remove(name);
        self.has_evicted = true;
        true
    }
}
