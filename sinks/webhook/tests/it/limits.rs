//! Large inputs, and behavior that has no recording.

use mz_sink_guest::testing::JsonBatch;
use mz_sink_guest::{Result, Sink};
use serde_json::{Value, json};

use crate::host::{Host, outputs};

fn body(template: &str, input: &str) -> Result<Value> {
    let config = json!({ "url": "https://h", "body": template });
    Ok(outputs(&config, &json!([0]), &[json!(input).to_string()], "body")?.remove(0))
}

#[test]
fn a_template_cannot_exhaust_memory_time_or_the_stack() {
    let repeat = |filter| {
        format!(
            "{{% assign a = 'aa' %}}{{% for i in (1..500) %}}{{% assign a = {filter} %}}{{% endfor %}}"
        )
    };
    for (template, reason) in [
        (repeat("a | append: a"), "64 MiB"),
        (repeat("a | replace: 'a', a"), "64 MiB"),
        (repeat("nil | push: a"), "nesting"),
        ("{{ 1 | date: '%999999999d' }}".into(), "64 MiB"),
        (
            "{% for i in (1..1999000) %}{% endfor %}".into(),
            "two million steps",
        ),
        ("{% if 1 %}".repeat(10_000), "nesting"),
        (format!("{{{{ {} }}}}", "a[".repeat(10_000)), "nesting"),
        (
            r#"{% assign e = "1 | where_exp: 'i', e" %}{{ 1 | where_exp: 'i', e }}"#.into(),
            "nesting",
        ),
    ] {
        let error = body(&template, "").unwrap_err().to_string();
        assert!(error.contains(reason), "{template:.100}: {error}");
    }
}

#[test]
fn a_damaged_template_works_or_is_refused() {
    let template = r#"[{%- for é in (1..2) limit: 1 -%}{{ row["x"] | date: '%é\u00e9\1', 1.5 }}{% raw %} {% endraw %}{% endfor %}]"#;
    assert!(body(template, "2026-01-31 12:00é").unwrap().is_string());
    for (at, character) in template.char_indices() {
        let before = &template[..at];
        let after = &template[at + character.len_utf8()..];
        for damaged in [
            before.into(),
            format!("{before}{after}"),
            format!("{before}é{after}"),
        ] {
            if let Err(error) = body(&damaged, "1") {
                assert!(error.to_string().ends_with("(wrong-template)"), "{error}");
            }
        }
    }
}

#[test]
fn digests_match_the_vectors_of_their_standards() {
    assert_eq!(
        body("{{ row.x | sha256 | slice: 0, 16 }}", "abc").unwrap(),
        r#""ba7816bf8f01cfea""#
    );
    let mac = body(
        "{{ row.x | hmac_sha256: 'Jefe' | slice: 0, 16 }}",
        "what do ya want for nothing?",
    );
    assert_eq!(mac.unwrap(), r#""5bdcc146bf60754e""#);
}

#[test]
fn oversized_headers_make_a_dead_letter() {
    let config =
        json!({ "url": "https://h", "headers": { "x": "{{ row.x }}" }, "deletes": "ignore" });
    let inputs = [30_000, 40_000].map(|length| json!("x".repeat(length)).to_string());
    assert_eq!(
        outputs(&config, &json!([0]), &inputs, "method").unwrap(),
        [json!("POST"), Value::Null]
    );
}

#[test]
fn many_changes_of_one_key_make_one_request_for_each_window() {
    let host = Host::default();
    let config = json!({ "url": "https://h", "request_per": "key", "body": "{{ timestamp }}" });
    let mut sink = host
        .open(&config, &json!([["v", [0], ["id int64", "x text"]]]))
        .unwrap();
    let row = json!({ "id": 1, "x": "x".repeat(100) });
    let change =
        |at| json!({ "i": at, "view": 0, "ts": at, "ord": 0, "op": "put", "n": 1, "row": row });
    let mut batch = JsonBatch::new([Value::from_iter((0..10_000).map(change)).to_string()]);
    sink.write(&mut batch, None, "").unwrap();
    let transcript = host.transcript.take();
    let bodies: Vec<_> = transcript
        .iter()
        .filter_map(|entry| entry.get("body"))
        .collect();
    assert_eq!(bodies.len(), 2);
    assert_eq!(bodies[1], r#""1970-01-01T00:00:09.999Z""#);
}
