#![allow(clippy::unwrap_used, reason = "only tests use it")]

use super::*;
use crate::catalog::column_type;
use crate::types::Column;

fn planner(sql_type: &str, key: &[usize], guarantee: Guarantee) -> Option<RangePlanner> {
    let columns = ["a", "b"].map(|name| Column {
        name: name.into(),
        ty: column_type(sql_type, -1),
        nullable: true,
    });
    let object = Object {
        id: "u1".into(),
        full_name: ["d", "s", "t"].map(String::from),
        shard: None,
        retention: Default::default(),
        index: None,
        frontiers: None,
        has_own_timeline: false,
        columns: columns
            .clone()
            .map(|column| (column, sql_type.into()))
            .into(),
    };
    let view = View {
        name: "t".into(),
        columns: columns.into(),
        key: key.into(),
        joined: 0,
        keeps_history: false,
    };
    let mut config = SessionConfig::new("s".into(), "d".into(), vec![], Envelope::Upsert);
    config.guarantee = guarantee;
    RangePlanner::new(
        &Relation::new(&object, &view, &config),
        Size {
            rows: 32,
            bytes: 800,
        },
        8,
        Some(5),
    )
}

/// Plans 100-byte slices from a sample of 50-byte rows. EXPLAIN reports that each range reads
/// `selected` percent of the stored bytes.
fn plan(sql_type: &str, sample: &[Option<&str>], selected: Option<&str>) -> Option<Ranges> {
    let mut planner = planner(sql_type, &[1, 0], Guarantee::Convergent).unwrap();
    for value in sample {
        planner
            .push(&[value.map(str::as_bytes), Some(b"50")][..])
            .unwrap();
    }
    while planner.advance() {
        if let Some(selected) = selected {
            planner
                .push(&["t", "100", selected].map(|field| Some(field.as_bytes()))[..])
                .unwrap();
        }
    }
    planner.finish()
}

fn describe(ranges: &Ranges) -> Vec<String> {
    let first_parts = ranges.slices().filter(|slice| slice.index == 0);
    first_parts
        .map(|slice| {
            format!(
                "{} in {}",
                ranges.predicate(slice.range.unwrap()),
                slice.modulus
            )
        })
        .collect()
}

#[test]
fn ranges_cover_null_and_both_ends_and_an_oversized_one_is_split() {
    let mut sample = ["-9", "-8", "-1", "-1", "-1", "-1", "-1", "7"]
        .map(Some)
        .to_vec();
    sample.push(None);
    let ranges = plan("bigint", &sample, Some("25")).unwrap();
    let expected = [
        r#"("a" < -1 OR "a" IS NULL) in 2"#,
        r#""a" >= -1 AND "a" < 7 in 4"#,
        r#""a" >= 7 in 1"#,
    ];
    assert_eq!(describe(&ranges), expected);
    assert_eq!(ranges.scanned_bytes(), 7 * 800 / 4);
}

#[test]
fn a_bound_is_data_in_sql_and_absent_from_debug_output() {
    let long = "d".repeat(MAX_BOUND_BYTES + 1);
    let sample = ["a", "b", "c\0", &long, r"secret\'); --"].map(Some);
    for sql_type in ["text", "integer"] {
        let ranges = plan(sql_type, &sample, Some("1")).unwrap();
        assert_eq!(describe(&ranges)[1..], [r#""a" >= 'secret\''); --' in 1"#]);
        assert!(!format!("{ranges:?}").contains("secret"));
    }
}

#[test]
fn ranges_need_a_keyed_sink_an_ordered_first_key_column_and_a_saving() {
    assert!(planner("text", &[0], Guarantee::AtLeastOnce).is_none());
    assert!(planner("text", &[1], Guarantee::Transactional).is_none());
    assert!(planner("real", &[0], Guarantee::Transactional).is_none());
    let values: Vec<_> = (0..16).map(|number| number.to_string()).collect();
    let sample: Vec<_> = values.iter().map(|value| Some(value.as_str())).collect();
    for (selected, is_used) in [(Some("75"), true), (Some("76"), false), (None, false)] {
        assert_eq!(plan("integer", &sample, selected).is_some(), is_used);
    }
    assert!(plan("integer", &[], Some("1")).is_none());
}
