//! The queue against simulated quotas, in paused time.

use std::cell::Cell;

use futures::{StreamExt, stream};

use super::*;

const LATENCY: Duration = Duration::from_millis(10);

/// A server's response to a row: an error is a 429 with its `Retry-After`.
type Reply = Result<(), Option<Duration>>;

#[derive(Debug, Default, PartialEq)]
struct Totals {
    accepted: u32,
    /// Rows that got their 429, and rows that failed in the queue.
    handed_over: u32,
    not_sent: u32,
    requests: u32,
}

/// Sends rows like a sink that has 16 requests open.
async fn load(rows: u32, server: impl Fn(u32) -> Reply) -> Totals {
    let queue = OriginQueue::default();
    let usage = Usage::default();
    let requests = Cell::new(0);
    let send = async |row| {
        let mut ticket = queue.ticket();
        loop {
            ticket.admit(&usage).await.ok()?;
            requests.update(|count| count + 1);
            let reply = server(row);
            tokio::time::sleep(LATENCY).await;
            match reply {
                Ok(()) => {
                    ticket.accepted();
                    return Some(true);
                }
                Err(asked) if ticket.refused(asked) => {}
                Err(_) => return Some(false),
            }
        }
    };
    let sent = stream::iter(0..rows).map(&send).buffer_unordered(16);
    let outcomes: Vec<_> = sent.collect().await;
    let count = |wanted| outcomes.iter().filter(|found| **found == wanted).count() as u32;
    Totals {
        accepted: count(Some(true)),
        handed_over: count(Some(false)),
        not_sent: count(None),
        requests: requests.get(),
    }
}

#[tokio::test(start_paused = true)]
async fn a_quota_is_used_up_with_few_refusals() {
    const WINDOWS: u32 = 50;
    for window in [1, 10, 60].map(Duration::from_secs) {
        for (is_aligned, has_header) in [(true, true), (true, false), (false, true), (false, false)]
        {
            let start = Instant::now();
            let ends = Cell::new(start + window);
            let used = Cell::new(0);
            let totals = load(60 * WINDOWS, |_| {
                let now = Instant::now();
                while now >= ends.get() {
                    // A window either follows the previous one, or begins with its first request.
                    ends.set(if is_aligned { ends.get() } else { now } + window);
                    used.set(0);
                }
                if used.replace(used.get() + 1) < 60 {
                    return Ok(());
                }
                Err(has_header.then(|| ends.get() - now))
            })
            .await;
            let case =
                format!("{window:?}, aligned: {is_aligned}, header: {has_header}: {totals:?}");
            let share = (window * (WINDOWS - 1)).div_duration_f64(start.elapsed());
            assert_eq!(totals.accepted, 60 * WINDOWS, "{case}");
            assert!(share >= 0.9, "{case}: {share}");
            assert!(totals.requests <= 63 * WINDOWS, "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_row_that_is_always_refused_gets_its_429_and_the_others_are_sent() {
    for (asked, seconds) in [(Some(Duration::from_secs(2)), 20), (None, 320)] {
        let start = Instant::now();
        let totals = load(100, |row| if row == 40 { Err(asked) } else { Ok(()) }).await;
        assert_eq!((totals.accepted, totals.handed_over), (99, 1));
        assert!(start.elapsed() < Duration::from_secs(seconds));
    }
}

#[tokio::test(start_paused = true)]
async fn an_origin_that_refuses_everything_fails_the_whole_queue() {
    for asked in [Some(Duration::ZERO), Some(Duration::from_secs(30)), None] {
        let start = Instant::now();
        let totals = load(1000, |_| Err(asked)).await;
        assert_eq!((totals.handed_over, totals.not_sent), (2, 998));
        assert!(start.elapsed() < MAX_WAIT + 3 * MAX_STEP);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_of_hours_is_not_waited_out() {
    let start = Instant::now();
    let hours = Duration::from_secs(3 * 3600);
    let totals = load(1000, |_| Err(Some(hours))).await;
    assert_eq!((totals.requests, totals.not_sent), (16, 984));
    assert!(start.elapsed() < 2 * LATENCY);

    let queue = OriginQueue::default();
    let usage = Usage::default();
    let mut ticket = queue.ticket();
    ticket.admit(&usage).await.unwrap();
    assert!(!ticket.refused(Some(hours)));
    assert_eq!(queue.ticket().admit(&usage).await, Err(hours));
    tokio::time::advance(MAX_WAIT).await;
    assert_eq!(queue.ticket().admit(&usage).await, Ok(()));
}
