//! Executes the [recovery decision](crate::recovery) for views that cannot resume, and records it
//! in the checkpoint before any of their rows are written.

use std::collections::{BTreeMap, BTreeSet};

use super::command::Notice;
use super::reader::first_resync_time;
use super::{Session, SessionError};
use crate::catalog::CatalogError;
use crate::ledger::GapCause;
use crate::recovery::{Cause, LedgerState, Recovery};
use crate::types::{Envelope, Frontier};

impl Session {
    /// Decides how to recover, taking the current validity of the ledger into account.
    pub(super) fn decide(&self, cause: Cause, from: Frontier) -> Recovery {
        let mut forecast = self.reader.forecast();
        if self.writer.ledger_latest().is_none() {
            forecast.ledger = LedgerState::Invalid;
        }
        forecast.decide(cause, from)
    }

    /// Returns whether reading may begin. Reading must wait until the stored checkpoint records all
    /// pending snapshots and resyncs, so this method starts a checkpoint write if any are missing.
    pub(super) fn recover(&mut self, from: Frontier) -> Result<bool, SessionError> {
        self.resync_added_columns(from);
        self.resync_overtaken_puts(from);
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
                GapCause::HistoryLost | GapCause::DuplicateKeys => Cause::HistoryLost,
                GapCause::Swap | GapCause::AddedColumns => Cause::Swapped,
                GapCause::ViewError => Cause::ViewError,
                GapCause::Interrupted | GapCause::LateDelete => Cause::Interrupted,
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
                    let recovery = Recovery::Skip;
                    Notice::HistoryLost { object, recovery }
                }
            };
            self.cx.tell(notice);
        }
        if skips {
            self.writer.record_skipped_puts();
        }
        let config = &self.config;
        let cx = &mut self.cx;
        // Skipping lost history invalidates the ledger only under the diff envelope. The upsert
        // envelope's row digests still describe what was delivered. The diff envelope's row counts
        // become wrong: later changes retract rows that were never added, and the changes in flight
        // are never repeated.
        if skips && config.envelope == Envelope::Diff && self.writer.discard_ledger() {
            return self.writer.heartbeat(cx).map(|()| false);
        }
        let expired = &self.reader.expired;
        let resyncs = expired.resyncs().into_keys().collect();
        self.writer.announce(expired.snapshots(), &resyncs, cx)
    }

    /// Starts reading the omitted snapshots of added views, once an earlier one has committed.
    pub(super) fn omit_snapshots(&mut self, from: Frontier) -> Result<(), SessionError> {
        if !self.writer.is_ready() {
            return Ok(());
        }
        let mut by_time = BTreeMap::<_, BTreeSet<_>>::new();
        for view in self.writer.omitted_views() {
            let read_at = self.reader.omission_time(view, from)?;
            by_time.entry(read_at).or_default().insert(view);
        }
        if let Some(view) = by_time.get(&None).and_then(BTreeSet::first)
            && self.writer.replaces_view()
        {
            let object = self.reader.objects()[*view].object.name();
            return Err(CatalogError::ReplacementLacksHistory(object).into());
        }
        // The views without history come first, because they start only when they are read.
        if let Some((read_at, mut snapshots)) = by_time.pop_first() {
            // Reading a view later loses nothing in the past, and an error is then known to be its own.
            if read_at.is_some() {
                snapshots = snapshots.into_iter().take(1).collect();
            }
            let views = self.writer.views();
            self.reader
                .omit(snapshots, from, read_at, views, &mut self.cx);
        }
        Ok(())
    }

    /// Stores the timestamps of the omitted snapshots, unless the checkpoint has them. A session that is
    /// ending does this too, so that an abandoned snapshot does not bind the next one.
    pub(super) fn record_omission_if_due(&mut self) {
        if !self.writer.is_ready() {
            return;
        }
        let omitted_at = |view| self.reader.omitted_at(view);
        if let Err(error) = self.writer.record_omission(omitted_at, &mut self.cx) {
            self.writer.stop();
            self.fail(error);
        }
    }

    pub(super) fn rebuild_if_due(&mut self) {
        if let Some(committed) = self.writer.committed()
            && self.writer.is_ready()
            && self.writer.lacks_ledger()
        {
            if self.writer.can_rebuild_ledger() {
                self.reader.rebuild_ledger(committed, &mut self.cx);
            } else {
                self.reader.snapshot_for_ledger(&mut self.cx);
            }
        }
    }

    /// Schedules a resync of the views whose committed puts a late delete has overtaken, as one of
    /// `dlq replay` does. If no resync is possible now, the ledger keeps them in doubt for a later one.
    fn resync_overtaken_puts(&mut self, from: Frontier) {
        let views = self.writer.views_with_overtaken_puts();
        if !views.is_empty()
            && self.writer.is_ready()
            && self.config.up_to.is_none()
            && self.decide(Cause::Interrupted, from) == Recovery::Resync
        {
            for view in views {
                self.reader.expired.add_gap(view, GapCause::LateDelete);
            }
        }
    }

    /// Schedules a resync of the views that have gained columns. A subscription that still had the
    /// old columns has missed the values of the new ones. The resync must precede all other
    /// changes, which would otherwise retract rows in a form that was never delivered. The ledger
    /// keeps reporting the added columns until the resync commits.
    fn resync_added_columns(&mut self, from: Frontier) {
        let earliest = first_resync_time(from, self.writer.ledger_latest());
        // Wait for the writer to be idle, because a write in flight may already be this resync.
        if self.writer.is_ready() && earliest < self.config.end() {
            for view in self.writer.views_with_added_columns() {
                self.reader.expired.add_gap(view, GapCause::AddedColumns);
            }
        }
    }
}
