//! Decides how views continue that must be read whole, and records that before their first row.

use std::collections::BTreeSet;

use super::command::{Command, Notice};
use super::{OnHistoryLoss, Session, SessionError};
use crate::ledger::GapCause;
use crate::types::Guarantee;

impl Session {
    /// Returns whether the stored checkpoint is ready for the expired views. Otherwise it starts the
    /// write that makes it so.
    pub(super) fn announce(&mut self) -> Result<bool, SessionError> {
        if !self.writer.is_ready() {
            return Ok(false);
        }
        self.fall_back()?;
        let expired = &self.reader.expired;
        let resyncs: BTreeSet<_> = expired.resyncs().into_keys().collect();
        let (config, out) = (&self.config, &mut self.commands);
        self.writer
            .announce(expired.snapshots(), &resyncs, config, out)
    }

    /// Replaces the resyncs that are impossible.
    fn fall_back(&mut self) -> Result<(), SessionError> {
        let sends_events = self.config.guarantee == Guarantee::AtLeastOnce;
        let has_ledger = self.writer.ledger_latest().is_some();
        // A scheduled view has no readable time after its frontier until the next refresh. For
        // events, the frontier was moved back.
        if has_ledger && (sends_events || !self.reader.is_scheduled()) {
            return Ok(());
        }
        for (view, cause) in self.reader.expired.resyncs() {
            let object = self.reader.objects()[view].object.name();
            match self.config.on_history_loss {
                OnHistoryLoss::Stall if sends_events => {
                    return Err(SessionError::NoLedger { object, cause });
                }
                OnHistoryLoss::SkipToNow if sends_events && cause != GapCause::ViewError => {
                    self.reader.expired.remove(view);
                    self.writer.forget_resync(view);
                    let policy = OnHistoryLoss::SkipToNow;
                    self.commands
                        .push_back(Command::Tell(Notice::HistoryLost { object, policy }));
                }
                _ => {
                    self.reader.expired.add_snapshot(view);
                    self.commands
                        .push_back(Command::Tell(Notice::SnapshotInstead { object }));
                }
            }
        }
        Ok(())
    }

    pub(super) fn rebuild_if_due(&mut self) {
        if let Some(committed) = self.writer.committed()
            && self.writer.is_ready()
            && self.writer.lacks_ledger()
        {
            let (config, out) = (&self.config, &mut self.commands);
            self.reader.rebuild_ledger(self.now, committed, config, out);
        }
    }
}
