//! The errors that make a session stop or retry, each with a stable code.

use std::time::Duration;

use mz_sink_message::Message;

use crate::batch::{Failure, SinkError};
use crate::catalog::CatalogError;
use crate::checkpoint::CheckpointError;
use crate::classify::{ErrorClass, view_error};
use crate::ledger::GapCause;
use crate::release::StreamError;
use crate::server_error::ServerError;
use crate::types::Frontier;

/// A failed call to the sink.
#[derive(Clone, Debug, PartialEq)]
pub struct FailedCall {
    /// The name of the call: `open`, `checkpoint`, `write` or `maintenance`.
    pub call: &'static str,
    /// The failure that the sink reported, or that the host reported on its behalf.
    pub failure: Failure,
}

impl std::fmt::Display for FailedCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Failure { code, message, .. } = &self.failure;
        write!(f, "{} ({code}): {message}", self.call)
    }
}

/// An error that makes a session stop or retry.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{}", self.message())]
#[non_exhaustive]
pub enum SessionError {
    /// Materialize has reported an error, or the connection has failed.
    Server {
        /// The classification of the error, which determines whether it is retried.
        class: ErrorClass,
        /// The error as the server or the connection reported it.
        error: ServerError,
    },
    /// The first attempt to connect to Materialize failed.
    Unreachable(ServerError),
    /// A view produced an evaluation error in a run-once session, which does not wait for the view
    /// to recover.
    ViewBroken(ServerError),
    /// The object cannot be subscribed to, or has changed in a way that is not allowed.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// The rows of a subscription violated the SUBSCRIBE protocol.
    Stream {
        /// The name of the Materialize object.
        object: String,
        /// The protocol violation.
        error: StreamError,
    },
    /// The stored checkpoint cannot be used.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The host's checkpoint store cannot be used.
    CheckpointStore(Message),
    /// The checkpoint has disappeared while a worker was running.
    CheckpointLost,
    /// The stored checkpoint is older than a checkpoint that this worker has already seen.
    CheckpointWentBack {
        /// The epoch in the stored checkpoint.
        found: u64,
        /// The epoch of this worker.
        epoch: u64,
    },
    /// Another worker of the same deployment has taken over.
    Fenced {
        /// The epoch in the stored checkpoint.
        found: u64,
        /// The epoch of this worker.
        epoch: u64,
    },
    /// The sink reported a retryable failure.
    SinkRetryable(FailedCall),
    /// The sink reported a permanent failure.
    SinkPermanent(FailedCall),
    /// The outcome of a sink call is unknown: it may or may not have taken effect.
    SinkUnknown(FailedCall),
    /// The component trapped or broke the contract.
    SinkTrapped(FailedCall),
    /// The component exceeded a limit that the operator set.
    SinkLimit(FailedCall),
    /// All retries have failed.
    RetriesSpent {
        /// The last failure.
        last: Box<SessionError>,
        /// The number of retries.
        tries: u32,
        /// The committed frontier, if there is one and the session has read it.
        committed: Option<Frontier>,
    },
    /// The target has asked a run-once session to wait for longer than such a session does.
    QuotaUsedUp {
        /// The failure that asked for the wait.
        last: Box<SessionError>,
        /// The requested wait.
        wait: Duration,
    },
    /// The named call returned `conflict`, which only `write` is allowed to return.
    SinkConfused(&'static str),
    /// The changes of one timestamp, or between two progress rows, exceed the spill limit.
    TimestampTooLarge {
        /// The limit in bytes.
        limit: u64,
    },
    /// Spilling changes to disk failed.
    Spill(String),
    /// Storing dead letters failed.
    DeadLetter(String),
    /// Several rows have the same key, and the policy is to stop.
    KeyViolation {
        /// The name of the Materialize object.
        object: String,
        /// The name of its view in the sink.
        view: String,
        /// The timestamp at which the key was duplicated.
        time: u64,
    },
    /// An object has more duplicated keys than the session can track.
    TooManyDuplicates {
        /// The name of the Materialize object.
        object: String,
        /// The name of its view in the sink.
        view: String,
    },
    /// Like [`Self::TooManyDuplicates`], but the session rereads the object until enough duplicates
    /// are gone.
    AwaitingUniqueKeys(String),
    /// A key was reported as duplicated, but the query for its rows did not find them.
    DuplicateNotFound {
        /// The name of the Materialize object.
        object: String,
        /// The name of its view in the sink.
        view: String,
    },
    /// The named object was refreshed while its snapshot started, so the snapshot must restart.
    Refreshed(String),
    /// A streamed snapshot has fewer rows than were announced to the sink, because some keys were
    /// duplicated. The snapshot restarts, and this time its rows are counted first.
    Recount(String),
    /// An event sink has missed changes, and has no valid ledger from which to compute them.
    NoLedger {
        /// The name of the Materialize object.
        object: String,
        /// The reason why the changes were missed.
        cause: GapCause,
    },
    /// The ledger cannot be used. The message includes the remedy.
    Ledger(Message),
    /// An event sink has no checkpoint, although its ledger shows that it has sent events.
    CheckpointMissing,
    /// A run-once session has found a pause in the checkpoint.
    Paused(crate::checkpoint::StoredPause),
    /// The ledger at the given location belongs to another sink.
    ForeignState(String),
    /// The command's flags select other rows or another destination than the checkpoint records.
    /// Continuing would take changes from the sink's earlier command, or delete its rows.
    CommandLineChanged {
        /// The id that both commands have.
        sink_id: String,
        /// What the command does differently, such as `changes sink.when`.
        change: String,
    },
    /// A new sink differs from a sink on this machine only in the query of its URL, or in its first view.
    UrlQueryChanged {
        /// The id that the command has derived.
        sink_id: String,
        /// The flags that continue the other sink.
        earlier_flags: String,
    },
    /// The store of dead letters cannot be used, and a retry would not help.
    DeadLetterStore(Message),
    /// A snapshot could delete rows that other writers have stored in the target.
    OtherRows(Box<mz_sink_message::Message>),
    /// The driver sent an event that is invalid in the session's current state.
    Unexpected {
        /// The name of the unexpected event.
        event: &'static str,
        /// A description of the state in which the event arrived.
        state: &'static str,
    },
}

impl SessionError {
    /// Returns a stable, kebab-case error code for use in scripts.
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
                | CatalogError::SchemaChangePending { .. }
                | CatalogError::Narrowed { .. }
                | CatalogError::DeclaredColumns { .. }
                | CatalogError::KeyOutdatesRecords { .. }
                | CatalogError::CannotFollow { .. } => "schema-mismatch",
                CatalogError::SettingsChanged { .. }
                | CatalogError::SettingsChangedInViews { .. }
                | CatalogError::TargetMayDiffer(_) => "settings-changed",
                CatalogError::OtherComponent { .. } => "component-changed",
                CatalogError::SnapshotPending(_) => "snapshot-pending",
                CatalogError::Replaced { .. } | CatalogError::GoesOn(_) => "object-replaced",
                CatalogError::ConfigurationChanged { .. }
                | CatalogError::RoutingChanged { .. }
                | CatalogError::RoutingColumnLost { .. }
                | CatalogError::OtherViews { .. }
                | CatalogError::OtherInputs(_)
                | CatalogError::SameName(_) => "configuration-changed",
                CatalogError::SharedTarget => "other-rows",
                CatalogError::OtherEnvironment { .. } => "environment-changed",
                CatalogError::OwnTimeline(_) => "own-timeline",
                CatalogError::Over { .. } => "up-to-passed",
                CatalogError::NoCluster { .. } => "unknown-cluster",
                CatalogError::CheckpointAhead { .. } => "checkpoint-ahead",
                CatalogError::StandsStill { .. } => "stands-still",
                CatalogError::ReplacementLacksHistory(_)
                | CatalogError::RemovedBeforeStart { .. }
                | CatalogError::OmissionInterrupted { .. } => "history-lost",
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
            Self::Paused(_) => "paused",
            Self::ForeignState(_) => "foreign-state",
            Self::OtherRows(_) => "other-rows",
            Self::CommandLineChanged { .. } | Self::UrlQueryChanged { .. } => "receiver-changed",
            Self::CheckpointWentBack { .. } => "checkpoint-went-back",
            Self::Fenced { .. } => "fenced",
            Self::SinkRetryable(_) => "sink-retryable",
            Self::SinkPermanent(_) => "sink-permanent",
            Self::SinkUnknown(_) => "sink-unknown",
            Self::SinkTrapped(_) => "sink-trapped",
            Self::SinkLimit(_) => "sink-limit",
            Self::SinkConfused(_) => "sink-contract",
            Self::RetriesSpent { last, .. } => last.code(),
            Self::QuotaUsedUp { .. } => "quota-used-up",
            Self::TimestampTooLarge { .. } => "timestamp-too-large",
            Self::Spill(_) => "spill",
            Self::DeadLetter(_) | Self::DeadLetterStore(_) => "dead-letter",
            Self::KeyViolation { .. }
            | Self::TooManyDuplicates { .. }
            | Self::AwaitingUniqueKeys(_)
            | Self::DuplicateNotFound { .. }
            | Self::Recount(_) => "key-violation",
            Self::Refreshed(_) => "refreshed",
            Self::Unexpected { .. } => "internal",
        }
    }

    /// Converts a [`SinkError`] into a session error. `call` is the name of the sink call that
    /// failed.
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

    /// Returns the delay that the sink has asked for before a retry.
    pub fn retry_after(&self) -> Option<Duration> {
        let (Self::SinkRetryable(call) | Self::SinkUnknown(call)) = self else {
            return None;
        };
        Some(Duration::from_millis(call.failure.retry_after_ms?.into()))
    }

    /// Returns [`Self::QuotaUsedUp`] if the sink has asked for so long a wait that a process which is
    /// meant to end should leave the rest to its next run.
    pub fn as_used_up_quota(&self) -> Option<Self> {
        const MAX_WAIT: Duration = Duration::from_secs(15 * 60);
        let wait = self.retry_after()?;
        let last = Box::new(self.clone());
        (wait > MAX_WAIT).then_some(Self::QuotaUsedUp { last, wait })
    }

    /// Adds a hint that names `relation` (in SQL syntax) if this is an evaluation error from
    /// reading it.
    #[must_use]
    pub fn in_relation(mut self, relation: &str) -> Self {
        if let Self::Server { error, .. } = &mut self {
            view_error::add_hint(error, [relation]);
        }
        self
    }

    /// Returns whether an operator must intervene before the sink can run again, for example
    /// because the worker was fenced or has exhausted its retries.
    pub fn needs_operator(&self) -> bool {
        matches!(
            self,
            Self::Fenced { .. }
                | Self::NoLedger { .. }
                | Self::Ledger(_)
                | Self::ForeignState(_)
                | Self::CheckpointMissing
                | Self::KeyViolation { .. }
                | Self::TooManyDuplicates { .. }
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
