#![allow(clippy::unwrap_used)]

use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::*;
use crate::catalog::column_type;
use crate::chunk::Chunk;
use crate::decode::Decoder;
use crate::json::RowWriter;
use crate::ledger::Layout;
use crate::types::{Envelope, View};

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
fn previous_rows_are_typed_and_keys_stay_text() {
    let writer = RowWriter::paired(&view("bytea list"), true);
    let key = r#"{"\\x01"}"#;
    let before = json!({ "k": key, "v": null }).to_string();
    let mut rows = chunk(
        writer.view(),
        &[key, "{}", "update", &before, r#"["v"]"#].map(Some),
    );
    rows.push_from(&rows.clone(), 0);
    let mut out = Vec::new();
    writer.write_rows(&rows, 0, 0..2, &mut out);
    assert_eq!(out.split(|byte| *byte == b'\n').count(), 2);
    let change = &serde_json::from_slice::<Json>(&out).unwrap()[1];
    assert_eq!(change["key"], json!([key]));
    assert_eq!(change["row"]["k"], json!(["AQ=="]));
    assert_eq!(
        change["row"]["mz_before"],
        json!({ "k": ["AQ=="], "v": null })
    );
    assert_eq!(change["row"]["mz_changed"], json!(["v"]));
}

#[test]
fn the_ledger_does_not_depend_on_element_types() {
    let layout = |sql| Layout::of(&view(sql), Envelope::Upsert);
    assert_eq!(layout("list"), layout("integer list"));
    assert_eq!(layout("record[]"), layout("record(a: text list)[]"));
}

const NESTED: &str = "map[text=>record(a: text?,b: text[],c: record(d: text?)) list]";

proptest! {
    #[test]
    fn any_string_survives_nesting(text in r#"NULL|[a=>{}()\[, "\\é\n]{0,6}"#) {
        let value = json!({ &text: [{ "a": text, "b": [[text, null]], "c": { "d": text } }, null] });
        let ty = Type::parse(NESTED);
        let mut out = Vec::new();
        let text = to_text(&ty, &value.to_string(), |_, json| unquote(json).into()).unwrap();
        ty.write_json(&text, &mut out);
        prop_assert_eq!(serde_json::from_slice::<Json>(&out).unwrap(), value);
    }

    #[test]
    fn any_text_becomes_valid_json(text in r#"[{(](a=>|[01.e{}()\[,"\\é=-]){0,8}[})]"#) {
        for sql in [NESTED, "real[]", "bigint list", "named list", "record(a: date)", &text] {
            let mut out = Vec::new();
            Type::parse(sql).write_json(&text, &mut out);
            prop_assert!(serde_json::from_slice::<serde::de::IgnoredAny>(&out).is_ok());
        }
    }
}
