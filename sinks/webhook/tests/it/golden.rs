//! Replays `tests/golden`, which was recorded from the JavaScript component that this sink replaced.
//! Receivers depend on these bytes and keys, so never regenerate the files from this sink.

use mz_sink_guest::testing::JsonBatch;
use mz_sink_guest::{Error, Info, Sink};
use serde_json::{Value, json};

use crate::host::{Host, outputs, parse};

fn lines(file: &str) -> impl Iterator<Item = Value> {
    file.lines().map(|line| serde_json::from_str(line).unwrap())
}

fn error_entry(error: &Error) -> Value {
    let (kind, failure) = match error {
        Error::Retryable(failure) => ("retryable", failure),
        Error::Permanent(failure) => ("permanent", failure),
        other => panic!("unexpected error: {other}"),
    };
    json!({ "error": kind, "code": failure.code, "message": failure.text(), "after": failure.retry_after_ms })
}

fn transcript(scenario: &Value) -> Vec<Value> {
    let host = Host::default();
    host.responses.replace(parse(&scenario["responses"]));
    let mut sink = match host.open(&scenario["config"], &scenario["views"]) {
        Ok(sink) => sink,
        Err(error) => return vec![error_entry(&error)],
    };
    for write in scenario["writes"].as_array().unwrap() {
        let (lower, rows, snapshot_of, chunks): (_, _, _, Vec<String>) = parse(write);
        let mut batch = JsonBatch::new(chunks);
        batch.info = Info {
            lower,
            upper: lower + 1000,
            epoch: 3,
            rows,
            snapshot_of,
            ..Info::default()
        };
        if let Err(error) = sink.write(&mut batch, None, "") {
            host.record(error_entry(&error));
        }
        host.record(json!({ "rejected": batch.rejected }));
    }
    host.transcript.take()
}

/// The recorded errors and dead letters have a colon before their remedy, and today's a semicolon.
fn with_plain_separators(entry: &Value) -> Value {
    if entry.get("error").is_none() && entry.get("rejected").is_none() {
        return entry.clone();
    }
    serde_json::from_str(&entry.to_string().replace("; ", ": ")).unwrap()
}

#[test]
fn requests_retries_dead_letters_and_errors_match_the_recording() {
    for scenario in lines(include_str!("../golden/scenarios.jsonl")) {
        let context = format!("{} with {}", scenario["name"], scenario["config"]);
        let actual = transcript(&scenario);
        let expected = parse::<Vec<Value>>(&scenario["transcript"]);
        for (actual, expected) in actual.iter().zip(&expected) {
            let mut actual = with_plain_separators(actual);
            let expected = &with_plain_separators(expected);
            // A recorded message ends in `…` where the wording was that of a JavaScript library.
            if let Some(start) = expected["message"]
                .as_str()
                .and_then(|text| text.strip_suffix('…'))
                && actual["message"]
                    .as_str()
                    .is_some_and(|text| text.starts_with(start))
            {
                actual["message"] = expected["message"].clone();
            }
            assert_eq!(&actual, expected, "{context}");
        }
        assert_eq!(actual.len(), expected.len(), "{context}");
    }
}

/// A line is either a header with settings and inputs, or a template with its output for each input.
/// The outputs are null if the sink refuses to start.
fn assert_outputs(file: &str, setting: &str) {
    let mut header = Value::Null;
    let mut differences = Vec::new();
    for line in lines(file) {
        if line.is_object() {
            header = line;
            continue;
        }
        let (template, expected): (String, Option<Vec<Value>>) = parse(&line);
        header["config"][setting] = template.as_str().into();
        let inputs: Vec<String> = parse(&header["inputs"]);
        match (
            outputs(&header["config"], &header["key"], &inputs, setting),
            expected,
        ) {
            (Err(_), None) => {}
            (Ok(actual), Some(expected)) => {
                for ((input, actual), expected) in inputs.iter().zip(actual).zip(expected) {
                    if actual != expected {
                        differences
                            .push(format!("{template} with {input}: {actual}, not {expected}"));
                    }
                }
            }
            (actual, _) => differences.push(format!("{template}: start error {:?}", actual.err())),
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn templates_render_the_recorded_bytes() {
    assert_outputs(include_str!("../golden/templates.jsonl"), "body");
}

#[test]
fn no_value_changes_the_shape_of_a_url() {
    assert_outputs(include_str!("../golden/urls.jsonl"), "url");
}
