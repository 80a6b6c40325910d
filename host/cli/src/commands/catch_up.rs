//! Lets `verify --repair` and `dlq replay` work on a stopped sink whose history is lost.

use std::io::{IsTerminal, stdin};

use mz_sink_runtime::Failure;

use crate::commands::confirm::confirm;
use crate::commands::remote;
use crate::commands::target::Target;

/// Offers to catch up if `failure` is a loss of history, and nothing runs the sink. Returns `Ok` if the
/// command should be repeated.
///
/// # Errors
/// Returns `failure` if the sink must not be started or the user declines, or else the worker's error.
pub async fn offer(target: &mut Target, failure: Failure, yes: bool) -> Result<(), Failure> {
    // A server's sink has a worker, or an operator has stopped it on purpose.
    let Target::Local(executor) = target else {
        return Err(failure);
    };
    let sink_id = executor.unpaused_sink_id().map(str::to_owned);
    let can_confirm = yes || stdin().is_terminal();
    let Some(sink_id) = sink_id.filter(|_| failure.code() == "history-lost" && can_confirm) else {
        return Err(failure);
    };
    executor.exclude_once().await;
    // This includes a paused worker, which commits nothing.
    if remote::running(&sink_id).await.is_some() || !executor.is_stopped().await? {
        return Err(failure);
    }
    let question = "the history since the last commit is lost, and no worker is committing. Catch up \
                    first, as `run --once` does? This takes over from a worker on another machine.";
    if !confirm(question, yes)? {
        return Err(failure);
    }
    executor.catch_up().await
}
