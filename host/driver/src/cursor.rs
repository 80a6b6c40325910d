//! Executes a [`ViewReader`] for an operator's command, within the memory budget.

mod plan;
#[cfg(test)]
mod tests;

use std::time::Duration;

use mz_sink_core::budget::MemoryBudget;
use mz_sink_core::catalog::Table;
use mz_sink_core::decode::Fields;
use mz_sink_core::scan::Scan;
use mz_sink_core::session::{SessionError, SourceCommand, SourceEvent, ViewReader};
use mz_sink_core::types::Timestamp;
use tokio::time::Instant;

use crate::budget::{BudgetShare, Reserved};
use crate::disk::blocking;
use crate::look_up::run;
use crate::source::{BlockEnd, RowBlock, Source};
pub use plan::{PresentRead, plan_ranges};
pub(crate) use plan::{ReadPlan, estimate, hold_present};

/// Receives the rows of a subscription.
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

impl<S: Source> PresentRead<S> {
    /// Passes the stream to `consumer`, until `is_done` or the view ends.
    ///
    /// # Errors
    /// Returns the first error of the server or of `consumer`.
    pub async fn run<C: Consumer>(
        mut self,
        source: &mut S,
        consumer: &mut C,
        is_done: impl Fn(&C) -> bool,
    ) -> Result<(), C::Error> {
        let mut cursor = Cursor::open(source, self.scan, None).await?;
        while !is_done(consumer) && cursor.step(consumer).await? {
            release_hold(&mut self.hold, &cursor.reader).await;
        }
        Ok(())
    }
}

/// Closes the connection that holds a view's history, once `reader` no longer needs it.
pub(crate) async fn release_hold(hold: &mut Option<impl Source>, reader: &ViewReader) {
    if let Some(mut side) = hold.take_if(|_| reader.holds_history()) {
        side.disconnect().await;
    }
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
    reader: ViewReader,
    cost: Option<SnapshotCost>,
    reserved: Option<Reserved>,
    names: Vec<String>,
    /// When the cursor was opened. The times passed to `reader` are relative to this instant.
    opened: Instant,
    /// How long the server may be silent during the running FETCH.
    silence: Duration,
    /// A query to run before the next `SUBSCRIBE`, while the connection is not in a transaction.
    pub(crate) pending_query: Option<String>,
    /// The result of the last `pending_query` that was run.
    pub(crate) query_result: Option<Table>,
}

impl<'a, S: Source> Cursor<'a, S> {
    /// Starts a subscription, which reserves `cost` before it reads each part of the snapshot. The
    /// memory budget is shared with workers, so this may wait.
    pub(crate) async fn open(
        source: &'a mut S,
        scan: Scan,
        cost: Option<SnapshotCost>,
    ) -> Result<Self, SessionError> {
        let mut cursor = Self {
            source,
            reader: ViewReader::new(scan),
            cost,
            reserved: None,
            names: Vec::new(),
            opened: Instant::now(),
            silence: Duration::ZERO,
            pending_query: None,
            query_result: None,
        };
        cursor.execute().await?;
        Ok(cursor)
    }

    pub(crate) fn is_last_piece(&self) -> bool {
        self.reader.scan().is_last_piece()
    }

    /// Replaces a subscription that has failed.
    pub(crate) async fn reopen(&mut self, scan: Scan) -> Result<(), SessionError> {
        self.reader.restart(scan);
        self.execute().await
    }

    /// Executes the reader's commands until a FETCH is running or the subscription has ended.
    async fn execute(&mut self) -> Result<(), SessionError> {
        loop {
            if self.reader.is_due() {
                self.open_piece().await?;
            }
            let event = match self.reader.poll_command() {
                Some(SourceCommand::Run { sql }) => SourceEvent::Ran(self.source.run(&sql).await),
                Some(SourceCommand::Fetch { sql, silence }) => {
                    self.silence = silence;
                    match self.source.fetch(&sql).await {
                        Ok(()) => return Ok(()),
                        failed => SourceEvent::Fetched(failed),
                    }
                }
                _ => return Ok(()),
            };
            self.reader.handle(self.opened.elapsed(), event)?;
        }
    }

    async fn open_piece(&mut self) -> Result<(), SessionError> {
        if let Some(sql) = self.pending_query.take() {
            self.query_result = Some(run(self.source, &sql).await?);
        }
        // Release the previous reservation first, so that workers can read between two slices.
        self.reserved = None;
        if let Some(cost) = &self.cost
            && self.reader.scan().is_at_snapshot()
        {
            let share = &cost.share;
            let reserve =
                share.reserve(&cost.environment, cost.budget, cost.memory, cost.is_urgent);
            self.reserved = Some(reserve.await);
        }
        self.reader.open_piece(self.opened.elapsed());
        Ok(())
    }

    /// Passes the next block of rows, which may be empty, to `consumer`. Returns false at the end
    /// of the subscription.
    pub(crate) async fn step<C: Consumer>(&mut self, consumer: &mut C) -> Result<bool, C::Error> {
        let mut block = S::Block::default();
        let end = self.source.next_block(&mut block, self.silence).await;
        if end.is_ok() && block.rows().next().is_some() {
            if self.names != block.names() {
                self.names = block.names().to_vec();
                consumer.columns(&self.names, self.reader.scan().constant_time())?;
            }
            let mut rows = self.reader.filter(block.rows());
            blocking(|| rows.try_for_each(|row| consumer.row(&row)))?;
        }
        if !self.reader.scan().is_at_snapshot() {
            self.reserved = None;
        }
        if end != Ok(BlockEnd::More) {
            let event = SourceEvent::Fetched(end.map(drop));
            if let Some(row) = self.reader.handle(self.opened.elapsed(), event)? {
                consumer.row(&row)?;
            }
            self.execute().await?;
        }
        Ok(!self.reader.has_ended())
    }
}
