//! `mz-wasm-sink restart`, and the requests that `pause` and `resume` send to running processes.

use std::io::{IsTerminal, stdin};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mz_sink_admin::Pause;
use mz_sink_runtime::{Failure, random_seed};
use reqwest::Method;
use serde::Serialize;
use serde_json::{Value, json};

use super::client::part;
use super::{ProcessArguments, ServedSink, name, resolve_name};
use crate::commands::runtime::block_on;
use crate::commands::target::{Intent, choose_local};
use crate::output::{self, one_line};

/// The states in which a sink has a worker.
const WORKING: [&str; 5] = ["starting", "queued", "snapshot", "running", "standing-by"];

/// A little more than a process takes to give up on adding a pause to the checkpoint.
const SHARE_WAIT: Duration = Duration::from_secs(20);

/// The default `limits.stop_within`, and then [`SHARE_WAIT`].
const PAUSE_WAIT: Duration = Duration::from_secs(20).saturating_add(SHARE_WAIT);

/// Arguments of these commands.
#[derive(clap::Args)]
pub struct Arguments {
    /// The sink: TENANT/NAME, its name or id, or its .toml or .wasm file. Default: ./mz-wasm-sink.toml.
    pub(super) sink: Option<String>,
    /// The sink's configuration file, as an alternative to the positional argument.
    #[arg(long, short, value_name = "FILE", conflicts_with = "sink")]
    pub(super) config: Option<PathBuf>,
    #[command(flatten)]
    pub(super) place: ProcessArguments,
}

/// The result of an action in one process.
#[derive(Serialize)]
pub(super) struct Outcome {
    /// The sink's full name.
    pub(super) sink: String,
    pub(super) message: String,
    /// The sink's pause after the action.
    pub(super) pause: Option<Pause>,
}

impl Outcome {
    pub(super) fn line(&self) -> String {
        format!("{}: {}\n", one_line(&self.sink), one_line(&self.message))
    }
}

/// Restarts a sink in the processes that have it.
///
/// # Errors
/// Returns an error if a process cannot be reached, or refuses.
pub fn restart(arguments: &Arguments) -> Result<(), Failure> {
    let outcomes = act(
        &arguments.place,
        &sink_name(arguments)?,
        "restart",
        &json!({}),
    )?;
    output::print(&String::from_iter(outcomes.iter().map(Outcome::line)))
}

/// Returns the name under which a process has the sink.
pub(super) fn sink_name(arguments: &Arguments) -> Result<String, Failure> {
    let Arguments {
        sink,
        config,
        place,
    } = arguments;
    resolve_name(sink.as_deref(), config.as_deref()).or_else(|failure| {
        // A tenant's file has no sink id. `deploy` has named the sink after it.
        let file = config.as_deref().or(sink.as_deref().map(Path::new));
        let stem = if place.address().is_some() {
            file.and_then(Path::file_stem)
        } else {
            None
        };
        stem.map(|stem| stem.to_string_lossy().into_owned())
            .ok_or(failure)
    })
}

/// Sends an action to each process that has the sink, and waits until a pause has taken effect.
pub(super) fn act(
    place: &ProcessArguments,
    sink: &str,
    action: &'static str,
    body: &Value,
) -> Result<Vec<Outcome>, Failure> {
    let local = super::here();
    let is_local = prefers_local(place, sink, action)?;
    let place = if is_local { &local } else { place };
    block_on(async {
        let mut outcomes = ask(place, sink, action, body).await?;
        if action == "pause" {
            let length = body["for_ms"]
                .as_u64()
                .map_or(Duration::MAX, Duration::from_millis);
            // The worker of a pause that is over runs again.
            tokio::time::timeout(length, await_pause(place, sink))
                .await
                .unwrap_or(Ok(()))?;
            await_shared_pause(place, sink).await;
            // A `--once` run ends when it is paused.
            let found = place.find(sink).await.unwrap_or_default();
            let pause = found.into_iter().find_map(|(_, status)| status.pause);
            for outcome in &mut outcomes {
                outcome.pause.clone_from(&pause);
            }
        }
        Ok(outcomes)
    })
}

/// Whether the user means a sink on this machine, although MZ_WASM_SINK_URL names a server. Without a
/// terminal, the server keeps the precedence that it has in releases.
fn prefers_local(place: &ProcessArguments, sink: &str, action: &str) -> Result<bool, Failure> {
    if !place.is_given() || place.is_explicit() {
        return Ok(false);
    }
    let Ok(local) = ServedSink::running(sink) else {
        return Ok(false);
    };
    let sink_id = local.status()?.sink_id;
    // The request itself reports why the server cannot be used.
    let Ok(found) = ServedSink::find(place, sink) else {
        return Ok(false);
    };
    let Some(served) = found else {
        output::tell(
            "warning: this command does not use MZ_WASM_SINK_URL; for a sink there, pass its name and \
             --server",
        );
        return Ok(true);
    };
    if served.runs_here(&sink_id) {
        return Ok(false);
    }
    if stdin().is_terminal() {
        return choose_local(&local.describe(), &served.describe());
    }
    output::tell(&format!(
        "warning: this command does not act on {}; for that one, run `env -u MZ_WASM_SINK_URL {}`",
        local.describe(),
        local.selector.audience().command_line(action, "")
    ));
    Ok(false)
}

/// Waits for the worker to stop, because the next command may need its dead-letter file.
async fn await_pause(place: &ProcessArguments, sink: &str) -> Result<(), Failure> {
    let stopped = async {
        while let Ok(found) = place.find(sink).await
            && found
                .iter()
                .any(|(_, state)| WORKING.contains(&state.state.as_str()))
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PAUSE_WAIT, stopped)
        .await
        .map_err(|_| {
            Failure::failed(
                "timeout",
                "the pause is accepted, but the worker has not stopped yet",
            )
            .advise("repeat this command to wait longer")
        })
}

/// Waits until the checkpoint has the pause, or the process has given up. The pause then shows which.
async fn await_shared_pause(place: &ProcessArguments, sink: &str) {
    let is_pending = |pause: &Pause| pause.is_local && pause.checkpoint_error.is_none();
    let settled = async {
        while let Ok(found) = place.find(sink).await
            && (found.iter()).any(|(_, status)| status.pause.as_ref().is_some_and(is_pending))
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let _ = tokio::time::timeout(SHARE_WAIT, settled).await;
}

async fn ask(
    place: &ProcessArguments,
    sink: &str,
    action: &'static str,
    body: &Value,
) -> Result<Vec<Outcome>, Failure> {
    let mut outcomes = Vec::new();
    for (process, sink) in place.find(sink).await? {
        Intent::action(action, true).announce(&process.describe(&name(&sink)));
        let path = format!(
            "/api/v1/sinks/{}/{}/{action}",
            part(&sink.tenant),
            part(&sink.sink)
        );
        let request = process.request(Method::POST, &path).json(body);
        let key = format!("{:016x}{:016x}", random_seed(), random_seed());
        let answer: Value = process.json(request.header("idempotency-key", key)).await?;
        outcomes.push(Outcome {
            sink: name(&sink),
            message: answer["message"].as_str().unwrap_or("done").into(),
            pause: None,
        });
    }
    Ok(outcomes)
}
