//! Handles a committed frontier that lies in the future: that of a view with a refresh schedule, or of
//! one that can never change. Another object under the same name does not reach it.

use super::command::Outcome;
use super::{Session, SessionError};
use crate::checkpoint::Checkpoint;
use crate::ledger::GapCause;
use crate::recovery::{Cause, Recovery};

impl Session {
    /// Everything up to the end is committed.
    pub(super) fn finish(&mut self) {
        if self.reader.awaits_replacement() {
            self.reader.await_replacement(&mut self.commands);
            return;
        }
        // No later interval will come. The end waits for this call.
        if self.reader.context.is_once && self.writer.next_maintenance().is_some() {
            self.writer.maintain(&mut self.commands);
        }
        self.end(Outcome::Finished);
    }

    /// Whether a sink whose checkpoint has reached the end has anything left to do.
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

    /// Moves the frontier of the checkpoint that is about to be claimed back to the present, if the
    /// objects that will be read are behind it. All views are then read again, because the others would
    /// repeat changes. The claim records both together.
    pub(super) fn rewind_if_ahead(&mut self, found: &mut Checkpoint) {
        let Some(frontier) = found.frontier.filter(|it| self.reader.must_rewind(*it)) else {
            return;
        };
        let sends_events = self.spec.sends_events();
        let resyncs = self.decide(Cause::Rewound, frontier) == Recovery::Resync;
        let latest = self.writer.ledger_latest().filter(|_| resyncs);
        for index in 0..self.config.views.len() {
            let name = self.writer.identities()[index].name.clone();
            let then = found.views.iter().find(|then| then.name == name).cloned();
            self.writer.keep_identity(index, then);
            if resyncs {
                self.reader.expired.add_gap(index, GapCause::Swap);
                found.annotate(|it| {
                    it.resync.insert(name);
                });
            } else if !sends_events || !self.reader.expired.contains(index) {
                self.reader.expired.add_snapshot(index);
            }
        }
        if !sends_events {
            // Rows and ledger entries may have future timestamps, which would win over a resync.
            self.writer.discard_ledger();
        }
        // Ledger entries at or after the frontier would count as being in flight.
        let after_ledger = latest.map_or(1, |latest| latest.saturating_add(1));
        found.frontier = Some(self.reader.present().max(after_ledger).min(frontier));
        self.stored = found.frontier;
        self.rewound_to = found.frontier;
    }
}
