//! Rows that the target refuses neither block the others nor give the sink a right to delete.

use super::deployment::{Deployment, PLENTY};
use super::source::Rows;
use super::target::{OnDuplicate, Stop};
use super::{EVENTS, EXCLUSIVE, RESUMABLE, SHARED, put};

/// Runs a sink without history for one night, and returns whether it has caught up.
async fn night(sink: &Deployment, requests: u64) -> bool {
    sink.announce_resync();
    sink.run(requests, Stop::Quota).await
}

#[tokio::test(start_paused = true)]
async fn a_key_whose_put_never_succeeded_is_not_deleted_from_a_shared_target() {
    for (stop, nights) in [(Stop::Quota, 1), (Stop::Quota, 5), (Stop::Kill, 3)] {
        let sink = Deployment::new(SHARED);
        let foreign = Rows::from_iter((0..60).map(|id| (id, "foreign".into())));
        sink.service().rows = foreign.clone();
        sink.service().rejects.push("bad");
        sink.commit((0..60).map(|id| put(id, "bad")));
        for _ in 0..nights {
            assert!(!sink.run(10, stop).await);
        }
        sink.commit((0..60).map(|id| (id, None)));
        sink.catch_up().await;
        assert_eq!(sink.service().rows, foreign, "{stop:?}, {nights}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_possible_leftover_gets_one_dead_letter() {
    let sink = Deployment::new(SHARED);
    sink.catch_up().await;
    sink.commit([put(1, "one")]);
    assert!(!sink.run(0, Stop::Kill).await);
    sink.commit([(1, None)]);
    for _ in 0..2 {
        assert!(night(&sink, PLENTY).await);
        sink.catch_up().await;
        assert!(sink.replay(PLENTY, Stop::Quota).await);
        let categories = Vec::from_iter(sink.letters().into_iter().map(|letter| letter.category));
        assert_eq!(categories, ["possible-leftover"]);
    }
    assert_eq!(sink.service().rows, [(1, "one".into())].into());
}

#[tokio::test(start_paused = true)]
async fn a_chain_of_conflicts_takes_one_more_round() {
    for mode in [EXCLUSIVE, SHARED] {
        for on_duplicate in [OnDuplicate::Stop, OnDuplicate::Retry, OnDuplicate::Conflict] {
            let sink = Deployment::new(mode);
            sink.service().has_unique_values = true;
            sink.service().on_duplicate = on_duplicate;
            sink.commit((0..50).map(|id| put(id, &format!("rank {id}"))));
            sink.catch_up().await;
            sink.commit((0..50).map(|id| put(id, &format!("rank {}", id + 1))));
            let before = sink.service().traffic.requests;
            sink.catch_up().await;
            let view = sink.view();
            let service = sink.service();
            assert_eq!(service.rows, view, "{mode:?}, {on_duplicate:?}");
            assert!(service.traffic.requests - before <= 200, "{on_duplicate:?}");
            assert!(sink.letters().is_empty());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_parent_is_deleted_after_its_child_has_moved_under_any_quota() {
    for (mode, requests) in [(EXCLUSIVE, PLENTY), (EXCLUSIVE, 1), (SHARED, 1)] {
        let sink = Deployment::new(mode);
        sink.commit([put(1, "root"), put(2, "child of 1")]);
        sink.catch_up().await;
        sink.commit([(1, None), put(2, "root")]);
        let mut nights = 1;
        while !night(&sink, requests).await {
            nights += 1;
            assert!(nights <= 4, "{mode:?}, {requests}");
        }
        assert_eq!(sink.service().rows, [(2, "root".into())].into());
    }
}

#[tokio::test(start_paused = true)]
async fn a_lasting_conflict_stops_the_sink_after_the_other_rows() {
    let sink = Deployment::new(EXCLUSIVE);
    sink.service().has_unique_values = true;
    sink.commit([put(0, "Ann"), put(1, "Ann"), put(2, "Bob")]);
    let error = sink.try_run(PLENTY, Stop::Quota).await.unwrap_err();
    assert!(error.contains("http-409"), "{error}");
    assert!(!sink.has_caught_up() && sink.letters().is_empty());
    assert_eq!(Vec::from_iter(sink.service().rows.keys().copied()), [0, 2]);
}

#[tokio::test(start_paused = true)]
async fn the_joint_try_of_lasting_conflicts_gives_no_right_to_delete() {
    let sink = Deployment::new(SHARED);
    sink.catch_up().await;
    let foreign =
        Rows::from([(0, "Ann"), (1, "Bob"), (2, "Eve")].map(|(id, name)| (id, name.into())));
    sink.service().rows = foreign.clone();
    sink.service().has_unique_values = true;
    sink.commit([put(1, "Ann"), put(2, "Ann")]);
    let error = sink.try_run(PLENTY, Stop::Quota).await.unwrap_err();
    assert!(error.contains("http-409"), "{error}");
    sink.commit([(1, None), (2, None)]);
    sink.catch_up().await;
    let categories = Vec::from_iter(sink.letters().into_iter().map(|letter| letter.category));
    assert_eq!(categories, ["possible-leftover"; 2]);
    assert_eq!(sink.service().rows, foreign);
}

#[tokio::test(start_paused = true)]
async fn a_queued_change_never_overwrites_a_later_one() {
    let mut sink = Deployment::new(EXCLUSIVE);
    sink.is_netted = false;
    sink.catch_up().await;
    sink.commit([put(1, "old")]);
    sink.commit([put(1, "new")]);
    sink.service().conflicts = 1;
    sink.catch_up().await;
    assert_eq!(sink.service().rows, [(1, "new".into())].into());
}

#[tokio::test(start_paused = true)]
async fn old_rejections_delay_neither_a_commit_nor_a_new_row() {
    for mode in RESUMABLE {
        let sink = Deployment::new(mode);
        sink.service().rejects.push("bad");
        sink.commit((0..200).map(|id| put(id, if id % 2 == 0 { "bad" } else { "good" })));
        let mut nights = 1;
        while !sink.run(60, Stop::Quota).await {
            sink.commit((0..10).map(|id| put(2 * id + 1, &format!("night {nights}"))));
            nights += 1;
            assert!(nights <= 5, "{mode:?}");
        }
        sink.commit([put(500, "new")]);
        assert!(night(&sink, 25).await, "{mode:?}");
        assert_eq!(sink.service().rows[&500], "new");
        assert_eq!(sink.letters().len(), 100, "{mode:?}");

        // Leftover requests go to the old rejections in turn, but an event waits for its replay.
        sink.service().rejects.clear();
        for _ in 0..6 {
            assert!(night(&sink, 25).await, "{mode:?}");
        }
        let expected = if mode == EVENTS { 101 } else { 201 };
        assert_eq!(sink.service().rows.len(), expected, "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_delete_of_a_key_whose_put_had_a_conflict_precedes_its_new_spelling() {
    let sink = Deployment::new(EXCLUSIVE);
    sink.service().folds_keys = true;
    sink.service().has_unique_values = true;
    sink.commit([put(0, "Ann"), put(2, "Ann")]);
    sink.try_run(PLENTY, Stop::Quota).await.unwrap_err();
    sink.commit([(2, None), put(3, "Bob")]);
    sink.catch_up().await;
    assert_eq!(sink.view(), sink.service().rows.clone());
}

#[tokio::test(start_paused = true)]
async fn a_put_in_doubt_stays_so_if_another_row_of_its_key_is_rejected() {
    let sink = Deployment::new(SHARED);
    sink.service().rejects.push("bad");
    sink.catch_up().await;
    sink.commit([put(1, "one")]);
    assert!(!sink.run(0, Stop::Kill).await);
    for change in [put(1, "bad"), (1, None)] {
        sink.commit([change]);
        sink.catch_up().await;
    }
    assert_eq!(sink.letters().pop().unwrap().category, "possible-leftover");
}

#[tokio::test(start_paused = true)]
async fn a_replay_does_not_delete_the_record_of_a_corrected_key() {
    let sink = Deployment::new(EXCLUSIVE);
    sink.service().folds_keys = true;
    sink.service().rejects.push("bad");
    sink.commit([put(2, "bad")]);
    sink.catch_up().await;
    sink.commit([(2, None), put(3, "good")]);
    sink.catch_up().await;
    assert!(sink.replay(PLENTY, Stop::Quota).await);
    assert_eq!(sink.service().rows, [(2, "good".into())].into());
    assert!(sink.letters().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_sink_without_clear_finishes_its_load_with_a_new_component() {
    let mut sink = Deployment::new(EXCLUSIVE);
    sink.service().lacks_clear = true;
    sink.commit((0..100).map(|id| put(id, "good")));
    assert!(!sink.run(30, Stop::Quota).await);
    sink.commit([(0, None)]);
    sink.component = "sha256:01";
    assert!(!sink.run(30, Stop::Kill).await);
    sink.catch_up().await;
    assert_eq!(sink.view(), sink.service().rows.clone());
}

#[tokio::test(start_paused = true)]
async fn a_piece_knows_the_rejections_of_its_batch() {
    let sink = Deployment::new(EXCLUSIVE);
    sink.service().rejects.push("bad");
    sink.commit((0..200).map(|id| put(id, "bad")));
    sink.catch_up().await;
    assert!(sink.service().rejections > 150);
    sink.commit([put(0, "bad again")]);
    sink.catch_up().await;
    assert_eq!(sink.service().rejections, 0);
}
