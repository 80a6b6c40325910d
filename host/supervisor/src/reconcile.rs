//! Reconciles the running sinks with the desired state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use mz_sink_admin::{Fleet, RecentLog};
use mz_sink_config::tenants::{Listing, Serve, SinkName, TenantSink};
use mz_sink_driver::timers;
use mz_sink_message::Form;
use mz_sink_runtime::Failure;
use mz_sink_runtime::escape::one_line;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::admin::SinkOperations;
use crate::admin_server::{self, AdminServer};
use crate::config_errors::ErrorLog;
use crate::debounce::{Debouncer, RemovalDelay, SETTLE, SETTLE_REMOVAL};
use crate::deploy::Deployer;
use crate::env;
use crate::failure_cleanup::FailureCleanup;
use crate::handle::SinkHandle;
use crate::launcher::Launcher;
use crate::resources::SharedResources;
use crate::sessions;
use crate::shard::Shard;
use crate::source::DesiredStateSource;

/// How long all sinks together may take to stop.
pub const STOP_WITHIN: Duration = Duration::from_secs(60);

/// Settings of [`supervise`] that are not part of the desired state. The default runs every sink, on
/// the current Tokio runtime.
#[derive(Default)]
pub struct SupervisorOptions {
    /// The subset of sinks to run.
    pub shard: Shard,
    /// Overrides `admin.listen`.
    pub listen: Option<SocketAddr>,
    /// The log lines that the admin API serves.
    pub log: RecentLog,
    /// Receives a record for each sink. Keep a clone to observe their status.
    pub fleet: Fleet,
    /// The runtime for guest code; by default the current one. Tenants' shares of the processor
    /// need one with more worker threads than the machine has cores, and an `event_interval` of 1.
    pub component_threads: Option<Handle>,
}

/// Runs the sinks that `source` describes until `shutdown` becomes true or its sender is dropped.
/// A sink that fails is restarted or reported, and does not end the call. The crate's documentation
/// has a complete program.
///
/// # Errors
/// Returns an error if the first read fails, the process settings are unusable, or a sink does not
/// stop within [`STOP_WITHIN`].
pub async fn supervise(
    mut source: impl DesiredStateSource,
    options: SupervisorOptions,
    mut shutdown: watch::Receiver<bool>,
) -> Result<(), Failure> {
    let fleet = options.fleet;
    let threads = options.component_threads.unwrap_or_else(Handle::current);
    let first = tokio::select! {
        first = source.read(None) => first?,
        _ = shutdown.wait_for(|is_asked| *is_asked) => return Ok(()),
    };
    mz_sink_runtime::SpillTotal::of_process().set_limit(first.serve.spill_total);
    let resources = Arc::new(SharedResources::new(&first.serve, threads)?);
    let settings = mz_sink_config::Admin {
        listen: options.listen.or(first.serve.admin.listen),
        ..first.serve.admin.clone()
    };
    let mut operations = SinkOperations::new(fleet.clone(), Some(resources.clone()));
    operations.deployer = source
        .writable()
        .map(|directory| Deployer::new(directory, resources.clone(), fleet.clone(), options.shard));
    operations.catalog = source.catalog();
    fleet.set_form(source.form());
    let admin = AdminServer::start(&settings, Arc::new(operations), options.log).await?;
    // Only files can be read while they are half written.
    let reads_files = source.form() == Form::Tenant;
    let removal_delay = reads_files.then(|| RemovalDelay::new(timers::shortened(SETTLE_REMOVAL)));
    let mut sinks = Reconciler {
        fleet,
        admin,
        resources,
        shard: options.shard,
        handles: BTreeMap::new(),
        debouncer: Debouncer::default(),
        removal_delay,
        failure_cleanup: FailureCleanup::new(&first.serve.state_dir),
        serve: first.serve.clone(),
        error_log: ErrorLog::default(),
        warnings: Vec::new(),
    };
    tracing::info!(
        sinks = first
            .sinks
            .values()
            .flatten()
            .filter(|sink| sink.enabled)
            .count(),
        tenants = first.grants().len(),
        "serving {source}"
    );
    let mut listing = Some(first);
    let mut is_unavailable = false;
    loop {
        let is_unstable = listing
            .take()
            .is_some_and(|listing| sinks.reconcile(listing));
        tokio::select! {
            _ = shutdown.wait_for(|is_asked| *is_asked) => break,
            () = source.changed(), if !is_unstable => {}
            () = tokio::time::sleep(SETTLE), if is_unstable => {}
        }
        let read = tokio::select! {
            read = source.read(Some(&sinks.serve)) => read,
            _ = shutdown.wait_for(|is_asked| *is_asked) => break,
        };
        match read {
            Ok(read) => {
                is_unavailable = false;
                listing = Some(read);
            }
            // The desired state is unknown, so all sinks keep running.
            Err(failure) if !is_unavailable => {
                tracing::error!("{}; all sinks continue unchanged", failure.text());
                is_unavailable = true;
            }
            Err(_) => {}
        }
    }
    sinks.stop().await
}

/// The first sink of each tenant, then the second of each, and so on. If there is not enough room for
/// all, each tenant gets some.
fn round_robin(sinks: impl Iterator<Item = (SinkName, TenantSink)>) -> Vec<(SinkName, TenantSink)> {
    let mut counts = BTreeMap::new();
    let mut sinks: Vec<_> = sinks
        .map(|(name, sink)| {
            let count = counts.entry(name.tenant.clone()).or_insert(0);
            *count += 1;
            (*count, name, sink)
        })
        .collect();
    sinks.sort_by_key(|(count, ..)| *count);
    let named = sinks.into_iter().map(|(_, name, sink)| (name, sink));
    named.collect()
}

/// Owns the handles of all sinks.
struct Reconciler {
    /// Their records in the admin API.
    fleet: Fleet,
    admin: AdminServer,
    resources: Arc<SharedResources>,
    shard: Shard,
    handles: BTreeMap<SinkName, SinkHandle>,
    debouncer: Debouncer,
    removal_delay: Option<RemovalDelay>,
    failure_cleanup: FailureCleanup,
    /// The settings that the process has started with.
    serve: Serve,
    /// The configuration errors already logged.
    error_log: ErrorLog,
    /// The warnings already logged.
    warnings: Vec<String>,
}

impl Reconciler {
    /// Starts, updates and stops sinks to match the listing. A sink whose configuration is invalid
    /// or still changing keeps running, subject to its tenant's current grants. Returns whether
    /// anything is still changing.
    fn reconcile(&mut self, listing: Listing) -> bool {
        let mut stability = self.debouncer.compare(&listing);
        if let Some(delay) = &mut self.removal_delay {
            delay.hold_back(&listing, Instant::now(), &mut stability);
        }
        self.handles.retain(|name, handle| {
            let is_known =
                !stability.unstable.contains(name) && !listing.unread.contains(&name.tenant);
            let stop_reason = match listing.sinks.get(name) {
                None if is_known => Some("removed".to_owned()),
                Some(Ok(sink)) if is_known => (!sink.enabled).then(|| "disabled".to_owned()),
                _ if stability.unstable_tenants.contains(&name.tenant) => None,
                _ => handle.desired().and_then(|running| {
                    let present = listing.with_present_grants(name, &running, env);
                    let present = present.map(|sink| handle.set_desired(sink));
                    let error = present.err()?;
                    Some(format!(
                        "stopped because of the operator's current grants: {error}"
                    ))
                }),
            };
            if let Some(why) = &stop_reason
                && handle.stop()
            {
                tracing::info!(sink = %name, "{}", one_line(why));
            }
            handle.desired().is_some() || handle.is_running()
        });
        self.resources.keep_counts(listing.sinks.keys());
        self.resources.versions.update(&listing);
        self.failure_cleanup
            .update(&listing, |name| self.handles.contains_key(name));
        let tokens = self.admin.update(&listing);
        stability
            .errors
            .extend(tokens.iter().map(|text| text.as_str().into()));
        if !stability.is_unstable {
            let warnings = sessions::warnings(&listing, |name| self.shard.has(name));
            for warning in warnings
                .iter()
                .filter(|warning| !self.warnings.contains(warning))
            {
                tracing::warn!("{warning}");
            }
            self.warnings = warnings;
        }
        let has_other_serve = listing.has_other_serve;
        let grants = listing.grants();
        let is_own = |name: &SinkName| self.shard.has(name) && !stability.unstable.contains(name);
        self.admin.report_errors(&self.fleet, &listing, |name| {
            self.handles.contains_key(name)
        });
        let invalid = listing.sinks.iter().filter(|(_, sink)| sink.is_err());
        let invalid: BTreeSet<_> = invalid.map(|(name, _)| name.clone()).collect();
        let contents = listing.sinks.iter();
        let contents = contents
            .filter_map(|(name, sink)| Some((name.clone(), sink.as_ref().ok()?.content)))
            .collect();
        // Invalid sinks are reported separately.
        let sinks = listing.sinks.into_iter().filter_map(|(name, sink)| {
            let sink = sink.ok().filter(|sink| sink.enabled && is_own(&name))?;
            Some((name, sink))
        });
        for (name, sink) in round_robin(sinks) {
            let record = admin_server::record(&self.fleet, &name, Some(&sink));
            record.configured(Ok(sink.content));
            // This also applies the tenant's quotas to a sink that is running.
            let launcher = Launcher::new(&self.resources, &sink, record);
            match self.handles.get(&name) {
                Some(handle) if handle.is_running() => handle.set_desired(sink),
                _ => drop(self.handles.insert(name, SinkHandle::start(sink, launcher))),
            }
        }
        let versions = &self.resources.versions;
        versions.set_applied(contents, &stability.unstable);
        self.admin.record_runs();
        let handles = &self.handles;
        self.fleet.retain(|name| {
            let name = crate::names::sink_name(name);
            handles.contains_key(&name) || invalid.contains(&name)
        });
        for (tenant, grants) in grants {
            if grants.is_none() && !stability.unstable_tenants.contains(&tenant) {
                let text = format!(
                    "while tenants/{tenant}.toml has an error, running sinks of {tenant} keep \
                     their previous grants"
                );
                stability.errors.insert(text.as_str().into());
            }
        }
        if has_other_serve {
            let text = "serve.toml has changed; restart `serve` to apply the new settings";
            stability.errors.insert(text.into());
        }
        for diagnostic in self.error_log.new_lines(stability.errors, Instant::now()) {
            tracing::error!("{}", one_line(&diagnostic));
        }
        stability.is_unstable
    }

    /// Stops all sinks after their writes in flight.
    async fn stop(mut self) -> Result<(), Failure> {
        tracing::info!(sinks = self.handles.len(), "stopping all sinks");
        for handle in self.handles.values() {
            handle.stop();
        }
        let stopped = join_all(self.handles.values_mut().map(SinkHandle::join));
        if tokio::time::timeout(STOP_WITHIN, stopped).await.is_ok() {
            return Ok(());
        }
        let late = self
            .handles
            .iter()
            .filter(|(_, handle)| handle.is_running());
        let late: Vec<_> = late.map(|(name, _)| name.to_string()).collect();
        let text = format!(
            "these sinks did not stop within {STOP_WITHIN:?}: {}",
            late.join(", ")
        );
        Err(Failure::failed("not-stopped", text))
    }
}
