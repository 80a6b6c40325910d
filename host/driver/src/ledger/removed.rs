//! Keeps the tables of removed views, for an event sink or a shared target. If such a view returns, as after a rollback, its
//! snapshot then has deletes for the rows that it has lost meanwhile.

use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::ledger::{Layout, Table};
use mz_sink_core::session::Write;

use super::Ledger;
use super::log::Log;

impl Ledger {
    /// Notes the views that a batch no longer has, and warns of the deletes that cannot be sent.
    pub(super) fn track_removed_views(&mut self, write: &Write) {
        let (sink_id, manifest) = (&self.sink_id, &mut self.log.manifest);
        let configured = |name: &str| write.views.iter().find(|view| view.name == name);
        // Whole rows get NULL in an added column, and keep their deletes.
        let converts = self.pairs_rows || write.info.snapshot_of.is_empty();
        let envelope = self.envelope;
        let place = if self.shares_target {
            "in the target"
        } else {
            "at the receiver"
        };
        let is_converted = |view, table: &Table| {
            converts && Layout::of(view, envelope).adds_columns_to(&table.layout)
        };
        for (name, table) in &manifest.tables {
            // A delete has to name the view and the key under which its row was sent.
            let cause = match configured(name) {
                None if manifest.removed.insert(name.clone()) => {
                    "the view was removed or renamed, so unless it is added again"
                }
                Some(view)
                    if !table.layout.identifies_rows_of(view) && !is_converted(view, table) =>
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

    /// Whether a view returns with changes that may not have been delivered, although the committed
    /// frontier has passed them since.
    pub(super) fn was_removed_in_flight(&self, write: &Write, view: &str) -> bool {
        let manifest = &self.log.manifest;
        let is_added = |stored: &str| Checkpoint::origin(stored, view).is_none();
        let mut runs = manifest
            .tables
            .get(view)
            .into_iter()
            .flat_map(|it| &it.runs);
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
