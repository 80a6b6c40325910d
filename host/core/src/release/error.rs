//! Protocol violations in a SUBSCRIBE stream.

use crate::decode::{DecodeError, Decoder, Fields};
use crate::types::{Frontier, Timestamp};

/// A SUBSCRIBE stream violated a rule on which correct delivery depends. Never contains row values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StreamError {
    /// A row cannot be decoded.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A change arrived for a timestamp that was already closed.
    #[error("a change at {time} arrived after the frontier had reached {frontier}")]
    BelowFrontier {
        /// The timestamp of the change.
        time: Timestamp,
        /// The frontier that the server had already announced.
        frontier: Frontier,
    },
    /// A progress row had a lower timestamp than an earlier progress row.
    #[error("the frontier regressed from {from} to {to}")]
    FrontierWentBack {
        /// The earlier frontier.
        from: Frontier,
        /// The lower frontier that followed.
        to: Frontier,
    },
    /// A change had a lower timestamp than the preceding change.
    #[error("a change at {time} arrived after one at {after}")]
    OutOfOrder {
        /// The timestamp of the change.
        time: Timestamp,
        /// The timestamp of the preceding change.
        after: Timestamp,
    },
    /// The stream did not start at the requested AS OF.
    #[error("the stream starts at {found}, but AS OF {expected} was requested")]
    WrongStart {
        /// The requested AS OF.
        expected: Timestamp,
        /// The timestamp of the first progress row.
        found: Timestamp,
    },
    /// A change arrived before the first progress row.
    #[error("a change arrived before the first progress row")]
    NoStart,
    /// The stream ended before any timestamp was closed.
    #[error("the stream ended before any timestamp was complete")]
    EndedBeforeStart,
    /// A row cannot be decoded, but its timestamp is known.
    #[error("at timestamp {time}, {error}")]
    Undecodable {
        /// The timestamp of the row.
        time: Timestamp,
        /// Why the row cannot be decoded.
        error: DecodeError,
    },
    /// The view changed between the time at which its snapshot was read and the later time that the
    /// snapshot represents.
    #[error("the view was refreshed while its snapshot started")]
    Refreshed,
    /// The number of rows received in all slices of a snapshot differs from the server's row count.
    #[error("its snapshot has {found} rows, but {expected} were counted")]
    WrongCount {
        /// The number of rows that the server counted.
        expected: u64,
        /// The number of rows that arrived in all slices.
        found: u64,
    },
}

impl StreamError {
    /// Adds the row's timestamp to a decoding error.
    #[must_use]
    pub fn at(self, decoder: &Decoder, row: &(impl Fields + ?Sized)) -> Self {
        match (self, decoder.time_of(row)) {
            (Self::Decode(error), Some(time)) => Self::Undecodable { time, error },
            (other, _) => other,
        }
    }
}
