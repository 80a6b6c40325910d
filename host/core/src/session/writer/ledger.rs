//! Ties the ledger to the checkpoint: which writes it records, and which tag each one carries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{InFlight, Outcome, Purpose, State, Writer};
use crate::batch::BatchInfo;
use crate::duplicates::DuplicateKeys;
use crate::ledger::{self, Gap, GapCause, LedgerBug, Mode, Plan, Report, Status, has_ledger_bug};
use crate::recovery::Keyword;
use crate::session::command::{Command, Notice};
use crate::session::{Now, SessionError};
use crate::types::{Frontier, Timestamp};

/// Why a batch has whole views.
#[derive(Debug, Default)]
pub(in crate::session) struct Reload {
    /// Views of which the sink gets only the difference.
    pub(in crate::session) resync_of: Vec<u32>,
    /// See [`Plan::selections`].
    pub(in crate::session) selections: BTreeMap<u32, ledger::Selection>,
    /// The cause, if the batch closes a gap.
    pub(in crate::session) cause: Option<GapCause>,
    /// Whether the rows are only for the ledger.
    pub(in crate::session) is_rebuild: bool,
    /// See [`Plan::duplicates`].
    pub(in crate::session) duplicates: BTreeMap<u32, DuplicateKeys>,
}

#[derive(Debug, Default)]
pub(super) struct LedgerState {
    /// As of the last claim or commit; `None` if the sink has no ledger.
    status: Option<Status>,
    /// As of the last time that the sink was opened.
    opened: Option<Status>,
    /// The views with rows that were delivered before a column was added.
    added_columns: BTreeSet<u32>,
    /// The tag in the stored checkpoint.
    pub(super) stored_tag: Option<String>,
    /// Views whose resync may have begun. It is repeated until it commits.
    pub(super) resyncing: BTreeSet<usize>,
    /// Whether the last gap is not in the stored checkpoint yet.
    pub(super) has_unrecorded_gap: bool,
}

impl Writer {
    /// If the ledger is valid, the time after which a resync must read.
    pub(in crate::session) fn ledger_latest(&self) -> Option<Timestamp> {
        match self.ledger.status {
            Some(Status::Valid { latest }) => Some(latest),
            _ => None,
        }
    }

    /// Whether the sink should have a valid ledger, and has none.
    pub(in crate::session) fn lacks_ledger(&self) -> bool {
        matches!(
            self.ledger.status,
            Some(Status::Missing | Status::Mismatched)
        )
    }

    /// The views whose added columns may have values that were never delivered. A receiver that stores rows
    /// is left out, because its resync is part of the schema change.
    pub(in crate::session) fn views_with_added_columns(&self) -> Vec<usize> {
        if self.ledger_latest().is_none() || self.spec.declares(Keyword::StoresState) {
            return Vec::new();
        }
        let views = self.ledger.added_columns.iter();
        views.map(|view| *view as usize).collect()
    }

    /// Whether the stored tag belongs to a ledger that this worker does not update. Writes without
    /// rows keep it, so that a start on the wrong machine does no harm.
    pub(in crate::session) fn has_foreign_tag(&self) -> bool {
        self.ledger.stored_tag.is_some() && self.ledger_latest().is_none()
    }

    pub(in crate::session) fn has_unrecorded_gap(&self) -> bool {
        self.ledger.has_unrecorded_gap
    }

    pub(in crate::session) fn is_resyncing(&self, view: usize) -> bool {
        self.ledger.resyncing.contains(&view)
    }

    /// Continues with a view's ordinary changes although it has a gap.
    pub(in crate::session) fn forget_resync(&mut self, view: usize) {
        self.ledger.resyncing.remove(&view);
        self.former.remove(&(view as u32));
    }

    /// Adopts the ledger of the checkpoint that is about to be claimed. Before the first commit, none
    /// is expected.
    pub(in crate::session) fn adopt_ledger(
        &mut self,
        committed: Option<Frontier>,
        out: &mut VecDeque<Command>,
    ) -> Result<(), SessionError> {
        self.ledger.stored_tag = self.expected.as_deref().and_then(ledger::tag);
        let before = std::mem::replace(&mut self.ledger.status, self.ledger.opened.clone());
        let sends_events = self.spec.sends_events();
        let needs_ledger =
            self.spec.settings.schema.shares_target() || (sends_events && self.has_foreign_tag());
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
            out.extend(notice.map(Command::Tell));
        }
        if sends_events && self.expected.is_none() && self.ledger.status.is_some() {
            out.push_back(Command::Tell(Notice::StartingAfresh));
        }
        Ok(())
    }

    /// Makes the ledger invalid with the next write. The next snapshot of all views starts a new one.
    /// Returns whether the stored checkpoint has a tag.
    pub(in crate::session) fn discard_ledger(&mut self) -> bool {
        if self.ledger_latest().is_some() {
            self.ledger.status = Some(Status::Mismatched);
        }
        self.ledger.stored_tag.take().is_some()
    }

    /// Notes that the ledger gets the changes below `upper`.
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
        Some(Plan {
            tag: format!("{}-{}", self.worker, self.attempt),
            mode,
            resync_of: reload.resync_of,
            selections: reload.selections,
            duplicates: reload.duplicates,
            // A receiver that stores rows would otherwise lack the column until each row changes.
            sends_added_columns: self.spec.declares(Keyword::StoresState),
        })
    }

    /// The names of the views whose resync is still pending after a write.
    pub(super) fn pending_resyncs(&self, info: &BatchInfo) -> BTreeSet<String> {
        let views = self.ledger.resyncing.iter().filter(|view| {
            !info.snapshot_of.contains(&(**view as u32))
                && !has_ledger_bug(LedgerBug::ResyncNotRecorded)
        });
        views
            .map(|view| self.identities[*view].name.clone())
            .collect()
    }

    /// The stored checkpoint is now `text`, from some attempt at `in_flight`.
    pub(super) fn ledger_committed(
        &mut self,
        text: &str,
        in_flight: &mut InFlight,
        out: &mut VecDeque<Command>,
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
            out.extend(
                (plan.mode == Mode::Rebuild).then_some(Command::Tell(Notice::LedgerRebuilt)),
            );
        }
        for view in &in_flight.info.snapshot_of {
            self.ledger.added_columns.remove(view);
            self.ledger.resyncing.remove(&(*view as usize));
        }
        if let Some(prepared) = in_flight.prepared {
            (in_flight.info.rows, in_flight.info.bytes) = prepared;
        }
        self.ledger.has_unrecorded_gap = in_flight.gap.is_some();
        if let Some(gap) = in_flight.gap.take() {
            self.annotations.gap = Some(gap.clone());
            out.push_back(Command::Tell(Notice::GapClosed(gap)));
        }
    }

    /// The gap that a batch closes, if any.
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
        now: Now,
        report: Report,
        out: &mut VecDeque<Command>,
    ) -> Outcome {
        match report {
            Report::Opened(status) => self.ledger.opened = Some(status),
            Report::AddedColumns(views) => self.ledger.added_columns = views,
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
            Report::Restart(why) => {
                let error = SessionError::Ledger(why);
                if !self.retries.again(&self.config.retry, now) {
                    return self.spent(error);
                }
                out.push_back(Command::Tell(Notice::Retrying {
                    error,
                    wait: Now::ZERO,
                    failures: self.retries.failures(),
                    is_first: false,
                }));
                return self.abandon();
            }
            Report::Failed(why) => return Outcome::Failed(SessionError::Ledger(why)),
            Report::SpillFailed(why) => return Outcome::Failed(SessionError::Spill(why)),
        }
        Outcome::Nothing
    }
}
