//! What the webhook sink does when its endpoint misbehaves.

use std::time::Duration;

use e2e::{PATIENCE, edited};
use event_receiver::{Fault, Record, Server, Untrusted};

use super::{CHECKPOINT, Events, stopped};

/// Whether an event about this key was received.
fn has(receiver: &Server, key: u64) -> bool {
    let record = Record::new(&receiver.received()).unwrap();
    record.events.iter().any(|event| event.row["k"] == key)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn after_any_failure_of_the_endpoint_every_event_arrives() {
    let events = Events::start("webhook").await;
    let config = events.config("", CHECKPOINT);
    let config = edited(&config, "http_timeout = \"10s\"", "http_timeout = \"1s\"");
    let config = edited(&config, "[limits]", "[limits]\nhttp_response = \"64KiB\"");
    let storm = Fault::Refuse {
        status: 429,
        header: ("retry-after", "0"),
        body: "",
    };
    let mut host = events.host(&config);
    for (fault, key) in [
        vec![Fault::LoseAnswer],
        vec![Fault::Cut],
        vec![Fault::Reset; 3],
        vec![Fault::Status(500), Fault::Status(503)],
        vec![Fault::Delay(Duration::from_millis(300))],
        vec![Fault::SlowBody(Duration::from_millis(10))],
        // It is slower than `http_timeout`.
        vec![Fault::SlowBody(Duration::from_millis(200))],
        vec![Fault::NeverAnswer],
        vec![Fault::close_early()],
        vec![Fault::large_answer(1 << 20)],
        vec![Fault::many_headers(100_000)],
        vec![storm; 30],
    ]
    .into_iter()
    .zip(0..)
    {
        events.receiver.order(fault.clone());
        events.insert(key).await;
        let what = format!("{key} did not arrive after {:?}", &fault[0]);
        let is_there = |receiver: &Server| has(receiver, key) && receiver.cancel_faults() == 0;
        events
            .until(&mut host, &what[..what.len().min(200)], is_there)
            .await;
    }
    stopped(host).await;
    let record = Record::new(&events.receiver.received()).unwrap();
    assert_eq!(record.events.len(), 12);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_endpoint_that_cannot_be_used_ends_the_sink_with_a_reason() {
    let redirect = Fault::Refuse {
        status: 302,
        header: ("location", "http://127.0.0.1:1/"),
        body: "",
    };
    let slack = Fault::Refuse {
        status: 200,
        header: ("content-type", "application/json"),
        body: r#"{"ok": false, "error": "canary"}"#,
    };
    for (fault, sink, code, says) in [
        (redirect, "", 1, "responded with 302"),
        (Fault::Status(410), "", 1, "permanently gone"),
        (Fault::Status(404), "", 3, "help: check sink.url"),
        (
            slack,
            "failure = { field = '/ok', value = false }",
            1,
            "200 response counts as 400",
        ),
        (Fault::Status(500), "", 3, "responded with 500"),
        (
            Fault::large_answer(1 << 20),
            "failure.field = '/error'",
            3,
            "limits.http_response",
        ),
        (
            Fault::many_headers(100_000),
            "",
            3,
            "message head is too large",
        ),
    ] {
        let events = Events::start("webhook").await;
        events.insert(1).await;
        events.receiver.order(vec![fault; 100]);
        let config = events.config(sink, CHECKPOINT);
        let config = edited(&config, "attempts = 10", "attempts = 1");
        let config = edited(&config, "[limits]", "[limits]\nhttp_response = \"64KiB\"");
        let ended = events.host(&config).end(PATIENCE).await.unwrap();
        ended.assert(code, &[says]);
        assert!(!ended.output.contains("canary"), "{}", ended.output);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_endpoint_without_good_encryption_gets_nothing() {
    let events = Events::start("webhook").await;
    events.insert(1).await;
    let untrusted = Untrusted::start(&events.receiver).await.unwrap();
    let plain = events.receiver.url();
    let config = events.config("", CHECKPOINT);
    let config = edited(&config, "attempts = 10", "attempts = 1");
    for (url, says) in [
        (plain.replace("http:", "https:"), "not-sent"),
        (untrusted.url(), "invalid peer certificate"),
    ] {
        let config = config.replace(&plain, &url);
        let ended = events.host(&config).end(PATIENCE).await.unwrap();
        ended.assert(3, &[says]);
    }
    assert_eq!(events.receiver.arrived(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_url_with_a_column_outside_the_key_needs_the_diff_envelope() {
    let events = Events::start("webhook").await;
    events.insert(1).await;
    let config = edited(&events.config("", CHECKPOINT), "/hook", "/hook/{{ row.v }}");
    let ended = events.host(&config).end(PATIENCE).await.unwrap();
    ended.assert(1, &["sink.url uses row.v"]);
    let mut host = events.host(&edited(&config, "[source]", "[source]\nenvelope = 'diff'"));
    events.committed(&mut host).await;
    stopped(host).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_command_that_fails_for_a_while_does_not_stop_the_sink() {
    let events = Events::start("webhook").await;
    events.insert(1).await;
    events.receiver.order(vec![Fault::Status(401)]);
    // It fails at the start, works once, and then gives no token when the endpoint refuses that one.
    let script = format!(
        "echo >> {0}; case $(($(wc -l < {0}))) in 1) exit 1;; 3) ;; *) echo long-token;; esac",
        events.world.file("runs").display()
    );
    let url = events.receiver.url();
    let sections = format!(
        "{CHECKPOINT}\n[secrets.token]\ncommand = ['sh', '-c', '{script}']\nhosts = ['{url}']"
    );
    let mut host = events.host(&events.config(
        "headers.authorization = 'Bearer {{secret:token}}'",
        &sections,
    ));
    events.committed(&mut host).await;
    let output = stopped(host).await.output;
    assert!(output.contains("cannot be reloaded"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_could_leave_a_granted_path_are_dead_letters() {
    let events = Events::start("webhook").await;
    let rows = r"(1, ''), (2, '..'), (3, 'a\b'), (4, '%2e%2e'), (5, '...'), (6, 'good')";
    let insert = format!("INSERT INTO {} VALUES {rows}", events.table.name);
    events.world.sql(&[&insert]).await.unwrap();
    let config = events.config("deletes = 'ignore'", CHECKPOINT);
    let config = edited(&config, "/hook", "/hook/{{ row.v }}");
    let url = events.receiver.url();
    let mut host = events.host(&config.replace(&format!("{url}\"]"), &format!("{url}/hook\"]")));
    events.committed(&mut host).await;
    let output = stopped(host).await.output;
    assert!(output.contains("invalid-request=5"), "{output}");
    assert_eq!(events.receiver.received().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_refusals_of_gateways_make_no_dead_letters() {
    let events = Events::start("webhook").await;
    events.insert(1).await;
    let config = events.config("statuses.4xx = 'reject'", CHECKPOINT);
    let config = crate::gateways::behind_gateway(&config, &events.receiver.url()).await;
    let mut host = events.host(&config);
    events.committed(&mut host).await;
    assert_eq!(events.receiver.received().len(), 1, "{}", host.output());
}
