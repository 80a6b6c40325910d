//! Keeps the puts that a late delete [overtakes](mz_sink_core::ledger::Overtaken) in doubt, from
//! before that delete is sent until they are delivered again.
//!
//! ```text
//!   delete a (refused) ──> put c ──> delete a ──> put c
//!                        (overtaken)   (late)
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mz_sink_core::chunk::Chunk;
use mz_sink_core::delivery::{Origin, PieceOutcome, Rejection};
use mz_sink_core::session::Write;
use mz_sink_core::types::{Op, Timestamp, View};

use super::leased::Marks;
use super::{Error, Ledger};

/// The late deletes of a piece by their indexes in it, each with the time of its first refusal.
pub(crate) type LateDeletes = BTreeMap<u64, Timestamp>;

impl Ledger {
    /// Returns the indexes of the views whose overtaken puts needed a resync at the last inspection.
    pub(crate) fn views_with_overtaken_puts(&self, views: &[View]) -> BTreeSet<u32> {
        let count = if self.needs_resync { views.len() } else { 0 };
        (0..count as u32).collect()
    }

    /// Finds the late deletes in a piece. `is_retry` says whether the piece repeats refused rows.
    pub(crate) async fn late_deletes(
        &mut self,
        views: &[View],
        chunks: &[Arc<Chunk>],
        origin: Origin,
        is_retry: bool,
    ) -> Result<LateDeletes, Error> {
        let mut late = LateDeletes::new();
        let start = match origin {
            Origin::Batch { .. } if !is_retry && !self.is_interrupted() => return Ok(late),
            Origin::Batch { since } => since,
            Origin::Replay | Origin::Repair => self.command_start.unwrap_or(0),
        };
        let mut first = 0;
        for chunk in chunks {
            let deletes = (0..chunk.rows()).filter(|row| chunk.op(*row) == Op::Delete);
            let deletes = Vec::from_iter(deletes.map(|row| (&**chunk, row)));
            let records = self.records(&views[chunk.view as usize], &deletes).await?;
            for ((_, row), (_, record)) in deletes.into_iter().zip(records) {
                let refused_at = record.refused_at(origin, start);
                late.extend(refused_at.map(|time| (first + row as u64, time)));
            }
            first += chunk.rows() as u64;
        }
        Ok(late)
    }

    /// Records in memory which deletes of a piece wait for another attempt. `rejected` has each rejected
    /// row by its index, with its rejection unless that has become a dead letter.
    pub(crate) fn track_deletes(
        &mut self,
        views: &[View],
        chunks: &[Arc<Chunk>],
        marks: &Marks,
        outcome: PieceOutcome,
        rejected: &BTreeMap<u64, Option<Rejection>>,
    ) {
        let rows = chunks
            .iter()
            .flat_map(|chunk| (0..chunk.rows()).map(move |row| (chunk, row)));
        for (index, (chunk, row)) in (0..).zip(rows) {
            let rejection = rejected.get(&index);
            let is_late = marks.late_deletes.contains_key(&index);
            let is_queued =
                outcome == PieceOutcome::Conflict || rejection.is_some_and(Option::is_some);
            let is_delivered = outcome == PieceOutcome::Delivered && rejection.is_none();
            let has_changed = if is_late { is_delivered } else { is_queued };
            if has_changed && chunk.op(row) == Op::Delete {
                let change = self.conflict_key(&views[chunk.view as usize], chunk, row);
                let queued = &mut self.log.manifest.queued_deletes;
                if is_late {
                    queued.remove(&change);
                } else {
                    queued.insert(change, marks.first + index);
                }
            }
        }
    }

    /// Stores the outcome of a batch's first pass, and makes the next write compare the batch with the
    /// ledger again. That finds the overtaken puts which an earlier comparison has omitted.
    pub(crate) async fn end_first_pass(&mut self, progress: (u64, u64)) -> Result<(), Error> {
        self.store_progress(progress).await?;
        self.pending = None;
        Ok(())
    }

    /// Records in memory that all puts of `write` are delivered after its last delete. That ends the
    /// doubt unless some overtaken puts are outside of `write`.
    pub(crate) fn end_overtaking(&mut self, write: &Write) {
        let manifest = &mut self.log.manifest;
        let Some(overtaken) = &manifest.overtaken else {
            return;
        };
        let has_all = match self.command_start {
            Some(start) => overtaken.times.start >= start,
            None if write.info.snapshot_of.len() == write.views.len() => true,
            // A worker can divide the rows of its predecessor's batch into several commits.
            None => !overtaken.needs_resync && write.info.upper > manifest.latest,
        };
        if has_all {
            manifest.overtaken = None;
        }
    }
}
