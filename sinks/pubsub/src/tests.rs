//! The sink against a scripted Pub/Sub. The SQS sink has the tests of the shared logic.
#![allow(clippy::unwrap_used)]

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use mz_sink_guest::queue::QueueSink;
use mz_sink_guest::testing::JsonBatch;
use mz_sink_guest::{Column, ColumnType, Context, Sink, View};
use serde_json::json;

use super::*;

type Reply = Result<Response, HttpError>;

fn reply(status: u16, body: &Value) -> Reply {
    Ok(Response {
        status,
        headers: Vec::new(),
        body: body.to_string().into(),
    })
}

fn error(code: u16, status: &str, message: &str) -> Reply {
    reply(
        code,
        &json!({ "error": { "status": status, "message": message } }),
    )
}

/// Stores the messages of a request.
fn publish(topic: &RefCell<Vec<Value>>, request: &Request) -> Reply {
    assert_eq!(
        request.url,
        "https://pubsub.test/v1/projects/p/topics/t:publish"
    );
    let body: Value = serde_json::from_slice(&request.body).unwrap();
    let messages = body["messages"].as_array().unwrap();
    assert!(messages.len() <= 1000 && request.body.len() <= 10_000_000);
    let ordering_key = &messages[0]["orderingKey"];
    assert!(
        messages
            .iter()
            .all(|message| message["orderingKey"] == *ordering_key)
    );
    topic.borrow_mut().extend_from_slice(messages);
    reply(200, &json!({ "messageIds": vec!["1"; messages.len()] }))
}

fn event(message: &Value) -> Value {
    serde_json::from_slice(&STANDARD.decode(message["data"].as_str().unwrap()).unwrap()).unwrap()
}

fn timestamps(topic: &RefCell<Vec<Value>>) -> Vec<u64> {
    let timestamp = |message: &Value| event(message)["timestamp"].as_u64().unwrap();
    topic.borrow().iter().map(timestamp).collect()
}

/// Puts whose timestamps are their positions.
fn batch(keys: impl IntoIterator<Item = impl Into<Value>>) -> JsonBatch {
    let put = |(i, id): (usize, Value)| {
        format!(r#"[{{"i":{i},"view":0,"ts":{i},"ord":0,"op":"put","n":1,"row":{{"id":{id}}}}}]"#)
    };
    JsonBatch::new(keys.into_iter().map(Into::into).enumerate().map(put))
}

fn open<H: Fn(Request) -> Reply>(ordering_keys: u32, host: H) -> QueueSink<H, Settings> {
    let settings = json!({
        "topic": "projects/p/topics/t", "endpoint": "https://pubsub.test", "signing": "google",
        "ordering_keys": ordering_keys,
    });
    let id = Column {
        name: "id".into(),
        ty: ColumnType::Text,
        nullable: true,
    };
    let context = Context {
        sink_id: "test".into(),
        config: serde_json::from_value(settings).unwrap(),
        views: vec![View {
            name: "orders".into(),
            columns: vec![id],
            key: vec![0],
        }],
    };
    QueueSink::open(host, context).unwrap().0
}

#[test]
fn a_message_has_the_event_its_attributes_and_a_stable_ordering_key() {
    for (ordering_keys, expected) in [(32, "orders/20"), (0, "orders/0fac2673d6e1dd14")] {
        let topic = RefCell::default();
        let mut sink = open(ordering_keys, |request| publish(&topic, &request));
        sink.write(&mut batch([7]), None, "next").unwrap();
        let message = topic.take().remove(0);
        let event = event(&message);
        assert_eq!(event["row"], json!({ "id": 7 }));
        assert_eq!(message["orderingKey"], expected);
        assert_eq!(
            message["attributes"],
            json!({ "view": "orders", "op": "put", "idempotency_key": event["idempotency_key"] })
        );
    }
}

#[test]
fn each_key_keeps_its_order_when_requests_fail() {
    for (ordering_keys, distinct) in [(1, 1), (4, 4), (0, 50)] {
        let topic = RefCell::default();
        let requests = Cell::new(0);
        let mut sink = open(ordering_keys, |request| {
            match requests.replace(requests.get() + 1) % 3 {
                0 => error(503, "UNAVAILABLE", ""),
                _ => publish(&topic, &request),
            }
        });
        let mut batch = batch((0..2500).map(|i| i % 50));
        sink.write(&mut batch, None, "next").unwrap();
        let mut found = timestamps(&topic);
        let mut expected = Vec::from_iter(0..2500);
        found.sort_by_key(|i| i % 50);
        expected.sort_by_key(|i| i % 50);
        assert_eq!(found, expected);
        let keys = topic.take().into_iter();
        let keys = BTreeSet::from_iter(keys.map(|message| message["orderingKey"].to_string()));
        assert_eq!(keys.len(), distinct);
        assert!(requests.get() < 100, "{}", requests.get());
    }
}

#[test]
fn only_the_oversized_message_is_a_dead_letter() {
    // Above the documented limit, and above a lower one of the server.
    for bytes in [7_500_000, 20_000] {
        let topic = RefCell::default();
        let mut sink = open(1, |request| match request.body.len() {
            ..10_000 => publish(&topic, &request),
            10_000..100_000 => error(400, "INVALID_ARGUMENT", "payload size exceeds the limit"),
            _ => panic!("the sink sent an oversized message"),
        });
        let mut batch = batch((0..7).map(|i| "x".repeat(if i == 4 { bytes } else { 1 })));
        sink.write(&mut batch, None, "next").unwrap();
        assert_eq!(batch.rejected, [(4, "message-too-large".into())]);
        assert_eq!(timestamps(&topic), [0, 1, 2, 3, 5, 6]);
    }
}

#[test]
fn errors_that_are_not_about_size_never_make_dead_letters() {
    for (response, code, is_retryable) in [
        (error(404, "NOT_FOUND", ""), "topic-not-found", false),
        (error(403, "PERMISSION_DENIED", ""), "access-denied", false),
        (
            error(400, "FAILED_PRECONDITION", ""),
            "failed-precondition",
            false,
        ),
        (
            error(400, "INVALID_ARGUMENT", "hunter"),
            "request-refused",
            false,
        ),
        (error(401, "UNAUTHENTICATED", ""), "unauthenticated", true),
        (error(429, "RESOURCE_EXHAUSTED", ""), "throttled", true),
        (
            reply(200, &json!({ "messageIds": ["1"] })),
            "unconfirmed",
            true,
        ),
        (reply(200, &json!("hunter")), "unconfirmed", true),
    ] {
        let mut batch = batch([1, 2]);
        let result = open(1, |_| response.clone()).write(&mut batch, None, "next");
        let error = result.unwrap_err();
        assert_eq!(
            matches!(error, Error::Retryable(_)),
            is_retryable,
            "{error}"
        );
        let text = error.to_string();
        assert!(
            text.ends_with(&format!("({code})")) && !text.contains("hunter"),
            "{text}"
        );
        assert_eq!(batch.rejected, []);
    }
}

#[test]
fn the_diagnosis_publishes_nothing_and_needs_only_the_permission_to_publish() {
    let diagnose = |publish: u16, test: Reply| {
        let host = |request: Request| {
            if request.url.ends_with(":testIamPermissions") {
                return test.clone();
            }
            assert_eq!(request.body, br#"{"messages":[]}"#);
            error(publish, "", "")
        };
        let settings = json!({
            "topic": "projects/p/topics/t", "endpoint": "https://pubsub.test", "signing": "google",
        });
        let settings: Settings = serde_json::from_value(settings).unwrap();
        settings.diagnose(&host).map(|warnings| warnings.len())
    };
    let granted = || reply(200, &json!({ "permissions": [PERMISSION] }));
    assert_eq!(diagnose(400, granted()), Ok(0));
    assert_eq!(diagnose(400, Err(HttpError::Denied("path".into()))), Ok(1));
    assert!(diagnose(400, reply(200, &json!({}))).is_err());
    assert!(diagnose(400, error(404, "NOT_FOUND", "")).is_err());
    for status in [401, 403, 404] {
        assert!(diagnose(status, granted()).is_err());
    }
}

#[test]
fn a_topic_cannot_change_the_meaning_of_the_url() {
    assert!(is_topic("projects/example.com:p/topics/a-b_c.d~e+f"));
    for topic in [
        "t",
        "projects/../topics/t",
        "projects/p/topics/t?a",
        "projects/p/topics/",
    ] {
        assert!(!is_topic(topic), "{topic}");
    }
}

#[test]
fn a_long_wait_fails_the_write_at_once_with_that_wait() {
    let requests = Cell::new(0);
    let mut sink = open(1, |_| {
        requests.update(|requests| requests + 1);
        let mut response = error(429, "RESOURCE_EXHAUSTED", "")?;
        response.headers.push(("retry-after".into(), "7200".into()));
        Ok(response)
    });
    let written = sink.write(&mut batch(0..20), None, "");
    assert!(
        matches!(&written, Err(Error::Retryable(failure)) if failure.retry_after_ms == Some(7_200_000)),
        "{written:?}"
    );
    assert_eq!(requests.get(), 1);
}
