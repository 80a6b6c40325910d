//! Reads the target over HTTP, as its readers do.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::API_KEY;

/// Documents requested at once (API limit).
pub(crate) const PAGE: usize = 10_000;

/// The name of the control namespace in the tests' configuration.
pub(crate) const CONTROL: &str = "checkpoints";

/// A commit, as the target shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The committed frontier, in milliseconds since the epoch. The target has all changes before
    /// it.
    pub frontier: u64,
    /// The namespace for readers. With several views, this is that of the first view by name.
    pub namespace: String,
    /// The namespaces, if there are several views.
    pub namespaces: BTreeMap<String, String>,
    /// The epoch of the worker that committed.
    pub epoch: u64,
}

/// The emulator.
pub struct Target {
    url: String,
    client: reqwest::Client,
}

impl Target {
    pub(crate) fn new(url: String) -> Self {
        // reqwest is built without a TLS provider, so this sets one. It fails if there is one
        // already.
        let _ = mz_sink_connect::tls::crypto_provider().install_default();
        Self {
            url,
            client: reqwest::Client::new(),
        }
    }

    async fn query(&self, namespace: &str, query: &Value) -> anyhow::Result<Option<Vec<Value>>> {
        let Some(mut answer) = self.ask(namespace, query).await? else {
            return Ok(None);
        };
        let Value::Array(rows) = answer["rows"].take() else {
            anyhow::bail!("a query was answered without rows");
        };
        Ok(Some(rows))
    }

    /// Returns the response to one or several queries; `None` when the namespace does not exist.
    pub(crate) async fn ask(
        &self,
        namespace: &str,
        query: &Value,
    ) -> anyhow::Result<Option<Value>> {
        let url = format!("{}/v2/namespaces/{namespace}/query", self.url);
        let request = self.client.post(url).bearer_auth(API_KEY).json(query);
        let response = request.send().await?;
        if response.status().as_u16() == 404 {
            return Ok(None);
        }
        ensure!(
            response.status().is_success(),
            "{} to a query",
            response.status()
        );
        Ok(Some(response.json().await?))
    }

    /// The last commit; `None` before the first.
    ///
    /// # Errors
    /// When the target returns an unexpected response.
    pub async fn committed(&self) -> anyhow::Result<Option<Committed>> {
        let query = json!({
            "rank_by": ["id", "asc"],
            "filters": ["id", "Eq", "e2e"],
            "limit": 1,
            "include_attributes": true,
        });
        let rows = self.query(CONTROL, &query).await?.unwrap_or_default();
        let Some(document) = rows.first() else {
            return Ok(None);
        };
        let text = document["checkpoint"].as_str().context("no checkpoint")?;
        let checkpoint: Value = serde_json::from_str(text)?;
        let Some(frontier) = checkpoint["frontier"].as_str() else {
            return Ok(None);
        };
        let epoch = &checkpoint["epoch"];
        let epoch = epoch
            .as_str()
            .map(str::parse)
            .transpose()?
            .or(epoch.as_u64());
        let attributes = document.as_object().into_iter().flatten();
        let namespaces: BTreeMap<_, _> = attributes
            .filter_map(|(name, value)| {
                let view = name.strip_prefix("active-")?;
                Some((view.to_owned(), value.as_str()?.to_owned()))
            })
            .collect();
        let namespace = document["active"].as_str().map(str::to_owned);
        Ok(Some(Committed {
            frontier: frontier.parse()?,
            namespace: namespace
                .or_else(|| namespaces.values().next().cloned())
                .context("no active namespace")?,
            namespaces,
            epoch: epoch.context("no epoch")?,
        }))
    }

    /// Returns the documents of a namespace that are deleted, or those that are not.
    ///
    /// # Errors
    /// When the namespace does not exist.
    pub async fn documents(&self, namespace: &str, deleted: bool) -> anyhow::Result<Vec<Value>> {
        let wanted = json!(["deleted", "Eq", deleted]);
        let mut documents = Vec::new();
        let mut filters = wanted.clone();
        loop {
            let query = json!({
                "rank_by": ["id", "asc"],
                "filters": filters,
                "limit": PAGE,
                "include_attributes": true,
            });
            let page = self.query(namespace, &query).await?;
            let page = page.with_context(|| format!("namespace {namespace} does not exist"))?;
            let last = page.last().map(|document| document["id"].clone());
            let full = page.len() == PAGE;
            documents.extend(page);
            match last {
                Some(id) if full => filters = json!(["And", [wanted, ["id", "Gt", id]]]),
                _ => return Ok(documents),
            }
        }
    }
}
