//! A load keeps its progress row by row, through a quota and across runs.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod delivery;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use e2e::{Ended, World, guest};
use emulator::{Answer, Api, Call, Fault, FaultRule, Server};
use serde_json::{Value, json};

use crate::verification::{ended, start};

#[derive(Default)]
struct State {
    /// The number of requests that the quota still allows.
    quota: u64,
    rows: BTreeMap<i64, Value>,
    /// The number of changes that were accepted.
    changes: usize,
    clears: usize,
    /// The number of accepted events that were part of a resync.
    resync_events: usize,
}

/// A service with a daily quota, which understands the webhook's events and the documents of the
/// Meilisearch example.
#[derive(Default)]
struct Service(Mutex<State>);

impl Api for Service {
    fn route(&self, _: &str, _: &str) -> &'static str {
        "any"
    }

    fn max_body_bytes(&self) -> usize {
        16 << 20
    }

    fn answer(&self, call: &Call<'_>) -> Answer {
        if call.method == "GET" {
            let page = json!({ "status": "succeeded", "results": [], "total": 0 });
            return Answer::json(200, &page);
        }
        let state = &mut *self.0.lock().unwrap();
        let Some(quota) = state.quota.checked_sub(1) else {
            let mut refusal = self.refusal(429, "come back tomorrow");
            let header = ("retry-after".parse().unwrap(), 7200.into());
            refusal.headers.push(header);
            return refusal;
        };
        state.quota = quota;
        let mut put = |row: &Value| state.rows.insert(row["k"].as_i64().unwrap(), row.clone());
        match serde_json::from_slice(call.body).unwrap() {
            _ if call.method == "DELETE" => {
                state.rows.clear();
                state.clears += 1;
            }
            Value::Array(ids) if call.path.ends_with("delete-batch") => {
                state.rows.retain(|_, row| !ids.contains(&row["mz_id"]));
                state.changes += ids.len();
            }
            Value::Array(documents) => {
                documents.iter().for_each(|row| drop(put(row)));
                state.changes += documents.len();
            }
            event => {
                put(&event["row"]);
                if event["op"] == "delete" {
                    state.rows.remove(&event["row"]["k"].as_i64().unwrap());
                }
                state.changes += 1;
                state.resync_events += usize::from(event["resync"] == true);
            }
        }
        Answer::json(202, &json!({ "taskUid": 0 }))
    }

    fn refusal(&self, status: u16, text: &str) -> Answer {
        Answer::json(status, &json!({ "message": text }))
    }
}

/// A sink for the table `t`, which has the keys from 0 to 99.
struct Fixture {
    world: World,
    service: Arc<Service>,
    server: Server,
    /// The number of requests that a night allows.
    quota: u64,
}

impl Fixture {
    async fn webhook() -> Self {
        Self::new("webhook", "sink.in_flight = 1", 60).await
    }

    async fn leased(other_rows: &str) -> Self {
        let settings = format!(
            "target.other_rows = '{other_rows}'\nverify.on_start = false\n\
             secrets.meilisearch_key = {{ env = '{}', hosts = ['URL'] }}",
            e2e::API_KEY_VARIABLE
        );
        Self::new("meilisearch", &settings, 3).await
    }

    async fn new(sink: &str, settings: &str, quota: u64) -> Self {
        let world = World::simulated(Default::default()).await.unwrap();
        let service = Arc::new(Service::default());
        let server = Server::start(([127, 0, 0, 1], 0).into(), service.clone());
        let server = server.await.unwrap();
        let component = guest(sink).unwrap();
        let config = format!(
            "sink_id = 's'\nmaterialize.url = '{}'\nsource = {{ object = 't', key = ['k'], on_schema_change = 'follow' }}
checkpoint.store = 'file:checkpoint'\ngrants.http = ['URL']\nsink.url = 'URL/v1'\n{settings}
component = {{ file = {component:?}, cache_dir = {:?} }}\n",
            world.url(),
            e2e::cache(&component).unwrap(),
        );
        let config = config.replace("URL", &server.url());
        world.config_file(&config).unwrap();
        let fixture = Self {
            world,
            service,
            server,
            quota,
        };
        let create = "CREATE TABLE t (k int NOT NULL, v int) WITH (RETAIN HISTORY FOR '1h')";
        fixture.sql(create).await;
        fixture.insert(0..100).await;
        fixture
    }

    async fn sql(&self, sql: &str) {
        self.world.sql(&[sql]).await.unwrap();
    }

    async fn insert(&self, keys: std::ops::Range<i64>) {
        let rows = Vec::from_iter(keys.map(|key| format!("({key}, 0)")));
        self.sql(&format!("INSERT INTO t VALUES {}", rows.join(", ")))
            .await;
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.service.0.lock().unwrap()
    }

    fn keys(&self) -> BTreeSet<i64> {
        self.state().rows.keys().copied().collect()
    }

    async fn night(&self) -> Ended {
        self.state().quota = self.quota;
        ended(&self.world, "run --once").await
    }

    /// Runs the sink each night until it has caught up, and returns the number of nights.
    async fn finish(&self) -> usize {
        for nights in 1..10 {
            let night = self.night().await;
            if night.code == Some(0) {
                return nights;
            }
            night.assert(1, &["error[quota-used-up]", "2 h 0 min"]);
        }
        panic!("the load does not finish");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nightly_webhook_continues_its_snapshot_and_its_changes() {
    let fixture = Fixture::webhook().await;
    fixture.night().await.assert(1, &["quota-used-up"]);
    let sent = *fixture.keys().first().unwrap();
    fixture
        .sql(&format!("DELETE FROM t WHERE k = {sent}"))
        .await;
    let control = fixture.world.control().unwrap();
    control.compact("t", u64::MAX).unwrap();
    assert_eq!(fixture.finish().await, 1);
    assert_eq!((fixture.keys().len(), fixture.state().changes), (99, 101));

    // Each key changes twice, so the second night begins between its two events.
    for value in [1, 2] {
        let update = format!("UPDATE t SET v = {value} WHERE k <> {sent}");
        fixture.sql(&update).await;
    }
    assert_eq!(fixture.finish().await, 4);
    let state = fixture.state();
    assert_eq!(state.changes, 101 + 2 * 99);
    assert!(state.rows.values().all(|row| row["v"] == 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_webhook_repeats_only_what_was_in_flight() {
    let fixture = Fixture::webhook().await;
    fixture.state().quota = u64::MAX;
    fixture.server.add_faults([FaultRule {
        skip: 50,
        ..FaultRule::next(Fault {
            hold_answer: true,
            ..Fault::default()
        })
    }]);
    let mut host = start(&fixture.world, "run");
    host.until("half of the snapshot", async |_| {
        let status = ended(&fixture.world, "status").await;
        status.output.contains("50 of 100 rows of an unfinished")
    })
    .await;
    host.kill_9().unwrap();
    fixture.server.clear_faults();
    assert_eq!(fixture.finish().await, 1);
    assert_eq!((fixture.keys().len(), fixture.state().changes), (100, 101));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nightly_webhook_continues_a_resync_to_other_columns() {
    let fixture = Fixture::webhook().await;
    assert_eq!(fixture.finish().await, 2);
    fixture.sql("DROP TABLE t").await;
    let create = "CREATE TABLE t (k int NOT NULL) WITH (RETAIN HISTORY FOR '1h')";
    fixture.sql(create).await;
    let rows = Vec::from_iter((10..110).map(|key| format!("({key})")));
    let insert = format!("INSERT INTO t VALUES {}", rows.join(", "));
    fixture.sql(&insert).await;
    assert_eq!(fixture.finish().await, 2);
    assert_eq!(fixture.keys(), (10..110).collect());
    assert_eq!(fixture.state().changes, 100 + 110);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ledger_that_is_lost_during_the_first_snapshot_is_reported() {
    const WARNING: &str = "an earlier run began the first snapshot";
    let mut fixture = Fixture::webhook().await;
    fixture.quota = 30;
    for _ in 0..2 {
        assert!(!fixture.night().await.output.contains(WARNING));
    }
    std::fs::remove_file(fixture.world.file("checkpoint.ledger")).unwrap();
    fixture.night().await.assert(1, &[WARNING]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resnapshot_starts_an_unfinished_load_again() {
    let fixture = Fixture::webhook().await;
    fixture.night().await.assert(1, &["quota-used-up"]);
    fixture.state().rows.clear();
    let resnapshot = ended(&fixture.world, "resnapshot --yes").await;
    resnapshot.assert_clean();
    assert_eq!(fixture.finish().await, 2);
    assert_eq!(fixture.keys().len(), 100);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_nightly_leased_sink_clears_once_and_sends_each_row_once() {
    let fixture = Fixture::leased("replace").await;
    assert!(fixture.finish().await > 1);
    fixture.insert(100..300).await;
    assert!(fixture.finish().await > 1);
    assert_eq!(fixture.keys(), (0..300).collect());
    let state = fixture.state();
    assert_eq!((state.clears, state.changes), (1, 300));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn an_unfinished_load_deletes_no_key_that_it_has_not_sent() {
    let mut fixture = Fixture::leased("keep").await;
    fixture.quota = 1;
    fixture.night().await.assert(1, &["quota-used-up"]);
    fixture.sql("DELETE FROM t").await;
    fixture.quota = u64::MAX;
    fixture.night().await.assert_clean();
    assert_eq!(fixture.keys().len(), 0);
    // One put, and the delete of its key.
    assert_eq!(fixture.state().changes, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_shows_how_much_of_a_throttled_load_is_done() {
    let fixture = Fixture::webhook().await;
    fixture.state().quota = fixture.quota;
    let mut host = start(&fixture.world, "run");
    host.until("the report of throttling", async |_| {
        let status = ended(&fixture.world, "status").await.output;
        let first = status.lines().next().unwrap_or_default();
        first.starts_with("behind")
            && first.contains("60 of 100 rows")
            && first.contains("throttled")
    })
    .await;
}
