//! Plans how a command reads a whole view within the memory budget.

use std::time::Duration;

use mz_sink_core::budget::{MemoryBudget, memory_of};
use mz_sink_core::catalog::{self, Object, ResolvedObject};
use mz_sink_core::classify::Phase;
use mz_sink_core::release::Start;
use mz_sink_core::scan::Scan;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::slice::ranges::{RangePlanner, Ranges};
use mz_sink_core::slice::{self, Relation, Size};
use mz_sink_core::statements::{self, Isolation};
use mz_sink_core::types::{Envelope, Frontier, Timestamp, View};

use super::SnapshotCost;
use crate::budget::BudgetShare;
use crate::look_up::{connect, run, server_error};
use crate::source::{BlockEnd, RowBlock, Source};

/// How a view's snapshot is divided into slices, and its backlog into windows of time.
pub(crate) struct ReadPlan<'a> {
    found: &'a ResolvedObject,
    relation: Relation,
    envelope: Envelope,
    pub(crate) size: Size,
    slices: u64,
    ranges: Option<Ranges>,
    /// Without a budget, the backlog is read in one piece.
    pub(crate) budget: Option<MemoryBudget>,
}

impl<'a> ReadPlan<'a> {
    /// A plan for one `SUBSCRIBE`, which needs no history beyond its start.
    pub(crate) fn whole(found: &'a ResolvedObject, view: &View, config: &SessionConfig) -> Self {
        Self {
            found,
            relation: Relation::new(&found.object, view, config),
            envelope: config.envelope,
            size: Size::default(),
            slices: 0,
            ranges: None,
            budget: None,
        }
    }

    /// Measures the view, and divides it as the budget of `source` and the server's limit require.
    pub(crate) async fn measure(
        source: &mut impl Source,
        found: &'a ResolvedObject,
        view: &View,
        config: &SessionConfig,
    ) -> Result<Self, SessionError> {
        let mut plan = Self::whole(found, view, config);
        plan.budget = source.memory_budget();
        // Ignore an error from the size estimate. The subscription will either work without an
        // estimate, or report the same error.
        (plan.size, plan.slices) = estimate(source, &found.object).await.unwrap_or_default();
        let planner = RangePlanner::new(&plan.relation, plan.size, plan.slices, None);
        match plan_ranges(source, planner).await {
            Ok(ranges) => plan.ranges = ranges,
            // Key ranges are only an optimisation, so continue without them. The error is not
            // reported, because it may quote keys.
            Err(_) => drop(connect(source, config.cluster.as_deref()).await?),
        }
        Ok(plan)
    }

    /// The plan for reading the view again. Another envelope divides the same number of slices by hash.
    pub(crate) fn with_config(self, view: &View, config: &SessionConfig) -> Self {
        Self {
            relation: Relation::new(&self.found.object, view, config),
            ranges: if config.envelope == self.envelope {
                self.ranges
            } else {
                None
            },
            envelope: config.envelope,
            ..self
        }
    }

    /// Restricts the read to the rows that satisfy the SQL predicate `filter`.
    pub(crate) fn with_filter(mut self, filter: Option<String>) -> Self {
        self.relation.filter = filter;
        self
    }

    pub(crate) fn is_sliced(&self) -> bool {
        self.slices > 1
    }

    pub(crate) fn scan(&self, start: Start, end: Option<Frontier>) -> Scan {
        let mut scan = Scan::new(self.relation.clone(), start, end);
        match &self.ranges {
            Some(ranges) => scan.slice_snapshot_by(ranges.clone()),
            None => scan.slice_snapshot(self.slices),
        }
        if let Some(budget) = self.budget {
            scan.pace(budget, self.found, Duration::ZERO, None);
        }
        scan
    }

    /// Returns the memory reservation for each slice, if the command shares a budget with workers.
    pub(crate) fn cost(
        &self,
        share: Option<&BudgetShare>,
        is_urgent: bool,
    ) -> Option<SnapshotCost> {
        Some(SnapshotCost {
            share: share?.clone(),
            environment: self.found.environment.clone().unwrap_or_default(),
            budget: self.budget?,
            memory: memory_of(self.size.bytes / self.slices.max(1)),
            is_urgent,
        })
    }

    /// Returns the start of a snapshot at the current time. If the plan is sliced, opens a
    /// transaction on `side` that keeps the timestamp readable for all slices.
    pub(crate) async fn present(&self, side: &mut impl Source) -> Result<Start, SessionError> {
        if self.is_sliced() {
            hold_present(side, self.found).await.map(Start::SnapshotAt)
        } else {
            Ok(Start::Snapshot)
        }
    }
}

/// A read of a view's current rows and then its changes, within the memory budget.
pub struct PresentRead<S> {
    pub(crate) scan: Scan,
    /// A second connection, which keeps the snapshot's timestamp readable for all of its slices.
    pub(crate) hold: Option<S>,
}

impl<S: Source> PresentRead<S> {
    /// Plans the read. `side` connects only if the snapshot needs slices.
    ///
    /// # Errors
    /// Returns the server's error.
    pub async fn plan(
        source: &mut S,
        mut side: S,
        found: &ResolvedObject,
        view: &View,
        config: &SessionConfig,
    ) -> Result<Self, SessionError> {
        let plan = ReadPlan::measure(source, found, view, config).await?;
        if plan.is_sliced() {
            connect(&mut side, config.cluster.as_deref()).await?;
        }
        let scan = plan.scan(plan.present(&mut side).await?, None);
        let hold = plan.is_sliced().then_some(side);
        Ok(Self { scan, hold })
    }
}

/// Opens a transaction that keeps the object's current timestamp readable, and returns that timestamp.
pub(crate) async fn hold_present(
    source: &mut impl Source,
    found: &ResolvedObject,
) -> Result<Timestamp, SessionError> {
    for statement in statements::snapshot_hold(&found.hold_targets(), Isolation::default()) {
        let held = run(source, &statement).await;
        held.map_err(|error| error.in_relation(&found.object.sql_name()))?;
    }
    let held = run(source, &statements::held_timestamp()).await?;
    Ok(catalog::timestamp(&held)?)
}

/// Estimates the object's size, and how many slices its snapshot needs.
pub(crate) async fn estimate<S: Source>(
    source: &mut S,
    object: &Object,
) -> Result<(Size, u64), SessionError> {
    let limit = slice::result_limit(&run(source, statements::RESULT_LIMIT).await?)?;
    let sql = statements::size(&statements::by_id(&object.id, &object.full_name), None);
    let mut size: Option<Size> = None;
    select(source, &sql, |block: &S::Block| {
        size = size.or_else(|| Size::parse(&block.rows().next()?));
    })
    .await?;
    let size = size.unwrap_or_default();
    let fitting = source
        .memory_budget()
        .map_or(0, |budget| budget.slices(size));
    Ok((size, size.slices(limit).max(fitting)))
}

/// Runs the planner's queries to split a snapshot into key ranges. Returns `None` if slicing by
/// hash is as good.
///
/// # Errors
/// Returns the server's error, which may quote a key.
pub async fn plan_ranges<S: Source>(
    source: &mut S,
    planner: Option<RangePlanner>,
) -> Result<Option<Ranges>, SessionError> {
    let Some(mut planner) = planner else {
        return Ok(None);
    };
    loop {
        let sql = planner.statement();
        let mut is_valid = true;
        select(source, &sql, |block: &S::Block| {
            is_valid &= block.rows().all(|row| planner.push(&row).is_some());
        })
        .await?;
        if !is_valid {
            return Ok(None);
        }
        if !planner.advance() {
            return Ok(planner.finish());
        }
    }
}

/// Runs a query that may scan a whole object.
async fn select<S: Source>(
    source: &mut S,
    sql: &str,
    mut each: impl FnMut(&S::Block),
) -> Result<(), SessionError> {
    let failed = |error| server_error(Phase::Declare, error);
    source.fetch(sql).await.map_err(failed)?;
    loop {
        let mut block = S::Block::default();
        let end = source
            .next_block(&mut block, statements::SIZE_TIMEOUT)
            .await
            .map_err(failed)?;
        each(&block);
        if end == BlockEnd::Complete {
            return Ok(());
        }
    }
}
