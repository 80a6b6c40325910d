//! The turbopuffer emulator.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use mz_sink_guest::convergent::digest;
use serde_json::{Value, json};
use turbopuffer_sim::{Options, Server};

use super::emulated::{Emulated, qualified, value_field};
use super::{Edit, Gate, Row, Sink, Target, Traits};
use crate::lifecycle::row::{EXTRA, KEY, ROUNDED_DIGITS};

/// The sink derives its names from the first, and must write to neither.
const USER_NAMESPACES: [&str; 2] = ["items", "items-archive"];

#[derive(Clone, Copy)]
pub enum Layout {
    Single,
    /// Each key is a tenant, and values are typed.
    Tenants,
}

pub struct Turbopuffer(Emulated<Server>, Layout);

impl Turbopuffer {
    pub async fn start(layout: Layout) -> Result<Self> {
        let server = Server::start(Options::default()).await?;
        Ok(Self(Emulated::new(server).await?, layout))
    }

    async fn documents(&self, namespace: &str) -> Result<Vec<Value>> {
        let query =
            json!({ "rank_by": ["id", "asc"], "limit": 10_000, "include_attributes": true });
        let path = format!("/v2/namespaces/{namespace}/query");
        let response = self.0.request("POST", &path, &query).await?;
        Ok(response["rows"].as_array().cloned().unwrap_or_default())
    }

    /// An attribute of the sink's control document.
    async fn control(&self, sink: &Sink, attribute: &str) -> Result<Option<String>> {
        let documents = self.documents("items-control").await?;
        let document = documents
            .iter()
            .find(|document| document["id"] == sink.id.as_str());
        Ok(document.and_then(|document| Some(document[attribute].as_str()?.to_owned())))
    }

    async fn active(&self, sink: &Sink) -> Result<String> {
        let active = self.control(sink, &qualified("active", sink)).await?;
        active.context("no rows")
    }

    fn namespace_of(&self, active: &str, key: i64) -> String {
        match self.1 {
            Layout::Single => active.to_owned(),
            Layout::Tenants => format!("{active}-{}", &digest(&key.to_string())[..32]),
        }
    }

    async fn namespaces(&self, active: &str) -> Result<Vec<String>> {
        if matches!(self.1, Layout::Single) {
            return Ok(vec![active.to_owned()]);
        }
        let prefix = format!("tenant/{}/", &digest(active)[..20]);
        let documents = self.documents("items-control").await?;
        let created = documents
            .iter()
            .filter(|document| document["created"] == true);
        let tenants = created.filter_map(|document| document["id"].as_str()?.strip_prefix(&prefix));
        Ok(tenants.map(|tenant| format!("{active}-{tenant}")).collect())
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
            has_template: true,
            rounds_numerics: matches!(self.1, Layout::Tenants),
            ..Traits::KEYED_STORE
        }
    }

    fn config(&self, sink: &Sink) -> String {
        let url = format!("http://{}", self.0.gate.address(sink));
        let is_typed = matches!(self.1, Layout::Tenants);
        let namespace = if is_typed == sink.has(Edit::Template) {
            "items"
        } else {
            "items-{column1}"
        };
        self.0.config("turbopuffer", sink)
            + &format!(
                "secrets.turbopuffer_api_key = {{ env = 'TURBOPUFFER_API_KEY', hosts = ['{url}'] }}\n\
                 sink.base_url = '{url}'\nsink.namespace = '{namespace}'\nsource.typed_values = {is_typed}"
            )
    }

    fn endpoint(&self, sink: &Sink) -> Option<(&str, String)> {
        let url = format!("http://{}", self.0.gate.address(sink));
        Some(("turbopuffer", url))
    }

    fn gate(&self) -> &Gate {
        &self.0.gate
    }

    async fn checkpoint(&self, sink: &Sink) -> Result<Option<String>> {
        self.control(sink, "checkpoint").await
    }

    async fn incarnation(&self, sink: &Sink) -> Result<Option<String>> {
        self.active(sink).await.map(Some)
    }

    async fn rows(&self, sink: &Sink) -> Result<Vec<Row>> {
        let Some(active) = self.control(sink, &qualified("active", sink)).await? else {
            return Ok(Vec::new());
        };
        let mut rows = Vec::new();
        for namespace in self.namespaces(&active).await? {
            let documents = self.documents(&namespace).await?;
            for document in documents
                .iter()
                .filter(|document| document["deleted"] == false)
            {
                let mut row = Row::from_json(document, value_field(sink))?;
                if let Some(extra) = &mut row.extra {
                    ensure!(
                        !extra.ends_with(ROUNDED_DIGITS),
                        "a numeric is stored as a string"
                    );
                    if document[EXTRA].is_f64() {
                        extra.push_str(ROUNDED_DIGITS);
                    }
                }
                ensure!(
                    self.namespace_of(&active, row.key) == namespace,
                    "{row:?} is in another tenant's namespace"
                );
                rows.push(row);
            }
        }
        Ok(rows)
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
        let active = self.active(sink).await?;
        let patch = json!({ "id": key.to_string(), value_field(sink): "tampered" });
        self.write(
            &self.namespace_of(&active, key),
            &json!({ "patch_rows": [patch] }),
        )
        .await
    }

    async fn delete_row(&self, sink: &Sink, key: i64) -> Result<()> {
        let namespace = self.namespace_of(&self.active(sink).await?, key);
        self.write(&namespace, &json!({ "deletes": [key.to_string()] }))
            .await
    }

    async fn copy_row(&self, sink: &Sink, key: i64, to: i64) -> Result<()> {
        // Another key is another tenant, whose namespace would not be the sink's.
        if matches!(self.1, Layout::Tenants) {
            return self.tamper(sink, key).await;
        }
        let active = self.active(sink).await?;
        let id = key.to_string();
        let mut documents = self.documents(&active).await?.into_iter();
        let mut copy = documents
            .find(|document| document["id"] == id.as_str())
            .context("no such row")?;
        let fields = copy.as_object_mut().context("no document")?;
        fields.retain(|name, _| !name.starts_with('$'));
        copy["id"] = to.to_string().into();
        copy[KEY] = to.into();
        self.write(&active, &json!({ "upsert_rows": [copy] })).await
    }

    async fn flush(&mut self) -> Result<bool> {
        self.0.replace(Server::start(Options::default()).await?)?;
        Ok(true)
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
