//! The setting `when`.

use mz_sink_guest::testing::JsonBatch;
use mz_sink_guest::{Result, Sink};
use serde_json::{Value, json};

use crate::host::Host;
use crate::partial_delivery::Acknowledging;
use crate::previous_rows::{body, requests};

/// The ids of the events that are sent for an update, a delete, an insert, a row of a snapshot and a
/// replayed delete.
fn sent(when: &str, format: &str) -> Result<Vec<u64>> {
    let requests = requests(json!({ "when": when, "event_format": format }))?;
    let id = |request| body(request)["row"]["id"].as_u64().unwrap();
    Ok(requests.iter().map(id).collect())
}

#[test]
fn only_the_changes_for_which_it_is_true_are_sent() {
    for (when, expected) in [
        ("kind == 'insert'", &[3][..]),
        ("changed contains 'x' and after.x == 'new'", &[1]),
        ("op == 'delete' or row.id >= 4", &[2, 4, 5]),
        ("not before", &[3, 4, 5]),
        ("after.x", &[1, 3, 4]),
        ("row.x", &[1, 2, 3, 4, 5]),
        ("view contains 'my' and resync", &[]),
    ] {
        assert_eq!(sent(when, "before-after").unwrap(), expected, "{when}");
    }
    assert_eq!(sent("row.id < 3", "plain").unwrap(), [1, 2]);
}

#[test]
fn a_mistake_that_would_omit_or_send_everything_is_refused_at_the_start() {
    let error = |when, format| sent(when, format).unwrap_err().to_string();
    for when in [
        "changed contains 'x'",
        "kind == 'insert'",
        "before.x",
        "after.x",
    ] {
        let error = error(when, "plain");
        assert!(
            error.contains("set sink.event_format = \"before-after\""),
            "{error}"
        );
    }
    for (when, expected) in [
        ("after.y == 1", "undefined variable: after.y"),
        ("kind == insert", "undefined variable: insert"),
        ("changed contains 'y'", "use one of id, x"),
        ("op == 'insert'", "use one of put, delete"),
        ("'updated' == kind", "use one of insert, update"),
        ("view == 'other'", "use one of my view"),
        ("", "expected a value"),
        ("row.x ==", "is missing"),
        ("row.x 'a'", "is missing"),
        ("row.x = 'a'", "with `and`"),
        ("row.x && row.id", "with `and`"),
        ("(row.x or row.id) and resync", "parentheses"),
        ("{{ row.x }}", "braces"),
        ("row.x == 'new", "not closed"),
        ("row.x == 'a' or 'b'", "not compared"),
        ("1 < row.id < 5", "chained"),
        ("row.id == '1'", "remove the quotes"),
        ("changed == 'x'", "`contains`"),
        ("row.x == 'a' | downcase", "a filter would apply"),
    ] {
        let error = error(when, "before-after");
        assert!(
            error.contains("sink.when") && error.contains(expected),
            "{error}"
        );
    }
    let error = requests(json!({ "body": "{{ after.x }}" })).unwrap_err();
    assert!(error.to_string().contains("sink.event_format"), "{error}");
}

#[test]
fn it_may_name_a_column_that_only_one_view_has() {
    let config = json!({ "url": "https://h", "when": "view == 'b' or row.x > 1" });
    let views = json!([["a", [0], ["x int64"]], ["b", [0], ["y int64"]]]);
    assert!(Host::default().open(&config, &views).is_ok());
}

/// Writes a put of key 1, a delete of it, and a delete of key 2. Returns the acknowledged positions.
fn write(host: &Host, mut config: Value) -> Vec<u64> {
    config["url"] = json!("https://h");
    let mut sink = host
        .open(&config, &json!([["v", [0], ["id int64"]]]))
        .unwrap();
    let mut batch = Acknowledging(
        JsonBatch::new([
            r#"[{"i":0,"view":0,"ts":5,"ord":0,"op":"put","n":1,"row":{"id":1}},
            {"i":1,"view":0,"ts":6,"ord":0,"op":"delete","n":1,"row":{"id":1}},
            {"i":2,"view":0,"ts":6,"ord":1,"op":"delete","n":1,"row":{"id":2}}]"#,
        ]),
        Vec::new(),
    );
    drop(sink.write(&mut batch, None, ""));
    batch.1
}

/// Any sooner, the host would take the put to be delivered too, and omit it after a restart. Without the
/// acknowledgement, a restart would repeat every later event of the batch.
#[test]
fn an_omitted_change_is_acknowledged_right_after_the_earlier_event_of_its_key() {
    for config in [
        json!({ "deletes": "ignore" }),
        json!({ "when": "op == 'put'" }),
        json!({ "when": "op == 'put'", "request_per": "batch" }),
        json!({ "when": "op == 'put'", "max_retries": 3 }),
    ] {
        let host = Host::default();
        host.responses.replace([json!(400)].into());
        assert_eq!(write(&host, config.clone()), [2], "{config}");
        for responses in [vec![json!(204)], vec![json!(503), json!(204)]] {
            host.responses.replace(responses.into());
            assert_eq!(write(&host, config.clone()), [2, 0, 1], "{config}");
        }
    }
}

#[test]
fn an_omitted_change_does_not_replace_the_last_request_of_its_key() {
    let host = Host::default();
    write(
        &host,
        json!({ "when": "op == 'put'", "request_per": "key" }),
    );
    let transcript = host.transcript.take();
    let requests = transcript.iter().filter(|entry| entry.is_object());
    assert_eq!(
        Vec::from_iter(requests.map(|request| body(request)["op"].clone())),
        ["put"]
    );
}
