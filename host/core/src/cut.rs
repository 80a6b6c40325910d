//! Decides which changes of several views may be released together.
//!
//! A commit is a consistent cut: it covers every view up to the same frontier. This joint frontier
//! is the minimum of the views' frontiers. A snapshot gets a separate cut, which also includes the
//! changes of the other views up to the snapshot's time.

use crate::planted::{self, Planted};
use crate::release::{Held, Segment};
use crate::types::{Frontier, Timestamp};

#[cfg(test)]
mod tests;

/// The segments that [`take`] removed from the views' buffers to form a batch.
#[derive(Clone, Debug)]
pub struct Taken {
    /// The segments, grouped by view and in time order within each view.
    pub segments: Vec<Segment>,
    /// The frontier of the cut. All buffered changes before this frontier are in `segments`.
    pub upper: Frontier,
    /// The timestamp of the snapshots in the batch, if it has any.
    pub snapshot_at: Option<Timestamp>,
    /// The views whose rows are a whole snapshot.
    pub snapshot_of: Vec<u32>,
}

/// Returns the joint frontier, before which every view is complete. Returns `None` until every view
/// has a frontier.
pub fn closed(views: &[Held]) -> Option<Frontier> {
    if planted::is(Planted::LargestFrontier) {
        return views.iter().filter_map(Held::closed).max();
    }
    views
        .iter()
        .map(Held::closed)
        .try_fold(Frontier::MAX, |least, closed| Some(least.min(closed?)))
}

/// Returns whether any view has buffered changes before the joint frontier.
pub fn has_closed_rows(views: &[Held]) -> bool {
    closed(views).is_some_and(|closed| views.iter().any(|held| held.has_rows_below(closed)))
}

/// Removes the changes that are complete in all views from the views' buffers, and returns them.
/// Takes at most about `max_bytes` per view, but always whole timestamps. `lower` is the frontier
/// of the previous cut. Returns `None` if no timestamp has closed since `lower`, or if the closed
/// rows must wait because their segment also has rows at open timestamps.
///
/// Segments are never split, so a `max_bytes` below [`CHUNK_BYTES`](crate::release::CHUNK_BYTES)
/// has the same effect as `CHUNK_BYTES`.
pub fn take(views: &mut [Held], lower: Option<Frontier>, max_bytes: usize) -> Option<Taken> {
    let closed = closed(views)?;
    let snapshot_at = views.iter().find_map(Held::snapshot_at);
    let upper = match snapshot_at {
        // All snapshots share one timestamp, and the segments of the other views end at that
        // timestamp.
        Some(as_of) if closed > as_of => as_of.saturating_add(1),
        Some(_) => return None,
        None => {
            let split = common_cut(views, closed, max_bytes);
            // The cut cannot advance if one view reaches `max_bytes` in the middle of another
            // view's segment. Ignore `max_bytes` in that case.
            if lower.is_some_and(|lower| split <= lower) {
                common_cut(views, closed, usize::MAX)
            } else {
                split
            }
        }
    };
    // Skip a cut that does not advance the frontier. The exception is a snapshot at `lower - 1`: it
    // leaves the frontier unchanged, but still replaces the view's rows.
    if lower.is_some_and(|lower| upper < lower || (upper == lower && snapshot_at.is_none())) {
        return None;
    }
    let snapshot_of = views.iter().zip(0..);
    let snapshot_of = snapshot_of.filter(|(held, _)| held.snapshot_at().is_some());
    Some(Taken {
        snapshot_at,
        snapshot_of: snapshot_of.map(|(_, view)| view).collect(),
        upper: if planted::is(Planted::FrontierOfHeld) {
            closed
        } else {
            upper
        },
        segments: views
            .iter_mut()
            .flat_map(|held| held.take_below(upper))
            .collect(),
    })
}

/// Returns the greatest frontier up to `closed` at which every view can be cut within `max_bytes`.
fn common_cut(views: &[Held], closed: Frontier, max_bytes: usize) -> Frontier {
    let mut upper = closed;
    loop {
        let least = views
            .iter()
            .map(|held| held.cut_at(upper, max_bytes))
            .min()
            .unwrap_or(upper);
        if least >= upper {
            return upper;
        }
        upper = least;
    }
}
