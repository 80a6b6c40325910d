//! The [`Source`] trait, which abstracts a connection to Materialize, and the task that drives it.

use std::future::Future;
use std::task::{Context, Poll};
use std::time::Duration;

use mz_sink_core::budget::MemoryBudget;
use mz_sink_core::catalog::{ResolvedObject, Table};
use mz_sink_core::decode::Fields;
use mz_sink_core::server_error::ServerError;
use mz_sink_core::session::SourceCommand;
use mz_sink_core::spelling;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tracing::Instrument as _;

/// How many blocks of rows the source task may read ahead of the run loop.
const BLOCKS_AHEAD: usize = 4;

/// Whether a FETCH continues after a block of rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockEnd {
    /// The FETCH is still running, and may return more rows.
    More,
    /// The FETCH is complete; the block may hold its last rows.
    Complete,
}

/// A block of rows that arrived together from one FETCH.
pub trait RowBlock: Default + Send + 'static {
    /// The type of one row in the block.
    type Row<'a>: Fields
    where
        Self: 'a;

    /// Returns the column names.
    fn names(&self) -> &[String];

    /// Returns the rows in the order of their arrival.
    fn rows(&self) -> impl Iterator<Item = Self::Row<'_>>;
}

/// A connection to Materialize, or to a simulation of it.
pub trait Source: Send + 'static {
    /// The buffer type that [`Self::next_block`] fills with rows.
    type Block: RowBlock;

    /// Opens a connection, closing an earlier one.
    fn connect(&mut self) -> impl Future<Output = Result<(), ServerError>> + Send;

    /// Runs one statement and collects its rows.
    fn run(&mut self, sql: &str) -> impl Future<Output = Result<Table, ServerError>> + Send;

    /// Like [`Self::run`], with a hint that the statements in `next` will follow. The source may
    /// pipeline them, so they must be harmless if `sql` fails.
    fn run_pipelined(
        &mut self,
        sql: &str,
        _next: &[String],
    ) -> impl Future<Output = Result<Table, ServerError>> + Send {
        self.run(sql)
    }

    /// Starts a FETCH.
    fn fetch(&mut self, sql: &str) -> impl Future<Output = Result<(), ServerError>> + Send;

    /// Waits for rows from the running FETCH, and replaces the content of `block` with all that
    /// have arrived. Fails if none arrive within `silence`. Must be cancel-safe.
    fn next_block(
        &mut self,
        block: &mut Self::Block,
        silence: Duration,
    ) -> impl Future<Output = Result<BlockEnd, ServerError>> + Send;

    /// Whether the connection is known to have ended, without asking the server.
    fn is_closed(&self) -> bool {
        false
    }

    /// The version of the server, while there is a connection.
    fn server_version(&self) -> Option<&str> {
        None
    }

    /// Returns the memory budget for the reads that an operator's commands make on this server.
    fn memory_budget(&self) -> Option<MemoryBudget> {
        None
    }

    /// The patterns of the objects that a tenant's commands may query.
    fn allowed_objects(&self) -> Option<&[String]> {
        None
    }

    /// The objects of the views, if the process has looked them up already.
    fn known_objects(&self) -> &[ResolvedObject] {
        &[]
    }

    /// Closes the connection, if there is one.
    fn disconnect(&mut self) -> impl Future<Output = ()> + Send;
}

/// A message from the source task. It has the connection's sequence number, so that late messages
/// from a closed connection can be ignored.
type Report<B> = (u64, SourceResponse<B>);

/// The result of a source command, or a block of rows from a running FETCH.
pub(crate) enum SourceResponse<B> {
    /// The result of connecting, and the server's release number if it is known.
    Connected(Result<(), ServerError>, Option<u32>),
    Ran(Result<Table, ServerError>),
    Rows(B),
    Fetched(Result<(), ServerError>),
}

/// A handle to the source task, for sending commands and receiving their results.
pub(crate) struct SourceTask<B> {
    /// Aborts the task when dropped, before its channels close.
    _task: JoinSet<()>,
    commands: mpsc::UnboundedSender<Box<(SourceCommand, Vec<String>)>>,
    /// Messages from the task. They are boxed to save memory, because a channel allocates room for
    /// 32 messages at once.
    reports: mpsc::Receiver<Box<Report<B>>>,
    /// The sequence number of the current connection, which increases with each disconnect.
    connection: u64,
}

impl<B> SourceTask<B> {
    /// Sends a command. `next` lists the statements that may be pipelined, as in
    /// [`Source::run_pipelined`].
    pub(crate) fn send(&mut self, command: SourceCommand, next: Vec<String>) {
        if matches!(command, SourceCommand::Disconnect) {
            self.connection += 1;
        }
        // If the task has ended, `poll` reports it.
        let _ = self.commands.send(Box::new((command, next)));
    }

    /// Polls for the next response on the current connection. Yields `None` if the task has ended.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<SourceResponse<B>>> {
        loop {
            match std::task::ready!(self.reports.poll_recv(context)).map(|report| *report) {
                Some((connection, _)) if connection != self.connection => {}
                report => return Poll::Ready(report.map(|(_, response)| response)),
            }
        }
    }
}

/// Waits for a response from any task for which `wants` is true, and returns it with the task's
/// index. Tasks are polled round-robin, starting at `turn`. Returns `None` if a task has ended.
pub(crate) async fn next_report<B>(
    tasks: &mut [SourceTask<B>],
    turn: &mut usize,
    wants: impl Fn(usize) -> bool,
) -> Option<(usize, SourceResponse<B>)> {
    std::future::poll_fn(|context| {
        let count = tasks.len();
        for step in 0..count {
            let index = (*turn + step) % count;
            if wants(index)
                && let Poll::Ready(response) = tasks[index].poll(context)
            {
                *turn = index + 1;
                return Poll::Ready(response.map(|response| (index, response)));
            }
        }
        Poll::Pending
    })
    .await
}

pub(crate) fn spawn<S: Source>(mut source: S, sink_id: String) -> SourceTask<S::Block> {
    let (commands, mut inbox) = mpsc::unbounded_channel::<Box<(SourceCommand, Vec<String>)>>();
    let (outbox, reports) = mpsc::channel(BLOCKS_AHEAD);
    let mut task = JoinSet::new();
    task.spawn(async move {
        let mut connection = 0;
        let mut received: Option<Box<(SourceCommand, Vec<String>)>> = None;
        loop {
            if received.is_none() {
                received = inbox.recv().await;
            }
            let Some(command) = received.take() else {
                break;
            };
            let (command, next) = *command;
            let response = match command {
                SourceCommand::Connect => {
                    let span = tracing::info_span!("connect", sink_id);
                    let result = source.connect().instrument(span).await;
                    SourceResponse::Connected(
                        result,
                        source.server_version().and_then(spelling::release),
                    )
                }
                SourceCommand::Run { sql } => {
                    SourceResponse::Ran(source.run_pipelined(&sql, &next).await)
                }
                SourceCommand::Disconnect => {
                    source.disconnect().await;
                    connection += 1;
                    continue;
                }
                SourceCommand::Fetch { sql, silence } => {
                    let fetching = fetch(&mut source, &sql, silence, connection, &outbox);
                    tokio::select! {
                        biased;
                        // A new command interrupts the FETCH. During a FETCH, the session sends no
                        // command other than `Disconnect`.
                        command = inbox.recv() => {
                            received = command;
                            continue;
                        }
                        result = fetching => SourceResponse::Fetched(result),
                    }
                }
            };
            if outbox.send(Box::new((connection, response))).await.is_err() {
                break;
            }
        }
        source.disconnect().await;
    });
    SourceTask {
        _task: task,
        commands,
        reports,
        connection: 0,
    }
}

async fn fetch<S: Source>(
    source: &mut S,
    sql: &str,
    silence: Duration,
    connection: u64,
    outbox: &mpsc::Sender<Box<Report<S::Block>>>,
) -> Result<(), ServerError> {
    source.fetch(sql).await?;
    loop {
        let mut block = S::Block::default();
        let end = source.next_block(&mut block, silence).await?;
        let response = SourceResponse::Rows(block);
        // Ignore a send error: the run loop has ended, which the `select!` in `spawn` detects.
        let _ = outbox.send(Box::new((connection, response))).await;
        if end == BlockEnd::Complete {
            return Ok(());
        }
    }
}
