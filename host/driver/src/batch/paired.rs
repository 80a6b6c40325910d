//! Builds the parts of a batch for a sink that asks for previous rows, by pairing each retraction
//! with the addition of the same key.

use std::sync::Arc;

use mz_sink_core::batch::PullError;
use mz_sink_core::pairing::Pairs;
use mz_sink_core::release::{CHUNK_BYTES, STREAMED, Segment};
use mz_sink_core::types::View;

use super::{Part, Prepare, load};
use crate::disk::blocking;
use crate::ledger::is_spooled;

/// Limits the size of a paired part: chunk offsets are 32 bits wide, and a row can be several times
/// larger as JSON.
const MAX_PART_BYTES: usize = 64 << 20;

impl Prepare {
    /// Returns a copy of `self` with pairing disabled. It reads rows as Materialize sent them,
    /// which is also how the ledger records them.
    pub(crate) fn unpaired(&self) -> Self {
        Self {
            pairs_rows: false,
            ..self.clone()
        }
    }

    /// Splits `segments` into parts of paired rows. Also returns the segments with their row counts
    /// after pairing.
    pub(super) fn pair(
        &self,
        views: &[View],
        segments: &[Segment],
        snapshot_of: &[u32],
    ) -> Result<(Vec<Part>, Vec<Segment>), PullError> {
        let mut parts = Vec::new();
        let mut counted = Vec::new();
        for (view, index) in views.iter().zip(0..) {
            let of_view = segments.iter().filter(|segment| segment.view == index);
            let (streamed, held): (Vec<_>, Vec<_>) =
                of_view.cloned().partition(|segment| segment.id == STREAMED);
            // Streamed snapshot rows get the pairing columns as they arrive, unless a resync
            // removes them.
            parts.extend(streamed.iter().map(Part::of));
            // The deletes that the ledger appends to a snapshot are paired like ordinary changes.
            let is_snapshot =
                |segment: &Segment| snapshot_of.contains(&index) && !is_spooled(segment);
            let (snapshot, held): (Vec<_>, Vec<_>) = held.into_iter().partition(is_snapshot);
            parts.extend(
                snapshot
                    .iter()
                    .map(|segment| Part::Snapshot(Box::new(Part::of(segment)))),
            );
            let load = |segment: &Segment| load(&Part::of(segment), &self.spill);
            let memory = (self.memory / 2).max(CHUNK_BYTES);
            let pairs = Arc::new(blocking(|| Pairs::new(view, held, memory, load))?);
            counted.extend(pairs.segments());
            let ranges = pairs.split((self.memory / 8).clamp(CHUNK_BYTES, MAX_PART_BYTES));
            parts.extend(ranges.into_iter().map(|positions| Part::Paired {
                view: index,
                rows: pairs.rows(positions.clone()),
                pairs: pairs.clone(),
                positions,
            }));
        }
        Ok((parts, counted))
    }
}
