//! `mz-wasm-sink pause`, `resume` and `restart`.

use std::io::{IsTerminal, stdin};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mz_sink_runtime::{Failure, random_seed};
use reqwest::Method;
use serde_json::{Value, json};

use super::client::part;
use super::{ProcessArguments, ServedSink, name, resolve_name};
use crate::commands::runtime::block_on;
use crate::commands::target::{Intent, choose_local};
use crate::output::{self, one_line};

/// The states in which a sink has a worker.
const WORKING: [&str; 5] = ["starting", "queued", "snapshot", "running", "standing-by"];

/// A little more than the default `limits.stop_within`.
const PAUSE_WAIT: Duration = Duration::from_secs(25);

/// Arguments of these commands.
#[derive(clap::Args)]
pub struct Arguments {
    /// The sink: TENANT/NAME, its name or id, or its .toml or .wasm file. Default: ./mz-wasm-sink.toml.
    sink: Option<String>,
    /// The sink's configuration file, as an alternative to the positional argument.
    #[arg(long, short, value_name = "FILE", conflicts_with = "sink")]
    config: Option<PathBuf>,
    #[command(flatten)]
    place: ProcessArguments,
}

/// Has the running processes do something with one of their sinks.
///
/// # Errors
/// When one cannot be reached, or refuses.
pub fn run(arguments: &Arguments, action: &'static str) -> Result<(), Failure> {
    let Arguments {
        sink,
        config,
        place,
    } = arguments;
    let sink = resolve_name(sink.as_deref(), config.as_deref()).or_else(|failure| {
        // A tenant's file has no sink id. `deploy` has named the sink after it.
        let file = config.as_deref().or(sink.as_deref().map(Path::new));
        let stem = if place.address().is_some() {
            file.and_then(Path::file_stem)
        } else {
            None
        };
        stem.map(|stem| stem.to_string_lossy().into_owned())
            .ok_or(failure)
    })?;
    let local = super::here();
    let is_local = prefers_local(place, &sink, action)?;
    let place = if is_local { &local } else { place };
    let done = block_on(async {
        let done = ask(place, &sink, action).await?;
        if action == "pause" {
            await_pause(place, &sink).await?;
        }
        Ok(done)
    })?;
    output::print(&done)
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

async fn ask(
    place: &ProcessArguments,
    sink: &str,
    action: &'static str,
) -> Result<String, Failure> {
    let mut text = String::new();
    for (process, sink) in place.find(sink).await? {
        Intent::action(action, true).announce(&process.describe(&name(&sink)));
        let path = format!(
            "/api/v1/sinks/{}/{}/{action}",
            part(&sink.tenant),
            part(&sink.sink)
        );
        let request = process.request(Method::POST, &path).json(&json!({}));
        let key = format!("{:016x}{:016x}", random_seed(), random_seed());
        let answer: Value = process.json(request.header("idempotency-key", key)).await?;
        let message = answer["message"].as_str().unwrap_or("done");
        text += &format!("{}: {}\n", one_line(&name(&sink)), one_line(message));
    }
    Ok(text)
}
