//! Reads the document of one key, for `explain`.

use mz_sink_guest::{Clock, Error, Http, KeyLookup, Log};
use serde_json::{Value, json};

use super::PageRow;
use crate::ids::IdRule;
use crate::schema::Table;
use crate::sink::Turbopuffer;
use crate::tenants::template;

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// Returns the document of the key in `lookup`. Returns `None` if its id cannot be derived.
    pub(super) fn documents_by_key(
        &self,
        table: &Table,
        incarnation: &str,
        lookup: &KeyLookup,
    ) -> Result<Option<Vec<PageRow>>, Error> {
        let Some(id) = id_of(table, lookup) else {
            return Ok(None);
        };
        let mut namespaces = vec![incarnation.to_owned()];
        if self.is_routed(incarnation)? {
            let column = table.tenant_column.map(|column| &table.columns[column]);
            let Some(value) = column.and_then(|column| lookup.text(column)) else {
                return Ok(None);
            };
            // Only a write knows whether the column is a padded `char(n)`.
            let namespace = |value| template::namespace(incarnation, &template::tenant(value));
            namespaces = [value, value.trim_end_matches(' ')].map(namespace).into();
            namespaces.dedup();
        }
        let mut rows = Vec::new();
        for namespace in namespaces {
            let found = self.documents(table, &namespace, Some(json!(["id", "Eq", id])), 1)?;
            rows.extend(found.into_iter().flat_map(|(rows, _)| rows));
        }
        Ok(Some(rows))
    }
}

fn id_of(table: &Table, lookup: &KeyLookup) -> Option<Value> {
    let name = |column: usize| table.columns[column].as_str();
    match &table.id {
        IdRule::Uint { column } | IdRule::NonNegative { column } => {
            Some(lookup.text(name(*column))?.parse::<u64>().ok()?.into())
        }
        IdRule::Uuid { column } => Some(lookup.text(name(*column))?.into()),
        IdRule::Text(key) => Some(key.id_of(lookup, name)?.into()),
    }
}
