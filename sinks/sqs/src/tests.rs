//! The sink against a scripted SQS. These also test the logic that all queues share.
#![allow(clippy::unwrap_used)]

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use mz_sink_guest::queue::QueueSink;
use mz_sink_guest::testing::JsonBatch;
use mz_sink_guest::{
    Batch, Chunk, Column, ColumnType, Context, HttpError, Info, PullError, Sink, View,
};
use serde_json::{Value, json};

use super::*;

const FIFO: &str = "https://sqs.test/1/q.fifo";

type Reply = Result<Response, HttpError>;

fn reply(status: u16, body: &Value) -> Reply {
    Ok(Response {
        status,
        headers: Vec::new(),
        body: body.to_string().into(),
    })
}

fn error(status: u16, code: &str, message: &str) -> Reply {
    let code = format!("com.amazonaws.sqs#{code}");
    reply(status, &json!({ "__type": code, "message": message }))
}

fn entries(request: &Request) -> Vec<Value> {
    let body: Value = serde_json::from_slice(&request.body).unwrap();
    body["Entries"].as_array().unwrap().clone()
}

fn event(entry: &Value) -> Value {
    serde_json::from_str(entry["MessageBody"].as_str().unwrap()).unwrap()
}

/// Keeps the entries that it accepts.
#[derive(Default)]
struct Sqs {
    accepted: RefCell<Vec<Value>>,
    requests: Cell<usize>,
}

impl Sqs {
    /// Accepts the entries for which `fails` returns no code.
    fn send(&self, request: &Request, fails: impl Fn(&Value) -> Option<&'static str>) -> Reply {
        self.requests.set(self.requests.get() + 1);
        let entries = entries(request);
        let bodies = entries
            .iter()
            .map(|entry| entry["MessageBody"].as_str().unwrap());
        assert!(bodies.map(str::len).sum::<usize>() <= MAX_BYTES);
        assert!((1..=10).contains(&entries.len()));
        let mut successful = Vec::new();
        let mut failed = Vec::new();
        for entry in entries {
            if let Some(code) = fails(&event(&entry)) {
                let is_sender = code != "InternalError";
                failed.push(json!({ "Id": entry["Id"], "Code": code, "SenderFault": is_sender }));
            } else {
                successful.push(json!({ "Id": entry["Id"] }));
                self.accepted.borrow_mut().push(entry);
            }
        }
        reply(200, &json!({ "Successful": successful, "Failed": failed }))
    }

    fn timestamps(&self) -> Vec<u64> {
        let timestamp = |entry: &Value| event(entry)["timestamp"].as_u64().unwrap();
        self.accepted.borrow().iter().map(timestamp).collect()
    }
}

/// Puts whose timestamps are their positions.
fn batch(rows: impl IntoIterator<Item = Value>) -> JsonBatch {
    let put = |(i, row): (usize, Value)| {
        format!(r#"[{{"i":{i},"view":0,"ts":{i},"ord":0,"op":"put","n":1,"row":{row}}}]"#)
    };
    JsonBatch::new(rows.into_iter().enumerate().map(put))
}

fn keys(keys: impl IntoIterator<Item = u64>) -> JsonBatch {
    batch(keys.into_iter().map(|id| json!({ "id": id })))
}

fn context(mut settings: Value, columns: &[&str]) -> Context<Settings> {
    let column = |name: &&str| Column {
        name: (*name).into(),
        ty: ColumnType::Text,
        nullable: true,
    };
    let members = settings.as_object_mut().unwrap();
    members.entry("queue_url").or_insert(FIFO.into());
    Context {
        sink_id: "test".into(),
        config: serde_json::from_value(settings).unwrap(),
        views: vec![View {
            name: "orders".into(),
            columns: columns.iter().map(column).collect(),
            key: vec![0],
        }],
    }
}

fn open<H: Fn(Request) -> Reply>(host: H) -> QueueSink<H, Settings> {
    let (sink, _) = QueueSink::open(host, context(json!({}), &["id"])).unwrap();
    sink
}

/// Writes to a queue that accepts everything.
fn sent(context: Context<Settings>, batch: &mut impl Batch) -> Sqs {
    let sqs = Sqs::default();
    let (mut sink, _) =
        QueueSink::open(|request: Request| sqs.send(&request, |_| None), context).unwrap();
    sink.write(batch, None, "next").unwrap();
    drop(sink);
    sqs
}

fn first_entry(settings: Value, mut batch: impl Batch) -> Value {
    let sqs = sent(context(settings, &["id"]), &mut batch);
    sqs.accepted.take().remove(0)
}

/// A batch with an origin, which records acknowledgements.
struct Recording(JsonBatch, &'static str, BTreeSet<u64>);

impl Batch for Recording {
    fn info(&self) -> Info {
        self.0.info()
    }

    fn origin(&self, _: usize) -> Option<String> {
        Some(self.1.into())
    }

    fn acknowledge(&mut self, first_row: u64, rows: u64) {
        self.2.extend(first_row..first_row + rows);
    }

    fn next(&mut self, max_bytes: u32) -> Result<Option<Chunk>, PullError> {
        self.0.next(max_bytes)
    }

    fn next_json(&mut self, max_bytes: u32) -> Result<Option<String>, PullError> {
        self.0.next_json(max_bytes)
    }

    fn rewind(&mut self) {
        self.0.rewind();
    }

    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<(), PullError> {
        self.0.reject(row, category, message)
    }
}

#[test]
fn a_message_has_the_event_its_attributes_and_stable_ids() {
    let key = "ff75375a305bb4b2b86b49dce1593f220ac057a60efc065c5026ef1a57b7839f";
    let string = |value| json!({ "DataType": "String", "StringValue": value });
    let body = format!(
        r#"{{"view":"orders","op":"put","timestamp":0,"count":1,"snapshot":false,"idempotency_key":"{key}","row":{{"id":7}}}}"#
    );
    let mut expected = json!({
        "Id": "0",
        "MessageBody": body,
        "MessageAttributes": { "view": string("orders"), "op": string("put"), "idempotency_key": string(key) },
    });
    let standard = json!({ "queue_url": "https://sqs.test/1/q" });
    assert_eq!(first_entry(standard, keys([7])), expected);
    expected["MessageDeduplicationId"] = key.into();
    expected["MessageGroupId"] =
        "0fac2673d6e1dd14d677900697abd71a35b0d6189523f90f823d15cb793f2598".into();
    assert_eq!(first_entry(json!({}), keys([7])), expected);
}

#[test]
fn other_events_at_one_timestamp_keep_their_group_but_are_not_deduplicated() {
    let mut snapshot = keys([7]);
    snapshot.info.snapshot_of = vec![0];
    let entries = [
        first_entry(json!({}), keys([7])),
        first_entry(json!({}), snapshot),
        first_entry(json!({}), Recording(keys([7]), "green", BTreeSet::new())),
    ];
    let distinct =
        |field: &str| BTreeSet::from_iter(entries.iter().map(|entry| entry[field].as_str()));
    assert_eq!(distinct("MessageDeduplicationId").len(), 3);
    assert_eq!(distinct("MessageGroupId").len(), 1);
}

#[test]
fn any_value_gives_a_valid_body_and_group() {
    for id in [
        json!("\u{fffe}\u{ffff}\0 \\\u{ffff}é".repeat(99)),
        Value::Null,
    ] {
        let entry = first_entry(json!({}), batch([json!({ "id": id })]));
        let body = entry["MessageBody"].as_str().unwrap();
        assert!(!body.contains(['\u{fffe}', '\u{ffff}', '\0']));
        assert_eq!(event(&entry)["row"]["id"], id);
        assert_eq!(entry["MessageGroupId"].as_str().unwrap().len(), 64);
    }
}

#[test]
fn each_format_has_the_previous_row() {
    for (format, pointer) in [
        ("before-after", "/before/v"),
        ("debezium", "/before/v"),
        ("cloudevents", "/data/before/v"),
    ] {
        let mut batch = JsonBatch::new([
            r#"[{"i":0,"view":0,"ts":5,"ord":0,"op":"put","n":1,"row":{"id":7,"v":2,"mz_kind":"update","mz_before":"{\"id\":7,\"v\":1}","mz_changed":"[\"v\"]"}}]"#,
        ]);
        let columns = ["id", "v", "mz_kind", "mz_before", "mz_changed"];
        let sqs = sent(
            context(json!({ "event_format": format }), &columns),
            &mut batch,
        );
        let event = event(&sqs.accepted.borrow()[0]);
        assert_eq!(event.pointer(pointer), Some(&json!(1)), "{format}");
        assert!(!event.to_string().contains("mz_kind"));
    }
}

#[test]
fn only_the_first_snapshot_is_ignored() {
    for (committed, messages) in [(None, 0), (Some(1), 1)] {
        let mut batch = keys([7]);
        batch.info.snapshot_of = vec![0];
        batch.info.committed = committed;
        let sqs = sent(
            context(json!({ "snapshot": "ignore" }), &["id"]),
            &mut batch,
        );
        assert_eq!(sqs.timestamps().len(), messages);
    }
}

#[test]
fn requests_are_full_unless_the_order_forbids_it() {
    for (queue_url, key, requests) in [
        (FIFO, vec![0], 3),
        (FIFO, vec![], 30),
        ("https://sqs.test/1/q", vec![], 3),
    ] {
        let mut context = context(json!({ "queue_url": queue_url }), &["id"]);
        context.views[0].key = key;
        assert_eq!(sent(context, &mut keys(0..30)).requests.get(), requests);
    }
}

#[test]
fn each_key_keeps_its_order_when_entries_and_requests_fail() {
    // More than the backlog holds.
    const ROWS: u64 = 1500;
    for key_count in [1, 7, 400] {
        let sqs = Sqs::default();
        let state = Cell::new(1_u64);
        let one_in = |n: u64| {
            state.set(state.get() * 48_271 % 0x7fff_ffff);
            state.get().is_multiple_of(n)
        };
        let mut sink = open(|request| match () {
            () if one_in(9) => error(400, "RequestThrottled", ""),
            () if one_in(9) => Err(HttpError::NotSent("refused".into())),
            () => sqs.send(&request, |_| one_in(4).then_some("InternalError")),
        });
        let mut batch = keys((0..ROWS).map(|i| i % key_count));
        while let Err(error) = sink.write(&mut batch, None, "next") {
            assert!(matches!(error, Error::Retryable(_)), "{error}");
            batch.rewind();
        }
        let mut found = sqs.timestamps();
        let mut expected = Vec::from_iter(0..ROWS);
        found.sort_by_key(|i| i % key_count);
        expected.sort_by_key(|i| i % key_count);
        assert_eq!(found, expected);
    }
}

#[test]
fn the_hosts_retry_sends_only_what_failed_and_a_new_batch_everything() {
    let sqs = Sqs::default();
    let is_down = Cell::new(true);
    let fails =
        |event: &Value| (is_down.get() && event["timestamp"] == 1).then_some("InternalError");
    let mut sink = open(|request| sqs.send(&request, fails));
    let mut batch = Recording(keys([1, 2, 3, 2]), "blue", BTreeSet::new());
    let result = sink.write(&mut batch, None, "next");
    assert!(matches!(result, Err(Error::Retryable(_))));
    assert_eq!(batch.2, BTreeSet::from([0, 2]));

    is_down.set(false);
    batch.rewind();
    sink.write(&mut batch, None, "next").unwrap();
    assert_eq!(sqs.timestamps(), [0, 2, 1, 3]);

    let mut swapped = Recording(keys([1, 2, 3, 2]), "green", BTreeSet::new());
    sink.write(&mut swapped, None, "next").unwrap();
    assert_eq!(sqs.timestamps().len(), 8);
}

#[test]
fn only_the_oversized_message_is_a_dead_letter() {
    // Above the service's limit with its attributes, above the queue's, and above the setting.
    for (bytes, settings) in [
        (MAX_BYTES - 200, json!({})),
        (5000, json!({})),
        (600, json!({ "max_bytes": 500 })),
    ] {
        let sqs = Sqs::default();
        let host = |request: Request| {
            assert!(request.body.len() < MAX_BYTES / 2);
            if entries(&request)
                .iter()
                .any(|entry| entry.to_string().len() > 4096)
            {
                let reason = "Reason: Message must be shorter than 4096 bytes.";
                return error(400, "InvalidParameterValue", reason);
            }
            sqs.send(&request, |_| None)
        };
        let row = |i| json!({ "id": i % 10, "v": "x".repeat(if i == 3 { bytes } else { 1 }) });
        let mut batch = batch((0..20).map(row));
        let (mut sink, _) = QueueSink::open(host, context(settings, &["id", "v"])).unwrap();
        sink.write(&mut batch, None, "next").unwrap();
        assert_eq!(batch.rejected, [(3, "message-too-large".into())]);
        assert_eq!(sqs.timestamps().len(), 19);
    }
}

#[test]
fn large_messages_share_a_request_only_within_its_limit() {
    let mut batch = batch((0..4).map(|id| json!({ "id": id, "v": "x".repeat(400_000) })));
    let sqs = sent(context(json!({}), &["id", "v"]), &mut batch);
    assert_eq!((sqs.requests.get(), sqs.timestamps().len()), (2, 4));
}

#[test]
fn errors_that_are_not_about_a_message_never_make_dead_letters() {
    let entry = |code| json!({ "Failed": [{ "Id": "0", "Code": code, "SenderFault": true, "Message": "hunter" }] });
    for (response, code, is_retryable) in [
        (
            error(400, "QueueDoesNotExist", "hunter"),
            "queue-not-found",
            false,
        ),
        (
            error(400, "AccessDeniedException", ""),
            "access-denied",
            false,
        ),
        (
            error(403, "InvalidClientTokenId", ""),
            "unauthenticated",
            false,
        ),
        (error(400, "KmsDisabled", ""), "kms", false),
        (
            error(400, "InvalidParameterValue", "hunter"),
            "request-refused",
            false,
        ),
        (error(400, "a hunter", ""), "request-refused", false),
        (
            reply(200, &entry("KMS.AccessDeniedException")),
            "kms",
            false,
        ),
        (reply(200, &entry("Unheard")), "request-refused", false),
        (reply(200, &entry("ThrottlingException")), "throttled", true),
        (error(400, "KmsThrottled", ""), "throttled", true),
        (error(403, "ExpiredToken", ""), "credentials-expired", true),
        (reply(503, &json!("hunter")), "unavailable", true),
        (reply(200, &json!("hunter")), "unconfirmed", true),
        (
            reply(200, &json!({ "Successful": [{ "Id": "1" }] })),
            "unconfirmed",
            true,
        ),
        (
            Err(HttpError::MaybeSent("reset".into())),
            "maybe-sent",
            true,
        ),
    ] {
        let mut batch = keys([7]);
        let result = open(|_| response.clone()).write(&mut batch, None, "next");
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
fn the_diagnosis_sends_no_message_and_needs_only_the_permission_to_send() {
    let diagnose = |send: &str, look_up: Reply| {
        let host = |request: Request| {
            if request
                .headers
                .iter()
                .any(|header| header.1.ends_with("GetQueueAttributes"))
            {
                return look_up.clone();
            }
            assert!(entries(&request).is_empty());
            error(400, send, "")
        };
        let settings = context(json!({}), &["id"]).config;
        settings.diagnose(&host).map(|warnings| warnings.len())
    };
    let found = || reply(200, &json!({}));
    let denied = error(400, "AccessDenied", "");
    assert_eq!(diagnose("EmptyBatchRequest", found()), Ok(0));
    assert_eq!(diagnose("EmptyBatchRequest", denied), Ok(1));
    assert!(diagnose("EmptyBatchRequest", error(400, "QueueDoesNotExist", "")).is_err());
    assert!(diagnose("AccessDenied", found()).is_err());
}

#[test]
fn an_unusable_url_or_view_name_is_refused() {
    for (url, view) in [
        ("orders", "a"),
        ("https://sqs.test/", "a"),
        ("https://sqs.test/1/q?\"", "a"),
        (FIFO, "a\u{1}"),
    ] {
        let mut context = context(json!({ "queue_url": url }), &["id"]);
        context.views[0].name = view.into();
        let error = QueueSink::open(|_: Request| reply(500, &Value::Null), context).err();
        assert!(error.unwrap().to_string().contains("invalid-config"));
    }
}

#[test]
fn a_long_wait_fails_the_write_at_once_with_that_wait() {
    let sqs = Sqs::default();
    let mut sink = open(|request| {
        if sqs.requests.get() == 0 {
            return sqs.send(&request, |_| None);
        }
        sqs.requests.update(|requests| requests + 1);
        let mut response = error(429, "RequestThrottled", "")?;
        response.headers.push(("retry-after".into(), "7200".into()));
        Ok(response)
    });
    let written = sink.write(&mut keys(0..20), None, "");
    assert!(
        matches!(&written, Err(Error::Retryable(failure)) if failure.retry_after_ms == Some(7_200_000)),
        "{written:?}"
    );
    assert_eq!((sqs.requests.get(), sqs.timestamps().len()), (2, 10));
}
