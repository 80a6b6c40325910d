//! Pauses all requests to an origin after a 429, so that the refused ones can be sent again.
//!
//! ```text
//!   open ── 429 ──> paused ── wait ends ──> one request probes ── other outcome ──> open, ramping up
//!                     ^                         │        │
//!                     └────────── 429 ──────────┘        └── 429 for too long ──> closed, refusing at once
//! ```
//!
//! Requests leave the queue in the order in which they first entered it, so the oldest refused request
//! is the probe. A probe that is refused for too long gets its 429, since the fault may lie with its record
//! alone. If the next probe is refused too, the whole queue fails, and the host retries the call later.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mz_sink_sandbox::Usage;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::rate::MAX_WAIT;

/// The first and the longest step of the backoff after a 429 without `Retry-After`.
const FIRST_STEP: Duration = Duration::from_millis(250);
const MAX_STEP: Duration = Duration::from_secs(5);

/// The longest pause that is learned from 429 responses without `Retry-After`.
const MAX_ESTIMATE: Duration = Duration::from_secs(60);

/// How many times in a row a `Retry-After` is waited out.
const MAX_FULL_WAITS: u32 = 6;

/// The queue of the requests to one origin.
#[derive(Debug, Default)]
pub(crate) struct OriginQueue {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    next_ticket: u64,
    waiting: BTreeSet<u64>,
    /// The number of pauses so far.
    epoch: u64,
    /// The requests of this epoch that are admitted and unfinished, and those that were not refused.
    in_flight: usize,
    accepted: usize,
    /// How many requests were accepted before the last run of refusals; `None` before any 429.
    last_burst: Option<usize>,
    resumes_at: Option<Instant>,
    /// Until this time, requests fail instead of waiting for `resumes_at`.
    closed_until: Option<Instant>,
    streak: Option<Streak>,
    /// How long the last streak was known to last, and when it ended.
    estimate: Option<(Duration, Instant)>,
}

/// A run of refusals without any other outcome in between.
#[derive(Debug)]
struct Streak {
    began: Instant,
    /// The first pause, if an earlier streak suggested one.
    estimate: Duration,
    /// The time from the first refusal to the latest.
    length: Duration,
    step: Duration,
    full_waits: u32,
    has_given_up: bool,
}

impl State {
    /// How many requests may be in flight. The number grows from one after a pause, and is one again when
    /// the previous burst's size is reached, so that a regular quota refuses a single request per window.
    fn concurrency(&self) -> usize {
        match self.last_burst {
            None => usize::MAX,
            Some(burst) if self.accepted < burst => (self.accepted + 1).min(burst - self.accepted),
            Some(burst) => self.accepted - burst + 1,
        }
    }

    fn remaining_pause(&self, now: Instant) -> Duration {
        self.resumes_at
            .unwrap_or(now)
            .saturating_duration_since(now)
    }

    fn accept(&mut self, now: Instant) {
        self.accepted += 1;
        if let Some(streak) = self.streak.take().filter(|streak| !streak.has_given_up) {
            // If the first probe got through, a shorter pause might have been enough.
            let estimate = streak.length.max(streak.estimate * 7 / 8);
            self.estimate = Some((estimate.min(MAX_ESTIMATE), now));
        }
    }

    /// Starts a pause, and returns whether the refused request should be sent again.
    fn pause(&mut self, now: Instant, asked: Option<Duration>) -> bool {
        if self.accepted > 0 || self.last_burst.is_none() {
            self.last_burst = Some(self.accepted);
        }
        self.epoch += 1;
        self.in_flight = 0;
        self.accepted = 0;
        let estimate = (self.estimate.take())
            .filter(|(estimate, ended)| asked.is_none() && now < *ended + *estimate * 2)
            .map_or(Duration::ZERO, |(estimate, _)| estimate);
        let streak = self
            .streak
            .get_or_insert_with(|| Streak::new(now, estimate));
        let wait = streak.next_wait(now, asked).max(estimate);
        self.resumes_at = Some(now + wait);
        if streak.length < MAX_WAIT && streak.full_waits <= MAX_FULL_WAITS {
            return true;
        }
        if std::mem::replace(&mut streak.has_given_up, true) {
            self.close(now, wait);
        }
        false
    }

    /// Fails requests for a while. A single one then asks again, in case the quota was raised.
    fn close(&mut self, now: Instant, wait: Duration) {
        self.resumes_at = Some(now + wait);
        self.closed_until = Some(now + wait.min(MAX_WAIT));
        self.streak = None;
    }
}

impl Streak {
    fn new(now: Instant, estimate: Duration) -> Self {
        Self {
            began: now,
            estimate,
            length: Duration::ZERO,
            // The end of the streak is probably just after the estimate.
            step: if estimate.is_zero() {
                FIRST_STEP
            } else {
                (estimate / 32).max(FIRST_STEP / 10)
            },
            full_waits: 0,
            has_given_up: false,
        }
    }

    fn next_wait(&mut self, now: Instant, asked: Option<Duration>) -> Duration {
        let is_first = self.full_waits == 0;
        self.length = now - self.began;
        self.full_waits += u32::from(asked.is_some());
        match asked {
            Some(asked) if is_first && !asked.is_zero() => asked,
            // A server that understates its delay gets the backoff too.
            _ => {
                let step = self.step;
                self.step = (step * 3 / 2).min(MAX_STEP);
                step.max(asked.unwrap_or_default())
            }
        }
    }
}

impl OriginQueue {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives a new request the last place in the queue.
    pub(crate) fn ticket(&self) -> Ticket<'_> {
        let mut state = self.state();
        state.next_ticket += 1;
        Ticket {
            queue: self,
            number: state.next_ticket,
            epoch: None,
        }
    }
}

/// The place of a request in the queue, which it keeps across its attempts.
pub(crate) struct Ticket<'a> {
    queue: &'a OriginQueue,
    number: u64,
    /// The epoch in which the request was admitted, until it has an outcome.
    epoch: Option<u64>,
}

impl Ticket<'_> {
    /// Waits until the request may be sent.
    ///
    /// # Errors
    /// Returns the rest of the pause if the origin is closed.
    pub(crate) async fn admit(&mut self, usage: &Usage) -> Result<(), Duration> {
        loop {
            let mut changed = pin!(self.queue.changed.notified());
            changed.as_mut().enable();
            match self.try_admit(Instant::now())? {
                None => return Ok(()),
                Some(Duration::ZERO) => changed.await,
                Some(pause) => {
                    usage.record_queue_wait(pause, true);
                    // Whether notified or timed out, the loop checks the state again.
                    let _ = tokio::time::timeout(pause, changed).await;
                }
            }
        }
    }

    /// Admits the request, or returns the rest of the pause, which is zero if other requests come first.
    fn try_admit(&mut self, now: Instant) -> Result<Option<Duration>, Duration> {
        let mut state = self.queue.state();
        match state.closed_until {
            Some(until) if now < until => return Err(state.remaining_pause(now)),
            Some(_) => (state.closed_until, state.resumes_at) = (None, None),
            None => {}
        }
        let pause = state.remaining_pause(now);
        let ahead = state.waiting.range(..self.number).count();
        if !pause.is_zero() || state.in_flight + ahead >= state.concurrency() {
            state.waiting.insert(self.number);
            return Ok(Some(pause));
        }
        state.waiting.remove(&self.number);
        state.in_flight += 1;
        self.epoch = Some(state.epoch);
        Ok(None)
    }

    /// Returns whether a pause has begun since the request was admitted, so that it must wait again.
    pub(crate) fn is_revoked(&self) -> bool {
        self.epoch != Some(self.queue.state().epoch)
    }

    /// Records any outcome other than a 429.
    pub(crate) fn accepted(self) {
        let mut state = self.queue.state();
        if self.epoch == Some(state.epoch) {
            state.accept(Instant::now());
        } else if let Some(burst) = &mut state.last_burst {
            *burst += 1;
        }
    }

    /// Records a 429 with the delay that it asks for, and returns whether to send the request again.
    pub(crate) fn refused(&mut self, asked: Option<Duration>) -> bool {
        let now = Instant::now();
        let mut state = self.queue.state();
        // Only the first of the requests that were in flight together starts a pause.
        let mut retries = self.epoch.take() != Some(state.epoch) || state.pause(now, asked);
        match asked {
            Some(asked) if asked > MAX_WAIT => {
                state.close(now, asked);
                retries = false;
            }
            Some(asked) => state.resumes_at = state.resumes_at.max(Some(now + asked)),
            None => {}
        }
        retries &= state.closed_until.is_none_or(|until| until <= now);
        if retries {
            state.waiting.insert(self.number);
        }
        self.queue.changed.notify_waiters();
        retries
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut state = self.queue.state();
        state.waiting.remove(&self.number);
        if self.epoch == Some(state.epoch) {
            state.in_flight -= 1;
        }
        self.queue.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests;
