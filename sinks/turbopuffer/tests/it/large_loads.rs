//! Snapshots against the emulator: its backlog, failed requests, crashes, and what embeddings cost.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::cell::{Cell, RefCell};
use std::time::Duration;

use mz_sink_guest::testing::ChunkBatch;
use mz_sink_guest::{
    Clock, ColumnType, Context, Error, Http, HttpError, Info, Level, Log, ReadBack, Request, Sink,
    Values, View,
};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use turbopuffer_sim::{Indexing, Server};
use turbopuffer_sink::Turbopuffer;

use crate::support::*;
use crate::vectors::texts;

const SERVICE: &str = "https://embeddings.test";

type Interceptor = Box<dyn FnMut(&World, &Request) -> Option<Answer>>;

/// The emulator and an embeddings service. Sleeping advances the emulator's clock.
struct World {
    server: Server,
    client: reqwest::Client,
    runtime: Runtime,
    settings: Value,
    interceptor: RefCell<Interceptor>,
    /// Texts that the service or turbopuffer has embedded.
    embedded: Cell<usize>,
    throttled: Cell<usize>,
    writes: Cell<u64>,
}

impl World {
    fn new(mut settings: Value) -> Self {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let runtime = Runtime::new().unwrap();
        let server = runtime.block_on(Server::start(Default::default())).unwrap();
        settings["region"] = Value::Null;
        settings["base_url"] = json!(server.url());
        settings["max_request_rows"] = json!(10);
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        Self {
            server,
            client,
            runtime,
            settings,
            interceptor: RefCell::new(Box::new(|_, _| None)),
            embedded: Cell::new(0),
            throttled: Cell::new(0),
            writes: Cell::new(0),
        }
    }

    fn embedding(endpoint: &str) -> Self {
        Self::new(json!({"transforms": [{
            "attribute": "meaning", "sources": ["title"], "endpoint": endpoint, "model": "m", "dimensions": 2,
        }]}))
    }

    fn deliver(&self, request: &Request) -> Answer {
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
        let vectors = body["upsert_columns"]["meaning"]
            .as_array()
            .into_iter()
            .flatten();
        self.embedded
            .update(|n| n + vectors.filter(|vector| vector.is_null()).count());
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
            raw(status, &response.text().await.unwrap(), &[])
        })
    }

    fn intercept(&self, interceptor: impl FnMut(&World, &Request) -> Option<Answer> + 'static) {
        *self.interceptor.borrow_mut() = Box::new(interceptor);
    }

    /// Nothing arrives after this many writes of rows.
    fn crash_after(&self, mut writes: usize) {
        self.intercept(move |_, request| {
            if writes == 0 {
                return Some(Err(HttpError::Denied("killed".into())));
            }
            writes -= usize::from(has_rows(request));
            None
        });
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        let request = Request::new(method, format!("{}{path}", self.server.url()))
            .json(body)
            .unwrap();
        self.deliver(&request).unwrap().json().unwrap()
    }

    fn namespaces(&self) -> Vec<String> {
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

    fn documents(&self, namespace: &str) -> Vec<Value> {
        let query = json!({"rank_by": ["id", "asc"], "limit": 10_000, "include_attributes": true});
        self.call("POST", &format!("/v2/namespaces/{namespace}/query"), &query)["rows"]
            .as_array()
            .unwrap()
            .clone()
    }

    fn active(&self) -> Vec<Value> {
        self.documents(
            self.documents("docs-control")[0]["active"]
                .as_str()
                .unwrap(),
        )
    }

    fn open(&self, view: View) -> (Turbopuffer<&Self>, Option<String>) {
        let context = Context {
            sink_id: "sink-1".into(),
            config: config(self.settings.clone()),
            views: vec![view],
        };
        Turbopuffer::open(self, context).unwrap()
    }

    /// A new worker claims the sink and writes one batch.
    fn write(&self, mut batch: ChunkBatch) -> Result<(), Error> {
        let (mut sink, stored) = self.open(view(
            "v",
            1,
            &[("id", ColumnType::Uint64), ("title", ColumnType::Text)],
        ));
        self.writes.update(|n| n + 1);
        batch.info.epoch = self.writes.get();
        let claim = format!("claim {}", batch.info.epoch);
        sink.write(
            &mut ChunkBatch::new(Info::default(), []),
            stored.as_deref(),
            &claim,
        )?;
        sink.write(&mut batch, Some(&claim), &format!("after {claim}"))
    }
}

impl Http for &World {
    type Exchange = Answer;

    fn start(&self, request: Request) -> Result<Answer, HttpError> {
        let intercepted = self.interceptor.borrow_mut()(self, &request);
        Ok(intercepted.unwrap_or_else(|| self.deliver(&request)))
    }
}

impl Clock for &World {
    fn now_ms(&self) -> u64 {
        NOW
    }

    fn monotonic_ns(&self) -> u64 {
        0
    }

    fn sleep_ms(&self, milliseconds: u32) {
        self.server
            .advance_indexing(Duration::from_millis(milliseconds.into()));
    }
}

impl Log for &World {
    fn log(&self, _: Level, _: &str, _: &[(&str, &str)]) {}
}

fn body(request: &Request) -> Value {
    serde_json::from_slice(&request.body).unwrap_or_default()
}

fn has_rows(request: &Request) -> bool {
    body(request).get("upsert_columns").is_some()
}

/// Rows whose titles are `x`, `xx` and so on.
fn puts(rows: u32) -> ChunkBatch {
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

fn snapshot(rows: u32) -> ChunkBatch {
    let mut batch = puts(rows);
    batch.info.snapshot_of = vec![0];
    batch
}

#[test]
fn a_snapshot_larger_than_the_backlog_is_loaded_once_and_indexed_before_the_switch() {
    let world = World::new(json!({}));
    world.server.set_indexing(Indexing {
        rows_per_second: 1,
        max_rows: 50,
        ..Indexing::default()
    });
    world.intercept(|world, request| {
        let name = body(request)["patch_rows"][0]["active"]
            .as_str()?
            .to_owned();
        let metadata = world.call(
            "GET",
            &format!("/v2/namespaces/{name}/metadata"),
            &json!({}),
        );
        assert_eq!(metadata["index"]["status"], "up-to-date");
        None
    });
    world.write(snapshot(500)).unwrap();
    assert!(world.throttled.get() > 0);
    assert_eq!((world.namespaces().len(), world.active().len()), (1, 500));
}

#[test]
fn any_request_of_a_load_can_fail_without_repeating_other_work() {
    let world = World::embedding(SERVICE);
    let mut requests = 0;
    world.intercept(move |world, request| {
        let is_switch = body(request)["patch_rows"][0]["active"].is_string();
        if !is_switch
            && (request.url.contains("docs-control")
                || request.url.contains('?')
                || body(request)["create_namespace"] == true)
        {
            return None;
        }
        requests += 1;
        match requests % 4 {
            1 => Some(raw(503, "", &[])),
            2 => Some(raw(429, "", &[("retry-after", "30")])),
            3 if request.url != SERVICE => Some(
                world
                    .deliver(request)
                    .and(Err(HttpError::MaybeSent("timeout".into()))),
            ),
            _ => None,
        }
    });
    world.write(snapshot(50)).unwrap();
    assert_eq!(
        (
            world.namespaces().len(),
            world.active().len(),
            world.embedded.get()
        ),
        (1, 50, 50)
    );
}

#[test]
fn a_timed_out_request_that_arrives_after_the_switch_changes_nothing() {
    let world = World::new(json!({}));
    let (delay, delayed) = std::sync::mpsc::sync_channel(1);
    world.intercept(move |_, request| {
        (has_rows(request) && delay.try_send(request.clone()).is_ok())
            .then(|| Err(HttpError::MaybeSent("timeout".into())))
    });
    world.write(snapshot(11)).unwrap();
    let newer = json!({"upsert_rows": [{"id": 1, "mz_timestamp": 200, "deleted": true}]});
    world.call(
        "POST",
        &format!("/v2/namespaces/{}", world.namespaces()[0]),
        &newer,
    );
    world.deliver(&delayed.try_recv().unwrap()).unwrap();
    assert_eq!(world.active()[0]["deleted"], true);
}

#[test]
fn failed_snapshots_are_deleted_before_the_first_commit() {
    let world = World::new(json!({}));
    for _ in 0..3 {
        world.crash_after(1);
        world.write(snapshot(30)).unwrap_err();
        assert_eq!(world.namespaces().len(), 1);
    }
    world.intercept(|_, request| has_rows(request).then(|| raw(503, "", &[])));
    assert!(matches!(
        world.write(snapshot(30)),
        Err(Error::Retryable(_))
    ));
    assert_eq!(world.namespaces().len(), 0);
}

#[test]
fn each_text_is_embedded_once_across_crashes_retries_and_snapshots() {
    for endpoint in [SERVICE, "turbopuffer"] {
        let world = World::embedding(endpoint);
        for writes in [3, 1, 1, 2, 1, 4] {
            world.crash_after(writes);
            world.write(snapshot(50)).unwrap_err();
            assert!(world.namespaces().len() <= 4);
        }
        world.intercept(|_, _| None);
        for batch in [snapshot(50), puts(60), puts(60), snapshot(70)] {
            let rows = batch.info.rows as usize;
            world.write(batch).unwrap();
            assert_eq!(
                (world.embedded.get(), world.active().len()),
                (rows, rows),
                "{endpoint}"
            );
        }
        for document in world.active() {
            assert_eq!(
                document["meaning"][0].as_f64(),
                document["id"].as_f64(),
                "{endpoint}"
            );
        }
    }
}

#[test]
fn another_model_reuses_nothing_and_costs_one_probe_of_its_size() {
    let mut world = World::embedding(SERVICE);
    world.write(snapshot(5)).unwrap();
    world.settings["transforms"][0]["model"] = json!("large");
    world.write(snapshot(5)).unwrap();
    assert_eq!(world.embedded.get(), 11);
}

#[test]
fn a_rounded_key_with_a_hashed_id_is_read_back_exactly() {
    let world = World::new(json!({"types": {"n": "float"}}));
    let (mut sink, _) = world.open(view(
        "v",
        2,
        &[("t", ColumnType::Text), ("n", ColumnType::Numeric(None))],
    ));
    let (long, exact) = ("x".repeat(100), "0.12345678901234567890123");
    let mut batch = changes(vec![full(texts(&[&long])), full(texts(&[exact]))], 1);
    batch.info.snapshot_of = vec![0];
    sink.write(&mut batch, None, "A").unwrap();
    let rows: Value = serde_json::from_str(&sink.rows(0, None, 10).unwrap().rows).unwrap();
    assert_eq!(rows, json!([{"t": long, "n": exact}]));
}
