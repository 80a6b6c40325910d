//! Tests that JSON rows keep exact values, and have the same keys as in the other languages' SDKs.

use mz_sink_guest::{Column, ColumnType, Op, PullError, View, json_rows, typed_rows};

fn view(key: &[usize]) -> View {
    let column = |name: &str| Column {
        name: name.into(),
        ty: ColumnType::Text,
        nullable: true,
    };
    View {
        name: "v".into(),
        columns: ["a", "b"].map(column).into(),
        key: key.into(),
    }
}

#[test]
fn a_row_keeps_the_text_of_its_values() {
    let text = r#"[
        {"i":3,"view":1,"ts":9,"ord":0,"op":"put","n":1,"row":{"a":-0.0,"b":1e300}},
        {"i":4,"view":0,"ts":"9007199254740993","ord":7,"op":"delete","n":"18446744073709551615","row":{}}
    ]"#;
    let rows = json_rows(text).unwrap();
    assert_eq!(rows[0].row.get(), r#"{"a":-0.0,"b":1e300}"#);
    assert_eq!(
        (rows[0].position, rows[0].view, rows[0].op),
        (3, 1, Op::Put)
    );
    assert_eq!(
        (rows[1].timestamp, rows[1].count),
        (9_007_199_254_740_993, u64::MAX)
    );
    assert_eq!((rows[1].op, rows[1].ordinal), (Op::Delete, 7));
    assert_eq!(format!("{:?}", rows[0]), "row 3 of view 1");
}

#[test]
fn a_key_is_text_and_the_same_in_every_language() {
    for (values, key) in [
        (r#"{"b":1,"a":"x"}"#, r#"["1","x"]"#),
        (
            r#"{"b":"9007199254740993","a":null}"#,
            r#"["9007199254740993",null]"#,
        ),
        (r#"{"b":true,"a":false}"#, r#"["t","f"]"#),
        (r#"{"b":-0.0,"a":1e300}"#, r#"["-0","1e300"]"#),
        (r#"{"b":"\u0000\"é","a":"\n"}"#, r#"["\u0000\"é","\n"]"#),
    ] {
        let text =
            format!(r#"[{{"i":0,"view":0,"ts":1,"ord":0,"op":"put","n":1,"row":{values}}}]"#);
        let rows = json_rows(&text).unwrap();
        assert_eq!(rows[0].key(&view(&[0, 1])).unwrap(), key);
        let lacks = rows[0].key(&view(&[2]));
        assert!(matches!(lacks, Err(PullError::Malformed(_))));
    }
}

#[test]
fn malformed_rows_are_refused_without_quoting_them() {
    for text in ["", "{}", r#"[{"i":"secret"}]"#] {
        let Err(PullError::Malformed(message)) = json_rows(text) else {
            panic!("{text:?} is taken");
        };
        assert!(!message.contains("secret"));
    }
}

#[test]
fn keys_are_the_same_in_both_forms() {
    let head = r#"{"i":0,"view":0,"ts":1,"ord":0,"op":"put","n":1"#;
    let text = format!(r#"[{head},"row":{{"a":"{{1}}","b":null}}}}]"#);
    let typed = format!(r#"[{head},"key":["{{1}}"],"row":{{"a":[1],"b":null}}}}]"#);
    let expected = json_rows(&text).unwrap()[0];
    let view = view(&[0]);
    for rows in [&text, &typed] {
        let row = typed_rows(rows).unwrap()[0];
        assert_eq!(row.key(&view).unwrap(), r#"["{1}"]"#);
        assert_eq!(
            row.idempotency_key("s", &view, false),
            expected.idempotency_key("s", &view, false)
        );
    }
    assert!(
        json_rows(&typed)
            .unwrap_err()
            .to_string()
            .contains("typed_rows")
    );
}
