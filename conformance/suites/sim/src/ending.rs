//! Checks that a worker ends only for a valid reason.

use mz_sink_core::session::{OnHistoryLoss, OnKeyViolation, OnViewError, Outcome, SessionError};
use mz_sink_core::types::CLOSED;

use crate::ids::WorkerId;
use crate::state::State;
use crate::worker::Mark;
use crate::world::view_name;

/// Checks the end of a worker.
///
/// # Errors
/// When nothing that happened to the worker explains its end.
pub(crate) fn explain(state: &State, id: WorkerId) -> Result<(), String> {
    let worker = &state.workers[id];
    let has = |mark| worker.marks.contains(&mark);
    let error = match &worker.outcome {
        Some(Outcome::Failed(error)) => error,
        Some(Outcome::ShutDown) if has(Mark::ShutDown) => return Ok(()),
        None => return Ok(()),
        Some(Outcome::Finished) if has(Mark::SawEnd) => return Ok(()),
        Some(other) => return Err(format!("worker {id} ended without a reason: {other:?}")),
    };
    let target = &state.targets[worker.target];
    let budget = state.profile.retry.attempts;
    let spent = worker.source_failures > budget;
    let explained = match error.code() {
        "connection" => spent || (!has(Mark::Connected) && worker.source_failures > 0),
        "fell-behind" => has(Mark::FellBehind) && spent,
        "credentials-expired" => worker.expirations > 1 || (has(Mark::CredentialsExpired) && spent),
        "history-lost" if matches!(error, SessionError::NoLedger { .. }) => {
            state.profile.may_lose_ledger()
        }
        "history-lost" if state.profile.ledgers.is_some() => spent,
        "ledger" => matches!(error, SessionError::RetriesSpent { .. }),
        "history-lost" => {
            let stalls = state.profile.ledgers.is_some()
                || state.profile.spec.on_history_loss == Some(OnHistoryLoss::Stop);
            has(Mark::HistoryLost) && (stalls || spent)
        }
        "dead-letter" | "spill" => has(Mark::LettersFull),
        "key-violation" => {
            let stalls = state.profile.on_key_violation == OnKeyViolation::Stall;
            (stalls && has(Mark::KeyViolation)) || has(Mark::TooLarge)
        }
        "object-dropped" => has(Mark::ObjectDropped) || has(Mark::SawNoObject),
        "unknown-object" => has(Mark::SawNoObject),
        // Without a snapshot or a resync, a view that had ended cannot continue with another object.
        "object-replaced"
            if state.profile.identity.refollow || state.profile.spec.schema.follows() =>
        {
            let reads_again = state.profile.identity.refollow || state.profile.ledgers.is_some();
            target.frontier == Some(CLOSED) && !reads_again
        }
        "object-replaced" => (0..state.profile.views).any(|view| {
            let expected = target.expected[view].as_ref().map(|e| e.shard);
            let others = |shard: usize| {
                let shards = state.world.once_named(&view_name(view));
                shards.into_iter().any(|other| other != shard)
            };
            expected.map_or_else(|| others(view), others)
        }),
        "indexed-target" => has(Mark::SawIndex),
        "canceled" => has(Mark::Canceled),
        "result-too-large" => has(Mark::TooLarge),
        "stream-poisoned" => {
            has(Mark::Poisoned) && state.profile.spec.on_view_error == OnViewError::Stall
        }
        "server-error" => has(Mark::InvalidId),
        "fenced" => target.writer.is_some_and(|writer| writer != id),
        // The lease of a paused worker expires although no call has failed.
        "sink-trapped" if state.profile.is_leased() && error.to_string().contains("lease") => true,
        "sink-retryable" | "sink-unknown" | "sink-trapped" => {
            worker.sink_failures + worker.claims_lost > budget
        }
        "sink-permanent" => has(Mark::Permanent),
        // The host stores some dead letters itself, such as those of possible leftovers.
        "sink-limit" if error.to_string().contains("dead-letter log") => has(Mark::LettersFull),
        "sink-limit" => has(Mark::Limit),
        _ => false,
    };
    if explained {
        Ok(())
    } else {
        Err(format!(
            "worker {id} ended with {} without a reason: {error}",
            error.code()
        ))
    }
}
