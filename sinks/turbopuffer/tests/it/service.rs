//! Scenarios that need nothing but turbopuffer's public API. `cargo xtask test --only turbopuffer` can run
//! them against the service; otherwise they use the emulator.
//!
//! Each uses namespaces with a unique prefix, and deletes them even if it fails.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant, SystemTime};

use mz_sink_guest::testing::ChunkBatch;
use mz_sink_guest::{
    Clock, ColumnType, Context, Diagnose, Error, Http, HttpError, Info, Level, Log, Maintain,
    ReadBack, Request, Retire, Sink, Values, View,
};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use turbopuffer_sim::Server;
use turbopuffer_sink::Turbopuffer;

use crate::support::world::{as_snapshot, rows_at, titled};
use crate::support::*;
use crate::vectors::texts;

/// These are not the official clients' variables, so that a plain `cargo test` never uses an account.
const URL: &str = "TURBOPUFFER_TEST_URL";
const KEY: &str = "TURBOPUFFER_TEST_API_KEY";

struct Service {
    url: String,
    key: String,
    namespace: String,
    /// Every namespace that a request was about to create.
    created: RefCell<BTreeSet<String>>,
    checkpoints: Cell<u64>,
    started: Instant,
    client: reqwest::Client,
    emulator: Option<Server>,
    runtime: Runtime,
}

impl Service {
    fn new() -> Self {
        let _ = mz_sink_connect::tls::crypto_provider().install_default();
        let runtime = Runtime::new().unwrap();
        let (url, key, emulator, client) = match std::env::var(URL) {
            Ok(url) => (
                url,
                std::env::var(KEY).expect(KEY),
                None,
                reqwest::Client::builder(),
            ),
            Err(_) => {
                let server = runtime.block_on(Server::start(Default::default())).unwrap();
                (
                    server.url(),
                    "key".into(),
                    Some(server),
                    reqwest::Client::builder().no_proxy(),
                )
            }
        };
        Self {
            url,
            key,
            namespace: format!("mz-wasm-sink-test-{:x}", RandomState::new().hash_one(0)),
            created: RefCell::default(),
            checkpoints: Cell::new(0),
            started: Instant::now(),
            client: client.timeout(Duration::from_secs(120)).build().unwrap(),
            emulator,
            runtime,
        }
    }

    /// Starts a worker, which fences earlier ones. A `namespace` in `settings` is appended to the unique one.
    fn worker(&self, sink_id: &str, mut settings: Value, view: View) -> Worker<'_> {
        settings["region"] = Value::Null;
        settings["base_url"] = json!(self.url);
        let suffix = settings["namespace"].as_str().unwrap_or_default();
        settings["namespace"] = json!(format!("{}{suffix}", self.namespace));
        let context = Context {
            sink_id: sink_id.into(),
            config: config(settings),
            views: vec![view],
        };
        let (sink, stored) = Turbopuffer::open(self, context).unwrap();
        let epoch = self.checkpoints.get() + 1;
        let mut worker = Worker {
            service: self,
            sink,
            stored,
            epoch,
        };
        worker.write(ChunkBatch::new(Info::default(), [])).unwrap();
        worker
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        for name in self.created.take() {
            let request = Request::new("DELETE", format!("{}/v2/namespaces/{name}", self.url));
            if !(&*self)
                .send(request)
                .is_ok_and(|response| matches!(response.status, 200 | 404))
            {
                eprintln!("failed to delete the namespace {name}");
            }
        }
    }
}

struct Worker<'a> {
    service: &'a Service,
    sink: Turbopuffer<&'a Service>,
    stored: Option<String>,
    epoch: u64,
}

impl Worker<'_> {
    fn write(&mut self, mut batch: ChunkBatch) -> Result<(), Error> {
        self.service.checkpoints.update(|n| n + 1);
        let next = self.service.checkpoints.get().to_string();
        batch.info.epoch = self.epoch;
        self.sink.write(&mut batch, self.stored.as_deref(), &next)?;
        assert_eq!(batch.rejected, [], "{:?}", batch.server_messages);
        self.stored = Some(next);
        Ok(())
    }

    /// Reads all rows, in pages of two.
    fn rows(&mut self) -> Vec<Value> {
        let mut rows = Vec::new();
        let mut after = None::<Vec<u8>>;
        loop {
            let page = self.sink.rows(0, after.as_deref(), 2).unwrap();
            let page_rows = page.rows.replace(r#","mz:rejected":"absent""#, "");
            rows.extend(serde_json::from_str::<Vec<Value>>(&page_rows).unwrap());
            after = page.next;
            if after.is_none() {
                return rows;
            }
        }
    }

    fn titles(&mut self) -> Value {
        self.rows().iter().map(|row| row["title"].clone()).collect()
    }
}

impl Http for &Service {
    type Exchange = Answer;

    fn start(&self, request: Request) -> Result<Answer, HttpError> {
        if world::body(&request)["create_namespace"] == true {
            let name = request.url.rsplit('/').next().unwrap();
            self.created.borrow_mut().insert(name.into());
        }
        let builder = self
            .client
            .request(request.method.parse().unwrap(), &request.url);
        let builder = builder
            .bearer_auth(&self.key)
            .header("content-type", "application/json");
        let exchange = async {
            let response = builder.body(request.body).send().await?;
            Ok::<_, reqwest::Error>((response.status().as_u16(), response.text().await?))
        };
        let (status, text) = self
            .runtime
            .block_on(exchange)
            .map_err(|error| HttpError::MaybeSent(format!("{error:?}")))?;
        // The rows are made up, so a failing test can show every message of the server.
        if status != 200 {
            println!("{} {}: {status} {text}", request.method, request.url);
        }
        Ok(raw(status, &text, &[]))
    }
}

impl Clock for &Service {
    fn now_ms(&self) -> u64 {
        SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
    }

    fn monotonic_ns(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64
    }

    fn sleep_ms(&self, milliseconds: u32) {
        std::thread::sleep(Duration::from_millis(milliseconds.into()));
    }
}

impl Log for &Service {
    fn log(&self, level: Level, message: &str, fields: &[(&str, &str)]) {
        println!("{level:?}: {message} {fields:?}");
    }
}

fn delete_of_first_row() -> ChunkBatch {
    let mut batch = changes(Vec::new(), 0);
    batch.info.rows = 1;
    batch.chunks = vec![chunk(
        0,
        vec![full(Values::Uints(vec![1])), with_nulls(0, texts(&[""]))],
        1,
        &[0],
    )];
    batch
}

#[test]
fn changes_survive_a_restart_and_late_writes_change_nothing() {
    let service = Service::new();
    let settings = json!({"full_text_search": {"title": true}, "tombstone_grace": "1h"});
    let mut first = service.worker("a", settings.clone(), titled());
    println!("warnings: {:?}", first.sink.diagnose().unwrap());
    first
        .write(as_snapshot(rows_at(60, &["a", "b", "c"])))
        .unwrap();
    let mut second = service.worker("a", settings, titled());
    second.write(rows_at(80, &["A", "B"])).unwrap();
    second.write(delete_of_first_row()).unwrap();
    second.sink.maintain(100).unwrap();
    let late = first.write(rows_at(70, &["late", "late"]));
    assert_eq!(late, Err(Error::Conflict(second.stored.clone())));
    assert_eq!(second.titles(), json!(["B", "c"]));
}

#[test]
fn a_new_snapshot_and_retirement_leave_a_second_sink_alone() {
    let service = Service::new();
    let [mut sink, mut other] =
        ["a", "b"].map(|id| service.worker(id, json!({"retired_grace": "0s"}), titled()));
    other.write(as_snapshot(rows_at(60, &["other"]))).unwrap();
    sink.write(as_snapshot(rows_at(60, &["a", "b"]))).unwrap();
    sink.write(as_snapshot(rows_at(70, &["new"]))).unwrap();
    assert_eq!(sink.sink.belongings().unwrap().len(), 2);
    sink.sink.maintain(100).unwrap();
    assert_eq!(
        (sink.sink.belongings().unwrap().len(), sink.titles()),
        (1, json!(["new"]))
    );
    sink.sink
        .retire(sink.stored.as_deref().unwrap(), false)
        .unwrap();
    assert_eq!(sink.sink.belongings().unwrap(), [""; 0]);
    assert_eq!(sink.sink.checkpoint(), Ok(None));
    assert_eq!(other.titles(), json!(["other"]));
}

#[test]
fn each_attribute_type_is_accepted_and_read_back() {
    const UUID: &str = "0b5c1f1e-7a0c-4d0e-9d53-0c2f4b7f9a11";
    let (columns, values): (Vec<_>, Vec<_>) = [
        ("k", ColumnType::Text, texts(&["key"])),
        ("flag", ColumnType::Boolean, Values::Booleans(vec![1])),
        ("int", ColumnType::Int64, Values::Ints(vec![-1])),
        ("float", ColumnType::Float64, Values::Floats(vec![0.5])),
        ("uuid", ColumnType::Uuid, texts(&[UUID])),
        ("at", ColumnType::Timestamp, Values::Ints(vec![1_000_001])),
        (
            "place",
            ColumnType::Other("real[]".into()),
            texts(&["{1,2}"]),
        ),
    ]
    .into_iter()
    .map(|(name, ty, values)| ((name, ty), full(values)))
    .unzip();
    let settings = json!({"types": {"at": "datetime"}, "vectors": {"place": {"dimensions": 2}}});
    let service = Service::new();
    let mut worker = service.worker("a", settings, view("v", 1, &columns));
    worker.write(as_snapshot(changes(values, 1))).unwrap();
    assert_eq!(
        worker.rows(),
        [json!({"k": "key", "flag": true, "int": -1, "float": 0.5, "uuid": UUID})]
    );
}

/// Models differ by account and region, so `cargo xtask` reports this as skipped unless one is named.
#[test]
fn native_embeddings_are_computed_reused_and_deleted() {
    let service = Service::new();
    let model = match service.emulator {
        Some(_) => "model:2".to_owned(),
        None => std::env::var("TURBOPUFFER_TEST_MODEL").expect("TURBOPUFFER_TEST_MODEL"),
    };
    let (model, dimensions) = model.rsplit_once(':').expect("MODEL:DIMENSIONS");
    let settings = json!({"transforms": [{
        "attribute": "meaning", "sources": ["title"], "endpoint": "turbopuffer",
        "model": model, "dimensions": dimensions.parse::<u32>().unwrap(),
    }]});
    let mut worker = service.worker("a", settings, titled());
    worker
        .write(as_snapshot(rows_at(60, &["a cat", "a dog", ""])))
        .unwrap();
    worker.write(rows_at(70, &["a cat", "a bird"])).unwrap();
    worker.write(delete_of_first_row()).unwrap();
    assert_eq!(worker.titles(), json!(["a bird", ""]));
}

#[test]
fn tenants_are_registered_read_back_and_retired() {
    let service = Service::new();
    let mut worker = service.worker("a", json!({"namespace": "-{id}"}), titled());
    worker.write(as_snapshot(rows_at(60, &["a", "a"]))).unwrap();
    worker.write(rows_at(70, &["b", "b", "b"])).unwrap();
    assert_eq!(worker.titles(), json!(["b", "b", "b"]));
    worker.sink.retire(&worker.stored.unwrap(), false).unwrap();
    assert_eq!(worker.sink.belongings().unwrap(), [""; 0]);
}
