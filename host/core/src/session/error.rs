//! Why a session stops, or tries again: each with a stable code, what happened and what to do.

use crate::batch::{Failure, SinkError};
use crate::catalog::CatalogError;
use crate::checkpoint::CheckpointError;
use crate::classify::{ErrorClass, view_error};
use crate::ledger::GapCause;
use crate::release::StreamError;
use crate::server_error::ServerError;
use crate::types::Frontier;

/// A call of the sink that failed.
#[derive(Clone, Debug, PartialEq)]
pub struct FailedCall {
    /// `open`, `checkpoint`, `write` or `maintenance`.
    pub call: &'static str,
    /// What the sink, or the host for it, says.
    pub failure: Failure,
}

fn retries(count: u32) -> String {
    match count {
        1 => "The only retry".into(),
        _ => format!("All {count} consecutive retries"),
    }
}

impl std::fmt::Display for FailedCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Failure { code, message, .. } = &self.failure;
        write!(f, "{} ({code}): {message}", self.call)
    }
}

/// Why a session stops, or tries again.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum SessionError {
    /// Materialize has reported an error, or the connection has failed.
    #[error("{}: {error}{}", summary(*.class), advice(*.class, .error))]
    Server {
        /// What it means.
        class: ErrorClass,
        /// What was reported.
        error: ServerError,
    },
    /// Materialize did not answer at the first attempt.
    #[error("Materialize is unreachable: {0}; start the sink again once it is reachable")]
    Unreachable(ServerError),
    /// A session that runs once has met an error that another would wait out. Internal.
    #[doc(hidden)]
    #[error(
        "the object produced an error: {0}. --once does not wait; run it again when the object can be queried"
    )]
    ViewBroken(ServerError),
    /// The object cannot be subscribed to, or is not the same any more.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// The stream broke a rule.
    #[error(
        "the change stream of {object} is invalid: {error}; none of the invalid data was \
         committed. This is a bug in the server or in this program: please report it"
    )]
    Stream {
        /// The object.
        object: String,
        /// Which rule.
        error: StreamError,
    },
    /// The stored checkpoint cannot be used.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The place where the host keeps the checkpoint cannot be used.
    #[error("{0}")]
    CheckpointStore(String),
    /// The checkpoint has disappeared while a worker was running.
    #[error(
        "this sink's checkpoint disappeared from the target while it was running: it was deleted, \
         or the sink was retired. If the sink is still needed, start it again for a new snapshot, \
         or restore the checkpoint. For an event sink, run `mz-wasm-sink checkpoint reset` first"
    )]
    CheckpointLost,
    /// The checkpoint is from the past.
    #[error(
        "the target holds a checkpoint (epoch {found}) older than what this worker (epoch \
         {epoch}) has committed: the target was restored from a backup, or serves stale reads. \
         Restart to continue from the target's checkpoint"
    )]
    CheckpointWentBack {
        /// In the target.
        found: u64,
        /// Ours.
        epoch: u64,
    },
    /// Another worker of the same deployment has taken over.
    #[error(
        "fenced: another worker with this sink_id has taken over with epoch {found} (ours was \
         {epoch}). That is expected if you started a replacement. Run one worker per \
         sink_id, or give this one its own id. If there is no other worker, the target was \
         restored from a backup: start this one again"
    )]
    Fenced {
        /// In the target.
        found: u64,
        /// Ours.
        epoch: u64,
    },
    /// The sink says that trying again may help.
    #[error("the sink failed in {0}")]
    SinkRetryable(FailedCall),
    /// The sink says that trying again cannot help.
    #[error("the sink reported a permanent error in {0}")]
    SinkPermanent(FailedCall),
    /// It is not known what the sink did.
    #[error("the outcome is unknown after an error in {0}")]
    SinkUnknown(FailedCall),
    /// The component trapped or broke the contract.
    #[error("the component failed in {0}")]
    SinkTrapped(FailedCall),
    /// The component met a limit that the operator set.
    #[error("the component exceeded a limit in {0}")]
    SinkLimit(FailedCall),
    /// All retries have failed.
    #[error("{last}. {} failed: {}", retries(*.tries), standing(*.committed))]
    RetriesSpent {
        /// The last failure.
        last: Box<SessionError>,
        /// How often it was tried again.
        tries: u32,
        /// The committed frontier, if there is one.
        committed: Option<Frontier>,
    },
    /// `open` or `checkpoint` answered `conflict`, which only `write` may.
    #[error(
        "the component returned `conflict` from {0}, which only `write` may do; report this to \
         its author"
    )]
    SinkConfused(&'static str),
    /// One timestamp, or one range between two progress rows, is larger than what may be held.
    #[error(
        "an indivisible group of changes (one timestamp, or a range that the server sends as one) \
         exceeds the {limit} bytes of buffer.spill and cannot be split between commits; raise \
         buffer.spill"
    )]
    TimestampTooLarge {
        /// The limit in bytes.
        limit: u64,
    },
    /// Changes could not be kept on disk.
    #[error(
        "changes could not be spilled to disk: {0}; check that the directory exists, is writable \
         and has free space, or set buffer.dir to another directory. Under `serve`, also check that \
         spill_total is large enough"
    )]
    Spill(String),
    /// Rows that must not be lost could not be kept.
    #[error(
        "the dead-letter log cannot be written: {0}; nothing was committed past the rejected \
         rows. Free some disk space, or set dead_letter.path to another file"
    )]
    DeadLetter(String),
    /// Several rows have one key, and the operator wants to decide.
    #[error(
        "{object} has several rows with the same key at {time}, and on_key_violation is \
         \"stop\"; make the key unique or choose different columns in source.key, and run \
         `mz-wasm-sink resnapshot`"
    )]
    KeyViolation {
        /// The object.
        object: String,
        /// When.
        time: u64,
    },
    /// The key watch cannot track so many duplicates.
    #[error(
        "the duplicated keys of {0} exceed 64 MiB or have too many rows; choose columns in source.key that identify a row, and run `mz-wasm-sink resnapshot`"
    )]
    TooManyDuplicates(String),
    /// The same for a sink that recovers by itself.
    #[doc(hidden)]
    #[error(
        "the duplicated keys of {0} exceed 64 MiB or have too many rows; remove the duplicates, and the \
         sink then reads it again"
    )]
    AwaitingUniqueKeys(String),
    /// The rows of a duplicated key contradict the subscriptions.
    #[doc(hidden)]
    #[error(
        "a query of {0} lacks the rows of a duplicated key; check that its key is deterministic, and \
         run `mz-wasm-sink resnapshot`"
    )]
    DuplicateNotFound(String),
    /// A snapshot has to start again.
    #[error("{0} was refreshed while its snapshot started")]
    Refreshed(String),
    /// A streamed snapshot has fewer rows than were announced to the sink.
    #[error("{0} has duplicate keys, so its snapshot restarts and counts them first")]
    Recount(String),
    /// An event sink has a gap, and nothing to compute the difference from.
    #[doc(hidden)]
    #[error(
        "{object} {}, and this sink has no valid ledger to compute the difference from. If it ran on \
         another machine, start it there or move its ledger here. Otherwise, run `mz-wasm-sink \
         resnapshot` to send every row again, which can miss deletes, or set source.on_history_loss = \
         \"skip-to-now\" and source.hold_limit = \"15m\" to continue without the changes in between",
        match .cause {
            GapCause::HistoryLost => "has lost its history since the last commit",
            GapCause::Swap => "was replaced by a different object",
            GapCause::ViewError => "produced an error",
            GapCause::Interrupted => "has an unfinished resync",
            GapCause::DuplicateKeys => "had too many duplicated keys",
        }
    )]
    NoLedger {
        /// The object.
        object: String,
        /// Why there is a gap.
        cause: GapCause,
    },
    /// The ledger cannot be used. The message says what to do.
    #[doc(hidden)]
    #[error("{0}")]
    Ledger(String),
    /// An event sink has no checkpoint, although its ledger shows that it has sent events.
    #[doc(hidden)]
    #[error(
        "this sink has no checkpoint, but its ledger shows that it has sent events before. \
         Starting from scratch would repeat every row and miss the deletes. Restore the checkpoint \
         or point checkpoint.store at it, or run `mz-wasm-sink checkpoint reset` to \
         send every row and the missed deletes, or `mz-wasm-sink retire` to decommission the sink"
    )]
    CheckpointMissing,
    /// The ledger at this location is stamped by another sink.
    #[error(
        "the ledger in {0} belongs to another sink, or to another copy of this sink's target; \
         nothing was changed. Give this sink its own ledger.store. If the other sink is no longer \
         needed, run `mz-wasm-sink retire` with its configuration, or delete its ledger"
    )]
    ForeignState(String),
    /// A flag would send the changes that the configured receiver has yet to get to another one.
    #[doc(hidden)]
    #[error(
        "a flag overrides the receiver that this sink's checkpoint was written for, which would \
         then miss changes; nothing was changed. To try another receiver, add --sink-id with a new \
         id. To move the sink there, change its configuration, or add --sink-id {0}"
    )]
    ReceiverOverridden(String),
    /// The driver broke the rules of this crate.
    #[error("internal error: {event} is unexpected while {state}")]
    Unexpected {
        /// What came.
        event: &'static str,
        /// What was going on.
        state: &'static str,
    },
}

impl SessionError {
    /// A stable code, lower-case with dashes, for scripts.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Server { class, .. } => match class {
                ErrorClass::Transient => "connection",
                ErrorClass::CredentialsExpired => "credentials-expired",
                ErrorClass::Canceled => "canceled",
                ErrorClass::FellBehind => "fell-behind",
                ErrorClass::ResultTooLarge => "result-too-large",
                ErrorClass::HistoryLost => "history-lost",
                ErrorClass::ObjectDropped => "object-dropped",
                ErrorClass::StreamPoisoned => "stream-poisoned",
                ErrorClass::Fatal => "server-error",
            },
            Self::Unreachable(_) => "connection",
            Self::ViewBroken(_) => "stream-poisoned",
            Self::Catalog(error) => match error {
                CatalogError::Unknown(_) | CatalogError::UnknownInput(_) => "unknown-object",
                CatalogError::BadQuery(_) | CatalogError::QueryRefused(_) => "bad-query",
                CatalogError::Dropped(_) | CatalogError::Awaited(_) => "object-dropped",
                CatalogError::NotDurable { .. } | CatalogError::NotHeld(_) => "not-durable",
                CatalogError::NoKey { .. } | CatalogError::NoKeyColumn { .. } => "no-key",
                CatalogError::Indexed { .. } => "indexed-target",
                CatalogError::ShortRetention { .. } => "short-retention",
                CatalogError::SchemaMismatch { .. }
                | CatalogError::Narrowed { .. }
                | CatalogError::CannotFollow { .. } => "schema-mismatch",
                CatalogError::SettingsChanged { .. }
                | CatalogError::SettingsChangedInViews { .. } => "settings-changed",
                CatalogError::OtherComponent { .. } => "component-changed",
                CatalogError::SnapshotPending(_) => "snapshot-pending",
                CatalogError::Replaced { .. } | CatalogError::GoesOn(_) => "object-replaced",
                CatalogError::ConfigurationChanged { .. }
                | CatalogError::OtherViews { .. }
                | CatalogError::OtherInputs(_)
                | CatalogError::SameName(_) => "configuration-changed",
                CatalogError::OtherEnvironment { .. } => "environment-changed",
                CatalogError::OwnTimeline(_) => "own-timeline",
                CatalogError::Over { .. } => "up-to-passed",
                CatalogError::NoCluster { .. } => "unknown-cluster",
                CatalogError::CheckpointAhead { .. } => "checkpoint-ahead",
                CatalogError::StandsStill { .. } => "stands-still",
                CatalogError::BadName(_)
                | CatalogError::Ambiguous { .. }
                | CatalogError::NoStorage(_)
                | CatalogError::QueryUnsettled
                | CatalogError::ElementTypes { .. }
                | CatalogError::Shape(_) => "catalog",
            },
            Self::Stream { .. } => "stream-broken",
            Self::Checkpoint(_) => "checkpoint-unusable",
            Self::CheckpointStore(_) => "checkpoint-store",
            Self::CheckpointLost | Self::CheckpointMissing => "checkpoint-lost",
            Self::NoLedger { .. } => "history-lost",
            Self::Ledger(_) => "ledger",
            Self::ForeignState(_) => "foreign-state",
            Self::ReceiverOverridden(_) => "receiver-changed",
            Self::CheckpointWentBack { .. } => "checkpoint-went-back",
            Self::Fenced { .. } => "fenced",
            Self::SinkRetryable(_) => "sink-retryable",
            Self::SinkPermanent(_) => "sink-permanent",
            Self::SinkUnknown(_) => "sink-unknown",
            Self::SinkTrapped(_) => "sink-trapped",
            Self::SinkLimit(_) => "sink-limit",
            Self::SinkConfused(_) => "sink-contract",
            Self::RetriesSpent { last, .. } => last.code(),
            Self::TimestampTooLarge { .. } => "timestamp-too-large",
            Self::Spill(_) => "spill",
            Self::DeadLetter(_) => "dead-letter",
            Self::KeyViolation { .. }
            | Self::TooManyDuplicates(_)
            | Self::AwaitingUniqueKeys(_)
            | Self::DuplicateNotFound(_)
            | Self::Recount(_) => "key-violation",
            Self::Refreshed(_) => "refreshed",
            Self::Unexpected { .. } => "internal",
        }
    }

    /// What a failed call of the sink means.
    pub fn of_sink(call: &'static str, error: SinkError) -> Self {
        let failed = |failure| FailedCall { call, failure };
        match error {
            SinkError::Retryable(failure) => Self::SinkRetryable(failed(failure)),
            SinkError::Permanent(failure) => Self::SinkPermanent(failed(failure)),
            SinkError::Unknown(failure) => Self::SinkUnknown(failed(failure)),
            SinkError::Trapped(failure) => Self::SinkTrapped(failed(failure)),
            SinkError::Limit(failure) => Self::SinkLimit(failed(failure)),
            SinkError::Conflict(_) => Self::SinkConfused(call),
            SinkError::Store(text) => Self::CheckpointStore(text),
        }
    }

    /// Names the relation that was being read, in SQL, if it has computed this error. Internal.
    #[doc(hidden)]
    #[must_use]
    pub fn in_relation(mut self, relation: &str) -> Self {
        if let Self::Server { error, .. } = &mut self {
            view_error::add_hint(error, [relation]);
        }
        self
    }

    /// What happened, without the advice for an operator. This is for errors that are retried.
    pub fn cause(&self) -> String {
        match self {
            Self::Server { class, error } => format!("{}: {error}", summary(*class)),
            other => other.to_string(),
        }
    }

    /// Whether an operator is needed before the same command can work again: fenced, or the
    /// retry budget was spent.
    pub fn needs_operator(&self) -> bool {
        matches!(
            self,
            Self::Fenced { .. }
                | Self::NoLedger { .. }
                | Self::Ledger(_)
                | Self::ForeignState(_)
                | Self::CheckpointMissing
                | Self::KeyViolation { .. }
                | Self::TooManyDuplicates(_)
                | Self::SinkRetryable(_)
                | Self::SinkUnknown(_)
                | Self::SinkTrapped(_)
                | Self::RetriesSpent { .. }
                | Self::Server {
                    class: ErrorClass::Transient | ErrorClass::FellBehind | ErrorClass::HistoryLost,
                    ..
                }
        )
    }
}

/// What to do when a worker has given up, and what is committed.
fn standing(committed: Option<Frontier>) -> String {
    let next = "fix the cause, and restart";
    match committed {
        Some(frontier) => {
            format!(
                "{next}; everything before {frontier} is committed, and the sink resumes from \
                 there"
            )
        }
        None => format!("{next}; nothing is committed yet"),
    }
}

/// What happened, by class. The server's own message follows it.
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

/// The next step, by class.
fn advice(class: ErrorClass, error: &ServerError) -> &'static str {
    match class {
        ErrorClass::Transient => "",
        ErrorClass::CredentialsExpired => "; renew the credentials",
        ErrorClass::Canceled => "",
        ErrorClass::FellBehind => "; the sink cannot keep up with the changes",
        ErrorClass::ResultTooLarge => {
            "; large results are read in slices, but each row, and all rows of one key together, \
             must fit: filter such rows out of the view and run `mz-wasm-sink resnapshot`, or \
             raise max_result_size in Materialize"
        }
        ErrorClass::HistoryLost => {
            ". Run `mz-wasm-sink resnapshot` to read the object again into the same target, or \
             remove source.on_history_loss to recover automatically. A longer RETAIN HISTORY, \
             where the server offers it, avoids this"
        }
        ErrorClass::ObjectDropped => "; recreate the dropped object, or configure a different one",
        ErrorClass::StreamPoisoned => {
            ". A subscription cannot advance past that time even after the cause is fixed. Once \
             the object can be queried again, run `mz-wasm-sink resnapshot` and start the sink, \
             or set source.on_view_error = \"wait\" to recover automatically"
        }
        ErrorClass::Fatal if error.code.as_deref() == Some("42501") => {
            "; grant that privilege to the sink's role, as in GRANT SELECT ON OBJECT TO ROLE"
        }
        ErrorClass::Fatal => "",
    }
}
