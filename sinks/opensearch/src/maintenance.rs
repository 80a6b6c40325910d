//! Maintenance: the requests of [`convergent::clean_up`], and restoring aliases. A tombstone is deleted only
//! if it has not changed since the search found it.

use std::collections::BTreeSet;

use mz_sink_guest::convergent::{self, Cleanup, CleanupState, Names, Unread};
use mz_sink_guest::{Clock, Error, Http, Level, Log, Maintain};
use serde::Deserialize;
use serde_json::json;

use crate::client::Trouble;
use crate::fields::{DELETED_AT, TIMESTAMP};
use crate::partitions::parent;
use crate::requests::{parsed, segment};
use crate::sink::OpenSearch;

/// The maximum number of tombstones deleted in one call.
const MAX_SWEPT: u32 = 100_000;

#[derive(Deserialize)]
struct Swept {
    deleted: u64,
}

impl<H: Http + Clock + Log> Maintain for OpenSearch<H> {
    fn maintain(&mut self, committed: u64) -> Result<(), Error> {
        if !convergent::is_current(self)? {
            return Ok(());
        }
        // Somebody may have moved an alias.
        self.shown.fill(None);
        self.twins.get_mut().clear();
        self.move_aliases()?;
        // No write checks the index of an idle view.
        for (view, index) in self.control.incarnations().active.iter().enumerate() {
            if let Some(index) = index.as_ref()
                && !self.document.awaits_snapshot()
            {
                self.adopt(view, index)?;
            }
        }
        self.delete_unused_partitions()?;
        convergent::clean_up(self, self.epoch, committed)
    }
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Deletes what earlier workers left of their snapshots.
    pub(crate) fn remove_abandoned(&mut self, view: usize) -> Result<(), Error> {
        // The copy keeps this read from changing the version that the next compare-and-set expects.
        let read = || self.document.clone().read(&self.client);
        let names = &self.names[view];
        let mut abandoned =
            convergent::abandoned(self.candidates()?, names, &self.control, self.epoch, read)?;
        if !self.tables[view].embedders.is_empty() {
            abandoned = self.keep_failed(view, abandoned);
        }
        let delete = |index: &String| self.delete(index, Unread::Abandoned);
        abandoned.iter().try_for_each(delete)
    }
}

impl<H: Http + Clock + Log> Cleanup for OpenSearch<H> {
    fn cleanup_state(&mut self) -> &mut CleanupState {
        &mut self.cleanup
    }

    fn all_names(&self) -> Vec<Names> {
        let mut known = self.control.incarnations();
        known.active.extend(self.document.indices().map(Some));
        Names::with_former(&self.names, &known)
    }

    fn candidates(&self) -> Result<Vec<String>, Error> {
        let own = self.own_indices()?;
        let mut candidates = BTreeSet::from_iter(own.keys().map(|index| parent(index)));
        // Before the first snapshot is complete, readers may use an index of an earlier checkpoint.
        for (index, _) in own.iter().filter(|(_, aliases)| self.is_read(aliases)) {
            candidates.remove(parent(index));
        }
        Ok(candidates.into_iter().map(String::from).collect())
    }

    fn delete(&self, index: &str, why: Unread) -> Result<(), Error> {
        self.delete_with_partitions(index, why)
    }

    fn sweep(&self, index: &str, committed: u64, before_ms: u64) -> Result<(), Error> {
        let sweep = |index: &String| self.sweep_index(index, committed, before_ms);
        self.with_partitions(index).iter().try_for_each(sweep)
    }
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    fn sweep_index(&self, index: &str, committed: u64, before_ms: u64) -> Result<(), Error> {
        let query = json!({
            "query": { "bool": { "filter": [
                { "range": { DELETED_AT: { "lt": before_ms } } },
                { "range": { TIMESTAMP: { "lt": committed } } },
            ] } },
            "max_docs": MAX_SWEPT,
        });
        let path = format!("/{}/_delete_by_query?conflicts=proceed", segment(index));
        let swept = self.client.ask("POST", &path, &query);
        let swept = swept.and_then(|response| parsed::<Swept>(&response));
        let deleted = swept.map_err(Trouble::of_idempotent)?.deleted;
        if deleted > 0 {
            let fields = [("index", index), ("rows", &deleted.to_string())];
            self.log(Level::Info, "deleted expired tombstones", &fields);
        }
        Ok(())
    }
}
