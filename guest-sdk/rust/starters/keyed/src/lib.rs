//! Keeps views of Materialize in a key-value store over HTTP.

use std::collections::BTreeMap;

use mz_sink_guest::documents::{Document, DocumentSink, DocumentStore, Host, ListDocuments};
use mz_sink_guest::*;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

export!(DocumentSink<Imports, Store>, ReadBack, Retire);

/// The settings in `[sink]`.
#[derive(Deserialize, schemars::JsonSchema)]
#[schemars(extend("mz:typed-values" = true, "mz:singleton-key" = true))]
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

impl ListDocuments for Store {
    fn list(&self, host: &impl Host, view: &str, after: Option<&[u8]>, max: u32) -> Result<Page> {
        let encode =
            |text: &[u8]| String::from_iter(text.iter().map(|byte| format!("%{byte:02X}")));
        let view = encode(view.as_bytes());
let after = encode(after.unwrap_or_default());
        let url = format!("{}?prefix={view}/&after={after}&limit={max}", self.url);
        let response = host.send(Request::new("GET", url))?;
        let listing: Listing = match response.status {
            404 => Listing::default(),
            _ => response.success()?.json()?,
        };
        let rows = Vec::from_iter(listing.items.iter().map(|item| &item["value"]));
        Ok(Page {
            rows: serde_json::to_string(&rows)?,
            next: listing.next.map(String::into_bytes),
        })
    }
}

/// One page of the store's listing. The values stay unparsed, so that numbers keep all their
/// digits.
#[derive(Default, Deserialize)]
struct Listing {
    items: Vec<BTreeMap<String, Box<RawValue>>>,
    next: Option<String>,
}

impl Store {
    fn post(&self, host: &impl Host, operation: &str, argument: impl Serialize) -> Result {
        let body = BTreeMap::from([(operation, argument)]);
        let request = Request::new("POST", &self.url).json(&body)?;
        host.send(request)?.success().map(drop)
    }
}
