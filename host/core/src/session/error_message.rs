//! The problem and the remedy of each [`SessionError`].

use mz_sink_message::{Message, Part, assign, command, command_with, setting, shell_word, text};

use super::{FailedCall, SessionError};
use crate::classify::{ErrorClass, is_refused_by_policy};
use crate::ledger::GapCause;
use crate::server_error::ServerError;

fn resnapshot() -> Part {
    command("resnapshot")
}

/// Names the view, because an event sink would otherwise send the rows of all views again.
fn resnapshot_of(view: &str) -> Part {
    command_with("resnapshot", ["--view", view])
}

fn server_message(summary: &str, error: &ServerError) -> Message {
    if is_refused_by_policy(error) {
        // The server's hint suggests an index, but a SUBSCRIBE builds a dataflow even with one.
        let message = error
            .without_hint()
            .to_message("a query policy of Materialize refuses the statement: ");
        return message.advise_with(
            "a sink needs SUBSCRIBE, which always builds a temporary dataflow: have an administrator \
             change the cluster's policy, or set {} to a cluster without it",
            [setting("materialize.cluster")],
        );
    }
    let message = error.to_message(&format!("{summary}: "));
    if error.code.as_deref() != Some("MZ011") {
        return message;
    }
    message.advise(
        "a network policy of Materialize refuses this machine's address: have an administrator add it \
         with ALTER NETWORK POLICY, or connect from an allowed address",
    )
}

fn sink_message(summary: &str, FailedCall { call, failure }: &FailedCall) -> Message {
    failure
        .message
        .clone()
        .in_call(format!("{summary} in {call} ({})", failure.code))
}

fn summary(class: ErrorClass) -> &'static str {
    match class {
        ErrorClass::Transient => "Materialize is unavailable",
        ErrorClass::CredentialsExpired => "the credentials for Materialize have expired",
        ErrorClass::Canceled => "the Materialize session was cancelled",
        ErrorClass::FellBehind => "the subscription was read too slowly",
        ErrorClass::ResultTooLarge => "a result is too large for Materialize",
        ErrorClass::HistoryLost => "the required history is no longer available",
        ErrorClass::ObjectDropped => "an object that the subscription needs was dropped",
        ErrorClass::StreamPoisoned => "the object produced an error",
        ErrorClass::Fatal => "a request to Materialize failed",
    }
}

fn message_with_remedy(class: ErrorClass, error: &ServerError) -> Message {
    let message = server_message(summary(class), error);
    match class {
        ErrorClass::CredentialsExpired => message.advise("renew the credentials"),
        ErrorClass::FellBehind => message.append("; the sink cannot keep up with the changes"),
        ErrorClass::ResultTooLarge => message.advise_with(
            "large results are read in slices, but each row, and all rows of one key together, must \
             fit: filter such rows out of the view and run {}, or raise max_result_size in Materialize",
            [resnapshot()],
        ),
        ErrorClass::HistoryLost => message.advise_with(
            "Run {} to read the object again into the same target, or remove source.on_history_loss \
             to recover automatically. A longer RETAIN HISTORY, where the server offers it, avoids this",
            [resnapshot()],
        ),
        ErrorClass::ObjectDropped => {
            message.advise("recreate the dropped object, or configure a different one")
        }
        ErrorClass::StreamPoisoned => message
            .append(". A subscription cannot advance past that time even after the cause is fixed")
            .advise_with(
                "Once the object can be queried again, run {} and start the sink, or set {} to recover \
                 automatically",
                [resnapshot(), assign("source.on_view_error", "\"wait\"")],
            ),
        ErrorClass::Fatal if error.code.as_deref() == Some("42501") => message.advise(
            "grant that privilege to the sink's role, as in GRANT SELECT ON OBJECT TO ROLE",
        ),
        ErrorClass::Transient | ErrorClass::Canceled | ErrorClass::Fatal => message,
    }
}

fn too_many_duplicates(object: &str) -> Message {
    Message::new(format!(
        "the duplicated keys of {object} exceed 64 MiB or have too many rows"
    ))
}

impl SessionError {
    /// Describes the error for a log line about a retry. A server error omits its remedy, because
    /// the operator does not need to act yet.
    pub fn cause(&self) -> String {
        self.cause_message().to_string()
    }

    /// Returns [`Self::cause`] as a structured [`Message`].
    pub fn cause_message(&self) -> Message {
        match self {
            Self::Server { class, error } => server_message(summary(*class), error),
            other => other.message(),
        }
    }

    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::Server { class, error } => message_with_remedy(*class, error),
            Self::Unreachable(error) => server_message("Materialize is unreachable", error)
                .advise_restart("; ", "start the sink again once it is reachable"),
            Self::ViewBroken(error) => server_message(summary(ErrorClass::StreamPoisoned), error)
                .append(". --once does not wait")
                .advise("run it again when the object can be queried"),
            Self::Catalog(error) => error.message(),
            Self::Stream { object, error } => Message::new(format!(
                "the change stream of {object} is invalid: {error}; none of the invalid data was \
                 committed"
            ))
            .advise("This is a bug in the server or in this program: please report it"),
            Self::Checkpoint(error) => error.message(),
            Self::CheckpointStore(message)
            | Self::Ledger(message)
            | Self::DeadLetterStore(message) => message.clone(),
            Self::CheckpointLost => Message::new(
                "this sink's checkpoint disappeared from the target while it was running: it was \
                 deleted, or the sink was retired",
            )
            .advise_with(
                "If the sink is still needed, start it again for a new snapshot, or restore the \
                 checkpoint. For an event sink, run {} first",
                [command("checkpoint reset")],
            ),
            Self::CheckpointWentBack { found, epoch } => Message::new(format!(
                "the target holds a checkpoint (epoch {found}) older than what this worker (epoch \
                 {epoch}) has committed: the target was restored from a backup, or serves stale reads"
            ))
            .advise_restart(". ", "Restart to continue from the target's checkpoint"),
            Self::Fenced { found, epoch } => Message::new(format!(
                "fenced: another worker with this sink_id has taken over with epoch {found} (ours was \
                 {epoch}). That is expected if you started a replacement"
            ))
            .advise(
                "Run one worker per sink_id, or give this one its own id. If there is no other worker, \
                 the target was restored from a backup: start this one again",
            ),
            Self::SinkRetryable(call) => sink_message("the sink failed", call),
            Self::SinkPermanent(call) => sink_message("the sink reported a permanent error", call),
            Self::SinkUnknown(call) => sink_message("the outcome is unknown after an error", call),
            Self::SinkTrapped(call) => sink_message("the component failed", call),
            Self::SinkLimit(call) => sink_message("the component exceeded a limit", call),
            Self::RetriesSpent {
                last,
                tries,
                committed,
            } => {
                let retries = match tries {
                    1 => "The only retry".into(),
                    _ => format!("All {tries} consecutive retries"),
                };
                // The frontier is also unknown if the sink could not be opened.
                let unknown = "the sink resumes from its last commit, if it has one";
                let committed = committed.map_or(unknown.into(), |frontier| {
                    format!(
                        "everything before {frontier} is committed, and the sink resumes from there"
                    )
                });
                let message = last.message().append(format!(". {retries} failed"));
                message.advise_restart(": ", format!("fix the cause, and restart; {committed}"))
            }
            Self::QuotaUsedUp { last, wait } => {
                let minutes = wait.as_secs().div_ceil(60);
                let hours = minutes / 60;
                let minutes = minutes % 60;
                last.message()
                    .append(format!(
                        ". The next request is allowed in {hours} h {minutes} min, so this run ends"
                    ))
                    .advise("Run the sink again after that time, and it continues from here")
            }
            Self::SinkConfused(call) => Message::new(format!(
                "the component returned `conflict` from {call}, which only `write` may do"
            ))
            .advise("report this to its author"),
            Self::TimestampTooLarge { limit } => Message::new(format!(
                "an indivisible group of changes (one timestamp, or a range that the server sends as \
                 one) exceeds the {limit} bytes of buffer.spill and cannot be split between commits"
            ))
            .advise_with("raise {}", [setting("buffer.spill")]),
            Self::Spill(why) => Message::new(format!("changes could not be spilled to disk: {why}"))
                .advise_with(
                    "check that the directory exists, is writable and has free space, or set {} to \
                     another directory. Under `serve`, also check that spill_total is large enough",
                    [setting("buffer.dir")],
                ),
            Self::DeadLetter(why) => Message::new(format!(
                "the dead-letter log cannot be written: {why}; nothing was committed past the rejected \
                 rows"
            ))
            .advise_with(
                "Free some disk space, or set {} to another file",
                [setting("dead_letter.path")],
            ),
            Self::KeyViolation { object, view, time } => Message::new(format!(
                "{object} has several rows with the same key at {time}, and on_key_violation is \"stop\""
            ))
            .advise_with(
                "make the key unique or choose different columns in {}, and run {}",
                [setting("source.key"), resnapshot_of(view)],
            ),
            Self::TooManyDuplicates { object, view } => too_many_duplicates(object).advise_with(
                "choose columns in {} that identify a row, and run {}",
                [setting("source.key"), resnapshot_of(view)],
            ),
            Self::AwaitingUniqueKeys(object) => too_many_duplicates(object)
                .advise("remove the duplicates, and the sink then reads it again"),
            Self::DuplicateNotFound { object, view } => Message::new(format!(
                "a query of {object} lacks the rows of a duplicated key"
            ))
            .advise_with(
                "check that its key is deterministic, and run {}",
                [resnapshot_of(view)],
            ),
            Self::Refreshed(object) => {
                Message::new(format!("{object} was refreshed while its snapshot started"))
            }
            Self::Recount(object) => Message::new(format!(
                "{object} has duplicate keys, so its snapshot restarts and counts them first"
            )),
            Self::NoLedger { object, cause } => {
                let cause = match cause {
                    GapCause::HistoryLost => "has lost its history since the last commit",
                    GapCause::Swap => "was replaced by a different object",
                    GapCause::ViewError => "produced an error",
                    GapCause::Interrupted => "has an unfinished resync",
                    GapCause::DuplicateKeys => "had too many duplicated keys",
                    GapCause::AddedColumns => "has new columns",
                    GapCause::LateDelete => "has rows that a late delete may have removed",
                };
                Message::new(format!(
                    "{object} {cause}, and this sink has no valid ledger to compute the difference from"
                ))
                .advise_with(
                    "If it ran on another machine, start it there or move its ledger here. Otherwise, \
                     run {} to send every row again, which can miss deletes, or set {} and {} to \
                     continue without the changes in between",
                    [
                        resnapshot(),
                        assign("source.on_history_loss", "\"skip-to-now\""),
                        assign("source.hold_limit", "\"15m\""),
                    ],
                )
            }
            Self::OtherRows(message) => Message::clone(message),
            Self::Paused(pause) => pause.refusal(),
            Self::CheckpointMissing => Message::new(
                "this sink has no checkpoint, but its ledger shows that it has sent events before. \
                 Starting from scratch would repeat every row and miss the deletes",
            )
            .advise_with(
                "Restore the checkpoint or point {} at it, or run {} to send every row and the missed \
                 deletes, or {} to decommission the sink",
                [
                    setting("checkpoint.store"),
                    command("checkpoint reset"),
                    command("retire"),
                ],
            ),
            // `retire` is plain text instead of a `command` part, which would add this sink's
            // arguments. The operator must run it for the other sink.
            Self::ForeignState(place) => Message::new(format!(
                "the ledger in {place} belongs to another sink, or to another copy of this sink's \
                 target; nothing was changed"
            ))
            .advise_with(
                "Give this sink its own {}. If the other sink is no longer needed, run `mz-wasm-sink \
                 retire` with its configuration, or delete its ledger",
                [setting("ledger.store")],
            ),
            Self::CommandLineChanged { sink_id, change } => Message::new(format!(
                "this command has the id of an existing sink, but {change}, so that sink's target \
                 could lose rows or miss changes; nothing was changed"
            ))
            .advise_with(
                "For a second sink, add --sink-id with a new id, and --set checkpoint.store=file:PATH \
                 if its checkpoint is in a file that is not named after the id. To change the \
                 existing sink, add --sink-id {}",
                [text(shell_word(sink_id))],
            ),
            Self::UrlQueryChanged { sink_id, earlier_flags } => Message::new(
                "a sink on this machine differs from this one only in the query of its URL or in its \
                 first view. A new sink would send all rows again, and never the deletes that are due; \
                 nothing was changed",
            )
            .advise_with(
                "To continue that sink, as after rotating a token, add {} from now on. For a second \
                 sink, add --sink-id with a new id, such as {}",
                [text(earlier_flags.clone()), text(shell_word(sink_id))],
            ),
            Self::Unexpected { event, state } => Message::new(format!(
                "internal error: {event} is unexpected while {state}"
            )),
        }
    }
}
