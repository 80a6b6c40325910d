//! Chooses the FETCH statements that read a cursor, and detects the end of its stream.
//!
//! An empty FETCH with a timeout returns at once if the stream has ended, and at its timeout if the
//! stream is only idle. That timing is merely a hint, so a FETCH without a timeout follows, whose empty
//! response proves the end.

use std::time::Duration;

use crate::planted::{self, Planted};
use crate::statements;

/// The next FETCH of a cursor.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fetch {
    /// How long the FETCH stays open. Rows are streamed meanwhile, so this adds no latency.
    timeout: Duration,
    /// The connection counts as dead if the server stays silent for this long beyond the timeout.
    silence: Duration,
    /// Whether the FETCH has no timeout.
    proves_end: bool,
}

/// The state of the stream after a FETCH has completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fetched {
    More,
    /// The FETCH reached its timeout without a row.
    Quiet,
    Ended,
}

impl Fetch {
    /// The first FETCH of a worker, which can afford to replace a slow connection.
    pub(crate) const WORKER: Self = Self {
        timeout: Duration::from_secs(5),
        silence: Duration::from_secs(30),
        proves_end: false,
    };

    /// The first FETCH of `tail`, which cannot reconnect. The first row of a snapshot arrives only
    /// when its dataflow is ready.
    pub(crate) const LIVE: Self = Self {
        timeout: Duration::from_secs(1),
        silence: Duration::from_secs(600),
        proves_end: false,
    };

    /// The first FETCH of other commands, which fail if their stream never begins.
    pub(crate) const COMMAND: Self = Self {
        proves_end: true,
        ..Self::LIVE
    };

    /// Returns the SQL, and how long the server may be silent during it.
    pub(crate) fn statement(self) -> (String, Duration) {
        if self.proves_end {
            (statements::fetch_or_end(), self.silence)
        } else {
            (statements::fetch(self.timeout), self.timeout + self.silence)
        }
    }

    /// Moves on to the next FETCH after this one has completed.
    pub(crate) fn complete(&mut self, has_rows: bool, took: Duration) -> Fetched {
        if !has_rows && (self.proves_end || planted::is(Planted::EmptyFetchIsEnd)) {
            return Fetched::Ended;
        }
        self.proves_end = !has_rows && took < self.timeout / 2;
        if has_rows || self.proves_end {
            Fetched::More
        } else {
            Fetched::Quiet
        }
    }
}
