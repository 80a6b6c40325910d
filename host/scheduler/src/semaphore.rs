//! An async semaphore that is fair between tenants.
//!
//! ```text
//!   Share ── wait(permits) ──> Acquire ── ready ──> Permit ── dropped ──> the next tenant
//! ```
//!
//! [`FairQueue`] decides who is next.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::queue::{FairQueue, Quota, TenantId, Ticket};

/// A pool of permits, granted in weighted fair order. Clones share the pool.
#[derive(Clone, Debug)]
pub struct FairSemaphore(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    queue: FairQueue,
    /// The state of each request.
    requests: HashMap<Ticket, Request>,
}

#[derive(Debug)]
enum Request {
    Pending(Option<Waker>),
    Granted(usize),
}

impl FairSemaphore {
    /// Creates a semaphore with `permits` permits.
    pub fn new(permits: usize) -> Self {
        Self::of(FairQueue::new(permits))
    }

    /// Creates a semaphore for long-held permits; see [`FairQueue::for_long`].
    pub fn for_long(permits: usize) -> Self {
        Self::of(FairQueue::for_long(permits))
    }

    fn of(queue: FairQueue) -> Self {
        let requests = HashMap::new();
        Self(Arc::new(Mutex::new(State { queue, requests })))
    }

    /// The share of a new tenant.
    pub fn share(&self, quota: Quota) -> Share {
        Share {
            tenant: self.state().queue.add(quota),
            semaphore: self.clone(),
        }
    }

    /// No step under the lock can panic and leave it half changed.
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Grants what can be granted, and wakes those who wait for it.
    fn grant(&mut self) {
        while let Some((ticket, permits)) = self.queue.grant() {
            if let Some(Request::Pending(Some(waker))) =
                self.requests.insert(ticket, Request::Granted(permits))
            {
                waker.wake();
            }
        }
    }
}

/// The share of one tenant. Clones are of the same tenant.
#[derive(Clone, Debug)]
pub struct Share {
    semaphore: FairSemaphore,
    tenant: TenantId,
}

impl Share {
    /// Updates the tenant's quota.
    pub fn set(&self, quota: Quota) {
        let mut state = self.semaphore.state();
        state.queue.set(self.tenant, quota);
        state.grant();
    }

    /// Acquires permits, clamped to the tenant's limit. Tenants that have used less go first.
    pub fn wait(&self, permits: usize) -> Acquire {
        self.enqueue(|queue| queue.ask(self.tenant, permits))
    }

    /// The same, ahead of the tenant's ordinary requests.
    pub fn wait_urgently(&self, permits: usize) -> Acquire {
        self.enqueue(|queue| queue.ask_urgently(self.tenant, permits))
    }

    /// Charges usage to the tenant, which lowers its priority.
    pub fn charge(&self, used: u64) {
        self.semaphore.state().queue.charge(self.tenant, used);
    }

    fn enqueue(&self, ask: impl FnOnce(&mut FairQueue) -> Ticket) -> Acquire {
        let mut state = self.semaphore.state();
        let ticket = ask(&mut state.queue);
        state.requests.insert(ticket, Request::Pending(None));
        state.grant();
        Acquire {
            share: self.clone(),
            ticket: Some(ticket),
        }
    }
}

/// A future for a [`Permit`]. Dropping it cancels the request.
#[derive(Debug)]
#[must_use = "the request is taken back when this is dropped"]
pub struct Acquire {
    share: Share,
    /// `None` after the turn was handed over.
    ticket: Option<Ticket>,
}

impl Future for Acquire {
    type Output = Permit;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Permit> {
        let Some(ticket) = self.ticket else {
            return Poll::Pending;
        };
        let mut state = self.share.semaphore.state();
        if let Some(Request::Pending(waker)) = state.requests.get_mut(&ticket) {
            *waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        let permits = match state.requests.remove(&ticket) {
            Some(Request::Granted(permits)) => permits,
            _ => 0,
        };
        drop(state);
        self.ticket = None;
        Poll::Ready(Permit {
            share: self.share.clone(),
            permits,
        })
    }
}

impl Drop for Acquire {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else {
            return;
        };
        let tenant = self.share.tenant;
        let mut state = self.share.semaphore.state();
        match state.requests.remove(&ticket) {
            Some(Request::Granted(permits)) => state.queue.give_back(tenant, permits),
            _ => state.queue.withdraw(tenant, ticket),
        }
        // A request that others were not allowed to overtake may be gone.
        state.grant();
    }
}

/// One or more permits, released on drop.
#[derive(Debug)]
#[must_use = "the permits are given back when this is dropped"]
pub struct Permit {
    share: Share,
    permits: usize,
}

impl Permit {
    /// Charges usage to the tenant, which lowers its priority.
    pub fn charge(&self, used: u64) {
        self.share.charge(used);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.share.semaphore.state();
        state.queue.give_back(self.share.tenant, self.permits);
        state.grant();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_turn_goes_on_to_whoever_still_waits() {
        let semaphore = FairSemaphore::new(1);
        let [one, two] = [(); 2].map(|()| semaphore.share(Quota::default()));
        let held = one.wait(1).await;
        let given_up = two.wait(1);
        let mut next = two.wait(1);
        let is_ready = |wait: &mut Acquire| {
            let mut context = Context::from_waker(Waker::noop());
            Pin::new(wait).poll(&mut context).is_ready()
        };
        assert!(!is_ready(&mut next));
        // This one is granted and dropped before anybody has looked.
        drop(held);
        drop(given_up);
        drop(next.await);
        drop(one.wait(1).await);
        assert!(semaphore.state().requests.is_empty());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn there_are_never_more_than_there_are_places() {
        let semaphore = FairSemaphore::new(3);
        let busy = Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let tasks: Vec<_> = (0..8)
            .map(|permits| {
                (
                    semaphore.share(Quota::default()),
                    busy.clone(),
                    permits % 3 + 1,
                )
            })
            .map(|(share, busy, permits)| {
                tokio::spawn(async move {
                    for _ in 0..500 {
                        let turn = share.wait(permits).await;
                        let now = busy.fetch_add(permits, std::sync::atomic::Ordering::SeqCst);
                        assert!(now + permits <= 3);
                        tokio::task::yield_now().await;
                        busy.fetch_sub(permits, std::sync::atomic::Ordering::SeqCst);
                        turn.charge(permits as u64);
                    }
                })
            })
            .collect();
        for task in tasks {
            task.await.expect("no panic");
        }
    }
}
