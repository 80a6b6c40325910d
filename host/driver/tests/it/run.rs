//! Tests the run loop in paused time.

use mz_sink_core::batch::SinkError;
use mz_sink_core::session::{Outcome, SessionError};

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn a_snapshot_and_changes_arrive_and_a_shutdown_is_clean() {
    let world = World::new();
    let outcome = world
        .run(vec![vec![snapshot(), changes(), Step::Quiet]], &[], 1 << 20)
        .await;
    assert_eq!(outcome, Outcome::ShutDown);
    assert_eq!(world.rows(), pairs(&[(2, "two"), (3, "three")]));
    assert_eq!(world.frontier(), "200");
}

#[tokio::test(start_paused = true)]
async fn a_lost_connection_resumes_after_what_was_handed_over_without_the_snapshot() {
    let world = World::new();
    let unclosed = Step::Rows(vec![upsert(150, 9, "not closed")]);
    let resumed = Step::Rows(vec![
        progress(100),
        upsert(150, 3, "three"),
        delete(160, 1),
        progress(200),
    ]);
    let outcome = world
        .run(
            vec![
                vec![snapshot(), unclosed, Step::Lost],
                vec![resumed, Step::Quiet],
            ],
            &[],
            1 << 20,
        )
        .await;
    assert_eq!(outcome, Outcome::ShutDown);
    assert_eq!(world.rows(), pairs(&[(2, "two"), (3, "three")]));
    let subscribes = world.subscribes();
    assert!(!subscribes[0].contains("SNAPSHOT"), "{subscribes:?}");
    assert!(
        subscribes[1].ends_with("SNAPSHOT = false) AS OF 100"),
        "{subscribes:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn retryable_failures_traps_and_lost_responses_do_not_change_the_result() {
    for fault in [Fault::Retryable, Fault::Trap, Fault::ResponseLost] {
        let world = World::new();
        let outcome = world
            .run(
                vec![vec![snapshot(), changes(), Step::Quiet]],
                &[fault, fault],
                1 << 20,
            )
            .await;
        assert_eq!(outcome, Outcome::ShutDown);
        assert_eq!(world.rows(), pairs(&[(2, "two"), (3, "three")]));
        // Despite the faults, exactly three writes were applied: the claim, the snapshot and the
        // changes.
        assert_eq!(world.held.lock().unwrap().writes, 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_permanent_failure_stops_at_once_with_the_sinks_own_words() {
    let world = World::new();
    let outcome = world
        .run(
            vec![vec![snapshot(), Step::Quiet]],
            &[Fault::Permanent],
            1 << 20,
        )
        .await;
    assert_eq!(
        outcome,
        Outcome::Failed(SessionError::of_sink(
            "write",
            SinkError::Permanent(failure("never"))
        ))
    );
    assert!(world.rows().is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_ended_stream_is_committed_whole_and_finishes() {
    let world = World::new();
    let script = vec![
        Step::Rows(vec![progress(100), upsert(100, 1, "one")]),
        Step::EndOfFetch,
        Step::EndOfFetch,
        Step::EndOfFetch,
    ];
    assert_eq!(
        world.run(vec![script], &[], 1 << 20).await,
        Outcome::Finished
    );
    assert_eq!(world.rows(), pairs(&[(1, "one")]));
    assert_eq!(world.frontier(), u64::MAX.to_string());
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_larger_than_memory_goes_through_the_spill_file_in_pieces() {
    let world = World::new();
    let text = "x".repeat(1000);
    let mut script = vec![Step::Rows(vec![progress(100)])];
    for block in 0..40 {
        let rows = (0..500)
            .map(|n| upsert(100, block * 500 + n, &text))
            .collect();
        script.push(Step::Rows(rows));
    }
    script.extend([Step::Rows(vec![progress(101)]), Step::Quiet]);
    let outcome = world.run(vec![script], &[Fault::Retryable], 4 << 20).await;
    assert_eq!(outcome, Outcome::ShutDown);
    assert_eq!(world.rows().len(), 20_000);
    assert!(world.held.lock().unwrap().largest_pull <= 80 << 10);
    let end = world.progress.snapshot();
    assert_eq!((end.rows_committed, end.spilled), (20_000, 0));
}

#[tokio::test(start_paused = true)]
async fn a_data_row_below_the_frontier_stops_with_nothing_of_it_committed() {
    let world = World::new();
    let broken = Step::Rows(vec![upsert(50, 4, "too late")]);
    let outcome = world
        .run(vec![vec![snapshot(), broken, Step::Quiet]], &[], 1 << 20)
        .await;
    match outcome {
        Outcome::Failed(SessionError::Stream { .. }) => {}
        other => panic!("{other:?}"),
    }
    assert!(!world.rows().iter().any(|(id, _)| *id == 4));
}
