use std::convert::Infallible;

use serde_json::{Value as Json, json};

use super::*;
use crate::decode::Decoder;
use crate::types::{Column, ColumnType, Envelope};

/// A test change: timestamp, diff, key and value.
type Change<'a> = (u64, i64, Option<&'a str>, Option<&'a str>);

fn view(key: &[usize]) -> View {
    let column = |name: &str, ty| Column {
        name: name.into(),
        ty,
        nullable: true,
    };
    View {
        name: "orders".into(),
        columns: vec![
            column("k", ColumnType::Float64),
            column("v", ColumnType::Text),
        ],
        key: key.into(),
        joined: 0,
        keeps_history: false,
    }
}

fn chunk(changes: &[Change]) -> Chunk {
    let view = view(&[]);
    let names = ["mz_timestamp", "mz_progressed", "mz_diff", "k", "v"].map(String::from);
    let decoder = Decoder::new(&view, Envelope::Diff, &names).unwrap();
    let mut chunk = Chunk::new(0, view.columns.iter().map(|c| &c.ty));
    for (time, diff, k, v) in changes {
        let time = time.to_string();
        let diff = diff.to_string();
        let fields = [Some(time.as_str()), Some("f"), Some(diff.as_str()), *k, *v];
        let fields = fields.map(|field| field.map(str::as_bytes));
        decoder.decode(&fields[..], &mut chunk).unwrap();
    }
    chunk.ordinals = (0..changes.len() as u32).collect();
    chunk
}

fn load(segment: &Segment) -> Result<Arc<Chunk>, Infallible> {
    Ok(segment.chunk.clone().unwrap())
}

/// Summarizes each row as its ordinal, count, kind, previous value, current value and changed
/// columns.
fn summary(chunk: &Chunk) -> Vec<Json> {
    let mut text = Vec::new();
    json::write_rows(chunk, &extended(&view(&[])), 0, 0..chunk.rows(), &mut text);
    let parsed =
        |value: &Json| serde_json::from_str::<Json>(value.as_str().unwrap_or("null")).unwrap();
    let summarize = |change: Json| {
        let row = &change["row"];
        let before = parsed(&row["mz_before"]);
        let changed = parsed(&row["mz_changed"]);
        json!([
            change["ord"],
            change["n"],
            row["mz_kind"],
            before["v"],
            row["v"],
            changed
        ])
    };
    let rows: Vec<Json> = serde_json::from_slice(&text).unwrap();
    rows.into_iter().map(summarize).collect()
}

/// Pairs `changes` and returns their summary. Asserts that the result is the same for every segment
/// size and memory limit.
fn paired(key: &[usize], changes: &[Change]) -> Json {
    let all = chunk(changes);
    let mut results = Vec::new();
    for rows in 1..=changes.len() {
        for memory in [1, 200, 1 << 20] {
            let starts = (0..all.rows()).step_by(rows);
            let chunks = starts.map(|at| all.slice(at..all.rows().min(at + rows)));
            let segments = chunks
                .map(|slice| Segment::alone(Arc::new(slice)))
                .collect();
            let pairs = Pairs::new(&view(key), segments, memory, load).unwrap();
            let mut result = Vec::new();
            for part in pairs.split(memory) {
                let read = pairs.read(part.clone(), load).unwrap();
                assert_eq!(read.rows(), pairs.rows(part));
                result.extend(summary(&read));
            }
            let counted: usize = pairs.segments().map(|segment| segment.rows).sum();
            assert_eq!(counted, result.len());
            results.push(result);
        }
    }
    results.dedup();
    assert_eq!(results.len(), 1, "{results:?}");
    results.remove(0).into()
}

#[test]
fn a_retraction_and_an_addition_of_one_key_and_time_are_an_update() {
    let changes = [
        (5, -1, Some("1"), Some("paid")),
        (5, 1, Some("2"), None),
        (5, 1, Some("3"), Some("new")),
        (5, -1, Some("4"), Some("gone")),
        (5, 1, Some("1"), Some("shipped")),
        (5, -1, Some("2"), Some("")),
        (6, 1, Some("4"), Some("back")),
    ];
    let expected = json!([
        [1, 1, "update", "", null, ["v"]],
        [2, 1, "insert", null, "new", null],
        [3, 1, "delete", "gone", "gone", null],
        [4, 1, "update", "paid", "shipped", ["v"]],
        [6, 1, "insert", null, "back", null],
    ]);
    assert_eq!(paired(&[0], &changes), expected);
}

#[test]
fn null_and_nan_are_keys_and_the_two_zeros_differ() {
    let changes = [
        (5, -1, None, Some("a")),
        (5, -1, Some("NaN"), Some("b")),
        (5, -1, Some("0"), Some("c")),
        (5, 1, None, Some("A")),
        (5, 1, Some("NaN"), Some("B")),
        (5, 1, Some("-0"), Some("C")),
    ];
    let expected = json!([
        [2, 1, "delete", "c", "c", null],
        [3, 1, "update", "a", "A", ["v"]],
        [4, 1, "update", "b", "B", ["v"]],
        [5, 1, "insert", null, "C", null],
    ]);
    assert_eq!(paired(&[0], &changes), expected);
}

#[test]
fn rows_that_share_a_key_are_not_paired() {
    let changes = [
        (5, -1, Some("1"), Some("a")),
        (5, 1, Some("1"), Some("b")),
        (5, 1, Some("1"), Some("c")),
        (5, -2, Some("2"), Some("d")),
        (5, 1, Some("2"), Some("e")),
    ];
    let expected = json!([
        [0, 1, "delete", "a", "a", null],
        [1, 1, "insert", null, "b", null],
        [2, 1, "insert", null, "c", null],
        [3, 2, "delete", "d", "d", null],
        [4, 1, "insert", null, "e", null],
    ]);
    assert_eq!(paired(&[0], &changes), expected);
}

#[test]
fn a_view_without_a_key_has_no_updates() {
    let changes = [(5, -1, Some("1"), Some("a")), (5, 1, Some("1"), Some("b"))];
    let expected = json!([
        [0, 1, "delete", "a", "a", null],
        [1, 1, "insert", null, "b", null],
    ]);
    assert_eq!(paired(&[], &changes), expected);
}

#[test]
fn the_size_of_a_part_includes_the_previous_rows() {
    let large = "x".repeat(1000);
    let keys = ["1", "2", "3", "4"];
    let segment = |diff, value| {
        let changes = keys.map(|key| (5, diff, Some(key), value));
        Segment::alone(Arc::new(chunk(&changes)))
    };
    let segments = vec![segment(-1, Some(large.as_str())), segment(1, None)];
    let pairs = Pairs::new(&view(&[0]), segments, 1 << 20, load).unwrap();
    assert_eq!(pairs.split(2000), [0..6, 6..8]);
}

#[test]
fn snapshots_and_unpaired_dead_letters_claim_no_previous_row() {
    let rows = chunk(&[(5, 1, Some("1"), Some("a"))]);
    let expected = |kind| [json!([0, 1, kind, null, "a", null])];
    assert_eq!(summary(&of_snapshot(&rows)), expected("snapshot"));
    assert_eq!(summary(&of_unknown_kind(&rows)), expected("unknown"));
}

#[test]
fn the_added_columns_are_reserved() {
    assert_eq!(reserved_column(&view(&[])), None);
    assert_eq!(reserved_column(&extended(&view(&[]))), Some("mz_kind"));
}
