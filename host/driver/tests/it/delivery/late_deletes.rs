//! A delete that is sent again after a refusal never leaves a current record removed.

use mz_sink_core::delivery::DeliveryMode;

use super::deployment::{Deployment, PLENTY};
use super::target::Stop;
use super::{EXCLUSIVE, SHARED, put};

/// Returns a loaded target that merges records, and whose view has then moved a value from key 1 to key 2.
async fn with_moved_value(mode: DeliveryMode) -> Deployment {
    let sink = Deployment::new(mode);
    sink.service().merges_by_value = true;
    sink.commit([put(1, "Ann"), put(9, "Bob")]);
    sink.catch_up().await;
    sink.commit([(1, None), put(2, "Ann"), put(3, "Eve")]);
    sink
}

fn assert_is_right(sink: &Deployment, case: &str) {
    assert_eq!(sink.view(), sink.service().rows.clone(), "{case}");
}

#[tokio::test(start_paused = true)]
async fn overtaken_puts_are_sent_again_after_a_stop_at_any_request() {
    for mode in [EXCLUSIVE, SHARED] {
        for stop in [Stop::Quota, Stop::Kill] {
            for requests in 0..7 {
                for is_resync in [false, true] {
                    let case = format!("{mode:?}, {stop:?} at {requests}, resync: {is_resync}");
                    let sink = with_moved_value(mode).await;
                    sink.service().conflicts = 1;
                    sink.run(requests, stop).await;
                    if is_resync {
                        sink.announce_resync();
                    }
                    sink.catch_up().await;
                    assert_is_right(&sink, &case);
                    assert_eq!(sink.service().puts_of(9), 1, "{case}");
                    assert_eq!(sink.manifest().overtaken, None, "{case}");
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_sink_without_a_ledger_repeats_only_the_last_put_of_each_key() {
    for stop in [Stop::Pause, Stop::Kill] {
        for requests in 0..10 {
            let mut sink = Deployment::new(EXCLUSIVE);
            sink.keeps_ledger = false;
            sink.is_netted = false;
            sink.service().merges_by_value = true;
            sink.commit([put(1, "Ann")]);
            sink.catch_up().await;
            sink.commit([(1, None), put(2, "Ann"), put(3, "brief")]);
            sink.commit([(3, None)]);
            sink.service().conflicts = 1;
            sink.run(requests, stop).await;
            sink.catch_up().await;
            assert_is_right(&sink, &format!("{stop:?} at {requests}"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_delete_that_succeeds_after_its_commit_overtakes_only_the_later_puts() {
    for mode in [EXCLUSIVE, SHARED] {
        for (is_replay, requests) in [(true, PLENTY), (true, 0), (false, PLENTY), (false, 0)] {
            let case = format!("{mode:?}, replay: {is_replay}, killed at {requests}");
            let sink = with_moved_value(mode).await;
            sink.service().rejects_deletes = true;
            sink.catch_up().await;
            sink.announce_resync();
            sink.catch_up().await;
            assert!(sink.replay(PLENTY, Stop::Quota).await);
            sink.catch_up().await;
            assert_eq!(sink.service().puts_of(2), 1, "{case}");

            sink.service().rejects_deletes = false;
            if is_replay {
                sink.replay(requests, Stop::Kill).await;
            } else {
                sink.announce_resync();
                sink.run(requests, Stop::Kill).await;
            }
            sink.catch_up().await;
            assert_is_right(&sink, &case);
            assert_eq!(sink.service().puts_of(9), 1, "{case}");
            assert_eq!(sink.manifest().overtaken, None, "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_replay_repeats_its_own_puts_after_a_stop_at_any_request() {
    for mode in [EXCLUSIVE, SHARED] {
        for stop in [Stop::Quota, Stop::Kill] {
            for requests in [1, 2, 3, PLENTY] {
                let case = format!("{mode:?}, {stop:?} at {requests}");
                let sink = with_moved_value(mode).await;
                sink.service().rejects_deletes = true;
                sink.service().rejects.push("Ann");
                sink.catch_up().await;
                sink.service().rejects_deletes = false;
                sink.service().rejects.clear();
                sink.service().conflicts = 1;
                if !sink.replay(requests, stop).await {
                    assert!(sink.replay(PLENTY, stop).await, "{case}");
                }
                if requests == PLENTY {
                    assert_eq!(sink.service().rows[&2], "Ann", "{case}");
                }
                sink.catch_up().await;
                assert_is_right(&sink, &case);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_put_is_repeated_without_a_conflict_or_for_a_conflict_of_a_put() {
    for mode in [EXCLUSIVE, SHARED] {
        let sink = with_moved_value(mode).await;
        sink.catch_up().await;
        sink.commit([put(4, "child"), put(5, "parent")]);
        sink.service().conflicts = 1;
        sink.catch_up().await;
        assert_is_right(&sink, &format!("{mode:?}"));
        assert_eq!(sink.service().received.len(), 7, "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_delete_of_a_rejected_row_repeats_no_put_of_an_unfinished_load() {
    let sink = Deployment::new(EXCLUSIVE);
    sink.service().rejects.push("bad");
    sink.commit((0..30).map(|id| put(id, if id == 0 { "bad" } else { "good" })));
    assert!(!sink.run(9, Stop::Quota).await);
    sink.commit([(0, None)]);
    sink.catch_up().await;
    assert_is_right(&sink, "loaded");
    assert_eq!(sink.service().puts_of(1), 1);
}

#[tokio::test(start_paused = true)]
async fn a_delete_that_is_always_refused_stops_the_sink_and_repeats_no_put() {
    for mode in [EXCLUSIVE, SHARED] {
        let sink = Deployment::new(mode);
        sink.commit([put(1, "root"), put(2, "child of 1")]);
        sink.catch_up().await;
        sink.commit([(1, None), put(3, "new")]);
        for _ in 0..3 {
            let error = sink.try_run(PLENTY, Stop::Quota).await.unwrap_err();
            assert!(error.contains("status-409"), "{error}");
        }
        assert_eq!(sink.service().puts_of(3), 1, "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_small_quota_repeats_each_put_once_for_all_late_deletes() {
    for mode in [EXCLUSIVE, SHARED] {
        for is_resync in [false, true] {
            let case = format!("{mode:?}, resync: {is_resync}");
            let sink = Deployment::new(mode);
            sink.commit((0..40).map(|id| put(id, "root")));
            sink.commit((0..40).map(|id| put(100 + id, &format!("child of {id}"))));
            sink.catch_up().await;
            sink.commit((0..40).flat_map(|id| [(id, None), put(100 + id, "root")]));
            // Each of the 80 rows takes two requests.
            let mut nights = 0;
            loop {
                nights += 1;
                assert!(nights <= 20, "{case}");
                if is_resync {
                    sink.announce_resync();
                }
                if sink.run(10, Stop::Quota).await {
                    break;
                }
            }
            assert_is_right(&sink, &case);
        }
    }
}
