//! Carries out the [recovery decision](crate::recovery), and records it before its first row.

use super::command::{Command, Notice};
use super::{OnHistoryLoss, Session, SessionError};
use crate::ledger::GapCause;
use crate::recovery::{Cause, LedgerState, Recovery};
use crate::types::{Envelope, Frontier};

impl Session {
    /// The decision with the ledger as it is.
    pub(super) fn decide(&self, cause: Cause, from: Frontier) -> Recovery {
        let mut forecast = self.reader.forecast();
        if self.writer.ledger_latest().is_none() {
            forecast.ledger = LedgerState::Invalid;
        }
        forecast.decide(cause, from)
    }

    /// Returns whether the stored checkpoint is ready for the views that cannot resume. Otherwise it
    /// starts the write that makes it so.
    pub(super) fn recover(&mut self, from: Frontier) -> Result<bool, SessionError> {
        let mut skips = self.reader.expired.has_skips();
        if self.reader.expired.is_empty() && !skips {
            return Ok(true);
        }
        if !self.writer.is_ready() {
            return Ok(false);
        }
        for (view, cause) in self.reader.expired.resyncs() {
            let found = &self.reader.objects()[view];
            let object = found.object.name();
            let situation = match cause {
                GapCause::HistoryLost | GapCause::DuplicateKeys => {
                    self.reader.forecast().expiry(found)
                }
                GapCause::Swap | GapCause::AddedColumns => Cause::Swapped,
                GapCause::ViewError => Cause::ViewError,
                GapCause::Interrupted => Cause::Interrupted,
            };
            let notice = match self.decide(situation, from) {
                Recovery::Resync => continue,
                Recovery::Stop => return Err(SessionError::NoLedger { object, cause }),
                Recovery::Snapshot => {
                    self.reader.expired.add_snapshot(view);
                    Notice::SnapshotInstead { object }
                }
                Recovery::Skip | Recovery::Resume => {
                    skips = true;
                    self.reader.expired.remove(view);
                    self.writer.forget_resync(view);
                    let policy = OnHistoryLoss::SkipToNow;
                    Notice::HistoryLost { object, policy }
                }
            };
            self.commands.push_back(Command::Tell(notice));
        }
        let (config, out) = (&self.config, &mut self.commands);
        // Digests still describe what was delivered after a skip. Counts do not: later changes retract
        // rows that were never added, and those in flight are never repeated.
        if skips && config.envelope == Envelope::Diff && self.writer.discard_ledger() {
            return self.writer.heartbeat(out).map(|()| false);
        }
        let expired = &self.reader.expired;
        let resyncs = expired.resyncs().into_keys().collect();
        self.writer.announce(expired.snapshots(), &resyncs, out)
    }

    /// Rebuilds a missing ledger, or brings a valid one up to date with added columns.
    pub(super) fn rebuild_if_due(&mut self) {
        let Some(committed) = self.writer.committed().filter(|_| self.writer.is_ready()) else {
            return;
        };
        if self.writer.lacks_ledger() {
            self.reader
                .rebuild_ledger(self.now, committed, &mut self.commands);
        } else {
            self.resync_added_columns(committed);
        }
    }

    /// Sends the values of added columns that were set while a subscription still had the old columns.
    /// The ledger shows that this is due until the resync commits, so a crash only delays it.
    fn resync_added_columns(&mut self, committed: Frontier) {
        let views = self.writer.views_with_added_columns();
        // A resync reads the present, which may be past the end.
        let has_end = self.config.up_to.is_some() || committed >= self.config.end();
        if views.is_empty() || has_end || !self.reader.is_following() {
            return;
        }
        if self.has_caught_up(committed) {
            for view in views {
                self.reader.expired.add_gap(view, GapCause::AddedColumns);
            }
            self.reader.look_up_again(&mut self.commands);
        }
    }

    /// Whether the changes from before the last lookup are delivered. A resync would reduce them to their
    /// net difference.
    fn has_caught_up(&self, committed: Frontier) -> bool {
        let objects = self.reader.objects().iter();
        let frontiers = objects.filter_map(|it| Some(it.object.frontiers?.write));
        let goal = self.reader.goal.or(frontiers.min()).unwrap_or(0);
        let is_idle = !self.reader.backlog.has_closed_rows();
        goal <= committed || (is_idle && self.reader.closed().is_some_and(|it| goal <= it))
    }
}
