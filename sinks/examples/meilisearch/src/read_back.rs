//! Optional: lets `verify` and `test` read the indexes.

use mz_sink_guest::documents::{Host, ListDocuments};
use mz_sink_guest::{Page, Result};
use serde_json::Value;

use crate::Meilisearch;

impl ListDocuments for Meilisearch {
    fn list(&self, host: &impl Host, view: &str, after: Option<&[u8]>, max: u32) -> Result<Page> {
        let offset: u64 = serde_json::from_slice(after.unwrap_or(b"0"))?;
        let path = format!("indexes/{view}/documents?offset={offset}&limit={max}");
        let response = host.send(self.request("GET", &path))?;
        if response.status == 404 {
            return Ok(Page {
                rows: "[]".into(),
                next: None,
            });
        }
        let page = response.success()?.json::<Value>()?;
        let end = offset + u64::from(max);
        Ok(Page {
            rows: page["results"].to_string(),
            next: (page["total"].as_u64() > Some(end)).then(|| end.to_string().into_bytes()),
        })
    }
}
