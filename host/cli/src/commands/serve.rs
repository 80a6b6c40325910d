//! `mz-wasm-sink serve`: the sinks of many tenants in one process.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use mz_sink_admin::RecentLog;
use mz_sink_runtime::{Failure, machine};
use mz_sink_supervisor::{
    DirectorySource, Launch, STOP_WITHIN, Shard, SupervisorOptions, supervise,
};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::signal::unix::{SignalKind, signal};

use crate::signals;
use crate::telemetry::{self, LogFormat};

/// Arguments of `serve`.
#[derive(Args)]
pub struct Arguments {
    /// The directory with `tenants`, `sinks` and perhaps `serve.toml`.
    #[arg(long)]
    config_dir: PathBuf,
    /// Run only a part of the sinks: `0/3`, `1/3` and `2/3` together run all of them.
    #[arg(long, value_name = "I/N", default_value_t)]
    shard: Shard,
    /// Listen here for operators, in place of `admin.listen` in serve.toml. Processes on one machine need
    /// different ports.
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// The format of log lines. RUST_LOG sets what is logged.
    #[arg(long, value_enum, default_value_t)]
    pub log_format: LogFormat,
}

/// Runs until a signal stops it.
///
/// # Errors
/// When the directory cannot be used at the start, or a sink does not stop in time.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let log = telemetry::start_with_recent(arguments.log_format);
    let failed = |error| Failure::failed("runtime", error);
    let runtime = Runtime::new().map_err(failed)?;
    let components = Builder::new_multi_thread()
        .thread_name("components")
        .enable_all()
        .build();
    let components = components.map_err(failed)?;
    let outcome = runtime.block_on(serve(arguments, log, components.handle().clone()));
    // A blocking task that never ends must not keep the process alive.
    components.shutdown_timeout(Duration::from_secs(1));
    runtime.shutdown_timeout(Duration::from_secs(1));
    outcome
}

async fn serve(arguments: &Arguments, log: RecentLog, threads: Handle) -> Result<(), Failure> {
    machine::allow_open_files();
    let shutdown = signals::watch(STOP_WITHIN)?;
    let hangup = signal(SignalKind::hangup());
    let mut hangup = hangup.map_err(|error| Failure::failed("signals", error))?;
    let directory = std::path::absolute(&arguments.config_dir).ok();
    let _published = directory.and_then(|directory| Launch::Serve(directory).publish());
    let source = DirectorySource::new(&arguments.config_dir);
    let reload = source.reload_trigger();
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            tracing::info!("reading the directory again");
            reload.notify_one();
        }
    });
    let options = SupervisorOptions {
        shard: arguments.shard,
        listen: arguments.listen,
        log,
        component_threads: Some(threads),
        ..SupervisorOptions::default()
    };
    supervise(source, options, shutdown).await
}
