//! The checkpoints that a replay stores.

use mz_sink_core::batch::BatchInfo;
use mz_sink_core::checkpoint::{Checkpoint, CommandState};
use mz_sink_core::release::Segment;
use mz_sink_core::types::Frontier;

use super::{ReplayError, Replayed};

/// The encoded checkpoints of a replay. The first write claims a new epoch, and the last write
/// stores the rows and releases the sink.
#[derive(Clone, Debug)]
pub struct Writes {
    /// The checkpoint that the target is expected to hold before the replay.
    pub stored: String,
    /// The checkpoint that claims a new epoch and makes a running worker wait.
    pub claim: String,
    /// The checkpoint that is stored with the rows. It lets a waiting worker continue.
    pub next: String,
    /// The checkpoint that lets a waiting worker continue after a failure, without writing rows.
    pub release: String,
    /// The committed frontier, which does not change.
    pub frontier: Frontier,
    claimed: Checkpoint,
    command: u64,
}

impl Writes {
    /// Prepares the checkpoints. `stored` is the encoded form of `found`, and `command` must be
    /// unique to this replay.
    ///
    /// # Errors
    /// Returns [`ReplayError::NothingCommitted`] if `found` has no frontier, and
    /// [`ReplayError::Checkpoint`] if a checkpoint is too long to store.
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
        let text = |state: CommandState, attempt: u32| {
            let next = Checkpoint {
                nonce: found.nonce.for_command(state, command, attempt),
                ..claimed.clone()
            };
            next.encode()
        };
        Ok(Self {
            stored: stored.into(),
            claim: text(CommandState::Held, 1)?,
            next: text(CommandState::Released, 2)?,
            release: text(CommandState::Released, 3)?,
            frontier,
            claimed,
            command,
        })
    }

    /// Returns the checkpoint [`Self::next`], extended with the timestamp ranges that a later
    /// replay must not write again.
    pub fn next_for(&self, replayed: &[Replayed]) -> Result<String, ReplayError> {
        let mut next = self.claimed.clone();
        next.annotate(|annotations| {
            let ranges = replayed
                .iter()
                .filter_map(|result| result.unrepeatable.clone());
            for (view, range) in ranges {
                let known = annotations.replayed.entry(view).or_insert(range);
                *known = (known.0.min(range.0), known.1.max(range.1));
            }
        });
        // Only a repair follows a comparison, so only a repair restores a target that has lost rows.
        let is_complete_repair =
            replayed.iter().any(Replayed::is_repair) && replayed.iter().all(Replayed::is_complete);
        let state = if is_complete_repair {
            CommandState::Repaired
        } else {
            CommandState::Released
        };
        next.nonce = next.nonce.for_command(state, self.command, 2);
        Ok(next.encode()?)
    }

    /// Returns the checkpoint for an intermediate write, when a replay needs several writes.
    /// `write` is the number of that write. The checkpoint keeps a running worker waiting.
    pub fn held(&self, write: usize) -> Result<String, ReplayError> {
        let mut held = self.claimed.clone();
        let attempt = u32::try_from(write).unwrap_or(u32::MAX).saturating_add(4);
        held.nonce = held
            .nonce
            .for_command(CommandState::Held, self.command, attempt);
        Ok(held.encode()?)
    }

    /// Describes `rows` as a batch for the sink. All of the rows are below the committed frontier.
    pub fn info(&self, rows: &[Segment]) -> BatchInfo {
        let first = rows.iter().map(|segment| match &segment.chunk {
            Some(chunk) => chunk.timestamps.iter().copied().fold(segment.min, Ord::min),
            None => segment.min,
        });
        BatchInfo {
            lower: first.min().unwrap_or(self.frontier),
            upper: self.frontier,
            committed: Some(self.frontier),
            generation: self.claimed.generation,
            epoch: self.claimed.epoch,
            rows: rows.iter().map(|segment| segment.rows as u64).sum(),
            bytes: rows.iter().map(|segment| segment.bytes as u64).sum(),
            snapshot_of: Vec::new(),
        }
    }
}
