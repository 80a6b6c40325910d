//! Reads the entries of a few keys without scanning their table.
//!
//! Runs have no stored index. A lookup finds a key's page by binary search over the first keys of
//! the run's pages, and caches those keys.

use mz_sink_core::chunk::Chunk;
use mz_sink_core::delivery::KeyRecord;
use mz_sink_core::ledger::{Corrupt, Entries, Manifest, Run, Version};
use mz_sink_core::types::View;

use super::log::Log;
use super::{Error, Ledger};

impl Ledger {
    /// Returns for each of `rows` the entry that would record it, and the record of its key.
    pub(crate) async fn records(
        &mut self,
        view: &View,
        rows: &[(&Chunk, usize)],
    ) -> Result<Vec<(Version, KeyRecord)>, Error> {
        let mut codec = self.codec(view);
        let encode = |&(chunk, row): &(&Chunk, usize)| {
            let mut key = Vec::new();
            codec.key(chunk, row, &mut key);
            (key, codec.version(chunk, row))
        };
        let (keys, versions): (Vec<_>, Vec<_>) = rows.iter().map(encode).unzip();
        let runs = self.table(view).map(|table| table.runs.clone());
        let entries = self.log.look_up(&runs.unwrap_or_default(), &keys).await?;
        let record = |(index, entries): (usize, Entries)| {
            let key = &keys[index];
            let version = versions[index];
            let (chunk, row) = rows[index];
            let letters =
                (self.pending.iter()).find_map(|pending| pending.letters.get(chunk.view as usize));
            let change = Manifest::conflict_key(chunk.view, key, version.state);
            let newest = entries.newest();
            let record = KeyRecord {
                is_overtaken: newest.is_some_and(|entry| self.log.manifest.is_overtaken(entry)),
                needs_put: self.spares_other_rows,
                queued_delete: self.log.manifest.queued_deletes.get(&change).copied(),
                entries,
                letter: letters.and_then(|letters| letters.find(key, view, chunk, row)),
                conflict: self.log.manifest.conflict_times.get(&change).copied(),
            };
            (version, record)
        };
        Ok(entries.into_iter().enumerate().map(record).collect())
    }
}

impl Log {
    /// Returns the entries that `runs` have for each of `keys`. The table must be keyed, so that a
    /// run has at most one entry for a key.
    pub(super) async fn look_up(
        &mut self,
        runs: &[Run],
        keys: &[Vec<u8>],
    ) -> Result<Vec<Entries>, Error> {
        let mut found = vec![Entries::default(); keys.len()];
        if keys.is_empty() || runs.is_empty() {
            return Ok(found);
        }
        self.flush().await?;
        let mut order: Vec<_> = (0..keys.len()).collect();
        order.sort_unstable_by_key(|index| &keys[*index]);
        let mut key = Vec::new();
        for run in runs.iter().filter(|run| !run.pages.is_empty()) {
            let mut left = &order[..];
            let mut start = run.pages.start;
            while let Some(first) = left.first() {
                let id = self.page_of(&keys[*first], start, run.pages.end).await?;
                start = id + 1;
                let mut in_page = left.len();
                if start < run.pages.end {
                    let next = self.first_key(start).await?;
                    in_page = left.partition_point(|index| *keys[*index] < *next);
                }
                let mut page = self.page(id).await?;
                let mut entry = page.next(&mut key)?;
                for index in &left[..in_page] {
                    while entry.is_some() && key < keys[*index] {
                        entry = page.next(&mut key)?;
                    }
                    let entry = if key == keys[*index] { entry } else { None };
                    found[*index]
                        .0
                        .extend(entry.map(|version| (version, run.confirmed)));
                }
                left = &left[in_page..];
            }
        }
        Ok(found)
    }

    /// Returns the keys of a page, and their entries.
    pub(super) async fn entries(&mut self, id: u64) -> Result<(Vec<Vec<u8>>, Vec<Version>), Error> {
        self.flush().await?;
        let mut page = self.page(id).await?;
        let mut key = Vec::new();
        let mut keys = Vec::new();
        let mut versions = Vec::new();
        while let Some(version) = page.next(&mut key)? {
            keys.push(key.clone());
            versions.push(version);
        }
        Ok((keys, versions))
    }

    /// Returns the only page in `start..end` that can have `key`.
    async fn page_of(&mut self, key: &[u8], mut start: u64, mut end: u64) -> Result<u64, Error> {
        while end - start > 1 {
            let middle = start.midpoint(end);
            if self.first_key(middle).await? <= key {
                start = middle;
            } else {
                end = middle;
            }
        }
        Ok(start)
    }

    async fn first_key(&mut self, id: u64) -> Result<&[u8], Error> {
        if !self.first_keys.contains_key(&id) {
            let mut key = Vec::new();
            self.page(id).await?.next(&mut key)?.ok_or(Corrupt)?;
            self.first_keys.insert(id, key);
        }
        Ok(&self.first_keys[&id])
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use mz_sink_core::ledger::State;

    use super::*;
    use crate::ledger::MemoryLedger;
    use crate::ledger::log::Sorter;

    #[tokio::test]
    async fn a_lookup_finds_exactly_its_keys_and_reads_few_pages() {
        let mut log = Log::new(Box::new(MemoryLedger::default()), 1, u64::MAX);
        log.fence(None).await.unwrap();
        let key = |number: u64| format!("{number:01000}").into_bytes();
        let mut sorter = Sorter::new(usize::MAX);
        for number in (2..20_000).step_by(2) {
            let version = Version::new(number, State::Rejected);
            sorter.push(&mut log, &key(number), version).await.unwrap();
        }
        let runs = sorter.finish(&mut log).await.unwrap();
        assert!(runs[0].pages.end > 100);

        log.look_up(&runs, &[key(7000)]).await.unwrap();
        assert!(log.first_keys.len() <= 9);
        let numbers = Vec::from_iter((0..20_003).rev().chain([4, 4]));
        let keys: Vec<_> = numbers.iter().copied().map(key).collect();
        let found = log.look_up(&runs, &keys).await.unwrap();
        for (number, entries) in numbers.into_iter().zip(found) {
            let is_stored = number % 2 == 0 && (2..20_000).contains(&number);
            let time = entries.newest().map(|version| version.time);
            assert_eq!(time, is_stored.then_some(number));
        }
    }
}
