//! Turns the rows that a server rejects into dead letters, unless it rejects a whole snapshot.

use super::target::Place;
use crate::batch::Batch;
use crate::error::Error;
use crate::row_loss::{ACCEPT_ADVICE, OnRejectedSnapshot};

/// The maximum number of rejected snapshot rows to hold back. The snapshot fails once the server
/// has rejected this many rows without accepting any.
const MAX_HELD: usize = 1000;

/// A row that the server rejected.
pub struct RejectedRow {
    /// The row's position in the batch.
    pub position: u64,
    /// The category of the dead letter.
    pub category: &'static str,
    /// The sink's description of the problem, which must not contain row values.
    pub message: String,
    /// The server's own error message, which may quote row values.
    pub server_message: String,
}

impl RejectedRow {
    /// Makes the row a dead letter.
    pub fn reject(&self, batch: &mut impl Batch) -> Result<(), Error> {
        Ok(batch.reject_with_server_message(
            self.position,
            self.category,
            &self.message,
            &self.server_message,
        )?)
    }
}

/// The rejected rows of one view in one batch.
///
/// The rejections of a snapshot are held back until the server accepts a row. If the server accepts
/// no row, the rows are unlikely to be the cause, and readers must not be switched to an empty
/// incarnation. Unlike [`row_loss`](crate::row_loss), this also stops a first snapshot, and stops it early.
pub struct Rejections {
    view: String,
    /// Whether a snapshot's rejections need an accepted row as evidence that the rows are at fault.
    needs_evidence: bool,
    held: Vec<RejectedRow>,
}

impl Rejections {
    /// Creates an empty list of rejections for the view named `view`.
    #[must_use]
    pub fn new(view: &str, policy: OnRejectedSnapshot) -> Self {
        Self {
            view: view.into(),
            needs_evidence: policy == OnRejectedSnapshot::Stop,
            held: Vec::new(),
        }
    }

    /// Records that the server accepted a row.
    pub fn accepted(&mut self) {
        self.needs_evidence = false;
    }

    /// Makes `row` a dead letter. `place` is the incarnation that the row was sent to. If that
    /// incarnation is loading a snapshot, the dead letter may be postponed until [`Self::flush`].
    pub fn add(
        &mut self,
        row: RejectedRow,
        place: &Place,
        batch: &mut impl Batch,
    ) -> Result<(), Error> {
        if !place.is_new {
            return row.reject(batch);
        }
        self.held.push(row);
        if !self.needs_evidence || self.held.len() >= MAX_HELD {
            self.flush(batch)?;
        }
        Ok(())
    }

    /// Makes dead letters of the rejected rows that [`Self::add`] has held back. Fails if several
    /// rows are held and the server has accepted none. Call this at the end of the batch.
    pub fn flush(&mut self, batch: &mut impl Batch) -> Result<(), Error> {
        if !self.needs_evidence || self.held.len() <= 1 {
            return self.held.drain(..).try_for_each(|row| row.reject(batch));
        }
        // The snapshot fails, but its first rejected row still becomes a dead letter, so that the
        // operator can read the server's message there.
        self.held[0].reject(batch)?;
        Err(Error::permanent(
            "all-rows-rejected",
            format!(
                "the server rejected {} rows of the snapshot of view `{}` and accepted none. The \
                 first is a dead letter: {}",
                self.held.len(),
                self.view,
                self.held[0].message.trim_end_matches('.')
            ),
        )
        .advise(format!(
            "Fix the cause or the rows, and restart the sink. {ACCEPT_ADVICE}"
        )))
    }
}
