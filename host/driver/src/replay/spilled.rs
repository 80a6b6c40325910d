//! Keeps the rows of a large repair or replay on disk until they are written.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use mz_sink_core::chunk::Chunk;
use mz_sink_core::keys::correlation_key;
use mz_sink_core::release::Segment;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::View;
use mz_sink_replay::Replayed;

use crate::batch::select;
use crate::disk::blocking;
use crate::spill::{Spill, SpillStore};

/// The spilled rows of one command.
pub(super) struct SpilledRows {
    pub(super) spill: Spill,
    next_id: AtomicU64,
}

fn failed(error: std::io::Error) -> SessionError {
    SessionError::Spill(error.to_string())
}

impl SpilledRows {
    pub(super) fn new(store: Arc<dyn SpillStore>) -> Self {
        Self {
            spill: Spill::new(store),
            next_id: AtomicU64::new(0),
        }
    }

    pub(super) fn store(&self, rows: Arc<Chunk>) -> Result<Segment, SessionError> {
        let id = self.next_id.fetch_add(1, Relaxed);
        self.spill.add(id, rows.clone());
        blocking(|| self.spill.write(id)).map_err(failed)?;
        Ok(Segment {
            id,
            chunk: None,
            ..Segment::alone(rows)
        })
    }

    /// Adds `segments` to `replayed`, without its outdated rows.
    pub(super) fn add_to(
        &self,
        replayed: &mut Replayed,
        segments: Vec<Segment>,
        (sink_id, view): (&str, &View),
    ) -> Result<(), SessionError> {
        if replayed.outdated.is_empty() {
            replayed.spilled = segments;
            return Ok(());
        }
        for segment in segments {
            let rows = self.spill.read(segment.id).map_err(failed)?;
            let is_current = |row: &usize| {
                !replayed
                    .outdated
                    .contains(&correlation_key(sink_id, view, &rows, *row))
            };
            let current = select(&rows, (0..rows.rows()).filter(is_current));
            if current.rows() == segment.rows {
                replayed.spilled.push(segment);
            } else if current.rows() > 0 {
                replayed.spilled.push(self.store(current)?);
            }
        }
        Ok(())
    }
}
