//! The values of `event_format`.

use mz_sink_guest::testing::JsonBatch;
use mz_sink_guest::{Result, Sink};
use serde_json::{Value, json};

use crate::host::Host;

/// An update whose old value imitates the host's columns, a delete, an insert, a row of a snapshot, and
/// an unpaired dead letter.
const ROWS: &str = r#"[
{"i":0,"view":0,"ts":5,"ord":0,"op":"put","n":1,"row":{"id":1,"x":"new","mz_kind":"update","mz_before":"{\"id\":1,\"x\":\",\\\"mz_kind\\\":\"}","mz_changed":"[\"x\"]"}},
{"i":1,"view":0,"ts":5,"ord":1,"op":"delete","n":1,"row":{"id":2,"x":"b","mz_kind":"delete","mz_before":"{\"id\":2,\"x\":\"b\"}","mz_changed":null}},
{"i":2,"view":0,"ts":5,"ord":2,"op":"put","n":1,"row":{"id":3,"x":"c","mz_kind":"insert","mz_before":null,"mz_changed":null}},
{"i":3,"view":0,"ts":5,"ord":3,"op":"put","n":1,"row":{"id":4,"x":"d","mz_kind":"snapshot","mz_before":null,"mz_changed":null}},
{"i":4,"view":0,"ts":5,"ord":4,"op":"delete","n":1,"row":{"id":5,"x":null,"mz_kind":"unknown","mz_before":null,"mz_changed":null}}]"#;

const OLD: &str = r#","mz_kind":"#;

pub fn requests(mut settings: Value) -> Result<Vec<Value>> {
    let url = settings.get("url").cloned();
    settings["url"] = url.unwrap_or("http://example.com/".into());
    let columns = [
        "id int64",
        "x text",
        "mz_kind text",
        "mz_before json",
        "mz_changed json",
    ];
    let host = Host::default();
    let mut sink = host.open(&settings, &json!([["my view", [0], columns]]))?;
    let mut batch = JsonBatch::new([ROWS]);
    sink.write(&mut batch, None, "")?;
    assert!(batch.rejected.is_empty());
    let transcript = host.transcript.take().into_iter();
    Ok(transcript.filter(Value::is_object).collect())
}

pub fn body(request: &Value) -> Value {
    serde_json::from_str(request["body"].as_str().unwrap()).unwrap()
}

fn events(format: &str) -> Vec<Value> {
    let requests = requests(json!({ "event_format": format })).unwrap();
    requests.iter().map(body).collect()
}

fn select(events: &[Value], names: &[&str]) -> Value {
    let fields = |event: &Value| Value::from_iter(names.iter().map(|name| event[name].clone()));
    events.iter().map(fields).collect()
}

fn transitions() -> Value {
    json!([
        ["update", { "id": 1, "x": OLD }, { "id": 1, "x": "new" }, ["x"]],
        ["delete", { "id": 2, "x": "b" }, null, null],
        ["insert", null, { "id": 3, "x": "c" }, null],
        ["snapshot", null, { "id": 4, "x": "d" }, null],
        ["unknown", null, null, null],
    ])
}

const FIELDS: [&str; 4] = ["kind", "before", "after", "changed"];

#[test]
fn before_after_adds_four_fields_to_the_plain_event() {
    let mut paired = events("before-after");
    assert_eq!(select(&paired, &FIELDS), transitions());
    for (paired, mut plain) in paired.iter_mut().zip(events("plain")) {
        let row = plain["row"].as_object_mut().unwrap();
        row.retain(|name, _| !name.starts_with("mz_"));
        let fields = paired.as_object_mut().unwrap();
        fields.retain(|name, _| !FIELDS.contains(&name.as_str()));
        assert_eq!(*paired, plain);
    }
}

#[test]
fn templates_see_the_same_fields() {
    let settings = json!({
        "event_format": "before-after",
        "url": "http://example.com/{{ kind }}/{{ row.id }}",
        "body": r#"{"kind":{{ kind }},"before":{{ before }},"after":{{ after }},"changed":{{ changed }},
            "x":"{% if changed contains 'x' %}{{ before.x }} to {{ after.x }}{% endif %}"}"#,
    });
    let requests = requests(settings).unwrap();
    let events: Vec<_> = requests.iter().map(body).collect();
    assert_eq!(select(&events, &FIELDS), transitions());
    assert_eq!(events[0]["x"], format!("{OLD} to new"));
    assert_eq!(events[1]["x"], "");
    assert_eq!(requests[0]["url"], "http://example.com/update/1");
}

#[test]
fn debezium_events_have_its_envelope() {
    let events = events("debezium");
    let expected = json!([
        ["u", { "id": 1, "x": OLD }, { "id": 1, "x": "new" }, 5],
        ["d", { "id": 2, "x": "b" }, null, 5],
        ["c", null, { "id": 3, "x": "c" }, 5],
        ["r", null, { "id": 4, "x": "d" }, 5],
        ["d", { "id": 5, "x": null }, null, 5],
    ]);
    assert_eq!(
        select(&events, &["op", "before", "after", "ts_ms"]),
        expected
    );
    assert_eq!(events[3]["source"]["snapshot"], "true");
    assert_eq!(events[4]["source"]["kind"], "unknown");
}

#[test]
fn cloud_events_have_their_attributes_and_media_types() {
    let plain = events("plain");
    let events = events("cloudevents");
    assert_eq!(
        select(&events, &["id"]),
        select(&plain, &["idempotency_key"])
    );
    let expected = json!([[
        "/mz-wasm-sink/test/my%20view",
        "com.materialize.row.update",
        r#"["1"]"#,
        "1970-01-01T00:00:00.005Z"
    ]]);
    assert_eq!(
        select(&events[..1], &["source", "type", "subject", "time"]),
        expected
    );
    let data: Vec<_> = events.iter().map(|event| event["data"].clone()).collect();
    assert_eq!(select(&data, &FIELDS), transitions());

    let settings = json!({ "event_format": "cloudevents", "request_per": "batch" });
    let request = requests(settings).unwrap().remove(0);
    assert_eq!(body(&request), json!(events));
    let header = json!(["content-type", "application/cloudevents-batch+json"]);
    assert!(request["headers"].as_array().unwrap().contains(&header));
}

#[test]
fn settings_that_cannot_work_are_refused_at_the_start() {
    for (name, value, format, expected) in [
        ("request_per", "key", "before-after", "skips changes"),
        ("body", "{}", "debezium", "defines the whole body"),
        (
            "body",
            "{{ before.nope }}",
            "before-after",
            "undefined variable",
        ),
        ("body", "{{ before }}", "plain", "undefined variable"),
        (
            "url",
            "http://example.com/{{ before.id }}",
            "before-after",
            "undefined variable",
        ),
    ] {
        let error = requests(json!({ "event_format": format, name: value })).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
    let settings = json!({ "url": "http://example.com/", "event_format": "debezium" });
    let host = Host::default();
    let opened = host.open(&settings, &json!([["v", [0], ["id int64"]]]));
    assert!(
        opened
            .err()
            .unwrap()
            .to_string()
            .contains("upgrade the host")
    );
}
