//! Materialize views in Meilisearch, with one index for each view.
use mz_sink_guest::{documents::*, *};
use serde_json::{Value, json};

mod read_back;
export!(DocumentSink<Imports, Meilisearch>, ReadBack, Retire);

/// The settings in `[sink]`.
#[derive(serde::Deserialize, schemars::JsonSchema)]
#[schemars(extend("mz:typed-values" = true))]
pub struct Meilisearch {
    url: String,
}

impl DocumentStore for Meilisearch {
    const NAME: &str = "meilisearch";
    fn put(&self, host: &impl Host, view: &str, rows: &[Document]) -> Result {
        let path = "/documents?primaryKey=mz_id";
        match self.apply(host, "POST", view, path, json!(rows)) {
            // The server limits the size of a request.
            Err(Error::Permanent(failure)) if failure.code == "status-413" => match rows {
                [row] => host.reject(&row.id, "too-large", "the document is too large"),
                _ => rows
                    .chunks(rows.len().div_ceil(2))
                    .try_for_each(|half| self.put(host, view, half)),
            },
            applied => applied,
        }
    }
    fn delete(&self, host: &impl Host, view: &str, ids: &[String]) -> Result {
        self.apply(host, "POST", view, "/documents/delete-batch", json!(ids))
    }
    fn clear(&self, host: &impl Host, view: &str) -> Result {
        self.apply(host, "DELETE", view, "/documents", json!({}))
    }
    fn remove(&self, host: &impl Host, view: &str) -> Result {
        self.apply(host, "DELETE", view, "", json!({}))
    }
}

impl Meilisearch {
    fn request(&self, method: &str, path: &str) -> Request {
        Request::new(method, format!("{}/{path}", self.url))
            .header("authorization", "Bearer {{secret:meilisearch_key}}")
    }

    /// Enqueues a task, and waits until it is applied.
    fn apply(&self, host: &impl Host, verb: &str, view: &str, path: &str, body: Value) -> Result {
        let send = |request| host.send(request)?.success()?.json::<Value>();
        let request = self.request(verb, &format!("indexes/{view}{path}"));
        let path = format!("tasks/{}", send(request.json(&body)?)?["taskUid"]);
        loop {
            let task = send(self.request("GET", &path))?;
            match (task["status"].as_str(), task["error"]["code"].as_str()) {
                (Some("enqueued" | "processing"), _) => host.sleep_ms(20),
                (Some("succeeded"), _) | (_, Some("index_not_found")) => return Ok(()),
                (_, code) => return Err(Error::retryable("task", code.unwrap_or("canceled"))),
            }
        }
    }
}
