//! A worker compares its target by itself, and repairs it or names the command that does.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod damage;
mod embeddings;
mod pause;
mod stopped;

use std::ffi::OsStr;

use e2e::{Directory, Ended, Host, PATIENCE, Postgres, Table, World, edited, guest};
use serde_json::{Value, json};
use turbopuffer_sim::{Fault, FaultRule, Match};

use crate::admin;
use crate::turbopuffer_targets::asked;

const MATCHES: &str = "verification: the target matches its view";
const REPAIRS: &str = "--set verify.interval=100ms --set verify.repair=true";

/// The turbopuffer sink after a first `--once` of a table with three rows.
struct Fixture {
    world: World,
    table: Table,
    namespace: String,
}

impl Fixture {
    /// On a server with default flags, which keeps history only while a worker holds it.
    async fn without_history() -> Self {
        Self::new(true, "").await
    }

    async fn with_history() -> Self {
        Self::new(false, "WITH (RETAIN HISTORY FOR '1h')").await
    }

    async fn new(stock: bool, retention: &str) -> Self {
        let options = materialize_sim::Options {
            stock,
            ..Default::default()
        };
        let world = World::simulated(options).await.unwrap();
        let create = format!("CREATE TABLE t (k int NOT NULL, v text) {retention}");
        let insert = "INSERT INTO t VALUES (1, 'one'), (2, 'two'), (3, 'three')";
        world.sql(&[&create, insert]).await.unwrap();
        let table = Table {
            name: "t".into(),
            columns: vec!["k".into(), "v".into()],
        };
        let config = world.config(&table).unwrap();
        let config = edited(
            &config,
            "[component]\n",
            "[component]\nfile = 'turbopuffer'\n",
        );
        world.config_file(&config).unwrap();
        ended(&world, "run --once").await.assert_clean();
        let namespace = world.target.committed().await.unwrap().unwrap().namespace;
        Self {
            world,
            table,
            namespace,
        }
    }

    fn edit_config(&self, edit: impl FnOnce(String) -> String) {
        let config = std::fs::read_to_string(self.world.file("mz-wasm-sink.toml")).unwrap();
        self.world.config_file(&edit(config)).unwrap();
    }

    async fn write(&self, body: Value) {
        asked(&self.world, "POST", &self.namespace, &body).await;
    }

    async fn tamper(&self) {
        let patch = json!({ "patch_rows": [{ "id": "1", "v": "tampered" }] });
        self.write(patch).await;
    }

    /// Adds a document for a key that the view does not have.
    async fn add(&self, key: i64) {
        let mut copy = self.documents().await.swap_remove(0);
        let fields = copy.as_object_mut().unwrap();
        fields.retain(|name, _| !name.starts_with('$'));
        copy["id"] = json!(key.to_string());
        copy["k"] = json!(key);
        self.write(json!({ "upsert_rows": [copy] })).await;
    }

    async fn documents(&self) -> Vec<Value> {
        let documents = self.world.target.documents(&self.namespace, false);
        documents.await.unwrap()
    }

    async fn values(&self) -> Vec<String> {
        let documents = self.documents().await;
        let values = documents
            .iter()
            .filter_map(|document| document["v"].as_str());
        values.map(String::from).collect()
    }

    async fn epoch(&self) -> u64 {
        self.world.target.committed().await.unwrap().unwrap().epoch
    }

    /// Applies a fault to every write of rows.
    fn fail_writes(&self, fault: Fault) {
        self.world.turbopuffer.add_faults([FaultRule {
            matches: Match {
                path: Some(format!("/v2/namespaces/{}", self.namespace)),
                ..Match::default()
            },
            times: u64::MAX,
            ..FaultRule::next(fault)
        }]);
    }
}

/// Starts a command in the folder of the configuration.
pub fn start(world: &World, line: &str) -> Host {
    let words: Vec<_> = line.split(' ').map(OsStr::new).collect();
    Host::start_from(&world.file(""), &words, &world.file(""), &[]).unwrap()
}

pub async fn ended(world: &World, line: &str) -> Ended {
    start(world, line).end(PATIENCE).await.unwrap()
}

async fn until_one_sink_matches(host: &mut Host, world: &World) {
    host.until("one matching sink", async |_| {
        let sinks = ended(world, "sinks --json").await;
        sinks.output.matches("\"result\":\"matches\"").count() == 1
    })
    .await;
}

/// Waits until the log has `text` once more than now.
async fn logged_again(host: &mut Host, text: &str) {
    let count = |host: &Host| host.output().matches(text).count();
    let before = count(host);
    host.until("another comparison", async |host| count(host) > before)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_repairs_deleted_changed_and_added_rows_and_keeps_delivering() {
    let fixture = Fixture::without_history().await;
    let world = &fixture.world;
    let check = ended(world, &format!("check {REPAIRS}")).await;
    check.assert(0, &["compares every 100ms", "in 3 rows", "a day"]);
    fixture.add(7).await;
    fixture.tamper().await;
    fixture.write(json!({ "deletes": ["2"] })).await;

    let mut host = start(world, &format!("run {REPAIRS}"));
    host.until_logged("(1 missing, 1 extra, 1 different); repairing")
        .await;
    host.until_logged("verification: repaired 3 rows").await;
    world
        .sql(&["INSERT INTO t VALUES (4, 'four')"])
        .await
        .unwrap();
    let all = ["one", "two", "three", "four"];
    host.until("the repaired rows", async |_| fixture.values().await == all)
        .await;
    host.until_logged(MATCHES).await;
    let sinks = ended(world, "sinks --json").await;
    sinks.assert(0, &["\"last_verification\":{", "\"result\":\"matches\""]);
    assert!(!host.output().contains("tampered"), "{}", host.output());
}

#[tokio::test(flavor = "multi_thread")]
async fn once_compares_when_it_is_due_and_fails_until_the_differences_are_gone() {
    let fixture = Fixture::without_history().await;
    let world = &fixture.world;
    let daily = "run --once --set verify.interval=24h";
    fixture.tamper().await;
    for _ in 0..2 {
        let failed = ended(world, daily).await;
        failed.assert(1, &["error[different]", "1 different", " --repair`"]);
    }
    let status = ended(world, "status").await;
    status.assert(0, &["differs from its view in 1 row"]);

    let repaired = ended(world, &format!("{daily} --set verify.repair=true")).await;
    repaired.assert(0, &["verification: repaired 1 row"]);
    assert_eq!(fixture.values().await, ["one", "two", "three"]);
    let log = ended(world, daily).await.assert_clean();
    assert!(!log.contains("verification"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_deletes_and_rows_that_differ_again_are_left_to_a_command() {
    let fixture = Fixture::with_history().await;
    let once = "run --once --set verify.interval=1ms --set verify.repair=true";
    fixture.add(7).await;
    let limited = format!("{once} --set verify.max_deletes=0");
    let limited = ended(&fixture.world, &limited).await;
    limited.assert(1, &["verify.max_deletes", " --repair`"]);
    assert_eq!(fixture.documents().await.len(), 4);

    fixture.tamper().await;
    let repaired = ended(&fixture.world, once).await;
    repaired.assert(0, &["repaired 2 rows"]);
    fixture.tamper().await;
    let again = ended(&fixture.world, once).await;
    again.assert(1, &["repaired rows differ again", " --repair`"]);
    assert_eq!(fixture.values().await, ["tampered", "two", "three"]);

    ended(&fixture.world, "status")
        .await
        .assert(0, &["differ again"]);
    ended(&fixture.world, "verify --repair --yes")
        .await
        .assert_clean();
    let status = ended(&fixture.world, "status").await.assert_clean();
    assert!(!status.contains("differ again"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_another_sink_has_written_is_not_repaired_and_the_metrics_say_so() {
    let fixture = Fixture::with_history().await;
    let world = &fixture.world;
    let other = "run --once --set sink_id=other --set dead_letter.path=other.jsonl";
    ended(world, other).await.assert_clean();
    fixture.tamper().await;
    std::fs::write(world.file("token"), admin::TOKEN).unwrap();
    fixture.edit_config(|config| {
        config + "\n[admin]\nlisten = '127.0.0.1:0'\ntokens.ops.file = 'token'"
    });

    let mut host = start(world, &format!("run {REPAIRS}"));
    host.until_logged("and another sink has written to it")
        .await;
    let url = format!("{}/metrics", admin::address(&host).await);
    host.until("the metrics of the comparison", async |_| {
        let request = admin::client().get(&url).bearer_auth(admin::TOKEN);
        let metrics = request.send().await.unwrap().text().await.unwrap();
        let value = |name: &str| {
            let prefix = format!("mz_sink_verification_{name}{{");
            let line = metrics.lines().find(|line| line.starts_with(&prefix))?;
            line.rsplit(' ').next()?.parse::<f64>().ok()
        };
        (value("differences"), value("failed")) == (Some(1.0), Some(0.0))
            && value("timestamp_seconds") > Some(1e9)
    })
    .await;
    assert_eq!(fixture.values().await, ["tampered", "two", "three"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicated_key_must_have_one_of_its_rows_and_a_repair_writes_the_first() {
    let fixture = Fixture::with_history().await;
    let world = &fixture.world;
    fixture.edit_config(|config| format!("version = 2\n{config}"));
    // A repair skips keys that have changed at the last committed time.
    for row in ["(1, 'a twin'), (2, 'twin')", "(4, 'four')"] {
        let insert = format!("INSERT INTO t VALUES {row}");
        world.sql(&[&insert]).await.unwrap();
    }
    ended(world, "run --once").await.assert(4, &[]);
    ended(world, "verify")
        .await
        .assert(0, &["4 rows are equal"]);

    fixture.tamper().await;
    fixture.write(json!({ "deletes": ["2"] })).await;
    let stale = ended(world, "verify").await;
    stale.assert(1, &["1 is missing", "1 has different values"]);
    let repaired = ended(world, "verify --repair --yes").await;
    repaired.assert(0, &["the target now matches"]);
    assert_eq!(fixture.values().await, ["a twin", "twin", "three", "four"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_is_rejected_in_a_repair_becomes_a_dead_letter() {
    let fixture = Fixture::with_history().await;
    let world = &fixture.world;
    let large = "INSERT INTO t SELECT g, repeat('x', 70000) FROM generate_series(4, 4) g";
    // A repair skips keys that have changed at the last committed time.
    for insert in [large, "INSERT INTO t VALUES (5, 'five')"] {
        world.sql(&[insert]).await.unwrap();
    }
    let limit = "--set sink.max_request_bytes=65536";
    let first = ended(world, &format!("run --once {limit}")).await;
    first.assert(4, &["1 row is a dead letter"]);
    ended(world, "dlq discard --all --yes").await.assert_clean();
    let repaired = ended(world, &format!("verify --repair --yes {limit}")).await;
    repaired.assert(1, &["1 is missing", "1 row not repaired", "dlq list"]);
    let listed = ended(world, "dlq list").await;
    listed.assert(0, &["1 dead letter"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_repair_that_must_wait_for_a_refresh_says_so() {
    let mut fixture = Fixture::with_history().await;
    let create = "CREATE MATERIALIZED VIEW daily WITH (REFRESH EVERY '1 day') AS SELECT * FROM t";
    fixture.world.sql(&[create]).await.unwrap();
    let flags = "--set source.object=daily --set source.name=t";
    for command in ["resnapshot --yes", "run --once"] {
        ended(&fixture.world, &format!("{command} {flags}"))
            .await
            .assert_clean();
    }
    fixture.namespace = fixture
        .world
        .target
        .committed()
        .await
        .unwrap()
        .unwrap()
        .namespace;
    // A repair gives its rows the last timestamp before the refresh, so it cannot replace a later one.
    let repair = format!("verify --repair --yes {flags}");
    for _ in 0..2 {
        fixture.tamper().await;
        ended(&fixture.world, &repair)
            .await
            .assert(0, &["now matches"]);
    }
    let later = fixture.documents().await[0]["mz_timestamp"]
        .as_u64()
        .unwrap()
        + 1;
    let patch = json!({ "patch_rows": [{ "id": "1", "v": "tampered", "mz_timestamp": later }] });
    fixture.write(patch).await;
    for line in [repair, format!("run --once {REPAIRS} {flags}")] {
        ended(&fixture.world, &line)
            .await
            .assert(1, &["must wait for the view's next refresh"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_comparison_that_cannot_run_is_reported_and_stops_nothing() {
    let fixture = Fixture::with_history().await;
    let world = &fixture.world;
    let refusal = materialize_sim::Failure::new("53300", "too many connections");
    let mut host = start(world, &format!("run {REPAIRS}"));
    host.until_logged(MATCHES).await;
    // The worker has its subscription already.
    world
        .control()
        .unwrap()
        .fail_statements("SUBSCRIBE", Some(refusal));
    host.until_logged("the target could not be verified").await;
    world
        .sql(&["INSERT INTO t VALUES (4, 'four')"])
        .await
        .unwrap();
    world.caught_up(&fixture.table, &mut host).await.unwrap();
    let sinks = ended(world, "sinks").await;
    sinks.assert(0, &["the comparison could not run"]);
    world.control().unwrap().fail_statements("SUBSCRIBE", None);
    logged_again(&mut host, MATCHES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_was_replaced_without_noticing_repairs_nothing() {
    let fixture = Fixture::with_history().await;
    let world = &fixture.world;
    let idle = format!("run {REPAIRS} --set commit.idle_interval=10min");
    let mut replaced = start(world, &idle);
    replaced.until_logged(MATCHES).await;
    let mut successor = start(world, "run");
    successor.until_logged("claimed the sink").await;
    let epoch = fixture.epoch().await;
    fixture.tamper().await;
    replaced
        .until_logged("nothing was written, because a worker")
        .await;
    assert_eq!(fixture.values().await, ["tampered", "two", "three"]);
    assert_eq!(fixture.epoch().await, epoch);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_during_a_repair_loses_nothing() {
    let fixture = Fixture::with_history().await;
    let world = &fixture.world;
    let mut host = start(world, &format!("run {REPAIRS}"));
    host.until_logged(MATCHES).await;
    let late = Fault {
        hold: true,
        ..Fault::default()
    };
    host.pause(true).unwrap();
    fixture.tamper().await;
    fixture.fail_writes(late);
    host.pause(false).unwrap();
    host.until("a held request", async |_| world.turbopuffer.held() > 0)
        .await;
    world
        .sql(&["UPDATE t SET v = 'new' WHERE k = 1"])
        .await
        .unwrap();
    host.kill_9().unwrap();

    // The repair's request arrives after its worker has died.
    world.turbopuffer.clear_faults();
    fixture.write(json!({ "deletes": ["2"] })).await;
    // A worker would wait a minute for the abandoned repair, but a command takes over at once.
    ended(world, "verify --repair --yes").await.assert_clean();
    ended(world, "run --once").await.assert_clean();
    world.proof(&fixture.table, None).await.unwrap();
    assert_eq!(fixture.values().await, ["new", "two", "three"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_leased_sink_notices_an_emptied_store_at_its_next_start() {
    let store = kv_sim::Server::start(Default::default()).await.unwrap();
    let world = World::start().await.unwrap();
    let table = world.table(&[("id", "int")]).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (1), (2)", table.name);
    world.sql(&[&insert]).await.unwrap();
    let component = guest("minimal-typescript").unwrap();
    let url = store.url();
    let config = format!(
        "sink_id = 'lease'\nmaterialize.url = '{}'\nsource = {{ object = '{}', key = ['id'] }}\n\
         checkpoint.store = 'file:checkpoint'\ngrants.http = ['{url}']\nsink.url = '{url}/stores/s'\n\
         verify.settle_time = '0s'\n\
         component = {{ file = {component:?}, cache_dir = {:?} }}\n",
        world.url(),
        table.name,
        e2e::cache(&component).unwrap(),
    );
    world.config_file(&config).unwrap();
    let rows = || store.contents("s").unwrap().values.len();
    ended(&world, "run --once").await.assert(0, &[MATCHES]);

    let empty = json!({ "delete_prefix": [""] });
    let request = reqwest::Client::new().post(format!("{url}/stores/s"));
    let response = request.json(&empty).send().await.unwrap();
    response.error_for_status().unwrap();
    let log = ended(&world, "run --once --set verify.on_start=false").await;
    assert!(!log.assert_clean().contains("verification"));
    let warned = ended(&world, "run --once").await;
    warned.assert(1, &["2 missing", "verify --repair"]);
    assert_eq!(rows(), 0);
    let repaired = ended(&world, "run --once --set verify.repair=true").await;
    repaired.assert(0, &["repaired 2 rows"]);
    assert_eq!(rows(), 2);

    if let Some(control) = world.control() {
        control.overstate_sizes(64 << 20);
        let large = ended(&world, "run --once").await;
        large.assert(0, &["are not compared at startup"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_leased_sink_that_cannot_list_says_at_a_resync_what_restores_lost_rows() {
    let store = kv_sim::Server::start(Default::default()).await.unwrap();
    let fixture = Fixture::without_history().await;
    let world = &fixture.world;
    let component = guest("minimal-rust").unwrap();
    let url = store.url();
    let config = format!(
        "sink_id = 'lease'\nmaterialize.url = '{}'\nsource = {{ object = 't', key = ['k'] }}\n\
         checkpoint.store = 'file:checkpoint'\ngrants.http = ['{url}']\nsink.url = '{url}/stores/s'\n\
         component = {{ file = {component:?}, cache_dir = {:?} }}\n",
        world.url(),
        e2e::cache(&component).unwrap(),
    );
    world.config_file(&config).unwrap();
    let warning = "has no `list` to check its target";
    let log = ended(world, "run --once").await.assert_clean();
    assert!(!log.contains(warning), "{log}");
    world.lose_history("t").await.unwrap();
    let resynced = ended(world, "run --once").await;
    resynced.assert(0, &[warning, "mz-wasm-sink resnapshot"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_repair_deletes_nothing_from_a_referenced_table() {
    let postgres = Postgres::start().await.unwrap();
    let world = &postgres.world;
    let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
    let config = postgres.config(&[&table]).unwrap();
    world.config_file(&config).unwrap();
    ended(world, "run postgres --once").await.assert_clean();
    let editor = postgres.connect().await.unwrap();
    let name = &table.name;
    let edit = format!(
        "INSERT INTO {name} VALUES (7, 'foreign');
         CREATE TABLE notes (k int REFERENCES {name} ON DELETE CASCADE); INSERT INTO notes VALUES (7)"
    );
    editor.batch_execute(&edit).await.unwrap();
    let refused = ended(world, &format!("run postgres --once {REPAIRS}")).await;
    refused.assert(1, &["other data may depend on"]);
    assert_eq!(editor.query("TABLE notes", &[]).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_tenant_can_ask_for_comparisons_and_their_result_outlasts_the_server() {
    let directory = Directory::new(1).await.unwrap();
    directory.describe(0, "verify.interval = '100ms'").unwrap();
    let mut host = directory.serve(&[]).unwrap();
    let world = &directory.kv.world;
    // The status shows a result once it is stored, whereas the log comes earlier.
    until_one_sink_matches(&mut host, world).await;
    directory.describe(0, "verify.interval = '24h'").unwrap();
    host.kill_9().unwrap();

    let mut host = directory.serve(&[]).unwrap();
    until_one_sink_matches(&mut host, world).await;
    assert!(!host.output().contains(MATCHES), "{}", host.output());

    ended(world, "pause acme/s0").await.assert_clean();
    host.kill_9().unwrap();
    let mut host = directory.serve(&[]).unwrap();
    until_one_sink_matches(&mut host, world).await;
    ended(world, "sinks").await.assert(0, &["paused"]);
}
