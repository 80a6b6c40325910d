//! A sink that loses rows fails, whatever its kind and its capability. See
//! `conformance/fixtures/guests/lossy`.

use e2e::{Ended, edited};

use super::{Kit, says};

const KINDS: [&str; 4] = ["events", "convergent", "transactional", "leased"];

/// Scenarios without faults, whose batches have several changes.
const SCENARIOS: [&str; 4] = ["--only", "inserts", "--only", "word-keys"];

/// `settings` select the capability and its server.
async fn test(kind: &str, settings: &str, mistake: &str, arguments: &[&str]) -> Ended {
    let config = format!(
        "sink_id = 'kit'\nsource = {{ object = 'items', key = ['id'] }}\n{settings}\n\
         sink.mistake = '{mistake}'\n"
    );
    let kit = Kit::new(&format!("lossy-{kind}"), &config);
    kit.run(arguments).await
}

/// Checks that a kind of sink passes, and fails once it keeps only the first change of each call.
async fn is_judged(kind: &str, settings: &str) {
    let right = test(kind, settings, "none", &SCENARIOS).await;
    says(&right, 0, &["2 tests passed ("]);
    let lossy = test(kind, settings, "keeps-first", &SCENARIOS).await;
    let finding = if kind == "events" {
        "did not receive every change"
    } else {
        "missing in the target"
    };
    says(&lossy, 1, &[finding]);
}

const HTTP: &str = "grants.http = ['http://127.0.0.1:7070']
test.emulate = { 'http://127.0.0.1:7070' = 'kv' }
sink.capability = 'http'
sink.store = 'http://127.0.0.1:7070/stores/kit'";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn lost_rows_are_found_over_http() {
    for kind in KINDS {
        is_judged(kind, HTTP).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn lost_rows_are_found_in_redis() {
    let server = redis_server::Server::start(&[]).await.unwrap();
    let settings = format!(
        "capabilities.redis.main.url = '{}'\nsink.capability = 'redis'\nsink.store = '{{{{run}}}}'",
        server.url()
    );
    for kind in KINDS {
        is_judged(kind, &settings).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn lost_rows_are_found_in_postgresql() {
    let database = postgres_server::database().await.unwrap();
    let client = database.connect().await.unwrap();
    let create = "CREATE TABLE entries (store text, key text, value text)";
    client.batch_execute(create).await.unwrap();
    let settings = format!(
        "postgres.main.url = '{}'\nsink.capability = 'postgres'\nsink.store = '{{{{run}}}}'",
        database.url()
    );
    for kind in KINDS {
        is_judged(kind, &settings).await;
    }
    let copying = edited(&settings, "'postgres'", "'postgres-copy'");
    is_judged("events", &copying).await;

    // An event counts once its transaction has committed, even if the sink never learns that.
    let rolled_back = test("events", &settings, "rolls-back", &SCENARIOS).await;
    says(&rolled_back, 1, &["did not receive every change"]);
    let faults = [
        "--only=changes/lost",
        "--only=changes/answer-lost",
        "--calls=16",
    ];
    let right = test("events", &settings, "none", &faults).await;
    says(&right, 0, &["3 tests passed ("]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn events_that_cannot_be_compared_do_not_pass_unless_that_is_allowed() {
    let verdict = "0 tests passed, and 2 only counted events";
    let ended = test("events", HTTP, "encodes", &SCENARIOS).await;
    let advice = "--allow-unverified";
    says(
        &ended,
        2,
        &["  part inserts", verdict, "error[unverified]", advice],
    );

    let arguments = [&SCENARIOS[..], &[advice, "--json"]].concat();
    let ended = test("events", HTTP, "encodes", &arguments).await;
    says(&ended, 0, &[r#""unverified":["inserts","word-keys"]"#]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn rows_without_values_do_not_pass_unless_that_is_allowed() {
    let advice = "--allow-unverified";
    let ended = test("convergent", HTTP, "lists-keys", &SCENARIOS).await;
    says(
        &ended,
        2,
        &["2 only compared keys", "error[unverified]", advice],
    );
    let arguments = [&SCENARIOS[..], &[advice]].concat();
    let ended = test("convergent", HTTP, "lists-keys", &arguments).await;
    says(&ended, 0, &["2 only compared keys"]);
}
