//! Tests of the simulator itself. `cargo xtask test` also runs it with more seeds, with one
//! fault at every possible point, and with each deliberate bug.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use mz_sink_sim::{Bug, Cut, Enumeration, Search, run_seed};

fn search(seeds: u64, bug: Option<Bug>) -> Search {
    Search {
        first: 1_000_000,
        seeds,
        bug,
        threads: 2,
    }
}

#[test]
fn twenty_seeds_break_no_promise_and_are_the_same_twice() {
    match search(20, None).run(|_| {}) {
        Ok(tally) => {
            assert_eq!(tally.seeds, 20);
            assert!(tally.commits > 200, "only {} commits", tally.commits);
        }
        Err(failure) => panic!("{}: {}", failure.repeat, failure.broken),
    }
}

#[test]
fn an_event_sink_deletes_the_older_state_of_a_rejected_row_despite_a_lost_request() {
    let (_, report) = run_seed(862, &Cut::default(), None).unwrap();
    assert_eq!(report.broken, None);
}

#[test]
fn a_write_that_outlasts_its_hold_breaks_no_promise() {
    let (_, report) = run_seed(981_491, &Cut::default(), None).unwrap();
    assert_eq!(report.broken, None);
}

#[test]
fn a_continued_resync_keeps_the_dead_letter_of_an_unchanged_row() {
    let cut = Cut {
        strike: Some("pause@42".into()),
        ..Cut::default()
    };
    assert_eq!(run_seed(6, &cut, None).unwrap().1.broken, None);
}

fn assert_passes(cases: &[&str]) {
    for case in cases {
        let summary = Enumeration::Case(case.to_string()).run(1).unwrap();
        assert!(summary.failures.is_empty(), "{:#?}", summary.trace);
    }
}

#[test]
fn a_quota_just_above_the_rate_of_change_lets_a_sink_finish() {
    assert_passes(&[
        "parents reject resume second-view=1 [0=a 1=^0 2=a] nights=2,changing=0",
        "plain fail resync second-view=2 [] [0=bad 1=a 2=a] run nights=2,changing=1",
        "shared fail resume foreign=0 foreign=1 [0=a] [1=a] [2=a] run run nights=2,changing=0",
        "events fail resume [] [0=a 1=a 2=a] run nights=2,changing=0",
    ]);
}

#[test]
fn a_delete_stays_late_if_a_repair_puts_its_key_again() {
    assert_passes(&[
        "merging fail resume [] [0=a] [-0 1=a] run run run,quota=2 repair rest",
        "shared-merging reject resume [1=a] [0=a -1] run run,quota=2 repair rest",
    ]);
}

#[test]
fn a_conflict_is_tried_again_after_a_quota_has_cut_its_retries_short() {
    assert_passes(&[
        "parents reject resume [] [0=a 1=^2 2=^0] run nights=2,changing=0",
        "parents reject resume [0=^1 1=a 2=^0] nights=1",
        "parents fail resume [0=^1 1=^2 2=a] nights=1",
        "parents reject resume [] [0=^1 1=bad] run run,quota=1 lose-history",
    ]);
}

#[test]
fn a_lasting_conflict_is_reported_although_other_rows_keep_changing() {
    assert_passes(&[
        "shared fail resume foreign=0 foreign=2 [0=a] [1=a 2=a] run nights=2,changing=1",
        "shared fail resync second-view=2 foreign=0 foreign=2 [2=a] [0=a 1=a] run nights=2,changing=1",
    ]);
}

#[test]
fn a_rejected_foreign_key_goes_last_although_an_earlier_row_is_in_doubt() {
    assert_passes(&[
        "shared fail resume second-view=1 foreign=0 foreign=1 [0=a 1=a] [0=b] run nights=1",
        "shared reject resume foreign=1 [] [1=a] [0=bad 1=b] run run,kill=1 run lose-history",
    ]);
}

#[test]
fn seeds_differ() {
    let hash = |seed| run_seed(seed, &Cut::default(), None).unwrap().1.hash;
    assert_ne!(hash(1), hash(3));
}

#[test]
#[ignore = "long-running"]
fn every_kind_of_trouble_does_happen() {
    let (tally, failed) = search(300, None).find(|_| {});
    assert_eq!(failed, None);
    for what in [
        "a last write not awaited",
        "answer lost",
        "connection",
        "death at a point",
        "fenced",
        "history-lost",
        "indexed-target",
        "object-dropped",
        "object-replaced",
        "pause at a point",
        "request late",
        "request lost",
        "sink: conflict",
        "sink: limit",
        "sink: permanent",
        "sink: retryable",
        "sink: trap",
        "sink: unknown",
        "a row restored",
        "rows restored by bucket",
        "a slow lookup",
        "a column added",
        "a slice of a snapshot",
        "a slice of changes",
        "a window",
        "a full memory budget",
        "a schema change",
        "a snapshot lost during its write",
        "an interrupted snapshot",
        "a resync",
        "a resync after a swap",
        "a swap during a resync",
        "a piece",
        "a takeover from a busy worker",
        "a slow write",
        "a first snapshot continued",
        "a resync of some buckets",
        "a resync of all buckets",
        "slices by range",
        "slices by hash instead of range",
        "a ledger rebuilt",
        "a snapshot instead of a resync",
        "lost-ledger",
        "old-ledger",
        "foreign-ledger",
        "restored-target",
        "holding history",
        "lost-hold",
        "waiting for a healthy view",
    ] {
        assert!(tally.counts.contains_key(what), "no {what} in 300 seeds");
    }
}

#[test]
fn a_failure_is_made_smaller_and_repeats() {
    let bug = Bug::named("silent-reject");
    let failure = search(500, bug)
        .run(|_| {})
        .expect_err("the mistake is found");
    let words: Vec<_> = failure.repeat.split(' ').collect();
    let after = |name| {
        let at = words.iter().position(|word| *word == name)?;
        words.get(at + 1).copied()
    };
    let cut = Cut {
        steps: after("--steps").map(|steps| steps.parse().unwrap()),
        without: after("--without")
            .map(|names| names.split(',').map(Into::into).collect())
            .unwrap_or_default(),
        ..Cut::default()
    };
    let (profile, report) = run_seed(failure.seed, &cut, bug).unwrap();
    assert_eq!(profile, failure.profile);
    assert_eq!(report.broken, Some(failure.broken));
    assert_eq!(report.last, failure.last);
}
