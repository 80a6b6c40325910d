//! Compares a view with a ledger table that holds whole rows or has a different layout. This is
//! needed for sinks that get previous rows: their ledger is keyed by the whole row, whereas their
//! receiver uses the view's key.

use std::ops::Range;

use mz_sink_core::dead_letter::Entry;
use mz_sink_core::ledger::{Corrupt, Layout, RowCodec, Run, State, Table, Version, last_presence};
use mz_sink_core::types::{Frontier, Timestamp};

use super::Error;
use super::compare::ViewRows;
use super::letters::key_of;
use super::scan::Scan;
use super::spool::Spool;

/// The length of the rank in the sort key of a deletion candidate (see `ViewRows::candidates`): one
/// byte for "retracted", and eight for the timestamp.
const RANK_BYTES: usize = 9;

impl ViewRows<'_> {
    /// Stages a copy of `table` in the view's current layout, with NULL in added columns.
    pub(super) async fn convert(
        &mut self,
        table: &Table,
        committed: Frontier,
    ) -> Result<Table, Error> {
        let layout = self.layout.clone();
        let convert = |key: &[u8], out: &mut Vec<u8>| table.layout.convert(key, &layout, out);
        let runs = self.rewrite(table, committed, 0..0, convert).await?;
        Ok(Table::new(layout, runs))
    }

    /// Stages the entries of `table` with their keys mapped by `convert`. Omits entries whose
    /// timestamp is in `dropped`.
    pub(super) async fn rewrite(
        &mut self,
        table: &Table,
        committed: Frontier,
        dropped: Range<Timestamp>,
        convert: impl Fn(&[u8], &mut Vec<u8>) -> Result<(), Corrupt>,
    ) -> Result<Vec<Run>, Error> {
        let mut sorter = self.sorter();
        let mut key = Vec::new();
        let mut next_ordinal = 0_u32;
        let mut scan = Scan::open(self.log, &table.runs, Some(committed)).await?;
        while scan.advance(self.log).await? {
            key.clear();
            convert(&scan.key, &mut key)?;
            scan.versions
                .retain(|version| !dropped.contains(&version.time));
            for version in &mut scan.versions {
                // Renumber the entries: two rows can convert to the same key, and identical entries
                // would be deduplicated.
                if let State::Counted { ordinal, .. } = &mut version.state
                    && version.time < committed
                {
                    *ordinal = next_ordinal;
                    next_ordinal = next_ordinal.wrapping_add(1);
                }
                sorter.push(self.log, &key, *version).await?;
            }
        }
        let mut runs = sorter.finish(self.log).await?;
        // The new runs count as confirmed, because the scan has already marked unconfirmed entries
        // as in doubt.
        runs.iter_mut().for_each(|run| run.confirmed = true);
        Ok(runs)
    }

    /// Spools a delete for each key that is missing from the snapshot at `time` but may still be at
    /// the receiver, according to the ledger table `old`. Also repeats the rejected deletes in
    /// `rejected_deletes`, because `old` counts them as delivered. `identity` has the key columns, and
    /// those that choose the destination, so that a row which has moved is deleted where it was.
    ///
    /// Returns the runs that replace `old`: the snapshot's entries, and in-doubt entries for the
    /// deleted keys in case the snapshot is interrupted.
    pub(super) async fn replace_with_deletes(
        &mut self,
        old: &Table,
        identity: &Layout,
        rejected_deletes: &[Entry],
        (committed, time): (Option<Frontier>, Timestamp),
        spool: &mut Spool,
    ) -> Result<Vec<Run>, Error> {
        let mut marks = self.sorter();
        marks.runs = self.record().await?;
        if old.runs.is_empty() && rejected_deletes.is_empty() {
            return Ok(marks.runs);
        }
        let mut ordinal = marks.runs.iter().map(|run| run.entries as u32).sum::<u32>();
        let present = self.keys_of(&marks.runs, identity).await?;
        let mut candidates = self.candidates(old, committed, identity).await?;
        candidates.extend(self.rejected_deletes(rejected_deletes, identity).await?);

        let mut present = Scan::open(self.log, &present, None).await?;
        let mut scan = Scan::open(self.log, &candidates, None).await?;
        let key_codec = RowCodec::new(self.view, identity, self.log.manifest.seed);
        let codec = self.codec();
        let mut open = self.empty_chunk();
        let mut previous = Vec::new();
        while scan.advance(self.log).await? {
            let Some(State::Counted { diff, ordinal: len }) = scan.state() else {
                continue;
            };
            let (key, rest) = scan.key.split_at(len as usize);
            if key == previous {
                continue;
            }
            key.clone_into(&mut previous);
            if present.seek(self.log, key).await? {
                continue;
            }
            let row = &rest[RANK_BYTES..];
            let whole_rows = self.layout.has_whole_rows();
            let change = (time, ordinal, if whole_rows { -diff } else { -1 });
            // If an operator has accepted a narrower column type, the old row may no longer fit. In
            // that case, send only its key.
            if codec.push_row(row, change, &mut open).is_err()
                && key_codec.push_row(key, change, &mut open).is_err()
            {
                self.warn_of_unfit_key();
                continue;
            }
            ordinal = ordinal.saturating_add(1);
            // Record one entry with `+diff` and one with `-diff`. They keep the row in doubt until
            // the snapshot commits, and then cancel out.
            let counted =
                [(diff, 0), (-diff, 1)].map(|(diff, ordinal)| State::Counted { diff, ordinal });
            let states = if whole_rows {
                &counted[..]
            } else {
                &[State::Deleted]
            };
            for state in states {
                let version = Version::new(time, *state);
                marks.push(self.log, row, version).await?;
            }
            spool.take_if_full(&mut open)?;
        }
        spool.take(&mut open)?;
        marks.finish(self.log).await
    }

    /// Stages a lowest-ranked [candidate](Self::candidates) for each delete in `rejected_deletes`.
    /// These candidates have only key columns, because another column may have caused the
    /// rejection.
    async fn rejected_deletes(
        &mut self,
        deletes: &[Entry],
        identity: &Layout,
    ) -> Result<Vec<Run>, Error> {
        let mut sorter = self.sorter();
        let view = self.view;
        let codec = RowCodec::new(view, identity, self.log.manifest.seed);
        for entry in deletes {
            let Some(key) = key_of(entry, view, &codec) else {
                continue;
            };
            let mut ranked = [&key[..], &[u8::MAX; RANK_BYTES]].concat();
            identity.convert(&key, &self.layout, &mut ranked)?;
            let diff = i64::try_from(entry.change.count).unwrap_or(i64::MAX).max(1);
            let ordinal = key.len() as u32;
            let version = Version::new(0, State::Counted { diff, ordinal });
            sorter.push(self.log, &ranked, version).await?;
        }
        sorter.finish(self.log).await
    }

    /// Stages the entries of `runs` reduced to their key columns, which `identity` describes.
    async fn keys_of(&mut self, runs: &[Run], identity: &Layout) -> Result<Vec<Run>, Error> {
        let mut sorter = self.sorter();
        let mut key = Vec::new();
        let mut scan = Scan::open(self.log, runs, None).await?;
        while scan.advance(self.log).await? {
            key.clear();
            self.layout.convert(&scan.key, identity, &mut key)?;
            let version = Version::new(0, State::InFlight);
            sorter.push(self.log, &key, version).await?;
        }
        sorter.finish(self.log).await
    }

    /// Stages a *candidate* for deletion for each row that the receiver may have. Candidates sort
    /// by key, rank and row, so the most recently sent row of each key comes first. The entry's
    /// `diff` is the row's count, and its `ordinal` is the length of the key.
    async fn candidates(
        &mut self,
        old: &Table,
        committed: Option<Frontier>,
        identity: &Layout,
    ) -> Result<Vec<Run>, Error> {
        let mut sorter = self.sorter();
        let mut ranked = Vec::new();
        let mut scan = Scan::open(self.log, &old.runs, committed).await?;
        while scan.advance(self.log).await? {
            let Some(presence) = last_presence(&scan.versions) else {
                continue;
            };
            ranked.clear();
            old.layout.convert(&scan.key, identity, &mut ranked)?;
            let diff = presence.count;
            let ordinal = ranked.len() as u32;
            ranked.push(u8::from(presence.is_retracted));
            ranked.extend((!presence.time).to_be_bytes());
            old.layout.convert(&scan.key, &self.layout, &mut ranked)?;
            let version = Version::new(0, State::Counted { diff, ordinal });
            sorter.push(self.log, &ranked, version).await?;
        }
        sorter.finish(self.log).await
    }
}
