//! Turns the rows that a server rejects into dead letters, unless it rejects a whole snapshot.

use super::target::Place;
use crate::batch::Batch;
use crate::error::Error;

/// A snapshot stops when this many rows were rejected and none was accepted.
const MAX_HELD: usize = 1000;

/// A row that the server rejected.
pub struct RejectedRow {
    /// Its position in the batch.
    pub position: u64,
    /// The category of the dead letter.
    pub category: &'static str,
    /// Without row values.
    pub message: String,
    /// It may quote row values.
    pub server_message: String,
}

impl RejectedRow {
    /// Makes it a dead letter.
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
/// Those of a snapshot are held back until the server accepts a row. If it accepts none, the cause is unlikely
/// to be in the rows, and readers must not be switched to an empty incarnation.
pub struct Rejections {
    view: String,
    has_accepted: bool,
    held: Vec<RejectedRow>,
}

impl Rejections {
    /// For the view with this name.
    #[must_use]
    pub fn new(view: &str) -> Self {
        Self {
            view: view.into(),
            has_accepted: false,
            held: Vec::new(),
        }
    }

    /// Records that the server accepted a row.
    pub fn accepted(&mut self) {
        self.has_accepted = true;
    }

    /// Rejects a row that was written to `place`, now or in [`Self::flush`].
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
        if self.has_accepted || self.held.len() >= MAX_HELD {
            self.flush(batch)?;
        }
        Ok(())
    }

    /// Rejects the rows that are held back. Call it at the end of the batch.
    pub fn flush(&mut self, batch: &mut impl Batch) -> Result<(), Error> {
        if self.has_accepted || self.held.len() <= 1 {
            return self.held.drain(..).try_for_each(|row| row.reject(batch));
        }
        // One dead letter lets the operator see the server's message.
        self.held[0].reject(batch)?;
        Err(Error::permanent(
            "all-rows-rejected",
            format!(
                "the server rejected {} rows of the snapshot of view `{}` and accepted none. The first \
                 is a dead letter: {}. Fix the cause or the rows, and restart the sink",
                self.held.len(),
                self.view,
                self.held[0].message.trim_end_matches('.')
            ),
        ))
    }
}
