//! The checkpoints that a replay stores.

use std::sync::Arc;

use super::{ReplayError, Replayed};
use crate::batch::BatchInfo;
use crate::checkpoint::Checkpoint;
use crate::chunk::Chunk;
use crate::types::Frontier;

/// The texts of the writes: one takes the epoch, one writes the rows.
#[derive(Clone, Debug)]
pub struct Writes {
    /// The text that must be stored before the replay.
    pub stored: String,
    /// Takes the epoch, and holds the sink.
    pub claim: String,
    /// The text that is stored with the rows. It gives the sink back.
    pub next: String,
    /// Gives the sink back without rows, after a failure.
    pub release: String,
    /// The committed frontier, which does not change.
    pub frontier: Frontier,
    claimed: Checkpoint,
    command: u64,
}

impl Writes {
    /// `stored` is the text of `found`; `command` must differ between any two replays.
    ///
    /// # Errors
    /// [`ReplayError::NothingCommitted`]; [`CheckpointError::TooLong`].
    pub fn new(
        stored: &str,
        found: &Checkpoint,
        component: &str,
        command: u64,
    ) -> Result<Self, ReplayError> {
        let frontier = found.frontier.ok_or(ReplayError::NothingCommitted)?;
        let claimed = Checkpoint {
            epoch: found.epoch + 1,
            component: component.into(),
            ..found.clone()
        };
        let text = |holds: bool, attempt: u32| {
            let next = Checkpoint {
                nonce: found
                    .annotations()
                    .append_to(Checkpoint::nonce_of_command(holds, command, attempt)),
                ..claimed.clone()
            };
            next.encode()
        };
        Ok(Self {
            stored: stored.into(),
            claim: text(true, 1)?,
            next: text(false, 2)?,
            release: text(false, 3)?,
            frontier,
            claimed,
            command,
        })
    }

    /// [`Self::next`] for these rows. It records those that must not be written twice. Internal.
    #[doc(hidden)]
    pub fn next_for(&self, replayed: &[Replayed]) -> Result<String, ReplayError> {
        let mut annotations = self.claimed.annotations();
        for (view, range) in replayed.iter().filter_map(|it| it.unrepeatable.clone()) {
            let known = annotations.replayed.entry(view).or_insert(range);
            *known = (known.0.min(range.0), known.1.max(range.1));
        }
        let next = Checkpoint {
            nonce: annotations.append_to(Checkpoint::nonce_of_command(false, self.command, 2)),
            ..self.claimed.clone()
        };
        Ok(next.encode()?)
    }

    /// The text after write number `write` of several, which still holds the sink. Internal.
    #[doc(hidden)]
    pub fn held(&self, write: usize) -> Result<String, ReplayError> {
        let mut held = self.claimed.clone();
        held.nonce = held.annotations().append_to(Checkpoint::nonce_of_command(
            true,
            self.command,
            u32::try_from(write).unwrap_or(u32::MAX).saturating_add(4),
        ));
        Ok(held.encode()?)
    }

    /// The description of the batch for the sink. The rows are below the committed frontier.
    pub fn info(&self, rows: &[Arc<Chunk>]) -> BatchInfo {
        let first = rows.iter().flat_map(|c| &c.timestamps).min();
        BatchInfo {
            lower: first.copied().unwrap_or(self.frontier),
            upper: self.frontier,
            committed: Some(self.frontier),
            generation: self.claimed.generation,
            epoch: self.claimed.epoch,
            rows: rows.iter().map(|c| c.rows() as u64).sum(),
            bytes: rows.iter().map(|c| c.byte_len() as u64).sum(),
            snapshot_of: Vec::new(),
        }
    }
}
