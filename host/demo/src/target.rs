//! Reads the target over HTTP, as its readers do.

use anyhow::{Context, bail};
use serde_json::{Value, json};

use crate::program::API_KEY;
use crate::proof::Rows;
use crate::recording::Recording;

/// Documents requested at once (API limit).
const PAGE: usize = 10_000;

/// The emulator.
pub struct Target {
    url: String,
    client: reqwest::Client,
}

impl Target {
    /// The emulator at `url`.
    pub fn new(url: String) -> anyhow::Result<Self> {
        // The emulator speaks plain HTTP, but reqwest needs a TLS configuration.
        let provider = mz_sink_connect::tls::crypto_provider();
        let tls = rustls::ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(rustls::RootCertStore::empty())
            .with_no_client_auth();
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .no_proxy()
            .build()?;
        Ok(Self { url, client })
    }

    async fn query(&self, namespace: &str, query: &Value) -> anyhow::Result<Option<Vec<Value>>> {
        let response = self
            .client
            .post(format!("{}/v2/namespaces/{namespace}/query", self.url))
            .bearer_auth(API_KEY)
            .json(query)
            .send()
            .await?;
        if response.status().as_u16() == 404 {
            return Ok(None);
        }
        if !response.status().is_success() {
            bail!(
                "the emulator responded to a query with {}",
                response.status()
            );
        }
        let mut answer: Value = response.json().await?;
        match answer["rows"].take() {
            Value::Array(rows) => Ok(Some(rows)),
            _ => bail!("the emulator responded to a query without rows"),
        }
    }

    /// Deletes a document, as another writer might.
    pub async fn delete(&self, namespace: &str, id: &str) -> anyhow::Result<()> {
        let request = self
            .client
            .post(format!("{}/v2/namespaces/{namespace}", self.url));
        let request = request
            .bearer_auth(API_KEY)
            .json(&json!({ "deletes": [id] }));
        request.send().await?.error_for_status()?;
        Ok(())
    }

    /// The id of the live document that has been unchanged for longest.
    pub async fn oldest(&self, namespace: &str) -> anyhow::Result<String> {
        let query = json!({
            "rank_by": ["mz_timestamp", "asc"],
            "filters": ["deleted", "Eq", false],
            "limit": 1,
        });
        let found = self.query(namespace, &query).await?.unwrap_or_default();
        let id = found.first().and_then(|document| document["id"].as_str());
        Ok(id.context("the target is empty")?.to_owned())
    }

    /// The committed frontier and the namespace that readers should use; `None` before the first
    /// commit.
    pub async fn committed(&self) -> anyhow::Result<Option<(u64, String)>> {
        let query = json!({
            "rank_by": ["id", "asc"],
            "filters": ["id", "Eq", "demo"],
            "limit": 1,
            "include_attributes": true,
        });
        let Some(rows) = self.query("demo-control", &query).await? else {
            return Ok(None);
        };
        let Some(document) = rows.first() else {
            return Ok(None);
        };
        let text = document["checkpoint"]
            .as_str()
            .context("the control document holds no checkpoint")?;
        let checkpoint: Value = serde_json::from_str(text)?;
        let frontier = checkpoint["frontier"]
            .as_str()
            .map(str::parse)
            .transpose()?;
        let active = document["active"].as_str().map(Into::into);
        Ok(frontier.zip(active))
    }

    /// All live documents, as rows of the view.
    pub async fn documents(&self, namespace: &str, recording: &Recording) -> anyhow::Result<Rows> {
        let mut rows = Rows::new();
        let mut after: Option<String> = None;
        loop {
            let live = json!(["deleted", "Eq", false]);
            let filters = match &after {
                None => live,
                Some(id) => json!(["And", [live, ["id", "Gt", id]]]),
            };
            let page = self
                .query(
                    namespace,
                    &json!({
                        "rank_by": ["id", "asc"],
                        "filters": filters,
                        "limit": PAGE,
                        "include_attributes": true,
                    }),
                )
                .await?
                .context("the active namespace does not exist")?;
            for document in &page {
                let row: Vec<_> = recording
                    .columns
                    .iter()
                    .map(|column| exact_text(document, column))
                    .collect();
                rows.insert(row[recording.key].clone().unwrap_or_default(), row);
            }
            after = match page.last() {
                Some(last) if page.len() == PAGE => last["id"].as_str().map(Into::into),
                _ => return Ok(rows),
            };
        }
    }
}

/// A column's value in Materialize's text form. A `numeric` that its float has rounded is also stored
/// with all of its digits.
fn exact_text(document: &Value, column: &str) -> Option<String> {
    text(&document[format!("mz_exact_{column}")]).or_else(|| text(&document[column]))
}

/// A value in Materialize's text form.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::Bool(b) => Some(if *b { "t" } else { "f" }.into()),
        Value::String(text) => Some(text.clone()),
        // Materialize prints a whole number without a fraction.
        Value::Number(number) if number.is_f64() => number.as_f64().map(|float| float.to_string()),
        other => Some(other.to_string()),
    }
}
