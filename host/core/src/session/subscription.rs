//! Reads one view on one connection, as a series of pieces that look like one stream.
//!
//! ```text
//!   a worker's session ──────────────────────────────────┬─> Scan ──────────> Connection
//!   verify, repair, replay, record, tail ──> ViewReader ─┘   (which piece)    (DECLARE, FETCH)
//! ```
//!
//! The owner starts each piece, because a piece may have to wait for the memory budget.

use super::connection::{Connection, SourceError, Step};
use super::{Command, Context, Now, SessionError, SourceCommand, SourceEvent};
use crate::classify::{ErrorClass, Phase, classify, is_dropped_id};
use crate::decode::Fields;
use crate::fetch::Fetch;
use crate::scan::{NarrowError, ProgressRow, Scan};

#[cfg(test)]
mod tests;

impl Scan {
    /// Starts the current piece on `connection`. `stays_readable` says whether the server keeps the
    /// history for later pieces.
    pub(super) fn open_piece(
        &mut self,
        stays_readable: bool,
        connection: &mut Connection,
        cx: &mut Context,
    ) {
        self.fit(cx.now, stays_readable);
        connection.subscribe(self.statements(), cx);
    }

    /// Turns the end of a piece, or an error that another piece avoids, into [`Step::NextPiece`].
    /// Other results of `connection` pass through.
    pub(super) fn handle(
        &mut self,
        step: Result<Step, SourceError>,
        columns: usize,
        connection: &mut Connection,
        cx: &mut Context,
    ) -> Result<Step, SourceError> {
        let class = ErrorClass::ResultTooLarge;
        let progress = match step {
            Ok(Step::Ended) if !self.is_last_piece() => self.advance(columns),
            Err(SourceError::Server(_, error)) if self.relation.drop_refused_bound(&error) => None,
            Err(SourceError::Server(phase, error))
                if classify(phase, error.code.as_deref(), &error.message) == class =>
            {
                let error = SessionError::Server { class, error };
                self.narrow().map_err(|cause| match cause {
                    NarrowError::Indivisible => SourceError::Final(error),
                    NarrowError::Interrupted => SourceError::Temporary(error),
                })?;
                None
            }
            step => return step,
        };
        // The stream must not count as ended while its next piece waits for memory.
        connection.reset(cx);
        Ok(Step::NextPiece(progress))
    }
}

/// A subscription of a command, on a connection that is already open and without retries.
///
/// Execute each [`Self::poll_command`], pass its rows through [`Self::filter`] and its result to
/// [`Self::handle`]. Call [`Self::open_piece`] whenever [`Self::is_due`], until [`Self::has_ended`].
#[derive(Debug)]
pub struct ViewReader {
    scan: Scan,
    connection: Connection,
    cx: Context,
    columns: usize,
    has_ended: bool,
}

impl ViewReader {
    /// Creates a reader whose first piece is due.
    pub fn new(scan: Scan) -> Self {
        let first_fetch = if scan.relation.is_live {
            Fetch::LIVE
        } else {
            Fetch::COMMAND
        };
        Self {
            scan,
            connection: Connection::borrowed(first_fetch),
            cx: Context::default(),
            columns: 0,
            has_ended: false,
        }
    }

    /// Returns the position of the subscription.
    pub fn scan(&self) -> &Scan {
        &self.scan
    }

    /// Replaces a subscription that has failed.
    pub fn restart(&mut self, scan: Scan) {
        self.scan = scan;
        self.connection.reset(&mut self.cx);
    }

    /// Returns whether the next piece can start. The connection is then outside of a transaction.
    pub fn is_due(&self) -> bool {
        self.connection.is_idle() && !self.has_ended
    }

    /// Returns whether the last piece has ended. One more command ends its transaction.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Returns whether the running piece is the last one and has begun, so that no other connection
    /// has to keep the view's history readable.
    pub fn holds_history(&self) -> bool {
        self.connection.is_fetching() && self.scan.holds_history()
    }

    /// Makes a result that is too large fail the subscription. Without a hold, smaller pieces would
    /// usually fail too, with an error about lost history that hides the cause.
    pub fn stop_dividing(&mut self) {
        self.scan.relation.is_live = true;
    }

    /// Starts the piece that is due.
    pub fn open_piece(&mut self, now: Now) {
        self.cx.now = now;
        (self.scan).open_piece(true, &mut self.connection, &mut self.cx);
    }

    /// Returns the next statement, which is a `Run` or a `Fetch`.
    pub fn poll_command(&mut self) -> Option<SourceCommand> {
        match self.cx.pop()? {
            Command::Source { command, .. } => Some(command),
            _ => None,
        }
    }

    /// Returns the rows of a FETCH that belong to the stream.
    pub fn filter<R: Fields>(&mut self, rows: impl Iterator<Item = R>) -> impl Iterator<Item = R> {
        rows.filter(|row| {
            self.columns = row.len();
            self.connection.accepts_row() && self.scan.accepts(row)
        })
    }

    /// Handles the result of a statement. Returns a further row of the stream if that completes a
    /// window of time.
    ///
    /// # Errors
    /// Returns an error of the server that smaller pieces cannot avoid. It quotes no row values.
    pub fn handle(
        &mut self,
        now: Now,
        event: SourceEvent,
    ) -> Result<Option<ProgressRow>, SessionError> {
        self.cx.now = now;
        let connection = &mut self.connection;
        let cx = &mut self.cx;
        let step = connection.handle(event, None, cx);
        match self.scan.handle(step, self.columns, connection, cx) {
            Ok(Step::NextPiece(progress)) => Ok(progress),
            Ok(Step::Ended) => {
                self.has_ended = true;
                connection.execute("COMMIT".into(), Phase::SetUp, cx);
                Ok(None)
            }
            Ok(_) => Ok(None),
            Err(SourceError::Server(phase, mut error)) => {
                let mut class = classify(phase, error.code.as_deref(), &error.message);
                if is_dropped_id(&error) {
                    class = ErrorClass::ObjectDropped;
                } else if class == ErrorClass::Fatal {
                    self.scan.redact(&mut error);
                }
                Err(SessionError::Server { class, error }.in_relation(&self.scan.relation.name))
            }
            Err(SourceError::Temporary(error) | SourceError::Final(error)) => Err(error),
        }
    }
}
