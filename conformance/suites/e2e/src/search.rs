//! Runs the sink for OpenSearch and Elasticsearch.
//!
//! With `OPENSEARCH_URL`, tests use that server instead of the emulator if they inject no faults. Such a
//! URL has no password.

use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use opensearch_sim::{Options, Product, Server};
use serde_json::{Value, json};

use crate::{API_KEY, Committed, Host, Table, Wait, World, late, programs, proof};

/// How long readers may see parts of batches in a row.
const UNEQUAL: Duration = Duration::from_secs(10);

/// The alias that readers search in the emulator.
const ALIAS: &str = "e2e";

/// The sink, with Materialize and a search server.
pub struct Search {
    /// Materialize, and a folder for the test's files.
    pub world: Arc<World>,
    /// The emulator, even if a real server is used. Tests can inject faults and read its request log.
    pub server: Server,
    /// The alias that readers search. Tests that run at the same time share a real server.
    pub alias: String,
    url: String,
    component: PathBuf,
    client: reqwest::Client,
}

impl Search {
    /// Starts the servers, unless there is a real OpenSearch.
    ///
    /// # Errors
    /// When a server cannot be started, or the component is not built.
    pub async fn start() -> anyhow::Result<Self> {
        Self::real(World::start().await?).await
    }

    /// The same with an existing Materialize.
    ///
    /// # Errors
    /// When the server cannot be started, or the component is not built.
    pub async fn real(world: World) -> anyhow::Result<Self> {
        let mut search = Self::with(world, Product::OpenSearch).await?;
        if let Ok(url) = std::env::var("OPENSEARCH_URL") {
            search.url = url.trim_end_matches('/').to_owned();
            let random = RandomState::new().hash_one(std::process::id());
            search.alias = format!("e2e-test-{random:016x}");
        }
        Ok(search)
    }

    /// For a test that injects faults.
    ///
    /// # Errors
    /// When a server cannot be started, or the component is not built.
    pub async fn emulated() -> anyhow::Result<Self> {
        Self::with(World::start().await?, Product::OpenSearch).await
    }

    /// An emulator of one of the products, with an existing Materialize.
    ///
    /// # Errors
    /// When the server cannot be started, or the component is not built.
    pub async fn with(world: World, product: Product) -> anyhow::Result<Self> {
        let options = Options {
            product,
            authorization: Some(format!("Bearer {API_KEY}")),
            ..Options::default()
        };
        let server = Server::start(options).await?;
        Ok(Self {
            world: Arc::new(world),
            alias: ALIAS.into(),
            url: server.url(),
            server,
            component: programs::guest("opensearch")?,
            client: reqwest::Client::new(),
        })
    }

    /// The component.
    #[must_use]
    pub fn component(&self) -> &Path {
        &self.component
    }

    /// Returns a configuration for a table whose first column is the key.
    ///
    /// # Errors
    /// When the component cannot be compiled.
    pub fn config(&self, table: &Table) -> anyhow::Result<String> {
        let url = &self.url;
        let alias = &self.alias;
        let header = "Bearer {{secret:turbopuffer_api_key}}";
        let headers = format!("headers = {{ authorization = \"{header}\" }}");
        let sink = format!("url = \"{url}\"\nindex = \"{alias}\"\n{headers}\n");
        self.world.config_for(&self.component, table, url, &sink)
    }

    /// Starts the sink for a table.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn host(&self, table: &Table) -> anyhow::Result<Host> {
        self.host_with(&self.config(table)?)
    }

    /// The same with a given configuration.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn host_with(&self, config: &str) -> anyhow::Result<Host> {
        Host::start_component(&self.component, &self.world.config_file(config)?)
    }

    /// Sends a request that does not come from the sink. `None` when something does not exist.
    ///
    /// # Errors
    /// When the server rejects it.
    pub async fn ask(
        &self,
        method: &str,
        path: &str,
        body: &Value,
    ) -> anyhow::Result<Option<Value>> {
        let url = format!("{}{path}", self.url);
        let mut wait = Wait::new(format!("a response to {method} {path}"));
        loop {
            let request = self.client.request(method.parse()?, &url);
            let response = request.bearer_auth(API_KEY).json(body).send().await?;
            match response.status().as_u16() {
                404 => return Ok(None),
                // The shards of a new index are not ready at once.
                503 => wait.pending(503).await?,
                _ => return Ok(Some(response.error_for_status()?.json().await?)),
            }
        }
    }

    /// The last commit; `None` before the first.
    ///
    /// # Errors
    /// When the server returns an unexpected response.
    pub async fn committed(&self) -> anyhow::Result<Option<Committed>> {
        let path = format!("/{}-control/_doc/e2e", self.alias);
        let Some(control) = self.ask("GET", &path, &json!({})).await? else {
            return Ok(None);
        };
        let control = &control["_source"];
        let text = control["checkpoint"].as_str().context("no checkpoint")?;
        let checkpoint: Value = serde_json::from_str(text)?;
        let Some(frontier) = control["frontier"].as_u64() else {
            return Ok(None);
        };
        let epoch = &checkpoint["epoch"];
        let epoch = epoch.as_u64().or_else(|| epoch.as_str()?.parse().ok());
        let active = control["active"].as_object().context("no indices")?;
        let index = active.values().next().and_then(Value::as_str);
        Ok(Some(Committed {
            frontier,
            namespace: index.context("no active index")?.to_owned(),
            namespaces: active
                .iter()
                .filter_map(|(view, index)| Some((view.clone(), index.as_str()?.to_owned())))
                .collect(),
            epoch: epoch.context("no epoch")?,
        }))
    }

    /// What readers see: at most 10,000 documents. `None` when they have no alias.
    ///
    /// # Errors
    /// When the server returns an unexpected response.
    pub async fn documents(&self) -> anyhow::Result<Option<Vec<Value>>> {
        let search = format!("/{}/_search?size=10000", self.alias);
        let Some(mut found) = self.ask("POST", &search, &json!({})).await? else {
            return Ok(None);
        };
        let hits: Vec<Value> = serde_json::from_value(found["hits"]["hits"].take())?;
        let sources = hits.into_iter().map(|mut hit| hit["_source"].take());
        Ok(Some(sources.collect()))
    }

    /// Waits until everything written so far is committed, and compares what readers see with the
    /// table AS OF the committed frontier - 1.
    ///
    /// # Errors
    /// When there are differences, when it takes too long, or when the program ends.
    pub async fn caught_up(&self, table: &Table, host: &mut Host) -> anyhow::Result<Committed> {
        let time = self.world.now(table).await?;
        let mut wait = Wait::new(format!("a commit of {time} that readers see"));
        let mut before = None;
        let mut differs_since = None;
        loop {
            wait.pending_on(host, &before).await?;
            before = self.committed().await?;
            let Some(committed) = before.clone().filter(|before| before.frontier > time) else {
                continue;
            };
            // The alias follows the first commit. Only a look between two commits can be compared.
            let Some(found) = self.documents().await? else {
                continue;
            };
            if self.committed().await? != before {
                continue;
            }
            let as_of = committed.frontier - 1;
            let sql = format!("SELECT * FROM {} AS OF {as_of}", table.name);
            let rows = self.world.sql(&[&sql]).await?;
            let differences = proof::differences(&table.columns, &rows, &found);
            if differences.is_empty() {
                return Ok(committed);
            }
            // Readers may have seen a part of the next batch, but not for long.
            if differs_since.get_or_insert_with(Instant::now).elapsed() > UNEQUAL {
                bail!("AS OF {as_of}:\n{}", differences.join("\n"));
            }
        }
    }

    /// Waits until this many requests have got a fault. Returns them.
    ///
    /// # Errors
    /// When that takes too long, or the program ends.
    pub async fn faulted(&self, count: usize, host: &mut Host) -> anyhow::Result<Vec<String>> {
        late::faulted(&self.server, count, host).await
    }

    /// Waits until this many requests are delayed.
    ///
    /// # Errors
    /// When that takes too long, or the program ends.
    pub async fn held(&self, count: usize, host: &mut Host) -> anyhow::Result<()> {
        late::held(&self.server, count, host).await
    }
}

impl Drop for Search {
    /// Leaves nothing behind in a real server.
    fn drop(&mut self) {
        if self.alias != ALIAS {
            let indices = format!("{}/{}*?expand_wildcards=all", self.url, self.alias);
            let deleted = reqwest::Client::new().delete(indices).send();
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let deletion =
                std::thread::spawn(move || runtime.map(|runtime| runtime.block_on(deleted)));
            // A test that has passed does not fail because of this.
            let _ = deletion.join();
        }
    }
}
