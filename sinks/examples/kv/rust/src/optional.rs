//! What a sink may leave out: reading the target back for `mz-wasm-sink verify`, and removing
//! everything for `mz-wasm-sink retire`.

use super::*;

/// A page of the store.
#[derive(serde::Deserialize)]
struct Found {
    items: Vec<Item>,
    next: Option<String>,
}

#[derive(serde::Deserialize)]
struct Item {
    /// Unparsed, so that the numbers in `jsonb` keep their digits.
    value: Box<serde_json::value::RawValue>,
}

/// A text as part of a URL.
fn encoded(text: &[u8]) -> String {
    text.iter().map(|byte| format!("%{byte:02X}")).collect()
}

impl<H: Http> ReadBack for Kv<H> {
    fn rows(&mut self, view: usize, after: Option<&[u8]>, max: u32) -> Result<Page> {
        let prefix = format!("{}/[", self.views[view].name);
        let prefix = encoded(prefix.as_bytes());
        let mut url = format!("{}?prefix={prefix}&limit={max}", self.store);
        if let Some(after) = after {
            url += &format!("&after={}", encoded(after));
        }
        let (found, _) = Version::read(&self.http, &url)?;
        let Found { items, next } = found.unwrap_or(Found {
            items: Vec::new(),
            next: None,
        });
        let rows: Vec<_> = items.into_iter().map(|item| item.value).collect();
        Ok(Page {
            rows: serde_json::to_string(&rows)?,
            next: next.map(String::into_bytes),
        })
    }
}

impl<H: Http> Retire for Kv<H> {
    fn belongings(&mut self) -> Result<Vec<String>> {
        let keys = self
            .views
            .iter()
            .map(|view| format!("keys {}/*", view.name));
        Ok(keys.collect())
    }

    fn retire(&mut self, expected: &str, keep_data: bool) -> Result {
        let http = &self.http;
        let store = &self.store;
        let (found, mut version) = Version::read::<String>(http, &format!("{store}/checkpoint"))?;
        if found.as_deref() != Some(expected) {
            return Err(Error::Conflict(found));
        }
        let keys = self.views.iter().map(|view| format!("{}/[", view.name));
        let keys: Vec<_> = if keep_data {
            Vec::new()
        } else {
            keys.collect()
        };
        let change = json!({ "delete_prefix": keys, "set": { "checkpoint": null } });
        version.patch(http, store, &change)
    }
}
