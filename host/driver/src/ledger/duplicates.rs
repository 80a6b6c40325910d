//! Prevents a snapshot or a resync from deleting a key that has several rows in the view. Applies
//! to views that are watched for duplicated keys.

use mz_sink_core::duplicates::Key;
use mz_sink_core::ledger::{Layout, Run, State, Version};
use mz_sink_core::types::Frontier;

use super::Error;
use super::compare::ViewRows;
use super::log::Sorter;
use super::scan::Scan;

/// The length of the rank in a row's sort key: one byte for "count is negative", and one for "still
/// in the view".
const RANK_BYTES: usize = 2;

impl ViewRows<'_> {
    /// Marks duplicated keys as in doubt. An upsert snapshot omits them, but they must not be
    /// deleted: the target keeps whichever row it has.
    pub(super) async fn doubt_duplicates(&mut self, marks: &mut Sorter) -> Result<(), Error> {
        let Some((_, time)) = self.duplicates else {
            return Ok(());
        };
        for key in self.duplicated_keys() {
            let version = Version::new(time, State::Rejected);
            marks.push(self.log, &key, version).await?;
        }
        Ok(())
    }

    /// Returns the ledger keys that have several rows in the snapshot.
    pub(super) fn duplicated_keys(&self) -> Vec<Vec<u8>> {
        match self.duplicates {
            Some((keys, _)) if !self.layout.has_whole_rows() => {
                let codec = self.codec();
                let encode = |values: &Key| codec.key_of_values(self.view, values);
                keys.0.iter().filter_map(encode).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns ledger entries that correct the row counts, so that each key has only one delivered
    /// row. `runs` must include the snapshot's entries.
    ///
    /// Several rows of a key may have been sent before the view was watched for duplicates.
    /// Retracting one would delete the key at the receiver. An outdated row is kept by preference,
    /// so that the key gets an update.
    pub(super) async fn collapse_duplicates(
        &mut self,
        runs: &[Run],
        committed: Frontier,
    ) -> Result<Vec<Run>, Error> {
        let Some((_, time)) = self.duplicates else {
            return Ok(Vec::new());
        };
        let identity = Layout::identifying(self.view);
        let mut by_key = self.sorter();
        let mut ranked = Vec::new();
        let mut scan = Scan::open(self.log, runs, Some(committed)).await?;
        while scan.advance(self.log).await? {
            let mut delivered = 0_i64;
            let mut is_current = false;
            for version in &scan.versions {
                match version.state {
                    _ if version.time == time => is_current = true,
                    State::Counted { diff, .. } => delivered = delivered.saturating_add(diff),
                    _ => {}
                }
            }
            if delivered == 0 {
                continue;
            }
            ranked.clear();
            self.layout.convert(&scan.key, &identity, &mut ranked)?;
            // Store the key's length in the `ordinal` field, so that the sort key can be split
            // again.
            let diff = delivered;
            let ordinal = ranked.len() as u32;
            ranked.extend([u8::from(delivered < 0), u8::from(is_current)]);
            ranked.extend(&scan.key);
            let version = Version::new(0, State::Counted { diff, ordinal });
            by_key.push(self.log, &ranked, version).await?;
        }

        let by_key = by_key.finish(self.log).await?;
        let mut scan = Scan::open(self.log, &by_key, None).await?;
        let mut corrections = self.sorter();
        let mut previous = Vec::new();
        while scan.advance(self.log).await? {
            let Some(State::Counted { diff, ordinal }) = scan.state() else {
                continue;
            };
            let (key, rest) = scan.key.split_at(ordinal as usize);
            let diff = i64::from(key != previous && diff > 0).saturating_sub(diff);
            key.clone_into(&mut previous);
            if diff != 0 {
                // Use time 0, so that the entry is never resent as an event. The ordinal keeps it
                // distinct from earlier corrections, because identical entries are deduplicated.
                let ordinal = time as u32;
                let version = Version::new(0, State::Counted { diff, ordinal });
                corrections
                    .push(self.log, &rest[RANK_BYTES..], version)
                    .await?;
            }
        }
        corrections.finish(self.log).await
    }
}
