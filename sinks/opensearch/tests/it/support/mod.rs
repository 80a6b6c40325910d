//! Runs the sink in this process. A [`Worker`] does what the host does.
//!
//! With `OPENSEARCH_URL`, tests use that server instead of the emulator if they inject no faults. Such a
//! URL has no password.

mod http;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

use mz_sink_guest::testing::{ChunkBatch, Rejected};
use mz_sink_guest::{
    Chunk, ChunkParts, Column, ColumnData, ColumnType, Context, Error, Info, Sink, Values, View,
};
use opensearch_sim::{Fault, FaultRule, Match, Options, Product, Server};
use opensearch_sink::OpenSearch;
use serde_json::{Value, json};

pub use http::Net;

/// What tests call the alias of readers.
const ALIAS: &str = "docs";

/// The sink as the component has it.
pub type Opened = OpenSearch<Net>;

/// The server and its clients.
pub struct Search {
    /// The emulator, even if a real server is used.
    pub server: Server,
    pub net: Net,
    /// The id with which the sink is opened.
    pub sink_id: &'static str,
    /// Stands for [`ALIAS`] in all names. Tests that run at the same time share a real server.
    alias: String,
    // Last, because the server runs on it.
    _runtime: tokio::runtime::Runtime,
}

impl Search {
    /// A real server, or the emulator if there is none.
    pub fn start() -> Self {
        let mut search = Self::emulated();
        if let Ok(url) = std::env::var("OPENSEARCH_URL") {
            let random = RandomState::new().hash_one(std::process::id());
            search.net = Net::new(url.trim_end_matches('/'));
            search.alias = format!("sink-test-{random:016x}");
        }
        search
    }

    /// For tests that inject faults.
    pub fn emulated() -> Self {
        Self::of(Product::OpenSearch)
    }

    /// An emulator of this product.
    pub fn of(product: Product) -> Self {
        Self::with(Options {
            product,
            ..Options::default()
        })
    }

    pub fn with(options: Options) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let server = runtime.block_on(Server::start(options)).expect("starts");
        Search {
            net: Net::new(&server.url()),
            sink_id: "sink-1",
            alias: ALIAS.into(),
            server,
            _runtime: runtime,
        }
    }

    /// Opens the sink with these settings in addition to `url` and `index`.
    pub fn open(&self, extra: &Value, views: &[View]) -> Result<(Opened, Option<String>), Error> {
        let mut config = json!({ "url": self.net.url(), "index": ALIAS });
        for (name, value) in extra.as_object().expect("an object") {
            config[name] = value.clone();
        }
        let config = self.named(&config.to_string());
        Opened::open(
            self.net.clone(),
            Context {
                sink_id: self.sink_id.into(),
                config: serde_json::from_str(&config).expect("a configuration"),
                views: views.to_vec(),
            },
        )
    }

    /// A text with the names that the server has.
    pub fn named(&self, text: &str) -> String {
        text.replace(ALIAS, &self.alias)
    }

    /// Sends a request that does not come from the sink. Returns the status and the JSON.
    pub fn ask(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let body = match body {
            Value::Null => String::new(),
            body => self.named(&body.to_string()),
        };
        let response = self.net.ask(method, &self.named(path), body);
        let response = response.expect("answers");
        let text = String::from_utf8_lossy(&response.body);
        let text = text.replace(&self.alias, ALIAS);
        let json = serde_json::from_str(&text).unwrap_or_default();
        (response.status, json)
    }

    /// The same for a request that must succeed.
    pub fn ok(&self, method: &str, path: &str, body: Value) -> Value {
        let (status, response) = self.ask(method, path, body);
        assert!(status < 300, "{method} {path}: {response}");
        response
    }

    /// What readers of an alias see, by id.
    pub fn seen(&self, alias: &str) -> BTreeMap<String, Value> {
        let (status, found) = self.ask("POST", &format!("/{alias}/_search?size=1000"), json!({}));
        assert_eq!(status, 200, "{found}");
        let hits = found["hits"]["hits"].as_array().expect("hits").iter();
        let hits = hits.map(|hit| {
            let id = hit["_id"].as_str().expect("an id").to_owned();
            (id, hit["_source"].clone())
        });
        hits.collect()
    }

    /// The values of column `v` that readers see, by key.
    pub fn values(&self) -> Vec<(String, String)> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let seen = self.seen("docs").into_iter();
        seen.map(|(id, row)| (id, text(&row["v"]))).collect()
    }

    /// The only index behind an alias.
    pub fn index(&self, alias: &str) -> String {
        let (status, found) = self.ask("GET", &format!("/{alias}/_alias"), Value::Null);
        assert_eq!(status, 200, "{found}");
        let found = found.as_object().expect("an object");
        assert_eq!(found.len(), 1, "{found:?}");
        found.keys().next().expect("an index").clone()
    }

    /// Injects a fault into the next request with this path.
    pub fn fault(&self, method: &str, path: &str, fault: Fault) {
        self.server.add_faults([FaultRule {
            matches: Match {
                method: Some(method.into()),
                path_prefix: Some(path.into()),
                ..Match::default()
            },
            ..FaultRule::next(fault)
        }]);
    }

    /// The number of bulk requests so far.
    pub fn bulk_requests(&self) -> u64 {
        let counts = self.server.request_counts();
        let bulk = counts.iter().filter(|c| c.route == "POST /{index}/_bulk");
        bulk.map(|count| count.count).sum()
    }
}

impl Drop for Search {
    fn drop(&mut self) {
        if self.alias != ALIAS {
            for path in [
                "/docs*?expand_wildcards=all",
                "/_index_template/docs*",
                "/_template/docs*",
                "/_ingest/pipeline/docs*",
                "/_snapshot/docs/backup",
                "/_snapshot/docs",
            ] {
                // A test that has passed does not fail because of this.
                let _ = self.net.ask("DELETE", &self.named(path), String::new());
            }
        }
    }
}

/// A view with a text key `k` and a text `v`.
pub fn view(name: &str) -> View {
    typed(name, &[("k", ColumnType::Text), ("v", ColumnType::Text)])
}

/// A view whose first column is the key.
pub fn typed(name: &str, columns: &[(&str, ColumnType)]) -> View {
    let column = |(name, ty): &(&str, ColumnType)| Column {
        name: (*name).to_owned(),
        ty: ty.clone(),
        nullable: true,
    };
    View {
        name: name.to_owned(),
        columns: columns.iter().map(column).collect(),
        key: vec![0],
    }
}

/// Rows of [`view`]: each with a key, and a value unless it was deleted.
pub type Rows<'a> = &'a [(&'a str, Option<&'a str>)];

pub fn chunk(view: u32, timestamp: u64, rows: Rows<'_>) -> Chunk {
    let keys = Values::texts(rows.iter().map(|(key, _)| *key));
    let values = Values::texts(rows.iter().map(|(_, value)| value.unwrap_or_default()));
    let ops = rows.iter().map(|(_, value)| u8::from(value.is_none()));
    columns(
        view,
        timestamp,
        ops.collect(),
        vec![ColumnData::new(None, keys), ColumnData::new(None, values)],
    )
}

/// A chunk with all rows at one time. `ops` has 1 for each deleted row.
pub fn columns(view: u32, timestamp: u64, ops: Vec<u8>, columns: Vec<ColumnData>) -> Chunk {
    let rows = ops.len() as u32;
    Chunk::new(ChunkParts {
        view,
        rows,
        first_row: 0,
        timestamps: vec![timestamp; rows as usize],
        ops,
        counts: Vec::new(),
        ordinals: (0..rows).collect(),
        columns,
    })
    .expect("a chunk")
}

/// An opened sink, and what the host knows of it.
pub struct Worker {
    pub sink: Opened,
    pub text: Option<String>,
    pub frontier: Option<u64>,
    pub epoch: u64,
    pub generation: u64,
    /// The rows that the last batch rejected.
    pub rejected: Vec<Rejected>,
}

impl Worker {
    /// Opens the sink for one view, and takes an epoch.
    pub fn start(search: &Search, extra: Value) -> Self {
        Self::with(search, &extra, &[view("v")])
    }

    pub fn with(search: &Search, extra: &Value, views: &[View]) -> Self {
        let (mut sink, text) = search.open(extra, views).expect("opens");
        if text.is_some() {
            assert_eq!(sink.checkpoint().expect("can go on"), text);
        }
        let stored = text.as_deref().unwrap_or_default().split(' ');
        let stored: Vec<Option<u64>> = stored.map(|part| part.parse().ok()).collect();
        let part = |index: usize| stored.get(index).copied().flatten();
        let mut worker = Worker {
            sink,
            text,
            frontier: part(1),
            epoch: part(0).unwrap_or(0) + 1,
            generation: 1,
            rejected: Vec::new(),
        };
        let frontier = worker.frontier;
        worker.write(frontier, &[], []).expect("takes an epoch");
        worker
    }

    /// Writes a batch up to a frontier, as the host does. `snapshot_of` are views that the batch has
    /// completely.
    pub fn write(
        &mut self,
        upper: Option<u64>,
        snapshot_of: &[u32],
        chunks: impl IntoIterator<Item = Chunk>,
    ) -> Result<(), Error> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let chunks: Vec<_> = chunks.into_iter().collect();
        let info = Info {
            lower: self.frontier.unwrap_or(0),
            upper: upper.unwrap_or(0),
            committed: self.frontier,
            generation: self.generation,
            epoch: self.epoch,
            rows: chunks.iter().map(|chunk| chunk.len() as u64).sum(),
            bytes: 0,
            snapshot_of: snapshot_of.to_vec(),
        };
        let attempt = COUNT.fetch_add(1, Ordering::Relaxed);
        let frontier = upper.map_or_else(|| "none".into(), |upper| upper.to_string());
        let next = format!("{} {frontier} attempt-{attempt}", self.epoch);
        let mut batch = ChunkBatch::new(info, chunks);
        let written = self.sink.write(&mut batch, self.text.as_deref(), &next);
        self.rejected = batch.rejected;
        written?;
        self.text = Some(next);
        self.frontier = upper;
        Ok(())
    }

    /// Loads a snapshot, which is committed up to `upper`.
    pub fn load(&mut self, upper: u64, rows: Rows<'_>) {
        self.generation += 1;
        let chunk = chunk(0, upper - 1, rows);
        self.write(Some(upper), &[0], [chunk]).expect("a snapshot");
    }

    /// Writes changes of the last millisecond before `upper`.
    pub fn change(&mut self, upper: u64, rows: Rows<'_>) -> Result<(), Error> {
        self.write(Some(upper), &[], [chunk(0, upper - 1, rows)])
    }
}

/// What a failed call tells the operator.
pub fn told(error: Error) -> (&'static str, String, String) {
    match error {
        Error::Retryable(failure) => ("retryable", failure.code.clone(), failure.text()),
        Error::Permanent(failure) => ("permanent", failure.code.clone(), failure.text()),
        Error::Unknown(failure) => ("unknown", failure.code.clone(), failure.text()),
        Error::Conflict(found) => ("conflict", String::new(), found.unwrap_or_default()),
    }
}
