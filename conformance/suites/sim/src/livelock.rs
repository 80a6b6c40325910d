//! Detects a task that never waits. Simulated time advances only while all tasks wait, so such a task
//! would hang its run instead of failing it.

use std::future::poll_fn;
use std::task::Poll;

use tokio::time::Instant;

/// The most polls of one task at one simulated instant.
const MAX_POLLS: u32 = 200_000;

/// Completes once the calling task has been polled too often while the clock stood still. This future
/// never wakes its task, so it must be the first branch of a biased `select!`.
pub(crate) fn livelock() -> impl Future<Output = ()> {
    let mut since = Instant::now();
    let mut polls = 0;
    poll_fn(move |_| {
        let now = Instant::now();
        (since, polls) = (now, if now == since { polls + 1 } else { 0 });
        if polls > MAX_POLLS {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_task_that_never_waits_is_reported() {
        for waits in [false, true] {
            let work = async {
                for step in 0..MAX_POLLS + 10 {
                    tokio::task::yield_now().await;
                    if waits && step == 100 {
                        tokio::time::sleep(Duration::from_millis(1)).await;
                    }
                }
            };
            tokio::select! {
                biased;
                () = livelock() => assert!(!waits),
                () = work => assert!(waits),
            }
        }
    }
}
