//! Reads the snapshots of added views that the sink omits.
//!
//! ```text
//!   read only those views ──> commit them at the unchanged frontier ──> read all views
//! ```
//!
//! The batch sends nothing, so no failure of the receiver can delay it. Once it has committed, the ledger
//! has the views' rows, and their later changes survive a crash like those of any other view.
//!
//! A view that lacks the history is read at the present. Its rows are then dated just below the
//! frontier, and the checkpoint records where its changes begin.
//!
//! The checkpoint records the timestamp as soon as the read begins. After a crash or a lost connection, the
//! view is read at the same timestamp, or the sink stops. A read that fails on the view's own rows, such as
//! a duplicated key, has not started the view, and is repeated at the present.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Plan, Reader};
use crate::catalog::CatalogError;
use crate::classify::ErrorClass;
use crate::release::resume_as_of;
use crate::session::{Context, SessionError};
use crate::types::{Frontier, Timestamp, View};

/// How far the read of omitted snapshots has come.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The timestamp of each snapshot that is being read.
    pub(super) reading_at: BTreeMap<usize, Timestamp>,
    /// The number of changes that had been read when a view last contained an error.
    pub(super) failed_after: Option<u64>,
}

impl Reader {
    /// Returns the timestamp that the checkpoint must record for the omitted snapshot of `view`. After an
    /// error in a view, a new read counts only once rows have arrived.
    pub(in crate::session) fn omitted_at(&self, view: usize) -> Option<Timestamp> {
        let is_healthy = self.omission.failed_after != Some(self.backlog.changes_read);
        match self.expired.interrupted_at.get(&view) {
            None if is_healthy => self.omission.reading_at.get(&view).copied(),
            interrupted_at => interrupted_at.copied(),
        }
    }

    /// Returns the timestamp for the omitted snapshot of `view`, or `None` for the present. `from` is the
    /// committed frontier.
    pub(in crate::session) fn omission_time(
        &self,
        view: usize,
        from: Frontier,
    ) -> Result<Option<Timestamp>, CatalogError> {
        if let Some(&read_at) = self.expired.interrupted_at.get(&view) {
            self.forecast().check_repeatable(view, read_at)?;
            return Ok(Some(read_at));
        }
        let has_history =
            self.forecast().retains(view, from) && !self.expired.lost_at(from).contains(&view);
        Ok(has_history.then(|| resume_as_of(from)))
    }

    /// Binds the omitted snapshots that are being read to their timestamp, if `error` is a lost connection.
    pub(super) fn keep_omission_time(&mut self, error: &SessionError) {
        let is_interruption = matches!(
            error,
            SessionError::Unreachable(_)
                | SessionError::Server {
                    class: ErrorClass::Transient,
                    ..
                }
        );
        if is_interruption {
            self.expired
                .interrupted_at
                .extend(&self.omission.reading_at);
        }
    }

    /// Returns the error for a repeated omitted snapshot whose timestamp cannot be read, if one is running.
    pub(super) fn unrepeatable_omission(&self) -> Option<CatalogError> {
        let is_repeated = |view: &&usize| self.expired.interrupted_at.contains_key(*view);
        let view = self.omission.reading_at.keys().find(is_repeated)?;
        Some(CatalogError::OmissionInterrupted(
            self.objects[*view].object.name(),
        ))
    }

    /// Starts the `snapshots` at `read_at`, or at the present, for a commit at `from`.
    pub(in crate::session) fn omit(
        &mut self,
        snapshots: BTreeSet<usize>,
        from: Frontier,
        read_at: Option<Timestamp>,
        views: Arc<[View]>,
        cx: &mut Context,
    ) {
        self.views = views;
        self.backlog.lower = Some(from);
        self.omits_at = Some(from);
        let plan = Plan {
            from: Some(from),
            snapshots,
            read_at,
            ..Plan::default()
        };
        self.size_or_start(plan, cx);
    }

    /// Prepares the buffers for a batch that has only the snapshots of `plan`, which are read at `as_of`.
    pub(super) fn isolate_snapshots(&mut self, plan: &Plan, from: Frontier, as_of: Timestamp) {
        for (view, held) in self.backlog.held.iter_mut().enumerate() {
            if plan.snapshots.contains(&view) {
                held.backdate_snapshot(resume_as_of(from));
            } else {
                held.leave_unread(as_of);
            }
        }
    }

    /// Starts again with all views, if the batch that was just taken has omitted snapshots.
    pub(super) fn end_omission(&mut self, cx: &mut Context) {
        if self.omits_at.take().is_some() {
            // The timestamp stays binding in case the batch does not commit.
            self.expired
                .interrupted_at
                .extend(&self.omission.reading_at);
            self.backlog.clear(cx);
            self.look_up_again(cx);
        }
    }
}
