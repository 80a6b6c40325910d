//! Ends a session once it has committed through the timestamp that was current at its start.
//!
//! The subscriptions have no `UP TO`, because a snapshot or a resync may have to read at a later
//! time. A run-once session therefore reads like any other session, and differs only in when it
//! ends.

use super::Session;
use crate::hold;

impl Session {
    /// Makes a run-once session also wait until its history hold covers the committed frontier, so
    /// that a comparison or a repair can read at that frontier afterwards.
    pub fn finish_within_hold(&mut self) {
        self.finishes_within_hold = true;
    }

    fn awaits_hold(&self) -> bool {
        let held = self.held_from.zip(self.writer.committed());
        self.finishes_within_hold && held.is_some_and(|(time, at)| !hold::protects(time, at))
    }

    /// Ends a run-once session if its goal frontier is committed and no recovery is in progress.
    pub(super) fn finish_if_caught_up(&mut self) {
        let Some(goal) = self.reader.goal else {
            return;
        };
        let is_settled = self.ending.is_none()
            && !self.must_reopen
            && self.writer.is_ready()
            && self.writer.is_complete(goal)
            && !self.awaits_hold()
            && !self.writer.has_unrecorded_gap()
            && self.reader.is_following()
            && !(self.writer.lacks_ledger() && self.reader.may_rebuild());
        if !is_settled {
            return;
        }
        // If the read frontier has advanced without rows, commit one last time. For a scheduled
        // view, this stores the time of the next refresh, so that the next run can resume from
        // there.
        if self.reader.closed() > self.writer.committed()
            && !self.reader.backlog.has_closed_rows()
            && !std::mem::replace(&mut self.has_flushed_progress, true)
        {
            self.write_if_due();
        }
        if self.writer.is_ready() {
            self.finish();
            self.pump();
        }
    }
}
