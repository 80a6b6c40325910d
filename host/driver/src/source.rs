//! What the driver needs of a source, and the task that runs it.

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
use tracing::Instrument as _;

/// Blocks that may be read ahead of the run loop.
const BLOCKS_AHEAD: usize = 4;

/// Whether a FETCH goes on after a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockEnd {
    /// More may come.
    More,
    /// The FETCH is complete; the block may hold its last rows.
    Complete,
}

/// Rows that arrived together.
pub trait RowBlock: Default + Send + 'static {
    /// One row.
    type Row<'a>: Fields
    where
        Self: 'a;

    /// The names of the columns.
    fn names(&self) -> &[String];

    /// The rows, in order.
    fn rows(&self) -> impl Iterator<Item = Self::Row<'_>>;
}

/// Materialize, or something that behaves like it.
pub trait Source: Send + 'static {
    /// Rows that arrived together.
    type Block: RowBlock;

    /// Opens a connection, closing an earlier one.
    fn connect(&mut self) -> impl Future<Output = Result<(), ServerError>> + Send;

    /// Runs one statement and collects its rows.
    fn run(&mut self, sql: &str) -> impl Future<Output = Result<Table, ServerError>> + Send;

    /// [`Self::run`] for a caller that expects to pass the `next` statements to this method afterwards. The
    /// source may send them at once, so they must be harmless if this one fails. Internal.
    #[doc(hidden)]
    fn run_pipelined(
        &mut self,
        sql: &str,
        _next: &[String],
    ) -> impl Future<Output = Result<Table, ServerError>> + Send {
        self.run(sql)
    }

    /// Starts a FETCH.
    fn fetch(&mut self, sql: &str) -> impl Future<Output = Result<(), ServerError>> + Send;

    /// Waits for rows of the running FETCH and puts all that are there into `block`, replacing
    /// what it held. Fails after `silence` without any. Must be cancel-safe.
    fn next_block(
        &mut self,
        block: &mut Self::Block,
        silence: Duration,
    ) -> impl Future<Output = Result<BlockEnd, ServerError>> + Send;

    /// Whether the connection is known to have ended, without asking the server.
    fn is_closed(&self) -> bool {
        false
    }

    /// The version of the server, while there is a connection. Internal.
    #[doc(hidden)]
    fn server_version(&self) -> Option<&str> {
        None
    }

    /// The budget for the reads of commands from this server. Internal.
    #[doc(hidden)]
    fn memory_budget(&self) -> Option<MemoryBudget> {
        None
    }

    /// The patterns of the objects that a tenant's commands may query. Internal.
    #[doc(hidden)]
    fn allowed_objects(&self) -> Option<&[String]> {
        None
    }

    /// The objects of the views, if the process has looked them up already. Internal.
    #[doc(hidden)]
    fn known_objects(&self) -> &[ResolvedObject] {
        &[]
    }

    /// Closes the connection, if there is one.
    fn disconnect(&mut self) -> impl Future<Output = ()> + Send;
}

/// What the source task reports. `connection` counts connections, so that late reports of a closed
/// one can be ignored.
pub(crate) struct Report<B> {
    pub(crate) connection: u64,
    pub(crate) what: What<B>,
}

pub(crate) enum What<B> {
    /// With the server's release.
    Connected(Result<(), ServerError>, Option<u32>),
    Ran(Result<Table, ServerError>),
    Rows(B),
    Fetched(Result<(), ServerError>),
}

/// The two ends of a running source task.
pub(crate) struct SourceTask<B> {
    commands: mpsc::UnboundedSender<Box<(SourceCommand, Vec<String>)>>,
    /// Boxed, because a channel allocates room for 32 messages at once.
    reports: mpsc::Receiver<Box<Report<B>>>,
    /// How many connections were closed.
    connection: u64,
    task: tokio::task::JoinHandle<()>,
}

impl<B> SourceTask<B> {
    pub(crate) fn send(&mut self, command: SourceCommand) {
        self.send_pipelined(command, Vec::new());
    }

    /// `next` is for [`Source::run_pipelined`].
    pub(crate) fn send_pipelined(&mut self, command: SourceCommand, next: Vec<String>) {
        if matches!(command, SourceCommand::Disconnect) {
            self.connection += 1;
        }
        // If the task has ended, `poll` notices it.
        let _ = self.commands.send(Box::new((command, next)));
    }

    /// The next report of the current connection; ready with `None` when the task has ended.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<What<B>>> {
        loop {
            match std::task::ready!(self.reports.poll_recv(context)) {
                Some(report) if report.connection != self.connection => {}
                report => return Poll::Ready(report.map(|report| report.what)),
            }
        }
    }
}

/// The next report of a task for which `wants` is true, with the index of that task. The tasks take
/// turns, starting at `turn`. `None` when a task has ended.
pub(crate) async fn next_report<B>(
    tasks: &mut [SourceTask<B>],
    turn: &mut usize,
    wants: impl Fn(usize) -> bool,
) -> Option<(usize, What<B>)> {
    std::future::poll_fn(|context| {
        let count = tasks.len();
        for step in 0..count {
            let index = (*turn + step) % count;
            if wants(index)
                && let Poll::Ready(what) = tasks[index].poll(context)
            {
                *turn = index + 1;
                return Poll::Ready(what.map(|what| (index, what)));
            }
        }
        Poll::Pending
    })
    .await
}

impl<B> Drop for SourceTask<B> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(crate) fn spawn<S: Source>(mut source: S, sink_id: String) -> SourceTask<S::Block> {
    let (commands, mut inbox) = mpsc::unbounded_channel::<Box<(SourceCommand, Vec<String>)>>();
    let (outbox, reports) = mpsc::channel(BLOCKS_AHEAD);
    let task = tokio::spawn(async move {
        let mut connection = 0;
        let mut interrupted = None;
        loop {
            let command = match interrupted.take() {
                Some(command) => command,
                None => match inbox.recv().await {
                    Some(command) => command,
                    None => break,
                },
            };
            let (command, next) = *command;
            let what = match command {
                SourceCommand::Connect => {
                    let span = tracing::info_span!("connect", sink_id);
                    let result = source.connect().instrument(span).await;
                    What::Connected(result, source.server_version().and_then(spelling::release))
                }
                SourceCommand::Run { sql } => What::Ran(source.run_pipelined(&sql, &next).await),
                SourceCommand::Disconnect => {
                    source.disconnect().await;
                    connection += 1;
                    continue;
                }
                SourceCommand::Fetch { sql, silence } => {
                    let fetching = fetch(&mut source, &sql, silence, connection, &outbox);
                    tokio::select! {
                        biased;
                        // Only a Disconnect comes during a FETCH.
                        command = inbox.recv() => {
                            interrupted = command;
                            if interrupted.is_none() {
                                break;
                            }
                            continue;
                        }
                        result = fetching => What::Fetched(result),
                    }
                }
            };
            if outbox
                .send(Box::new(Report { connection, what }))
                .await
                .is_err()
            {
                break;
            }
        }
        source.disconnect().await;
    });
    SourceTask {
        commands,
        reports,
        connection: 0,
        task,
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
        let what = What::Rows(block);
        // A closed channel means that the run loop has ended; the select above notices.
        let _ = outbox.send(Box::new(Report { connection, what })).await;
        if end == BlockEnd::Complete {
            return Ok(());
        }
    }
}
