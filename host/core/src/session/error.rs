//! Why a session stops, or tries again, each with a stable code.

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

impl std::fmt::Display for FailedCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Failure { code, message, .. } = &self.failure;
        write!(f, "{} ({code}): {message}", self.call)
    }
}

/// Why a session stops, or tries again.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{}", self.message())]
#[non_exhaustive]
pub enum SessionError {
    /// Materialize has reported an error, or the connection has failed.
    Server {
        /// What it means.
        class: ErrorClass,
        /// What was reported.
        error: ServerError,
    },
    /// Materialize did not answer at the first attempt.
    Unreachable(ServerError),
    /// A session that runs once has met an error that another would wait out. Internal.
    #[doc(hidden)]
    ViewBroken(ServerError),
    /// The object cannot be subscribed to, or is not the same any more.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// The stream broke a rule.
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
    CheckpointStore(String),
    /// The checkpoint has disappeared while a worker was running.
    CheckpointLost,
    /// The checkpoint is from the past.
    CheckpointWentBack {
        /// In the target.
        found: u64,
        /// Ours.
        epoch: u64,
    },
    /// Another worker of the same deployment has taken over.
    Fenced {
        /// In the target.
        found: u64,
        /// Ours.
        epoch: u64,
    },
    /// The sink says that trying again may help.
    SinkRetryable(FailedCall),
    /// The sink says that trying again cannot help.
    SinkPermanent(FailedCall),
    /// It is not known what the sink did.
    SinkUnknown(FailedCall),
    /// The component trapped or broke the contract.
    SinkTrapped(FailedCall),
    /// The component met a limit that the operator set.
    SinkLimit(FailedCall),
    /// All retries have failed.
    RetriesSpent {
        /// The last failure.
        last: Box<SessionError>,
        /// How often it was tried again.
        tries: u32,
        /// The committed frontier, if there is one.
        committed: Option<Frontier>,
    },
    /// `open` or `checkpoint` answered `conflict`, which only `write` may.
    SinkConfused(&'static str),
    /// One timestamp, or one range between two progress rows, is larger than what may be held.
    TimestampTooLarge {
        /// The limit in bytes.
        limit: u64,
    },
    /// Changes could not be kept on disk.
    Spill(String),
    /// Rows that must not be lost could not be kept.
    DeadLetter(String),
    /// Several rows have one key, and the operator wants to decide.
    KeyViolation {
        /// The object.
        object: String,
        /// When.
        time: u64,
    },
    /// The key watch cannot track so many duplicates.
    TooManyDuplicates(String),
    /// The same for a sink that recovers by itself.
    #[doc(hidden)]
    AwaitingUniqueKeys(String),
    /// The rows of a duplicated key contradict the subscriptions.
    #[doc(hidden)]
    DuplicateNotFound(String),
    /// A snapshot has to start again.
    Refreshed(String),
    /// A streamed snapshot has fewer rows than were announced to the sink.
    Recount(String),
    /// An event sink has a gap, and nothing to compute the difference from.
    #[doc(hidden)]
    NoLedger {
        /// The object.
        object: String,
        /// Why there is a gap.
        cause: GapCause,
    },
    /// The ledger cannot be used. The message says what to do.
    #[doc(hidden)]
    Ledger(String),
    /// An event sink has no checkpoint, although its ledger shows that it has sent events.
    #[doc(hidden)]
    CheckpointMissing,
    /// The ledger at this location is stamped by another sink.
    ForeignState(String),
    /// A flag would send the changes that the configured receiver has yet to get to another one.
    #[doc(hidden)]
    ReceiverOverridden(String),
    /// The store of dead letters cannot be used, and a retry would not help.
    #[doc(hidden)]
    DeadLetterStore(String),
    /// A first snapshot could delete the rows of other writers.
    #[doc(hidden)]
    OtherRows(Box<crate::message::Message>),
    /// The driver broke the rules of this crate.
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
                | CatalogError::SchemaChangePending { .. }
                | CatalogError::Narrowed { .. }
                | CatalogError::DeclaredColumns { .. }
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
                CatalogError::SharedTarget => "other-rows",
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
            Self::OtherRows(_) => "other-rows",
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
            Self::DeadLetter(_) | Self::DeadLetterStore(_) => "dead-letter",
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
