//! What the driver needs of a sink, and the task that runs it.

use std::future::Future;
use std::sync::Arc;

use mz_sink_core::batch::{BatchInfo, BatchRows, SinkError};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::ledger::Report;
use mz_sink_core::session::{Command, Event, Session, Write};
use mz_sink_core::types::{Frontier, View};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::batch::Prepare;
use crate::ledger::Ledger;
use crate::progress::Progress;

/// A sink: a component in the sandbox, or native code in a test.
pub trait Sink: Send + 'static {
    /// Makes the target ready and returns the stored checkpoint. It is called again after a failure
    /// in which the sink lost its state.
    fn open(
        &mut self,
        views: &[View],
    ) -> impl Future<Output = Result<Option<String>, SinkError>> + Send;

    /// Reads the checkpoint back, seeing the latest commit. Right after `open`, an error says that rows
    /// cannot be written on from it, although an operator can still reset or retire the sink.
    fn checkpoint(&mut self) -> impl Future<Output = Result<Option<String>, SinkError>> + Send;

    /// Writes the rows and replaces the checkpoint `expected` by `next`.
    fn write(
        &mut self,
        rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// Whether [`Self::write`] is known to read the checkpoint before its first effect. Internal.
    #[doc(hidden)]
    fn checks_checkpoint_first(&self) -> bool {
        false
    }

    /// Runs the sink's maintenance, if it has any.
    fn maintain(
        &mut self,
        committed: Frontier,
    ) -> impl Future<Output = Result<(), SinkError>> + Send {
        let _ = committed;
        std::future::ready(Ok(()))
    }

    /// Closes the sink.
    fn close(&mut self) -> impl Future<Output = ()> + Send;
}

/// Opens a sink that will write rows, and returns the stored checkpoint.
///
/// # Errors
/// Those of the sink. Nothing was written then, so another worker can go on.
pub async fn open_to_write(
    sink: &mut impl Sink,
    views: &[View],
) -> Result<Option<String>, SinkError> {
    match sink.open(views).await? {
        None => Ok(None),
        Some(_) => sink.checkpoint().await,
    }
}

/// A waiting worker asks its open sink for the checkpoint before it opens the sink again. If a command
/// has retired the sink, `open` would create its tables again, or refuse those that were kept.
#[derive(Clone, Copy)]
pub(crate) struct Poll {
    /// Whether nothing is written if a command holds the sink. It may be just about to retire it.
    waits_for_command: bool,
}

impl Poll {
    /// `None` unless the session opens the sink to see whether it can continue.
    pub(crate) fn of(session: &Session) -> Option<Self> {
        session.polls_checkpoint().then(|| Self {
            waits_for_command: session.waits_for_command(),
        })
    }

    /// Whether the session can act on this checkpoint without a new instance of the sink.
    fn is_settled_by(self, stored: Option<&str>, sink_id: &str) -> bool {
        stored.is_none_or(|text| {
            self.waits_for_command && Checkpoint::parse(text, sink_id).is_ok_and(|it| it.is_held())
        })
    }
}

/// The two ends of a running sink task.
pub(crate) struct SinkTask {
    commands: mpsc::UnboundedSender<(Command, Option<Poll>)>,
    events: mpsc::UnboundedReceiver<Event>,
    /// Whether a call has no answer yet.
    is_busy: bool,
    task: tokio::task::JoinHandle<()>,
}

impl SinkTask {
    /// Sends one call to the sink. There is only one call at a time.
    pub(crate) fn send(&mut self, command: Command, poll: Option<Poll>) {
        // If the task has ended, `answer` notices it.
        self.is_busy = self.commands.send((command, poll)).is_ok();
    }

    /// The result of the call; `None` when the task has ended.
    pub(crate) async fn answer(&mut self) -> Option<Event> {
        let event = self.events.recv().await;
        self.is_busy = matches!(
            event,
            Some(Event::Ledger(Report::Opened(_) | Report::Prepared { .. }))
        );
        event
    }

    /// Closes the sink and waits for it, at most until `until`. A call that has no answer yet is
    /// aborted. Both are safe, because the target holds everything that was committed.
    pub(crate) async fn close(mut self, until: Instant) {
        if self.is_busy {
            self.task.abort();
            return;
        }
        let (commands, _) = mpsc::unbounded_channel();
        self.commands = commands;
        // A panic in the sink has been reported by the runtime; there is nothing left to close.
        if tokio::time::timeout_at(until, &mut self.task)
            .await
            .is_err()
        {
            tracing::warn!(
                "the sink did not close within `limits.stop_within`; stopping without waiting for \
                 it"
            );
        }
    }
}

impl Drop for SinkTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn commit_span(sink_id: &str, batch: &Write) -> tracing::Span {
    let BatchInfo {
        lower,
        upper,
        epoch,
        rows,
        ..
    } = batch.info;
    tracing::info_span!("commit", sink_id, epoch, lower, upper, rows)
}

async fn write(sink: &mut impl Sink, prepare: &Prepare, batch: Write) -> Result<(), SinkError> {
    let rows = prepare.batch(&batch)?;
    let writing = sink.write(Box::new(rows), batch.expected, batch.next);
    writing.instrument(tracing::info_span!("write")).await
}

async fn open(
    sink: &mut impl Sink,
    ledger: Option<&mut Ledger>,
    views: &[View],
    progress: &Progress,
    report: impl FnOnce(Report),
) -> Result<Option<String>, SinkError> {
    let mut stored = sink.open(views).await?;
    progress.restart.set_has_checkpoint(stored.is_some());
    if stored.is_some() {
        stored = sink.checkpoint().await?;
    }
    if let Some(ledger) = ledger {
        report(Report::Opened(ledger.inspect(sink, &mut stored).await?));
    }
    Ok(stored)
}

pub(crate) fn spawn<S: Sink>(
    mut sink: S,
    prepare: Prepare,
    mut ledger: Option<Ledger>,
    threads: Option<Handle>,
    progress: Arc<Progress>,
    sink_id: String,
) -> SinkTask {
    let (commands, mut inbox) = mpsc::unbounded_channel::<(Command, Option<Poll>)>();
    let (outbox, events) = mpsc::unbounded_channel();
    let threads = threads.unwrap_or_else(Handle::current);
    let task = threads.spawn(async move {
        // After an error, the instance may be gone until the sink is opened again.
        let mut has_instance = false;
        while let Some((command, poll)) = inbox.recv().await {
            // If the run loop has ended, the result of the call notices it.
            let report = |report| drop(outbox.send(Event::Ledger(report)));
            let event = match (command, &mut ledger) {
                (Command::OpenSink { views }, ledger) => {
                    let polled = match poll.filter(|_| has_instance) {
                        Some(poll) => (sink.checkpoint().await.ok())
                            .filter(|stored| poll.is_settled_by(stored.as_deref(), &sink_id)),
                        None => None,
                    };
                    Event::SinkOpened(match polled {
                        Some(stored) => Ok(stored),
                        None => open(&mut sink, ledger.as_mut(), &views, &progress, report).await,
                    })
                }
                (Command::ReadCheckpoint, _) => Event::CheckpointRead(sink.checkpoint().await),
                (Command::Write(batch), ledger) => {
                    if let Some(ledger) = ledger {
                        ledger.observe(batch.expected.as_deref()).await;
                    }
                    let span = commit_span(&sink_id, &batch);
                    Event::Written(write(&mut sink, &prepare, *batch).instrument(span).await)
                }
                (Command::WriteWithLedger(batch, plan), Some(ledger)) => {
                    let span = commit_span(&sink_id, &batch);
                    let written = ledger.write(&mut sink, &prepare, *batch, &plan, report);
                    written.instrument(span).await
                }
                (Command::Maintain { committed }, _) => {
                    Event::Maintained(sink.maintain(committed).await)
                }
                _ => continue,
            };
            has_instance = matches!(
                event,
                Event::SinkOpened(Ok(_))
                    | Event::CheckpointRead(Ok(_))
                    | Event::Written(Ok(()) | Err(SinkError::Conflict(_)))
            );
            if outbox.send(event).is_err() {
                break;
            }
        }
        sink.close().await;
    });
    SinkTask {
        commands,
        events,
        is_busy: false,
        task,
    }
}
