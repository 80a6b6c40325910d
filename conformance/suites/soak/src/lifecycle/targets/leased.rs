//! The Meilisearch example, which is leased, on a fake with one set of indexes for each sink id.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::indexes::{Contents, Indexes, NOTE, Quirks};
use emulator::Server;
use serde_json::{Value, json};

use super::{Edit, Gate, OtherComponent, Row, Sink, Target, Traits, emulated, events};
use crate::lifecycle::row::{KEY, SIZE_LIMIT, VALUE};
use crate::lifecycle::shared::FIRST_FOREIGN_KEY;

/// Who writes to the sink's indexes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tenancy {
    Exclusive,
    /// Other users have documents there. The service also lags, throttles and normalises keys.
    Shared,
}

pub struct Leased {
    indexes: Arc<Indexes>,
    is_shared: bool,
    backup: Contents,
    gate: Gate,
    _server: Server,
}

impl Leased {
    pub async fn start(tenancy: Tenancy) -> Result<Self> {
        let is_shared = tenancy == Tenancy::Shared;
        let quirks = is_shared.then(|| Quirks {
            lag: Duration::from_millis(300),
            throttles_reads: Some(17),
            throttles_writes: Some(19),
            normalizes: Some(KEY),
            ..Quirks::default()
        });
        let (indexes, server) = Indexes::start(quirks.unwrap_or_default()).await?;
        let gate = Gate::start(emulated::address(&server)?).await?;
        Ok(Self {
            indexes,
            is_shared,
            backup: Contents::new(),
            gate,
            _server: server,
        })
    }
}

fn is_foreign(document: &Value) -> bool {
    document.get(NOTE).is_some()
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
            is_shared: self.is_shared,
            separates_sink_ids: true,
            other_component: Some(OtherComponent::Renamed),
            ..Traits::KEYED_STORE
        }
    }

    fn config(&self, sink: &Sink) -> String {
        let id = &sink.id;
        let origin = format!("http://{}", self.gate.address(sink));
        // The fake ignores this part of the path.
        let version = if sink.has(Edit::Setting) { "v2" } else { "v1" };
        let (other_rows, settle_time) = if self.is_shared {
            ("keep", "1s")
        } else {
            ("replace", "0s")
        };
        format!(
            "component.file = '{}'
checkpoint.store = 'file:{id}.checkpoint'
target.other_rows = '{other_rows}'
verify.settle_time = '{settle_time}'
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
        let documents = self.indexes.documents(&sink.id, sink.view_name());
        let own = documents.iter().filter(|document| !is_foreign(document));
        own.map(|document| Row::from_json(document, VALUE))
            .collect()
    }

    async fn enforce_size_limit(&self, sink: &Sink) -> Result<()> {
        let limit = (self.is_shared && sink.rejects_bad_rows).then_some(SIZE_LIMIT);
        self.indexes.state().quirks.max_document_bytes = limit;
        Ok(())
    }

    async fn add_foreign_row(&self, sink: &Sink, key: i64) -> Result<()> {
        let document = json!({ KEY: key, VALUE: "foreign", NOTE: "mine" });
        self.indexes
            .insert(&sink.id, sink.view_name(), KEY, document);
        Ok(())
    }

    async fn user_data(&self) -> Result<BTreeMap<String, String>> {
        let mut found = BTreeMap::new();
        for ((account, index), documents) in &self.indexes.state().contents {
            for document in documents.values().filter(|document| is_foreign(document)) {
                // In a record with a key of the view, only the note is the user's.
                let is_whole = document[KEY].as_i64() >= Some(FIRST_FOREIGN_KEY);
                let value = if is_whole { document } else { &document[NOTE] };
                found.insert(
                    format!("{account}/{index}/{}", document[KEY]),
                    value.to_string(),
                );
            }
        }
        Ok(found)
    }

    async fn tamper(&self, sink: &Sink, key: i64) -> Result<()> {
        self.indexes.edit(&sink.id, sink.view_name(), |documents| {
            for document in documents
                .values_mut()
                .filter(|document| document[KEY] == key)
            {
                document[VALUE] = "tampered".into();
            }
        });
        Ok(())
    }

    async fn delete_row(&self, sink: &Sink, key: i64) -> Result<()> {
        self.indexes.edit(&sink.id, sink.view_name(), |documents| {
            documents.retain(|_, document| document[KEY] != key);
        });
        Ok(())
    }

    async fn copy_row(&self, sink: &Sink, _: i64, to: i64) -> Result<()> {
        if self.is_shared {
            return self.add_foreign_row(sink, to).await;
        }
        let document = json!({ KEY: to, VALUE: "tampered" });
        self.indexes
            .insert(&sink.id, sink.view_name(), KEY, document);
        Ok(())
    }

    async fn reset_consumer(&mut self) -> Result<()> {
        if self.is_shared {
            for documents in self.indexes.state().contents.values_mut() {
                documents.retain(|_, document| is_foreign(document));
            }
        }
        Ok(())
    }

    async fn back_up(&mut self) -> Result<()> {
        self.backup.clone_from(&self.indexes.state().contents);
        Ok(())
    }

    // The checkpoint is not in the target, so only a sink that verifies itself notices a restore.
    async fn restore(&mut self) -> Result<()> {
        Ok(())
    }

    async fn restore_rows(&mut self) -> Result<()> {
        let mut state = self.indexes.state();
        let current = std::mem::replace(&mut state.contents, self.backup.clone());
        // A shared target keeps a deleted row that somebody restores, so the checks could not expect the view.
        if self.is_shared {
            for (index, documents) in state.contents.iter_mut() {
                documents.retain(|id, _| current[index].contains_key(id));
            }
        }
        Ok(())
    }
}
