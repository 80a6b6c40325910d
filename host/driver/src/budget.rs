//! Shares the [memory budget](mz_sink_core::budget) of each environment between tenants.
//!
//! ```text
//!   BudgetPools (process) ──> BudgetShare (tenant) ──> Reservations (worker)
//! ```

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use mz_sink_core::budget::{Demand, MemoryBudget};
use mz_sink_scheduler::{FairSemaphore, Permit, Quota, Share};
use tokio::time::Instant;

use crate::progress::Progress;

/// A shorter wait is not shown or logged.
const NOTICEABLE: Duration = Duration::from_millis(500);

/// After this wait, the next slice of a snapshot goes ahead of all tenants, because the target may
/// end a write that is idle for minutes.
const OVERDUE: Duration = Duration::from_secs(60);

/// What a read is charged at its start, so that tenants alternate before any read has ended.
const MIN_CHARGE: Duration = Duration::from_millis(100);

/// The pools of all environments, by their ids. Clones share them.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct BudgetPools(Arc<Mutex<BTreeMap<String, [Pool; 2]>>>);

/// One tenant's shares of the pools. Clones are of the same tenant.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct BudgetShare {
    pools: BudgetPools,
    shares: Arc<Mutex<BTreeMap<String, [PoolShare; 2]>>>,
}

struct Pool {
    semaphore: FairSemaphore,
    /// The first share. It is never charged, so it comes before all tenants.
    overdue: Share,
}

#[derive(Clone)]
struct PoolShare {
    own: Share,
    overdue: Share,
}

impl BudgetPools {
    /// The shares of a new tenant.
    pub fn share(&self) -> BudgetShare {
        BudgetShare {
            pools: self.clone(),
            shares: Arc::default(),
        }
    }

    /// The first sink of an environment sets the size of its pools.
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
    /// Joins the queue at once. Dropping the future leaves it, and dropping its output frees the memory.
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
        // Finishing snapshots before starting more keeps few of them open at a time.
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

/// A part of the budget.
#[non_exhaustive]
pub struct Reserved {
    _permit: Permit,
    share: Share,
    memory: u64,
    since: Instant,
}

impl Reserved {
    /// Tenants get equal amounts of memory times duration, so slow reads delay only their own tenant.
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

/// The reservations of one worker, by connection. Dropping them releases all.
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
        let (environment, bytes) = (environment.unwrap_or_default(), demand.memory);
        let reserve = self
            .share
            .reserve(environment, self.budget, bytes, demand.is_continuation);
        let (progress, sink_id) = (self.progress.clone(), self.sink_id.clone());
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

    /// The next connection whose request is granted. This is cancel-safe.
    pub(crate) async fn granted(&mut self) -> usize {
        std::future::poll_fn(|context| {
            let ready = self.waiting.iter_mut().find_map(|(connection, wait)| {
                match wait.as_mut().poll(context) {
                    Poll::Ready(reserved) => Some((*connection, reserved)),
                    Poll::Pending => None,
                }
            });
            let Some((connection, reserved)) = ready else {
                return Poll::Pending;
            };
            self.waiting.remove(&connection);
            self.held.insert(connection, reserved);
            Poll::Ready(connection)
        })
        .await
    }
}

fn permits(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// No step under these locks can leave the content half changed.
fn lock<T>(content: &Mutex<T>) -> MutexGuard<'_, T> {
    content.lock().unwrap_or_else(PoisonError::into_inner)
}
