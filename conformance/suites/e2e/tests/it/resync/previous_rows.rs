//! Events with the previous row, across crashes, resyncs and replays.

use e2e::Host;
use official_clients::Language;
use serde_json::{Value, json};

use super::dead_letters::terminate;
use super::{ORDERS, Site};

impl Site {
    async fn with_format(format: &str) -> Self {
        let site = Self::new().await;
        site.init(&site.webhook(), "").await;
        site.edit("[sink]", &format!("[sink]\nevent_format = '{format}'"));
        site
    }

    /// Takes the bodies that the receiver has accepted.
    fn take_events(&self) -> Vec<Value> {
        let received = self.receiver.take_received().into_iter();
        received
            .map(|request| serde_json::from_slice(&request.body).unwrap())
            .collect()
    }

    async fn await_events(&self, host: &mut Host, count: usize) -> Vec<Value> {
        host.until("the events", async |_| {
            self.receiver.received().len() >= count
        })
        .await;
        self.take_events()
    }
}

/// `KEY KIND BEFORE AFTER` for each event, sorted.
fn summary(events: &[Value]) -> Vec<String> {
    let line = |event: &Value| {
        let value = |name: &str| event[name]["v"].as_str().unwrap_or("-");
        let key = &event["row"]["k"];
        let kind = event["kind"].as_str().unwrap();
        format!("{key} {kind} {} {}", value("before"), value("after"))
    };
    let mut lines: Vec<_> = events.iter().map(line).collect();
    lines.sort();
    lines
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_is_not_replayed_as_half_of_a_plain_diff() {
    let site = Site::with_format("before-after").await;
    site.edit("[sink]", "[sink]\nstatuses = { 422 = 'reject' }");
    site.edit("[source]", "[source]\nenvelope = 'diff'");
    let mut host = site.start("run");
    site.await_events(&mut host, 5).await;
    site.refuse_bad(422);
    site.sql(&["UPDATE data.blue SET v = 'bad' WHERE k = 4"])
        .await;
    host.until_logged("was not delivered to the target").await;
    site.committed(&mut host).await;
    terminate(host).await;

    site.edit("'before-after'", "'plain'");
    site.receiver.refuse(|_| None);
    site.take_events();
    let output = site.command("run", 1).await;
    assert!(output.contains("sink.event_format changed"), "{output}");
    site.refuses("dlq replay --all --yes", "settings-changed")
        .await;
    site.command("resnapshot --yes", 0).await;
    site.run_once().await;
    drop(site.receiver.take_received());
    let output = site.command("dlq replay --all --yes", 1).await;
    assert!(output.contains("former `event_format`"), "{output}");
    assert!(site.take_events().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn previous_rows_survive_a_crash_a_resync_a_swap_and_a_replay() {
    let site = Site::with_format("before-after").await;
    site.edit("[sink]", "[sink]\nstatuses = { 422 = 'reject' }");
    let mut host = site.start("run");
    let snapshot = summary(&site.await_events(&mut host, 5).await);
    assert_eq!(snapshot[0], "1 snapshot - a");
    site.committed(&mut host).await;

    // The worker dies while an update is in flight, and its history is lost.
    let in_flight = site.refuse_bad(503);
    site.sql(&["UPDATE data.blue SET v = 'bad' WHERE k = 1"])
        .await;
    host.until("an event in flight", async |_| {
        !in_flight.lock().unwrap().is_empty()
    })
    .await;
    host.kill_9().unwrap();
    site.gap().await;
    site.receiver.refuse(|_| None);
    let mut host = site.start("run");
    host.until_logged("resynced").await;
    let events = site.take_events();
    let expected = [
        "1 update a bad",
        "1 update bad changed",
        "2 delete b -",
        "7 insert - new",
    ];
    assert_eq!(summary(&events), expected);
    let first_attempt = in_flight.lock().unwrap().pop_first().unwrap().0;
    let repeat = events.iter().find(|event| event["row"]["k"] == 1).unwrap();
    assert_eq!(repeat["idempotency_key"], first_attempt);
    assert_eq!(repeat["changed"], json!(["v"]));

    let refused = site.refuse_bad(422);
    site.sql(&["UPDATE data.blue SET v = 'bad' WHERE k = 4"])
        .await;
    host.until_logged("was not delivered to the target").await;
    site.committed(&mut host).await;
    terminate(host).await;
    assert_eq!(
        site.replayed().await,
        Vec::from_iter(refused.lock().unwrap().clone())
    );
    assert_eq!(summary(&site.take_events()), ["4 update d bad"]);

    site.recreate("AS SELECT k, v FROM data.green").await;
    let mut host = site.start("run");
    let expected = [
        "1 update changed a",
        "2 insert - green",
        "3 delete c -",
        "4 update bad d",
        "6 insert - f",
        "7 delete new -",
    ];
    assert_eq!(summary(&site.await_events(&mut host, 6).await), expected);

    // An added column was null before, and a dropped one changes no row.
    site.committed(&mut host).await;
    site.recreate("AS SELECT k, v, 1 AS added FROM data.green WHERE k < 6")
        .await;
    let events = site.await_events(&mut host, 5).await;
    assert_eq!(summary(&events)[3..], ["5 update e e", "6 delete f -"]);
    for event in events.iter().filter(|event| event["kind"] == "update") {
        let added = |row: &str| &event[row]["added"];
        assert_eq!(json!([added("before"), added("after")]), json!([null, 1]));
        assert_eq!(event["changed"], json!(["added"]));
    }
    site.committed(&mut host).await;
    site.recreate("AS SELECT k, v FROM data.green").await;
    let events = site.await_events(&mut host, 1).await;
    assert_eq!(summary(&events), ["6 insert - f"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_repeated_snapshot_deletes_every_key_that_may_have_been_sent() {
    let site = Site::with_format("before-after").await;
    let interrupt = async |statements: &[&str]| {
        site.sql(statements).await;
        let in_flight = site.refuse_bad(503);
        let mut host = site.start("run");
        host.until("an event in flight", async |_| {
            !in_flight.lock().unwrap().is_empty()
        })
        .await;
        host.kill_9().unwrap();
        site.receiver.refuse(|_| None);
    };
    let complete = async || {
        site.take_events();
        let mut host = site.start("run");
        site.committed(&mut host).await;
        terminate(host).await;
        summary(&site.take_events())
    };

    // The first snapshot is interrupted twice.
    interrupt(&["UPDATE data.blue SET v = 'bad' WHERE k = 1"]).await;
    interrupt(&["DELETE FROM data.blue WHERE k = 2"]).await;
    site.sql(&[
        "DELETE FROM data.blue WHERE k = 1",
        "UPDATE data.blue SET v = 'z' WHERE k = 3",
    ])
    .await;
    let expected = [
        "1 delete bad -",
        "2 delete b -",
        "3 snapshot - z",
        "4 snapshot - d",
        "5 snapshot - e",
    ];
    assert_eq!(complete().await, expected);

    // An update is in flight when the operator requests a snapshot.
    let mut host = site.start("run");
    site.committed(&mut host).await;
    let in_flight = site.refuse_bad(503);
    site.sql(&["UPDATE data.blue SET v = 'bad' WHERE k = 4"])
        .await;
    host.until("an event in flight", async |_| {
        !in_flight.lock().unwrap().is_empty()
    })
    .await;
    host.kill_9().unwrap();
    site.receiver.refuse(|_| None);
    site.sql(&["DELETE FROM data.blue WHERE k > 3"]).await;
    site.command("resnapshot --yes", 0).await;
    let expected = ["3 snapshot - z", "4 delete bad -", "5 delete e -"];
    assert_eq!(complete().await, expected);

    // The ledger counts only the last snapshot.
    site.sql(&["UPDATE data.blue SET v = 'y'"]).await;
    site.world.lose_history(ORDERS).await.unwrap();
    assert_eq!(complete().await, ["3 update z y"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_outlive_an_added_column_and_a_snapshot_repeats_their_deletes() {
    let site = Site::with_format("before-after").await;
    site.edit("[sink]", "[sink]\nstatuses = { 422 = 'reject' }");
    let mut host = site.start("run");
    site.await_events(&mut host, 5).await;
    site.refuse_bad(422);
    site.sql(&[
        "UPDATE data.blue SET v = 'bad' WHERE k = 4",
        "DELETE FROM data.blue WHERE k = 4",
    ])
    .await;
    site.committed(&mut host).await;
    site.recreate("AS SELECT k, v, 1 AS added FROM data.blue")
        .await;
    site.await_events(&mut host, 4).await;
    site.committed(&mut host).await;
    assert!(host.output().contains("is watched for duplicates"));
    terminate(host).await;

    let output = site.command("resnapshot --yes", 0).await;
    assert!(output.contains("sends a delete for every"), "{output}");
    let mut host = site.start("run");
    let events = site.await_events(&mut host, 5).await;
    assert_eq!(summary(&events)[3], "4 delete - -");
    site.committed(&mut host).await;
    terminate(host).await;
    site.replayed().await;
    let expected = ["4 delete bad -", "4 update d bad"];
    assert_eq!(summary(&site.take_events()), expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_skipped_batch_keeps_its_undelivered_updates_whole() {
    let site = Site::with_format("before-after").await;
    site.edit("attempts = 100", "attempts = 1\non_failure = 'skip'");
    site.sql(&["UPDATE data.blue SET v = 'bad' WHERE k = 4"])
        .await;
    let mut host = site.start("run");
    site.await_events(&mut host, 5).await;
    site.refuse_bad(503);
    site.sql(&["UPDATE data.blue SET v = 'good'"]).await;
    host.until_logged("a batch was skipped").await;
    site.committed(&mut host).await;
    terminate(host).await;
    site.replayed().await;
    let expected = [
        "1 update a good",
        "2 update b good",
        "3 update c good",
        "4 update bad good",
        "5 update e good",
    ];
    assert_eq!(summary(&site.take_events()), expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn snapshots_resyncs_and_timestamps_may_exceed_the_memory_limit() {
    const ROWS: usize = 3000;
    let site = Site::with_format("before-after").await;
    site.edit("[sink]", "[sink]\nrequest_per = 'batch'");
    // So little disk space makes the host stream the snapshot.
    site.edit(
        "[source]",
        "[buffer]\nmemory = '2MiB'\nspill = '2MiB'\n[source]",
    );
    site.edit("[commit]", "[commit]\nmax_bytes = '2MiB'");
    let value = |letter: &str| letter.repeat(1000);
    let update = |letter| format!("UPDATE data.blue SET v = '{}'", value(letter));
    let expect = |kind: &str, before: Option<&str>| {
        let batches = site.take_events();
        let mut keys = Vec::new();
        for event in batches.iter().flat_map(|batch| batch.as_array().unwrap()) {
            let key = event["after"]["k"].as_u64().unwrap();
            let before = before.map(|letter| json!({ "k": key, "v": value(letter) }));
            assert_eq!(
                (&event["kind"], &event["before"]),
                (&json!(kind), &json!(before))
            );
            keys.push(key as usize);
        }
        keys.sort_unstable();
        assert_eq!(keys, Vec::from_iter(1..=ROWS));
    };
    let rows: Vec<_> = (6..=ROWS).map(|k| format!("({k}, '')")).collect();
    let insert = format!("INSERT INTO data.blue VALUES {}", rows.join(","));
    site.sql(&[&insert, &update("a")]).await;
    let mut host = site.start("run");
    site.committed(&mut host).await;
    expect("snapshot", None);
    terminate(host).await;

    site.edit("spill = '2MiB'", "");
    site.sql(&[&update("b")]).await;
    site.world.lose_history(ORDERS).await.unwrap();
    let mut host = site.start("run");
    host.until_logged("resynced").await;
    expect("update", Some("a"));

    site.sql(&[&update("c")]).await;
    site.committed(&mut host).await;
    expect("update", Some("b"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_sink_changes_its_format_with_a_snapshot() {
    let site = Site::with_format("plain").await;
    site.edit("[sink]", "[sink]\nstatuses = { 422 = 'reject' }");
    let mut host = site.start("run");
    site.await_events(&mut host, 5).await;
    site.refuse_bad(422);
    site.sql(&["UPDATE data.blue SET v = 'bad' WHERE k = 1"])
        .await;
    host.until_logged("was not delivered to the target").await;
    site.committed(&mut host).await;
    terminate(host).await;
    site.receiver.refuse(|_| None);

    site.edit("event_format = 'plain'", "event_format = 'before-after'");
    let refusal = site.command("run", 1).await;
    assert!(refusal.contains("sink.event_format changed"), "{refusal}");
    assert!(refusal.contains("resnapshot"), "{refusal}");
    site.sql(&["DELETE FROM data.blue WHERE k = 2"]).await;
    site.command("resnapshot --yes", 0).await;
    let mut host = site.start("run");
    let snapshot = summary(&site.await_events(&mut host, 5).await);
    assert_eq!(snapshot[..2], ["1 snapshot - bad", "2 delete - -"]);
    site.committed(&mut host).await;
    terminate(host).await;
    site.replayed().await;
    assert_eq!(summary(&site.take_events()), ["1 unknown - bad"]);

    site.edit("'before-after'", "'plain'");
    site.sql(&["DELETE FROM data.blue WHERE k = 3"]).await;
    site.command("resnapshot --yes", 0).await;
    let events = site.await_events(&mut site.start("run"), 4).await;
    let deletes = events.iter().filter(|event| event["op"] == "delete");
    assert_eq!(Vec::from_iter(deletes.map(|event| &event["row"]["k"])), [3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_cannot_be_paired_is_refused() {
    let site = Site::with_format("debezium").await;
    site.recreate("AS SELECT k, v AS mz_kind FROM data.blue")
        .await;
    let output = site.command("run", 1).await;
    assert!(output.contains("has a column \"mz_kind\""), "{output}");
    site.edit("[source]", "[source]\nenvelope = 'upsert'");
    let output = site.command("run", 2).await;
    assert!(output.contains("has no previous rows"), "{output}");
    site.edit("envelope = 'upsert'", "");
    site.edit("key = [\"k\"]", "");
    let output = site.command("run", 2).await;
    assert!(output.contains("paired by key"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the vendors' clients"]
async fn the_official_sdk_parses_cloud_events() {
    const PROGRAM: &str = "
import json, os
from cloudevents.core.bindings.http import HTTPMessage, from_http_event
for content_type, body in json.loads(os.environ['REQUESTS']):
    event = from_http_event(HTTPMessage({'content-type': content_type}, body.encode()))
    data = event.get_data()
    assert event.get_time().tzinfo
    print(event.get_type(), event.get_subject(), data['before'], data['after'])
";
    let site = Site::with_format("cloudevents").await;
    let mut host = site.start("run");
    site.await_events(&mut host, 5).await;
    site.sql(&[
        "UPDATE data.blue SET v = 'z' WHERE k = 1",
        "DELETE FROM data.blue WHERE k = 1",
    ])
    .await;
    host.until("two events", async |_| site.receiver.received().len() == 2)
        .await;
    let received = site.receiver.received();
    let request = |request: &event_receiver::Received| {
        json!([
            request.header("content-type"),
            String::from_utf8_lossy(&request.body)
        ])
    };
    let requests = Value::from_iter(received.iter().map(request)).to_string();
    let output = Language::Python.run(PROGRAM, &[("REQUESTS", &requests)]);
    let expected = "com.materialize.row.update [\"1\"] {'k': 1, 'v': 'a'} {'k': 1, 'v': 'z'}\n\
                    com.materialize.row.delete [\"1\"] {'k': 1, 'v': 'z'} None\n";
    assert_eq!(output.unwrap(), expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_swap_after_skipped_history_invents_no_transitions() {
    const SKIP: &str = "on_history_loss = 'skip-to-now'\nhold_limit = '15m'\n";
    const FOLLOW: &str = "on_schema_change = \"follow\"";
    // Unless it follows, the worker that skips does not open the ledger.
    for on_change in [FOLLOW, "on_schema_change = 'stop'"] {
        let site = Site::with_format("before-after").await;
        let mut host = site.start("run");
        site.committed(&mut host).await;
        terminate(host).await;
        site.gap().await;
        let skipping = format!("{SKIP}{on_change}");
        site.edit("[source]", &format!("[source]\n{skipping}"));
        let mut host = site.start("run");
        site.committed(&mut host).await;
        let mut predecessor = None;
        if on_change != FOLLOW {
            // Its hold lets the successor resume.
            site.edit(&skipping, &format!("{SKIP}{FOLLOW}"));
            predecessor = Some(std::mem::replace(&mut host, site.start("run")));
        }
        host.until_logged("the ledger is rebuilt").await;
        drop(predecessor);
        site.take_events();
        site.sql(&[
            "DELETE FROM data.blue WHERE k = 7",
            "UPDATE data.blue SET v = 'later' WHERE k = 1",
        ])
        .await;
        let events = site.await_events(&mut host, 2).await;
        assert_eq!(
            summary(&events),
            ["1 update changed later", "7 delete new -"]
        );
        site.committed(&mut host).await;

        site.recreate("AS SELECT k, v FROM data.blue WHERE k < 5")
            .await;
        site.committed(&mut host).await;
        assert_eq!(summary(&site.take_events()), ["5 delete e -"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn check_predicts_that_a_changed_text_form_stops_the_sink() {
    let site = Site::with_format("before-after").await;
    let create = async |ty: &str| {
        let create = format!("CREATE TABLE public.orders (k int NOT NULL, v {ty})");
        site.sql(&[&create, "INSERT INTO public.orders VALUES (1, 2)"])
            .await;
    };
    site.sql(&["DROP MATERIALIZED VIEW public.orders"]).await;
    create("int").await;
    let mut host = site.start("run");
    site.committed(&mut host).await;
    terminate(host).await;
    site.sql(&["DROP TABLE public.orders"]).await;
    create("double precision").await;
    let output = site.command("check", 1).await;
    assert!(output.contains("a run stops until"), "{output}");
    let ended = site.start("run").end(e2e::PATIENCE).await.unwrap();
    assert!(ended.output.contains("cannot resync"), "{}", ended.output);
}
