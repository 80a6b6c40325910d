//! A host whose requests go to the emulator.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::cell::{Cell, RefCell};
use std::time::Duration;

use mz_sink_guest::testing::ChunkBatch;
use mz_sink_guest::{
    Clock, ColumnType, Context, Error, Http, HttpError, Info, Level, Log, Request, Sink, Values,
    View,
};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use turbopuffer_sim::Server;
use turbopuffer_sink::Turbopuffer;

use super::*;
use crate::vectors::texts;

pub const SERVICE: &str = "https://embeddings.test";

type Interceptor = Box<dyn FnMut(&World, &Request) -> Option<Answer>>;

/// The emulator and an embeddings service. Sleeping advances the emulator's clock.
pub struct World {
    pub server: Server,
    client: reqwest::Client,
    runtime: Runtime,
    pub settings: Value,
    pub view: View,
    pub elapsed_ms: Cell<u64>,
    interceptor: RefCell<Interceptor>,
    /// Texts that the service or turbopuffer has embedded.
    pub embedded: Cell<usize>,
    pub throttled: Cell<usize>,
    /// The messages that the sink has logged with the field `mz:finding`.
    pub findings: RefCell<Vec<String>>,
    writes: Cell<u64>,
}

impl World {
    pub fn new(mut settings: Value) -> Self {
        let _ = mz_sink_connect::tls::crypto_provider().install_default();
        let runtime = Runtime::new().unwrap();
        let server = runtime.block_on(Server::start(Default::default())).unwrap();
        settings["region"] = Value::Null;
        settings["base_url"] = json!(server.url());
        settings["max_request_rows"] = json!(10);
        let client = reqwest::Client::builder()
            .tls_certs_only([])
            .no_proxy()
            .build()
            .unwrap();
        Self {
            server,
            client,
            runtime,
            settings,
            view: titled(),
            elapsed_ms: Cell::new(0),
            interceptor: RefCell::new(Box::new(|_, _| None)),
            embedded: Cell::new(0),
            throttled: Cell::new(0),
            findings: RefCell::default(),
            writes: Cell::new(0),
        }
    }

    pub fn embedding(endpoint: &str) -> Self {
        Self::new(json!({"transforms": [{
            "attribute": "meaning", "sources": ["title"], "endpoint": endpoint, "model": "m", "dimensions": 2,
        }]}))
    }

    pub fn deliver(&self, request: &Request) -> Answer {
        let body = body(request);
        if request.url == SERVICE {
            let default = if body["model"] == "large" { 3 } else { 2 };
            let size = body["dimensions"].as_u64().unwrap_or(default) as usize;
            let inputs = body["input"]
                .as_array()
                .unwrap()
                .iter()
                .map(|text| text.as_str().unwrap().len());
            let data: Vec<_> = inputs
                .enumerate()
                .map(|(index, n)| json!({"index": index, "embedding": vec![n; size]}))
                .collect();
            self.embedded.update(|n| n + data.len());
            return answer(200, json!({ "data": data }));
        }
        let columns = &body["upsert_columns"];
        let is_embedded =
            body["schema"]["title"]["embed"].is_object() && columns["meaning"].is_null();
        let texts = if is_embedded {
            columns["id"].as_array().map_or(0, Vec::len)
        } else {
            0
        };
        self.runtime.block_on(async {
            let builder = self
                .client
                .request(request.method.parse().unwrap(), &request.url);
            let response = builder
                .header("content-type", "application/json")
                .body(request.body.clone())
                .send()
                .await
                .unwrap();
            let status = response.status().as_u16();
            self.throttled.update(|n| n + usize::from(status == 429));
            self.embedded
                .update(|n| n + if status == 200 { texts } else { 0 });
            raw(status, &response.text().await.unwrap(), &[])
        })
    }

    pub fn intercept(&self, interceptor: impl FnMut(&World, &Request) -> Option<Answer> + 'static) {
        *self.interceptor.borrow_mut() = Box::new(interceptor);
    }

    /// Nothing arrives after this many writes of rows.
    pub fn crash_after(&self, mut writes: usize) {
        self.intercept(move |_, request| {
            if writes == 0 {
                return Some(Err(HttpError::Denied("killed".into())));
            }
            writes -= usize::from(has_rows(request));
            None
        });
    }

    pub fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        let request = Request::new(method, format!("{}{path}", self.server.url()))
            .json(body)
            .unwrap();
        self.deliver(&request).unwrap().json().unwrap()
    }

    /// This gives the API key all permissions again.
    pub fn namespaces(&self) -> Vec<String> {
        self.server.set_account(Default::default());
        let listing = self.call(
            "GET",
            &format!("/v1/namespaces?prefix={}", prefix("docs")),
            &json!({}),
        );
        listing["namespaces"]
            .as_array()
            .unwrap()
            .iter()
            .map(|n| n["id"].as_str().unwrap().into())
            .collect()
    }

    pub fn documents(&self, namespace: &str) -> Vec<Value> {
        let query = json!({"rank_by": ["id", "asc"], "limit": 10_000, "include_attributes": true});
        self.call("POST", &format!("/v2/namespaces/{namespace}/query"), &query)["rows"]
            .as_array()
            .unwrap()
            .clone()
    }

    pub fn active(&self) -> Vec<Value> {
        self.documents(&self.active_name())
    }

    pub fn active_name(&self) -> String {
        self.documents("docs-control")[0]["active"]
            .as_str()
            .unwrap()
            .into()
    }

    pub fn open(&self, view: View) -> (Turbopuffer<&Self>, Option<String>) {
        let context = Context {
            sink_id: "sink-1".into(),
            config: config(self.settings.clone()),
            views: vec![view],
        };
        Turbopuffer::open(self, context).unwrap()
    }

    /// Diagnoses `sink`, and returns the warnings that it reports as findings.
    pub fn warnings(&self, sink: &mut Turbopuffer<&Self>) -> Vec<String> {
        self.findings.take();
        mz_sink_guest::Diagnose::diagnose(sink).unwrap();
        self.findings.take()
    }

    /// A new worker claims the sink and writes one batch.
    pub fn write(&self, mut batch: ChunkBatch) -> Result<(), Error> {
        self.run(&mut batch).map(drop)
    }

    /// Like [`Self::write`], but returns the worker's sink.
    pub fn run(&self, batch: &mut ChunkBatch) -> Result<Turbopuffer<&Self>, Error> {
        let (mut sink, stored) = self.open(self.view.clone());
        self.writes.update(|n| n + 1);
        batch.info.epoch = self.writes.get();
        let claim = format!("claim {}", batch.info.epoch);
        sink.write(
            &mut ChunkBatch::new(Info::default(), []),
            stored.as_deref(),
            &claim,
        )?;
        sink.write(batch, Some(&claim), &format!("after {claim}"))?;
        Ok(sink)
    }
}

/// Makes the sink store the vectors of one request before it asks for more, so that a crash loses none.
pub fn one_request_at_a_time(world: &mut World, texts: u32) {
    world.settings["requests_in_flight"] = json!(1);
    world.settings["transforms"][0]["batch_texts"] = json!(texts);
}

pub fn titled() -> View {
    view(
        "v",
        1,
        &[("id", ColumnType::Uint64), ("title", ColumnType::Text)],
    )
}

impl Http for &World {
    type Exchange = Answer;

    fn start(&self, request: Request) -> Result<Answer, HttpError> {
        // An interceptor can run another worker, whose requests are not intercepted.
        let interceptor = self.interceptor.try_borrow_mut().ok();
        let intercepted = interceptor.and_then(|mut intercept| intercept(self, &request));
        Ok(intercepted.unwrap_or_else(|| self.deliver(&request)))
    }
}

impl Clock for &World {
    fn now_ms(&self) -> u64 {
        NOW + self.elapsed_ms.get()
    }

    fn monotonic_ns(&self) -> u64 {
        self.elapsed_ms.get() * 1_000_000
    }

    fn sleep_ms(&self, milliseconds: u32) {
        self.elapsed_ms.update(|ms| ms + u64::from(milliseconds));
        self.server
            .advance_indexing(Duration::from_millis(milliseconds.into()));
    }
}

impl Log for &World {
    fn log(&self, _: Level, message: &str, fields: &[(&str, &str)]) {
        if matches!(fields, [("mz:finding", _), ..]) {
            let text = mz_sink_guest::testing::logged_text(message, fields);
            self.findings.borrow_mut().push(text);
        }
    }
}

pub fn body(request: &Request) -> Value {
    serde_json::from_slice(&request.body).unwrap_or_default()
}

pub fn has_rows(request: &Request) -> bool {
    body(request).get("upsert_columns").is_some()
}

/// Rows whose titles are `x`, `xx` and so on.
pub fn puts(rows: u32) -> ChunkBatch {
    let titles: Vec<_> = (1..=rows as usize).map(|n| "x".repeat(n)).collect();
    let titles: Vec<_> = titles.iter().map(String::as_str).collect();
    changes(
        vec![
            full(Values::Uints((1..=rows.into()).collect())),
            full(texts(&titles)),
        ],
        rows,
    )
}

pub fn snapshot(rows: u32) -> ChunkBatch {
    as_snapshot(puts(rows))
}

/// Rows with these titles and the ids 1, 2 and so on, at timestamp `time`.
pub fn rows_at(time: u64, titles: &[&str]) -> ChunkBatch {
    let rows = titles.len() as u32;
    let chunk = Chunk::new(ChunkParts {
        view: 0,
        rows,
        first_row: 0,
        timestamps: vec![time; titles.len()],
        ops: vec![0; titles.len()],
        counts: Vec::new(),
        ordinals: (0..rows).collect(),
        columns: vec![
            full(Values::Uints((1..=rows.into()).collect())),
            full(texts(titles)),
        ],
    });
    let mut batch = puts(rows);
    batch.chunks = vec![chunk.unwrap()];
    batch
}

pub fn as_snapshot(mut batch: ChunkBatch) -> ChunkBatch {
    batch.info.snapshot_of = vec![0];
    batch
}
