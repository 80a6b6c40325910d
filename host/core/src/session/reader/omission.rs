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
//! The checkpoint records the timestamp as soon as the read begins. After any interruption, the view is read
//! at the same timestamp, or the sink stops. Only a read that could never have succeeded is abandoned,
//! because it has not started the view.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Plan, Reader};
use crate::catalog::CatalogError;
use crate::classify::{ErrorClass, is_dropped_id, is_login_failure, is_permanent};
use crate::release::resume_as_of;
use crate::server_error::ServerError;
use crate::session::Context;
use crate::types::{Frontier, Timestamp, View};

impl Reader {
    /// Returns the timestamp that the checkpoint must record for the omitted snapshot of `view`.
    pub(in crate::session) fn omitted_at(&self, view: usize) -> Option<Timestamp> {
        let interrupted_at = self.expired.interrupted_at.get(&view);
        interrupted_at.or(self.omitted_at.get(&view)).copied()
    }

    /// Returns the timestamp for the omitted snapshot of `view`, or `None` for the present. `from` is the
    /// committed frontier.
    pub(in crate::session) fn omission_time(
        &self,
        view: usize,
        from: Frontier,
    ) -> Result<Option<Timestamp>, CatalogError> {
        let interrupted_at = self.expired.interrupted_at.get(&view).copied();
        self.forecast().omission_time(view, from, interrupted_at)
    }

    /// Binds the omitted snapshots that were being read to their timestamp.
    pub(super) fn interrupt_omission(&mut self) {
        self.expired.interrupted_at.append(&mut self.omitted_at);
    }

    /// Ends the omitted snapshots that were being read without binding them to their timestamp, if the
    /// server has refused the read before its first row.
    pub(super) fn abandon_refused_omission(&mut self, class: ErrorClass, error: &ServerError) {
        let is_refusal = match class {
            ErrorClass::ResultTooLarge => true,
            ErrorClass::Fatal => {
                is_permanent(error) && !is_dropped_id(error) && !is_login_failure(error)
            }
            _ => false,
        };
        if is_refusal && !self.backlog.has_read_changes {
            self.omitted_at.clear();
        }
    }

    /// Abandons an omitted snapshot that already had the key that was duplicated at `time`. The snapshots of
    /// several views stay bound, because the others have started.
    pub(in crate::session) fn abandon_omission_with_duplicate(&mut self, time: Timestamp) {
        if self.omitted_at.len() == 1 {
            self.omitted_at.retain(|_, read_at| *read_at < time);
        }
    }

    /// Returns the error for omitted snapshots that cannot be finished, because the history of `view` has
    /// expired or has an error. Returns `None` for any other `error`, or if none is being read.
    pub(super) fn unreadable_omission(
        &self,
        view: usize,
        class: ErrorClass,
        error: &ServerError,
    ) -> Option<CatalogError> {
        let view_error = match class {
            ErrorClass::HistoryLost => None,
            ErrorClass::StreamPoisoned => Some(Box::new(error.clone())),
            _ => return None,
        };
        // A streamed snapshot does not know which of its views has failed.
        let first = *self.omitted_at.keys().next()?;
        let view = if self.omitted_at.contains_key(&view) {
            view
        } else {
            first
        };
        Some(self.forecast().interrupted(view, view_error))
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
        if let Some(read_at) = read_at {
            self.omitted_at = snapshots.iter().map(|view| (*view, read_at)).collect();
        }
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
            // A run-once session must bring the other views up to the snapshots, which can be newer.
            self.goal = None;
            self.backlog.clear(cx);
            self.look_up_again(cx);
        }
    }
}
