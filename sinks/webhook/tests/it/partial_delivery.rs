//! Writes of which the endpoint accepts only some events.

use mz_sink_guest::testing::JsonBatch;
use mz_sink_guest::{Batch, Chunk, Error, Info, PullError, Result, Sink};
use serde_json::{Value, json};

use crate::host::Host;

/// A batch of changes that records the acknowledged positions.
pub struct Acknowledging(pub JsonBatch, pub Vec<u64>);

impl Batch for Acknowledging {
    fn info(&self) -> Info {
        self.0.info()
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

    fn acknowledge(&mut self, first_row: u64, rows: u64) {
        self.1.extend(first_row..first_row + rows);
    }
}

/// Writes four events, and returns the result and the acknowledged positions.
fn write(host: &Host, mut config: Value) -> (Result, Vec<u64>) {
    config["url"] = json!("https://h");
    let mut sink = host
        .open(&config, &json!([["v", [0], ["id int64"]]]))
        .unwrap();
    let row = |n| json!({ "i": n, "view": 0, "ts": 5, "ord": n, "op": "put", "n": 1, "row": { "id": n } });
    let mut batch = JsonBatch::new([Value::from_iter((0..4).map(row)).to_string()]);
    batch.info.committed = Some(5);
    batch.info.upper = 6;
    let mut batch = Acknowledging(batch, Vec::new());
    let written = sink.write(&mut batch, None, "");
    (written, batch.1)
}

/// Writes four events to an endpoint that responds with 207 and a result for two events.
fn write_with_multi_status(config: Value) -> (Result, Vec<u64>) {
    let host = Host::default();
    let body = r#"{"items":[{"status":200},{"status":207}]}"#;
    host.responses
        .replace(vec![json!([207, [], body]); 4].into());
    let (written, acknowledged) = write(&host, config);
    assert_eq!(host.warnings.take(), [""; 0]);
    (written, acknowledged)
}

#[test]
fn a_207_that_no_setting_explains_stops_the_sink_and_delivers_nothing() {
    for config in [
        json!({}),
        json!({ "request_per": "batch" }),
        json!({ "request_per": "batch", "statuses": { "2xx": "done" } }),
        json!({ "failure": { "field": "/error" } }),
    ] {
        let (written, acknowledged) = write_with_multi_status(config);
        let Err(Error::Permanent(failure)) = written else {
            panic!("{written:?}");
        };
        assert_eq!((&*failure.code, acknowledged), ("http-207", vec![]));
        for advice in ["sink.results", r#"sink.statuses = { 207 = "done" }"#] {
            assert!(failure.text().contains(advice), "{failure:?}");
        }
    }
}

#[test]
fn a_207_is_delivery_if_results_or_statuses_says_so() {
    let results = json!({ "field": "/items", "status": "/status" });
    for config in [
        json!({ "statuses": { "207": "done" } }),
        json!({ "request_per": "batch", "statuses": { "207": "done" } }),
        json!({ "request_per": "batch", "max_events": 2, "results": results }),
    ] {
        write_with_multi_status(config).0.unwrap();
    }
}

#[test]
fn a_long_wait_fails_the_write_at_once_and_accepted_events_are_acknowledged() {
    for config in [json!({}), json!({ "max_retries": 3 })] {
        for status in [429, 503] {
            let host = Host::default();
            let wait = |seconds: &str| json!([status, [["retry-after", seconds]], ""]);
            host.responses
                .replace([json!(204), wait("600"), wait("7200"), json!(204)].into());
            let (written, acknowledged) = write(&host, config.clone());
            let Err(Error::Retryable(failure)) = written else {
                panic!("{written:?}");
            };
            assert_eq!(failure.code, format!("http-{status}"));
            assert_eq!(failure.retry_after_ms, Some(7_200_000));
            assert_eq!((acknowledged, host.slept_ms.get()), (vec![0, 3], 0));
        }
    }
}
