#![allow(clippy::unwrap_used)]
use std::collections::{BTreeMap, HashSet};

use mz_sink_core::chunk::Chunk;
use mz_sink_core::decode::Decoder;
use mz_sink_core::types::{Column, ColumnType, Envelope, View};
use proptest::prelude::*;
use serde_json::json;

use super::*;

fn view(columns: &[(&str, ColumnType)]) -> View {
    let columns = columns.iter().map(|(name, ty)| Column {
        name: (*name).into(),
        ty: ty.clone(),
        nullable: true,
    });
    View {
        name: "v".into(),
        columns: columns.collect(),
        key: vec![0],
        joined: 0,
        keeps_history: false,
    }
}

/// Decodes `values` as one upsert row of a SUBSCRIBE.
fn streamed(view: &View, values: &[Option<&str>]) -> Chunk {
    let own = ["mz_timestamp", "mz_progressed", "mz_state"];
    let names = own
        .into_iter()
        .chain(view.columns.iter().map(|c| c.name.as_str()));
    let names: Vec<String> = names.map(Into::into).collect();
    let row: Vec<_> = [Some("1"), Some("f"), Some("upsert")]
        .iter()
        .chain(values)
        .map(|value| value.map(str::as_bytes))
        .collect();
    let mut chunk = Chunk::new(0, view.columns.iter().map(|c| &c.ty));
    let decoder = Decoder::new(view, Envelope::Upsert, &names).unwrap();
    decoder.decode(&row[..], &mut chunk).unwrap();
    chunk
}

#[test]
fn a_declared_normalization_hides_its_own_change_and_no_other() {
    use ColumnType as T;
    let other = |name: &str| T::Other(name.into());
    for (name, ty, in_view, equal, different) in [
        ("replace-nul", T::Text, "a\0", "a\u{fffd}", "a"),
        (
            "replace-nul",
            T::Json,
            r#"{"\u0000":"\\u0000","a":1}"#,
            r#"{"a":1,"\ufffd":"\\u0000"}"#,
            r#"{"a":1,"\ufffd":"\\ufffd"}"#,
        ),
        (
            "replace-nul",
            other("map"),
            "{\0=>{2,1},a=>{}}",
            "{a=>{},\u{fffd}=>{2,1}}",
            "{a=>{},\u{fffd}=>{1,2}}",
        ),
        ("trim-end", T::Text, "a ", "a", " a"),
        (
            "decimal",
            T::Text,
            "+01.50e1",
            "15",
            "15.00000000000000000001",
        ),
        (
            "float32",
            T::Text,
            "[0.10000000149011612, 1.0]",
            "[0.1,1]",
            "[0.1000001,1]",
        ),
        ("json", T::Text, "[1e2 ,true]", "[100, true]", "[10, true]"),
        ("uuid", T::Text, "{A0B1}", "a0-b1", "a0-b2"),
        (
            "geometry",
            T::Text,
            "POINT(1 2)",
            "SRID=4326;point(1.0 2)",
            "POINT(2 1)",
        ),
        (
            "geometry",
            T::Text,
            "MULTIPOINT(1 2,3 4)",
            "MULTIPOINT((1 2),(3 4))",
            "LINESTRING(1 2,3 4)",
        ),
        (
            "geography",
            T::Text,
            "POINT(190.1 2)",
            "POINT(-169.9 2)",
            "POINT(169.9 2)",
        ),
    ] {
        let view = view(&[("k", T::Int32), ("v", ty)]);
        let is_equal = |name: &str, stored: &str| {
            let page =
                json!([{ "k": 1, "v": stored, "mz:normalize": { "v": [name] } }]).to_string();
            let form = Form::new(&view, Envelope::Upsert, &page).unwrap();
            form.of_page(&page).unwrap()
                == [form.of_chunk(&streamed(&view, &[Some("1"), Some(in_view)]), 0)]
        };
        assert!(is_equal(name, equal), "{name}: {equal}");
        assert!(!is_equal(name, different), "{name}: {different}");
        assert!(!is_equal("unknown", equal), "{name}: {equal}");
    }
}

#[test]
fn a_value_has_the_same_form_on_both_sides() {
    use ColumnType as T;
    for (ty, streamed_as, read_back) in [
        (T::Boolean, "t", json!(true)),
        (T::Int64, "-5", json!(-5)),
        (T::Int64, "9007199254740993", json!("9007199254740993")),
        (
            T::Uint64,
            "18446744073709551615",
            json!("18446744073709551615"),
        ),
        (T::Float64, "0.1", json!(0.1)),
        (T::Float64, "1e+21", json!(1e21)),
        (T::Float64, "5", json!(5.0)),
        (
            T::Other("double precision[]".into()),
            "{1e+21,1000000000000000,NULL}",
            json!("{1e21,1000000000000000.0,NULL}"),
        ),
        (T::Float64, "NaN", json!("NaN")),
        (T::Float32, "0.1", json!(0.1)),
        (T::Numeric(None), "1.50", json!("1.5")),
        (T::Numeric(Some(2)), "100", json!("100.00")),
        (T::Text, "1.50", json!("1.50")),
        (T::Text, "", json!("")),
        (T::Bytes, "\\x00ff", json!("\\x00ff")),
        (T::Date, "2026-01-31", json!("2026-01-31")),
        (
            T::Timestamp,
            "2026-01-31 01:02:03.5",
            json!("2026-01-31 01:02:03.500"),
        ),
        (T::Json, "{\"a\":1}", json!("{\"a\":1}")),
    ] {
        let view = view(&[("k", T::Int32), ("v", ty.clone())]);
        let page = json!([{ "v": read_back, "k": 1 }]).to_string();
        let form = Form::new(&view, Envelope::Upsert, &page).unwrap();
        let ours = form.of_chunk(&streamed(&view, &[Some("1"), Some(streamed_as)]), 0);
        let theirs = form.of_page(&page).unwrap().remove(0);
        assert_eq!(ours, theirs, "{ty:?}: {streamed_as}");
        assert_eq!(form.key(&ours.key), [("k", Some("1"))]);
    }
}

#[test]
fn triggers_are_suspected_of_missing_and_different_rows_also_in_an_empty_target() {
    let view = view(&[("k", ColumnType::Int32)]);
    for (page, rows) in [
        (r#"[{"mz:triggers":["skip"],"k":1}]"#, 1),
        (r#"[{"mz:triggers":["skip"]}]"#, 0),
    ] {
        let form = Form::new(&view, Envelope::Upsert, page).unwrap();
        assert_eq!(count(page), Ok(rows as u64));
        assert_eq!(form.of_page(page).unwrap().len(), rows);
        for (missing, different, extra, suspects) in [(1, 0, 0, 1), (0, 1, 0, 1), (0, 0, 1, 0)] {
            let counts = crate::Counts {
                missing,
                different,
                extra,
                ..Default::default()
            };
            assert_eq!(form.suspected_triggers(&counts).len(), suspects);
        }
    }
}

#[test]
fn an_expiry_declaration_is_not_a_row_and_sets_each_rows_expiry() {
    let page = r#"[{"mz:expiry":{"now_ms":5,"column":"t","default_ms":7}}]"#;
    assert_eq!(count(page), Ok(0));
    for (ty, text, expected) in [
        (ColumnType::Date, Some("1970-01-02"), 86_400_000),
        (ColumnType::Date, Some("1969-01-01"), 0),
        (
            ColumnType::TimestampTz,
            Some("1970-01-01 00:00:01.5+00"),
            1500,
        ),
        (ColumnType::MzTimestamp, Some("9"), 9),
        (ColumnType::Timestamp, None, 7),
    ] {
        let view = view(&[("k", ColumnType::Int32), ("t", ty)]);
        let form = Form::new(&view, Envelope::Upsert, page).unwrap();
        assert!(form.left_out().is_empty() && form.of_page(page).unwrap().is_empty());
        let chunk = streamed(&view, &[Some("1"), text]);
        assert_eq!(form.expiry().unwrap().of_row(&chunk, 0), Some(expected));
    }
}

#[test]
fn different_values_have_different_encodings() {
    let view = view(&[
        ("k", ColumnType::Int32),
        ("a", ColumnType::Text),
        ("b", ColumnType::Text),
    ]);
    let rows = json!([
        { "k": 1, "a": null, "b": "" }, { "k": 1, "a": "", "b": null }, { "k": 1, "a": "x", "b": "" },
        { "k": 1, "a": "", "b": "x" }, { "k": "one", "a": "", "b": "x" }, { "k": null, "a": "", "b": "x" },
    ]);
    let form = Form::new(&view, Envelope::Upsert, "[]").unwrap();
    let rows = form.of_page(&rows.to_string()).unwrap();
    let different: HashSet<_> = rows.iter().cloned().collect();
    assert_eq!(different.len(), rows.len());
}

#[test]
fn columns_that_a_target_does_not_return_are_skipped_but_the_key_is_required() {
    let view = view(&[("k", ColumnType::Int32), ("v", ColumnType::Text)]);
    let form = Form::new(&view, Envelope::Upsert, "[{\"k\": 1}]").unwrap();
    assert_eq!(form.left_out(), ["v"]);
    let row = form.of_chunk(&streamed(&view, &[Some("1"), Some("a")]), 0);
    assert_eq!(row, form.of_page("[{\"k\": 1}]").unwrap()[0]);
    let error = Form::new(&view, Envelope::Upsert, "[{\"v\": 1}]").unwrap_err();
    assert_eq!(error, PageError::NoKey("k".into()));
    for page in ["", "{}", "[1]", "[[]]", "null"] {
        assert_eq!(form.of_page(page).unwrap_err(), PageError::NoRows, "{page}");
    }
}

fn row(key: u8, value: u8) -> Row {
    Row {
        key: vec![key],
        rest: vec![value],
    }
}

const KEYS: u8 = 4;

/// A test case for one read of the target. The fields are the view's initial rows, the view's
/// changes during the read, and for each key how many changes the target had applied when the key
/// was read.
type Pass = (
    BTreeMap<u8, u8>,
    Vec<(u8, Option<u8>)>,
    Vec<prop::sample::Index>,
);

fn any_pass() -> impl Strategy<Value = Pass> {
    (
        prop::collection::btree_map(0..KEYS, any::<u8>(), 0..5),
        prop::collection::vec((0..KEYS, prop::option::of(any::<u8>())), 0..8),
        prop::collection::vec(any::<prop::sample::Index>(), usize::from(KEYS)),
    )
}

/// Returns the value that the target holds for each key at the moment when the key is read.
fn target((before, changes, moments): &Pass) -> BTreeMap<u8, u8> {
    let at = |key: u8| {
        let seen = moments[usize::from(key)].index(changes.len() + 1);
        let last = changes[..seen].iter().rfind(|(changed, _)| *changed == key);
        last.map_or(before.get(&key).copied(), |(_, value)| *value)
    };
    (0..KEYS).filter_map(|key| Some((key, at(key)?))).collect()
}

fn compare((before, changes, _): &Pass, target: &BTreeMap<u8, u8>) -> Counts {
    let mut comparison = Comparison::default();
    for (key, value) in before {
        comparison.change(row(*key, *value), Change::Before(1));
    }
    for (key, value) in changes {
        match value {
            Some(value) => comparison.change(row(*key, *value), Change::Replace),
            None => comparison.change(row(*key, 0), Change::Delete(1)),
        }
    }
    for (key, value) in target {
        comparison.found(row(*key, *value));
    }
    let (counts, differences) = comparison.finish(&HashSet::new(), usize::MAX);
    assert_eq!(counts.is_right(), differences.is_empty());
    counts
}

proptest! {
    #[test]
    fn a_target_that_follows_the_view_is_right_whenever_it_is_read(pass in any_pass()) {
        let target = target(&pass);
        let counts = compare(&pass, &target);
        prop_assert!(counts.is_right(), "{counts:?}");
        prop_assert_eq!(counts.equal, target.len() as u64);
    }

    #[test]
    fn a_row_that_is_wrong_is_found_unless_its_key_changed(
        pass in any_pass(), key in 0..KEYS, value in prop::option::of(any::<u8>())
    ) {
        let mut target = target(&pass);
        let is_quiet = pass.1.iter().all(|(changed, _)| *changed != key);
        let right = target.get(&key).copied();
        match value {
            Some(value) => target.insert(key, value),
            None => target.remove(&key),
        };
        let counts = compare(&pass, &target);
        if is_quiet {
            prop_assert_eq!(counts.is_right(), value == right);
        }
        let expected = match (right, value) {
            _ if counts.is_right() => Counts::default(),
            (Some(_), None) => Counts { missing: 1, ..Counts::default() },
            (None, Some(_)) if counts.extra > 0 => Counts { extra: 1, ..Counts::default() },
            _ => Counts { different: 1, ..Counts::default() },
        };
        prop_assert_eq!(Counts { equal: 0, ..counts }, expected);
    }
}

#[test]
fn without_a_key_rows_are_counted() {
    let whole = |row: u8| Row {
        key: vec![row],
        rest: Vec::new(),
    };
    let compare = |found: u64| {
        let mut comparison = Comparison::default();
        comparison.change(whole(1), Change::Before(2));
        comparison.change(whole(1), Change::Before(1));
        comparison.change(whole(1), Change::Delete(1));
        comparison.change(whole(1), Change::Put(3));
        for _ in 0..found {
            comparison.found(whole(1));
        }
        let (counts, _) = comparison.finish(&HashSet::new(), 0);
        (counts.equal, counts.missing, counts.extra)
    };
    assert_eq!(compare(0), (0, 2, 0));
    assert_eq!(compare(1), (1, 1, 0));
    assert_eq!(compare(2), (2, 0, 0));
    assert_eq!(compare(5), (5, 0, 0));
    assert_eq!(compare(7), (5, 0, 2));
}

#[test]
fn a_key_with_a_dead_letter_counts_as_rejected() {
    let mut comparison = Comparison::default();
    for key in 0..3 {
        comparison.change(row(key, 1), Change::Before(1));
    }
    comparison.change(row(2, 0), Change::Violation);
    comparison.change(row(3, 0), Change::Violation);
    comparison.found(row(1, 1));
    let (counts, differences) = comparison.finish(&HashSet::from([vec![0], vec![1]]), 9);
    let expected = Counts {
        equal: 1,
        rejected: 3,
        ..Counts::default()
    };
    assert_eq!((counts, differences.len()), (expected, 0));
}

#[test]
fn a_dead_letter_explains_only_the_change_that_it_holds() {
    use Envelope::{Diff, Upsert};
    let view = view(&[("k", ColumnType::Int32), ("v", ColumnType::Text)]);
    // Each case has the envelope, the dead letter, the rows in the view and in the target (one
    // character per row), and whether the dead letter explains the difference.
    for (envelope, (category, op, value), in_view, in_target, is_explained) in [
        (Upsert, ("refused", "put", "a"), "a", "", true),
        (Upsert, ("refused", "put", "b"), "b", "a", true),
        (Upsert, ("refused", "put", "a"), "b", "x", false),
        (Upsert, ("refused", "put", "a"), "b", "", false),
        (Upsert, ("refused", "put", "a"), "", "x", false),
        (Upsert, ("refused", "put", "a"), "a", "xx", false),
        (Upsert, ("refused", "delete", ""), "", "a", true),
        (Upsert, ("refused", "delete", ""), "b", "x", false),
        (Upsert, ("refused", "delete", ""), "b", "", false),
        (Upsert, ("key-violation", "delete", ""), "b", "", false),
        (Upsert, ("key-violation", "delete", ""), "", "x", false),
        (Diff, ("refused", "put", "a"), "aa", "a", true),
        (Diff, ("refused", "put", "a"), "aa", "", false),
        (Diff, ("refused", "put", "a"), "a", "aa", false),
        (Diff, ("refused", "delete", "a"), "a", "aa", true),
        (Diff, ("refused", "delete", "a"), "a", "", false),
    ] {
        let form = Form::new(&view, envelope, "[]").unwrap();
        let rows = |values: &str| {
            let rows: Vec<_> = values.chars().map(|v| json!({ "k": 1, "v": v })).collect();
            form.of_page(&json!(rows).to_string()).unwrap()
        };
        let letter = serde_json::from_value(json!({
            "id": "", "sink_id": "", "view": "v", "key": "", "category": category, "message": "",
            "change": { "ts": 1, "ord": 0, "op": op, "n": 1, "row": {} },
            "text": { "k": "1", "v": value },
        }));
        let mut comparison = Comparison::default();
        for row in rows(in_view) {
            comparison.change(row, Change::Before(1));
        }
        for row in rows(in_target) {
            comparison.found(row);
        }
        let (counts, _) = comparison.finish_with(&Rejections::new(&form, [&letter.unwrap()]), 0);
        assert_eq!(
            (counts.is_right(), counts.rejected),
            (is_explained, is_explained.into()),
            "{envelope:?}, {op} {value:?}: {in_view:?} against {in_target:?}"
        );
    }
}

#[test]
fn a_dead_letter_explains_no_older_row_if_the_sink_deletes_rejected_keys() {
    let view = view(&[("k", ColumnType::Int32), ("v", ColumnType::Text)]);
    let page = r#"[{"k":1,"v":"foreign","mz:rejected":"absent"}]"#;
    let form = Form::new(&view, Envelope::Upsert, page).unwrap();
    for (category, target, is_explained) in [
        ("refused", "[]", true),
        ("refused", page, false),
        ("sink-retryable", page, true),
    ] {
        let letter = serde_json::from_value(json!({
            "id": "", "sink_id": "", "view": "v", "key": "", "category": category, "message": "",
            "change": { "ts": 1, "ord": 0, "op": "put", "n": 1, "row": {} },
            "text": { "k": "1", "v": "a" },
        }));
        let mut comparison = Comparison::default();
        let in_view = form.of_chunk(&streamed(&view, &[Some("1"), Some("a")]), 0);
        comparison.change(in_view, Change::Before(1));
        for row in form.of_page(target).unwrap() {
            comparison.found(row);
        }
        let rejections = Rejections::new(&form, [&letter.unwrap()]);
        let (counts, _) = comparison.finish_with(&rejections, 0);
        assert_eq!(counts.is_right(), is_explained, "{category}: {target}");
        assert_eq!(rejections.has_older_rows(), is_explained && target == page);
    }
}

#[test]
fn an_extra_field_is_the_only_column_that_differs() {
    let view = view(&[("k", ColumnType::Int32), ("v", ColumnType::Text)]);
    let page = r#"[{"k":1,"v":null},{"mz:extra":["added"],"k":1,"v":null}]"#;
    let form = Form::new(&view, Envelope::Upsert, page).unwrap();
    let rows = form.of_page(page).unwrap();
    assert_eq!(rows[0].key, rows[1].key);
    assert_eq!(form.differing(&rows[0].rest, &rows[1].rest), ["added"]);
}
