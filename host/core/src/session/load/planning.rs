//! Chooses the predicates of each view's slices, before the first one is read.
//!
//! ```text
//!   resync ──> ledger's sums ──> server's sums ──┬──> ranges ──> slices
//!                    └────none────────┴──> size ─┤       └──no saving──> slices by hash
//!   snapshot ────────────────────────────────────┘
//! ```
//!
//! Bucket sums and key ranges are only optimisations, so the load continues without them if their
//! queries fail.

use super::{Load, State};
use crate::budget::SnapshotPlan;
use crate::catalog::CatalogError;
use crate::decode::Fields;
use crate::ledger::{BucketSums, SumRequest, bucket_count};
use crate::session::connection::SourceError;
use crate::session::{Command, Context, Notice, ReadPlan};
use crate::slice::ranges::RangePlanner;
use crate::slice::{Size, Slice, scale};
use crate::statements;

/// The current step in planning a view's slices. Each step waits for a response from the ledger or
/// the server.
#[derive(Debug)]
pub(super) enum Planning {
    Ledger,
    Sums {
        ledger: BucketSums,
        server: BucketSums,
    },
    Size(Option<Size>),
    Ranges(Box<RangePlanner>),
}

impl Planning {
    /// Adds a row of the awaited response. Returns `None` if the row is malformed.
    pub(super) fn push(&mut self, row: &impl Fields) -> Option<()> {
        match self {
            Self::Ledger => None,
            Self::Sums { server, .. } => server.push(row),
            Self::Size(size) => Size::parse(row).map(|parsed| *size = Some(parsed)),
            Self::Ranges(planner) => planner.push(row),
        }
    }

    pub(super) fn is_optional(&self) -> bool {
        !matches!(self, Self::Size(_))
    }
}

impl Load {
    /// Returns the index of the view that is being planned.
    pub(super) fn planned_view(&self) -> usize {
        self.parts.len()
    }

    /// Plans the remaining views in order, until a view needs a response from the server or the
    /// ledger.
    pub(super) fn plan_views(&mut self) {
        while self.planning.is_none() && self.planned_view() < self.rows.len() {
            let view = self.planned_view();
            if self.plan.compared.contains(&view) {
                self.planning = Some(Planning::Ledger);
            } else {
                self.divide(self.plan.relations[view].1);
            }
        }
        if self.planning.is_none() {
            let sizes = self.plan.relations.iter().map(|(_, size)| size.bytes);
            let fits = sizes.fold(0, u64::saturating_add) <= self.disk_margin() / 2;
            self.caches_count = fits && !self.selections.is_empty();
            // Count the rows before delivering them if they can be cached. Counting is then free,
            // and prevents a duplicated key from restarting the snapshot.
            self.plan.counts_first |= self.caches_count;
            self.is_counting = self.plan.counts_first && !self.slices.is_empty();
        }
    }

    /// Sends the request for the current planning step.
    pub(super) fn request_plan(&mut self, cx: &mut Context) {
        let index = self.planned_view();
        let plan = &self.plan;
        let view = &plan.views[index];
        let (relation, size) = &plan.relations[index];
        let Some(planning) = &mut self.planning else {
            return;
        };
        let Some(omitted) = &plan.omitted[index] else {
            return;
        };
        self.state = State::Reading;
        let sql = match planning {
            Planning::Ledger => {
                return cx.push(Command::SumLedger(SumRequest {
                    id: self.id,
                    view: view.clone(),
                    buckets: bucket_count(size.bytes),
                    committed: plan.committed,
                }));
            }
            Planning::Sums { ledger, server } => {
                // Force a read of the buckets that contain omitted keys, even if the ledger's and
                // the server's sums match. The key watch adds a row to the batch for each of those
                // keys.
                ledger.doubt(view, omitted);
                server.buckets.fill_with(Default::default);
                let salt = &ledger.salt;
                let buckets = ledger.buckets.len();
                statements::bucket_sums(&relation.sql, view, salt, buckets, plan.read_at)
            }
            Planning::Size(_) => statements::size(&relation.sql, Some(plan.read_at)),
            Planning::Ranges(planner) => planner.statement(),
        };
        self.connection.select(sql, cx);
    }

    /// Handles the response to [`Command::SumLedger`].
    pub(in crate::session) fn handle_sums(
        &mut self,
        id: u64,
        sums: Result<BucketSums, String>,
        cx: &mut Context,
    ) {
        if id != self.id || !matches!(self.planning, Some(Planning::Ledger)) {
            return;
        }
        match sums {
            Ok(ledger) => {
                let server = BucketSums::new(ledger.salt.clone(), ledger.buckets.len());
                self.planning = Some(Planning::Sums { ledger, server });
                self.state = State::BetweenSlices;
            }
            Err(reason) => self.fall_back(reason, cx),
        }
    }

    /// Moves to the next planning step once the response to the current query is complete.
    pub(super) fn advance_plan(&mut self, cx: &mut Context) -> Result<(), SourceError> {
        let view = self.planned_view();
        self.state = State::BetweenSlices;
        self.retries.reset();
        match self.planning.take() {
            Some(Planning::Sums { ledger, server }) => self.select(&ledger, &server, cx),
            Some(Planning::Size(size)) => {
                let size = size.ok_or(CatalogError::Shape("the size of the object"))?;
                self.plan.relations[view].1 = size;
                self.divide(size);
            }
            Some(Planning::Ranges(mut planner)) => {
                if planner.advance() {
                    self.planning = Some(Planning::Ranges(planner));
                    return Ok(());
                }
                let ranges = planner.finish();
                let plan = match &ranges {
                    Some(ranges) => ReadPlan::Ranges(ranges.slice_count()),
                    None => ReadPlan::Hash("storage would skip too little for ranges".into()),
                };
                self.report(plan, cx);
                self.plan.relations[view].0.ranges = ranges;
                self.add_slices();
            }
            Some(Planning::Ledger) | None => {}
        }
        self.plan_views();
        Ok(())
    }

    /// Abandons the current optional planning step (bucket sums or key ranges) and reports
    /// `reason`.
    pub(super) fn fall_back(&mut self, reason: String, cx: &mut Context) {
        self.end_slice(cx);
        self.retries.reset();
        if let Some(Planning::Ranges(_)) = self.planning.take() {
            self.report(ReadPlan::Hash(reason), cx);
            self.add_slices();
            self.plan_views();
        } else {
            self.report(ReadPlan::Whole(reason), cx);
            self.planning = Some(Planning::Size(None));
        }
    }

    fn select(&mut self, ledger: &BucketSums, server: &BucketSums, cx: &mut Context) {
        let view = self.planned_view();
        let mut rows = server.rows();
        let (relation, size) = &mut self.plan.relations[view];
        let sized = |rows| Size {
            rows,
            bytes: scale(size.bytes, rows, size.rows),
        };
        let whole = sized(rows);
        let plan = if let Some(selection) = ledger.compare(server) {
            let differing = selection.selected();
            rows -= selection.unread_rows();
            let filter = statements::in_buckets(&self.plan.views[view], &selection.bitmap);
            relation.filter = Some(filter);
            self.selections.insert(view as u32, selection);
            ReadPlan::Buckets { differing, rows }
        } else {
            ReadPlan::Whole("most of its buckets differ".into())
        };
        *size = sized(rows);
        self.report(plan, cx);
        self.divide(whole);
    }

    fn snapshot_plan(&self) -> SnapshotPlan {
        let (_, size) = self.plan.relations[self.planned_view()];
        SnapshotPlan::new(size, self.plan.result_limit, self.plan.budget, &self.config)
    }

    /// Splits the planned view into slices once its row count is known. `whole` is the size of the
    /// entire view, including buckets that are not read.
    fn divide(&mut self, whole: Size) {
        let (relation, _) = &self.plan.relations[self.planned_view()];
        let slices = self.snapshot_plan().slices;
        match RangePlanner::new(relation, whole, slices, Some(self.plan.read_at)) {
            Some(planner) if self.plan.tries_ranges => {
                self.planning = Some(Planning::Ranges(Box::new(planner)));
            }
            _ => self.add_slices(),
        }
    }

    fn add_slices(&mut self) {
        let view = self.planned_view();
        let plan = self.snapshot_plan();
        let (relation, size) = &self.plan.relations[view];
        self.rows[view] = size.rows;
        self.parts.push(plan.parts);
        if let Some(ranges) = &relation.ranges {
            self.slices
                .extend(ranges.slices().map(|slice| (view, slice)));
        } else if size.rows > 0 {
            let slices = if plan.slices > 1 {
                self.split(view, Slice::WHOLE)
            } else {
                None
            };
            self.slices
                .extend(slices.unwrap_or_else(|| vec![(view, Slice::WHOLE)]));
        }
    }

    fn report(&self, plan: ReadPlan, cx: &mut Context) {
        let object = self.config.views[self.planned_view()].object.clone();
        cx.tell(Notice::ReadPlanned { object, plan });
    }
}
