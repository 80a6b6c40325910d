//! A successor always gets the sink, a standby leaves a working holder alone, and a replaced holder stops.

use std::pin::pin;
use std::time::Duration;

use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::session::{Outcome, SessionError};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::deployment::{Deployment, PLENTY};
use super::target::Stop;
use super::{EVENTS, EXCLUSIVE, Origin, backlog};

const MODES: [DeliveryMode; 4] = [
    DeliveryMode::Transactional,
    DeliveryMode::Convergent,
    EXCLUSIVE,
    EVENTS,
];

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn epoch(sink: &Deployment) -> u64 {
    let stored = sink.service().checkpoint.clone().unwrap();
    Checkpoint::parse(&stored, "s").unwrap().epoch
}

/// Leaves a batch that takes 500 seconds.
async fn long_batch(mode: DeliveryMode) -> Deployment {
    let sink = backlog(mode, Origin::Batch).await;
    sink.service().row_time = Some(5 * SECOND);
    sink
}

fn is_fenced(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Failed(SessionError::Fenced { .. }))
}

#[tokio::test(start_paused = true)]
async fn a_standby_leaves_a_long_write_alone() {
    for mode in MODES {
        let sink = long_batch(mode).await;
        let standby = async {
            sleep(20 * SECOND).await;
            sink.worker(PLENTY, Stop::Quota, Some(MINUTE)).await
        };
        tokio::select! {
            outcome = sink.worker(PLENTY, Stop::Quota, None) => panic!("{mode:?}: {outcome:?}"),
            outcome = standby => panic!("{mode:?}: {outcome:?}"),
            () = sleep(9 * MINUTE) => {}
        }
        assert_eq!(epoch(&sink), 2, "{mode:?}");
        assert_eq!(sink.service().received.len(), 100, "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_waits_longer_only_for_a_load_with_embeddings_that_it_cannot_see() {
    // The load takes more than four takeover timeouts, unless its worker dies.
    for (embeds, shares_renewals, lifetime, minutes, claims) in [
        (true, false, 60 * MINUTE, 5, 1),
        (true, false, 5 * SECOND, 25, 1),
        (true, false, 5 * SECOND, 35, 2),
        (true, true, 5 * SECOND, 3, 2),
        (false, false, 5 * SECOND, 3, 2),
    ] {
        let mut sink = backlog(DeliveryMode::Convergent, Origin::Snapshot).await;
        sink.settings = json!({ "transforms": Vec::from_iter(embeds.then(|| json!({}))) });
        sink.shares_renewals = shares_renewals;
        sink.service().row_time = Some(Duration::from_millis(2500));
        let worker = async {
            let running = timeout(lifetime, sink.worker(PLENTY, Stop::Quota, None));
            running.await.unwrap_err();
            std::future::pending().await
        };
        let standby = async {
            sleep(20 * SECOND).await;
            sink.worker(PLENTY, Stop::Quota, Some(MINUTE)).await
        };
        tokio::select! {
            () = worker => {}
            outcome = standby => panic!("{outcome:?}"),
            () = sleep(minutes * MINUTE) => {}
        }
        let case = format!("{embeds}, {shares_renewals}, {lifetime:?}, {minutes}");
        assert_eq!(epoch(&sink), claims, "{case}");
        if lifetime > MINUTE {
            assert_eq!(sink.service().received.len(), 100);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_leaves_a_retry_after_alone_but_not_a_dead_or_failing_holder() {
    for mode in MODES {
        for holder in ["waits", "dies", "fails", "retries"] {
            let sink = backlog(mode, Origin::Batch).await;
            sink.service().is_down = holder == "fails";
            sink.service().keeps_retrying = holder == "retries";
            let requests = if holder == "fails" { PLENTY } else { 0 };
            let lifetime = if holder == "dies" {
                MINUTE
            } else {
                60 * MINUTE
            };
            let worker = async {
                // The standby must take over whether a failing worker gives up or not.
                let _ = timeout(lifetime, sink.worker(requests, Stop::Quota, None)).await;
                std::future::pending().await
            };
            let standby = async {
                sleep(20 * SECOND).await;
                sink.worker(requests, Stop::Quota, Some(MINUTE)).await
            };
            tokio::select! {
                () = worker => {}
                _ = standby => {}
                () = sleep(5 * MINUTE) => {}
            }
            let expected = if holder == "waits" { 2 } else { 3 };
            assert_eq!(epoch(&sink), expected, "{mode:?}, {holder}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_worker_with_a_lease_stops_in_the_middle_of_its_write() {
    for mode in [EXCLUSIVE, EVENTS] {
        let sink = long_batch(mode).await;
        sink.service().row_time = Some(SECOND);
        let mut old = pin!(sink.worker(PLENTY, Stop::Quota, None));
        timeout(20 * SECOND, &mut old).await.unwrap_err();
        let outcome = tokio::select! {
            outcome = timeout(5 * SECOND, old) => outcome,
            outcome = sink.worker(PLENTY, Stop::Quota, None) => panic!("{mode:?}: {outcome:?}"),
        };
        assert!(
            outcome.as_ref().is_ok_and(is_fenced),
            "{mode:?}: {outcome:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_waits_for_a_quota_learns_that_it_was_replaced() {
    for mode in [EXCLUSIVE, EVENTS] {
        let sink = backlog(mode, Origin::Batch).await;
        let mut old = pin!(sink.worker(0, Stop::Quota, None));
        timeout(MINUTE, &mut old).await.unwrap_err();
        let outcome = tokio::select! {
            outcome = timeout(15 * SECOND, old) => outcome,
            outcome = sink.worker(0, Stop::Quota, None) => panic!("{mode:?}: {outcome:?}"),
        };
        assert!(
            outcome.as_ref().is_ok_and(is_fenced),
            "{mode:?}: {outcome:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_outlasts_the_commits_of_a_busy_worker() {
    for mode in MODES {
        let sink = backlog(mode, Origin::Replay).await;
        let tag = || mz_sink_core::ledger::tag(sink.service().checkpoint.as_ref().unwrap());
        let before = tag();
        sink.service().lost_claims = 200;
        assert!(sink.replay(PLENTY, Stop::Quota).await, "{mode:?}");
        let view = sink.view();
        assert_eq!(sink.service().rows, view, "{mode:?}");
        assert!(before.is_some() && tag() == before, "{mode:?}");
    }
}
