//! `mz-wasm-sink pause` and `resume`. Without a running process, they change the sink's pause file and
//! checkpoint themselves, so that they also work between the runs of `--once`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use mz_sink_admin::{Pause, PauseOptions};
use mz_sink_runtime::state::pause_file;
use mz_sink_runtime::{ComponentPlace, Failure};
use mz_sink_supervisor::locate::{self, LocatedSink};
use mz_sink_supervisor::pause::{self, SharedCheckpoint};
use serde_json::json;

use super::act::{self, Outcome};
use crate::commands::endpoints::Endpoints;
use crate::commands::overrides::OverrideArguments;
use crate::commands::runtime::block_on;
use crate::output;

/// Arguments of `resume`.
#[derive(clap::Args)]
#[group(id = "resume")]
pub struct Arguments {
    #[command(flatten)]
    named: act::Arguments,
    /// Look up a stopped sink in this `serve` configuration directory.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "config")]
    config_dir: Option<PathBuf>,
    #[command(flatten)]
    endpoints: Endpoints,
    #[command(flatten)]
    overrides: OverrideArguments,
    /// Print one JSON object for each process that has the sink.
    #[arg(long)]
    json: bool,
}

/// Arguments of `pause`.
#[derive(clap::Args)]
pub struct PauseArguments {
    #[command(flatten)]
    sink: Arguments,
    /// Why the sink is paused, for `status` and the log.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Resume after this time, such as 2h. Default: the pause lasts until `resume`.
    #[arg(long = "for", value_name = "DURATION", value_parser = mz_sink_config::parse_duration)]
    duration: Option<Duration>,
}

/// Pauses a sink.
///
/// # Errors
/// Returns an error if the sink is unknown, or the pause cannot be stored.
pub fn pause(arguments: &PauseArguments) -> Result<(), Failure> {
    let millis = |time: Duration| time.as_millis().try_into().unwrap_or(u64::MAX);
    let options = PauseOptions {
        reason: arguments.reason.clone(),
        for_ms: arguments.duration.map(millis),
    };
    let outcomes = change(&arguments.sink, Some(&options))?;
    let pause = outcomes.iter().find_map(|outcome| outcome.pause.as_ref());
    if let Some(pause) = pause
        && let Some(error) = &pause.checkpoint_error
    {
        let effect = if pause.is_volatile {
            "the state folder cannot be written either, so a restart ends this pause"
        } else {
            "a worker on another machine would not see this pause. Repeat this command to try again"
        };
        let error = output::one_line(error);
        output::tell(&format!(
            "warning: the checkpoint cannot be written ({error}); {effect}"
        ));
    }
    if pause.is_none() && options.for_ms.is_some() && arguments.sink.named.place.is_given() {
        output::tell("warning: the server reports no time limit; an older release ignores --for");
    }
    print(&outcomes, &arguments.sink)
}

/// Ends a sink's pause.
///
/// # Errors
/// Returns an error if the sink is unknown, or the pause cannot be removed.
pub fn resume(arguments: &Arguments) -> Result<(), Failure> {
    print(&change(arguments, None)?, arguments)
}

fn print(outcomes: &[Outcome], arguments: &Arguments) -> Result<(), Failure> {
    for outcome in outcomes {
        if arguments.json {
            output::print(&output::json(&format!("{}\n", json!(outcome))))?;
        } else {
            output::print(&outcome.line())?;
        }
    }
    Ok(())
}

fn change(arguments: &Arguments, options: Option<&PauseOptions>) -> Result<Vec<Outcome>, Failure> {
    let action = if options.is_some() { "pause" } else { "resume" };
    let body = options.map_or(json!({}), |options| json!(options));
    let place = &arguments.named.place;
    let derived = arguments.derive()?;
    let name = match &derived {
        Some(sink) => sink.name.clone(),
        None => act::sink_name(&arguments.named)?,
    };
    let unknown = match act::act(place, &name, action, &body) {
        Err(failure) if failure.code() == "unknown-sink" && !place.is_explicit() => failure,
        outcomes => return outcomes,
    };
    let Some(StoppedSink {
        name,
        file,
        located,
    }) = derived.or_else(|| arguments.find_stopped(&name))
    else {
        return Err(unknown);
    };
    let current = pause::read(&file);
    // Otherwise the sink probably runs on another machine, which this file would not reach.
    let has_run_here = file.parent().is_some_and(Path::is_dir);
    if !has_run_here || (place.is_given() && current.is_none()) {
        return Err(unknown);
    }
    let message = match (options.is_some(), current.is_some()) {
        (true, false) => "paused; it is not running here, and will not deliver when it starts",
        (true, true) => "already paused",
        (false, true) => "resumed; it is not running here, and will deliver when it starts",
        (false, false) => {
            "not paused on this machine, and an existing pause from another one no longer holds"
        }
    };
    let resumed_at = Pause::resume_time(current.as_ref());
    let mut pause = options.map(|options| options.start(current));
    let written = match &pause {
        Some(pause) => pause::write(&file, pause),
        None => pause::resume(&file, resumed_at),
    };
    written.map_err(|message| Failure::failed("state", message))?;
    let error = share(located, pause.as_ref())?;
    match (&mut pause, error) {
        (Some(pause), error) => {
            pause.is_local = error.is_some();
            pause.checkpoint_error = error;
        }
        (None, Some(error)) => output::tell(&format!(
            "warning: the checkpoint cannot be written ({error}); a worker on another machine \
             stays paused until the sink has run here"
        )),
        (None, None) => {}
    }
    let outcome = Outcome {
        sink: name,
        message: message.into(),
        pause,
    };
    Ok(vec![outcome])
}

/// Sets or removes the pause in the checkpoint of a stopped sink. Returns why that has failed, if it has.
fn share(sink: Option<LocatedSink>, pause: Option<&Pause>) -> Result<Option<String>, Failure> {
    let Some(Ok(checkpoint)) = sink.map(SharedCheckpoint::of_stopped) else {
        return Ok(Some(
            "this command lacks the sink's configuration; pass it with --config".into(),
        ));
    };
    block_on(async { Ok(checkpoint.store(pause.and_then(Pause::stored)).await.err()) })
}

/// A sink that may have no process on this machine.
struct StoppedSink {
    /// The sink's name with its tenant.
    name: String,
    /// The path of the sink's pause file.
    file: PathBuf,
    /// The sink's configuration, or `None` if only the sink's id is known.
    located: Option<LocatedSink>,
}

impl StoppedSink {
    fn new(name: String, sink: LocatedSink) -> Self {
        Self {
            name,
            file: pause_file::path(&sink.config),
            located: Some(sink),
        }
    }
}

impl Arguments {
    /// Returns the sink that flags describe, if any are given.
    fn derive(&self) -> Result<Option<StoppedSink>, Failure> {
        if !self.endpoints.is_given() && self.overrides.is_empty() {
            return Ok(None);
        }
        let component = self.named.sink.clone();
        let component = component
            .map(|name| ComponentPlace::read(name.into()))
            .transpose();
        let component = component.map_err(|error| Failure::usage("arguments", error))?;
        let component = component.as_ref();
        let (sink, _) = match self.endpoints.derive(component, &self.overrides)? {
            Some(derived) => derived,
            None => (self.overrides).load(component, self.named.config.as_deref())?,
        };
        let name = format!("run/{}", sink.config.sink_id);
        Ok(Some(StoppedSink::new(name, sink)))
    }

    /// Looks up a sink that no process on this machine has.
    fn find_stopped(&self, name: &str) -> Option<StoppedSink> {
        if let Some(directory) = &self.config_dir {
            let sink = locate::by_name(name, Some(directory)).ok()?;
            return Some(StoppedSink::new(name.into(), sink));
        }
        let sink_id = name.strip_prefix("run/").unwrap_or(name);
        let full_name = format!("run/{sink_id}");
        if self.named.sink.as_deref() == Some(name) {
            let located = locate::by_name(name, None).ok();
            return Some(StoppedSink {
                name: full_name,
                file: pause_file::path_of_id(sink_id)?,
                located: located.filter(|sink| sink.config.sink_id == sink_id),
            });
        }
        let named = self.named.sink.as_deref();
        let named = named.map(|name| ComponentPlace::File(name.into()));
        let sink = locate::in_files(named.as_ref(), self.named.config.as_deref()).ok()?;
        Some(StoppedSink::new(full_name, sink))
    }
}
