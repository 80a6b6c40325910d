//! Handles the end of the stream, and rewinds a committed frontier that lies in the future. A view
//! with a refresh schedule commits up to its next refresh, and a constant view commits up to the
//! maximum timestamp. If another object replaces such a view, the new object has not reached the
//! committed frontier, so the frontier must move back.

use super::command::Outcome;
use super::{Session, SessionError};
use crate::checkpoint::Checkpoint;
use crate::ledger::GapCause;
use crate::recovery::{Cause, Recovery};

impl Session {
    /// Ends the session, or waits for a replacement object, once all changes are committed.
    pub(super) fn finish(&mut self) {
        if self.reader.awaits_replacement() {
            self.reader.await_replacement(&mut self.cx);
            return;
        }
        // A run-once session will not reach the next maintenance interval, so run maintenance now.
        // The session stops only after this call has returned.
        if self.reader.context.is_once && self.writer.next_maintenance().is_some() {
            self.writer.maintain(&mut self.cx);
        }
        self.end(Outcome::Finished);
    }

    /// Returns whether the session has work left although its committed frontier has reached the
    /// end of the subscription.
    pub(super) fn continues_after_end(
        &self,
        found: Option<&Checkpoint>,
    ) -> Result<bool, SessionError> {
        if self.config.up_to.is_none() {
            let awaits = self.reader.awaits_replacement();
            return Ok(awaits || !self.reader.expired.is_empty());
        }
        let mut views = found.iter().flat_map(|found| &found.views);
        if views.any(|view| view.needs_snapshot) {
            self.reader.check_not_over(self.config.up_to)?;
        }
        Ok(false)
    }

    /// Moves the frontier in `found` back to a recent timestamp if the objects to be read have not
    /// reached that frontier. Every view is then reloaded, because resuming from the earlier
    /// frontier would repeat changes. Call this before claiming `found`: the claim stores the new
    /// frontier and the pending reloads atomically.
    pub(super) fn rewind_if_ahead(&mut self, found: &mut Checkpoint) {
        let Some(frontier) = found.frontier.filter(|at| self.reader.must_rewind(*at)) else {
            return;
        };
        let sends_events = self.spec.sends_events();
        let resyncs = self.decide(Cause::Rewound, frontier) == Recovery::Resync;
        let latest = if resyncs {
            self.writer.ledger_latest()
        } else {
            None
        };
        for index in 0..self.config.views.len() {
            let name = self.writer.identities()[index].name.clone();
            self.writer.keep_identity(index, &name, &found.views);
            if resyncs {
                self.reader.expired.add_gap(index, GapCause::Swap);
                found.annotate(|annotations| {
                    annotations.resync.insert(name);
                });
            } else if !sends_events || !self.reader.expired.contains(index) {
                self.reader.expired.add_snapshot(index);
            }
        }
        if !sends_events {
            // Discard the ledger to rule out a resync. Existing rows and ledger entries may have
            // future timestamps, and would win over the resynced rows.
            self.writer.discard_ledger();
        }
        // Keep the new frontier above the ledger's latest timestamp. Ledger entries at or after the
        // frontier would be treated as uncommitted.
        let after_ledger = latest.map_or(1, |latest| latest.saturating_add(1));
        found.frontier = Some(self.reader.present().max(after_ledger).min(frontier));
        self.stored = found.frontier;
        self.rewound_to = found.frontier;
    }
}
