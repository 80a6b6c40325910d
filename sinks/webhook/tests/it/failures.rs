//! Requests that are too large, events that keep failing, and the advice for each status.

use std::collections::BTreeMap;

use mz_sink_guest::testing::JsonBatch;
use mz_sink_guest::{Error, Sink};
use serde_json::{Value, json};

use crate::host::Host;

/// What happened to a batch whose events are their positions.
#[derive(Debug, Default)]
struct Run {
    /// The events and the idempotency key of each request.
    requests: Vec<(Vec<usize>, String)>,
    /// The number of requests before the first sleep.
    before_sleep: Option<usize>,
    rejected: Vec<(u64, String)>,
    errors: Vec<Error>,
}

impl Run {
    fn events(&self) -> Vec<&[usize]> {
        self.requests
            .iter()
            .map(|(events, _)| &events[..])
            .collect()
    }
}

fn events(body: &str) -> Vec<usize> {
    serde_json::from_str(body).unwrap_or_else(|_| vec![body.parse().unwrap()])
}

/// Writes one change for each of `keys`, again after a retryable error, as the host would.
fn run(
    mut config: Value,
    keys: &[usize],
    mut respond: impl FnMut(&[usize]) -> Value + 'static,
) -> Run {
    config["url"] = json!("https://h");
    config["body"] = json!("{{ row.n }}");
    let host = Host::default();
    (host.responder).replace(Some(Box::new(move |body| respond(&events(body)))));
    let views = json!([["v", [0], ["id int64", "n int64"]]]);
    let mut sink = host.open(&config, &views).unwrap();
    let row = |(n, id)| json!({ "i": n, "view": 0, "ts": 5, "ord": n, "op": "put", "n": 1, "row": { "id": id, "n": n } });
    let rows: Value = keys.iter().enumerate().map(row).collect();
    let mut run = Run::default();
    for _ in 0..3 {
        let mut batch = JsonBatch::new([rows.to_string()]);
        batch.info.rows = keys.len() as u64;
        let written = sink.write(&mut batch, None, "");
        run.rejected.extend(batch.rejected);
        run.errors.extend(written.clone().err());
        if !matches!(written, Err(Error::Retryable(_))) {
            break;
        }
    }
    for entry in host.transcript.take() {
        if let Some(body) = entry["body"].as_str() {
            let key = entry["headers"][0][1].to_string();
            run.requests.push((events(body), key));
        } else if entry.get("sleep").is_some() {
            run.before_sleep.get_or_insert(run.requests.len());
        }
    }
    run
}

fn fails(event: usize, response: Value) -> impl FnMut(&[usize]) -> Value {
    move |events| {
        if events.contains(&event) {
            response.clone()
        } else {
            json!(204)
        }
    }
}

#[test]
fn a_request_that_is_too_large_is_halved_down_to_a_dead_letter() {
    for mut config in [
        json!({}),
        json!({ "max_retries": 2 }),
        json!({ "statuses": { "4xx": "reject" } }),
    ] {
        config["request_per"] = json!("batch");
        let run = run(config, &[0; 5], fails(2, json!(413)));
        let expected: [&[usize]; 5] = [&[0, 1, 2, 3, 4], &[0, 1], &[2, 3, 4], &[2], &[3, 4]];
        assert_eq!(run.events(), expected);
        assert_eq!(run.rejected, [(2, "http-413".into())]);
        let keys: BTreeMap<_, _> = run
            .requests
            .iter()
            .map(|request| (&request.1, &request.0))
            .collect();
        assert_eq!(keys.len(), expected.len());
    }
    let config = json!({ "request_per": "batch", "statuses": { "413": "stop" } });
    let run = run(config, &[0, 1], fails(0, json!(413)));
    assert_eq!((run.requests.len(), run.errors.len()), (1, 1));
}

#[test]
fn a_part_whose_response_was_lost_is_repeated_with_its_key() {
    let mut lost = 0;
    let respond = move |events: &[usize]| match events {
        [_, _, _, ..] => json!(413),
        [2, 3] if lost < 6 => {
            lost += 1;
            json!("maybe-sent")
        }
        _ => json!(204),
    };
    let config = json!({ "request_per": "batch" });
    let first = run(config.clone(), &[0; 8], respond);
    assert_eq!(first.errors.len(), 1);
    let restarted = run(config, &[0; 8], |body| {
        json!(if body.len() > 2 { 413 } else { 204 })
    });
    for request in &first.requests {
        assert!(restarted.requests.contains(request), "{request:?}");
    }
    assert_eq!(first.events().last().unwrap(), &[6, 7]);
}

#[test]
fn a_failing_event_becomes_a_dead_letter_and_delays_only_its_key() {
    let keys: Vec<_> = (0..40).map(|n| if n == 20 { 0 } else { n }).collect();
    for (response, category) in [
        (json!(500), "http-500"),
        (json!("maybe-sent"), "maybe-sent"),
    ] {
        for in_flight in [1, 8] {
            let config = json!({ "max_retries": 7, "in_flight": in_flight });
            let run = run(config, &keys, fails(0, response.clone()));
            assert_eq!(run.rejected, [(0, category.into())]);
            assert_eq!(run.before_sleep, Some(39));
            let later = run.events()[39..].concat();
            assert_eq!(later, [0, 0, 0, 0, 0, 0, 0, 20]);
            assert!(run.errors.is_empty());
        }
    }
}

#[test]
fn only_the_failing_event_of_a_request_becomes_a_dead_letter() {
    let config = json!({ "request_per": "batch", "max_retries": 1 });
    let run = run(config, &[0; 4], fails(1, json!(503)));
    let all = &[0, 1, 2, 3][..];
    assert_eq!(run.events(), [all, all, &[0, 1], &[0], &[1], &[2, 3]]);
    assert_eq!(run.rejected, [(1, "http-503".into())]);
}

#[test]
fn throttling_and_an_unreachable_endpoint_make_no_dead_letters() {
    let long_pause = json!([503, [["retry-after", "3600"]], ""]);
    for response in [json!(429), json!("not-sent"), long_pause] {
        let run = run(json!({ "max_retries": 0 }), &[0, 1], fails(0, response));
        assert!(run.rejected.is_empty());
        assert_eq!(run.errors.len(), 3);
    }
}

#[test]
fn each_key_keeps_its_order_whatever_fails() {
    for seed in 0..30_u64 {
        let mut state = seed;
        let mut random = move |below: u64| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            ((state >> 33) % below) as usize
        };
        // The first seed fills the queue.
        let length = if seed == 0 { 1050 } else { 50 };
        let keys: Vec<_> = (0..length).map(|_| random(6)).collect();
        let mut config = json!({ "max_retries": seed % 3, "statuses": { "422": "reject" } });
        if seed % 2 == 1 {
            config["request_per"] = json!("batch");
            config["max_events"] = json!(4);
        }
        let statuses = [204, 204, 204, 204, 500, 500, 413, 422, 429];
        let responses: Vec<_> = (0..length * 20).map(|_| statuses[random(9)]).collect();
        let mut remaining = responses.clone().into_iter();
        let run = run(config, &keys, move |_| json!(remaining.next().unwrap()));
        let mut settled = Vec::new();
        let mut last = BTreeMap::new();
        for (events, status) in run.events().into_iter().zip(responses) {
            for event in events {
                assert!(last.get(&keys[*event]) < Some(event), "seed {seed}");
            }
            if status == 204 {
                last.extend(events.iter().map(|event| (keys[*event], *event)));
                settled.extend_from_slice(events);
            }
        }
        settled.extend(run.rejected.iter().map(|rejection| rejection.0 as usize));
        settled.sort_unstable();
        assert_eq!(settled, Vec::from_iter(0..length), "seed {seed}");
    }
}

#[test]
fn the_advice_fits_the_status() {
    for (status, advice) in [
        (
            303,
            "redirects are not followed; if this means that the event was accepted, set sink.statuses = { 303 = \"done\" }",
        ),
        (304, "{ 304 = \"done\" }"),
        (400, "{ 400 = \"reject\" }"),
        (405, "sink.method"),
        (415, "content-type"),
        (501, "{ 501 = \"retry\" }"),
    ] {
        let config = json!({ "statuses": { "5xx": "stop" } });
        let error = run(config, &[0], fails(0, json!(status))).errors[0].to_string();
        assert!(error.contains(advice) && !error.contains("4xx"), "{error}");
    }
    let error = run(json!({}), &[0], fails(0, json!(404))).errors[0].to_string();
    assert!(!error.contains("delete"), "{error}");
    let config = json!({ "failure": { "field": "/error" } });
    let response = json!([200, [], r#"{"error":true}"#]);
    let error = run(config, &[0], fails(0, response)).errors[0].to_string();
    assert!(error.contains("200 response counts as 400"), "{error}");
}

#[test]
fn a_delete_that_finds_nothing_gets_advice_about_deletes() {
    let host = Host::default();
    host.responder.replace(Some(Box::new(|_| json!(404))));
    let views = json!([["v", [0], ["id int64"]]]);
    let mut sink = host.open(&json!({ "url": "https://h" }), &views).unwrap();
    let delete = r#"[{"i":0,"view":0,"ts":5,"ord":0,"op":"delete","n":1,"row":{"id":8}}]"#;
    let written = sink.write(&mut JsonBatch::new([delete]), None, "");
    let error = written.unwrap_err().to_string();
    assert!(error.contains("sink.delete.statuses"), "{error}");
}

#[test]
fn rejecting_a_class_of_statuses_excludes_failures_of_the_path() {
    let config = json!({ "statuses": { "4xx": "reject", "5xx": "reject" } });
    for status in [400, 407, 411, 421, 426, 500, 502, 503, 504, 522] {
        let run = run(config.clone(), &[0], fails(0, json!(status)));
        let is_rejected = matches!(status, 400 | 500);
        assert_eq!(run.rejected.len(), usize::from(is_rejected), "{status}");
        assert_eq!(run.errors.is_empty(), is_rejected, "{status}");
    }
}
