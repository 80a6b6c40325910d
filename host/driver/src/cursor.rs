//! Reads a subscription of any size for an operator's command, on one connection and without
//! retries. A result that is too large is read in *pieces*, each with its own `SUBSCRIBE`.

mod plan;

use std::time::Duration;

use mz_sink_core::budget::MemoryBudget;
use mz_sink_core::catalog::{ResolvedObject, Table};
use mz_sink_core::classify::{ErrorClass, Phase};
use mz_sink_core::decode::Fields;
use mz_sink_core::scan::Scan;
use mz_sink_core::server_error::ServerError;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::statements;
use mz_sink_core::types::{Timestamp, View};
use tokio::time::Instant;

use crate::budget::{BudgetShare, Reserved};
use crate::disk::blocking;
use crate::look_up::{connect, run, server_error};
use crate::source::{BlockEnd, RowBlock, Source};
#[doc(hidden)]
pub use plan::plan_ranges;
pub(crate) use plan::{ReadPlan, estimate, hold_present};

/// How long a FETCH waits for rows.
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);

/// The connection counts as dead if the server sends nothing during a FETCH for this long.
const SILENCE: Duration = Duration::from_secs(600);

/// Receives the rows of a subscription. Internal.
#[doc(hidden)]
pub trait Consumer {
    /// Why the read ends early.
    type Error: From<SessionError>;

    /// Called before the first row, and when the columns change.
    ///
    /// # Errors
    /// An error ends the read.
    fn columns(&mut self, names: &[String], constant_time: Timestamp) -> Result<(), Self::Error>;

    /// Handles one row. May block.
    ///
    /// # Errors
    /// An error ends the read.
    fn row(&mut self, row: &impl Fields) -> Result<(), Self::Error>;
}

/// Reads a view's current rows and then its changes, until `is_done` or the view ends. `side` connects
/// only if the snapshot needs slices. Internal.
///
/// # Errors
/// Returns the first error of the server or of `consumer`.
#[doc(hidden)]
pub async fn read_from_now<S: Source, C: Consumer>(
    [source, side]: [&mut S; 2],
    found: &ResolvedObject,
    view: &View,
    config: &SessionConfig,
    consumer: &mut C,
    is_done: impl Fn(&C) -> bool,
) -> Result<(), C::Error> {
    let plan = ReadPlan::measure(source, found, view, config).await?;
    let mut is_held = plan.is_sliced();
    if is_held {
        connect(side, config.cluster.as_deref()).await?;
    }
    let scan = plan.scan(plan.present(side).await?, None);
    let mut cursor = Cursor::open(source, scan).await?;
    while !is_done(consumer) && cursor.step(consumer).await? {
        // The last `SUBSCRIBE` holds its own history once it has delivered a row.
        if is_held && cursor.is_last_piece() && cursor.has_piece_started {
            side.disconnect().await;
            is_held = false;
        }
    }
    Ok(())
}

/// How much memory to reserve for each `SUBSCRIBE` that reads part of a snapshot, and from which
/// budget.
pub(crate) struct SnapshotCost {
    share: BudgetShare,
    environment: String,
    budget: MemoryBudget,
    memory: u64,
    /// Whether delivery waits for the read, so that it goes ahead of new snapshots.
    is_urgent: bool,
}

pub(crate) struct Cursor<'a, S: Source> {
    source: &'a mut S,
    scan: Scan,
    cost: Option<SnapshotCost>,
    reserved: Option<Reserved>,
    names: Vec<String>,
    /// When the cursor was opened. The times passed to `scan` are relative to this instant.
    opened: Instant,
    /// When the running FETCH began.
    since: Instant,
    has_rows: bool,
    has_piece_started: bool,
    proves_end: bool,
    /// A query to run before the next `SUBSCRIBE`, while the connection is not in a transaction.
    pub(crate) pending_query: Option<String>,
    /// The result of the last `pending_query` that was run.
    pub(crate) query_result: Option<Table>,
}

impl<'a, S: Source> Cursor<'a, S> {
    pub(crate) async fn open(source: &'a mut S, scan: Scan) -> Result<Self, SessionError> {
        Self::open_within(source, scan, None).await
    }

    /// Like [`Self::open`], but reserves `cost` before reading each part of the snapshot. The
    /// memory budget is shared with workers, so this may wait.
    pub(crate) async fn open_within(
        source: &'a mut S,
        scan: Scan,
        cost: Option<SnapshotCost>,
    ) -> Result<Self, SessionError> {
        let mut cursor = Self {
            source,
            scan,
            cost,
            reserved: None,
            names: Vec::new(),
            opened: Instant::now(),
            since: Instant::now(),
            has_rows: false,
            has_piece_started: false,
            proves_end: false,
            pending_query: None,
            query_result: None,
        };
        cursor.declare().await?;
        Ok(cursor)
    }

    pub(crate) fn is_last_piece(&self) -> bool {
        self.scan.is_last_piece()
    }

    /// Replaces a subscription that has failed.
    pub(crate) async fn reopen(&mut self, scan: Scan) -> Result<(), SessionError> {
        self.scan = scan;
        self.next_piece().await
    }

    async fn next_piece(&mut self) -> Result<(), SessionError> {
        run(self.source, "ROLLBACK").await?;
        if let Some(sql) = self.pending_query.take() {
            self.query_result = Some(run(self.source, &sql).await?);
        }
        self.declare().await
    }

    async fn declare(&mut self) -> Result<(), SessionError> {
        // Release the previous reservation first, so that workers can read between two slices.
        self.reserved = None;
        self.has_piece_started = false;
        if let Some(cost) = self.cost.as_ref().filter(|_| self.scan.is_at_snapshot()) {
            let share = &cost.share;
            let reserve =
                share.reserve(&cost.environment, cost.budget, cost.memory, cost.is_urgent);
            self.reserved = Some(reserve.await);
        }
        self.scan.fit(self.opened.elapsed(), true);
        for statement in self.scan.statements() {
            let declared = self.source.run(&statement).await;
            declared.map_err(|error| self.error(Phase::Declare, error))?;
        }
        self.fetch(true).await
    }

    fn error(&self, phase: Phase, error: ServerError) -> SessionError {
        let mut failure = server_error(phase, error);
        if let SessionError::Server {
            class: ErrorClass::Fatal,
            error,
        } = &mut failure
        {
            self.scan.redact(error);
        }
        failure
    }

    async fn fetch(&mut self, proves_end: bool) -> Result<(), SessionError> {
        (self.since, self.has_rows, self.proves_end) = (Instant::now(), false, proves_end);
        let sql = if proves_end {
            statements::fetch_or_end()
        } else {
            statements::fetch(FETCH_TIMEOUT)
        };
        self.source
            .fetch(&sql)
            .await
            .map_err(|error| server_error(Phase::Fetch, error))
    }

    /// Passes the next block of rows, which may be empty, to `consumer`. Returns false at the end
    /// of the subscription.
    pub(crate) async fn step<C: Consumer>(&mut self, consumer: &mut C) -> Result<bool, C::Error> {
        let mut block = S::Block::default();
        let end = self.source.next_block(&mut block, SILENCE).await;
        let end = match end.map_err(|error| self.error(Phase::Fetch, error)) {
            Err(SessionError::Server { class, error })
                if self.scan.drop_refused_bound(&error)
                    || (class == ErrorClass::ResultTooLarge && self.scan.narrow().is_ok()) =>
            {
                self.next_piece().await?;
                return Ok(true);
            }
            end => end.map_err(|error| error.in_relation(self.scan.relation_name()))?,
        };

        if block.rows().next().is_some() {
            (self.has_rows, self.has_piece_started) = (true, true);
            if self.names != block.names() {
                self.names = block.names().to_vec();
                consumer.columns(&self.names, self.scan.constant_time())?;
            }
            blocking(|| {
                block
                    .rows()
                    .filter(|row| self.scan.accepts(row))
                    .try_for_each(|row| consumer.row(&row))
            })?;
        }
        if !self.scan.is_at_snapshot() {
            self.reserved = None;
        }
        if end == BlockEnd::More {
            return Ok(true);
        }
        if self.has_rows || !self.proves_end {
            // A FETCH that returns early without rows suggests that the stream has ended, so the
            // next FETCH checks for that.
            self.fetch(!self.has_rows && self.since.elapsed() < FETCH_TIMEOUT / 2)
                .await?;
        } else if self.scan.is_last_piece() {
            run(self.source, "COMMIT").await?;
            return Ok(false);
        } else {
            if let Some(row) = self.scan.advance(self.names.len()) {
                consumer.row(&row)?;
            }
            self.next_piece().await?;
        }
        Ok(true)
    }
}
