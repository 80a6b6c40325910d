//! Reads a view as it was at the committed frontier, and its changes since.

use std::time::Duration;

use mz_sink_core::budget::memory_of;
use mz_sink_core::catalog::{self, Object, ResolvedObject, Table};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::classify::{ErrorClass, Phase};
use mz_sink_core::decode::{Decoded, Decoder, Fields};
use mz_sink_core::release::{Start, StreamError};
use mz_sink_core::scan::Scan;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::slice::ranges::{RangePlanner, Ranges};
use mz_sink_core::slice::{self, Relation, Size};
use mz_sink_core::statements;
use mz_sink_core::types::{CLOSED, Envelope, Frontier, Op, Timestamp, View};
use mz_sink_core::verify::{Change, Form, Row};
use tokio::sync::watch;

use super::parts::Parts;
use super::{VerifyFailure, VerifyProgress, before};
use crate::budget::BudgetShare;
use crate::cursor::{Consumer, Cursor, SnapshotCost};
use crate::look_up::{connect, run, server_error};
use crate::source::{BlockEnd, RowBlock, Source};

/// An open subscription to a view, whose first row has arrived.
pub(super) struct Reading<'a, S: Source> {
    cursor: Cursor<'a, S>,
    rows: ViewRows<'a>,
    /// Whether a transaction on a second connection keeps the snapshot's timestamp readable.
    pub(super) is_held: bool,
    pub(super) estimated_rows: u64,
}

/// The frontier up to which a view must be read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The end is not known yet, because the target is still being read.
    Unknown,
    /// The end is the object's current write frontier, which has not been looked up yet.
    Present,
    At(Frontier),
}

/// Decodes the rows of a view's stream, and stores them in [`Parts`].
pub(super) struct ViewRows<'a> {
    view: &'a View,
    envelope: Envelope,
    form: &'a Form,
    parts: &'a mut Parts,
    decoder: Option<Decoder>,
    /// The snapshot's timestamp, from the first progress row. Later rows are changes during the
    /// comparison.
    starts_at: Option<Timestamp>,
    /// The stream's frontier: all changes below it have arrived.
    closed: Frontier,
    /// The changes of the current block.
    chunk: Chunk,
    scratch: Row,
    has_duplicates: bool,
}

impl<'a, S: Source> Reading<'a, S> {
    /// Subscribes to the view as of just before the `committed` frontier. If that is not possible,
    /// subscribes at the current time. `is_worker_idle` means that no worker is committing.
    #[allow(
        clippy::too_many_arguments,
        reason = "they are those of its only caller"
    )]
    pub(super) async fn begin(
        source: &'a mut S,
        side: &mut S,
        found: &ResolvedObject,
        rows: ViewRows<'a>,
        config: &SessionConfig,
        committed: Frontier,
        is_worker_idle: bool,
        share: Option<&BudgetShare>,
    ) -> Result<Self, VerifyFailure> {
        // Reconnecting also ends any subscription left over from the previous view.
        connect(source, config.cluster.as_deref()).await?;
        // Ignore an error from the size estimate. The subscription will either work without an
        // estimate, or report the same error.
        let (size, slices) = estimate(source, &found.object).await.unwrap_or_default();
        let relation = Relation::new(&found.object, rows.view, config);
        let is_sliced = slices > 1;
        let ranges =
            match plan_ranges(source, RangePlanner::new(&relation, size, slices, None)).await {
                Ok(ranges) => ranges,
                // Key ranges are only an optimisation, so continue without them. The error is not
                // reported, because it may quote keys.
                Err(_) => connect(source, config.cluster.as_deref())
                    .await
                    .map(|_| None)?,
            };
        let cost = share.zip(source.memory_budget());
        let cost = cost.map(|(share, budget)| SnapshotCost {
            share: share.clone(),
            environment: found.environment.clone().unwrap_or_default(),
            budget,
            memory: memory_of(size.bytes / slices.max(1)),
        });
        // Staying within the memory budget splits the read into time windows, so the history must
        // stay readable from one window to the next. A sliced read always holds that history.
        let has_history = is_sliced || found.resumable_for() >= config.commit_lag();
        let budget = source.memory_budget().filter(|_| has_history);
        let scan = |start| {
            let mut scan = Scan::new(relation.clone(), start, None);
            match &ranges {
                Some(ranges) => scan.slice_snapshot_by(ranges.clone()),
                None => scan.slice_snapshot(slices),
            }
            if let Some(budget) = budget {
                scan.pace(budget, found, Duration::ZERO, None);
            }
            scan
        };

        // If the view has ended or awaits its next refresh, its present rows are also those at the
        // committed frontier.
        let is_ahead = committed == CLOSED || found.awaits_refresh_at(committed);
        // Whether the committed frontier could become unreadable between two slices. This happens
        // if retention is too short and a running worker advances its history hold.
        let is_fleeting =
            is_sliced && !is_worker_idle && found.resumable_for() < config.commit_lag();
        let reads_present = is_ahead || is_fleeting;
        let start = if reads_present {
            present(side, found, is_sliced).await?
        } else {
            Start::SnapshotAt(before(committed))
        };
        let mut reading = Self {
            cursor: Cursor::open_within(source, scan(start), cost).await?,
            rows,
            estimated_rows: size.rows,
            is_held: is_sliced && reads_present,
        };
        match reading.first_row().await {
            Err(VerifyFailure::Session(SessionError::Server {
                class: ErrorClass::HistoryLost,
                ..
            })) if !reading.is_held => {
                reading
                    .cursor
                    .reopen(scan(present(side, found, is_sliced).await?))
                    .await?;
                reading.is_held = is_sliced;
                reading.first_row().await?;
            }
            begun => begun?,
        }
        Ok(reading)
    }

    /// Returns the timestamp of the snapshot.
    pub(super) fn starts_at(&self) -> Timestamp {
        self.rows.starts_at.unwrap_or_default()
    }

    async fn first_row(&mut self) -> Result<(), VerifyFailure> {
        while self.rows.starts_at.is_none() {
            if !self.cursor.step(&mut self.rows).await? {
                return Err(StreamError::EndedBeforeStart.into());
            }
        }
        Ok(())
    }

    /// Reads until all changes below the frontier in `until` have arrived. Sets `caught_up` once
    /// the stream needs no more held history. Returns whether the stream has reported a duplicated
    /// key.
    pub(super) async fn read(
        mut self,
        found: &ResolvedObject,
        until: &watch::Sender<End>,
        caught_up: watch::Sender<bool>,
        progress: &VerifyProgress,
    ) -> Result<bool, VerifyFailure> {
        let mut end = until.subscribe();
        loop {
            // Yield, because this task also requests the target's pages.
            tokio::task::yield_now().await;
            // Query the write frontier on this connection, between two of the scan's subscriptions.
            // The second connection cannot do it, because it may have to hold the history of a
            // fast-changing view until the read ends.
            if *end.borrow() == End::Present {
                if let Some(table) = self.cursor.query_result.take() {
                    let written = write_frontier(found, &table)?;
                    until.send_replace(End::At(written.max(self.starts_at().saturating_add(1))));
                } else {
                    self.cursor.pending_query = Some(statements::frontiers(found.frontier_ids()));
                }
            }
            progress.add_view(self.rows.chunk.rows());
            self.rows.chunk.truncate(0);
            let (closed, is_last_piece) = (self.rows.closed, self.cursor.is_last_piece());
            let is_enough = async {
                end.wait_for(|end| matches!(*end, End::At(end) if closed >= end))
                    .await
                    .is_ok()
            };
            let has_more = tokio::select! {
                biased;
                true = is_enough => false,
                has_more = self.cursor.step(&mut self.rows) => has_more?,
            };
            if !has_more {
                return Ok(self.rows.has_duplicates);
            }
            if is_last_piece && self.rows.closed > closed {
                caught_up.send_replace(true);
            }
        }
    }
}

impl<'a> ViewRows<'a> {
    pub(super) fn new(
        view: &'a View,
        envelope: Envelope,
        form: &'a Form,
        parts: &'a mut Parts,
    ) -> Self {
        Self {
            view,
            envelope,
            form,
            parts,
            decoder: None,
            starts_at: None,
            closed: 0,
            chunk: Chunk::new(0, view.columns.iter().map(|c| &c.ty)),
            scratch: Row::default(),
            has_duplicates: false,
        }
    }
}

impl Consumer for ViewRows<'_> {
    type Error = VerifyFailure;

    fn columns(&mut self, names: &[String], constant_time: Timestamp) -> Result<(), VerifyFailure> {
        let decoder = Decoder::new(self.view, self.envelope, names).map_err(StreamError::from)?;
        self.decoder
            .insert(decoder)
            .set_constant_time(constant_time);
        Ok(())
    }

    fn row(&mut self, row: &impl Fields) -> Result<(), VerifyFailure> {
        let (Some(decoder), chunk) = (&self.decoder, &mut self.chunk) else {
            return Err(StreamError::NoStart.into());
        };
        let at = chunk.rows();
        let decoded = decoder
            .decode(row, chunk)
            .map_err(|error| SessionError::Stream {
                object: self.view.name.clone(),
                error: StreamError::from(error).at(decoder, row),
            })?;
        let change = match decoded {
            Decoded::Progress(time) => {
                self.starts_at.get_or_insert(time);
                self.closed = time;
                return Ok(());
            }
            _ if self.starts_at.is_none() => return Err(StreamError::NoStart.into()),
            Decoded::KeyViolation(_) => Change::Violation,
            Decoded::Change(time) if Some(time) <= self.starts_at => {
                Change::Before(chunk.count(at))
            }
            Decoded::Change(_) if chunk.op(at) == Op::Put => match self.envelope {
                Envelope::Upsert => Change::Replace,
                Envelope::Diff => Change::Put(chunk.count(at)),
            },
            Decoded::Change(_) => Change::Delete(chunk.count(at)),
        };
        self.has_duplicates |= change == Change::Violation;
        self.form.write_chunk_row(chunk, at, &mut self.scratch);
        if let Change::Before(_) | Change::Put(_) | Change::Replace = change
            && let Some(time_ms) = self
                .form
                .expiry()
                .and_then(|expiry| expiry.of_row(chunk, at))
        {
            self.parts
                .expires(&self.scratch, time_ms, chunk.timestamps[at])?;
        }
        Ok(self
            .parts
            .change(&self.scratch, change, chunk.timestamps[at])?)
    }
}

/// Returns the `Start` for a snapshot at the current time. If `is_sliced`, opens a transaction on
/// `side` that keeps the timestamp readable for all slices.
async fn present(
    side: &mut impl Source,
    found: &ResolvedObject,
    is_sliced: bool,
) -> Result<Start, SessionError> {
    if !is_sliced {
        return Ok(Start::Snapshot);
    }
    for statement in statements::snapshot_hold(&found.hold_targets(), Default::default()) {
        let held = run(side, &statement).await;
        held.map_err(|error| error.in_relation(&found.object.sql_name()))?;
    }
    let held = run(side, &statements::held_timestamp()).await?;
    Ok(Start::SnapshotAt(catalog::timestamp(&held)?))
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
/// hash is as good. Internal.
///
/// # Errors
/// Returns the server's error, which may quote a key.
#[doc(hidden)]
pub async fn plan_ranges<S: Source>(
    source: &mut S,
    planner: Option<RangePlanner>,
) -> Result<Option<Ranges>, SessionError> {
    let Some(mut planner) = planner else {
        return Ok(None);
    };
    loop {
        let (sql, mut is_valid) = (planner.statement(), true);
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

/// Looks up the object's current write frontier.
pub(super) async fn written(
    source: &mut impl Source,
    found: &ResolvedObject,
) -> Result<Frontier, VerifyFailure> {
    let table = run(source, &statements::frontiers(found.frontier_ids())).await?;
    write_frontier(found, &table)
}

fn write_frontier(found: &ResolvedObject, table: &Table) -> Result<Frontier, VerifyFailure> {
    let frontiers = catalog::frontiers(table).map_err(SessionError::from)?;
    Ok(found
        .frontiers_in(&frontiers)
        .map_or(CLOSED, |frontiers| frontiers.write))
}
