//! Tells a stalled run from a slow target.
//!
//! The sandbox limits each call of a sink, and the author can raise those limits. A run therefore has
//! no deadline for the sum of its calls. It stalls if it makes none, or if they lead nowhere.

use std::collections::HashSet;
use std::hash::{BuildHasher, Hash};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The longest time without a call, or with only fruitless ones.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Ends a call that the sandbox does not limit.
pub(crate) const LONGEST_CALL: Duration = Duration::from_secs(3600);

/// The calls without progress that retries and restarts can explain, however long they take.
const MAX_FRUITLESS_CALLS: u32 = 50;

/// Ends a listing that invents rows. This many pages hold a million.
const MAX_STEPS: usize = 10_000;

/// The calls of all instances of the sink in one run.
#[derive(Clone)]
pub(crate) struct Activity(watch::Sender<State>);

struct State {
    running_calls: usize,
    /// The calls that have ended since `progressed_at`.
    fruitless_calls: u32,
    progressed_at: Instant,
    /// The hashes of the steps during the current wait.
    steps: HashSet<u64>,
}

/// A call of the sink, which ends when this is dropped.
pub(crate) struct RunningCall(Activity);

impl Activity {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(State {
            running_calls: 0,
            fruitless_calls: 0,
            progressed_at: Instant::now(),
            steps: HashSet::new(),
        }))
    }

    pub(crate) fn begin_call(&self) -> RunningCall {
        self.0.send_modify(|state| state.running_calls += 1);
        RunningCall(self.clone())
    }

    /// Records a step, such as a page that was read. Repeating a step is no progress.
    pub(crate) fn record_step(&self, step: impl Hash) {
        self.0.send_modify(|state| {
            let hash = state.steps.hasher().hash_one(step);
            if state.steps.len() < MAX_STEPS && state.steps.insert(hash) {
                state.fruitless_calls = 0;
                state.progressed_at = Instant::now();
            }
        });
    }

    /// Returns when the run has stalled, counted from now.
    pub(crate) async fn stalled(&self) {
        self.0.send_modify(|state| {
            state.steps.clear();
            state.fruitless_calls = 0;
            state.progressed_at = Instant::now();
        });
        let mut changes = self.0.subscribe();
        loop {
            let patience = changes.borrow_and_update().patience();
            let Some(patience) = patience else { return };
            if timeout(patience, changes.changed()).await.is_err() {
                return;
            }
        }
    }

    /// Returns the result of `work`, or `None` if the run stalls first.
    pub(crate) async fn unless_stalled<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            result = work => Some(result),
            () = self.stalled() => None,
        }
    }
}

impl State {
    /// How long to wait for the next change. `None` if the calls go round in a circle.
    fn patience(&self) -> Option<Duration> {
        if self.fruitless_calls > MAX_FRUITLESS_CALLS && self.progressed_at.elapsed() > PATIENCE {
            None
        } else if self.running_calls > 0 {
            Some(LONGEST_CALL)
        } else {
            Some(PATIENCE)
        }
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        self.0.0.send_modify(|state| {
            state.running_calls -= 1;
            state.fruitless_calls += 1;
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Whether a run stalls during 100 calls, each followed by a pause.
    async fn stalls(call: Duration, pause: Duration, step: fn(u32) -> u32) -> bool {
        let activity = Activity::new();
        let calls = async {
            for number in 0..100 {
                let running = activity.begin_call();
                sleep(call).await;
                activity.record_step(step(number));
                drop(running);
                sleep(pause).await;
            }
        };
        activity.unless_stalled(calls).await.is_none()
    }

    #[tokio::test(start_paused = true)]
    async fn only_silence_repetition_or_an_endless_call_is_a_stall() {
        let short = PATIENCE / 1000;
        let long = PATIENCE * 2;
        assert!(!stalls(long, short, |number| number).await);
        assert!(!stalls(short, short, |_| 0).await);
        assert!(stalls(long, short, |_| 0).await);
        assert!(stalls(short, long, |number| number).await);
        assert!(stalls(LONGEST_CALL * 2, short, |number| number).await);
    }
}
