//! Rows reach a sink by the same rules in every mode and from every origin, and an interruption changes
//! nothing but progress.

mod deployment;
mod interruptions;
mod late_deletes;
mod rebuilds;
mod refusals;
mod source;
mod takeover;
mod target;

use mz_sink_core::delivery::DeliveryMode;
use serde_json::json;

use deployment::{Deployment, PLENTY};
use source::Change;
use target::{Stop, WAITS};

const EXCLUSIVE: DeliveryMode = DeliveryMode::Leased {
    shares_target: false,
};
const SHARED: DeliveryMode = DeliveryMode::Leased {
    shares_target: true,
};
const EVENTS: DeliveryMode = DeliveryMode::Events {
    tracks_progress: false,
};

/// The modes that keep their progress within a batch.
const RESUMABLE: [DeliveryMode; 3] = [EXCLUSIVE, SHARED, EVENTS];

fn put(id: u64, value: &str) -> Change {
    (id, Some(value.into()))
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Origin {
    Snapshot,
    Batch,
    Resync,
    Replay,
    Repair,
}

/// Leaves 100 rows for `origin` to deliver, of which every tenth has the value `bad`.
async fn backlog(mode: DeliveryMode, origin: Origin) -> Deployment {
    let sink = Deployment::new(mode);
    if origin != Origin::Snapshot {
        sink.catch_up().await;
    }
    sink.commit((0..100).map(|id| put(id, if id % 10 == 0 { "bad" } else { "good" })));
    match origin {
        Origin::Snapshot | Origin::Batch => {}
        Origin::Resync => sink.announce_resync(),
        Origin::Replay | Origin::Repair => {
            sink.service().rejects = Vec::from_iter((origin == Origin::Replay).then_some(""));
            sink.catch_up().await;
        }
    }
    let mut service = sink.service();
    (
        service.rows,
        service.received,
        service.rejects,
        service.clears,
    ) = Default::default();
    drop(service);
    sink
}

#[tokio::test(start_paused = true)]
async fn every_mode_delivers_every_origin_through_a_quota_a_kill_and_rejections() {
    use Origin::*;
    let whole = [DeliveryMode::Transactional, DeliveryMode::Convergent];
    for mode in RESUMABLE.into_iter().chain(whole) {
        for origin in [Snapshot, Batch, Resync, Replay, Repair] {
            for (stop, rejects) in [
                (Stop::Quota, false),
                (Stop::Kill, false),
                (Stop::Quota, true),
            ] {
                let case = format!("{mode:?}, {origin:?}, {stop:?}, rejects: {rejects}");
                let sink = backlog(mode, origin).await;
                sink.service().rejects.extend(rejects.then_some("bad"));
                let mut runs = 0;
                loop {
                    runs += 1;
                    let requests = match stop {
                        _ if runs == 1 && whole.contains(&mode) => 0,
                        Stop::Kill if runs > 1 => PLENTY,
                        _ => 40,
                    };
                    let is_done = match origin {
                        Replay => sink.replay(requests, stop).await,
                        Repair => sink.repair(requests, stop).await,
                        _ => sink.run(requests, stop).await,
                    };
                    if is_done {
                        break;
                    }
                    assert!(runs < 4, "{case}: the rows never arrive");
                }
                assert!(runs > 1, "{case}: nothing was interrupted");

                let mut expected = sink.view();
                expected.retain(|_, value| !(rejects && value == "bad"));
                let service = sink.service();
                assert_eq!(service.rows, expected, "{case}");
                let letters = std::collections::BTreeSet::from_iter(
                    sink.letters().into_iter().map(|letter| letter.key),
                );
                assert_eq!(letters.len(), 100 - expected.len(), "{case}");
                let repeats = match (mode, origin, stop) {
                    (DeliveryMode::Convergent, _, Stop::Kill) => 100,
                    // A replay removes its dead letters when it ends.
                    (EVENTS, Replay, Stop::Kill) => 41,
                    (DeliveryMode::Transactional, Replay, Stop::Kill) => 41,
                    _ => 8 * (runs - 1),
                };
                assert!(service.received.len() <= expected.len() + repeats, "{case}");
                if mode.is_leased() {
                    let clears = usize::from(mode == EXCLUSIVE && origin == Snapshot);
                    assert_eq!(service.clears, clears, "{case}");
                }
                let flags = (origin == Snapshot && !mode.is_leased(), origin == Resync);
                let mut received = service.received.iter();
                assert!(
                    received.all(|row| (row.is_snapshot, row.is_resync) == flags),
                    "{case}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_delete_precedes_the_put_that_needs_its_value_or_its_record() {
    for (mode, is_netted) in [(EXCLUSIVE, true), (EXCLUSIVE, false), (SHARED, true)] {
        for (folds_keys, is_resync) in [(false, false), (true, false), (false, true), (true, true)]
        {
            let mut sink = Deployment::new(mode);
            sink.is_netted = is_netted;
            sink.service().has_unique_values = true;
            sink.service().folds_keys = folds_keys;
            sink.commit([put(3, "Ann")]);
            sink.catch_up().await;
            sink.commit([put(2, "Ann"), (3, None)]);
            if is_resync {
                sink.announce_resync();
            }
            sink.catch_up().await;
            assert_eq!(sink.service().rows, [(2, "Ann".into())].into());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_lets_no_row_overtake_the_one_that_failed() {
    for origin in [Origin::Snapshot, Origin::Batch] {
        let sink = backlog(EXCLUSIVE, origin).await;
        sink.service().is_down = true;
        sink.try_run(PLENTY, Stop::Quota).await.unwrap_err();
        sink.service().is_down = false;
        sink.catch_up().await;
        assert_eq!(sink.service().received[0].change.0, 0, "{origin:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_0_1_7_left_unfinished_repeats_its_puts_once() {
    let sink = backlog(EXCLUSIVE, Origin::Batch).await;
    assert!(!sink.run(25, Stop::Quota).await);
    sink.downgrade_ledger().await;
    assert!(!sink.run(25, Stop::Quota).await);
    sink.catch_up().await;
    assert_eq!(sink.service().received.len(), 125);
}

#[tokio::test(start_paused = true)]
async fn a_replay_that_a_quota_refuses_gives_no_right_to_delete() {
    let sink = backlog(SHARED, Origin::Replay).await;
    let foreign = source::Rows::from_iter((0..100).map(|id| (id, "foreign".into())));
    sink.service().rows = foreign.clone();
    assert!(!sink.replay(0, Stop::Quota).await);
    assert_eq!(sink.letters().len(), 100);
    sink.commit((0..100).map(|id| (id, None)));
    sink.catch_up().await;
    assert_eq!(sink.service().rows, foreign);
}

#[tokio::test(start_paused = true)]
async fn a_load_starts_again_if_its_settings_or_a_leased_component_change() {
    for mode in RESUMABLE {
        for (component, settings, is_from_0_1_7, restarts) in [
            ("sha256:00", json!({}), false, false),
            ("sha256:01", json!({}), false, mode != EVENTS),
            ("sha256:00", json!({ "uppercase": true }), false, true),
            // An upgrade replaces the built-in components.
            ("sha256:01", json!({}), true, false),
        ] {
            let mut sink = backlog(mode, Origin::Snapshot).await;
            assert!(!sink.run(25, Stop::Quota).await);
            if is_from_0_1_7 {
                sink.downgrade_ledger().await;
            }
            sink.component = component;
            sink.settings = settings;
            sink.catch_up().await;
            let received = sink.service().received.len();
            assert_eq!(received, if restarts { 125 } else { 100 }, "{mode:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rows_that_change_or_wait_leave_the_others_their_turn() {
    for mode in RESUMABLE {
        for origin in [Origin::Snapshot, Origin::Batch, Origin::Resync] {
            for (waits, changes) in [(false, true), (true, false), (true, true)] {
                let case = format!("{mode:?}, {origin:?}, waits: {waits}, changes: {changes}");
                let sink = Deployment::new(mode);
                sink.service().rejects.push(WAITS);
                if origin != Origin::Snapshot {
                    sink.catch_up().await;
                }
                let value = |night| format!("{}{night}", if waits { WAITS } else { "" });
                sink.commit(
                    (0..200).map(|id| (id, Some(if id % 2 == 0 { value(0) } else { "v".into() }))),
                );
                if origin == Origin::Resync {
                    sink.announce_resync();
                }
                let mut has_caught_up = false;
                for night in 1..=4 {
                    has_caught_up = sink.run(60, Stop::Quota).await;
                    let changed = if changes { 200 } else { 0 };
                    sink.commit((0..changed).step_by(2).map(|id| (id, Some(value(night)))));
                }
                assert_eq!(has_caught_up, !changes, "{case}");
                let arrived = sink.service().rows.len() + if waits { 100 } else { 0 };
                assert_eq!(arrived, 200, "{case}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_key_has_one_dead_letter_and_counts_once() {
    let mut sink = Deployment::new(EXCLUSIVE);
    sink.is_netted = false;
    sink.service().rejects.push(WAITS);
    sink.catch_up().await;
    for change in 0..3 {
        sink.commit((0..20).map(|id| put(id, &format!("{WAITS}{change}"))));
    }
    sink.catch_up().await;
    let letters = sink.letters();
    assert_eq!(sink.service().traffic.requests, 60);
    assert_eq!(
        (letters.len(), sink.progress.snapshot().dead_letters),
        (20, 20)
    );
    assert!(letters.iter().all(|letter| letter.line.contains("record2")));
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_takes_many_runs_is_recorded_once() {
    for mode in RESUMABLE {
        for origin in [Origin::Snapshot, Origin::Batch, Origin::Resync] {
            let sink = backlog(mode, origin).await;
            for _ in 0..8 {
                assert!(!sink.run(9, Stop::Quota).await);
                let entries: u64 = sink.manifest().runs().map(|run| run.entries).sum();
                assert!(entries <= 200, "{mode:?}, {origin:?}: {entries}");
            }
            sink.catch_up().await;
            assert_eq!(sink.service().received.len(), 100, "{mode:?}, {origin:?}");
        }
    }
}
