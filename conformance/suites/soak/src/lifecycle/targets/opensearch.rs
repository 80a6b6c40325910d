//! The OpenSearch emulator.

use std::collections::BTreeMap;

use anyhow::Result;
use opensearch_sim::{Options, Server};
use serde_json::{Value, json};

use super::emulated::{Emulated, qualified, value_field};
use super::{Gate, Row, Sink, Target, Traits};
use crate::lifecycle::row::KEY;

/// It has the prefix of the sink's indices.
const USER_INDEX: &str = "items-archive";

pub struct OpenSearch(Emulated<Server>);

impl OpenSearch {
    pub async fn start() -> Result<Self> {
        let server = Server::start(Options::default()).await?;
        Emulated::new(server).await.map(Self)
    }

    async fn documents(&self, index: &str) -> Result<Vec<Value>> {
        let path = format!("/{index}/_search?size=1000");
        let response = self.0.request("POST", &path, &json!({})).await?;
        let hits = response["hits"]["hits"].as_array().into_iter().flatten();
        Ok(hits.map(|hit| hit["_source"].clone()).collect())
    }

    async fn put(&self, index: &str, id: &str, document: &Value) -> Result<()> {
        let path = format!("/{index}/_doc/{id}?refresh=true");
        self.0.request("PUT", &path, document).await.map(drop)
    }
}

impl Target for OpenSearch {
    fn traits(&self) -> Traits {
        Traits {
            // The sink compares `rename` itself, before the host does.
            setting_error: "sink-permanent",
            ..Traits::KEYED_STORE
        }
    }

    fn config(&self, sink: &Sink) -> String {
        let address = self.0.gate.address(sink);
        self.0.config("opensearch", sink)
            + &format!("sink.url = 'http://{address}'\nsink.index = 'items'")
    }

    fn gate(&self) -> &Gate {
        &self.0.gate
    }

    async fn checkpoint(&self, sink: &Sink) -> Result<Option<String>> {
        let path = format!("/items-control/_doc/{}", sink.id);
        let control = self.0.request("GET", &path, &json!({})).await?;
        Ok(control["_source"]["checkpoint"].as_str().map(str::to_owned))
    }

    async fn rows(&self, sink: &Sink) -> Result<Vec<Row>> {
        let documents = self.documents(&qualified("items", sink)).await?;
        let row = |document| Row::from_json(document, value_field(sink));
        documents.iter().map(row).collect()
    }

    async fn add_user_data(&self, number: usize) -> Result<()> {
        let document = json!({ "number": number });
        self.put(USER_INDEX, &number.to_string(), &document).await
    }

    async fn user_data(&self) -> Result<BTreeMap<String, String>> {
        let documents = self.documents(USER_INDEX).await?.into_iter();
        let entry = |document: Value| {
            (
                format!("{USER_INDEX}/{}", document["number"]),
                document.to_string(),
            )
        };
        Ok(documents.map(entry).collect())
    }

    async fn tamper(&self, sink: &Sink, key: i64) -> Result<()> {
        // Without a timestamp, a backup with this document could seem to lack the last batch.
        let document =
            json!({ KEY: key, value_field(sink): "tampered", "mz_timestamp": 1_u64 << 42 });
        self.put(&qualified("items", sink), &key.to_string(), &document)
            .await
    }

    async fn delete_row(&self, sink: &Sink, key: i64) -> Result<()> {
        let path = format!("/{}/_doc/{key}?refresh=true", qualified("items", sink));
        self.0.request("DELETE", &path, &json!({})).await.map(drop)
    }

    async fn copy_row(&self, sink: &Sink, _: i64, to: i64) -> Result<()> {
        self.tamper(sink, to).await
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
