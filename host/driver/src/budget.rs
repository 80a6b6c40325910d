//! Shares the [memory budget](mz_sink_core::budget) of each environment between tenants.
//!
//! ```text
//!   BudgetPools (process) ──> BudgetShare (tenant) ──> Reservations (worker)
//! ```

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use mz_sink_core::budget::{Demand, MemoryBudget};
use mz_sink_scheduler::{FairSemaphore, Permit, Quota, Share};
use tokio::time::Instant;

use crate::mutex::lock;
use crate::progress::Progress;

/// How long a wait for the memory budget must last before it is logged and shown as queued.
const NOTICEABLE: Duration = Duration::from_millis(500);

/// How long the next slice of a snapshot waits before it takes priority over all tenants. The wait
/// is limited because the target may abort a write that is idle for minutes.
const OVERDUE: Duration = Duration::from_secs(60);

/// The duration that is charged up front for each read, so that tenants take turns even before any
/// read has finished.
const MIN_CHARGE: Duration = Duration::from_millis(100);

/// The memory pools of all Materialize environments, keyed by environment id. Clones share the
/// pools.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct BudgetPools(Arc<Mutex<BTreeMap<String, [Pool; 2]>>>);

/// One tenant's shares of the memory pools. Clones belong to the same tenant.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct BudgetShare {
    pools: BudgetPools,
    shares: Arc<Mutex<BTreeMap<String, [PoolShare; 2]>>>,
}

struct Pool {
    semaphore: FairSemaphore,
    /// The share for overdue snapshot slices. It is created first and never charged, so the
    /// semaphore serves it before any tenant.
    overdue: Share,
}

#[derive(Clone)]
struct PoolShare {
    own: Share,
    overdue: Share,
}

impl BudgetPools {
    /// Creates the shares of a new tenant.
    pub fn share(&self) -> BudgetShare {
        BudgetShare {
            pools: self.clone(),
            shares: Arc::default(),
        }
    }

    /// Adds a tenant to the pools of `environment`. The first caller's `budget` sets their size.
    fn join(&self, environment: &str, budget: MemoryBudget) -> [PoolShare; 2] {
        let pool = |bytes| {
            let semaphore = FairSemaphore::new(permits(bytes));
            let overdue = semaphore.share(Quota::default());
            Pool { semaphore, overdue }
        };
        let mut environments = lock(&self.0);
        let pools = environments
            .entry(environment.to_owned())
            .or_insert_with(|| budget.pools().map(pool));
        pools.each_ref().map(|pool| PoolShare {
            own: pool.semaphore.share(Quota::default()),
            overdue: pool.overdue.clone(),
        })
    }
}

impl BudgetShare {
    /// Reserves `memory` bytes. The request is queued immediately, before the future is polled.
    /// Dropping the future cancels the request, and dropping the [`Reserved`] releases the memory.
    pub fn reserve(
        &self,
        environment: &str,
        budget: MemoryBudget,
        memory: u64,
        is_continuation: bool,
    ) -> impl Future<Output = Reserved> + Send + use<> {
        let PoolShare { own, overdue } = lock(&self.shares)
            .entry(environment.to_owned())
            .or_insert_with(|| self.pools.join(environment, budget))[budget.pool_of(memory)]
        .clone();
        // Prefer the next slice of a running snapshot to a new read, so that few snapshots are open
        // at once.
        let in_turn = if is_continuation {
            own.wait_urgently(permits(memory))
        } else {
            own.wait(permits(memory))
        };
        async move {
            let out_of_turn = async {
                tokio::time::sleep(OVERDUE).await;
                overdue.wait(permits(memory)).await
            };
            let permit = tokio::select! {
                biased;
                permit = in_turn => permit,
                permit = out_of_turn, if is_continuation => permit,
            };
            let reserved = Reserved {
                _permit: permit,
                share: own,
                memory,
                since: Instant::now(),
            };
            reserved.charge(MIN_CHARGE);
            reserved
        }
    }
}

/// A granted reservation of the memory budget, which is released on drop.
#[non_exhaustive]
pub struct Reserved {
    _permit: Permit,
    share: Share,
    memory: u64,
    since: Instant,
}

impl Reserved {
    /// Charges the tenant for memory times duration, so that slow reads delay only their own
    /// tenant.
    fn charge(&self, time: Duration) {
        let kib = self.memory / 1024 + 1;
        self.share
            .charge(kib.saturating_mul(time.as_millis() as u64));
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.charge(self.since.elapsed());
    }
}

/// The pending and granted reservations of one worker, by connection. All are released on drop.
pub(crate) struct Reservations {
    share: BudgetShare,
    budget: MemoryBudget,
    progress: Arc<Progress>,
    sink_id: String,
    waiting: BTreeMap<usize, Pin<Box<dyn Future<Output = Reserved> + Send>>>,
    held: BTreeMap<usize, Reserved>,
}

impl Reservations {
    pub(crate) fn new(
        share: BudgetShare,
        budget: MemoryBudget,
        progress: Arc<Progress>,
        sink_id: String,
    ) -> Self {
        Self {
            share,
            budget,
            progress,
            sink_id,
            waiting: BTreeMap::new(),
            held: BTreeMap::new(),
        }
    }

    pub(crate) fn request(&mut self, connection: usize, environment: Option<&str>, demand: Demand) {
        let environment = environment.unwrap_or_default();
        let bytes = demand.memory;
        let reserve = self
            .share
            .reserve(environment, self.budget, bytes, demand.is_continuation);
        let progress = self.progress.clone();
        let sink_id = self.sink_id.clone();
        let wait = async move {
            tokio::pin!(reserve);
            if let Ok(reserved) = tokio::time::timeout(NOTICEABLE, &mut reserve).await {
                return reserved;
            }
            let _queued = progress.queue();
            tracing::info!(%sink_id, bytes, "queued: other reads occupy materialize.memory_budget");
            reserve.await
        };
        self.waiting.insert(connection, Box::pin(wait));
    }

    pub(crate) fn release(&mut self, connection: usize) {
        self.waiting.remove(&connection);
        self.held.remove(&connection);
    }

    /// Waits until a request is granted, and returns its connection. Cancel-safe.
    pub(crate) async fn granted(&mut self) -> usize {
        std::future::poll_fn(|context| {
            for (&connection, wait) in &mut self.waiting {
                if let Poll::Ready(reserved) = wait.as_mut().poll(context) {
                    self.waiting.remove(&connection);
                    self.held.insert(connection, reserved);
                    return Poll::Ready(connection);
                }
            }
            Poll::Pending
        })
        .await
    }
}

fn permits(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
