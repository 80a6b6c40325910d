//! What each release wrote still opens, and its sinks resume without a snapshot. The data is in
//! `conformance/fixtures/releases`.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod progress;
mod resources;
mod state;
mod subscriptions;
mod tables;

use std::fs;
use std::path::Path;

use e2e::release::{BEFORE_UPGRADE, Deployment, fixtures};
use e2e::{API_KEY, Host, PATIENCE, Wait, component, edited, guest, program};
use emulator::RecordedRequest;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// Changes while no sink runs. The first resolves the key violation in the dead letters.
const DURING_UPGRADE: &[&str] = &[
    "DELETE FROM market.bids WHERE amount = 2",
    "DELETE FROM market.auction_board WHERE auction_id = 4",
];

/// Changes to rows that the release wrote or deleted.
const AFTER_UPGRADE: &[&str] = &[
    "UPDATE market.bids SET amount = 20 WHERE amount = 11",
    "INSERT INTO market.auction_board VALUES (3, 'back', 1, 1, true, NULL, NULL, NULL)",
    "UPDATE market.auction_board SET item = 'new' WHERE auction_id = 2",
];

const WITHOUT_LEDGERS: [&str; 3] = ["c238115", "74a59a7", "fee698d"];

/// An upgrade from this release must not log a warning.
const LAST_RELEASE: &str = "e4e3ad07";

macro_rules! cases {
    ($($name:ident: $check:expr;)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "needs PostgreSQL and Redis"]
        async fn $name() {
            $check.await;
        }
    )*};
}

cases! {
    readme_config_of_c238115_resumes: turbopuffer("c238115", "readme");
    turbopuffer_of_c238115_resumes: turbopuffer("c238115", "views");
    example_config_of_c238115_loads: example_config("c238115");

    readme_config_of_74a59a7_resumes: turbopuffer("74a59a7", "readme");
    turbopuffer_of_74a59a7_resumes: turbopuffer("74a59a7", "views");
    tenant_of_74a59a7_resumes: turbopuffer("74a59a7", "serve");
    postgres_of_74a59a7_resumes: views("74a59a7", "postgres");
    opensearch_of_74a59a7_resumes: views("74a59a7", "opensearch");
    file_checkpoint_of_74a59a7_resumes: events("74a59a7", "file");
    postgres_checkpoint_of_74a59a7_resumes: events("74a59a7", "postgres");
    example_config_of_74a59a7_loads: example_config("74a59a7");
    plan_of_74a59a7_applies: plan("74a59a7");
    stream_of_74a59a7_plays: stream("74a59a7");

    readme_config_of_fee698d_resumes: turbopuffer("fee698d", "readme");
    turbopuffer_of_fee698d_resumes: turbopuffer("fee698d", "views");
    tenant_of_fee698d_resumes: turbopuffer("fee698d", "serve");
    postgres_of_fee698d_resumes: views("fee698d", "postgres");
    opensearch_of_fee698d_resumes: views("fee698d", "opensearch");
    redis_of_fee698d_resumes: redis("fee698d");
    redis_stream_of_fee698d_resumes: redis_stream("fee698d");
    webhook_of_fee698d_resumes: webhook("fee698d");
    dead_letter_table_of_fee698d_replays: postgres("fee698d", "table");
    derived_sink_id_of_fee698d_resumes: postgres("fee698d", "derived");
    file_checkpoint_of_fee698d_resumes: events("fee698d", "file");
    postgres_checkpoint_of_fee698d_resumes: events("fee698d", "postgres");
    example_config_of_fee698d_loads: example_config("fee698d");
    plan_of_fee698d_applies: plan("fee698d");
    stream_of_fee698d_plays: stream("fee698d");

    readme_config_of_71a3aa4_resumes: turbopuffer("71a3aa4", "readme");
    turbopuffer_of_71a3aa4_resumes: turbopuffer("71a3aa4", "views");
    tenant_of_71a3aa4_resumes: turbopuffer("71a3aa4", "serve");
    postgres_of_71a3aa4_resumes: views("71a3aa4", "postgres");
    opensearch_of_71a3aa4_resumes: views("71a3aa4", "opensearch");
    redis_of_71a3aa4_resumes: redis("71a3aa4");
    redis_stream_of_71a3aa4_resumes: redis_stream("71a3aa4");
    webhook_of_71a3aa4_resumes: webhook("71a3aa4");
    dead_letter_table_of_71a3aa4_replays: postgres("71a3aa4", "table");
    derived_sink_id_of_71a3aa4_resumes: postgres("71a3aa4", "derived");
    example_config_of_71a3aa4_loads: example_config("71a3aa4");
    plan_of_71a3aa4_applies: plan("71a3aa4");
    stream_of_71a3aa4_plays: stream("71a3aa4");
    default_ledger_of_71a3aa4_resyncs: state::keyed_ledger("71a3aa4", "turbopuffer-views");
    explicit_ledger_of_71a3aa4_resyncs: state::keyed_ledger("71a3aa4", "opensearch-views");
    tenant_ledger_of_71a3aa4_resyncs: state::keyed_ledger("71a3aa4", "turbopuffer-serve");
    ledger_beside_checkpoint_of_71a3aa4_resyncs: state::plain_events("71a3aa4");
    file_ledger_of_71a3aa4_gains_digests: state::gains_digests("71a3aa4", false);
    postgres_ledger_of_71a3aa4_gains_digests: state::gains_digests("71a3aa4", true);
    before_after_ledger_of_71a3aa4_resyncs: state::before_after("71a3aa4");
    debezium_ledger_in_postgres_of_71a3aa4_resyncs: state::envelope("71a3aa4", "debezium", "");
    cloudevents_ledger_of_71a3aa4_resyncs: state::envelope("71a3aa4", "cloudevents", "/data");
    postgres_embeddings_of_71a3aa4_are_reused: state::embeddings("71a3aa4", "postgres-views");
    opensearch_embeddings_of_71a3aa4_are_reused: state::embeddings("71a3aa4", "opensearch-views");
    turbopuffer_embeddings_of_71a3aa4_are_reused: state::embeddings("71a3aa4", "turbopuffer-views");
    tables_of_71a3aa4_keep_their_owner: state::postgres_ownership("71a3aa4");
    redis_keys_of_71a3aa4_keep_their_owner: state::redis_ownership("71a3aa4");

    readme_config_of_8e1675f_resumes: turbopuffer("8e1675f", "readme");
    typed_tenant_namespaces_of_8e1675f_resume: turbopuffer("8e1675f", "tenants");
    tenant_of_8e1675f_resumes: turbopuffer("8e1675f", "serve");
    postgres_of_8e1675f_resumes: views("8e1675f", "postgres");
    opensearch_of_8e1675f_resumes: views("8e1675f", "opensearch");
    redis_of_8e1675f_resumes: redis("8e1675f");
    redis_stream_of_8e1675f_resumes: redis_stream("8e1675f");
    webhook_of_8e1675f_resumes: webhook("8e1675f");
    dead_letter_table_of_8e1675f_replays: postgres("8e1675f", "table");
    derived_sink_id_of_8e1675f_resumes: postgres("8e1675f", "derived");
    example_config_of_8e1675f_loads: example_config("8e1675f");
    plan_of_8e1675f_applies: plan("8e1675f");
    stream_of_8e1675f_plays: stream("8e1675f");
    default_ledger_of_8e1675f_resyncs: state::keyed_ledger("8e1675f", "turbopuffer-views");
    explicit_ledger_of_8e1675f_resyncs: state::keyed_ledger("8e1675f", "opensearch-views");
    bucket_digests_of_8e1675f_are_used: state::bucket_digests("8e1675f");
    debezium_ledger_in_postgres_of_8e1675f_resyncs: state::envelope("8e1675f", "debezium", "");
    cloudevents_ledger_of_8e1675f_resyncs: state::envelope("8e1675f", "cloudevents", "/data");
    token_and_parts_of_8e1675f_stay_valid: subscriptions::token_and_parts("8e1675f");

    tenant_of_87fa72b_resumes: upgrade(&fixtures("87fa72b").join("turbopuffer-serve"), &component().unwrap());
    redis_of_87fa72b_resumes: views("87fa72b", "redis");
    webhook_of_87fa72b_resumes: webhook("87fa72b");
    dead_letter_table_of_87fa72b_replays: postgres("87fa72b", "table");
    derived_sink_id_of_87fa72b_resumes: postgres("87fa72b", "derived");
    example_config_of_87fa72b_loads: example_config("87fa72b");
    default_ledger_of_87fa72b_resyncs: state::keyed_ledger("87fa72b", "turbopuffer-views");
    explicit_ledger_of_87fa72b_resyncs: state::keyed_ledger("87fa72b", "opensearch-views");
    debezium_ledger_in_postgres_of_87fa72b_resyncs: state::envelope("87fa72b", "debezium", "");
    partition_of_87fa72b_is_found: state::partition("87fa72b");
    last_failure_of_87fa72b_is_shown: state::last_failure("87fa72b");
    failed_repair_of_87fa72b_is_not_repeated: state::failed_repair("87fa72b");

    tenant_of_0834897_resumes: upgrade(&fixtures("0834897").join("turbopuffer-serve"), &component().unwrap());
    redis_of_0834897_resumes: views("0834897", "redis");
    webhook_of_0834897_resumes: webhook("0834897");
    dead_letter_table_of_0834897_replays: postgres("0834897", "table");
    example_config_of_0834897_loads: example_config("0834897");
    default_ledger_of_0834897_resyncs: state::keyed_ledger("0834897", "turbopuffer-views");
    debezium_ledger_in_postgres_of_0834897_resyncs: state::envelope("0834897", "debezium", "");
    shared_ledger_of_0834897_proves_only_own_keys: state::shared_ledger("0834897");
    recorded_endpoint_of_0834897_is_compared: state::recorded_endpoint("0834897");

    tenant_of_1ba4f80_resumes: upgrade(&fixtures("1ba4f80").join("turbopuffer-serve"), &component().unwrap());
    redis_of_1ba4f80_resumes: views("1ba4f80", "redis");
    webhook_of_1ba4f80_resumes: webhook("1ba4f80");
    dead_letter_table_of_1ba4f80_replays: postgres("1ba4f80", "table");
    example_config_of_1ba4f80_loads: example_config("1ba4f80");
    default_ledger_of_1ba4f80_resyncs: state::keyed_ledger("1ba4f80", "turbopuffer-views");
    debezium_ledger_in_postgres_of_1ba4f80_resyncs: state::envelope("1ba4f80", "debezium", "");
    shared_ledger_of_1ba4f80_proves_only_own_keys: state::shared_ledger("1ba4f80");
    unfinished_events_of_1ba4f80_continue: progress::events("1ba4f80");
    unfinished_leased_load_of_1ba4f80_continues: progress::leased("1ba4f80");
    run_record_of_1ba4f80_is_shown: progress::run_record("1ba4f80");

    tenant_of_1d8e908_resumes: upgrade(&fixtures("1d8e908").join("turbopuffer-serve"), &component().unwrap());
    redis_of_1d8e908_resumes: views("1d8e908", "redis");
    webhook_of_1d8e908_resumes: webhook("1d8e908");
    dead_letter_table_of_1d8e908_replays: postgres("1d8e908", "table");
    example_config_of_1d8e908_loads: example_config("1d8e908");
    default_ledger_of_1d8e908_resyncs: state::keyed_ledger("1d8e908", "turbopuffer-views");
    debezium_ledger_in_postgres_of_1d8e908_resyncs: state::envelope("1d8e908", "debezium", "");
    shared_ledger_of_1d8e908_proves_only_own_keys: state::shared_ledger("1d8e908");
    unfinished_events_of_1d8e908_continue: progress::events("1d8e908");
    unfinished_leased_load_of_1d8e908_is_completed: progress::restarted_load("1d8e908");
    run_record_of_1d8e908_is_shown: progress::run_record("1d8e908");
    held_row_of_1d8e908_is_delivered: progress::held_row("1d8e908", "meilisearch-held");
    archive_of_1d8e908_keeps_its_marks: tables::archive("1d8e908");
    total_of_1d8e908_keeps_its_record: tables::total("1d8e908");

    tenant_of_e4e3ad07_resumes: upgrade(&fixtures("e4e3ad07").join("turbopuffer-serve"), &component().unwrap());
    redis_of_e4e3ad07_resumes: views("e4e3ad07", "redis");
    webhook_of_e4e3ad07_resumes: webhook("e4e3ad07");
    dead_letter_table_of_e4e3ad07_replays: postgres("e4e3ad07", "table");
    example_config_of_e4e3ad07_loads: example_config("e4e3ad07");
    default_ledger_of_e4e3ad07_resyncs: state::keyed_ledger("e4e3ad07", "turbopuffer-views");
    debezium_ledger_in_postgres_of_e4e3ad07_resyncs: state::envelope("e4e3ad07", "debezium", "");
    shared_ledger_of_e4e3ad07_proves_only_own_keys: state::shared_ledger("e4e3ad07");
    unfinished_events_of_e4e3ad07_continue: progress::events("e4e3ad07");
    unfinished_leased_load_of_e4e3ad07_is_completed: progress::restarted_load("e4e3ad07");
    run_record_of_e4e3ad07_is_shown: progress::run_record("e4e3ad07");
    archive_of_e4e3ad07_keeps_its_marks: tables::archive("e4e3ad07");
    total_of_e4e3ad07_keeps_its_record: tables::total("e4e3ad07");
    conflicting_row_of_e4e3ad07_is_delivered: progress::held_row("e4e3ad07", "meilisearch-conflict");
    removed_view_of_e4e3ad07_catches_up: progress::removed_view("e4e3ad07");
    tables_with_rows_of_e4e3ad07_reveal_a_truncation: tables::truncation("e4e3ad07");
}

async fn start(component: &Path) -> Deployment {
    Deployment::start(&program().unwrap(), component)
        .await
        .unwrap()
}

#[track_caller]
fn assert_contains(output: &str, expected: &str) {
    assert!(output.contains(expected), "no {expected:?} in:\n{output}");
}

/// turbopuffer's control document has a digest of its checkpoint, whose placeholders were expanded.
fn with_checkpoint_digests(recording: &str) -> String {
    let mut corrected = recording.to_owned();
    for line in recording.lines() {
        let request: RecordedRequest = serde_json::from_str(line).unwrap();
        let body: Value = serde_json::from_str(&request.body).unwrap_or_default();
        for row in [&body["upsert_rows"][0], &body["patch_rows"][0]] {
            if let (Some(text), Some(digest)) = (row["checkpoint"].as_str(), row["digest"].as_str())
            {
                corrected = corrected.replace(digest, &hex::encode(Sha256::digest(text)));
            }
        }
    }
    corrected
}

/// Recreates the files, targets and Materialize as the release left them.
async fn restore(case: &Path, component: &Path) -> Deployment {
    let mut deployment = start(component).await;
    deployment.execute(BEFORE_UPGRADE).await.unwrap();
    deployment.install(&case.join("config")).unwrap();
    deployment.install(&case.join("state")).unwrap();
    if case.starts_with(fixtures("c238115")) {
        bind_grants_to_their_server(&deployment.path("mz-wasm-sink.toml"));
    }
    if case.join("config/tenants").exists() {
        // Otherwise each `serve` would compile the component again.
        let cache = format!("cache_dir = {:?}", e2e::cache(component).unwrap());
        fs::write(deployment.path("serve.toml"), cache).unwrap();
    }
    // Each case has only some of these files. A missing one would show as a snapshot.
    let digests = deployment.digests(case);
    let read = |name| {
        let bytes = fs::read(case.join(name)).unwrap_or_default();
        String::from_utf8(digests.expand(&bytes)).unwrap()
    };
    let client = reqwest::Client::new();
    for (name, server) in deployment.emulators() {
        for line in with_checkpoint_digests(&read(name)).lines() {
            let recorded: RecordedRequest = serde_json::from_str(line).unwrap();
            let url = server.url() + &recorded.uri;
            let mut request = client.request(recorded.method.parse().unwrap(), url);
            if let Some(content_type) = recorded.content_type {
                request = request.header("content-type", content_type);
            }
            let response = request.bearer_auth(API_KEY).body(recorded.body).send();
            response.await.unwrap().error_for_status().unwrap();
        }
    }
    let postgres = deployment.database.connect().await.unwrap();
    postgres.batch_execute(&read("postgres.sql")).await.unwrap();
    for line in read("redis.jsonl").lines() {
        let command: Vec<String> = serde_json::from_str(line).unwrap();
        deployment.redis.query::<()>(&command).await.unwrap();
    }
    deployment
}

/// Takes the upgrade steps for `grants.http_private` and for a secret without `hosts`, in a
/// configuration with one granted URL and one secret.
fn bind_grants_to_their_server(path: &str) {
    let mut config = fs::read_to_string(path).unwrap();
    let (_, rest) = config.split_once("http = [").unwrap();
    let url = rest.split_once(']').unwrap().0.to_owned();
    let ranges = "[\"127.0.0.0/8\"]";
    config = config.replace(
        &format!("http = [{url}]\nhttp_private = {ranges}"),
        &format!("http = [{{ url = {url}, private = {ranges} }}]"),
    );
    let secret = "[secrets.turbopuffer_api_key]";
    let config = edited(&config, secret, &format!("{secret}\nhosts = [{url}]"));
    fs::write(path, config).unwrap();
}

/// Advances the clock until the log has `expected`, because only a later time can end a snapshot.
async fn await_log(deployment: &mut Deployment, host: &mut Host, expected: &str) {
    let mut wait = Wait::new(format!("the message {expected:?}"));
    while !host.output().contains(expected) {
        deployment.execute(&["SELECT 1"]).await.unwrap();
        wait.pending_on(host, ()).await.unwrap();
    }
}

/// Runs the sink through more changes, checks that the target gets no snapshot, and returns its log.
async fn resume(deployment: &mut Deployment, case: &Path) -> String {
    deployment.execute(DURING_UPGRADE).await.unwrap();
    let mut host = deployment.run().unwrap();
    deployment.caught_up(&mut host).await.unwrap();
    deployment.execute(AFTER_UPGRADE).await.unwrap();
    deployment.caught_up(&mut host).await.unwrap();
    let is_early = WITHOUT_LEDGERS
        .iter()
        .any(|release| case.starts_with(fixtures(release)));
    // The PostgreSQL tables of these releases have no creator's mark, so they need a ledger too.
    let signs = ["ledger=", "the ledger is missing"];
    let lacks_ledger = is_early && signs.iter().any(|sign| host.output().contains(sign));
    if lacks_ledger {
        await_log(deployment, &mut host, "the ledger is rebuilt").await;
    }
    host.terminate().unwrap();
    let log = host.end(PATIENCE).await.unwrap().assert_clean();

    assert_contains(&log, "resuming from the last commit");
    assert!(!log.contains("during the gap"), "{log}");
    if case.starts_with(fixtures(LAST_RELEASE)) {
        // The release has warned of these types of the fixtures' columns too.
        let known = ["in Materialize's text form", "is stored as a string"];
        let mut warnings = log.lines().filter(|line| line.contains("WARN"));
        assert!(
            warnings.all(|line| known.iter().any(|text| line.contains(text))),
            "{log}"
        );
        // The sink sees that its tables were restored, and reads its views to compare them.
        if log.contains("component=postgres") {
            assert!(!log.contains("with a snapshot"), "{log}");
            return log;
        }
    }
    // Each view is read once to build a missing ledger.
    let mut snapshots = deployment.control.statements();
    snapshots.retain(|sql| sql.contains("SUBSCRIBE [") && !sql.contains("SNAPSHOT = false"));
    let rebuilds = log.matches("rebuilding the ledger").count();
    let views = log.matches(" found sink_id=").count();
    assert_eq!(snapshots.len(), rebuilds * views, "{log}");
    assert_eq!(rebuilds, usize::from(lacks_ledger), "{log}");
    log
}

/// Resumes a sink, replays the release's dead letter and verifies the target. Returns the log.
async fn upgrade(case: &Path, component: &Path) -> String {
    let mut deployment = restore(case, component).await;
    // These do not read the view with the key violation.
    let without_bids = [
        "turbopuffer-readme",
        "turbopuffer-tenants",
        "postgres-derived",
    ];
    let has_violation = !without_bids.iter().any(|name| case.ends_with(name));
    if has_violation
        && [
            "8e1675f",
            "87fa72b",
            "0834897",
            "1ba4f80",
            "1d8e908",
            LAST_RELEASE,
        ]
        .iter()
        .any(|commit| case.starts_with(fixtures(commit)))
    {
        let list = deployment.sink_command(&["dlq", "list"]).await;
        assert_contains(&list.unwrap(), "key-violation");
    }
    let log = resume(&mut deployment, case).await;
    if has_violation {
        // A key watch clears the dead letter once the key is unique.
        let is_watched = log.contains("is watched for duplicates");
        let expected = if is_watched {
            "no dead letters"
        } else {
            "1 dead letter replayed"
        };
        let replay = deployment.sink_command(&["dlq", "replay", "--all", "--yes"]);
        assert_contains(&replay.await.unwrap(), expected);
    }
    deployment
        .sink_command(&["verify", "--values"])
        .await
        .unwrap();
    log
}

/// Upgrades the program alone, and then both the program and the component.
async fn turbopuffer(commit: &str, case: &str) {
    let release = fixtures(commit);
    for component in [release.join("turbopuffer.wasm"), component().unwrap()] {
        upgrade(&release.join(format!("turbopuffer-{case}")), &component).await;
    }
}

async fn views(commit: &str, sink: &str) {
    let case = fixtures(commit).join(format!("{sink}-views"));
    upgrade(&case, &guest(sink).unwrap()).await;
}

async fn postgres(commit: &str, case: &str) {
    let case = fixtures(commit).join(format!("postgres-{case}"));
    upgrade(&case, &guest("postgres").unwrap()).await;
}

/// Upgrades the program alone, and then both the program and the component.
async fn redis(commit: &str) {
    let release = fixtures(commit);
    for component in [release.join("redis.wasm"), guest("redis").unwrap()] {
        upgrade(&release.join("redis-views"), &component).await;
    }
}

async fn redis_stream(commit: &str) {
    let case = fixtures(commit).join("redis_streams-events");
    let mut deployment = restore(&case, &guest("redis-streams").unwrap()).await;
    let length = ["XLEN", "auction_board"];
    let before: usize = deployment.redis.query(&length).await.unwrap();
    resume(&mut deployment, &case).await;
    let after: usize = deployment.redis.query(&length).await.unwrap();
    // Five rows and two changes, and then only the three new changes.
    assert_eq!((before, after), (7, 10));
}

async fn webhook(commit: &str) {
    let case = fixtures(commit).join("webhook-file");
    let mut deployment = restore(&case, &guest("webhook").unwrap()).await;
    resume(&mut deployment, &case).await;
    let received = deployment.receiver.received();
    let events = received.iter().map(|request| {
        let event: Value = serde_json::from_slice(&request.body).unwrap();
        format!("{} {}", event["op"], event["row"]["auction_id"]).replace('"', "")
    });
    let mut events: Vec<_> = events.collect();
    events.sort();
    assert_eq!(events, ["delete 4", "put 2", "put 3"]);
}

async fn events(commit: &str, store: &str) {
    let case = fixtures(commit).join(format!("events-{store}"));
    let mut deployment = restore(&case, &guest("events").unwrap()).await;
    resume(&mut deployment, &case).await;
    let keys: Vec<_> = deployment
        .receiver
        .received()
        .iter()
        .flat_map(|request| serde_json::from_slice::<Vec<Value>>(&request.body).unwrap())
        .map(|change| change["row"]["auction_id"].to_string().replace('"', ""))
        .collect();
    // Only the new changes are sent. The update is a retraction and an insertion.
    assert_eq!(keys, ["4", "3", "2", "2"]);
}

async fn example_config(commit: &str) {
    let deployment = start(&component().unwrap()).await;
    let example = fs::read_to_string(fixtures(commit).join("example.toml")).unwrap();
    let url = "postgres://materialize@localhost:6875/materialize";
    // These edits are upgrade steps.
    let config = edited(&example, url, deployment.world.url())
        .replace("\"stall\"", "\"stop\"")
        .replace("http_private = []", "");
    fs::write(deployment.path("mz-wasm-sink.toml"), config).unwrap();
    deployment.sink_command(&["inspect"]).await.unwrap();
}

async fn plan(commit: &str) {
    let release = fixtures(commit);
    let deployment = start(&release.join("turbopuffer.wasm")).await;
    deployment.install(&release.join("plan")).unwrap();
    let sink =
        |side| fs::read_to_string(deployment.path(side) + "/sinks/acme/auctions.toml").unwrap();
    assert_ne!(sink("live"), sink("new"));
    let plan = deployment.path("plan.json");
    deployment.command(&["apply", &plan]).await.unwrap();
    assert_eq!(sink("live"), sink("new"));
}

async fn stream(commit: &str) {
    let release = fixtures(commit);
    let deployment = start(&component().unwrap()).await;
    deployment
        .install(&release.join("turbopuffer-readme/config"))
        .unwrap();
    let stream = format!("--stream={}", release.join("stream.jsonl").display());
    let test = ["test", "--target=turbopuffer", "--calls=1", &stream];
    assert_contains(&deployment.sink_command(&test).await.unwrap(), "  ok ");
}
