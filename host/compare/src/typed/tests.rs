use mz_sink_core::catalog::column_type;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::decode::Decoder;
use mz_sink_core::json::RowWriter;
use mz_sink_core::typed::ValueForm;
use mz_sink_core::types::{Column, Envelope, View};

use crate::Form;

const TIMESTAMPTZ: &str = "timestamp with time zone";

/// Returns a view with the key column `k` and the column `v`, both of the type `sql`.
fn view(sql: &str) -> View {
    let column = |name: &str| Column {
        name: name.into(),
        ty: column_type(sql, -1),
        nullable: true,
    };
    View::with_key("t", vec![column("k"), column("v")], &["k".into()]).unwrap()
}

fn chunk(view: &View, values: &[Option<&str>]) -> Chunk {
    let mut names = ["mz_timestamp", "mz_progressed", "mz_diff"]
        .map(String::from)
        .to_vec();
    names.extend(view.columns.iter().map(|column| column.name.clone()));
    let row = [Some("1"), Some("f"), Some("1")].iter().chain(values);
    let row: Vec<_> = row.map(|value| value.map(str::as_bytes)).collect();
    let mut chunk = Chunk::new(0, view.columns.iter().map(|column| &column.ty));
    let decoder = Decoder::new(view, Envelope::Diff, &names).unwrap();
    decoder.decode(&row[..], &mut chunk).unwrap();
    chunk
}

#[test]
fn verify_accepts_each_spelling_of_a_value_and_no_other_value() {
    #[rustfmt::skip]
    let cases = [
        ("text[]", "", r#"{"a b","NULL"}"#, r#"[ "a b", "NULL" ]"#, r#"["a b",null]"#),
        ("integer[]", "", "[0:1]={7,8}", r#""{7,8}""#, "[8,7]"),
        ("real[]", "", "{1e+21,2}", "[1e21,2.0]", "[1e21,2.1]"),
        ("numeric list", "", "{1500,-0.05}", r#"[1.5e3,"-0.050"]"#, "[150,-0.05]"),
        ("map[text=>boolean]", "", "{a=>t,b=>f}", r#"{"b":false,"a":true}"#, r#"{"a":true}"#),
        ("record(a: bytea,b: text?)", "", r#"("\\x01",)"#, r#"{"a":"AQ=="}"#, r#"{"a":"AQ==","c":1}"#),
        ("jsonb", "", r#"{"a":1.5,"b":2}"#, r#"{"b":2.0, "a":15e-1}"#, r#"{"a":1.5,"b":"2"}"#),
        ("jsonb", "", "9007199254740993", "9007199254740993", "9007199254740992"),
        ("jsonb", "", "null", "null", r#""null""#),
        ("jsonb", "text", "[1]", r#""[1]""#, r#""[2]""#),
        ("jsonb[]", "", "{{[1],null}}", "[[[1],null]]", "[[1,null]]"),
        ("date", "", "0044-03-15 BC", r#""-000043-03-15T00:00:00Z""#, r#""0044-03-15""#),
        (TIMESTAMPTZ, "", "2026-01-01 00:00:00.5+00", r#""2026-01-01T00:00:00.500000000Z""#, r#""2026-01-01T00:00:00Z""#),
        ("time[]", "milliseconds", "{00:00:00.0019}", r#"["00:00:00.001"]"#, r#"["00:00:00.002"]"#),
        ("bigint[]", "float64", "{9007199254740993}", "[9.007199254740992e15]", "[9007199254740994]"),
        ("real[]", "float16", "{0.1,-5.05}", "[0.099975586,-5.05078125]", "[0.10003662,-5.05078125]"),
        ("integer[]", "float16", "{2049,2051,65519}", "[2048,2052,65504]", "[2050,2052,65504]"),
        ("numeric[]", "float16", "{-0.00000002,0.00000004}", "[-0.0,5.9604645e-8]", "[0,0]"),
        ("real", "float16", "65520", r#""Infinity""#, "65504"),
        ("numeric", "float64", "150000000000000000001", "1.5e20", "1.5e2"),
    ];
    for (sql, declared, text, equal, different) in cases {
        let view = view(sql);
        let rows = chunk(&view, &[Some(text); 2]);
        let mut key = Vec::new();
        RowWriter::new(&view, true).write_value(0, rows.columns[0].get(0), &mut key);
        let key = String::from_utf8(key).unwrap();
        for (json, is_equal) in [(equal, true), (different, false)] {
            let page =
                format!(r#"[{{"k":{key},"v":{json},"mz:normalize":{{"v":["{declared}"]}}}}]"#);
            let form = Form::with_values(&view, Envelope::Upsert, ValueForm::Typed, &page).unwrap();
            let found = form.of_page(&page).unwrap();
            let expected = form.of_chunk(&rows, 0);
            assert_eq!(found[0].key, expected.key, "{sql} {key}");
            assert_eq!(found[0].rest == expected.rest, is_equal, "{sql} {json}");
            // A repair needs the exact key for a delete. Skip the cases with array bounds or JSON
            // nulls, which the typed form cannot express.
            if !text.contains("]=") && !text.contains("null") {
                assert_eq!(form.key(&found[0].key), [("k", Some(text))]);
            }
        }
    }
}
