//! The turbopuffer emulator.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use turbopuffer_sim::{Options, Server};

use super::emulated::{Emulated, qualified, value_field};
use super::{Gate, Row, Sink, Target, Traits};

/// The sink derives its names from the first, and must write to neither.
const USER_NAMESPACES: [&str; 2] = ["items", "items-archive"];

pub struct Turbopuffer(Emulated<Server>);

impl Turbopuffer {
    pub async fn start() -> Result<Self> {
        let server = Server::start(Options::default()).await?;
        Emulated::new(server).await.map(Self)
    }

    async fn documents(&self, namespace: &str) -> Result<Vec<Value>> {
        let query = json!({ "rank_by": ["id", "asc"], "limit": 1000, "include_attributes": true });
        let path = format!("/v2/namespaces/{namespace}/query");
        let response = self.0.request("POST", &path, &query).await?;
        Ok(response["rows"].as_array().cloned().unwrap_or_default())
    }

    /// An attribute of the sink's control document.
    async fn control(&self, sink: &Sink, attribute: &str) -> Result<Option<String>> {
        let documents = self.documents("items-control").await?;
        let document = documents.iter().find(|it| it["id"] == sink.id.as_str());
        Ok(document.and_then(|it| Some(it[attribute].as_str()?.to_owned())))
    }

    async fn write(&self, namespace: &str, body: &Value) -> Result<()> {
        let path = format!("/v2/namespaces/{namespace}");
        self.0.request("POST", &path, body).await.map(drop)
    }
}

impl Target for Turbopuffer {
    fn traits(&self) -> Traits {
        Traits {
            separates_sink_ids: true,
            ..Traits::KEYED_STORE
        }
    }

    fn config(&self, sink: &Sink) -> String {
        let url = format!("http://{}", self.0.gate.address(sink));
        self.0.config("turbopuffer", sink)
            + &format!(
                "secrets.turbopuffer_api_key = {{ env = 'TURBOPUFFER_API_KEY', hosts = ['{url}'] }}\n\
                 sink.base_url = '{url}'\nsink.namespace = 'items'"
            )
    }

    fn gate(&self) -> &Gate {
        &self.0.gate
    }

    async fn checkpoint(&self, sink: &Sink) -> Result<Option<String>> {
        self.control(sink, "checkpoint").await
    }

    async fn rows(&self, sink: &Sink) -> Result<Vec<Row>> {
        let Some(active) = self.control(sink, &qualified("active", sink)).await? else {
            return Ok(Vec::new());
        };
        let documents = self.documents(&active).await?;
        let live = documents.iter().filter(|it| it["deleted"] == false);
        live.map(|it| Row::from_json(it, value_field(sink)))
            .collect()
    }

    async fn add_user_data(&self, number: usize) -> Result<()> {
        for namespace in USER_NAMESPACES {
            let rows = json!({ "upsert_rows": [{ "id": number, "owner": "user" }] });
            self.write(namespace, &rows).await?;
        }
        Ok(())
    }

    async fn user_data(&self) -> Result<BTreeMap<String, String>> {
        let mut data = BTreeMap::new();
        for namespace in USER_NAMESPACES {
            let documents = self.documents(namespace).await?;
            data.insert(namespace.to_owned(), json!(documents).to_string());
        }
        Ok(data)
    }

    async fn tamper(&self, sink: &Sink, key: i64) -> Result<()> {
        let active = self
            .control(sink, &qualified("active", sink))
            .await?
            .context("no rows")?;
        let patch = json!({ "id": key.to_string(), value_field(sink): "tampered" });
        self.write(&active, &json!({ "patch_rows": [patch] })).await
    }

    async fn back_up(&mut self) -> Result<()> {
        self.0.back_up();
        Ok(())
    }

    async fn restore(&mut self) -> Result<()> {
        self.0
            .restore(Server::start(Options::default()).await?)
            .await
    }
}
