//! A shared target's new ledger lists only the keys whose puts the target has accepted.

use super::deployment::{Deployment, PLENTY};
use super::source::Rows;
use super::target::Stop;
use super::{SHARED, put};

/// Returns a loaded sink with the keys below 20, whose target has another writer's record with key 50.
async fn loaded() -> Deployment {
    let sink = Deployment::new(SHARED);
    sink.service().rows = foreign();
    sink.service().rejects.push("taken");
    sink.commit((0..20).map(|id| put(id, "own")));
    sink.catch_up().await;
    sink
}

fn foreign() -> Rows {
    [(50, "foreign".into())].into()
}

/// Empties the view, and checks that exactly the other writer's record stays.
async fn assert_deletes_own_records(sink: &Deployment, case: &str) {
    sink.commit(sink.view().into_keys().map(|id| (id, None)));
    sink.catch_up().await;
    assert_eq!(sink.service().rows, foreign(), "{case}");
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_sends_nothing_if_no_put_was_refused() {
    let mut sink = loaded().await;
    // Neither a conflict that has ended nor a crash leaves a put refused or in doubt.
    sink.commit([put(20, "own"), put(21, "own"), put(22, "own")]);
    sink.service().conflicts = 1;
    assert!(!sink.run(2, Stop::Kill).await);
    sink.catch_up().await;
    sink.lose_local_state();
    sink.catch_up().await;
    assert_eq!(sink.service().puts_of(0), 1);
    assert_deletes_own_records(&sink, "rebuilt").await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_key_is_not_claimed_after_a_crash_at_any_request() {
    for requests in [0, 1, 2, PLENTY] {
        for restarts_first in [false, true] {
            let case = format!("killed at {requests}, restarts first: {restarts_first}");
            let mut sink = loaded().await;
            sink.commit([put(50, "taken"), put(51, "own"), put(52, "own")]);
            sink.run(requests, Stop::Kill).await;
            if restarts_first {
                // The quota leaves no request for the row that has a dead letter.
                while !sink.run(1, Stop::Quota).await {}
            }
            sink.lose_local_state();
            sink.catch_up().await;
            assert_eq!(sink.letters().last().unwrap().category, "taken", "{case}");
            assert_deletes_own_records(&sink, &case).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_rows_are_put_again_through_crashes_and_under_a_small_quota() {
    for (stop, requests) in [(Stop::Quota, 6), (Stop::Kill, 12)] {
        let mut sink = loaded().await;
        sink.commit([put(50, "taken")]);
        sink.catch_up().await;
        sink.lose_local_state();
        let mut runs = 1;
        while !sink.run(requests, stop).await {
            runs += 1;
            assert!(runs <= 8, "{stop:?}");
        }
        assert!(runs > 1, "{stop:?}");
        assert_deletes_own_records(&sink, &format!("{stop:?}")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_of_0_1_9_proves_nothing_until_the_rows_are_put_again() {
    let mut sink = loaded().await;
    sink.downgrade_checkpoint();
    sink.catch_up().await;
    assert_eq!(sink.service().puts_of(0), 1);
    for _ in 0..2 {
        sink.lose_local_state();
        sink.catch_up().await;
        assert_eq!(sink.service().puts_of(0), 2);
    }
    assert_deletes_own_records(&sink, "upgraded").await;
}

#[tokio::test(start_paused = true)]
async fn a_resync_allows_a_rebuild_again_once_no_put_is_refused() {
    for has_left in [false, true] {
        let mut sink = loaded().await;
        sink.commit([put(50, "taken")]);
        sink.catch_up().await;
        sink.commit(has_left.then_some((50, None)));
        sink.announce_resync();
        assert!(sink.run(0, Stop::Quota).await);
        sink.lose_local_state();
        sink.catch_up().await;
        assert_eq!(sink.service().puts_of(0), if has_left { 1 } else { 2 });
        assert_deletes_own_records(&sink, &format!("has left: {has_left}")).await;
    }
}
