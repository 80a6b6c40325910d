//! Views in a key-value store, with nothing but `put` and `delete`.
use mz_sink_guest::{documents::*, *};
use std::collections::BTreeMap;

export!(DocumentSink<Imports, Minimal>);

/// The settings in `[sink]`.
#[derive(serde::Deserialize, schemars::JsonSchema)]
#[schemars(extend("mz:typed-values" = true))]
pub struct Minimal {
    url: String,
}

impl DocumentStore for Minimal {
    const NAME: &str = "minimal";
    fn put(&self, host: &impl Host, view: &str, rows: &[Document]) -> Result {
        let set = rows
            .iter()
            .map(|row| (format!("{view}/{}", row.id), Some(row)));
        self.post(host, set.collect())
    }
    fn delete(&self, host: &impl Host, view: &str, ids: &[String]) -> Result {
        let set = ids.iter().map(|id| (format!("{view}/{id}"), None));
        self.post(host, set.collect())
    }
}

impl Minimal {
    fn post(&self, host: &impl Host, set: BTreeMap<String, Option<&Document>>) -> Result {
        let request = Request::new("POST", &self.url).json(&BTreeMap::from([("set", set)]))?;
        host.send(request)?.success().map(drop)
    }
}
