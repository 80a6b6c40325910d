//! The sequence of reads for one view.

use std::time::Duration;

use mz_sink_core::catalog::{Frontiers, Object, ResolvedObject};
use mz_sink_core::session::SessionConfig;
use mz_sink_core::types::{CLOSED, Guarantee};

use super::rows::{Row, difference, violation};
use super::*;
use crate::read::{Committed, ReplayOptions, Step, ViewRead};

/// Calls `with` for a view that is committed up to `frontier`.
fn committed<T>(
    frontier: Frontier,
    frontiers: Option<Frontiers>,
    with: impl FnOnce(Committed<'_>) -> T,
) -> T {
    let object = Object {
        id: "u1".into(),
        full_name: ["d", "s", "t"].map(String::from),
        shard: None,
        retention: Duration::ZERO,
        index: None,
        frontiers,
        has_own_timeline: false,
        columns: Vec::new(),
    };
    with(Committed {
        checkpoint: &Checkpoint {
            format: FORMAT,
            sink_id: "s".into(),
            epoch: 1,
            generation: 1,
            frontier: Some(frontier),
            nonce: Default::default(),
            component: String::new(),
            views: Vec::new(),
        },
        objects: &[ResolvedObject::new(object, "TABLE".into())],
        views: &[view(TYPES)],
    })
}

/// Prepares the repair of key 1, which was rejected at the timestamp 10.
fn repair(envelope: Envelope, guarantee: Guarantee, frontier: Frontier) -> ViewRead {
    let mut config = SessionConfig::new("s".into(), String::new(), Vec::new(), envelope);
    config.guarantee = guarantee;
    let rejected = match envelope {
        Envelope::Upsert => change(10, 1, "old"),
        Envelope::Diff => difference(10, 1, 1, "old"),
    };
    let options = ReplayOptions {
        selects_keys: true,
        writes_first_rows: true,
        ..ReplayOptions::default()
    };
    let entries = dead_letters(envelope, &[rejected]);
    committed(frontier, None, |committed| {
        ViewRead::new(committed, 0, config, entries, options).unwrap()
    })
}

fn stream(read: &mut ViewRead, rows: &[Row]) -> String {
    let kind = match read.config.envelope {
        Envelope::Upsert => "mz_state",
        Envelope::Diff => "mz_diff",
    };
    let names = ["mz_timestamp", "mz_progressed", kind, "id", "name"].map(String::from);
    read.handle_columns(&names, 0).unwrap();
    rows.iter().for_each(|row| read.handle_row(row).unwrap());
    shown(read.handle_end().unwrap())
}

fn shown(step: Step) -> String {
    match step {
        Step::Subscribe(mut scan) => scan.statements().concat(),
        Step::Done(replayed) => format!("{:?}", written(&replayed)),
        step => format!("{step:?}"),
    }
}

const WHOLE: &str = "SubscribeInPieces(SnapshotAt(98), Some(100))";

#[test]
fn a_dead_letter_beyond_the_views_own_time_is_from_a_replaced_view_and_is_replayed() {
    const TOMORROW: u64 = 86_400_000;
    let mut config = SessionConfig::new("s".into(), String::new(), Vec::new(), Envelope::Upsert);
    config.guarantee = Guarantee::Convergent;
    for (write, is_replayed) in [(100, true), (TOMORROW - 1000, false), (CLOSED, false)] {
        let entries = dead_letters(Envelope::Upsert, &[change(TOMORROW, 1, "old")]);
        let planned = committed(100, Some(Frontiers { read: 0, write }), |committed| {
            let options = ReplayOptions::default();
            let current = Default::default();
            crate::plan::plan::<Box<dyn std::error::Error>>(
                committed, &config, entries, &current, options,
            )
        });
        match planned {
            Ok((_, mut reads)) => assert!(is_replayed && reads[0].start().is_ok()),
            Err(error) => assert!(!is_replayed && error.to_string().contains("only committed")),
        }
    }
}

#[test]
fn a_key_that_the_filter_misses_is_deleted_only_if_the_whole_view_lacks_it() {
    let mut read = repair(Envelope::Upsert, Guarantee::Convergent, 100);
    assert!(shown(read.start().unwrap()).contains("WHERE"));
    assert_eq!(stream(&mut read, &[progress(98)]), WHOLE);
    assert_eq!(
        stream(&mut read, &[progress(98)]),
        "[(99, Delete, 1, None)]"
    );
}

#[test]
fn a_failed_filter_is_replaced_but_a_failed_read_of_the_view_writes_nothing() {
    let mut read = repair(Envelope::Upsert, Guarantee::Convergent, 100);
    read.start().unwrap();
    assert_eq!(shown(read.handle_error(false).unwrap().unwrap()), WHOLE);
    assert!(read.handle_error(true).unwrap().is_none());
    read.handle_end().unwrap_err();
}

#[test]
fn a_duplicated_key_is_read_again_with_all_of_its_rows() {
    let mut read = repair(Envelope::Upsert, Guarantee::Convergent, 100);
    read.start().unwrap();
    for _ in ["the keys", "the view"] {
        assert_eq!(stream(&mut read, &[progress(98), violation(98, 1)]), WHOLE);
    }
    let rows = [
        progress(98),
        difference(98, 1, 1, "b"),
        difference(98, 1, 1, "a"),
    ];
    assert_eq!(stream(&mut read, &rows), r#"[(99, Put, 1, Some("a"))]"#);
}

#[test]
fn a_receiver_gets_the_rows_of_an_ended_view_only_once_their_time_has_come() {
    let mut read = repair(Envelope::Upsert, Guarantee::AtLeastOnce, CLOSED);
    assert_eq!(shown(read.start().unwrap()), "Time");
    assert_eq!(shown(read.handle_time(1000).unwrap()), "Wait(2s)");
    let sql = shown(read.start().unwrap());
    assert!(
        sql.ends_with("AS OF 2998") && !sql.contains("WHERE"),
        "{sql}"
    );
}

#[test]
fn counts_come_from_the_last_snapshot_if_the_history_is_lost() {
    let mut read = repair(Envelope::Diff, Guarantee::Transactional, 100);
    assert_eq!(shown(read.start().unwrap()), "Page(None)");
    assert!(shown(read.handle_page(None).unwrap()).contains("SnapshotAt(10)"));
    assert!(shown(read.handle_error(true).unwrap().unwrap()).contains("SnapshotAt(99)"));
    assert!(read.handle_error(true).unwrap().is_none());
}

#[test]
fn pages_that_never_end_fail_the_replay() {
    let mut read = repair(Envelope::Diff, Guarantee::Transactional, 100);
    let page = || Some((r#"[{"id":2,"name":"b"}]"#.to_owned(), Some(vec![7])));
    read.handle_page(page()).unwrap();
    assert_eq!(stream(&mut read, &[progress(99)]), "Page(Some([7]))");
    assert!(matches!(
        read.handle_page(page()),
        Err(ReplayError::Page(_))
    ));
}

#[test]
fn a_rejected_row_that_has_left_the_view_stays_if_the_target_keeps_deleted_rows() {
    for envelope in [Envelope::Upsert, Envelope::Diff] {
        let row = |time, key| match envelope {
            Envelope::Upsert => change(time, key, "v"),
            Envelope::Diff => difference(time, 1, key, "v"),
        };
        let mut config = SessionConfig::new("s".into(), String::new(), Vec::new(), envelope);
        config.guarantee = Guarantee::Transactional;
        let options = ReplayOptions {
            keeps_deleted_rows: true,
            ..ReplayOptions::default()
        };
        let entries = dead_letters(envelope, &[row(10, 1), row(10, 2)]);
        let mut read = committed(100, None, |committed| {
            ViewRead::new(committed, 0, config, entries.clone(), options).unwrap()
        });
        let mut kind = "mz_state";
        let mut as_of = 98;
        if let Step::Page(_) = read.start().unwrap() {
            read.handle_page(Some(("[]".into(), None))).unwrap();
            kind = "mz_diff";
            as_of = 99;
        }
        let names = ["mz_timestamp", "mz_progressed", kind, "id", "name"].map(String::from);
        read.handle_columns(&names, 0).unwrap();
        for row in [progress(as_of), row(as_of, 2)] {
            read.handle_row(&row).unwrap();
        }
        let Step::Done(replayed) = read.handle_end().unwrap() else {
            panic!("one read is enough");
        };
        assert_eq!(replayed.stays(&entries[0]), Some(crate::Stays::OnlyCopy));
        assert_eq!(replayed.stays(&entries[1]), None);
        assert_eq!(replayed.rows_written(), 1);
    }
}
