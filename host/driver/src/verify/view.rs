//! Subscribes to a view for a comparison: a snapshot from before the target is read, followed by
//! every change until the target has been read.
//!
//! ```text
//!   open ──> snapshot ──> changes ──> the frontier in `ReadUntil`
//!                      (the target is read meanwhile, and decides that frontier)
//! ```
//!
//! Two connections are involved. `source` runs the subscription. `side` looks up frontiers, or holds
//! a transaction that keeps the snapshot's timestamp readable from one slice to the next.

use std::sync::atomic::Ordering::Relaxed;

use mz_sink_core::catalog::{self, ResolvedObject, Table};
use mz_sink_core::classify::ErrorClass;
use mz_sink_core::release::{Start, StreamError, resume_as_of};
use mz_sink_core::session::SessionError;
use mz_sink_core::statements;
use mz_sink_core::types::{CLOSED, Frontier, Timestamp};
use tokio::sync::watch;

use super::view_rows::ViewRows;
use super::{Job, VerifyFailure, VerifyProgress};
use crate::cursor::{Cursor, ReadPlan};
use crate::look_up::{connect, run};
use crate::source::Source;

/// How far a view must be read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadUntil {
    /// The target is still being read, so the end is not known yet.
    Unknown,
    /// The subscription must look up the view's current write frontier, and stop there.
    WriteFrontier,
    /// The subscription stops once all changes below this frontier have arrived.
    Frontier(Frontier),
}

/// An open subscription to a view, whose first progress row has arrived.
pub(super) struct ViewSubscription<'a, S: Source> {
    cursor: Cursor<'a, S>,
    rows: ViewRows<'a>,
    /// Whether `side` is in a transaction that keeps the snapshot's timestamp readable. The caller
    /// must roll that transaction back.
    pub(super) side_holds_history: bool,
    pub(super) estimated_rows: u64,
}

impl<'a, S: Source> ViewSubscription<'a, S> {
    /// Subscribes to the view as of just before the `committed` frontier. If that is not possible,
    /// subscribes at the current time. `is_worker_idle` means that no worker is committing.
    pub(super) async fn open(
        source: &'a mut S,
        side: &mut S,
        job: &Job<'_>,
        rows: ViewRows<'a>,
        committed: Frontier,
        is_worker_idle: bool,
    ) -> Result<Self, VerifyFailure> {
        let object = &job.opened.objects[job.index];
        let view = &job.opened.views[job.index];
        let mut config = job.config.clone();
        config.envelope = job.envelope;

        // Reconnecting also ends any subscription left over from the previous view.
        connect(source, config.cluster.as_deref()).await?;
        let mut plan = ReadPlan::measure(source, object, view, &config).await?;
        let cost = plan.cost(job.limits.budget.as_ref(), false);

        // A memory budget splits the read into time windows, so the history must stay readable from
        // one window to the next. Only a sliced read holds that history itself.
        let has_short_retention = object.resumable_for() < config.commit_lag();
        if has_short_retention && !plan.is_sliced() {
            plan.budget = None;
        }

        // A view that has ended or awaits its next refresh still has the committed rows.
        let is_unchanged = committed == CLOSED || object.awaits_refresh_at(committed);
        // A running worker advances its history hold, so the committed frontier could become
        // unreadable between two slices.
        let may_lose_history = plan.is_sliced() && has_short_retention && !is_worker_idle;
        let starts_now = is_unchanged || may_lose_history;
        let start = if starts_now {
            plan.present(side).await?
        } else {
            Start::SnapshotAt(resume_as_of(committed))
        };

        let mut subscription = Self {
            cursor: Cursor::open(source, plan.scan(start, None), cost).await?,
            rows,
            side_holds_history: starts_now && plan.is_sliced(),
            estimated_rows: plan.size.rows,
        };
        match subscription.wait_for_start().await {
            Err(failure) if is_history_lost(&failure) && !subscription.side_holds_history => {
                subscription.restart_now(&plan, side).await?;
            }
            result => result?,
        }
        Ok(subscription)
    }

    /// Returns the timestamp of the snapshot.
    pub(super) fn snapshot_time(&self) -> Timestamp {
        self.rows.snapshot_time().unwrap_or_default()
    }

    /// Reads until the view ends, or as far as `until` says. Sets `caught_up` once the subscription
    /// needs no more held history. Returns whether the view has a duplicated key.
    pub(super) async fn read(
        mut self,
        object: &ResolvedObject,
        until: &watch::Sender<ReadUntil>,
        caught_up: watch::Sender<bool>,
        progress: &VerifyProgress,
    ) -> Result<bool, VerifyFailure> {
        let mut end = until.subscribe();
        loop {
            // Yield, because this task also requests the target's pages.
            tokio::task::yield_now().await;

            let needs_write_frontier = *end.borrow() == ReadUntil::WriteFrontier;
            if needs_write_frontier && let Some(written) = self.poll_write_frontier(object)? {
                let after_snapshot = self.snapshot_time().saturating_add(1);
                until.send_replace(ReadUntil::Frontier(written.max(after_snapshot)));
            }
            progress.of_views.fetch_add(self.rows.take_count(), Relaxed);

            let frontier_before = self.rows.frontier();
            let is_last_piece = self.cursor.is_last_piece();
            let has_more = tokio::select! {
                biased;
                true = wait_until_reached(&mut end, frontier_before) => false,
                has_more = self.cursor.step(&mut self.rows) => has_more?,
            };
            if !has_more {
                return Ok(self.rows.has_duplicates());
            }
            if is_last_piece && self.rows.frontier() > frontier_before {
                caught_up.send_replace(true);
            }
        }
    }

    /// Reads up to the first progress row, which tells the snapshot's timestamp.
    async fn wait_for_start(&mut self) -> Result<(), VerifyFailure> {
        while self.rows.snapshot_time().is_none() {
            let has_more = self.cursor.step(&mut self.rows).await?;
            if !has_more {
                return Err(StreamError::EndedBeforeStart.into());
            }
        }
        Ok(())
    }

    /// Replaces a subscription that could not start by one at the current time.
    async fn restart_now(
        &mut self,
        plan: &ReadPlan<'_>,
        side: &mut S,
    ) -> Result<(), VerifyFailure> {
        let start = plan.present(side).await?;
        self.cursor.reopen(plan.scan(start, None)).await?;
        self.side_holds_history = plan.is_sliced();
        self.wait_for_start().await
    }

    /// Returns the view's write frontier if the cursor has looked it up. Otherwise asks the cursor to
    /// do so before its next `SUBSCRIBE`.
    ///
    /// `side` cannot run this query, because it may have to hold the history of a fast-changing view
    /// until the read ends.
    fn poll_write_frontier(
        &mut self,
        object: &ResolvedObject,
    ) -> Result<Option<Frontier>, VerifyFailure> {
        let Some(result) = self.cursor.query_result.take() else {
            self.cursor.pending_query = Some(statements::frontiers(object.frontier_ids()));
            return Ok(None);
        };
        parse_write_frontier(object, &result).map(Some)
    }
}

fn is_history_lost(failure: &VerifyFailure) -> bool {
    matches!(
        failure,
        VerifyFailure::Session(SessionError::Server {
            class: ErrorClass::HistoryLost,
            ..
        })
    )
}

/// Waits until `end` names a frontier that `frontier` has reached. Returns false if it never will.
async fn wait_until_reached(end: &mut watch::Receiver<ReadUntil>, frontier: Frontier) -> bool {
    let is_reached = |end: &ReadUntil| matches!(*end, ReadUntil::Frontier(end) if frontier >= end);
    end.wait_for(is_reached).await.is_ok()
}

/// Looks up the current write frontier of `object`.
pub(super) async fn query_write_frontier(
    source: &mut impl Source,
    object: &ResolvedObject,
) -> Result<Frontier, VerifyFailure> {
    let result = run(source, &statements::frontiers(object.frontier_ids())).await?;
    parse_write_frontier(object, &result)
}

/// Returns the write frontier of `object` in `result`, or [`CLOSED`] if `result` does not list it.
fn parse_write_frontier(
    object: &ResolvedObject,
    result: &Table,
) -> Result<Frontier, VerifyFailure> {
    let all = catalog::frontiers(result).map_err(SessionError::from)?;
    let frontiers = object.frontiers_in(&all);
    Ok(frontiers.map_or(CLOSED, |frontiers| frontiers.write))
}
