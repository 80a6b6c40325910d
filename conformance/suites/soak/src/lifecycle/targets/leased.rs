//! The Meilisearch example, which is leased, on a fake with one set of indexes for each sink id.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Result, ensure};
use emulator::{Answer, Api, Call, Server};
use mz_sink_guest::convergent::digest;
use serde_json::{Value, json};

use super::{Edit, Gate, OtherComponent, Row, Sink, Target, Traits, emulated, events};
use crate::lifecycle::row::{KEY, VALUE};

type Documents = BTreeMap<String, Value>;

/// The documents by sink id and index.
type Contents = BTreeMap<(String, String), Documents>;

/// Every task is applied at once.
#[derive(Default)]
struct Indexes(Mutex<Contents>);

impl Indexes {
    fn all(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn with<T>(&self, id: &str, index: &str, action: impl FnOnce(&mut Documents) -> T) -> T {
        action(self.all().entry((id.into(), index.into())).or_default())
    }
}

impl Api for Indexes {
    fn route(&self, _: &str, _: &str) -> &'static str {
        "any"
    }

    fn max_body_bytes(&self) -> usize {
        16 << 20
    }

    fn answer(&self, call: &Call<'_>) -> Answer {
        let path: Vec<_> = call.path.split('/').skip(2).collect();
        let (id, index, rest) = match &path[..] {
            [_, "tasks", _] => return Answer::json(200, &json!({ "status": "succeeded" })),
            [id, "indexes", index, rest @ ..] => (id, index, rest),
            _ => return self.refusal(400, "unknown path"),
        };
        let items: Vec<Value> = serde_json::from_slice(call.body).unwrap_or_default();
        self.with(id, index, |documents| {
            match (call.method, rest) {
                ("GET", ["documents"]) => {
                    let results: Vec<_> = documents.values().collect();
                    return Answer::json(200, &json!({ "results": results }));
                }
                ("POST", ["documents"]) => {
                    documents.extend(items.into_iter().map(|it| (it["mz_id"].to_string(), it)))
                }
                ("POST", ["documents", "delete-batch"]) => {
                    documents.retain(|_, it| !items.contains(&it["mz_id"]))
                }
                ("DELETE", [] | ["documents"]) => documents.clear(),
                _ => return self.refusal(400, "unknown request"),
            }
            Answer::json(202, &json!({ "taskUid": 0 }))
        })
    }

    fn refusal(&self, status: u16, text: &str) -> Answer {
        Answer::json(status, &json!({ "message": text }))
    }
}

pub struct Leased {
    indexes: Arc<Indexes>,
    backup: Contents,
    gate: Gate,
    _server: Server,
}

impl Leased {
    pub async fn start() -> Result<Self> {
        let indexes = Arc::new(Indexes::default());
        let server = Server::start(([127, 0, 0, 1], 0).into(), indexes.clone()).await?;
        let gate = Gate::start(emulated::address(&server)?).await?;
        Ok(Self {
            indexes,
            backup: Contents::new(),
            gate,
            _server: server,
        })
    }
}

fn file_name(sink: &Sink) -> &'static str {
    if sink.has(Edit::Component) {
        "renamed.wasm"
    } else {
        "meilisearch.wasm"
    }
}

/// Changes the name that the component declares, which saves building a second one.
fn rename(component: &mut [u8]) -> Result<()> {
    let is_name =
        |rest: &[u8]| rest.starts_with(b"meilisearch") && !rest.starts_with(b"meilisearch_");
    let found: Vec<_> = (0..component.len())
        .filter(|at| is_name(&component[*at..]))
        .collect();
    ensure!(!found.is_empty(), "the component does not contain its name");
    found.into_iter().for_each(|at| component[at] = b'n');
    Ok(())
}

impl Target for Leased {
    fn traits(&self) -> Traits {
        Traits {
            is_leased: true,
            separates_sink_ids: true,
            other_component: Some(OtherComponent::Renamed),
            ..Traits::KEYED_STORE
        }
    }

    fn config(&self, sink: &Sink) -> String {
        let (id, origin) = (&sink.id, format!("http://{}", self.gate.address(sink)));
        // The fake ignores this part of the path.
        let version = if sink.has(Edit::Setting) { "v2" } else { "v1" };
        format!(
            "component.file = '{}'
checkpoint.store = 'file:{id}.checkpoint'
grants.http = ['{origin}']
secrets.meilisearch_key = {{ env = '{}', hosts = ['{origin}'] }}
sink.url = '{origin}/{version}/{id}'",
            file_name(sink),
            e2e::API_KEY_VARIABLE,
        )
    }

    fn component_file(&self, sink: &Sink) -> Result<Option<(&str, Vec<u8>)>> {
        let mut component = std::fs::read(e2e::guest("meilisearch")?)?;
        if sink.has(Edit::Component) {
            rename(&mut component)?;
        }
        Ok(Some((file_name(sink), component)))
    }

    fn gate(&self) -> &Gate {
        &self.gate
    }

    async fn checkpoint(&self, sink: &Sink) -> Result<Option<String>> {
        Ok(events::checkpoint(sink))
    }

    async fn rows(&self, sink: &Sink) -> Result<Vec<Row>> {
        self.indexes.with(&sink.id, sink.view_name(), |documents| {
            documents
                .values()
                .map(|it| Row::from_json(it, VALUE))
                .collect()
        })
    }

    async fn tamper(&self, sink: &Sink, key: i64) -> Result<()> {
        self.indexes.with(&sink.id, sink.view_name(), |documents| {
            for document in documents.values_mut().filter(|it| it[KEY] == key) {
                document[VALUE] = "tampered".into();
            }
        });
        Ok(())
    }

    async fn delete_row(&self, sink: &Sink, key: i64) -> Result<()> {
        self.indexes.with(&sink.id, sink.view_name(), |documents| {
            documents.retain(|_, it| it[KEY] != key);
        });
        Ok(())
    }

    async fn copy_row(&self, sink: &Sink, _: i64, to: i64) -> Result<()> {
        let id = digest(&json!([to.to_string()]).to_string());
        let document = json!({ "mz_id": id, KEY: to, VALUE: "tampered" });
        self.indexes.with(&sink.id, sink.view_name(), |documents| {
            documents.insert(document["mz_id"].to_string(), document);
        });
        Ok(())
    }

    async fn back_up(&mut self) -> Result<()> {
        self.backup.clone_from(&self.indexes.all());
        Ok(())
    }

    // The checkpoint is not in the target, so only a sink that verifies itself notices a restore.
    async fn restore(&mut self) -> Result<()> {
        Ok(())
    }

    async fn restore_rows(&mut self) -> Result<()> {
        self.indexes.all().clone_from(&self.backup);
        Ok(())
    }
}
