//! Materialize views in an HTTP key-value store.
//!
//! Every change of the store names the version that it was made for. So one compare-and-set
//! covers rows and checkpoint, and a worker that was overtaken changes nothing any more.

use std::collections::BTreeMap;

use mz_sink_guest::*;
use serde_json::json;

mod optional;
#[cfg(test)]
mod tests;

/// Most bytes of rows in one request, and of one row.
const CHUNK: u32 = 256 << 10;

/// The settings in `[sink]`.
#[derive(serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("mz:schema-changes" = true, "mz:typed-values" = true, "mz:singleton-key" = true))]
pub struct Config {
    /// Where the server is, such as `http://127.0.0.1:7070`.
    url: String,
    /// The store to write to.
    store: String,
}

/// The sink.
pub struct Kv<H> {
    http: H,
    store: String,
    views: Vec<View>,
}

export!(Kv<Imports>, ReadBack, Retire);

impl<H: Http> Sink for Kv<H> {
    type Host = H;
    type Config = Config;

    fn describe() -> Description {
        let name = env!("CARGO_PKG_NAME");
        let version = env!("CARGO_PKG_VERSION");
        Description::keyed(name, version, Guarantee::Convergent)
    }

    fn open(http: H, context: Context<Config>) -> Result<(Self, Option<String>)> {
        log_panics();
        let Context { config, views, .. } = context;
        let store = format!("{}/stores/{}", config.url, config.store);
        let mut sink = Kv { http, store, views };
        sink.checkpoint().map(|checkpoint| (sink, checkpoint))
    }

    fn checkpoint(&mut self) -> Result<Option<String>> {
        Ok(Version::read(&self.http, &format!("{}/checkpoint", self.store))?.0)
    }

    fn write<B: Batch>(&mut self, batch: &mut B, expected: Option<&str>, next: &str) -> Result {
        let http = &self.http;
        let store = &self.store;
        let (found, mut version) = Version::read::<String>(http, &format!("{store}/checkpoint"))?;
        if found.as_deref() != expected {
            return Err(Error::Conflict(found));
        }
        for view in batch.info().snapshot_of {
            let prefix = format!("{}/[", self.views[view as usize].name);
            version.patch(http, store, &json!({ "delete_prefix": [prefix] }))?;
        }
        while let Some(chunk) = batch.next_json(CHUNK)? {
            // A key without a value is deleted.
            let mut set = BTreeMap::new();
            for row in typed_rows(&chunk)? {
                let view = &self.views[row.view];
                let key = format!("{}/{}", view.name, row.key(view)?);
                let fits = row.row.get().len() <= CHUNK as usize;
                if !fits {
                    batch.reject(row.position, "too-large", "the row has more than 256 KiB")?;
                }
                set.insert(key, (fits && row.op == Op::Put).then_some(row.row));
            }
            version.patch(http, store, &BTreeMap::from([("set", set)]))?;
        }
        let mut commit = json!({ "set": { "checkpoint": next } });
        if let removed @ [_, ..] = &StoredView::removed(expected, next)[..] {
            commit["delete_prefix"] = removed.iter().map(|v| format!("{}/[", v.name)).collect();
        }
        version.patch(http, store, &commit)
    }
}
