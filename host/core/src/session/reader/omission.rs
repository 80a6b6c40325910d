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

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Plan, Reader};
use crate::release::resume_as_of;
use crate::session::Context;
use crate::types::{Frontier, Timestamp, View};

impl Reader {
    /// Returns whether `view` can be read as of the committed frontier `from`, as far as is known.
    pub(in crate::session) fn retains(&self, view: usize, from: Frontier) -> bool {
        self.forecast().retains(view, from) && !self.expired.lost_at(from).contains(&view)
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
            self.backlog.clear(cx);
            self.look_up_again(cx);
        }
    }
}
