//! Limits the number of requests in any period of a given length, such as 60 in a minute.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use mz_sink_config::RequestQuota;
use tokio::time::Instant;

use super::HttpError;
use super::rate::{MAX_WAIT, Waiter};

/// A window remembers requests in about this many groups, which bounds its memory.
const GROUPS: u32 = 1024;

/// The sliding windows of a sink. A request needs room in all of them.
#[derive(Debug, Default)]
pub(crate) struct Quotas(Mutex<Vec<Window>>);

#[derive(Debug)]
struct Window {
    allowed: u32,
    period: Duration,
    used: u32,
    groups: VecDeque<Group>,
}

/// Requests that were sent at almost the same time. All leave the window with the last of them.
#[derive(Debug)]
struct Group {
    first: Instant,
    last: Instant,
    requests: u32,
}

impl Quotas {
    pub(crate) fn new(quotas: &[RequestQuota]) -> Self {
        Self(Mutex::new(quotas.iter().map(Window::new).collect()))
    }

    /// Waits until a request may be sent, and counts it.
    ///
    /// # Errors
    /// Returns [`HttpError::TooFast`] at once if the wait would exceed [`MAX_WAIT`].
    pub(crate) async fn take(&self, waiter: Waiter<'_>) -> Result<(), HttpError> {
        while let Some(wait) = self.try_take(Instant::now()) {
            if wait > MAX_WAIT {
                let setting = "limits.http_rate".into();
                return Err(HttpError::TooFast { setting, wait });
            }
            waiter.sleep(wait).await;
        }
        Ok(())
    }

    /// Counts a request, or returns how long it has to wait.
    fn try_take(&self, now: Instant) -> Option<Duration> {
        let mut windows = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let waits = windows.iter_mut().filter_map(|window| window.wait(now));
        let wait = waits.max();
        if wait.is_none() {
            windows.iter_mut().for_each(|window| window.count(now));
        }
        wait
    }
}

impl Window {
    fn new(quota: &RequestQuota) -> Self {
        // The server counts a request when it arrives, and some take longer to arrive than others.
        let margin = (quota.period / 100).clamp(Duration::from_millis(50), Duration::from_secs(1));
        Self {
            allowed: quota.requests.get(),
            period: quota.period + margin,
            used: 0,
            groups: VecDeque::new(),
        }
    }

    fn wait(&mut self, now: Instant) -> Option<Duration> {
        while let Some(oldest) = self.groups.front() {
            let wait = (oldest.last + self.period).saturating_duration_since(now);
            if !wait.is_zero() {
                return (self.used >= self.allowed).then_some(wait);
            }
            self.used -= oldest.requests;
            self.groups.pop_front();
        }
        None
    }

    fn count(&mut self, now: Instant) {
        self.used += 1;
        match self.groups.back_mut() {
            Some(group) if now < group.first + self.period / GROUPS => {
                group.last = group.last.max(now);
                group.requests += 1;
            }
            _ => self.groups.push_back(Group {
                first: now,
                last: now,
                requests: 1,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use mz_sink_sandbox::Usage;

    use super::*;

    fn quotas(written: &[&str]) -> Quotas {
        let quotas = written.iter().map(|quota| quota.parse().unwrap());
        Quotas::new(&quotas.collect::<Vec<_>>())
    }

    #[tokio::test(start_paused = true)]
    async fn a_whole_quota_goes_at_once_and_no_period_has_more() {
        let quotas = quotas(&["60/min"]);
        let usage = Usage::default();
        let start = Instant::now();
        let mut sent = Vec::new();
        for request in 0..600 {
            quotas.take(Waiter::new(&usage)).await.unwrap();
            sent.push(start.elapsed());
            if request > 60 {
                tokio::time::advance(Duration::from_millis(request % 7 * 20)).await;
            }
        }
        assert_eq!(sent[59], Duration::ZERO);
        assert!(
            sent.windows(61)
                .all(|sent| (sent[60] - sent[0]).as_secs() >= 60)
        );
        assert!(start.elapsed() < Duration::from_secs(10 * 60));
        assert!(usage.is_throttled());
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_wait_is_refused_at_once_and_memory_is_bounded() {
        let quotas = quotas(&["1/s", "15000/day"]);
        let usage = Usage::default();
        let start = Instant::now();
        for _ in 0..15_000 {
            quotas.take(Waiter::new(&usage)).await.unwrap();
        }
        let refused = quotas.take(Waiter::new(&usage)).await;
        let Err(HttpError::TooFast { wait, .. }) = refused else {
            panic!("{refused:?}");
        };
        assert_eq!((start.elapsed() + wait).as_secs() / 300, 24 * 12);
        assert!(quotas.0.lock().unwrap()[1].groups.len() <= GROUPS as usize);
    }
}
