//! `mz-wasm-sink serve`: the sinks of many tenants in one process.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use mz_sink_admin::RecentLog;
use mz_sink_runtime::Failure;
use mz_sink_supervisor::{
    DirectorySource, Launch, STOP_WITHIN, Shard, SupervisorOptions, supervise,
};
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};

use crate::signals;
use crate::telemetry::{self, LogFormat};

/// Arguments of `serve`.
#[derive(Args)]
pub struct Arguments {
    /// The configuration directory, with `tenants`, `sinks` and optionally `serve.toml`. With
    /// --kubernetes, only `serve.toml` is read.
    #[arg(long, required_unless_present = "kubernetes")]
    config_dir: Option<PathBuf>,
    /// Run the `Sink` resources of a Kubernetes cluster, sharing them with the other pods. Connects
    /// with KUBECONFIG, or else with the pod's service account.
    #[arg(long, conflicts_with = "shard", requires = "pod_name")]
    kubernetes: bool,
    /// With --kubernetes: the name of this pod and of its Lease.
    #[arg(long, value_name = "NAME", requires = "kubernetes")]
    pod_name: Option<String>,
    /// With --kubernetes: how long a pod may go without renewing its Lease before others take over
    /// its sinks. Default: 15s.
    #[arg(long, value_name = "DURATION", requires = "kubernetes", value_parser = lease_duration)]
    lease_duration: Option<Duration>,
    /// With --kubernetes: how long a pod keeps running its sinks after SIGTERM, until other pods
    /// have taken them over. Default: 30s.
    #[arg(long, value_name = "DURATION", requires = "kubernetes", value_parser = drain_timeout)]
    drain_timeout: Option<Duration>,
    /// With --kubernetes: the pod's Deployment. The pod does not wait for a successor if that is
    /// deleted or scaled to zero.
    #[arg(long, value_name = "NAME", requires = "kubernetes")]
    deployment: Option<String>,
    /// Run only one shard of the sinks: `0/3`, `1/3` and `2/3` together run all of them.
    #[arg(long, value_name = "I/N", default_value_t)]
    shard: Shard,
    /// The address of the admin API, overriding `admin.listen` in serve.toml. Processes on the same
    /// machine need different ports.
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// The log format. RUST_LOG sets the log level.
    #[arg(long, value_enum, default_value_t)]
    pub log_format: LogFormat,
}

fn lease_duration(text: &str) -> Result<Duration, &'static str> {
    let duration = mz_sink_config::parse_duration(text)?;
    if duration.subsec_nanos() != 0 || !(4..=600).contains(&duration.as_secs()) {
        return Err("must be a whole number of seconds from 4s to 10min");
    }
    Ok(duration)
}

fn drain_timeout(text: &str) -> Result<Duration, &'static str> {
    let duration = mz_sink_config::parse_duration(text)?;
    if duration > Duration::from_secs(3600) {
        return Err("must be at most 1h");
    }
    Ok(duration)
}

/// Runs until a signal stops it.
///
/// # Errors
/// When the directory cannot be used at the start, or a sink does not stop in time.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let log = telemetry::start_with_recent(arguments.log_format);
    let failed = |error: std::io::Error| Failure::failed("runtime", error.to_string());
    let runtime = super::runtime::new()?;
    let components = mz_sink_supervisor::component_runtime().map_err(failed)?;
    let outcome = runtime.block_on(serve(arguments, log, components.handle().clone()));
    super::runtime::shut_down(components);
    super::runtime::shut_down(runtime);
    outcome
}

async fn serve(arguments: &Arguments, log: RecentLog, threads: Handle) -> Result<(), Failure> {
    let options = SupervisorOptions {
        shard: arguments.shard,
        listen: arguments.listen,
        log,
        component_threads: Some(threads),
        ..SupervisorOptions::default()
    };
    let hangup = signal(SignalKind::hangup());
    let mut hangup = hangup.map_err(|error| Failure::failed("signals", error.to_string()))?;
    let config_dir = match &arguments.config_dir {
        Some(config_dir) if !arguments.kubernetes => config_dir,
        _ => return serve_pod(arguments, options).await,
    };
    let shutdown = signals::watch(STOP_WITHIN)?;
    let directory = std::path::absolute(config_dir).ok();
    let _published = directory.and_then(|directory| Launch::Serve(directory).publish());
    let source = DirectorySource::new(config_dir);
    let reload = source.reload_trigger();
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            tracing::info!("reloading the configuration directory");
            reload.notify_one();
        }
    });
    supervise(source, options, shutdown).await
}

#[cfg(not(server_only))]
async fn serve_pod(arguments: &Arguments, options: SupervisorOptions) -> Result<(), Failure> {
    use mz_sink_kubernetes::{DRAIN_WITHIN, DrainOptions, LEASE_DURATION, PodOptions};

    let pod = PodOptions {
        name: arguments.pod_name.clone().unwrap_or_default(),
        config_dir: arguments.config_dir.clone(),
        lease_duration: arguments.lease_duration.unwrap_or(LEASE_DURATION),
    };
    let drain = DrainOptions {
        timeout: arguments.drain_timeout.unwrap_or(DRAIN_WITHIN),
        deployment: arguments.deployment.clone(),
    };
    let shutdown = signals::watch(drain.timeout + STOP_WITHIN)?;
    mz_sink_kubernetes::serve(pod, drain, options, shutdown).await
}

#[cfg(server_only)]
async fn serve_pod(_: &Arguments, _: SupervisorOptions) -> Result<(), Failure> {
    let message = "mz-wasm-sink-server has no Kubernetes support";
    Err(Failure::usage("arguments", message).advise("use mz-wasm-sink"))
}
