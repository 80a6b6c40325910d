//! Keeps views of Materialize in a key-value store over HTTP.

use std::collections::BTreeMap;

use mz_sink_guest::documents::{Document, DocumentSink, DocumentStore, Host};
use mz_sink_guest::*;
use serde::Serialize;

export!(DocumentSink<Imports, Store>, Retire);

/// The settings in `[sink]`.
#[derive(serde::Deserialize, schemars::JsonSchema)]
#[schemars(extend("mz:typed-values" = true))]
pub struct Store {
    url: String,
}

impl DocumentStore for Store {
    const NAME: &str = "__name__";

    fn put(&self, host: &impl Host, view: &str, rows: &[Document]) -> Result {
        let rows = rows.iter().map(|row| (format!("{view}/{}", row.id), row));
        self.post(host, "set", BTreeMap::from_iter(rows))
    }

    fn delete(&self, host: &impl Host, view: &str, ids: &[String]) -> Result {
        // The store deletes a key whose value is null.
        let keys = ids.iter().map(|id| (format!("{view}/{id}"), ()));
        self.post(host, "set", BTreeMap::from_iter(keys))
    }

    fn clear(&self, host: &impl Host, view: &str) -> Result {
        self.post(host, "delete_prefix", [format!("{view}/")])
    }
}

impl Store {
    fn post(&self, host: &impl Host, operation: &str, argument: impl Serialize) -> Result {
        let body = BTreeMap::from([(operation, argument)]);
        let request = Request::new("POST", &self.url).json(&body)?;
        host.send(request)?.success().map(drop)
    }
}
