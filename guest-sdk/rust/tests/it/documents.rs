//! Tests of `DocumentSink`, with a store that only puts and deletes.

use std::cell::RefCell;

use mz_sink_guest::documents::{Document, DocumentSink, DocumentStore, Host};
use mz_sink_guest::testing::JsonBatch;
use mz_sink_guest::*;
use serde_json::{Value, json};

#[derive(serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
struct Store {
    url: String,
}

impl DocumentStore for Store {
    const NAME: &str = "store";
    fn put(&self, host: &impl Host, _: &str, rows: &[Document]) -> Result {
        let request = Request::new("PUT", &self.url).json(&rows)?;
        host.send(request)?.success().map(drop)
    }
    fn delete(&self, host: &impl Host, _: &str, ids: &[String]) -> Result {
        let request = Request::new("DELETE", &self.url).json(&ids)?;
        host.send(request)?.success().map(drop)
    }
}

/// Returns the context of a sink with the id `sink` and a single view `v`.
pub fn context<C: serde::de::DeserializeOwned>(config: Value) -> Context<C> {
    let column = Column {
        name: "k".into(),
        ty: ColumnType::Int64,
        nullable: false,
    };
    Context {
        sink_id: "sink".into(),
        config: serde_json::from_value(config).expect("valid settings"),
        views: vec![View {
            name: "v".into(),
            columns: vec![column],
            key: vec![0],
        }],
    }
}

/// Returns a batch that applies `ops` to the keys 1, 2 and so on.
pub fn batch(ops: &[&str]) -> JsonBatch {
    let rows = ops.iter().zip(0..).map(|(op, i)| {
        json!({"i": i, "view": 0, "ts": 1_796_084_174_074_u64, "ord": i, "op": op, "n": 1, "row": {"k": i + 1}})
    });
    JsonBatch::new([Value::from_iter(rows).to_string()])
}

/// Writes `batch` to a server that always responds with `status`. Returns the result, and the
/// method and row count of each request.
fn write(overwrite: bool, status: u16, mut batch: JsonBatch) -> (Result, Vec<(String, usize)>) {
    let calls = RefCell::new(Vec::new());
    let server = |request: Request| {
        let rows: Vec<Value> = serde_json::from_slice(&request.body).expect("a list");
        calls.borrow_mut().push((request.method, rows.len()));
        Ok(Response {
            status,
            headers: Vec::new(),
            body: Vec::new(),
        })
    };
    let context = context(json!({ "url": "u", "overwrite_on_snapshot": overwrite }));
    let (mut sink, _) = DocumentSink::<_, Store>::open(server, context).expect("open");
    (sink.write(&mut batch, None, "next"), calls.take())
}

#[test]
fn a_call_has_at_most_a_thousand_rows() {
    let (written, calls) = write(
        false,
        200,
        batch(&[&["put"; 1500][..], &["delete"]].concat()),
    );
    assert_eq!(written, Ok(()));
    let expected = [("PUT", 1000), ("DELETE", 1), ("PUT", 500)];
    assert_eq!(calls, expected.map(|(method, rows)| (method.into(), rows)));
}

#[test]
fn the_status_decides_whether_a_write_is_retried() {
    for status in [408, 425, 429, 503] {
        let (written, _) = write(false, status, batch(&["put"]));
        assert!(matches!(written, Err(Error::Retryable(_))), "{status}");
    }
    let (written, _) = write(false, 400, batch(&["put"]));
    assert!(matches!(written, Err(Error::Permanent(_))));
}

#[test]
fn without_clear_only_the_first_snapshot_is_written_unless_the_operator_allows_more() {
    for (generation, overwrite, is_written) in
        [(1, false, true), (2, false, false), (2, true, true)]
    {
        let mut snapshot = batch(&["put"]);
        snapshot.info.generation = generation;
        snapshot.info.snapshot_of = vec![0];
        let (written, calls) = write(overwrite, 200, snapshot);
        assert_eq!(calls.len(), usize::from(is_written));
        match written {
            Ok(()) => assert!(is_written),
            Err(Error::Permanent(failure)) => {
                assert!(!is_written && failure.code == "snapshot-needs-clear");
            }
            Err(other) => panic!("{other}"),
        }
    }
}
