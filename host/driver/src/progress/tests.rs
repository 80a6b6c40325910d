#![allow(clippy::unwrap_used)]
use super::*;

#[tokio::test(start_paused = true)]
async fn rows_wait_from_the_first_one_or_the_last_commit_on() {
    let progress = Progress::default();
    let unwritten = || progress.snapshot().seen.unwritten;
    let second = Duration::from_secs(1);
    progress.set(None, None, 0, 0);
    assert_eq!(unwritten(), None);
    progress.set(None, Some(5), 10, 0);
    tokio::time::advance(second).await;
    progress.set(None, Some(6), 20, 0);
    assert_eq!(unwritten(), Some(second));
    let committed = Notice::Committed {
        rows: 1,
        bytes: 10,
        frontier: 6,
    };
    progress.told(&committed);
    assert_eq!(unwritten(), Some(Duration::ZERO));
    tokio::time::advance(second).await;
    progress.set(Some(6), Some(6), 0, 0);
    let now = progress.snapshot();
    assert_eq!((now.seen.unwritten, now.since_commit), (None, Some(second)));
    assert_eq!((now.batches, now.committed), (1, 6));
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_view_is_silent_only_once_its_refresh_is_overdue() {
    let progress = Progress::default();
    let hour = Duration::from_secs(3600);
    tokio::time::advance(hour).await;
    progress.told(&Notice::AwaitingRefresh { frontier: 1 });
    assert_eq!(progress.snapshot().seen.silent, hour);
    progress.told(&Notice::AwaitingRefresh { frontier: 1 << 60 });
    assert_eq!(progress.snapshot().seen.silent, Duration::ZERO);
}

#[test]
fn a_running_sink_is_current_as_long_as_no_change_waits() {
    let progress = Progress::default();
    let after = |committed, read, is_delivered| {
        progress.set(Some(committed), Some(read), 0, 0);
        if is_delivered {
            progress.set_delivered(read);
        }
        progress.current_frontier()
    };
    assert_eq!(after(10, 20, true), 10, "not running yet");
    lock(&progress.state).committed(Instant::now());
    assert_eq!(after(10, 20, true), 20);
    assert_eq!(after(10, 15, true), 20, "a new worker reads it again");
    assert_eq!(after(10, 30, false), 20);
    assert_eq!(after(30, 40, false), 30);
    assert_eq!(after(5, 40, false), 5);
}

#[test]
fn the_committed_frontier_outlives_the_worker() {
    let progress = Progress::default();
    progress.set(Some(7), Some(9), 10, 10);
    progress.end(&Outcome::ShutDown);
    progress.begin();
    progress.set(None, None, 0, 0);
    let now = progress.snapshot();
    assert_eq!((now.committed, now.memory, now.spilled), (7, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_throttled_load_is_stuck_only_once_it_stops_advancing() {
    use mz_sink_core::batch::{Failure, SinkError};
    use mz_sink_core::session::SessionError;
    use mz_sink_health::StuckReason;

    let progress = Progress::default();
    let hour = Duration::from_secs(3600);
    let after = async |code: &str, wait| {
        let failure = Failure {
            code: code.into(),
            message: "".into(),
            retry_after_ms: None,
        };
        progress.told(&Notice::Retrying {
            error: SessionError::of_sink("write", SinkError::Retryable(failure)),
            wait,
            failures: 1,
            is_first: false,
        });
        tokio::time::advance(wait).await;
        progress.stuck(&progress.snapshot().seen)
    };
    lock(&progress.state).committed(Instant::now());
    progress.set(Some(1), Some(2), 100, 0);
    for rows in 0..3 {
        progress.set_loading(Some((rows, 10)));
        assert_eq!(after("http-429", 9 * hour).await, None);
    }
    assert_eq!(after("http-429", hour).await, Some(StuckReason::Failing));
    progress.set_loading(Some((5, 10)));
    assert_eq!(progress.stuck(&progress.snapshot().seen), None);
    assert_eq!(after("http-503", hour).await, Some(StuckReason::Failing));
}
