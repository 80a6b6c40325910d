//! The sinks of this repository are right, whatever fails.

use queue_sim::Service;

use super::{EVENTS, KV, Kit};

const TURBOPUFFER: &str = r#"sink_id = "kit"
[source]
object = "materialize.public.items"
key = ["id"]
[grants]
http = ["https://gcp-us-central1.turbopuffer.com"]
[secrets.turbopuffer_api_key]
env = "NOT_SET"
hosts = ["https://gcp-us-central1.turbopuffer.com"]
[test.emulate]
"https://gcp-us-central1.turbopuffer.com" = "turbopuffer"
[sink]
region = "gcp-us-central1"
namespace = "kit"
control_namespace = "checkpoints"
"#;

/// The scenarios of which a default run includes half. A full run includes the whole kit.
const SCENARIOS: [&str; 6] = [
    "changes",
    "all-types",
    "key-swap",
    "key-change",
    "new-column",
    "null-key",
];

async fn is_right(component: &str, config: &str, arguments: &[&str]) {
    let mut arguments = arguments.to_vec();
    if !e2e::is_full() && !arguments.contains(&"--only") {
        arguments.extend(e2e::every(2, SCENARIOS).flat_map(|scenario| ["--only", scenario]));
    }
    let ended = Kit::new(component, config).run(&arguments).await;
    assert_eq!(ended.code, Some(0), "{component}: {}", ended.output);
    // The host's warning must not be a false alarm.
    let is_warned = ended.output.contains("`request-failed`");
    assert!(!is_warned, "{component}: {}", ended.output);
}

/// For sinks that follow schema changes.
const SCHEMA: [&str; 4] = ["--only", "schema-change", "--only", "view-set"];

/// For event sinks whose target is a mock receiver.
const RECEIVER: [&str; 6] = ["--target", "receiver", "--calls", "4", "--random", "5"];

/// Enough for each call of one batch.
const SOME: [&str; 4] = ["--calls", "11", "--random", "20"];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_sinks_in_rust_are_right() {
    for component in e2e::share(["kv-rust", "kv-columns", "transactional"]) {
        is_right(component, KV, &SOME).await;
    }
    is_right("turbopuffer", TURBOPUFFER, &SOME).await;
    is_right("turbopuffer", TURBOPUFFER, &SCHEMA).await;
    // This sink replaces rows in place, so an interrupted snapshot must be repeated.
    // The kit also plays a scenario without its selected fault.
    let only = ["--only", "schema-change/crash-before", "--only", "view-set"];
    is_right("kv-rust", KV, &only).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_namespace_for_each_tenant_is_right() {
    let config = format!("{TURBOPUFFER}[test.sink]\nnamespace = 'kit-{{1}}'\n");
    let config = e2e::edited(&config, "[source]", "[source]\ntyped_values = true");
    if e2e::is_full() {
        is_right("turbopuffer", &config, &SOME).await;
    } else {
        let arguments = ["--calls", "3", "--only", "changes", "--only", "odd-names"];
        is_right("turbopuffer", &config, &arguments).await;
        is_right(
            "turbopuffer",
            &config,
            &[
                "--calls",
                "1",
                "--only",
                "all-types",
                "--only",
                "nested-types",
            ],
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_sinks_in_other_languages_are_right() {
    for component in e2e::share(["kv-javascript", "kv-python", "kv-typescript"]) {
        is_right(component, KV, &["--calls", "6", "--random", "5"]).await;
    }
    let room = format!("{EVENTS}server = \"https://example.com\"\nroom = \"!a:example.com\"\n");
    is_right("matrix", &room, &RECEIVER).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_sinks_for_events_are_right() {
    let url = format!("{EVENTS}url = \"https://example.com/hook\"\n");
    is_right("events", &url, &SOME).await;
    is_right("webhook", &url, &["--calls", "4", "--random", "5"]).await;
    let paired = format!("{url}event_format = 'debezium'\n");
    is_right("webhook", &paired, &["--calls", "2", "--only", "changes"]).await;
    for (sink, service) in [("sqs", Service::Sqs), ("pubsub", Service::PubSub)] {
        let settings = service.config("https://example.com", "kit.fifo", "NOT_SET");
        let config =
            format!("sink_id = 'kit'\nsource = {{ object = 'items', key = ['id'] }}\n{settings}");
        is_right(sink, &config, &RECEIVER).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_sink_for_postgresql_is_right() {
    let database = postgres_server::database().await.unwrap();
    let config = format!(
        "sink_id = \"kit\"\nsource = {{ object = \"items\", key = [\"id\"] }}\npostgres.main.url = \
         \"{}\"\n",
        database.url()
    );
    is_right("postgres", &config, &["--calls", "25", "--random", "5"]).await;
    is_right("postgres", &config, &SCHEMA).await;
    // Each run removes what it has made.
    let client = database.connect().await.unwrap();
    let tables = "SELECT count(*) FROM pg_tables WHERE schemaname = 'public' AND tablename <> \
                  'mz_wasm_sink'";
    let left: i64 = client.query_one(tables, &[]).await.unwrap().get(0);
    assert_eq!(left, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_sink_for_opensearch_resends_failed_items_and_requests() {
    let server = opensearch_sim::Server::start(opensearch_sim::Options::default());
    let server = server.await.unwrap();
    let url = server.url();
    let config = format!(
        "sink_id = 'kit'\nsource = {{ object = 'items', key = ['id'] }}\ngrants.http = ['{url}']\n\
         sink = {{ url = '{url}', index = 'kit-{{{{run}}}}' }}\n"
    );
    let only = [
        "--only",
        "changes/item-error",
        "--only",
        "changes/bad-gateway",
    ];
    is_right("opensearch", &config, &only).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_worker_that_goes_on_late_can_be_killed() {
    let scenario = r#"# Few changes.
view a (id bigint not null, text text) key (id)
view b (part text not null, id bigint not null, number numeric) key (part, id)
batch
= b ["p1", 3, 141]
then
- a [0]
then
= a [2, "text750"]
- b ["p0", 2]
batch
- a [0]
batch
- b ["p0", 2]
- a [1]
- a [0]
= a [1, "text037"]
- b ["p0", 4]
"#;
    let folder = e2e::folder().unwrap();
    std::fs::write(folder.path().join("few.txt"), scenario).unwrap();
    let folder = folder.path().to_str().unwrap();
    let id = "few/stale@3+crash-before@21";
    is_right("kv-rust", KV, &["--scenarios", folder, "--only", id]).await;
    // Here it is killed at another of its calls while it stands still.
    let url = format!("{EVENTS}url = \"https://example.com/hook\"\n");
    is_right("webhook", &url, &["--only", "random-1246"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_sink_without_clear_passes_with_a_note() {
    let config = include_str!("../../../../../../sinks/examples/minimal-rust/mz-wasm-sink.toml");
    let kit = Kit::new("minimal-rust", config);
    let ended = kit.run(&["--calls", "3", "--random", "5"]).await;
    super::says(
        &ended,
        0,
        &["note: the sink has no `clear`", "  part ", "ended early"],
    );
    let ended = kit
        .run(&["--only", "changes/throttled", "--only", "inserts"])
        .await;
    assert!(
        ended.code == Some(0) && !ended.output.contains("`clear`"),
        "{}",
        ended.output
    );
}
