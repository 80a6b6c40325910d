//! Keeps the ledger consistent with the checkpoint. Decides which writes the ledger records, and
//! which *tag* (the id of a ledger state) each write stores in the checkpoint.

use std::collections::{BTreeMap, BTreeSet};

use super::{InFlight, Outcome, Purpose, State, Writer};
use crate::batch::BatchInfo;
use crate::duplicates::DuplicateKeys;
use crate::ledger::{
    self, Gap, GapCause, LedgerBug, Load, Mode, Plan, Report, Status, has_ledger_bug,
};
use crate::session::command::Notice;
use crate::session::{Context, Now, SessionError};
use crate::types::{Envelope, Frontier, Timestamp};

/// Describes the views that a batch contains in full, and why they were reloaded.
#[derive(Debug, Default)]
pub(in crate::session) struct Reload {
    /// The views for which the sink gets only the difference from the ledger.
    pub(in crate::session) resync_of: Vec<u32>,
    /// The hash buckets that were read, for views that were read in part. See [`Plan::selections`].
    pub(in crate::session) selections: BTreeMap<u32, ledger::Selection>,
    /// Why changes were missed, if the batch repairs such a gap.
    pub(in crate::session) cause: Option<GapCause>,
    /// Whether the rows only rebuild the ledger, and are not sent to the sink.
    pub(in crate::session) is_rebuild: bool,
    /// If the batch has only omitted snapshots, the frontier at which the changes of their views begin.
    pub(in crate::session) omitted_below: Option<Frontier>,
    /// The duplicated keys of each watched view, which must not be deleted. See
    /// [`Plan::duplicates`].
    pub(in crate::session) duplicates: BTreeMap<u32, DuplicateKeys>,
    /// See [`Plan::routed_by`].
    pub(in crate::session) routed_by: BTreeMap<u32, Vec<String>>,
}

#[derive(Debug, Default)]
pub(super) struct LedgerState {
    /// The ledger's status as of the last claim or commit; `None` if the sink has no ledger.
    status: Option<Status>,
    /// The warning about an invalid ledger, until the claim has succeeded. Before that, the ledger may
    /// only be ahead of the checkpoint that was read, because the previous worker still commits.
    pub(super) warning: Option<Notice>,
    /// The ledger's status when the sink was last opened.
    opened: Option<Status>,
    /// The views with rows that were delivered before a column was added.
    added_columns: BTreeSet<u32>,
    /// The views with committed puts that a late delete may have undone.
    overtaken: BTreeSet<u32>,
    /// The id of the unfinished load that the ledger described when the sink was last opened.
    loading: Option<String>,
    /// The views whose tables the sink reported as shared when it was last opened.
    shared_views: BTreeSet<u32>,
    /// The ledger tag in the stored checkpoint.
    pub(super) stored_tag: Option<String>,
    /// The views whose resync may have begun. An interrupted resync is repeated until it commits.
    pub(super) resyncing: BTreeSet<usize>,
    /// Whether the most recently closed gap has yet to be recorded in the stored checkpoint.
    pub(super) has_unrecorded_gap: bool,
}

impl Writer {
    /// Returns the newest timestamp in the ledger, after which a resync must read. Returns `None`
    /// if the ledger is not valid.
    pub(in crate::session) fn ledger_latest(&self) -> Option<Timestamp> {
        match self.ledger.status {
            Some(Status::Valid { latest }) => Some(latest),
            _ => None,
        }
    }

    /// Returns whether the sink keeps a ledger, but the ledger is missing or does not match the
    /// checkpoint.
    pub(in crate::session) fn lacks_ledger(&self) -> bool {
        matches!(
            self.ledger.status,
            Some(Status::Missing | Status::Mismatched)
        )
    }

    /// Returns whether the sink needs an entry in the ledger to delete a key.
    pub(super) fn claims_keys(&self) -> bool {
        self.spec.mode.shares_target() && !self.spec.never_deletes
    }

    /// Returns whether a rebuilt ledger may list every key of the views. In a shared target, a key
    /// whose put was refused may be another writer's.
    pub(in crate::session) fn can_rebuild_ledger(&self) -> bool {
        !self.claims_keys() || self.annotations.has_put_all_keys
    }

    /// Records in the next checkpoint that some rows of the views may never be put.
    pub(in crate::session) fn record_skipped_puts(&mut self) {
        self.annotations.has_put_all_keys = false;
    }

    /// Returns the views whose added columns may have undelivered values. The result is empty for
    /// an event receiver that stores rows, because such a receiver is resynced as part of the
    /// schema change.
    pub(in crate::session) fn views_with_added_columns(&self) -> Vec<usize> {
        if self.ledger_latest().is_none() || self.spec.stores_state {
            return Vec::new();
        }
        let views = self.ledger.added_columns.iter();
        views.map(|view| *view as usize).collect()
    }

    pub(in crate::session) fn views_with_overtaken_puts(&self) -> Vec<usize> {
        let views = self.ledger.overtaken.iter();
        views.map(|view| *view as usize).collect()
    }

    /// Returns whether the stored checkpoint refers to a ledger that this worker does not update.
    /// Writes without rows preserve that reference, so that a start on the wrong machine does not
    /// invalidate the ledger.
    pub(in crate::session) fn has_foreign_tag(&self) -> bool {
        self.ledger.stored_tag.is_some() && self.ledger_latest().is_none()
    }

    pub(in crate::session) fn has_unrecorded_gap(&self) -> bool {
        self.ledger.has_unrecorded_gap
    }

    pub(in crate::session) fn is_resyncing(&self, view: usize) -> bool {
        self.ledger.resyncing.contains(&view)
    }

    /// Cancels a view's pending resync, so that its ordinary changes continue despite the gap.
    pub(in crate::session) fn forget_resync(&mut self, view: usize) {
        self.ledger.resyncing.remove(&view);
        self.former.remove(&(view as u32));
    }

    /// Adopts the ledger that matches the stored checkpoint, before this worker claims the sink. A
    /// missing ledger is normal before the first commit.
    pub(in crate::session) fn adopt_ledger(
        &mut self,
        committed: Option<Frontier>,
        cx: &mut Context,
    ) -> Result<(), SessionError> {
        self.ledger.stored_tag = self.expected.as_deref().and_then(ledger::tag);
        let before = std::mem::replace(&mut self.ledger.status, self.ledger.opened.clone());
        let sends_events = self.spec.sends_events();
        let needs_ledger =
            self.spec.schema.shares_target() || (sends_events && self.has_foreign_tag());
        let notice = match &self.ledger.status {
            Some(Status::Mismatched) if sends_events && self.expected.is_none() => {
                return Err(SessionError::CheckpointMissing);
            }
            Some(Status::Unavailable(why)) if needs_ledger => {
                return Err(SessionError::Ledger(why.clone()));
            }
            Some(Status::Missing | Status::Mismatched) if committed.is_none() => None,
            None | Some(Status::Valid { .. }) => None,
            Some(status) => Some(Notice::LedgerInvalid(status.clone())),
        };
        if before != self.ledger.status {
            self.ledger.warning = notice;
        }
        if self.spec.omits_first_snapshots && committed.is_none() {
            cx.tell(Notice::StartingWithoutSnapshot);
        } else if sends_events && self.expected.is_none() && self.ledger.status.is_some() {
            cx.tell(Notice::StartingAfresh);
        }
        Ok(())
    }

    /// Invalidates the ledger by removing its tag from the next checkpoint. The next snapshot of
    /// all views starts a new ledger. Returns whether the stored checkpoint has a tag to remove.
    pub(in crate::session) fn discard_ledger(&mut self) -> bool {
        if self.ledger_latest().is_some() {
            self.ledger.status = Some(Status::Mismatched);
        }
        self.ledger.stored_tag.take().is_some()
    }

    /// Removes the checkpoint's id of an unfinished load, unless this worker's ledger describes that
    /// load. Call this for a claim.
    pub(super) fn adopt_load(&mut self, cx: &mut Context) {
        let known = self.ledger.loading.as_ref();
        let unknown = self.annotations.load.take_if(|id| Some(&*id) != known);
        // For any other sink, the driver reports possible leftovers itself.
        let needs_deletes = self.spec.sends_events() || self.spec.schema.shares_target();
        let is_missing = self.ledger.opened == Some(Status::Missing) && self.committed.is_none();
        if unknown.is_some() && needs_deletes && is_missing {
            cx.tell(Notice::FirstSnapshotForgotten);
        }
    }

    /// Makes sure that the next checkpoint names a load, if the sink can continue one. Call this for
    /// the write that announces a snapshot.
    pub(super) fn announce_load(&mut self) {
        let mode = self.spec.mode;
        let can_continue = (mode.is_leased() || mode.sends_events())
            && self.config.envelope == Envelope::Upsert
            && self.ledger.status.is_some();
        if can_continue && self.annotations.load.is_none() {
            self.annotations.load = Some(format!("{}-{}", self.worker, self.attempt));
        }
    }

    /// Returns the load to which a batch's snapshots belong, if it has any.
    fn load(&self, info: &BatchInfo, resync_of: &[u32]) -> Option<Load> {
        let views = info.snapshot_of.iter();
        let views = views.filter(|view| !resync_of.contains(view));
        let views: Vec<_> = views
            .map(|view| self.identities[*view as usize].clone())
            .collect();
        let settings = &self.spec.schema.settings;
        if views.is_empty() {
            return None;
        }
        Some(Load {
            id: self.annotations.load.clone()?,
            digest: self.annotations.digest_of_load(settings, &views),
            writer: Some(settings.digest_of_writer(&self.config.component_digest)),
            settings: Some(settings.digest_of_writer("")),
        })
    }

    /// Returns the views in a batch whose snapshots must spare the rows of other writers.
    pub(super) fn spared_views(&self, info: &BatchInfo) -> Vec<u32> {
        let policy = &self.spec.schema;
        let is_spared = |view: &u32| {
            let name = &self.identities[*view as usize].name;
            // Without a ledger, a shared table is still replaced, so that it mirrors its view.
            let is_shared_table =
                self.ledger.shared_views.contains(view) && self.ledger_latest().is_some();
            policy.shares_target()
                || ((policy.has_unknown_writers() || is_shared_table)
                    && !self.annotations.may_replace(name, policy))
        };
        info.snapshot_of.iter().copied().filter(is_spared).collect()
    }

    /// Advances the ledger's newest timestamp to cover the changes below `upper`.
    pub(super) fn advance_ledger(&mut self, upper: Frontier) {
        if let Some(Status::Valid { latest }) = &mut self.ledger.status {
            *latest = upper.saturating_sub(1).max(*latest);
        }
    }

    /// Decides how the ledger records a batch.
    pub(super) fn plan_ledger(&mut self, info: &BatchInfo, reload: Reload) -> Option<Plan> {
        let mode = match self.ledger.status.as_ref()? {
            Status::Unavailable(_) => return None,
            _ if info.rows == 0 && info.snapshot_of.is_empty() => return None,
            Status::Valid { .. } => {
                self.advance_ledger(info.upper);
                Mode::Append
            }
            _ if reload.is_rebuild => Mode::Rebuild,
            _ if info.snapshot_of.len() == self.identities.len() => Mode::Reset,
            _ => return None,
        };
        let is_omitted = reload.omitted_below.is_some();
        Some(Plan {
            tag: format!("{}-{}", self.worker, self.attempt),
            mode,
            load: if is_omitted {
                None
            } else {
                self.load(info, &reload.resync_of)
            },
            is_omitted,
            resync_of: reload.resync_of,
            selections: reload.selections,
            duplicates: reload.duplicates,
            routed_by: reload.routed_by,
            // Without this, an event receiver that stores rows would get an added column's value
            // only when each row next changes.
            sends_added_columns: self.spec.stores_state,
        })
    }

    /// Returns the names of the views whose resync is still pending after the write that `info`
    /// describes.
    pub(super) fn pending_resyncs(&self, info: &BatchInfo) -> BTreeSet<String> {
        let views = self.ledger.resyncing.iter().filter(|view| {
            !info.snapshot_of.contains(&(**view as u32))
                && !has_ledger_bug(LedgerBug::ResyncNotRecorded)
        });
        views
            .map(|view| self.identities[*view].name.clone())
            .collect()
    }

    /// Updates the ledger state after an attempt at `in_flight` has stored the checkpoint `text`.
    pub(super) fn ledger_committed(
        &mut self,
        text: &str,
        in_flight: &mut InFlight,
        cx: &mut Context,
    ) {
        self.ledger.stored_tag = if text == in_flight.next_text {
            in_flight.tag.clone()
        } else {
            ledger::tag(text)
        };
        if let Some(plan) = &in_flight.plan
            && plan.mode != Mode::Append
            && self.ledger.stored_tag.as_ref() == Some(&plan.tag)
        {
            let latest = in_flight.info.upper.saturating_sub(1);
            self.ledger.status = Some(Status::Valid { latest });
            let replaces_rebuild = self.claims_keys() && in_flight.info.committed.is_some();
            if plan.mode == Mode::Rebuild || replaces_rebuild {
                cx.tell(Notice::LedgerRebuilt);
            }
        }
        for view in &in_flight.info.snapshot_of {
            self.annotations.load = None;
            let name = &self.identities[*view as usize].name;
            self.annotations.replace.remove(name);
            self.ledger.added_columns.remove(view);
            self.ledger.overtaken.remove(view);
            self.ledger.resyncing.remove(&(*view as usize));
        }
        if let Some(prepared) = in_flight.prepared {
            (in_flight.info.rows, in_flight.info.bytes) = prepared;
        }
        self.ledger.has_unrecorded_gap = in_flight.gap.is_some();
        if let Some(gap) = in_flight.gap.take() {
            self.annotations.gap = Some(gap.clone());
            cx.tell(Notice::GapClosed(gap));
        }
    }

    /// Returns the gap (a period of missed changes) that a batch repairs, if any.
    pub(super) fn gap(&self, in_flight: &InFlight, reload: &Reload) -> Option<Gap> {
        let info = &in_flight.info;
        let segments = in_flight.segments.iter();
        let of_snapshots = segments.filter(|segment| info.snapshot_of.contains(&segment.view));
        Some(Gap {
            cause: reload.cause?.name().into(),
            lower: self.committed?,
            upper: info.upper,
            resync: !reload.resync_of.is_empty(),
            rows: of_snapshots.map(|segment| segment.rows as u64).sum(),
        })
    }

    pub(in crate::session) fn handle_ledger(
        &mut self,
        report: Report,
        cx: &mut Context,
    ) -> Outcome {
        match report {
            Report::Opened(status) => self.ledger.opened = Some(status),
            Report::AddedColumns(views) => self.ledger.added_columns = views,
            Report::SharedViews(views) => self.ledger.shared_views = views,
            Report::Overtaken(views) => self.ledger.overtaken = views,
            Report::Loading(id) => self.ledger.loading = id,
            // A write that advances with each attempt will finish, however often it fails.
            Report::Advanced => self.retries.reset(),
            Report::Prepared {
                rows,
                bytes,
                differing,
            } => {
                if let State::Writing(in_flight) = &mut self.state
                    && in_flight.purpose == Purpose::Batch
                {
                    in_flight.prepared = Some((rows, bytes));
                    if let Some(gap) = in_flight.gap.as_mut().filter(|gap| gap.resync) {
                        gap.rows = differing;
                    }
                }
            }
            Report::PutRefused => {
                return match std::mem::replace(&mut self.state, State::Stopped) {
                    State::Writing(mut in_flight) => {
                        in_flight.has_put_all_keys = false;
                        self.send_again(in_flight, cx)
                    }
                    other => self.unexpected("PutRefused", other),
                };
            }
            Report::Restart(why) => {
                let error = SessionError::Ledger(why);
                if !self.retries.again(&self.config.retry, cx.now) {
                    return self.retries_exhausted(error);
                }
                cx.retrying(error, Now::ZERO, self.retries.failures());
                return self.abandon();
            }
            Report::Failed(why) => return Outcome::Failed(SessionError::Ledger(why)),
            Report::SpillFailed(why) => return Outcome::Failed(SessionError::Spill(why)),
        }
        Outcome::Nothing
    }
}
