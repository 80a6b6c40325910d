//! `mz-wasm-sink demo`.

use std::time::Duration;

use mz_sink_demo::{Demo, Outcome};
use mz_sink_runtime::Failure;
use serde_json::json;

use crate::commands::runtime::block_on;
use crate::{output, signals};

/// How long cleaning up may take after a signal.
const CLEAN_UP: Duration = Duration::from_secs(10);

/// Arguments of `demo`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Extend the stream to at least this many rows.
    #[arg(long)]
    rows: Option<u64>,
    /// Print the result as one JSON object.
    #[arg(long)]
    json: bool,
    /// Keep the servers running, and show how to query them.
    #[arg(long)]
    keep: bool,
}

/// Runs the demo.
///
/// # Errors
/// Returns an error if a step fails, or the target differs from the view.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let program =
        std::env::current_exe().map_err(|error| Failure::failed("demo", error.to_string()))?;
    let failed = |error| Failure::failed("demo", format!("{error:#}"));
    block_on(async {
        let mut shutdown = signals::watch(CLEAN_UP)?;
        let demo = Demo::start().await.map_err(failed)?;
        let outcome = tokio::select! {
            outcome = demo.run(&program, arguments.rows, &output::tell) => outcome.map_err(failed)?,
            _ = shutdown.wait_for(|is_requested| *is_requested) => {
                return Err(Failure::failed("demo", "interrupted"));
            }
        };
        output::print(&if arguments.json {
            as_json(&outcome)
        } else {
            as_text(&outcome)
        })?;
        for line in outcome.differences.iter().take(10) {
            output::tell(line);
        }
        if arguments.keep {
            output::tell("The servers stay up until Ctrl-C. Query them with:");
            for line in demo.queries(&outcome) {
                output::tell(&line);
            }
            drop(shutdown.wait_for(|is_requested| *is_requested).await);
        }
        match outcome.differences.len() {
            0 => Ok(()),
            count => Err(Failure::failed(
                "demo",
                format!("differences from the view: {count}"),
            )),
        }
    })
}

fn as_text(outcome: &Outcome) -> String {
    let mut text = format!(
        "\n{} rows at {}, {} HTTP requests, {:.1} s\n",
        outcome.rows,
        output::time(outcome.frontier),
        outcome.requests,
        outcome.elapsed.as_secs_f64()
    );
    if outcome.differences.is_empty() {
        text += &format!(
            "proof: every document equals its row of {} AS OF {}\n\n\
             Next, set MATERIALIZE_URL and sync a view of your own:\n  \
             mz-wasm-sink run postgres --from VIEW --to postgres://USER@HOST/DATABASE\n",
            outcome.object,
            outcome.frontier - 1
        );
    }
    text
}

fn as_json(outcome: &Outcome) -> String {
    let result = json!({
        "object": outcome.object,
        "rows": outcome.rows,
        "frontier": outcome.frontier,
        "seconds": outcome.elapsed.as_secs_f64(),
        "namespace": outcome.namespace,
        "requests": outcome.requests,
        "differences": outcome.differences.len(),
        "equal": outcome.differences.is_empty(),
    });
    format!("{result}\n")
}
