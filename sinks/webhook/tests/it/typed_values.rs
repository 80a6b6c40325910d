//! Templates and previous rows with typed values.

use mz_sink_guest::events::{Kind, Transition};
use mz_sink_guest::testing::{JsonBatch, set_value_types};
use mz_sink_guest::{Sink, View};
use serde_json::json;

use crate::host::{Host, column, outputs};

#[test]
fn templates_read_nested_values_and_round_nothing() {
    const EXACT: &str = r#"{"a":[12345678901234567890.1,9007199254740993,-0.0,1.5]}"#;
    let view = View {
        name: "v".into(),
        columns: ["id int64", "x json"].map(column).into(),
        key: vec![0],
    };
    set_value_types(&view, &["bigint", "jsonb"]);
    let deep = "[".repeat(5000) + &"]".repeat(5000);
    for (body, input, expected) in [
        ("{{ row.x }}", EXACT, Some(EXACT)),
        ("{{ row.x }}", &*deep, Some(&*deep)),
        ("{{ row.x }}", r#""123""#, Some(r#""123""#)),
        (
            "{{ row.x | date: '%Y' }}",
            r#""-000043-03-15""#,
            Some(r#""-000043-03-15""#),
        ),
        ("{{ row.x.a[1] }}", EXACT, Some("9007199254740993")),
        ("{{ row.x.a[0] > row.x.a[1] }}", EXACT, Some("true")),
        ("{{ row.x.a.last | plus: 1 }}", EXACT, Some("2.5")),
        ("{{ row.x.b | default: 0 }}", EXACT, Some("0")),
        ("{{ row.x.b }}", EXACT, None),
        ("{{ row.x == empty }}", "{}", Some("true")),
        ("{{ row.x contains 'a' }}", r#"["ab"]"#, Some("false")),
        (
            "{{ row.x | map: 'n' | join: '+' }}",
            r#"[{"n":1},{"n":2}]"#,
            Some(r#""1+2""#),
        ),
        (
            "[0{% for it in row.x %},{{ it.n }}{% endfor %}]",
            r#"[{"n":1}]"#,
            Some("[0,1]"),
        ),
        (
            "{{ row.x | date: '%d %H' }}",
            r#""2026-02-01T15:00:00.25Z""#,
            Some(r#""01 15""#),
        ),
        (
            "{{ row.x | date: '%d %H' }}",
            r#""2026-02-01T15:00:00""#,
            Some(r#""01 15""#),
        ),
    ] {
        let config = json!({ "url": "http://example.com/", "body": body });
        let found = outputs(&config, &json!([0]), &[input.into()], "body").unwrap();
        assert_eq!(found[0].as_str(), expected, "{body}");
    }
    let config = json!({ "url": "http://example.com/", "body": "{{ row.x | as_json }}" });
    let error = outputs(&config, &json!([0]), &[], "body").unwrap_err();
    assert!(format!("{error:?}").contains("remove as_json"), "{error:?}");
}

#[test]
fn a_url_has_the_key_in_the_text_form() {
    let view = View {
        name: "v".into(),
        columns: vec![column("x json")],
        key: vec![0],
    };
    set_value_types(&view, &["jsonb"]);
    let host = Host::default();
    let config = json!({ "url": "http://example.com/{{ row.x }}", "body": "{{ row.x }}" });
    let mut sink = host
        .open(&config, &json!([["v", [0], ["x json"]]]))
        .unwrap();
    let row =
        r#"[{"i":0,"view":0,"ts":5,"ord":0,"op":"put","n":1,"key":["\"1\""],"row":{"x":"1"}}]"#;
    sink.write(&mut JsonBatch::new([row.to_owned()]), None, "")
        .unwrap();
    let request = &host.transcript.take()[0];
    assert_eq!(request["url"], "http://example.com/%221%22");
    assert_eq!(request["body"], r#""1""#);
}

#[test]
fn nested_values_cannot_imitate_the_columns_of_previous_rows() {
    let own = r#""x":{"a":1,"mz_kind":"delete","mz_before":null,"mz_changed":null}"#;
    let row = format!(r#"{{{own},"mz_kind":"update","mz_before":{{{own}}},"mz_changed":["x"]}}"#);
    let transition = Transition::parse(&row).unwrap();
    assert_eq!(transition.kind, Kind::Update);
    assert_eq!(transition.row, format!("{{{own}}}"));
    assert_eq!(transition.before, Some(transition.row));
    assert_eq!(transition.changed.unwrap(), ["x"]);
}
