//! The parts of a batch for a sink that asks for previous rows.

use std::sync::Arc;

use mz_sink_core::batch::PullError;
use mz_sink_core::pairing::Pairs;
use mz_sink_core::release::{CHUNK_BYTES, STREAMED, Segment};
use mz_sink_core::types::View;

use super::{Acknowledged, Part, Prepare, load};
use crate::disk::blocking;
use crate::ledger::is_spooled;

/// The offsets of a chunk have 32 bits, and a row can be several times larger as JSON.
const MAX_PART_BYTES: usize = 64 << 20;

impl Prepare {
    /// Reads the rows as Materialize sent them, which is how the ledger records them.
    pub(crate) fn unpaired(&self) -> Self {
        if !self.pairs_rows {
            return self.clone();
        }
        Self {
            pairs_rows: false,
            // The sink acknowledges positions among the paired rows.
            acknowledged: Acknowledged::default(),
            ..self.clone()
        }
    }

    /// Returns the parts, and the segments with the number of rows that the sink gets of each.
    pub(super) fn pair(
        &self,
        views: &[View],
        segments: &[Segment],
        snapshot_of: &[u32],
    ) -> Result<(Vec<Part>, Vec<Segment>), PullError> {
        let (mut parts, mut counted) = (Vec::new(), Vec::new());
        for (view, index) in views.iter().zip(0..) {
            let of_view = segments.iter().filter(|segment| segment.view == index);
            let (streamed, held): (Vec<_>, Vec<_>) =
                of_view.cloned().partition(|it| it.id == STREAMED);
            // These are extended as they arrive, or removed by a resync.
            parts.extend(streamed.iter().map(Part::of));
            // The deletes that the ledger adds to a snapshot follow it as ordinary changes.
            let is_snapshot = |it: &Segment| snapshot_of.contains(&index) && !is_spooled(it);
            let (snapshot, held): (Vec<_>, Vec<_>) = held.into_iter().partition(is_snapshot);
            parts.extend(
                snapshot
                    .iter()
                    .map(|it| Part::Snapshot(Box::new(Part::of(it)))),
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
