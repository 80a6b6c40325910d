//! Decides whether a snapshot is streamed, and keeps its [`Load`] until the write has ended.
//!
//! ```text
//!   estimate ──small──> one SUBSCRIBE for each view
//!       └──large──> hold a time ──> count ──> load, beside subscriptions to the later changes
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Outcome, Phase, Plan, Reader};
use crate::catalog::CatalogError;
use crate::classify::{self, ErrorClass, classify};
use crate::ledger::BucketSums;
use crate::session::connection::{SourceError, Step};
use crate::session::key_watch::WatchMode;
use crate::session::load::{Load, LoadPlan};
use crate::session::{Command, Context, Now, SessionError};
use crate::slice::{self, Relation, Size};
use crate::statements;
use crate::types::{Envelope, Guarantee, Timestamp};

/// The streamed snapshots of a session.
#[derive(Debug, Default)]
pub(super) struct Loads {
    /// The snapshot that is being streamed, if any. It keeps running at its held timestamp even if
    /// the views' subscriptions fail.
    pub(super) current: Option<Load>,
    /// Whether the writer has a batch with rows from a streamed snapshot.
    pub(super) is_writing: bool,
    /// The number of consecutive loads that have failed.
    pub(super) failures: u32,
    started: u16,
    /// Whether any load has found duplicate keys, so that later loads count their rows first.
    has_duplicates: bool,
    /// Whether the server has refused to read a slice. If so, the next streamed snapshot selects
    /// neither hash buckets nor key ranges.
    pub(super) was_refused: bool,
}

/// The sizes of the views that need a snapshot.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    /// The size of each view, or `None` if the server rejected the size query.
    of_views: BTreeMap<usize, Option<Size>>,
    /// The views that are compared with the ledger by hash bucket. They need no exact size query,
    /// because the bucket sums include row counts.
    compared: BTreeSet<usize>,
    result_limit: u64,
    queried_at: Now,
}

impl Sizes {
    pub(super) fn of(&self, view: usize) -> Option<Size> {
        self.of_views.get(&view).copied().flatten()
    }
}

impl Reader {
    /// Queries the sizes of the snapshots: exact sizes at `as_of` if it is given, and otherwise
    /// estimates.
    pub(super) fn size(&mut self, mut plan: Plan, as_of: Option<Timestamp>, cx: &mut Context) {
        let mut resyncs = self.expired.resyncs();
        if self.loads.was_refused || self.rebuild.is_reading {
            resyncs.clear();
        }
        let sizes = &mut plan.sizes;
        sizes.of_views.retain(|view, size| {
            resyncs.contains_key(view) && size.is_some_and(|size| size.rows > 0)
        });
        sizes.compared = sizes.of_views.keys().copied().collect();
        if sizes.compared == plan.snapshots {
            return self.start(&plan, as_of, cx);
        }
        for view in plan.snapshots.difference(&sizes.compared) {
            self.streams[*view].connection.query(
                statements::RESULT_LIMIT.into(),
                classify::Phase::SetUp,
                cx,
            );
        }
        self.phase = Phase::Sizing(plan, as_of);
    }

    pub(super) fn sizing_step(
        &mut self,
        view: usize,
        step: Result<Step, SourceError>,
        cx: &mut Context,
    ) -> Result<(), SourceError> {
        let Phase::Sizing(plan, as_of) = &mut self.phase else {
            return Ok(());
        };
        let size = match step {
            Ok(Step::Response(table)) => {
                plan.sizes.result_limit = slice::result_limit(&table)?;
                plan.sizes.queried_at = cx.now;
                let object = &self.objects[view].object;
                let sql =
                    statements::size(&statements::by_id(&object.id, &object.full_name), *as_of);
                self.streams[view].size = None;
                self.streams[view].connection.select(sql, cx);
                return Ok(());
            }
            Ok(Step::Selected) => {
                let size = self.streams[view].size;
                Some(size.ok_or(CatalogError::Shape("the size of the object"))?)
            }
            Ok(_) => return Ok(()),
            Err(SourceError::Server(phase, error)) => {
                match classify(phase, error.code.as_deref(), &error.message) {
                    // Ignore a failed size estimate. The subscription will either succeed anyway or
                    // report the same error.
                    ErrorClass::Fatal if as_of.is_none() => None,
                    ErrorClass::StreamPoisoned if as_of.is_none() => Some(Size::default()),
                    // Only the newly held timestamp has expired. The history since the last commit
                    // may still exist, so retry.
                    class @ ErrorClass::HistoryLost => {
                        return Err(SourceError::Temporary(SessionError::Server {
                            class,
                            error,
                        }));
                    }
                    _ => return Err(SourceError::Server(phase, error)),
                }
            }
            Err(error) => return Err(error),
        };
        plan.sizes.of_views.insert(view, size);
        if plan.sizes.of_views.len() < plan.snapshots.len() {
            return Ok(());
        }
        if plan.sizes.compared.is_empty() {
            self.estimates.scan_time = cx.now.saturating_sub(plan.sizes.queried_at);
        }
        let mut plan = std::mem::take(plan);
        let as_of = *as_of;
        if as_of.is_some() {
            self.start(&plan, as_of, cx);
        } else {
            let bytes = plan
                .sizes
                .of_views
                .values()
                .flatten()
                .map(|size| size.bytes)
                .fold(0, u64::saturating_add);
            // Leave headroom, because rows can be several times larger in the host's encoding than
            // in the server's.
            let limit = (plan.sizes.result_limit / 2).min(self.config.spill_quota() / 8);
            let budget = self.spec.memory_budget;
            let limit = budget.map_or(limit, |budget| limit.min(budget.max_result()));
            plan.is_streamed = self
                .spec
                .stream_above
                .is_some_and(|above| bytes > above.min(limit));
            self.hold_or_start(plan, cx);
        }
        Ok(())
    }

    pub(super) fn start_load(&mut self, plan: &Plan, read_at: Timestamp, as_of: Timestamp) {
        let sizes = &plan.sizes;
        let relation = |view| {
            let size = sizes.of(view).unwrap_or_default();
            (
                Relation::new(&self.objects[view].object, &self.views[view], &self.config),
                size,
            )
        };
        let omitted = |view| match self.watch_mode(view) {
            None | Some(WatchMode::Delete) => Some(Default::default()),
            Some(_) => None,
        };
        let plan = LoadPlan {
            omitted: (0..self.views.len()).map(omitted).collect(),
            views: self.views.clone(),
            relations: (0..self.views.len()).map(relation).collect(),
            compared: sizes.compared.clone(),
            tries_ranges: !self.loads.was_refused,
            committed: plan.from.unwrap_or_default(),
            read_at,
            as_of,
            result_limit: sizes.result_limit,
            budget: self.spec.memory_budget,
            scan_time: self.estimates.scan_time,
            marks_violations: self.spec.marks_key_violations,
            // Count the rows in a separate pass first, because an unexpected duplicate would
            // restart the snapshot. Do so if duplicates are likely, as under the diff envelope.
            // Also do so if a restart would be harmful: sent events cannot be retracted, and an
            // omitted snapshot is bound to its timestamp.
            counts_first: self.loads.has_duplicates
                || (self.config.envelope == Envelope::Diff && !self.spec.restarts_snapshots)
                || self.config.guarantee == Guarantee::AtLeastOnce
                || self.omits_at.is_some(),
        };
        // Give each load its own range of segment ids, distinct from the backlog's ids and from
        // earlier loads whose spill files may not be deleted yet.
        self.loads.started = self.loads.started.wrapping_add(1);
        let first_id = (1 << 63) | (u64::from(self.loads.started) << 40);
        let connection = self.spec.connections(&self.config);
        self.loads.current = Some(Load::new(plan, connection, first_id, self.config.clone()));
    }

    /// Closes the streamed snapshot, if any, and releases the hold on its timestamp.
    pub(super) fn end_load(&mut self, cx: &mut Context) {
        if let Some(load) = self.loads.current.take() {
            load.close(INTERRUPTED, cx);
            if self.side.is_holding() {
                self.side.disconnect(cx);
            }
        }
    }

    /// Returns whether the write in flight depends on a streamed snapshot that has been closed.
    pub(in crate::session) fn is_load_lost(&self) -> bool {
        self.loads.is_writing && self.loads.current.is_none()
    }

    pub(in crate::session) fn load_progress(&self) -> Option<(u64, u64)> {
        self.loads.current.as_ref().map(Load::progress)
    }

    pub(in crate::session) fn request_rows(
        &mut self,
        row: u64,
        max_bytes: usize,
        cx: &mut Context,
    ) {
        match &mut self.loads.current {
            Some(load) => load.request(row, max_bytes, cx),
            None => cx.push(Command::Rows(Err(INTERRUPTED.into()))),
        }
    }

    pub(in crate::session) fn handle_sums(
        &mut self,
        id: u64,
        sums: Result<BucketSums, String>,
        cx: &mut Context,
    ) {
        if let Some(load) = &mut self.loads.current {
            load.handle_sums(id, sums, cx);
        }
    }

    /// Returns whether the running load is insufficient: it reads only some hash buckets of a view,
    /// but that view now needs a full snapshot. In that case a catalog lookup is in progress, and
    /// will start a new load.
    pub(super) fn is_load_outdated(&self) -> bool {
        let mut partial = self
            .loads
            .current
            .iter()
            .flat_map(|load| load.selections.keys());
        partial.any(|view| !self.expired.resyncs().contains_key(&(*view as usize)))
    }

    /// Handles a failed load by restarting the snapshot at a new timestamp. If the sink is writing
    /// the load's rows, the restart waits until that write returns.
    pub(super) fn load_failed(&mut self, failure: SourceError, cx: &mut Context) -> Outcome {
        self.end_load(cx);
        let error = match failure {
            SourceError::Temporary(error) => error,
            other => return self.failed(0, other, cx),
        };
        if let SessionError::Server { class, error } = &error {
            self.abandon_refused_omission(*class, error);
        }
        if let SessionError::Server {
            class: ErrorClass::Fatal,
            error,
        } = &error
        {
            self.loads.was_refused |= !classify::is_dropped_id(error);
        }
        if matches!(error, SessionError::Recount(_)) {
            self.loads.has_duplicates = true;
        } else if self.loads.failures == self.config.retry.attempts {
            return Outcome::Failed(error);
        } else {
            self.loads.failures += 1;
        }
        cx.retrying(error, Duration::ZERO, self.loads.failures);
        if !self.loads.is_writing {
            self.drop_held(cx);
            self.look_up_again(cx);
        }
        Outcome::Nothing
    }
}

const INTERRUPTED: &str = "the snapshot was interrupted";
