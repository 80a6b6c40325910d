#![allow(clippy::unwrap_used)]

mod buckets;

use super::*;
use crate::chunk::Chunk;
use crate::text;
use crate::types::{Column, ColumnType, Envelope, Op, View};

const ROW: State = State::Present([1; 8]);

fn reduced(versions: &[(u64, State)], committed: Option<u64>) -> Vec<(u64, State)> {
    let version = |(time, state): &(u64, State)| Version::new(*time, *state);
    let mut forward: Vec<_> = versions.iter().map(version).collect();
    let mut backward: Vec<_> = versions.iter().rev().map(version).collect();
    reduce(&mut forward, committed);
    reduce(&mut backward, committed);
    assert_eq!(forward, backward);
    forward
        .iter()
        .map(|entry| (entry.time, entry.state))
        .collect()
}

#[test]
fn a_doubt_is_cleared_only_by_a_commit_that_covers_it() {
    use State::{Deleted, InFlight, Rejected};
    for (versions, expected) in [
        ([(1, ROW), (2, InFlight)], (2, InFlight)),
        ([(2, ROW), (2, InFlight)], (2, ROW)),
        ([(2, ROW), (2, Rejected)], (2, Rejected)),
        ([(3, Deleted), (2, Rejected)], (3, Deleted)),
    ] {
        assert_eq!(reduced(&versions, None), [expected]);
    }
    assert_eq!(reduced(&[(1, ROW), (2, Deleted)], Some(3)), []);
}

#[test]
fn a_repeated_change_counts_once_and_stays_whole_while_it_is_in_flight() {
    let counted = |diff, ordinal| State::Counted { diff, ordinal };
    let versions = [
        (1, counted(2, 0)),
        (2, counted(1, 4)),
        (2, counted(1, 4)),
        (5, counted(-3, 7)),
    ];
    let expected = [(2, counted(3, 0)), (5, counted(-3, 7))];
    assert_eq!(reduced(&versions, Some(5)), expected);
    assert_eq!(reduced(&versions, Some(6)), []);
}

#[test]
fn a_row_may_be_present_until_its_retraction_is_committed() {
    let presence = |committed| {
        let changes = [(1, 3), (2, -1), (3, -2)];
        let version = |(time, diff)| Version::new(time, State::Counted { diff, ordinal: 0 });
        let mut versions = changes.map(version).to_vec();
        reduce(&mut versions, committed);
        last_presence(&versions).map(|state| (state.time, state.count, state.is_retracted))
    };
    assert_eq!(presence(Some(2)), Some((2, 3, true)));
    assert_eq!(presence(Some(3)), Some((2, 2, true)));
    assert_eq!(presence(Some(4)), None);
}

fn view(columns: &[(&str, ColumnType)]) -> View {
    let column = |(name, ty): &(&str, ColumnType)| Column {
        name: (*name).into(),
        ty: ty.clone(),
        nullable: true,
    };
    View {
        name: "v".into(),
        columns: columns.iter().map(column).collect(),
        key: vec![0],
        joined: 0,
        keeps_history: false,
    }
}

fn row(view: &View, values: &[Option<&str>]) -> Chunk {
    let mut chunk = Chunk::new(0, view.columns.iter().map(|c| &c.ty));
    chunk.timestamps.push(7);
    chunk.ops.push(Op::Put as u8);
    chunk.ordinals.push(0);
    for ((data, column), value) in chunk.columns.iter_mut().zip(&view.columns).zip(values) {
        match value {
            Some(value) => text::push(&mut data.values, &column.ty, value.as_bytes()).unwrap(),
            None => data.values.push_null(),
        }
        data.mark(0, value.is_none());
    }
    chunk
}

#[test]
fn a_key_of_any_type_becomes_the_same_row_again() {
    use ColumnType as T;
    for (ty, value) in [
        (T::Boolean, Some("t")),
        (T::Int64, Some("-9223372036854775808")),
        (T::Uint64, Some("18446744073709551615")),
        (T::Float32, Some("0.1")),
        (T::Float64, Some("-0")),
        (T::Float64, Some("1e+300")),
        (T::Numeric(None), Some("1.50")),
        (T::Text, Some("")),
        (T::Text, None),
        (T::Bytes, Some("\\x00ff")),
        (T::Date, Some("0044-03-15 BC")),
        (T::Time, Some("23:59:59.999999")),
        (T::TimestampTz, Some("2020-01-01 01:02:03.456+00")),
        (T::Other("text[]".into()), Some("{\"a b\",NULL}")),
    ] {
        let view = view(&[("k", ty)]);
        let chunk = row(&view, &[value]);
        let mut key = Vec::new();
        let mut codec = RowCodec::new(&view, &Layout::of(&view, Envelope::Diff), 1);
        codec.key(&chunk, 0, &mut key);
        let mut again = chunk.empty_like();
        codec.push_row(&key, (7, 0, 1), &mut again).unwrap();
        assert!(again == chunk, "{value:?}");
    }
}

#[test]
fn digests_survive_added_reordered_and_widened_columns() {
    use ColumnType::{Float64, Int32, Int64, Text};
    let old = view(&[("k", Int32), ("a", Text), ("b", Text)]);
    let new = view(&[("k", Int64), ("c", Text), ("b", Text), ("a", Text)]);
    let layout = Layout::of(&old, Envelope::Upsert);
    let state = |view: &View, values: &[Option<&str>]| {
        RowCodec::new(view, &layout, 1).version(&row(view, values), 0)
    };
    let before = state(&old, &[Some("1"), Some("x"), None]);
    assert!(Layout::of(&new, Envelope::Upsert).extends(&layout));
    assert_eq!(
        before,
        state(&new, &[Some("1"), Some("z"), None, Some("x")])
    );
    assert_ne!(before, state(&old, &[Some("1"), None, Some("x")]));
    assert_ne!(before, state(&old, &[Some("1"), Some("x"), Some("")]));
    let retyped = view(&[("k", Float64), ("a", Text), ("b", Text)]);
    assert!(!Layout::of(&retyped, Envelope::Upsert).has_key_of(&layout));
}

/// Pins format 1 of pages, keys and digests.
#[test]
fn a_page_has_a_stable_encoding_and_detects_damage() {
    let view = view(&[("k", ColumnType::Int32), ("a", ColumnType::Text)]);
    let chunk = row(&view, &[Some("12"), Some("x")]);
    let mut key = Vec::new();
    let released = r#"{"key":{"k":"number"},"digested":{"a":"text","k":"number"}}"#;
    let mut codec = RowCodec::new(&view, &serde_json::from_str(released).unwrap(), 1);
    codec.key(&chunk, 0, &mut key);
    let version = codec.version(&chunk, 0);
    let mut builder = RunBuilder::default();
    builder.push(&key, version);
    let page = builder.finish(1).take().remove(0);
    assert_eq!(
        hex::encode(&page),
        "256622d3294d7345040102313207002d647343112429e5"
    );

    let mut reader = PageReader::new(page.clone(), 1).unwrap();
    let mut read = Vec::new();
    assert_eq!(reader.next(&mut read), Ok(Some(version)));
    assert_eq!(reader.next(&mut read), Ok(None));
    assert_eq!(read, key);
    assert!(PageReader::new(page.clone(), 2).is_err());
    for at in 0..page.len() {
        let mut damaged = page.clone();
        damaged[at] ^= 1;
        assert!(PageReader::new(damaged, 1).is_err());
    }
}

#[test]
fn merging_bounds_the_number_of_runs() {
    let mut table = Table::default();
    for page in 0..20_000 {
        table.runs.push(Run {
            pages: page..page + 1,
            bytes: 1000,
            ..Run::default()
        });
        while let Some(merged) = table.next_merge() {
            table.runs.retain(|run| !merged.contains(run));
            table.runs.push(Run {
                bytes: merged.iter().map(|run| run.bytes).sum(),
                ..merged[0].clone()
            });
        }
        assert!(table.runs.len() < 40);
    }
}

#[test]
fn fingerprints_track_which_rows_were_found() {
    let of = |n: u32| Fingerprints::of(&n.to_le_bytes(), [0; 8]);
    let mut set = Fingerprints::new((0..1000).map(of).collect());
    let mut rows: Vec<_> = (500..1500).map(|n| (n as usize, of(n))).collect();
    rows.push((1500, Fingerprints::NONE));
    set.take_found(&mut rows);
    assert!(rows.iter().map(|(row, _)| *row).eq(1000..=1500));
    let missing = set.into_missing();
    assert!((0..1500).all(|n| missing.contains(of(n)) == (n < 500)));
}
