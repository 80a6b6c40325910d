//! Lets `verify --repair`, `dlq replay` and `resend` work on a stopped sink whose history is lost.

use std::io::{IsTerminal, stdin};

use mz_sink_runtime::Failure;

use crate::commands::confirm::confirm;
use crate::commands::remote;
use crate::commands::target::Target;

/// Whether catching up could help with `failure`.
pub fn applies(target: &Target, failure: &Failure) -> bool {
    // A server's sink has a worker, or an operator has stopped it on purpose.
    failure.code() == "history-lost"
        && matches!(target, Target::Local(executor) if executor.unpaused_sink_id().is_some())
}

/// Offers to catch up if `failure` is a loss of history, and nothing runs the sink. Returns `Ok` if the
/// command should be repeated.
///
/// # Errors
/// Returns `failure` if the sink must not be started or the user declines, or else the worker's error.
pub async fn offer(target: &mut Target, failure: Failure, yes: bool) -> Result<(), Failure> {
    if !applies(target, &failure) {
        return Err(failure);
    }
    let Target::Local(executor) = target else {
        return Err(failure);
    };
    if !yes && !stdin().is_terminal() {
        return Err(failure.advise("or add --yes, which lets a stopped sink catch up first"));
    }
    executor.exclude_once().await;
    let sink_id = executor.unpaused_sink_id().unwrap_or_default().to_owned();
    // This includes a paused worker, which commits nothing.
    if remote::has_worker(&sink_id).await {
        return Err(failure.advise(
            "this command cannot catch up while a process on this machine has a sink with that id",
        ));
    }
    if !executor.is_stopped().await? {
        return Err(failure);
    }
    let question = "the history since the last commit is lost, and no worker is committing. Catch up \
                    first, as `run --once` does? This takes over from a worker on another machine.";
    if !confirm(question, yes)? {
        return Err(failure);
    }
    executor.catch_up().await
}
