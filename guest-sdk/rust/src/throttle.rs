//! One backoff for all concurrent requests to a service.
//!
//! A *round* is the period between two pauses. The first failure of a round pauses every request
//! and lowers the concurrency. The other requests of that round were sent before the pause, so
//! their failures cause no further pause. Successes raise the concurrency again, and reset the
//! deadline at which the backoff gives up.

mod pacer;

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::backoff::{Backoff, Policy};
use crate::{Clock, Failure, Level, Log};
use pacer::Pacer;

/// The minimum time between two log lines about throttling.
const LOG_INTERVAL_MS: u64 = 60_000;

const ESTABLISHED_SUCCESSES: usize = 32;

/// Identifies the period between two backoff pauses in which a request started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Round(u64);

/// A backoff and concurrency limit that all requests to one service share. Call [`Self::admit`]
/// before each request, and [`Self::succeeded`] or [`Self::failed`] after it.
#[derive(Debug)]
pub struct Throttle {
    max_in_flight: usize,
    /// Whether the host can retry the write cheaply. If so, the throttle waits out only brief
    /// outages, and leaves longer ones to the host.
    is_resumable: bool,
    /// A mutex, so that a sink that shares its throttle between request loops is still `Send`.
    state: Mutex<State>,
}

/// The mutable state of a [`Throttle`]. All times are on the monotonic clock.
#[derive(Debug, Default)]
struct State {
    limit: usize,
    /// The number of successful requests since `limit` last changed.
    successes: usize,
    all_successes: usize,
    pacer: Pacer,
    round: Round,
    /// The backoff of the current outage, and the time at which the outage began. Set by a failure,
    /// and cleared by a success or when the throttle gives up.
    outage: Option<(Backoff, u64)>,
    paused_at_ms: u64,
    resume_at_ms: u64,
    slept_until_ms: u64,
    logged_at_ms: Option<u64>,
}

/// Returns whether a built-in sink's failure is due to a rate limit.
pub fn is_throttling(failure: &Failure) -> bool {
    matches!(&*failure.code, "rate-limited" | "throttled" | "http-429")
}

impl Throttle {
    /// Creates a throttle that gives up after five minutes without a success.
    pub fn new(max_in_flight: usize) -> Self {
        let max_in_flight = max_in_flight.max(1);
        Self {
            max_in_flight,
            is_resumable: false,
            state: Mutex::new(State {
                limit: max_in_flight,
                ..State::default()
            }),
        }
    }

    /// Creates a throttle for a write that the host can retry cheaply. The throttle gives up after
    /// a few retries, but keeps retrying for longer after rate-limit errors from a service that has
    /// already accepted requests.
    pub(crate) fn resumable(max_in_flight: usize) -> Self {
        Self {
            is_resumable: true,
            ..Self::new(max_in_flight)
        }
    }

    /// Resets the throttle to its initial state. Call this when the host retries a write, because
    /// the host has already waited out its own backoff.
    pub fn reset(&self) {
        std::mem::swap(
            &mut *self.state(),
            &mut *Self::new(self.max_in_flight).state(),
        );
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns how many requests may currently be in flight.
    pub fn limit(&self) -> usize {
        self.state().limit
    }

    /// Returns whether any request has succeeded.
    pub fn has_succeeded(&self) -> bool {
        self.state().all_successes > 0
    }

    /// Returns whether the service has accepted enough requests to show that it can handle several
    /// at once.
    pub(crate) fn is_established(&self) -> bool {
        self.state().all_successes >= ESTABLISHED_SUCCESSES
    }

    /// Returns whether `round` is the current round and no request has succeeded since the last
    /// failure.
    pub fn is_still_failing(&self, round: Round) -> bool {
        let state = self.state();
        state.round == round && state.outage.is_some()
    }

    /// Returns the monotonic time in milliseconds. The result is never earlier than the end of the
    /// last sleep, even if the host's clock is coarse.
    pub(crate) fn now_ms(&self, clock: &impl Clock) -> u64 {
        (clock.monotonic_ns() / 1_000_000).max(self.state().slept_until_ms)
    }

    /// Returns the remaining time of the current pause.
    pub(crate) fn remaining_ms(&self, clock: &impl Clock) -> u64 {
        let resume_at_ms = self.state().resume_at_ms;
        resume_at_ms.saturating_sub(self.now_ms(clock))
    }

    /// Sleeps until the current backoff pause, if any, has ended. Returns the current round, to be
    /// passed to [`Self::failed`] if the request fails.
    pub fn admit(&self, clock: &impl Clock) -> Round {
        let mut state = self.state();
        if state.resume_at_ms > state.slept_until_ms {
            let now_ms = (clock.monotonic_ns() / 1_000_000).max(state.slept_until_ms);
            clock.sleep_ms(state.resume_at_ms.saturating_sub(now_ms) as u32);
            state.slept_until_ms = state.resume_at_ms;
        }
        state.round
    }

    /// Schedules a delay before the next request, if the [`Pacer`] is spacing requests. Call this
    /// when a request starts, and only if the caller reads responses during the delay.
    pub(crate) fn pace(&self, clock: &impl Clock) {
        let now_ms = self.now_ms(clock);
        let mut state = self.state();
        if let Some(interval_ms) = state.pacer.interval_ms(now_ms) {
            state.resume_at_ms = state.resume_at_ms.max(now_ms + interval_ms);
        }
    }

    /// Records a request that the service has processed.
    pub fn succeeded(&self) {
        let mut state = self.state();
        state.outage = None;
        state.all_successes += 1;
        state.successes += 1;
        if state.successes >= state.limit && state.limit < self.max_in_flight {
            state.limit += 1;
            state.successes = 0;
        }
    }

    /// Lowers the concurrency by a third. Halving would leave part of the quota unused while the
    /// concurrency grows back.
    pub fn shrink(&self) {
        let mut state = self.state();
        state.limit = (state.limit * 2 / 3).max(1);
        state.successes = 0;
    }

    /// Records a temporary failure, and schedules a pause before the next request. Returns false if
    /// the caller should return the failure to the host instead of retrying.
    pub fn failed(&self, host: &(impl Clock + Log), round: Round, failure: &Failure) -> bool {
        let now_ms = self.now_ms(host);
        let is_throttled = is_throttling(failure);
        let mut state = self.state();
        let policy = match (self.is_resumable, is_throttled && state.all_successes > 0) {
            (false, _) => &Policy::LONG,
            (true, true) => &Policy::THROTTLED,
            (true, false) => &Policy::SHORT,
        };
        if !policy.can_wait(failure) {
            state.outage = None;
            return false;
        }
        if round != state.round {
            // This request started before the latest pause, so its failure starts no new pause. Its
            // `Retry-After` can still extend the latest pause. If the sink has slept since that
            // pause began, count `Retry-After` from the start of the pause.
            let has_slept = state.slept_until_ms > state.paused_at_ms;
            let received_ms = if has_slept {
                state.paused_at_ms
            } else {
                now_ms
            };
            let asked_ms = u64::from(failure.retry_after_ms.unwrap_or(0));
            state.resume_at_ms = state.resume_at_ms.max(received_ms + asked_ms);
            return true;
        }
        let (backoff, since_ms) = state.outage.get_or_insert((Backoff::new(policy), now_ms));
        backoff.set_policy(policy);
        let Some(delay_ms) = backoff.next_delay_ms(now_ms.saturating_sub(*since_ms), failure)
        else {
            state.outage = None;
            return false;
        };
        state.round.0 += 1;
        state.paused_at_ms = now_ms;
        state.resume_at_ms = state.resume_at_ms.max(now_ms + u64::from(delay_ms));
        if is_throttled {
            let successes = state.all_successes;
            state
                .pacer
                .paused(now_ms, failure.retry_after_ms, successes);
        }
        drop(state);
        // If the host can retry the write cheaply, lower the concurrency only for a rate limit from
        // a service that has accepted many requests. The delivery engine handles other failures
        // according to its `RetryMode`.
        if !self.is_resumable || (is_throttled && self.is_established()) {
            self.shrink();
        }
        self.log(host, failure, delay_ms);
        true
    }

    fn log(&self, host: &impl Log, failure: &Failure, delay_ms: u32) {
        let mut state = self.state();
        let delay = delay_ms.to_string();
        let now_ms = state.paused_at_ms;
        if is_throttling(failure) {
            if state
                .logged_at_ms
                .is_none_or(|logged_ms| now_ms >= logged_ms + LOG_INTERVAL_MS)
            {
                state.logged_at_ms = Some(now_ms);
                let cause = failure.text();
                let fields = [("cause", &*cause), ("delay_ms", &delay)];
                host.log(Level::Info, "throttled by a rate limit", &fields);
            }
        } else if self.is_resumable {
            let message = format!("{}; retrying in {delay} ms", failure.text());
            host.log(Level::Info, &message, &[]);
        } else {
            let fields = [("error", &*failure.to_string()), ("delay_ms", &delay)];
            host.log(Level::Warn, "retrying a request", &fields);
        }
    }
}
