//! Removes keys that the sink never put from the ledgers of earlier releases. A snapshot or resync
//! would delete such a key from the target, although its row may belong to another writer.
//!
//! | stored by | keys to remove |
//! | --- | --- |
//! | 0.1.5 and earlier | those that only a repair has recorded |
//! | 0.1.6 | those that the manifest lists in `never_put` |

use std::collections::HashSet;

use mz_sink_core::ledger::{State, Table, Version};
use mz_sink_core::types::View;

use super::letters::{key_of, letters_of};
use super::scan::Scan;
use super::{Error, Ledger};

impl Ledger {
    /// Removes the keys that the sink never put from all tables. Returns whether any table may have
    /// been rewritten.
    pub(super) async fn migrate(&mut self, views: &[View]) -> Result<bool, Error> {
        let manifest = &self.log.manifest;
        let may_have_foreign_keys = self.leased_target.is_some() && !manifest.has_only_own_keys;
        if !may_have_foreign_keys && manifest.never_put.is_empty() {
            return Ok(false);
        }

        // Work on a copy, so that an error leaves the manifest's tables unchanged.
        let mut tables = manifest.tables.clone();
        for (name, table) in &mut tables {
            let view = views.iter().find(|view| view.name == *name);
            if may_have_foreign_keys && let Some(view) = view {
                self.remove_foreign_keys(view, table).await?;
            }
            if let Some(never_put) = self.log.manifest.never_put.get(name).cloned() {
                self.remove_keys(table, |key| never_put.contains(key))
                    .await?;
            }
        }

        let manifest = &mut self.log.manifest;
        manifest.tables = tables;
        manifest.never_put.clear();
        if may_have_foreign_keys {
            manifest.has_only_own_keys = true;
        }
        Ok(true)
    }

    /// Removes the keys that only a repair has recorded. If the view has one of them, the next
    /// resync puts it again.
    async fn remove_foreign_keys(&mut self, view: &View, table: &mut Table) -> Result<(), Error> {
        let foreign = self.find_foreign_keys(view, table).await?;
        if foreign.is_empty() {
            return Ok(());
        }
        self.remove_keys(table, |key| foreign.contains(key)).await?;
        tracing::warn!(
            sink_id = %self.sink_id,
            view = %view.name,
            keys = foreign.len(),
            "a resync will not delete the keys that an earlier release has repaired, because \
             they may belong to another writer"
        );
        Ok(())
    }

    /// Returns the keys of `table` for which nothing proves that they came from `view`.
    async fn find_foreign_keys(
        &mut self,
        view: &View,
        table: &Table,
    ) -> Result<HashSet<Vec<u8>>, Error> {
        let mut foreign = HashSet::new();
        let mut scan = Scan::open(&mut self.log, &table.runs, None).await?;
        while scan.advance(&mut self.log).await? {
            if may_be_foreign(&scan.stored) {
                foreign.insert(scan.key.clone());
            }
        }
        if foreign.is_empty() {
            return Ok(foreign);
        }

        // A dead letter proves that its key came from the view.
        let codec = self.codec(view);
        for key in letters_of(&self.dead_letters, view, |letter| {
            key_of(&letter, view, &codec)
        })? {
            foreign.remove(&key);
        }
        Ok(foreign)
    }

    /// Merges the runs of `table` into one, without the keys that `is_removed` selects.
    async fn remove_keys(
        &mut self,
        table: &mut Table,
        is_removed: impl Fn(&[u8]) -> bool,
    ) -> Result<(), Error> {
        let is_kept = |key: &[u8], _: &mut [Version]| Ok(!is_removed(key));
        let kept = self.log.merge(&table.runs, None, is_kept).await?;
        table.runs.clear();
        if kept.entries > 0 {
            table.runs.push(kept);
        }
        Ok(())
    }
}

/// Returns whether a key may belong to another writer, given its ledger entries and whether each is
/// confirmed. That is the case if the key has a `Rejected` entry, which repairs record, and its last
/// known change is not a put.
fn may_be_foreign(entries: &[(Version, bool)]) -> bool {
    let is_rejection = |(version, _): &(Version, bool)| version.state == State::Rejected;
    if !entries.iter().any(is_rejection) {
        return false;
    }
    let is_change = |(version, is_confirmed): &&(Version, bool)| match version.state {
        State::Rejected => false,
        // An unconfirmed delete can come from a resync that failed to delete the key.
        State::Deleted => *is_confirmed,
        _ => true,
    };
    let changes = entries.iter().filter(is_change);
    match changes.max_by_key(|(version, _)| version.time) {
        Some((last, _)) => last.state == State::Deleted,
        None => true,
    }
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
