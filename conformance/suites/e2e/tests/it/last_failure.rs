//! `status --failure` shows what the target said, and nothing else does.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use e2e::{API_KEY, Ended, Host, Kv, PATIENCE, Postgres, Redis, Table, World, guest};
use event_receiver::{Fault, Server};
use serde_json::Value;

async fn command(world: &World, line: &str) -> Ended {
    let words: Vec<_> = line.split(' ').map(AsRef::as_ref).collect();
    let folder = world.file("");
    let variables = [("MATERIALIZE_URL", world.url())];
    let host = Host::start_from(&folder, &words, &folder, &variables).unwrap();
    host.end(PATIENCE).await.unwrap()
}

async fn failure(world: &World, sink: &str) -> Value {
    let line = format!("status {sink} --failure --json");
    let output = command(world, &line).await.assert_clean();
    serde_json::from_str(output.lines().last().unwrap()).expect(&output)
}

async fn filled(world: &World) -> Table {
    let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'ann')", table.name);
    world.sql(&[&insert]).await.unwrap();
    table
}

fn files(world: &World) -> Vec<PathBuf> {
    let folders = world.file("user-state/mz-wasm-sink").read_dir().unwrap();
    let folders = folders
        .flatten()
        .filter_map(|folder| folder.path().read_dir().ok());
    let files = folders.flatten().flatten().map(|folder| folder.path());
    files
        .filter(|file| {
            file.extension()
                .is_some_and(|extension| extension == "failure")
        })
        .collect()
}

fn refusal(body: &'static str) -> Fault {
    Fault::Refuse {
        status: 422,
        header: ("x-reason", "canary-header"),
        body,
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_response_outlasts_the_run_until_retire_and_a_copy_has_its_own() {
    let world = World::start().await.unwrap();
    let table = filled(&world).await;
    let receiver = Server::start().await.unwrap();
    let staging = Server::start().await.unwrap();
    let flags = |to: &Server| {
        let table = &table.name;
        let url = to.url();
        format!("webhook --from {table} --key k --sink-id s --to {url}/canary-path")
    };
    let sink = flags(&receiver);
    let copy = flags(&staging);
    receiver.order([refusal("no such column \u{1b}[2Jcanary-row")]);
    let run = command(&world, &format!("run {sink} --once")).await;
    let origin = format!("The response of {}", receiver.url());
    run.assert(1, &[&origin, "--failure"]);
    assert!(!run.output.contains("canary-row"), "{}", run.output);

    let shown = command(&world, &format!("status {sink} --failure")).await;
    let shown = shown.assert_clean();
    let request = format!("POST to {}\n", receiver.url());
    for part in ["not yet", "write", &request, "422", "\\u{1b}[2Jcanary-row"] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    let [file] = <[_; 1]>::try_from(files(&world)).unwrap();
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let stored = std::fs::read_to_string(&file).unwrap();
    for hidden in ["canary-path", "canary-header", "\\\"ann"] {
        assert!(!stored.contains(hidden), "{stored}");
    }
    assert_eq!(failure(&world, &copy).await, Value::Null);

    let run = command(&world, &format!("run {sink} --once")).await;
    run.assert_clean();
    let past = failure(&world, &sink).await;
    assert!(
        past["recovered_at"].is_u64() && past["status"] == "422",
        "{past}"
    );
    let retired = command(&world, &format!("retire {sink} --yes")).await;
    retired.assert_clean();
    assert!(!file.exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_secret_that_the_target_echoes_is_not_stored() {
    let world = World::start().await.unwrap();
    let receiver = Server::start().await.unwrap();
    let table = filled(&world).await;
    let component = guest("webhook").unwrap();
    let url = receiver.url();
    let sink = format!("url = '{url}/hook'\n[checkpoint]\nstore = 'file:checkpoint'\n");
    let config = world.config_for(&component, &table, &url, &sink).unwrap();
    world.config_file(&config).unwrap();
    let body = format!("the key {API_KEY} has expired");
    receiver.order([refusal(body.leak())]);
    let sink = format!("{} --config mz-wasm-sink.toml", component.display());
    let run = command(&world, &format!("run {sink}")).await;
    run.assert(1, &["--failure"]);
    let response = failure(&world, &sink).await["response"].to_string();
    assert!(
        response.contains("has expired") && !response.contains(API_KEY),
        "{response}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_failed_open_is_shown_while_the_target_is_still_down() {
    let kv = Kv::start("kv-rust").await.unwrap();
    let table = filled(&kv.world).await;
    kv.world.config_file(&kv.config(&table).unwrap()).unwrap();
    let sink = format!("{} --config mz-wasm-sink.toml", kv.component().display());
    let refused = kv_sim::Fault::Status {
        code: 403,
        retry_after_s: None,
    };
    kv.server.add_faults([kv_sim::FaultRule {
        method: None,
        times: u64::MAX,
        ..kv_sim::FaultRule::next_change(refused)
    }]);
    let run = command(&kv.world, &format!("run {sink}")).await;
    assert_ne!(run.code, Some(0), "{}", run.output);
    let found = failure(&kv.world, &sink).await;
    let seen = ["call", "method", "status"].map(|field| found[field].as_str());
    assert_eq!(seen, [Some("open"), Some("GET"), Some("403")], "{found}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_whole_message_of_postgresql_is_shown() {
    let postgres = Postgres::start().await.unwrap();
    let world = &postgres.world;
    let table = filled(&postgres.world).await;
    let config = postgres.config(&[&table]).unwrap();
    world.config_file(&config).unwrap();
    let sink = format!(
        "{} --config mz-wasm-sink.toml",
        guest("postgres").unwrap().display()
    );
    let run = format!("run {sink} --once");
    command(world, &run).await.assert_clean();
    let trigger = format!(
        "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS \
         $$ BEGIN RAISE EXCEPTION 'not %', NEW.v USING ERRCODE = '42703', DETAIL = 'why'; END $$; \
         CREATE TRIGGER refuse BEFORE INSERT ON {} FOR EACH ROW EXECUTE FUNCTION refuse()",
        table.name
    );
    let client = postgres.connect().await.unwrap();
    client.batch_execute(&trigger).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (2, 'canary-row')", table.name);
    world.sql(&[&insert]).await.unwrap();
    let ended = command(world, &run).await;
    assert!(
        ended.says("the PostgreSQL connection `main`"),
        "{}",
        ended.output
    );
    assert!(!ended.output.contains("canary-row"), "{}", ended.output);
    let found = failure(world, &sink).await;
    assert_eq!(found["status"], "42703", "{found}");
    assert_eq!(found["response"], "not canary-row\nDETAIL: why");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn the_error_of_redis_is_shown() {
    let redis = Redis::start().await.unwrap();
    let config = redis.config(&[&filled(&redis.world).await]);
    let config = e2e::edited(&config, "attempts = 300", "attempts = 1");
    redis.world.config_file(&config).unwrap();
    let wrong_type = ["SET", "mz-wasm-sink:e2e", "not a hash"];
    redis.nodes[0].cli(&wrong_type).await.unwrap();
    let sink = "--config mz-wasm-sink.toml";
    let run = command(&redis.world, &format!("run {sink} --once")).await;
    assert!(run.says("the Redis connection `main`"), "{}", run.output);
    let found = failure(&redis.world, sink).await;
    assert!(
        found["response"].to_string().contains("WRONGTYPE"),
        "{found}"
    );
}
