//! Model tests that compare netting with inserting the changes into a map.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::decode::tests::{change, decoder, deletion, empty};

/// Generates short byte strings that often contain the key encoding's terminator and escape bytes.
fn bytes_with_escapes() -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![Just(0u8), Just(1), Just(0xff), any::<u8>()];
    prop::collection::vec(byte, 0..4)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]


    #[test]
    fn the_last_change_per_key_remains_in_key_order(
        changes in prop::collection::vec((0..3u64, -4..5i64, any::<bool>()), 0..200),
        cuts in prop::collection::vec(0..200usize, 0..4),
    ) {
        let decoder = decoder();
        let mut chunks = Vec::new();
        let mut open = empty();
        let mut model = BTreeMap::new();
        let mut time = 1;
        for (i, (tick, key, is_delete)) in changes.into_iter().enumerate() {
            time += tick;
            let name = format!("name {i}");
            let row = if is_delete { deletion(time, key) } else { change(time, key, &name) };
            decoder.decode(&row, &mut open).unwrap();
            model.insert(key, (time, (!is_delete).then_some(name)));
            if cuts.contains(&i) {
                chunks.push(Arc::new(std::mem::replace(&mut open, empty())));
            }
        }
        chunks.push(Arc::new(open));
        let mut netted = Vec::new();
        for chunk in net(&chunks, &[0]) {
            for row in 0..chunk.rows() {
                let Value::Int(key) = chunk.columns[0].get(row) else { panic!("no key") };
                let name = match chunk.columns[1].get(row) {
                    Value::Text(name) => Some(String::from_utf8(name.to_vec()).unwrap()),
                    _ => None,
                };
                prop_assert_eq!(name.is_none(), chunk.op(row) == crate::types::Op::Delete);
                netted.push((key, (chunk.timestamps[row], name)));
            }
        }
        prop_assert_eq!(netted, model.into_iter().collect::<Vec<_>>());
    }

    #[test]
    fn keys_compare_as_their_values_do(a in any::<(i64, f64, Vec<u8>)>(), b in any::<(i64, f64, Vec<u8>)>()) {
        let ordered = |(n, x, t): &(i64, f64, Vec<u8>)| {
            let mut out = Vec::new();
            write_ordered(Value::Int(*n), &mut out);
            write_ordered(Value::Float(*x), &mut out);
            write_ordered(Value::Bytes(t), &mut out);
            out
        };
        let expected = a.0.cmp(&b.0)
            .then(a.1.partial_cmp(&b.1).unwrap())
            .then(a.2.cmp(&b.2));
        prop_assert_eq!(ordered(&a).cmp(&ordered(&b)), expected);
    }

    #[test]
    fn byte_keys_do_not_run_into_each_other(
        a in (bytes_with_escapes(), bytes_with_escapes()),
        b in (bytes_with_escapes(), bytes_with_escapes()),
    ) {
        let ordered = |(x, y): &(Vec<u8>, Vec<u8>)| {
            let mut out = Vec::new();
            write_ordered(Value::Text(x), &mut out);
            write_ordered(Value::Text(y), &mut out);
            out
        };
        prop_assert_eq!(ordered(&a).cmp(&ordered(&b)), a.cmp(&b));
    }
}

#[test]
fn the_two_zeros_are_two_keys_and_all_nans_are_one() {
    let ordered = |x| {
        let mut out = Vec::new();
        write_ordered(Value::Float(x), &mut out);
        out
    };
    assert!(ordered(-0.0) < ordered(0.0));
    assert_eq!(ordered(f64::NAN), ordered(-f64::NAN));
    assert!(ordered(f64::NEG_INFINITY) < ordered(-1.0));
    assert!(ordered(f64::INFINITY) < ordered(f64::NAN));
}

proptest! {
    #[test]
    fn netting_in_little_memory_keeps_the_same_rows(
        times in prop::collection::vec(prop::collection::btree_set(0..30i64, 0..30), 0..6),
        rows_per_segment in 1..20usize,
        memory in 0..2000usize,
    ) {
        let decoder = decoder();
        let mut all = empty();
        let mut model = BTreeMap::new();
        for (keys, time) in times.iter().zip(1..) {
            for key in keys {
                model.insert(*key, all.rows());
                decoder.decode(&change(time, *key, "v"), &mut all).unwrap();
            }
        }
        let segment = |first: usize| {
            let end = all.rows().min(first + rows_per_segment);
            Segment::alone(Arc::new(all.slice(first..end)))
        };
        let segments: Vec<_> = (0..all.rows()).step_by(rows_per_segment).map(segment).collect();
        let load = |segment: &Segment| segment.chunk.clone().ok_or(());
        let is_last = last_changes(&Vec::from_iter(&segments), &[0], memory, load).unwrap();
        let expected = (0..all.rows()).map(|row| model.values().any(|last| *last == row));
        prop_assert_eq!(is_last.concat(), Vec::from_iter(expected));
    }
}
