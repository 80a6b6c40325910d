//! Tests of results that exceed the server's size limit.

use super::*;
use crate::ordinals::{BUCKETS, BucketOrdinals};

fn too_large() -> Event {
    fetched(Err(server_error(
        "XX000",
        "result exceeds max size of 1.0 MiB",
    )))
}

/// Accepts the connection for the next bounded subscription, and returns its DECLARE with the time
/// bounds.
fn next_piece(script: &mut Script) -> String {
    script.on(connected(Ok(())));
    script.source().remove(0)
}

fn end_piece(script: &mut Script) -> Vec<String> {
    (0..3).flat_map(|_| script.on(fetched(Ok(())))).collect()
}

#[test]
fn a_window_halves_when_refused_and_closes_only_its_own_times() {
    let mut script = Script::resumed(config(), 100);
    for up_to in [1124, 612] {
        script.on(too_large());
        assert_eq!(
            next_piece(&mut script),
            format!("declare AS OF 99 UP TO {up_to}")
        );
    }
    assert!(
        script
            .rows(&[progress(99), put(200, 1), progress(9000)])
            .is_empty()
    );
    assert_eq!(
        end_piece(&mut script).last().unwrap(),
        "write 100..612 with 1 rows"
    );
    assert_eq!(next_piece(&mut script), "declare AS OF 611 UP TO 1124");
}

#[test]
fn a_sliced_timestamp_is_written_after_its_last_slice() {
    let mut script = Script::snapshot(config());
    for _ in 0..2 {
        script.rows(&[progress(100)]);
        script.on(too_large());
        next_piece(&mut script);
    }
    for (id, last) in [
        (1, "connect"),
        (2, "write 100..101 with 2 rows as snapshot"),
    ] {
        assert!(
            script
                .rows(&[progress(100), put(100, id), progress(500)])
                .is_empty()
        );
        assert_eq!(end_piece(&mut script).last().unwrap(), last);
        next_piece(&mut script);
    }
}

#[test]
fn a_result_that_no_slice_fits_stops_the_sink() {
    let mut script = Script::resumed(config(), 100);
    // The session tries eleven ever smaller time windows, and then twenty ever smaller slices.
    for _ in 0..31 {
        assert_eq!(script.on(too_large()), ["disconnect", "connect"]);
        next_piece(&mut script);
    }
    assert_eq!(
        script.on(too_large()),
        ["disconnect", "stop: result-too-large"]
    );
}

#[test]
fn ordinals_are_unique_and_the_same_in_any_slicing() {
    let bucket = |row: u64| row * row % u64::from(BUCKETS);
    let numbered = |slices: u64| {
        let mut rows: Vec<_> = (0..10_000).collect();
        rows.sort_by_key(|row| bucket(*row) % slices);
        let mut ordinals = BucketOrdinals::default();
        let rows = rows
            .into_iter()
            .map(|row| (ordinals.next(bucket(row)).unwrap(), row));
        rows.collect::<std::collections::BTreeMap<_, _>>()
    };
    assert_eq!(numbered(2).len(), 10_000);
    assert_eq!(numbered(2), numbered(64));
}
