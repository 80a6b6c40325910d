//! Process-wide resources and each tenant's share of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mz_sink_config::tenants::{Serve, SinkName, TenantSink};
use mz_sink_http::RateLimiter;
use mz_sink_runtime::{Failure, UpstreamPool, load};
use mz_sink_sandbox::{Counts, Engine, EngineOptions, LoadError};
use mz_sink_scheduler::{FairSemaphore, Quota, Share};
use tokio::runtime::{Builder, Handle, Runtime};

use crate::versions::Versions;

/// How long a removed sink's usage is kept, so that re-adding it does not reset its quotas.
const USAGE_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

/// Maximum concurrent loads. A load that needs compilation releases its permit.
const LOADING: usize = 8;

/// Instances per sink: the running worker's, and its successor's during an update.
const INSTANCES: u32 = 2;

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Builds the runtime for guest code.
///
/// Guests must wait in the fair queue for processor permits, and not in Tokio's run queue, where a
/// tenant would get CPU time in proportion to its number of sinks. So the runtime has one thread
/// more than there are permits, which moves waiting tasks to the fair queue. It also reschedules a
/// task that has yielded at once, instead of after 61 other tasks. Commits with rows get no priority,
/// because that doubles the 99th percentile of the latency in `bench crowd`.
///
/// # Errors
/// Returns the system's error if the threads cannot be started.
pub fn component_runtime() -> std::io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(cores() + 1)
        .event_interval(1)
        .thread_name("components")
        .enable_all()
        .build()
}

/// The resources that all sinks share.
pub struct SharedResources {
    /// The versions of the sinks, for their commands.
    pub versions: Versions,
    /// The settings that the process has started with.
    pub serve: Serve,
    /// Runs components and caches their compiled code.
    pub engine: Engine,
    /// A separate runtime for guests, so that they cannot delay host tasks.
    pub threads: Handle,
    /// Sinks that run at the same time.
    slots: FairSemaphore,
    /// Components that compute at the same time.
    processor: FairSemaphore,
    /// Limits concurrent loading and inspection.
    loading: FairSemaphore,
    /// Limits concurrent compilation.
    compiling: FairSemaphore,
    /// Connections to Materialize.
    sessions: FairSemaphore,
    tenants: Mutex<BTreeMap<String, TenantShares>>,
    counts: Mutex<BTreeMap<SinkName, SinkUsage>>,
}

/// One tenant's shares of the [`SharedResources`].
#[derive(Clone)]
pub struct TenantShares {
    /// Slots for running sinks.
    pub slots: Share,
    /// Guest CPU time.
    pub processor: Share,
    /// Concurrent loads.
    pub loading: Share,
    /// Compiler processes.
    pub compiling: Share,
    /// Connections to Materialize.
    pub sessions: Share,
    /// The tenant's HTTP rate limit.
    pub rate_limiter: RateLimiter,
    /// The connections that its sinks share.
    pub upstreams: UpstreamPool,
}

/// A sink's quota counters.
struct SinkUsage {
    /// The modification time of the tenant's file. A change resets the counters.
    tenant_written: i128,
    counts: Counts,
    used: Instant,
    /// Whether the directory had the sink when it was read last.
    is_present: bool,
}

impl SharedResources {
    /// For the settings in `serve.toml`. Components run on `threads`.
    ///
    /// # Errors
    /// Returns an error if the cache of compiled components cannot be used.
    pub fn new(serve: &Serve, threads: Handle) -> Result<Self, Failure> {
        let sinks = serve.sinks.get();
        let engine =
            engine(serve).map_err(|error| Failure::usage(error.code(), error.message()))?;
        Ok(Self {
            versions: Versions::default(),
            serve: serve.clone(),
            engine,
            threads,
            slots: FairSemaphore::for_long(sinks as usize),
            processor: FairSemaphore::new(cores()),
            loading: FairSemaphore::new(LOADING),
            compiling: FairSemaphore::new(serve.compiling.max(1)),
            sessions: FairSemaphore::for_long(serve.sessions.max(1)),
            tenants: Mutex::default(),
            counts: Mutex::default(),
        })
    }

    /// Returns the tenant's shares, updated to its current quotas.
    pub fn shares(&self, name: &SinkName, sink: &TenantSink) -> TenantShares {
        let weight = sink.share;
        let most = sink.sessions;
        let fair = |semaphore: &FairSemaphore| semaphore.share(Quota::default());
        let mut tenants = lock(&self.tenants);
        let shares = tenants
            .entry(name.tenant.clone())
            .or_insert_with(|| TenantShares {
                slots: fair(&self.slots),
                processor: fair(&self.processor),
                // Cap each tenant, so that one with slow components leaves permits for others.
                loading: self.loading.share(Quota {
                    weight: 1,
                    most: LOADING / 2,
                }),
                compiling: self.compiling.share(Quota {
                    weight: 1,
                    most: self.serve.compiling.saturating_sub(1).max(1),
                }),
                sessions: fair(&self.sessions),
                rate_limiter: RateLimiter::default(),
                upstreams: UpstreamPool::default(),
            });
        shares.rate_limiter.set(load::rate(&sink.http_rate));
        shares.processor.set(Quota {
            weight,
            ..Quota::default()
        });
        shares.sessions.set(Quota { weight: 1, most });
        shares.clone()
    }

    /// Returns a sink's daily and lifetime quota counters. A new sink inherits those of a removed
    /// one, so renaming does not reset them.
    pub fn counts(&self, name: &SinkName, sink: &TenantSink) -> Counts {
        let mut all = lock(&self.counts);
        let known = all.remove(name).or_else(|| {
            let is_gone = |(other, counted): &(&SinkName, &SinkUsage)| {
                other.tenant == name.tenant && !counted.is_present
            };
            let gone = all.iter().filter(is_gone);
            let last = gone.max_by_key(|(_, counted)| counted.used);
            let gone = last.map(|(other, _)| other.clone());
            all.remove(&gone?)
        });
        let counted = known.unwrap_or_else(|| SinkUsage {
            tenant_written: sink.tenant_written,
            counts: Counts::default(),
            used: Instant::now(),
            is_present: true,
        });
        let counted = all.entry(name.clone()).or_insert(counted);
        counted.is_present = true;
        if counted.tenant_written != sink.tenant_written {
            counted.tenant_written = sink.tenant_written;
            counted.counts = Counts::default();
        }
        counted.counts.clone()
    }

    /// The quotas that a command of the sink is charged to. Unlike a worker, it never resets the counts.
    pub fn accounting(&self, name: &SinkName, sink: &TenantSink) -> (Counts, Share, RateLimiter) {
        let known = lock(&self.counts)
            .get(name)
            .map(|tenant| tenant.counts.clone());
        let counts = known.unwrap_or_else(|| self.counts(name, sink));
        let shares = self.shares(name, sink);
        (counts, shares.processor, shares.rate_limiter)
    }

    /// Forgets the counts of sinks that have been gone for a day.
    pub fn keep_counts<'a>(&self, of: impl Iterator<Item = &'a SinkName>) {
        let there: BTreeSet<_> = of.collect();
        lock(&self.counts).retain(|name, counted| {
            counted.is_present = there.contains(name);
            if counted.is_present {
                counted.used = Instant::now();
            }
            counted.used.elapsed() < USAGE_RETENTION
        });
    }
}

/// An engine with the cache of `serve`. Each sink supplies a compiler with its tenant's limits.
pub fn new_engine(serve: &Serve, pool: Option<u32>) -> Result<Engine, LoadError> {
    load::new_engine(EngineOptions {
        pool,
        cache_dir: Some(serve.cache_dir.clone()),
        cache_size: serve.cache_size,
        ..EngineOptions::default()
    })
}

/// An engine with a pool of instances, or without one if the address space is too small for it.
fn engine(serve: &Serve) -> Result<Engine, LoadError> {
    let sinks = serve.sinks.get();
    match new_engine(serve, Some(sinks.saturating_mul(INSTANCES))) {
        Err(LoadError::Engine(reason)) => {
            let engine = new_engine(serve, None)?;
            tracing::info!(
                reason,
                "cannot reserve address space for {sinks} sinks, so each allocates about 4 GiB of it \
                 when it starts"
            );
            Ok(engine.with_shared_code())
        }
        pooled => pooled,
    }
}

/// Ignores poisoning, because no step under the locks of this crate can leave their content half changed.
pub(crate) fn lock<T>(content: &Mutex<T>) -> MutexGuard<'_, T> {
    content.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::fixtures::{TENANT, one_tenant};
    use mz_sink_config::tenants;
    use std::fs;

    #[test]
    fn a_tenant_gains_no_processor_time_from_having_more_sinks() {
        let runtime = component_runtime().unwrap();
        let processor = FairSemaphore::new(cores());
        let (slices, mut granted) = tokio::sync::mpsc::unbounded_channel();
        for (tenant, sinks) in [("large", 38 * cores()), ("small", 2 * cores())] {
            let share = processor.share(Quota::default());
            for _ in 0..sinks {
                let share = share.clone();
                let slices = slices.clone();
                // Like a guest that loops, each task yields after every slice.
                runtime.spawn(async move {
                    while !slices.is_closed() {
                        let permit = share.wait(1).await;
                        std::thread::sleep(Duration::from_millis(1));
                        permit.charge(1);
                        let _ = slices.send(tenant);
                        drop(permit);
                        tokio::task::yield_now().await;
                    }
                });
            }
        }
        let tenants = std::iter::from_fn(|| granted.blocking_recv());
        let contended = tenants.skip_while(|tenant| *tenant != "small").take(1000);
        let of_small = contended.filter(|tenant| *tenant == "small").count();
        // A fair share is 500 slices, and one in proportion to the sinks is 50.
        assert!(of_small > 250, "{of_small}");
    }

    #[tokio::test]
    async fn counts_begin_again_only_when_the_operator_writes() {
        let directory = one_tenant();
        let path = |name: &str| directory.path().join(name);
        let mut serve = Serve::default();
        serve.cache_dir = path("cache");
        let resources = SharedResources::new(&serve, Handle::current()).unwrap();
        let seen = |text: &str| {
            fs::write(path("sinks/acme/a.toml"), text).unwrap();
            let listing = tenants::read(directory.path(), None, |_| None).unwrap();
            resources.keep_counts(listing.sinks.keys());
            let (name, sink) = listing.sinks.into_iter().next().unwrap();
            resources.counts(&name, &sink.unwrap())
        };
        let first = seen("source.object = 'a'");
        fs::remove_file(path("sinks/acme/a.toml")).unwrap();
        resources.keep_counts([].into_iter());
        assert!(seen("source.object = 'b'").is_same(&first));
        // Another name is no new beginning, but a second sink is.
        for file in ["toml", "wasm"] {
            let [from, to] = ["a", "b"].map(|name| path(&format!("sinks/acme/{name}.{file}")));
            fs::rename(from, to).unwrap();
        }
        fs::write(
            path("sinks/acme/c.toml"),
            "component.file = 'b.wasm'\nsource.object = 'c'",
        )
        .unwrap();
        let listing = tenants::read(directory.path(), None, |_| None).unwrap();
        resources.keep_counts(listing.sinks.keys());
        let counts: Vec<_> = listing
            .sinks
            .iter()
            .map(|(name, sink)| resources.counts(name, sink.as_ref().unwrap()))
            .collect();
        assert_eq!(
            counts
                .iter()
                .map(|counts| counts.is_same(&first))
                .collect::<Vec<_>>(),
            [true, false]
        );
        fs::remove_file(path("sinks/acme/c.toml")).unwrap();
        fs::rename(path("sinks/acme/b.wasm"), path("sinks/acme/a.wasm")).unwrap();
        fs::remove_file(path("sinks/acme/b.toml")).unwrap();
        std::thread::sleep(Duration::from_millis(20));
        fs::write(path("tenants/acme.toml"), TENANT).unwrap();
        assert!(!seen("source.object = 'b'").is_same(&first));
    }
}
