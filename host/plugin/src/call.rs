//! Runs a call of a guest, and limits it with three clocks.
//!
//! | clock | runs while | limit |
//! | --- | --- | --- |
//! | CPU | a thread works for the call, in the guest's code or in the host's | `limits.cpu_timeout` |
//! | idle | the guest makes no progress with its rows | `limits.idle_timeout` |
//! | call | the call lasts | `limits.call_timeout` |
//!
//! The idle and call clocks are paused while a request waits in the host's queue.
//!
//! Progress in a snapshot also restarts the CPU and call clocks, unless their limits were lowered.
//!
//! The clocks are checked whenever the guest yields, which is every [`TICK`](crate::TICK) while it
//! computes, and also while it waits. Under `serve`, a sink also acquires a CPU permit each time it
//! resumes, so that tenants get equal shares.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::task::{Poll, ready};
use std::time::Duration;

use tokio::time::Instant;

use crate::limits::{Exceeded, Limit, Limits, Usage};
use mz_sink_scheduler::Share;

/// The clocks of the running call. They are shared by the guest's state, which records progress,
/// and by the code that waits for the call.
#[derive(Debug)]
pub(crate) struct Clocks {
    limits: [(Limit, Duration); 3],
    usage: Arc<Usage>,
    /// The reference point of the timestamps below, which are in nanoseconds.
    start: Instant,
    /// When the call began and when it last made progress, by [`Self::unqueued`].
    began: AtomicU64,
    progress: AtomicU64,
    /// The value of `Usage::waited` when the call last made progress.
    waited: AtomicU64,
    /// The time that requests of earlier instances were queued.
    queued_before: Duration,
    /// When the current poll of the call began; 0 between polls.
    taken_up: AtomicU64,
    /// The call's CPU time in nanoseconds, excluding the current poll.
    cpu: AtomicU64,
    /// Whether the guest is waiting for the source, which is not idleness.
    is_starved: AtomicBool,
    /// The tenant's share of the CPU permits; `None` if the sink runs without a permit.
    processor: Option<Share>,
}

impl Clocks {
    pub(crate) fn new(limits: &Limits, usage: Arc<Usage>, processor: Option<Share>) -> Self {
        Self {
            limits: [
                (Limit::Cpu, limits.cpu_timeout),
                (Limit::Idle, limits.idle_timeout),
                (Limit::Call, limits.call_timeout),
            ],
            queued_before: usage.queued.elapsed(),
            usage,
            start: Instant::now(),
            began: AtomicU64::new(0),
            progress: AtomicU64::new(0),
            waited: AtomicU64::new(0),
            taken_up: AtomicU64::new(0),
            cpu: AtomicU64::new(0),
            is_starved: AtomicBool::new(false),
            processor,
        }
    }

    /// Returns the nanoseconds since `start`, but at least 1, because 0 means "not set".
    fn now(&self) -> u64 {
        (self.start.elapsed().as_nanos() as u64).max(1)
    }

    /// Like [`Self::now`], but excludes the time during which a request was queued.
    fn unqueued(&self) -> u64 {
        let queued = self
            .usage
            .queued
            .elapsed()
            .saturating_sub(self.queued_before);
        self.now().saturating_sub(queued.as_nanos() as u64).max(1)
    }

    /// Returns the guest's monotonic clock: nanoseconds since an arbitrary point.
    pub(crate) fn monotonic(&self) -> u64 {
        self.now()
    }

    /// Records that the guest has made progress with its rows, which restarts the idle clock.
    pub(crate) fn progress(&self) {
        self.progress.store(self.unqueued(), Relaxed);
        self.waited.store(self.usage.waited(), Relaxed);
    }

    /// Starts the idle clock of this call only after `delay`.
    pub(crate) fn delay_idle(&self, delay: Duration) {
        self.progress.fetch_add(delay.as_nanos() as u64, Relaxed);
    }

    /// Restarts the CPU and call clocks when a snapshot advances, because a snapshot can have any
    /// size. A limit that the operator has lowered still applies to the whole call.
    pub(crate) fn renew(&self) {
        let [(_, cpu), _, (_, call)] = self.limits;
        let default = Limits::default();
        if cpu >= default.cpu_timeout {
            self.cpu.store(0, Relaxed);
        }
        if call >= default.call_timeout {
            self.began.store(self.unqueued(), Relaxed);
        }
    }

    /// Stops the idle clock while the guest waits for the source, and restarts it afterwards.
    pub(crate) fn set_starved(&self, is_starved: bool) {
        if self.is_starved.swap(is_starved, Relaxed) {
            self.progress();
        }
    }

    /// Whether the guest has made progress since the last call of this function.
    #[cfg(test)]
    pub(crate) fn has_progressed(&self) -> bool {
        self.progress.swap(0, Relaxed) != 0
    }

    /// Returns the elapsed time on the CPU, idle and call clocks, in that order.
    fn times(&self) -> [Duration; 3] {
        let now = self.now();
        let working = match self.taken_up.load(Relaxed) {
            0 => 0,
            since => now.saturating_sub(since),
        };
        let unqueued = self.unqueued();
        let since = |then: &AtomicU64| unqueued.saturating_sub(then.load(Relaxed));
        // Backoff after a 429 is not idle time, but at most one `idle_timeout` of it is excused, so
        // that a sink cannot back off forever.
        let [_, (_, idle), _] = self.limits;
        let waited = self.usage.waited() - self.waited.load(Relaxed);
        let waited = waited.min(idle.as_nanos() as u64);
        [
            self.cpu.load(Relaxed) + working,
            if self.is_starved.load(Relaxed) {
                0
            } else {
                since(&self.progress).saturating_sub(waited)
            },
            since(&self.began),
        ]
        .map(Duration::from_nanos)
    }

    /// Returns an error if any clock has exceeded its limit.
    pub(crate) fn check(&self) -> Result<(), Exceeded> {
        for ((limit, allowed), time) in self.limits.into_iter().zip(self.times()) {
            let time = time.as_millis() as u64;
            let allowed = allowed.as_millis() as u64;
            self.usage.check(limit, time, allowed)?;
        }
        Ok(())
    }

    /// Returns how long the call may wait before the clocks must be checked again. Ignores the CPU
    /// clock, which does not run while the call waits.
    fn left(&self) -> Duration {
        let left = self.limits.into_iter().zip(self.times()).skip(1);
        left.map(|((_, allowed), time)| allowed.saturating_sub(time))
            .min()
            .unwrap_or_default()
            // `check` counts whole milliseconds.
            .saturating_add(Duration::from_millis(1))
    }

    /// Starts the clocks and waits for the call. If a clock runs out, the call is dropped, and its
    /// instance cannot be used any more.
    pub(crate) async fn run<T>(
        &self,
        call: impl Future<Output = wasmtime::Result<T>>,
    ) -> wasmtime::Result<T> {
        self.began.store(self.unqueued(), Relaxed);
        self.progress();
        self.cpu.store(0, Relaxed);
        let mut call = pin!(call);
        let mut alarm = pin!(tokio::time::sleep(self.left()));
        let mut waits = None;
        std::future::poll_fn(|context| {
            while let Some(pause) = self.usage.pause() {
                // Leave the queue, because a permit that is granted meanwhile would block other sinks.
                waits = None;
                alarm.set(tokio::time::sleep(pause));
                ready!(alarm.as_mut().poll(context));
            }
            let turn = match &self.processor {
                Some(share) => {
                    let wait = waits.get_or_insert_with(|| share.wait(1));
                    let turn = ready!(Pin::new(wait).poll(context));
                    waits = None;
                    Some(turn)
                }
                None => None,
            };
            let taken_up = self.now();
            self.taken_up.store(taken_up, Relaxed);
            let polled = call.as_mut().poll(context);
            self.taken_up.store(0, Relaxed);
            let worked = self.now() - taken_up;
            self.cpu.fetch_add(worked, Relaxed);
            self.usage.has_computed(worked);
            if let Some(turn) = turn {
                turn.charge(worked);
            }
            if polled.is_ready() {
                return polled;
            }
            // Progress may have moved the deadline since the timer was set. If so, set it again.
            while alarm.as_mut().poll(context).is_ready() {
                if let Err(exceeded) = self.check() {
                    return Poll::Ready(Err(exceeded.into()));
                }
                alarm.set(tokio::time::sleep(self.left()));
            }
            Poll::Pending
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use mz_sink_scheduler::{FairSemaphore, Quota};

    use super::*;

    fn clocks(cpu: u64, idle: u64, call: u64) -> Clocks {
        let limits = Limits {
            cpu_timeout: Duration::from_millis(cpu),
            idle_timeout: Duration::from_millis(idle),
            call_timeout: Duration::from_millis(call),
            ..Limits::default()
        };
        Clocks::new(&limits, Arc::default(), None)
    }

    fn met(result: wasmtime::Result<()>) -> Option<Limit> {
        let error = result.err()?;
        error.downcast_ref::<Exceeded>().map(|met| met.limit)
    }

    const LONG: u64 = 60_000;

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_that_advances_outlasts_only_the_default_limits() {
        let default = Clocks::new(&Limits::default(), Arc::default(), None);
        for (clocks, outlasts) in [(default, true), (clocks(LONG, LONG, LONG), false)] {
            clocks.cpu.store(u64::MAX / 2, Relaxed);
            clocks.renew();
            assert_eq!(clocks.check().is_ok(), outlasts);
            assert_eq!(clocks.began.load(Relaxed) > 0, outlasts);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_for_the_source_is_not_idle() {
        let clocks = clocks(LONG, 1, 50);
        clocks.set_starved(true);
        assert_eq!(
            met(clocks.run(std::future::pending()).await),
            Some(Limit::Call)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_is_idle_and_no_computing() {
        let never = || std::future::pending();
        assert_eq!(
            met(clocks(1, 20, LONG).run(never()).await),
            Some(Limit::Idle)
        );
        assert_eq!(
            met(clocks(1, LONG, 20).run(never()).await),
            Some(Limit::Call)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn progress_moves_the_end_of_idleness_and_not_that_of_the_call() {
        let clocks = clocks(LONG, 50, 200);
        let steps = async {
            loop {
                tokio::time::sleep(Duration::from_millis(5)).await;
                clocks.progress();
            }
        };
        assert_eq!(met(clocks.run(steps).await), Some(Limit::Call));
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_for_a_rate_is_not_idle_up_to_the_same_limit() {
        let clocks = clocks(LONG, 50, LONG);
        // The clocks never read 0, which would cost the first interval a nanosecond.
        tokio::time::advance(Duration::from_millis(1)).await;
        clocks.progress();
        let waits = |time| clocks.usage.has_waited(Duration::from_millis(time));
        let idle = || clocks.times()[1];
        tokio::time::advance(Duration::from_millis(60)).await;
        assert!(clocks.check().is_err());
        waits(40);
        assert_eq!(idle(), Duration::from_millis(20));
        waits(LONG);
        assert_eq!(idle(), Duration::from_millis(10));
        clocks.progress();
        assert_eq!(clocks.waited.load(Relaxed), clocks.usage.waited());
    }

    #[tokio::test(start_paused = true)]
    async fn time_in_the_request_queue_is_no_timeout() {
        let clocks = clocks(LONG, 50, 50);
        let wait = Duration::from_secs(3600);
        let start = Instant::now();
        let call = async {
            // Two requests wait at the same time.
            clocks.usage.record_queue_wait(wait, false);
            clocks.usage.record_queue_wait(wait, false);
            std::future::pending().await
        };
        assert_eq!(met(clocks.run(call).await), Some(Limit::Idle));
        assert_eq!(start.elapsed().as_secs(), wait.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn work_between_waits_adds_up_in_full() {
        const STEP: Duration = Duration::from_millis(3);
        let clocks = clocks(30, LONG, LONG);
        tokio::time::advance(STEP).await;
        let started = Instant::now();
        // Up to the last check that was passed.
        let mut passed = Duration::ZERO;
        let steps = async {
            let mut worked = Duration::ZERO;
            loop {
                clocks.check()?;
                passed = worked;
                // This advances the clock while the call is polled, and then yields.
                tokio::time::advance(STEP).await;
                worked += STEP;
            }
        };
        assert_eq!(met(clocks.run(steps).await), Some(Limit::Cpu));
        assert_eq!((passed, started.elapsed()), (10 * STEP, 11 * STEP));
    }

    /// Computes without end, and yields every 10 ms as a guest does.
    async fn compute(clocks: &Clocks) -> wasmtime::Result<()> {
        loop {
            clocks.check()?;
            tokio::time::advance(Duration::from_millis(10)).await;
        }
    }

    /// One sink of a tenant computes beside four of another, on a single permit.
    #[tokio::test(start_paused = true)]
    async fn a_tenant_gets_its_share_whatever_others_do() {
        let processor = FairSemaphore::new(1);
        let [one, many, gate] = [(); 3].map(|()| processor.share(Quota::default()));
        let sink = |cpu, share: &Share| Clocks {
            processor: Some(share.clone()),
            ..clocks(cpu, LONG, LONG)
        };
        let mut sinks = vec![sink(300, &one)];
        sinks.extend((0..4).map(|_| sink(LONG, &many)));
        tokio::time::advance(Duration::from_millis(1)).await;

        let mut calls: Vec<_> = sinks
            .iter()
            .map(|sink| Box::pin(sink.run(compute(sink))))
            .collect();
        let mut context = Context::from_waker(Waker::noop());
        // On one thread, a call would always find the permit free. So all calls queue behind the
        // gate, and each is polled twice in a row: it queues again as soon as it has had its turn.
        let permit = gate.wait(1).await;
        for call in &mut calls {
            assert!(call.as_mut().poll(&mut context).is_pending());
        }
        drop(permit);
        let mut polls = (0..10_000).map(|poll| poll / 2 % sinks.len());
        let ended = polls.find_map(|index| match calls[index].as_mut().poll(&mut context) {
            Poll::Ready(result) => Some((index, met(result))),
            Poll::Pending => None,
        });
        assert_eq!(ended, Some((0, Some(Limit::Cpu))));

        // All four together have had as much time as the one. Without shares, it would be four
        // times as much.
        let others = sinks[1..].iter().map(|sink| sink.usage.computed());
        let others = others.sum::<Duration>().as_millis();
        assert!((280..=340).contains(&others), "{others} ms");
    }

    #[tokio::test(start_paused = true)]
    async fn each_call_has_the_whole_of_its_time() {
        let clocks = clocks(LONG, LONG, 60);
        for _ in 0..4 {
            let call = async {
                tokio::time::sleep(Duration::from_millis(20)).await;
                Ok(())
            };
            clocks.run(call).await.expect("in time");
        }
    }
}
