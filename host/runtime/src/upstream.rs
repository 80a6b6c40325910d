//! Shares Materialize resources between workers: history holds, catalog lookups, the detection of
//! swapped object names, and the memory budget.

use std::sync::{Arc, LazyLock, Mutex, PoisonError, Weak};
use std::time::Duration;

use mz_sink_driver::budget::{BudgetPools, BudgetShare};
use mz_sink_driver::{HistoryHolds, HoldLease, NameWatch, Services, SharedCatalog};
use tokio::sync::Semaphore;

use crate::deployment::Deployment;
use crate::random_seed;

/// How long a worker's history-hold lease is kept after its successor starts.
const OVERLAP: Duration = Duration::from_secs(60);

/// The memory budgets that all workers in the process share, also when the host is embedded.
static BUDGETS: LazyLock<BudgetPools> = LazyLock::new(BudgetPools::default);

struct Upstream {
    /// The Materialize settings of these connections. Only workers with identical settings share
    /// them.
    login: mz_sink_config::Materialize,
    holds: HistoryHolds,
    names: NameWatch,
    catalog: Option<SharedCatalog>,
}

/// The shared connections of one tenant.
#[derive(Clone)]
pub struct UpstreamPool {
    upstreams: Arc<Mutex<Vec<Weak<Upstream>>>>,
    budget: BudgetShare,
    /// Allows only one of the tenant's workers at a time to compare its target with its views.
    comparisons: Arc<Semaphore>,
}

impl Default for UpstreamPool {
    fn default() -> Self {
        Self {
            upstreams: Arc::default(),
            budget: BUDGETS.share(),
            comparisons: Arc::new(Semaphore::new(1)),
        }
    }
}

/// One sink's handle to the shared connections. It outlives the sink's workers, so that history
/// stays held across a restart or a pause.
#[derive(Default)]
pub struct UpstreamSlot {
    pool: UpstreamPool,
    shares_catalog: bool,
    current: Mutex<Option<(Arc<Upstream>, Arc<HoldLease>)>>,
}

impl UpstreamSlot {
    /// Creates a slot that shares the connections in `pool` with the tenant's other sinks.
    pub fn shared(pool: UpstreamPool) -> Self {
        Self {
            pool,
            shares_catalog: true,
            current: Mutex::default(),
        }
    }

    pub(crate) fn services(&self, deployment: &Deployment) -> Services {
        let upstream = self.upstream(deployment);
        let lease = upstream.holds.lease();
        let services = Services {
            lease: Some(lease.clone()),
            catalog: upstream.catalog.clone(),
            names: Some(upstream.names.clone()),
            budget: self.pool.budget.clone(),
            ..Services::default()
        };
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, previous)) = current.replace((upstream, lease)) {
            tokio::spawn(async move {
                tokio::time::sleep(OVERLAP).await;
                drop(previous);
            });
        }
        services
    }

    /// Returns the tenant's share of the memory budget, and the semaphore that serialises its
    /// comparisons.
    pub(crate) fn comparisons(&self) -> (BudgetShare, Arc<Semaphore>) {
        (self.pool.budget.clone(), self.pool.comparisons.clone())
    }

    fn upstream(&self, deployment: &Deployment) -> Arc<Upstream> {
        let login = &deployment.config.materialize;
        let mut pool = self
            .pool
            .upstreams
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        pool.retain(|upstream| upstream.strong_count() > 0);
        if let Some(upstream) = pool
            .iter()
            .filter_map(Weak::upgrade)
            .find(|upstream| upstream.login == *login)
        {
            return upstream;
        }
        let source = deployment.source();
        let catalog =
            || SharedCatalog::spawn(source.unconnected(), login.cluster.clone(), random_seed());
        let upstream = Arc::new(Upstream {
            catalog: self.shares_catalog.then(catalog),
            names: NameWatch::spawn(source.unconnected()),
            holds: HistoryHolds::spawn(move || source.unconnected(), login.cluster.clone()),
            login: login.clone(),
        });
        pool.push(Arc::downgrade(&upstream));
        upstream
    }
}
