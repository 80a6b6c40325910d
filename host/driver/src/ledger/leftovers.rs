//! Reports possible leftovers: rows that have left their view but may stay in the target, because
//! the ledger does not know their keys and the snapshot deletes no others.

use mz_sink_core::other_rows::has_committed_rows;
use mz_sink_core::session::Write;
use mz_sink_core::types::View;

use super::Ledger;

impl Ledger {
    /// Reports leftovers for each snapshot in `write` that spares other rows. Call this if `write`
    /// is not recorded in the ledger.
    pub(crate) fn report_unrecorded_snapshots(&mut self, write: &Write) {
        for &index in &write.spared {
            if self.deletes_only_own_keys(write, index) {
                self.report_missing_keys(write, &write.views[index as usize]);
            }
        }
    }

    /// Returns the names of the views that were found to have possible leftovers since the last call.
    pub(crate) fn take_leftovers(&mut self) -> Vec<String> {
        std::mem::take(&mut self.leftovers)
    }

    /// Reports the leftovers of a snapshot whose earlier keys are unknown. A new view has none.
    pub(super) fn report_missing_keys(&mut self, write: &Write, view: &View) {
        let checkpoint = write.expected.as_deref();
        let had_rows = checkpoint.is_some_and(|stored| has_committed_rows(stored, &view.name));
        if self.mode.shares_target() || had_rows {
            self.report_leftovers(view, "the ledger is missing or outdated");
        }
    }

    /// Reports that `view` may have leftovers. Does nothing for a sink that is neither leased nor
    /// shares its target, because such a sink replaces its table instead.
    pub(super) fn report_leftovers(&mut self, view: &View, cause: &str) {
        if self.mode.shares_target() {
            // Leftovers look like the rows of other writers here, so no comparison could ever show
            // that they are gone. They are therefore logged, but not recorded.
            tracing::warn!(
                sink_id = %self.sink_id,
                view = %view.name,
                "possible leftovers: {cause}, so rows that have left the view since the last commit, \
                 and the earlier rows of rejected keys, may stay in the target; remove them there"
            );
        } else if self.mode.is_leased() {
            self.log.manifest.may_lack_keys = true;
            self.leftovers.push(view.name.clone());
        }
    }
}
