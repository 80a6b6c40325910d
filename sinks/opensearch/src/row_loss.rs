//! Applies the SDK's [rule for rejected snapshots](row_loss).

use mz_sink_guest::row_loss::{self, OnRejectedSnapshot, Readers, Tally};
use mz_sink_guest::{Batch, Chunk, Clock, Error, Http, Log};
use serde_json::{Value, json};

use crate::fields::DELETED_AT;
use crate::lines;
use crate::sink::OpenSearch;

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Fails if the batch would take too many documents from readers.
    pub(crate) fn check_row_loss(
        &self,
        batch: &mut impl Batch,
        tally: &Tally,
    ) -> Result<(), Error> {
        if self.config.on_rejected_snapshot == OnRejectedSnapshot::Accept {
            return Ok(());
        }
        for (view, table) in self.tables.iter().enumerate() {
            row_loss::check(batch, tally, view, &table.view, self)?;
        }
        Ok(())
    }

    fn count_visible(&self, view: usize, filter: &Value) -> Result<u64, Error> {
        // Readers still search the alias after the control document was lost.
        let active = self.control.incarnations().active.swap_remove(view);
        let index = active.as_deref().map(|index| self.searched(view, index));
        let index = index.unwrap_or(&self.aliases[view]);
        if self.client.indices(index)?.is_empty() {
            return Ok(0);
        }
        let is_deleted = json!({ "exists": { "field": DELETED_AT } });
        let query = json!({ "bool": { "filter": filter, "must_not": is_deleted } });
        self.client.count(index, &query)
    }
}

impl<H: Http + Clock + Log> Readers for OpenSearch<H> {
    fn count(&self, view: usize) -> Result<u64, Error> {
        self.count_visible(view, &json!({ "match_all": {} }))
    }

    fn count_keys(&self, chunk: &Chunk, rows: &[u32]) -> Result<u64, Error> {
        let table = &self.tables[chunk.view()];
        let ids = Vec::from_iter(rows.iter().filter_map(|row| lines::id(table, chunk, *row)));
        if ids.is_empty() {
            return Ok(0);
        }
        self.count_visible(chunk.view(), &json!({ "ids": { "values": ids } }))
    }
}
