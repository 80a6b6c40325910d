//! A sink that only sends events.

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
        host.send(Request::new("POST", "u").json(&events)?)?;
        Ok(())
    }
}

#[test]
fn events_are_sent_in_order_with_the_idempotency_keys_of_the_vectors() {
    let sent = RefCell::new(Value::Null);
    let server = |request: Request| {
        sent.replace(serde_json::from_slice(&request.body).expect("JSON"));
        Ok(::http::Response::new(Vec::new()).into())
    };
    let (mut sink, _) = EventSink::<_, Hook>::open(server, context(json!({}))).unwrap();
    sink.write(&mut batch(&["put", "delete"]), None, "next")
        .unwrap();
    let sent = sent.take();
    let first = json!({
        "view": "v", "op": "put", "timestamp": 1_796_084_174_074_u64, "count": 1, "snapshot": false,
        // The case "one change" in conformance/fixtures/vectors/keys.json.
        "idempotency_key": "0abb44a6a5373e51a2ad33e1472ba7126a5abfb0ff9d0a601a68ebc2cce4d43e",
        "row": { "k": 1 },
    });
    assert_eq!(sent[0], first);
    assert_eq!(
        (&sent[1]["op"], &sent[1]["row"]["k"]),
        (&json!("delete"), &json!(2))
    );
}
