//! Rate limits for requests and bytes.
//!
//! A request is subject to the rate limits of its grant, its sink and its tenant, and waits if any
//! is exhausted. Responses are read as fast as the limits allow, within the request's timeout.

use std::num::NonZeroU32;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use governor::Quota;
use governor::clock::Clock;
use governor::middleware::NoOpMiddleware;
use governor::state::{InMemoryState, NotKeyed};
use tokio::time::Instant;

use super::HttpError;
use mz_sink_sandbox::Usage;

/// Large amounts are taken in parts of `1 / SHARE` of the per-second rate, so that small requests
/// are not starved.
const SHARE: u32 = 8;

/// The longest wait for a quota or after a 429. A longer one fails the call, which the host retries.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(5 * 60);

/// A request that is queued for this long makes its sink count as throttled.
const LONG_WAIT: Duration = Duration::from_secs(1);

/// Limits per second. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HttpRate {
    /// Requests.
    pub requests: Option<NonZeroU32>,
    /// Bytes in the bodies of requests.
    pub sent: Option<NonZeroU32>,
    /// Bytes in the bodies of responses, as the server sends them.
    pub received: Option<NonZeroU32>,
}

/// Enforces an [`HttpRate`]. Clones share their limits.
#[derive(Clone, Debug, Default)]
pub struct RateLimiter(Arc<RwLock<Arc<Limiters>>>);

#[derive(Debug, Default)]
struct Limiters {
    rate: HttpRate,
    requests: Option<Limiter>,
    sent: Option<Limiter>,
    received: Option<Limiter>,
}

impl RateLimiter {
    /// Creates a limiter for `rate`.
    pub fn new(rate: HttpRate) -> Self {
        let limiter = Self::default();
        limiter.set(rate);
        limiter
    }

    /// Sets the rate. If it differs from the current rate, past usage is forgotten.
    pub fn set(&self, rate: HttpRate) {
        if self.limiters().rate == rate {
            return;
        }
        let limiter = |name, rate: Option<NonZeroU32>| rate.map(|rate| Limiter::new(name, rate));
        let limiters = Arc::new(Limiters {
            rate,
            requests: limiter("requests_per_second", rate.requests),
            sent: limiter("sent_per_second", rate.sent),
            received: limiter("received_per_second", rate.received),
        });
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = limiters;
    }

    fn limiters(&self) -> Arc<Limiters> {
        self.0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

/// All rate limiters that apply to an exchange, each with the name of its setting.
pub(super) struct RateLimiters(pub(super) [(&'static str, RateLimiter); 3]);

/// How long a request may wait for a rate limiter.
#[derive(Clone, Copy)]
pub(super) struct Time {
    /// `None` while the request is queued, because its timeout has not started.
    pub(super) until: Option<Instant>,
    /// The request's whole timeout.
    pub(super) allowed: Duration,
}

/// Accounts for the waits of one request.
#[derive(Clone, Copy)]
pub(super) struct Waiter<'a> {
    usage: &'a Usage,
    since: Instant,
}

impl<'a> Waiter<'a> {
    pub(super) fn new(usage: &'a Usage) -> Self {
        let since = Instant::now();
        Self { usage, since }
    }

    pub(super) async fn sleep(self, wait: Duration) {
        let is_long = self.since.elapsed() + wait >= LONG_WAIT;
        self.usage.record_queue_wait(wait, is_long);
        tokio::time::sleep(wait).await;
    }
}

impl RateLimiters {
    /// Waits until a request with a body of `bytes` may be sent.
    ///
    /// # Errors
    /// Returns [`HttpError::NeverFits`] if the body alone would take longer than `timeout`.
    pub(super) async fn send(
        &self,
        bytes: usize,
        timeout: Duration,
        waiter: Waiter<'_>,
    ) -> Result<(), HttpError> {
        let time = Time {
            until: None,
            allowed: timeout,
        };
        for (setting, limiter) in &self.0 {
            let limiters = limiter.limiters();
            for (limiter, amount) in [(&limiters.requests, 1), (&limiters.sent, bytes)] {
                if let Some(limiter) = limiter {
                    limiter.take(setting, amount, amount, time, waiter).await?;
                }
            }
        }
        Ok(())
    }

    /// Waits until `bytes` more of a response may be read. `received` is the total including them.
    ///
    /// # Errors
    /// As [`RateLimiters::send`], and [`HttpError::TooFast`] at once if this would not be in time.
    pub(super) async fn receive(
        &self,
        bytes: usize,
        received: usize,
        time: Time,
        usage: &Usage,
    ) -> Result<(), HttpError> {
        for (setting, limiter) in &self.0 {
            if let Some(limiter) = &limiter.limiters().received {
                let waiter = Waiter::new(usage);
                limiter.take(setting, bytes, received, time, waiter).await?;
            }
        }
        Ok(())
    }
}

/// Limits one quantity, requests or bytes, to a rate per second.
#[derive(Debug)]
struct Limiter {
    /// The last part of the setting's name.
    name: &'static str,
    per_second: NonZeroU32,
    clock: Tokio,
    limiter: governor::RateLimiter<NotKeyed, InMemoryState, Tokio, NoOpMiddleware<Duration>>,
}

impl Limiter {
    fn new(name: &'static str, per_second: NonZeroU32) -> Self {
        let clock = Tokio(Instant::now());
        Self {
            limiter: governor::RateLimiter::direct_with_clock(Quota::per_second(per_second), clock),
            name,
            per_second,
            clock,
        }
    }

    /// Waits until `amount` is admitted, which is part of a body of `whole` bytes. Fails at once,
    /// with the necessary wait, if that would take longer than `time` allows.
    async fn take(
        &self,
        setting: &str,
        amount: usize,
        whole: usize,
        time: Time,
        waiter: Waiter<'_>,
    ) -> Result<(), HttpError> {
        let per_second = self.per_second.get();
        let most = (per_second / SHARE).max(1);
        let mut left = amount as u64;
        while let Some(part) = NonZeroU32::new(left.min(most.into()) as u32) {
            // A part never exceeds the burst size, so the outer result is always `Ok`.
            let Ok(Err(not_yet)) = self.limiter.check_n(part) else {
                left -= u64::from(part.get());
                continue;
            };
            let wait = not_yet.wait_time_from(self.clock.now());
            let rest = (left - u64::from(part.get())) as f64 / f64::from(per_second);
            let in_all = wait + Duration::from_secs_f64(rest);
            // The burst covers the first second's worth without a wait.
            let least = (whole as f64 / f64::from(per_second) - 1.0).max(0.0);
            // Whether the body would be admitted in time without competing requests.
            let ever_fits = least <= time.allowed.as_secs_f64();
            let is_late = |until| Instant::now() + in_all > until;
            if time.until.map_or(!ever_fits, is_late) {
                let setting = format!("{setting}.{}", self.name);
                let wait = in_all;
                return Err(if ever_fits {
                    HttpError::TooFast { setting, wait }
                } else {
                    HttpError::NeverFits { setting }
                });
            }
            waiter.sleep(wait).await;
        }
        Ok(())
    }
}

/// Tokio's clock for `governor`, as the time since the given instant.
#[derive(Clone, Copy, Debug)]
struct Tokio(Instant);

impl Clock for Tokio {
    type Instant = Duration;

    fn now(&self) -> Duration {
        self.0.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate(requests: u32, sent: u32) -> HttpRate {
        HttpRate {
            requests: NonZeroU32::new(requests),
            sent: NonZeroU32::new(sent),
            received: NonZeroU32::new(sent),
        }
    }

    fn a_minute() -> Time {
        let allowed = Duration::from_secs(60);
        Time {
            until: Some(Instant::now() + allowed),
            allowed,
        }
    }

    async fn send(limiters: &RateLimiters, bytes: usize) -> Result<(), HttpError> {
        let usage = Usage::default();
        limiters
            .send(bytes, a_minute().allowed, Waiter::new(&usage))
            .await
    }

    fn took(start: Instant, seconds: f64) {
        let took = start.elapsed().as_secs_f64();
        // Each wait is rounded up to a millisecond.
        assert!((seconds..seconds * 1.05).contains(&took), "{took}");
    }

    #[tokio::test(start_paused = true)]
    async fn requests_and_bytes_take_the_time_that_the_slowest_rate_allows() {
        let [grant, sink] = [rate(10, 0), rate(0, 1000)].map(RateLimiter::new);
        let limiters = RateLimiters([
            ("grant", grant),
            ("sink", sink),
            ("tenant", RateLimiter::default()),
        ]);
        let start = Instant::now();
        for _ in 0..30 {
            send(&limiters, 0).await.unwrap();
        }
        // The first second is free.
        took(start, 2.0);
        let start = Instant::now();
        send(&limiters, 5000).await.unwrap();
        took(start, 4.0);
        let start = Instant::now();
        let usage = Usage::default();
        let received = limiters.receive(3000, 3000, a_minute(), &usage).await;
        received.unwrap();
        took(start, 2.0);
    }

    #[tokio::test(start_paused = true)]
    async fn queued_requests_wait_beyond_their_timeout_and_count_as_throttled() {
        let rates = [rate(1, 0), rate(0, 0), rate(0, 0)];
        let limiters = RateLimiters(rates.map(|rate| ("sink", RateLimiter::new(rate))));
        let usage = Usage::default();
        let start = Instant::now();
        let sends = (0..70).map(|_| limiters.send(0, a_minute().allowed, Waiter::new(&usage)));
        futures::future::try_join_all(sends).await.unwrap();
        took(start, 69.0);
        assert!((67..=69).contains(&usage.throttled_time().as_secs()));
    }

    #[tokio::test(start_paused = true)]
    async fn who_would_wait_too_long_is_told_at_once_how_long() {
        let limiter = RateLimiter::new(rate(0, 1000));
        let limiters = RateLimiters(["a", "b", "c"].map(|name| (name, limiter.clone())));
        // The first second is used up.
        let usage = Usage::default();
        let receive = |bytes| limiters.receive(bytes, bytes, a_minute(), &usage);
        receive(1000).await.unwrap();
        let start = Instant::now();
        match receive(60_900).await {
            Err(HttpError::TooFast { setting, wait }) => {
                assert_eq!(
                    (setting.as_str(), wait.as_secs()),
                    ("a.received_per_second", 60)
                );
            }
            other => panic!("{other:?}"),
        }
        match send(&limiters, 61_100).await {
            Err(HttpError::NeverFits { setting }) => assert_eq!(setting, "a.sent_per_second"),
            other => panic!("{other:?}"),
        }
        assert_eq!(start.elapsed(), Duration::ZERO);
        limiter.set(HttpRate::default());
        send(&limiters, 100_000).await.unwrap();
    }
}
