//! Limits the ledger to keys that the sink itself wrote to its current target. Any
//! key in the ledger may later be deleted from the target.

use std::collections::HashSet;

use mz_sink_core::ledger::{Mode, Plan, State, Table, Version};
use mz_sink_core::other_rows::has_committed_rows;
use mz_sink_core::session::Write;
use mz_sink_core::types::{Envelope, View};

use super::letters::{key_of, letters_of};
use super::scan::Scan;
use super::{Error, Ledger};

const NO_LEDGER: &str = "the ledger is missing or outdated";

impl Ledger {
    /// Whether rows may have been written or deleted without this ledger's knowledge.
    pub(super) fn is_outdated(&self, write: &Write, plan: &Plan) -> bool {
        let manifest = &self.log.manifest;
        let loads = manifest.load.as_ref().zip(plan.load.as_ref());
        plan.mode == Mode::Reset
            && write.info.committed.is_some()
            && !manifest.belongs_to(self.inspected_tag.as_deref())
            && loads.is_none_or(|(recorded, planned)| recorded.id != planned.id)
    }

    /// Whether the snapshot of `view` in `write` deletes only the keys in this ledger.
    pub(super) fn spares(&self, write: &Write, view: u32) -> bool {
        self.envelope == Envelope::Upsert && write.spared.contains(&view)
    }

    /// Whether `write` needs the recorded keys although it may start a new ledger.
    pub(super) fn keeps_keys(&self, write: &Write) -> bool {
        let mut snapshots = write.info.snapshot_of.iter();
        self.mode.shares_target() || snapshots.any(|view| self.spares(write, *view))
    }

    /// Removes keys from the ledger's tables if it is uncertain that this sink wrote them to its
    /// current target. Returns whether any table was rewritten.
    pub(super) async fn retain_own_keys(
        &mut self,
        write: &Write,
        plan: &Plan,
        is_outdated: bool,
        rewrites_load: bool,
    ) -> Result<bool, Error> {
        if self.keeps_keys(write) && is_outdated {
            self.log.manifest.tables.clear();
        }
        let mut has_rewritten = self.migrate(&write.views).await?;
        for index in &write.info.snapshot_of {
            let is_spared = self.spares(write, *index) && plan.mode != Mode::Rebuild;
            if plan.resync_of.contains(index) || !(is_spared || rewrites_load) {
                continue;
            }
            let view = &write.views[*index as usize];
            if is_outdated {
                self.report_missing_keys(write, view);
            }
            if let Some(mut table) = self.log.manifest.tables.get(&view.name).cloned() {
                self.prepare_snapshot(view, &mut table).await?;
                self.log.manifest.tables.insert(view.name.clone(), table);
            }
            has_rewritten = true;
        }
        self.log.manifest.is_shared = self.mode.shares_target();
        // Store the new pages immediately: the manifest already lists them, so a failed batch must
        // not discard them.
        self.log.flush().await?;
        Ok(has_rewritten)
    }

    /// Removes the keys that earlier releases have recorded although the sink never put them. Returns
    /// whether any table may have been rewritten.
    pub(super) async fn migrate(&mut self, views: &[View]) -> Result<bool, Error> {
        let manifest = &self.log.manifest;
        let may_have_foreign_keys = self.leased_target.is_some() && !manifest.has_only_own_keys;
        if !may_have_foreign_keys && manifest.never_put.is_empty() {
            return Ok(false);
        }
        let mut tables = manifest.tables.clone();
        for (name, table) in &mut tables {
            let view = views.iter().find(|view| view.name == *name);
            if may_have_foreign_keys && let Some(view) = view {
                self.remove_foreign_keys(view, table).await?;
            }
            if let Some(never_put) = self.log.manifest.never_put.get(name).cloned() {
                let is_own = |key: &[u8], _: &mut [Version]| Ok(!never_put.contains(key));
                let own = self.log.merge(&table.runs, None, is_own).await?;
                table.runs = Vec::from_iter(Some(own).filter(|run| run.entries > 0));
            }
        }
        let manifest = &mut self.log.manifest;
        manifest.tables = tables;
        manifest.never_put.clear();
        manifest.has_only_own_keys |= may_have_foreign_keys;
        Ok(true)
    }

    /// Prepares `table` for a snapshot, by keeping only the keys that the sink may have written.
    /// Those missing from the snapshot are later deleted from the target. Each key is marked as in
    /// doubt at time 0, so that the snapshot's entries win even if the view's frontier has moved
    /// back.
    async fn prepare_snapshot(&mut self, view: &View, table: &mut Table) -> Result<(), Error> {
        let mut runs = std::mem::take(&mut table.runs);
        if self.log.manifest.targets.get(&view.name) != self.leased_target.as_ref() {
            let cause = "the ledger may describe another target than the settings do";
            self.report_leftovers(view, cause);
            return Ok(());
        }
        // A shared target's operator is warned of another key when the view's table is tracked.
        if self.table(view).is_none() && !runs.is_empty() && !self.mode.shares_target() {
            self.report_leftovers(view, "the view's key has changed");
        }
        table.runs.extend(self.log.take_marks(&mut runs).await?);
        let doubts = self.log.merge(&runs, Some(0), |_, versions| {
            versions.fill(Version::new(0, State::InFlight));
            Ok(true)
        });
        table
            .runs
            .extend(Some(doubts.await?).filter(|run| run.entries > 0));
        Ok(())
    }

    /// Removes the keys that were recorded only by a repair in release 0.1.5 or earlier, because
    /// they may belong to another writer. If the view has one of these keys, the next resync puts
    /// it again.
    async fn remove_foreign_keys(&mut self, view: &View, table: &mut Table) -> Result<(), Error> {
        let mut unproved = HashSet::new();
        let mut scan = Scan::open(&mut self.log, &table.runs, None).await?;
        while scan.advance(&mut self.log).await? {
            if may_be_foreign(&scan.stored) {
                unproved.insert(scan.key.clone());
            }
        }
        if !unproved.is_empty() {
            let codec = self.codec(view);
            let letters = letters_of(&self.dead_letters, view)?;
            for key in letters
                .iter()
                .filter_map(|letter| key_of(letter, view, &codec))
            {
                unproved.remove(&key);
            }
        }
        if !unproved.is_empty() {
            let is_own = |key: &[u8], _: &mut [Version]| Ok(!unproved.contains(key));
            let own = self.log.merge(&table.runs, None, is_own).await?;
            table.runs = Vec::from_iter(Some(own).filter(|run| run.entries > 0));
            tracing::warn!(
                sink_id = %self.sink_id,
                view = %view.name,
                keys = unproved.len(),
                "a resync will not delete the keys that an earlier release has repaired, because \
                 they may belong to another writer"
            );
        }
        Ok(())
    }

    /// Reports that deleted rows may remain in the target, for each snapshot that spares other rows
    /// and is written without the ledger.
    pub(crate) fn report_unrecorded_snapshots(&mut self, write: &Write) {
        for index in &write.spared {
            if self.spares(write, *index) {
                self.report_missing_keys(write, &write.views[*index as usize]);
            }
        }
    }

    /// Returns the names of the views that were found to have possible leftovers since the last call.
    pub(crate) fn take_leftovers(&mut self) -> Vec<String> {
        std::mem::take(&mut self.leftovers)
    }

    /// Reports the leftovers of a snapshot whose earlier keys are unknown. A new view has none.
    fn report_missing_keys(&mut self, write: &Write, view: &View) {
        let has_rows = |stored: &str| has_committed_rows(stored, &view.name);
        if self.mode.shares_target() || write.expected.as_deref().is_some_and(has_rows) {
            self.report_leftovers(view, NO_LEDGER);
        }
    }

    /// In a shared target, leftovers look like the rows of other writers, so no comparison could end
    /// their record. They are only logged there. A sink that is not leased replaces its table instead.
    fn report_leftovers(&mut self, view: &View, cause: &str) {
        if !self.mode.shares_target() {
            if self.mode.is_leased() {
                self.log.manifest.may_lack_keys = true;
                self.leftovers.push(view.name.clone());
            }
            return;
        }
        tracing::warn!(
            sink_id = %self.sink_id,
            view = %view.name,
            "possible leftovers: {cause}, so rows that have left the view since the last commit, \
             and the earlier rows of rejected keys, may stay in the target; remove them there"
        );
    }
}

/// Returns whether a key may belong to another writer, given its `stored` ledger entries. That is
/// the case if the key has a `Rejected` entry (which repairs record), and its last known change is
/// not a put.
fn may_be_foreign(stored: &[(Version, bool)]) -> bool {
    // Ignore unconfirmed deletes, which can come from a resync that failed to delete the key.
    let changes = stored
        .iter()
        .filter(|(version, is_confirmed)| match version.state {
            State::Rejected => false,
            State::Deleted => *is_confirmed,
            _ => true,
        });
    let last_change = changes.max_by_key(|(version, _)| version.time);
    stored
        .iter()
        .any(|(version, _)| version.state == State::Rejected)
        && last_change.is_none_or(|(version, _)| version.state == State::Deleted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repaired_key_is_the_sinks_own_only_if_its_last_change_was_a_put() {
        let put = (State::Present([0; 8]), true);
        let delete = (State::Deleted, true);
        let repair = (State::Rejected, false);
        let failed_delete = (State::Deleted, false);
        for (history, expected) in [
            (&[repair][..], true),
            (&[repair, failed_delete], true),
            (&[put, delete, repair], true),
            (&[put, repair], false),
            (&[put, repair, failed_delete], false),
            (&[repair, put], false),
            (&[failed_delete], false),
        ] {
            let entries = history.iter().zip(0..);
            let stored = entries
                .map(|((state, is_confirmed), time)| (Version::new(time, *state), *is_confirmed));
            assert_eq!(
                may_be_foreign(&Vec::from_iter(stored)),
                expected,
                "{history:?}"
            );
        }
    }
}
