//! Templates compare, sort and calculate with the numbers of every SQL type.

use mz_sink_guest::testing::{JsonBatch, set_value_types};
use mz_sink_guest::{Sink, View};
use serde_json::json;

use crate::host::{Host, column};

/// Renders `body` as plain text, for a row whose columns `a` and `b` have the type `ty`.
fn render(body: &str, ty: &str, a: &str, b: &str) -> String {
    let config = json!({
        "url": "https://h", "body": body, "deletes": "ignore", "headers": { "content-type": "text/plain" }
    });
    let host = Host::default();
    let views = json!([["v", [], [format!("a {ty}"), format!("b {ty}")]]]);
    let mut sink = host.open(&config, &views).unwrap();
    let row = format!(
        r#"[{{"i":0,"view":0,"ts":5,"ord":0,"op":"put","n":1,"row":{{"a":{a},"b":{b}}}}}]"#
    );
    sink.write(&mut JsonBatch::new([row]), None, "").unwrap();
    host.transcript.take()[0]["body"].as_str().unwrap().into()
}

#[test]
fn every_operator_compares_by_value() {
    const ALL: &str = "{{ row.a < row.b }} {{ row.a <= row.b }} {{ row.a == row.b }} \
                       {{ row.a != row.b }} {{ row.a >= row.b }} {{ row.a > row.b }}";
    for (ty, less, greater) in [
        ("numeric", r#""95""#, r#""105""#),
        ("numeric", r#""-20""#, r#""-3""#),
        (
            "numeric",
            r#""0.10000000000000000001""#,
            r#""0.10000000000000000002""#,
        ),
        ("numeric", r#""9""#, r#""1E+39""#),
        ("int64", "9007199254740991", r#""9007199254740992""#),
        ("int64", r#""9007199254740992""#, r#""9007199254740993""#),
        ("int64", r#""9999999999999999""#, r#""10000000000000000""#),
        ("float64", r#""-Infinity""#, "-1e300"),
        ("float64", "9.5", r#""Infinity""#),
    ] {
        assert_eq!(
            render(ALL, ty, less, greater),
            "true true false true false false",
            "{less}"
        );
        assert_eq!(
            render(ALL, ty, greater, less),
            "false false false true true true",
            "{less}"
        );
        assert_eq!(
            render(ALL, ty, less, less),
            "false true true false true false",
            "{less}"
        );
    }
}

#[test]
fn tags_and_filters_treat_a_numeric_as_an_exact_number() {
    const BIG: &str = "12345678901234567890.12";
    const BOTH: &str = "'' | split: ',' | push: row.a | push: row.b";
    for (expression, a, b, expected) in [
        ("row.a == 0", "0", "0", "true"),
        ("row.a == 0", "0.00", "0", "true"),
        ("row.a == 0.1", "0.1", "0", "true"),
        ("row.a == '9.5'", "9.5", "0", "true"),
        ("row.a > '100'", "95", "0", "false"),
        (
            "row.a == 9007199254740993",
            "9007199254740992",
            "0",
            "false",
        ),
        ("row.a == nil", "0", "0", "false"),
        ("row.a | plus: row.b", "0.1", "0.2", "0.3"),
        ("row.a | plus: 0.01", BIG, "0", "12345678901234567890.13"),
        ("0.3 | minus: row.a", "0.1", "0", "0.2"),
        ("row.a | times: 100", "19.99", "0", "1999"),
        (
            "row.a | times: row.b",
            BIG,
            "-2",
            "-24691357802469135780.24",
        ),
        ("row.a | divided_by: 4", BIG, "0", "3086419725308641972.53"),
        ("row.a | divided_by: 3", "10", "0", "3.3333333333333335"),
        (
            "row.a | divided_by: 7 | round: 3",
            BIG,
            "0",
            "1763668414462081127.16",
        ),
        (
            "row.a | divided_by: row.b | times: row.b | ceil",
            "100",
            "3",
            "100",
        ),
        ("row.a | divided_by: row.b, true", "-0.7", "0.2", "-4"),
        ("row.a | divided_by: row.b", "1", "0", "Infinity"),
        ("row.a | modulo: row.b", "0.3", "0.1", "0"),
        ("row.a | modulo: row.b", "-7", "3", "2"),
        ("row.a | abs", "-9007199254740993", "0", "9007199254740993"),
        ("row.a | ceil", BIG, "0", "12345678901234567891"),
        ("row.a | floor", BIG, "0", "12345678901234567890"),
        ("row.a | round: 1", BIG, "0", "12345678901234567890.1"),
        ("row.a | round", "-2.5", "0", "-3"),
        ("row.a | round: -2", "1250", "0", "1300"),
        ("row.a | at_least: row.b", "1", BIG, BIG),
        ("row.a | at_most: row.b", "1E+30", BIG, BIG),
        (
            "row.a | to_integer",
            "9007199254740993",
            "0",
            "9007199254740993",
        ),
        ("row.a | plus: 1", "Infinity", "0", "Infinity"),
        ("row.a | times: '1e999999999'", "2", "0", "Infinity"),
        ("row.a | date: '%Y'", "1700000000.5", "0", "2023"),
        ("BOTH | sort | join", "105", "95", "95 105"),
        ("BOTH | sort_natural | join", "105", "95", "95 105"),
        (
            "BOTH | sort | first",
            "9007199254740993",
            "9007199254740992",
            "9007199254740992",
        ),
        ("BOTH | sum", "0.1", "0.2", "0.3"),
        ("BOTH | uniq | size", "1.5", "1.50", "1"),
        ("BOTH | group_by_exp: 'x', 'x' | size", "1.5", "1.50", "1"),
        (
            "BOTH | where_exp: 'x', 'x > row.b' | join",
            "105",
            "95",
            "105",
        ),
        // What prints a value, or treats it as text, is as released.
        ("row.a", "1.50", "0", "1.50"),
        ("row | json", "1.50", "0", r#"{"a":"1.50","b":"0"}"#),
        ("row.a | size", "1.50", "0", "4"),
        ("row.a contains '.'", "1.50", "0", "true"),
    ] {
        let body = format!("{{{{ {} }}}}", expression.replace("BOTH", BOTH));
        let found = render(&body, "numeric", &format!("\"{a}\""), &format!("\"{b}\""));
        assert_eq!(found, expected, "{expression} with {a}");
    }
    let case = "{% case row.a %}{% when 0 %}paid{% else %}open{% endcase %}";
    assert_eq!(render(case, "numeric", r#""0.00""#, "null"), "paid");
}

#[test]
fn integers_are_exact_and_floats_and_text_are_as_released() {
    let product = "{{ row.a | times: row.b }}";
    assert_eq!(
        render(product, "int64", "4294967297", "4294967297"),
        "18446744082299486209"
    );
    assert_eq!(
        render("{{ row.a | times: 0.01 }}", "int64", "1999", "0"),
        "19.99"
    );
    assert_eq!(
        render(product, "float64", "0.1", "3"),
        "0.30000000000000004"
    );
    assert_eq!(
        render("{{ row.a > row.b }}", "text", r#""105""#, r#""95""#),
        "false"
    );
}

#[test]
fn repeated_arithmetic_takes_bounded_work() {
    let squares = "{% assign x = row.a %}{% for i in (1..1000) %}{% assign x = x | times: x %}{% endfor %}{{ x }}";
    assert_eq!(render(squares, "numeric", r#""1.5""#, "null"), "Infinity");
}

#[test]
fn the_numbers_in_typed_values_are_exact() {
    for (sql, body, a, expected) in [
        (
            "numeric[]",
            "{{ row.a | sort | join }}",
            r#"["105","95"]"#,
            "95 105",
        ),
        (
            "numeric[]",
            "{{ row.a[1] contains 0 }}",
            r#"[["1"],["0.0"]]"#,
            "true",
        ),
        (
            "text[]",
            "{{ row.a | sort | join }}",
            r#"["95","105"]"#,
            "105 95",
        ),
        (
            "jsonb",
            "{{ row.a.x == row.a.y }} {{ row.a.x == row.a }}",
            r#"{"x":{"n":1.0},"y":{"n":1}}"#,
            "true false",
        ),
        (
            "numeric list",
            "{{ row.a | sum }}",
            r#"["0.1","0.2"]"#,
            "0.3",
        ),
        (
            "map[text=>numeric]",
            "{{ row.a.x > row.a.y }}",
            r#"{"x":"105","y":"95"}"#,
            "true",
        ),
        (
            "jsonb",
            "{{ row.a.x | plus: 0.2 }} {{ row.a.y == 1 }}",
            r#"{"x":0.1,"y":"1"}"#,
            "0.3 false",
        ),
    ] {
        let ty = if sql == "jsonb" { "json" } else { "other" };
        let view = View {
            name: "v".into(),
            columns: vec![column(&format!("a {ty}")), column(&format!("b {ty}"))],
            key: Vec::new(),
        };
        set_value_types(&view, &[sql, sql]);
        assert_eq!(render(body, ty, a, "null"), expected, "{sql}");
    }
}
