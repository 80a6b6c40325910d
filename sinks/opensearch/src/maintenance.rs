//! Maintenance: deletes indices that nobody reads any more, and old tombstones.
//!
//! A worker that was fenced and does not know it yet may run this code. So each step must be harmless
//! then: see [`Names::unread`](mz_sink_guest::convergent::Names::unread) for indices. A tombstone is
//! deleted only when it is older than both the committed frontier and `tombstone_grace`, and only if it
//! has not changed since the search found it.

use mz_sink_guest::convergent::{Names, retired_grace, tombstone_grace};
use mz_sink_guest::{Clock, Error, Http, Level, Log, Maintain};
use serde::Deserialize;
use serde_json::json;

use crate::client::Trouble;
use crate::fields::{DELETED_AT, TIMESTAMP};
use crate::requests::{parsed, segment};
use crate::sink::OpenSearch;

/// The maximum number of indices deleted in one call, and of tombstones.
const MAX_DELETED: usize = 50;
const MAX_SWEPT: u32 = 100_000;

#[derive(Deserialize)]
struct Swept {
    deleted: u64,
}

impl<H: Http + Clock + Log> Maintain for OpenSearch<H> {
    fn maintain(&mut self, committed: u64) -> Result<(), Error> {
        // Another worker may have changed the document since this worker last read it.
        let known = self.control.stored().cloned();
        self.read_control()?;
        if self.control.text() != known.as_ref().map(|stored| stored.text.as_str()) {
            return Ok(());
        }
        // It may have retired indices that are not stored yet.
        self.control.set(known);
        // Somebody may have moved an alias.
        self.shown.fill(None);
        self.move_aliases()?;
        self.remove_unread()?;
        for index in self.control.incarnations().active.iter().flatten() {
            self.sweep(index, committed)?;
        }
        Ok(())
    }
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Deletes what earlier workers left of their snapshots. Maintenance runs only after a commit, which a
    /// worker in a crash loop never reaches.
    pub(crate) fn remove_abandoned(&self, view: usize) -> Result<(), Error> {
        let known = self.control.incarnations();
        let mut abandoned = self.own_indices()?;
        abandoned.retain(|index, aliases| {
            self.names[view].is_abandoned_before(index, &known, self.epoch)
                && !self.aliases.iter().any(|alias| aliases.contains_key(alias))
        });
        if abandoned.is_empty() {
            return Ok(());
        }
        // Epochs start again when the checkpoint is deleted. The copy keeps this read from changing
        // the version that the next compare-and-set expects.
        let stored = self.document.clone().read(&self.client)?;
        if stored.as_ref().map(|stored| stored.text.as_str()) == self.control.text() {
            for index in abandoned.keys() {
                self.client
                    .delete_index(index)
                    .map_err(Trouble::of_idempotent)?;
            }
        }
        Ok(())
    }

    /// Deletes retired indices after `retired_grace`, and those of attempts that failed.
    fn remove_unread(&mut self) -> Result<(), Error> {
        let now_ms = self.client.host().now_ms();
        let grace = retired_grace(&self.config.retired_grace)?;
        let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
        let known = self.control.incarnations();
        let text = self.control.text().unwrap_or_default().to_owned();
        let (own, all_names) = (self.own_indices()?, self.all_names());
        self.seen.retain(|index, _| own.contains_key(index));
        let mut left = MAX_DELETED;
        for (index, aliases) in own {
            // Before the first snapshot is complete, readers may use an index of an earlier checkpoint.
            if self.aliases.iter().any(|alias| aliases.contains_key(alias)) {
                continue;
            }
            let seen = self.seen.entry(index.clone());
            let seen = seen.or_insert_with(|| text.clone());
            // Only a checkpoint that expects the one before it can name a new index. So an index that
            // is older than the stored checkpoint, and not named there, is never named again. This also
            // finds what workers with higher epochs have left, when their checkpoint was deleted.
            let epoch = match *seen == text {
                true => self.epoch,
                false => u64::MAX,
            };
            let unread = |names: &Names| names.unread(&index, &known, epoch, now_ms, grace_ms);
            let Some(unread) = all_names.iter().find_map(unread) else {
                continue;
            };
            if left == 0 {
                return Ok(());
            }
            left -= 1;
            let deleted = self.client.delete_index(&index);
            if deleted.map_err(Trouble::of_idempotent)? {
                let fields = [("index", index.as_str()), ("why", unread.why())];
                let host = self.client.host();
                host.log(Level::Info, "deleted an index", &fields);
            }
        }
        Ok(())
    }

    /// Deletes tombstones that are older than any late write can be.
    fn sweep(&self, index: &str, committed: u64) -> Result<(), Error> {
        let Some(grace) = tombstone_grace(self.config.tombstone_grace.as_deref())? else {
            return Ok(());
        };
        let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
        let before_ms = self.client.host().now_ms().saturating_sub(grace_ms);
        let query = json!({
            "query": { "bool": { "filter": [
                { "range": { DELETED_AT: { "lt": before_ms } } },
                { "range": { TIMESTAMP: { "lt": committed } } },
            ] } },
            "max_docs": MAX_SWEPT,
        });
        let path = format!("/{}/_delete_by_query?conflicts=proceed", segment(index));
        let swept = self.client.ask("POST", &path, &query);
        let swept: Swept = swept
            .and_then(|response| parsed(&response))
            .map_err(Trouble::of_idempotent)?;
        if swept.deleted > 0 {
            let fields = [("index", index), ("rows", &swept.deleted.to_string())];
            let host = self.client.host();
            let what = "removed the documents of rows that were deleted long ago";
            host.log(Level::Info, what, &fields);
        }
        Ok(())
    }
}
