//! Batches that grow while events wait for a retry.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use mz_sink_guest::testing::JsonBatch;
use mz_sink_guest::{Error, Sink};
use serde_json::{Value, json};

use crate::host::Host;

const EVENTS: usize = 60;
const POISON: [usize; 3] = [1, 8, 22];

/// Even events are of the first view, so its new rows move those of the second.
fn view(event: usize) -> usize {
    event % 2
}

fn key(event: usize) -> usize {
    event % 14
}

/// The requests and the dead letters, when each deferral adds six events to the batch.
fn run(mut config: Value, failure: Value) -> (Vec<Vec<usize>>, Vec<usize>) {
    config["url"] = json!("https://h");
    config["body"] = json!("{{ row.n }}");
    config["max_retries"] = json!(9);
    let host = Host::default();
    let requests = Rc::new(RefCell::new(Vec::new()));
    let record = requests.clone();
    host.responder.replace(Some(Box::new(move |body| {
        let events: Vec<usize> =
            serde_json::from_str(body).unwrap_or_else(|_| vec![body.parse().unwrap()]);
        let fails = events.iter().any(|event| POISON.contains(event));
        record.borrow_mut().push(events);
        if fails { failure.clone() } else { json!(204) }
    })));
    let columns = json!(["id int64", "n int64"]);
    let views = json!([["a", [0], columns], ["b", [0], columns]]);
    let mut sink = host.open(&config, &views).unwrap();
    let mut rejected = Vec::new();
    for attempt in 1..500 {
        let mut events = Vec::from_iter(0..EVENTS.min(attempt * 6));
        events.sort_by_key(|event| view(*event));
        let row = |(i, &n)| json!({ "i": i, "view": view(n), "ts": n / 6, "ord": n, "op": "put", "n": 1, "row": { "id": key(n), "n": n } });
        let rows: Value = events.iter().enumerate().map(row).collect();
        let mut batch = JsonBatch::new([rows.to_string()]);
        batch.info.rows = events.len() as u64;
        batch.info.committed = Some(0);
        batch.info.upper = batch.info.rows / 6;
        let written = sink.write(&mut batch, None, "");
        rejected.extend(
            batch
                .rejected
                .iter()
                .map(|rejection| events[rejection.0 as usize]),
        );
        let Err(error) = written else {
            assert!(
                host.transcript
                    .take()
                    .iter()
                    .all(|call| call.get("sleep").is_none())
            );
            return (requests.take(), rejected);
        };
        let Error::Retryable(failure) = error else {
            panic!("{error}");
        };
        assert_eq!(failure.code, "mz-deferred");
        // While there are new changes, the host does not wait.
        if events.len() == EVENTS {
            let wait = u64::from(failure.retry_after_ms.unwrap());
            host.slept_ms.update(|ms| ms + wait);
        }
    }
    panic!("the write never ends");
}

#[test]
fn new_changes_of_other_keys_are_sent_before_the_first_retry() {
    let (requests, rejected) = run(json!({}), json!(500));
    let sent = requests.concat();
    let is_free = |event: &usize| POISON.iter().all(|poisoned| key(*poisoned) != key(*event));
    let mut first = Vec::from_iter((0..EVENTS).filter(is_free).chain([1, 8]));
    let mut before_retries = sent[..first.len()].to_vec();
    first.sort_unstable();
    before_retries.sort_unstable();
    assert_eq!(before_retries, first);
    assert_eq!(sent.len(), EVENTS + 9 * POISON.len());
    assert_eq!(rejected.len(), POISON.len());
}

#[test]
fn each_event_is_settled_once_and_in_the_order_of_its_key() {
    for request_per in ["change", "batch", "key"] {
        for failure in [json!(500), json!([503, [["retry-after", "2"]], ""])] {
            let (requests, mut rejected) = run(json!({ "request_per": request_per }), failure);
            let mut last = BTreeMap::new();
            let mut delivered = 0;
            let succeeds =
                |events: &&Vec<usize>| events.iter().all(|event| !POISON.contains(event));
            for &event in requests.iter().filter(succeeds).flatten() {
                assert!(last.insert(key(event), event) < Some(event), "{requests:?}");
                delivered += 1;
            }
            let end = requests.concat().into_iter().max().unwrap() + 1;
            assert!(
                end >= 24
                    && (end - 14..end)
                        .all(|event| POISON.contains(&event) || last[&key(event)] == event)
            );
            // Per key, newer changes replace the failing ones.
            if request_per != "key" {
                rejected.sort_unstable();
                assert_eq!((delivered, rejected), (EVENTS - 3, POISON.into()));
            }
        }
    }
}
