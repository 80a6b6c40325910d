//! `mz-wasm-sink run`.

use std::cell::Cell;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use mz_sink_runtime::last_run::{LastRun, RunOutcome, RunRecorder};
use mz_sink_runtime::once::OnceGuard;
use mz_sink_runtime::route::Route;
use mz_sink_runtime::{Builtin, Failure, Worker};
use mz_sink_supervisor::{HealthPublisher, locate, run_single, single_record};

use crate::commands::component;
use crate::commands::endpoints::Endpoints;
use crate::commands::overrides::OverrideArguments;
use crate::commands::phase::Phase;
use crate::commands::runtime::block_on;
#[cfg(not(server_only))]
use crate::commands::stale;
use crate::config::ComponentPlace;
use crate::progress::{self, Style};
use crate::telemetry::{self, LogFormat};
use crate::{output, signals};

/// How often the record of the run is touched, and compared with the epoch of its worker.
const EPOCH_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `run`.
#[derive(Args)]
pub struct Arguments {
    #[arg(value_name = "SINK", value_parser = component::argument(), help = format!(
        "A built-in sink ({}), a .wasm file, oci://REGISTRY/NAME@sha256:DIGEST, or a .toml file. \
         Default: the component named in the configuration", Builtin::names()))]
    component: Option<ComponentPlace>,
    /// The configuration file. Default: `mz-wasm-sink.toml` next to the component, or in the
    /// working directory.
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    endpoints: Endpoints,
    #[command(flatten)]
    overrides: OverrideArguments,
    /// Commit through Materialize's current timestamp, then exit. For exports and cron.
    #[arg(long)]
    once: bool,
    /// How to report progress on standard error.
    #[arg(long, value_enum, default_value_t)]
    progress: Style,
    /// The log format. RUST_LOG sets the log level.
    #[arg(long, value_enum, default_value_t)]
    pub log_format: LogFormat,
}

/// Runs until the stream ends, a signal stops it, or it fails.
///
/// # Errors
/// With the exit code that fits.
pub fn run(arguments: Arguments) -> Result<(), Failure> {
    let named = arguments.component.as_ref();
    let config = arguments.config.as_deref();
    start(&arguments).map_err(|error| arguments.overrides.with_all_missing(error, named, config))
}

fn start(arguments: &Arguments) -> Result<(), Failure> {
    let log = telemetry::start_with_recent(arguments.log_format);
    let named = arguments.component.as_ref();
    let (component, file) = locate::component_and_file(named, None);
    let flags =
        arguments
            .endpoints
            .identity(named, arguments.config.as_deref(), &arguments.overrides);
    let derived = arguments
        .endpoints
        .derive(named, &arguments.overrides)
        .inspect_err(|error| {
            // Without this, `status` would show a scheduled run's predecessor while Materialize is down.
            if error.is_transient()
                && let Some(earlier) = flags.as_deref().and_then(LastRun::with_flags)
            {
                RunRecorder::restart(earlier).end(error.into());
            }
        });
    let (sink, summary) = match derived? {
        Some(derived) => derived,
        None if arguments.config.is_none() && component.is_some() && !file.exists() => {
            let text = format!("there is no {}", file.display());
            return Err(Failure::usage("config", text)
                .advise("pass --from OBJECT --to URL, or --config FILE"));
        }
        None => arguments
            .overrides
            .load(named, arguments.config.as_deref())?,
    };
    for line in summary {
        match arguments.log_format {
            LogFormat::Text => output::tell(&line),
            LogFormat::Json => tracing::info!("{line}"),
        }
    }
    let _published = sink.launch().and_then(|launch| launch.publish());
    let component = sink.component()?;
    let config = sink.config;
    #[cfg(not(server_only))]
    if let ComponentPlace::File(file) = &component
        && let Some(warning) = stale::warning(file)
    {
        tracing::warn!("{warning}");
    }
    // Lines for people would break a log for collectors.
    let style = match (arguments.log_format, arguments.progress) {
        (LogFormat::Json, Style::Auto) => Style::Events,
        (_, style) => style,
    };
    let has_finished = arguments.once.then(Arc::<AtomicBool>::default);
    block_on(async {
        let mut shutdown = signals::watch(config.limits.stop_within)?;
        let guard = tokio::select! {
            guard = OnceGuard::acquire(&config, arguments.once) => guard,
            _ = shutdown.wait_for(|is_asked| *is_asked) => return Ok(()),
        };
        let route = Route::of(&config, &component::name(&component));
        let mut recorder = RunRecorder::start(&config, route, flags.as_deref());
        let started = OnceLock::new();
        let is_live = style == Style::Auto && std::io::stderr().is_terminal();
        let label = "loading the component, which its first run compiles";
        let loading = Cell::new(is_live.then(|| Phase::start(label, true)));
        let on_start = |worker: &mut Worker| {
            drop(loading.take());
            started.get_or_init(|| (worker.route(), worker.progress()));
            worker.spawn_observer(progress::show(worker.progress(), style));
            if let Some(has_finished) = &has_finished {
                worker.set_once(has_finished.clone());
            }
            if let Some(guard) = &guard {
                guard.watch(worker);
            }
        };
        let record = single_record(&config);
        let mut publisher = HealthPublisher::default();
        let mut running = Box::pin(run_single(
            record.clone(),
            &component,
            config,
            arguments.once,
            log,
            shutdown.clone(),
            on_start,
        ));
        let result = loop {
            let ended = tokio::time::timeout(EPOCH_INTERVAL, &mut running).await;
            recorder.heartbeat();
            if let Some((route, progress)) = started.get() {
                recorder.set_route(route);
                recorder.set_epoch(progress.snapshot().epoch);
            }
            if let Ok(result) = ended {
                break result;
            }
            publisher.publish(&record, &mut recorder);
        };
        recorder.end(match &result {
            // `status` reads the pause itself, and must not report it after `resume`.
            Err(error) if error.code() == "paused" => RunOutcome::Stopped,
            Err(error) => error.into(),
            Ok(()) if *shutdown.borrow() => RunOutcome::Stopped,
            Ok(()) if arguments.once => RunOutcome::CaughtUp,
            Ok(()) => RunOutcome::Finished,
        });
        result
    })?;
    if has_finished.is_some_and(|flag| !flag.load(Ordering::Relaxed)) {
        let text = "a signal stopped the sink before it had caught up";
        return Err(Failure::failed("interrupted", text).advise("run it again to continue"));
    }
    Ok(())
}
