//! Why a replay fails, or leaves a dead letter in its store.

use mz_sink_compare::PageError;
use mz_sink_core::checkpoint::CheckpointError;
use mz_sink_core::decode::DecodeError;
use mz_sink_core::release::StreamError;
use mz_sink_core::types::{Frontier, Timestamp};
use mz_sink_message::Message;

/// Why dead letters cannot be replayed. Never contains values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("{}", self.message())]
pub enum ReplayError {
    /// The target has no checkpoint, or its checkpoint records no commit.
    NothingCommitted,
    /// A dead letter's batch is not committed yet, so the sink will receive the row again anyway.
    TooEarly {
        /// The committed frontier.
        frontier: Frontier,
        /// The timestamp of the dead letter.
        time: Timestamp,
    },
    /// A dead letter belongs to a view that is not in the configuration.
    OtherView {
        /// The view that the dead letter names.
        view: String,
    },
    /// A dead letter belongs to a different sink id than the configuration has.
    OtherSink {
        /// The sink id of the dead letter.
        found: String,
        /// The sink id in the configuration.
        expected: String,
    },
    /// The arguments of a resend do not fit the sink.
    Request(Message),
    /// Materialize no longer has the changes that a resend asks for.
    PeriodLost {
        /// The first timestamp whose changes it has, if the catalog shows that.
        earliest: Option<Timestamp>,
    },
    /// The subscription that reads the view violated the protocol.
    #[error(transparent)]
    Stream(#[from] StreamError),
    /// The sink's `read-back` returned an invalid page.
    Page(#[from] PageError),
    /// The checkpoint cannot be written.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}

impl ReplayError {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::NothingCommitted => Message::new(
                "nothing is committed in the target yet, so the first snapshot will deliver these \
                 rows",
            )
            .advise("run the sink instead"),
            Self::TooEarly { frontier, time } => Message::new(format!(
                "the target is only committed up to {frontier}, but a dead letter is from {time}"
            ))
            .advise("run the sink until it has committed that time, then try again"),
            Self::OtherView { view } => Message::new(format!(
                "a dead letter belongs to the view {view:?}, which this configuration does not have"
            ))
            .advise("select others with --view, or discard it"),
            Self::OtherSink { found, expected } => Message::new(format!(
                "a dead letter belongs to the sink id {found:?}, but the configuration has \
                 {expected:?}"
            ))
            .advise("select others with --sink-id"),
            Self::Request(message) => message.clone(),
            Self::PeriodLost { .. } => Message::new(
                "nothing was sent, because Materialize no longer has the changes of that period",
            ),
            Self::Stream(error) => Message::new(error),
            Self::Page(error) => {
                Message::new(format!("a page of the target cannot be read: {error}"))
            }
            Self::Checkpoint(error) => error.message(),
        }
    }
}

impl From<DecodeError> for ReplayError {
    fn from(error: DecodeError) -> Self {
        Self::Stream(error.into())
    }
}

/// Why a dead letter that was selected for replay remains in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Stays {
    /// The view still has several rows with the dead letter's key.
    KeyViolation,
    /// An older version of the host stored the dead letter without the values that a replay needs.
    NoValues,
    /// The dead letter's values do not match the view's current columns.
    OtherColumns,
    /// The sink rejected the row again.
    Refused,
    /// The sink rejected the row again, and the view still has a row with NULL in its key.
    NullKey,
    /// The key changed at the last committed timestamp. Replayed rows carry that same timestamp, so
    /// the target might ignore them.
    JustChanged,
    /// The sink rejected the same event again.
    EventRefused,
    /// The sink rejected the version of a history again.
    VersionRefused,
    /// The target stores row counts but cannot be read back, and its count of this row is unknown.
    CountUnknown,
    /// The dead letter is an update with its previous row, but the sink no longer requests previous
    /// rows.
    PairedUpdate,
    /// The row has left the view, and the target keeps such rows but may never have stored this one.
    OnlyCopy,
    /// The row has left the view, and its record in a shared target may be another writer's.
    PossibleLeftover,
    /// The event is outdated, and the receiver has not accepted the current row that must follow it.
    NoFollowUp,
    /// The row has left the view since a resend selected it.
    LeftView,
}

impl std::fmt::Display for Stays {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::KeyViolation => "several rows still have its key",
            Self::LeftView => "its row has left the view meanwhile",
            Self::NoValues => "an older version wrote it without values that are now required",
            Self::OtherColumns => "its columns no longer match the view",
            Self::Refused => {
                "the sink rejected the row again; fix the cause in the target, or fix the row in the \
                 view and run the sink until it has committed that change"
            }
            Self::EventRefused => {
                "the sink rejected the event again; fix the receiver, or discard the event if a \
                 later one has replaced it"
            }
            Self::VersionRefused => {
                "the history refused this version again; fix its table, or discard the version. A \
                 change in the view does not replace it"
            }
            Self::CountUnknown => {
                "the sink cannot read its target back, and the row may have been deleted or replayed \
                 since, so a replay could duplicate it; remove it with `mz-wasm-sink dlq discard` and run \
                 `mz-wasm-sink resnapshot`, which writes the current rows"
            }
            Self::PairedUpdate => {
                "it is an update with its previous row, which a plain event cannot express; replay \
                 it with the former `event_format`"
            }
            Self::OnlyCopy => {
                "its row has left the view, so the dead letter may be the only copy; print it with \
                 `mz-wasm-sink dlq show`, insert it into the target as a deleted row unless the target \
                 has a later version of that row, and then discard it"
            }
            Self::PossibleLeftover => {
                "its record may be another writer's, so the sink does not delete it; print its key \
                 with `mz-wasm-sink dlq show`, check the record in the target, and then discard it"
            }
            Self::NoFollowUp => {
                "the event was sent, but it is outdated, and the current row that must follow it was \
                 rejected or is duplicated; fix the receiver or the view, and replay it again"
            }
            Self::NullKey => {
                "the object still holds a row with NULL in its key; change that, or discard it"
            }
            Self::JustChanged => {
                "its key changed at the end of the last commit: try again once the sink has \
                 committed more"
            }
        })
    }
}
