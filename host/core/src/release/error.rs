//! The ways in which a stream can break its rules.

use crate::decode::{DecodeError, Decoder, Fields};
use crate::types::{Frontier, Timestamp};

/// The stream broke a rule that everything else rests on. No values inside.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StreamError {
    /// A row that cannot be decoded.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A change at a time that had been closed.
    #[error("a change at {time} arrived after the frontier had reached {frontier}")]
    BelowFrontier {
        /// Of the change.
        time: Timestamp,
        /// Already announced.
        frontier: Frontier,
    },
    /// A progress row below an earlier one.
    #[error("the frontier regressed from {from} to {to}")]
    FrontierWentBack {
        /// The earlier frontier.
        from: Frontier,
        /// The later, lower one.
        to: Frontier,
    },
    /// Changes come in time order between two progress rows.
    #[error("a change at {time} arrived after one at {after}")]
    OutOfOrder {
        /// Of the change.
        time: Timestamp,
        /// Of the change before it.
        after: Timestamp,
    },
    /// The stream does not start at the AS OF that was asked for.
    #[error("the stream starts at {found}, but AS OF {expected} was requested")]
    WrongStart {
        /// Asked for.
        expected: Timestamp,
        /// The first progress row.
        found: Timestamp,
    },
    /// A change before the first progress row.
    #[error("a change arrived before the first progress row")]
    NoStart,
    /// The end before anything was closed.
    #[error("the stream ended before any timestamp was complete")]
    EndedBeforeStart,
    /// A row at a known time that cannot be decoded.
    #[error("at timestamp {time}, {error}")]
    Undecodable {
        /// Of the row.
        time: Timestamp,
        /// What is wrong with it.
        error: DecodeError,
    },
    /// A change between the time at which a snapshot was read and the time that it stands for.
    #[error("the view was refreshed while its snapshot started")]
    Refreshed,
    /// The slices of a snapshot do not add up to the server's own count.
    #[error("its snapshot has {found} rows, but {expected} were counted")]
    WrongCount {
        /// Counted.
        expected: u64,
        /// Received.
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
