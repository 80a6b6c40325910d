//! Limits the ledger to keys that the sink itself wrote to its current target.
//!
//! A snapshot may delete any key in the ledger from the target. If other writers have rows there, a
//! wrong key would delete one of their rows. So a key whose origin is uncertain is forgotten, and
//! its row is reported as a possible [leftover](super::leftovers).

use mz_sink_core::ledger::{Mode, Plan, State, Table, Version};
use mz_sink_core::session::Write;
use mz_sink_core::types::{Envelope, View};

use super::{Error, Ledger};

impl Ledger {
    /// Whether rows may have been written or deleted without this ledger's knowledge.
    pub(super) fn is_outdated(&self, write: &Write, plan: &Plan) -> bool {
        let manifest = &self.log.manifest;
        let starts_new_ledger = plan.mode == Mode::Reset;
        let has_committed = write.info.committed.is_some();
        let matches_checkpoint = manifest.belongs_to(self.inspected_tag.as_deref());
        let continues_load = match (&manifest.load, &plan.load) {
            (Some(recorded), Some(planned)) => recorded.id == planned.id,
            _ => false,
        };
        starts_new_ledger && has_committed && !matches_checkpoint && !continues_load
    }

    /// Whether the snapshot of `view` in `write` deletes only the keys in this ledger, and so spares
    /// the rows of other writers.
    pub(super) fn deletes_only_own_keys(&self, write: &Write, view: u32) -> bool {
        self.envelope == Envelope::Upsert && write.spared.contains(&view)
    }

    /// Whether `write` needs the recorded keys although it may start a new ledger.
    pub(super) fn needs_recorded_keys(&self, write: &Write) -> bool {
        let mut snapshots = write.info.snapshot_of.iter();
        self.mode.shares_target() || snapshots.any(|view| self.deletes_only_own_keys(write, *view))
    }

    /// Removes keys from the ledger's tables if it is uncertain that this sink wrote them to its
    /// current target. Returns whether any table may have been rewritten.
    ///
    /// `is_outdated` is the result of [`Self::is_outdated`] from before the batch changed the
    /// manifest. `rewrites_load` means that the batch replaces the rows of an interrupted load.
    pub(super) async fn retain_own_keys(
        &mut self,
        write: &Write,
        plan: &Plan,
        is_outdated: bool,
        rewrites_load: bool,
    ) -> Result<bool, Error> {
        if is_outdated && self.needs_recorded_keys(write) {
            self.log.manifest.tables.clear();
        }
        let mut has_rewritten = self.migrate(&write.views).await?;

        for &index in &write.info.snapshot_of {
            // A resync compares the view with the entries, so they must stay as they are.
            if plan.resync_of.contains(&index) {
                continue;
            }
            let spares_other_rows =
                self.deletes_only_own_keys(write, index) && plan.mode != Mode::Rebuild;
            if spares_other_rows || rewrites_load {
                let view = &write.views[index as usize];
                if is_outdated {
                    self.report_missing_keys(write, view);
                }
                self.prepare_snapshot(view).await?;
                has_rewritten = true;
            }
        }

        self.log.manifest.is_shared = self.mode.shares_target();
        // Store the new pages immediately: the manifest already lists them, so a failed batch must
        // not discard them.
        self.log.flush().await?;
        Ok(has_rewritten)
    }

    /// Leaves in the table of `view` only the keys that the sink may have written to its current
    /// target. Those that the snapshot lacks are later deleted from the target.
    async fn prepare_snapshot(&mut self, view: &View) -> Result<(), Error> {
        let Some(mut table) = self.log.manifest.tables.get(&view.name).cloned() else {
            return Ok(());
        };
        let recorded_target = self.log.manifest.targets.get(&view.name);
        if recorded_target == self.leased_target.as_ref() {
            let has_other_key = self.table(view).is_none() && !table.runs.is_empty();
            // For a shared target, the warning about a changed key comes when the table is tracked.
            if has_other_key && !self.mode.shares_target() {
                self.report_leftovers(view, "the view's key has changed");
            }
            self.put_keys_in_doubt(&mut table).await?;
        } else {
            table.runs.clear();
            let cause = "the ledger may describe another target than the settings do";
            self.report_leftovers(view, cause);
        }
        self.log.manifest.tables.insert(view.name.clone(), table);
        Ok(())
    }

    /// Marks each confirmed key of `table` as in doubt at time 0. The snapshot's entries then win,
    /// even if the view's frontier has moved back.
    async fn put_keys_in_doubt(&mut self, table: &mut Table) -> Result<(), Error> {
        let mut runs = std::mem::take(&mut table.runs);
        // Unconfirmed entries stay out of the merge, which would make the sink their keys' owner.
        let unconfirmed = self.log.take_marks(&mut runs).await?;
        table.runs.extend(unconfirmed);

        let mark_in_doubt = |_: &[u8], versions: &mut [Version]| {
            versions.fill(Version::new(0, State::InFlight));
            Ok(true)
        };
        let in_doubt = self.log.merge(&runs, Some(0), mark_in_doubt).await?;
        if in_doubt.entries > 0 {
            table.runs.push(in_doubt);
        }
        Ok(())
    }
}
