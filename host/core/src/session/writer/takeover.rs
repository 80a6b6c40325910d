//! Takes a sink from a worker that commits more often than a successor can open the sink.
//!
//! ```text
//!   open ─> claim ── conflict ─> rebase ─> claim ── fences ─> open ─> claim
//!                                  ^─ conflict ─┘
//! ```
//!
//! A conflict returns the newest checkpoint, so the claim is repeated against it at once. Everything
//! else that the worker has read by then is outdated, above all its ledger. A rebased claim therefore
//! only fences the previous worker, and the session then starts again as it would after a crash.

use super::{InFlight, Purpose, Writer};
use crate::checkpoint::Checkpoint;

/// The number of immediate repetitions after which a claim backs off.
const MAX_REBASES: u32 = 100;

impl Writer {
    /// Makes the claim `in_flight` expect the checkpoint `stored`, if the previous worker has only
    /// advanced its frontier. Returns whether it has done so.
    pub(super) fn rebase_claim(&mut self, stored: Option<&str>, in_flight: &mut InFlight) -> bool {
        // For a standby, a commit shows that there is no need to take over.
        let is_standby = self.config.takeover_timeout().is_some();
        if in_flight.purpose != Purpose::Claim || in_flight.rebases >= MAX_REBASES || is_standby {
            return false;
        }
        let parse = |text: Option<&str>| Checkpoint::parse(text?, &self.config.sink_id).ok();
        let Some((found, read)) = parse(stored).zip(parse(self.expected.as_deref())) else {
            return false;
        };
        let is_rewind = in_flight.next.frontier != read.frontier;
        let Some(frontier) = found
            .frontier
            .filter(|_| follows(&found, &read) && !is_rewind)
        else {
            return false;
        };
        self.expected = stored.map(str::to_owned);
        self.committed = Some(frontier);
        self.ledger.stored_tag = found.annotations().ledger;
        in_flight.tag.clone_from(&self.ledger.stored_tag);
        in_flight.info = self.empty_batch(frontier, frontier);
        in_flight.next.frontier = Some(frontier);
        in_flight.rebases += 1;
        true
    }
}

/// Returns whether `found` differs from `read` only by ordinary commits of the same worker, so that a
/// worker that was admitted for one is also admitted for the other.
fn follows(found: &Checkpoint, read: &Checkpoint) -> bool {
    let untagged = |checkpoint: &Checkpoint| {
        let mut annotations = checkpoint.annotations();
        annotations.ledger = None;
        annotations
    };
    (found.epoch, found.generation) == (read.epoch, read.generation)
        && !(found.is_held() || found.is_released())
        && read.frontier.is_some()
        && found.frontier >= read.frontier
        && found.views == read.views
        && untagged(found) == untagged(read)
}
