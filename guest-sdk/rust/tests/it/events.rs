//! Tests of `EventSink`, with a target that posts its events as JSON.

use std::cell::RefCell;

use mz_sink_guest::documents::Host;
use mz_sink_guest::events::{Event, EventSink, EventTarget};
use mz_sink_guest::*;
use serde_json::{Value, json};

use crate::documents::{batch, context};

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Hook {}

impl EventTarget for Hook {
    const NAME: &str = "hook";
    fn send(&self, host: &impl Host, events: &[Event]) -> Result {
        host.send(Request::new("POST", "u").json(&events)?)?
            .success()?;
        Ok(())
    }
}

/// Writes the batch, and returns the events of the last request.
fn send(mut batch: impl Batch) -> Value {
    let sent = RefCell::new(Value::Null);
    let server = |request: Request| {
        sent.replace(serde_json::from_slice(&request.body).expect("JSON"));
        Ok(::http::Response::new(Vec::new()).into())
    };
    let (mut sink, _) = EventSink::<_, Hook>::open(server, context(json!({}))).expect("a sink");
    sink.write(&mut batch, None, "next").expect("a write");
    sent.take()
}

#[test]
fn events_are_sent_in_order_with_the_idempotency_keys_of_the_vectors() {
    let sent = send(batch(&["put", "delete"]));
    let first = json!({
        "view": "v", "op": "put", "timestamp": 1_796_084_174_074_u64, "count": 1, "snapshot": false,
        // The expected key comes from the case "one change" in
        // conformance/fixtures/vectors/keys.json.
        "idempotency_key": "0abb44a6a5373e51a2ad33e1472ba7126a5abfb0ff9d0a601a68ebc2cce4d43e",
        "row": { "k": 1 },
    });
    assert_eq!(sent[0], first);
    assert_eq!(
        (&sent[1]["op"], &sent[1]["row"]["k"]),
        (&json!("delete"), &json!(2))
    );
}

#[test]
fn a_resync_adds_its_flag_and_changes_nothing_else() {
    let mut rows = batch(&["put", "delete"]);
    let mut expected = send(rows.clone());
    rows.resync_of = vec![1];
    assert_eq!(send(rows.clone()), expected);
    rows.resync_of = vec![0];
    expected[0]["resync"] = true.into();
    expected[1]["resync"] = true.into();
    assert_eq!(send(rows), expected);
}

#[test]
fn a_snapshot_may_contain_deletes() {
    let mut rows = batch(&["put", "delete"]);
    rows.info.snapshot_of = vec![0];
    let sent = send(rows);
    assert_eq!(sent[1]["op"], "delete");
    assert_eq!(sent[1]["snapshot"], true);
}
