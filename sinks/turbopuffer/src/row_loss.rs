//! Applies the SDK's [rule for rejected snapshots](row_loss).

use mz_sink_guest::row_loss::{self, OnRejectedSnapshot, Readers, Tally};
use mz_sink_guest::{Batch, Chunk, Clock, Error, Http, Log};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::Trouble;
use crate::encode;
use crate::requests::by_tenant;
use crate::screen::Selection;
use crate::sink::Turbopuffer;
use crate::tenants::registry::PAGE;
use crate::tenants::template;

#[derive(Deserialize)]
struct Counted {
    aggregations: Aggregations,
}

#[derive(Deserialize)]
struct Aggregations {
    count: u64,
}

impl<H: Http + Clock + Log> Turbopuffer<H> {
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
            if tally.is_suspect(view) && self.visible_incarnation(view).is_some() {
                row_loss::check(batch, tally, view, &table.view, self)?;
            }
        }
        Ok(())
    }

    fn visible_incarnation(&self, view: usize) -> Option<String> {
        self.control.incarnations().active.swap_remove(view)
    }

    /// Sums the live documents of namespaces. A namespace that comes with ids is searched only for those.
    fn count_live(&self, searches: &[(String, Option<Vec<Value>>)]) -> Result<u64, Error> {
        let start = |(namespace, ids): &(String, Option<Vec<Value>>)| {
            let mut filters = vec![json!(["deleted", "Eq", false])];
            filters.extend(ids.iter().map(|ids| json!(["id", "In", ids])));
            let query = json!({
                "aggregate_by": { "count": ["Count"] },
                "filters": ["And", filters],
                "consistency": { "level": "strong" },
            });
            self.client.query_by_key(namespace, &query)
        };
        let mut total = 0;
        let counted = self
            .client
            .pipeline(searches, true, start, |(_, ids), pending| {
                match pending.parse::<Counted>() {
                    Ok(counted) => total += counted.aggregations.count,
                    Err(Trouble::NoNamespace(_)) => {}
                    // The snapshot changes the type of the ids.
                    Err(Trouble::BadRequest(_) | Trouble::SchemaConflict(_)) if ids.is_some() => {}
                    Err(trouble) => return Err(trouble),
                }
                Ok(())
            });
        counted.map_err(Trouble::of_idempotent)?;
        Ok(total)
    }
}

impl<H: Http + Clock + Log> Readers for Turbopuffer<H> {
    fn count(&self, view: usize) -> Result<u64, Error> {
        let Some(incarnation) = self.visible_incarnation(view) else {
            return Ok(0);
        };
        if !self.is_routed(&incarnation)? {
            return self.count_live(&[(incarnation, None)]);
        }
        let mut total = 0;
        let mut after = String::new();
        loop {
            let page = self.registry().page(&incarnation, &after, PAGE)?;
            let namespaces = page
                .iter()
                .map(|entry| template::namespace(&incarnation, entry.tenant()));
            total += self.count_live(&Vec::from_iter(namespaces.map(|name| (name, None))))?;
            match page.get(PAGE - 1) {
                Some(last) => last.tenant().clone_into(&mut after),
                None => return Ok(total),
            }
        }
    }

    fn count_keys(&self, chunk: &Chunk, rows: &[u32]) -> Result<u64, Error> {
        let Some(incarnation) = self.visible_incarnation(chunk.view()) else {
            return Ok(0);
        };
        let table = &self.tables[chunk.view()];
        let id = |row: &u32| encode::id(table, chunk, *row as usize).ok();
        let ids = |rows: &[u32]| Some(Vec::from_iter(rows.iter().filter_map(id)));
        let keyed = Vec::from_iter(rows.iter().copied().filter(|row| id(row).is_some()));
        if keyed.is_empty() {
            return Ok(0);
        }
        let is_routed = self.is_routed(&incarnation)?;
        let (true, Some(column)) = (is_routed, table.tenant_column) else {
            return self.count_live(&[(incarnation, ids(&keyed))]);
        };
        let selection = Selection {
            keyed,
            ..Selection::default()
        };
        let mut searches = Vec::new();
        for (tenant, rows) in by_tenant(table, &chunk.columns()[column], &selection)? {
            searches.push((template::namespace(&incarnation, &tenant), ids(&rows.keyed)));
        }
        self.count_live(&searches)
    }
}
