//! The task that carries out a worker's calls to its sink.

use mz_sink_core::batch::{BatchInfo, SinkError};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::delivery::Settled;
use mz_sink_core::evolution::SchemaPolicy;
use mz_sink_core::ledger::Report;
use mz_sink_core::owner::Origin;
use mz_sink_core::session::{Command, Event, Session, Write};
use mz_sink_core::types::View;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tracing::Instrument as _;

use crate::batch::Prepare;
use crate::claim::asks_to_wait;
use crate::dead_letter::WithheldRows;
use crate::delivery::RowOrigin;
use crate::ledger::Ledger;
use crate::other_rows::check_snapshot;
use crate::progress::Progress;
use crate::sink::Sink;
use crate::state::Intent;
use crate::writer::{WriteError, Writer};

/// A request to read the checkpoint for a waiting worker without reopening the sink. Reopening must
/// be avoided because an operator may have retired the sink: `open` would then recreate its tables,
/// or refuse any tables that were kept.
#[derive(Clone, Copy)]
struct Poll {
    /// Whether the worker keeps waiting while an operator's command holds the sink. That command
    /// may be about to retire the sink.
    waits_for_command: bool,
}

impl Poll {
    /// Whether the sink need not be reopened, given the polled checkpoint `stored`. That is the
    /// case if the checkpoint is gone, or if the worker is waiting for an operator's command that
    /// still holds the sink.
    fn is_settled_by(self, stored: Option<&str>, sink_id: &str) -> bool {
        stored.is_none_or(|text| {
            self.waits_for_command
                && Checkpoint::parse(text, sink_id).is_ok_and(|checkpoint| checkpoint.is_held())
        })
    }
}

/// A command for the sink task, with the session state at the time it was sent. The `Origin` is set
/// only for `OpenSink`.
type Call = (Command, Option<Poll>, Option<Origin>);

/// A handle to the sink task, for sending calls and receiving their results.
pub(crate) struct SinkTask {
    /// Aborts the task when dropped, before its channels close.
    task: JoinSet<()>,
    commands: mpsc::UnboundedSender<Call>,
    events: mpsc::UnboundedReceiver<Event>,
    /// The number of calls that have no response yet.
    pending: usize,
}

impl SinkTask {
    /// Sends one call to the sink task. Calls do not overlap, except that `SumLedger` may be queued
    /// with another.
    pub(crate) fn send(&mut self, command: Command, session: &Session) {
        let origin = matches!(command, Command::OpenSink { .. }).then(|| session.origin());
        let poll = session.polls_checkpoint().then(|| Poll {
            waits_for_command: session.waits_for_command(),
        });
        let call = (command, poll, origin);
        // If the task has ended, `next_event` reports it.
        self.pending += usize::from(self.commands.send(call).is_ok());
    }

    /// Waits for the next event from the sink task. Returns `None` if the task has ended.
    pub(crate) async fn next_event(&mut self) -> Option<Event> {
        let event = self.events.recv().await;
        let is_interim = matches!(
            event,
            Some(
                Event::Ledger(
                    Report::Opened(_)
                        | Report::AddedColumns(_)
                        | Report::SharedViews(_)
                        | Report::Overtaken(_)
                        | Report::Loading(_)
                        | Report::Prepared { .. }
                        | Report::Advanced
                ) | Event::State(Ok(_))
                    | Event::ClaimRenewed
                    | Event::ClaimReplaced
            )
        );
        self.pending = self.pending.saturating_sub(usize::from(!is_interim));
        event
    }

    /// Closes the sink, waiting at most until the deadline `until`. If a call is still running,
    /// aborts the task instead. No data is lost in either case, because the target holds everything
    /// that was committed.
    pub(crate) async fn close(mut self, until: Instant) {
        if self.pending > 0 {
            return;
        }
        drop(self.commands);
        // Ignore a panic of the sink task: Tokio has already reported it, and nothing is left to
        // close.
        if timeout_at(until, self.task.join_next()).await.is_err() {
            tracing::warn!(
                "the sink did not close within `limits.stop_within`; stopping without waiting for \
                 it"
            );
        }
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

async fn open(
    writer: &mut Writer<'_, impl Sink>,
    views: &[View],
    progress: &Progress,
    report: impl Fn(Event),
) -> Result<Option<String>, WriteError> {
    let mut stored = writer.open(views).await?;
    progress.set_has_checkpoint(stored.is_some());
    if stored.is_some() {
        stored = writer.checkpoint().await?;
    }
    if let Some(claim) = writer.find_state(&mut stored).await? {
        report(Event::State(Ok(claim)));
    }
    if let Some(status) = writer.inspect_ledger(&mut stored).await? {
        report(Event::Ledger(Report::Opened(status)));
    }
    if let Some(ledger) = &writer.ledger {
        report(Event::Ledger(Report::AddedColumns(
            ledger.views_with_added_columns(views),
        )));
        report(Event::Ledger(Report::SharedViews(writer.shared_views())));
        let overtaken = ledger.views_with_overtaken_puts(views);
        report(Event::Ledger(Report::Overtaken(overtaken)));
        report(Event::Ledger(Report::Loading(ledger.inspected_load())));
    }
    Ok(stored)
}

/// Updates the record of settled rows after a write. Returns whether the write has failed after
/// settling rows that a retry skips.
fn end_attempt(prepare: &Prepare, written: &Result<(), WriteError>) -> bool {
    prepare.progress.set_pulled(None);
    let Err(error) = written else {
        *prepare.settled() = Settled::default();
        prepare.progress.set_delivery(None);
        return false;
    };
    let is_deferred =
        matches!(error, WriteError::Sink(SinkError::Retryable(failure)) if failure.is_deferral());
    if !is_deferred {
        prepare.piece_size().failed();
    }
    let mut settled = prepare.settled();
    let has_advanced = settled.end_attempt(is_deferred || prepare.mode.tracks_progress());
    // A new instance of the sink remembers no earlier attempt.
    settled.is_pinned &= !matches!(error, WriteError::Sink(SinkError::Trapped(_)));
    has_advanced && prepare.progress.delivery().is_some()
}

/// Converts a call's result into the event for the session. `of_sink` wraps the sink's own result.
fn event<T>(result: Result<T, WriteError>, of_sink: fn(Result<T, SinkError>) -> Event) -> Event {
    match result {
        Ok(value) => of_sink(Ok(value)),
        Err(WriteError::Sink(error)) => of_sink(Err(error)),
        Err(WriteError::Ledger(report)) => Event::Ledger(report),
        Err(WriteError::State(error)) => Event::State(Err(error)),
    }
}

pub(crate) fn spawn<S: Sink>(
    mut sink: S,
    prepare: Prepare,
    ledger: Option<Ledger>,
    policy: SchemaPolicy,
    threads: Option<Handle>,
    sink_id: String,
) -> SinkTask {
    let (commands, mut inbox) = mpsc::unbounded_channel::<Call>();
    let (outbox, events) = mpsc::unbounded_channel();
    let calls = async move {
        let progress = &*prepare.progress;
        let mut writer = Writer::new(&mut sink, ledger).with_intent(Intent::Run);
        writer.policy = policy;
        // Whether the sink has a live instance. After an error, it may have none until it is opened
        // again.
        let mut has_instance = false;
        // The checkpoint whose claim is renewed while the session waits out a `Retry-After`.
        let mut held: Option<String> = None;
        let mut withheld = WithheldRows::default();
        // Ignore a send error here. If the run loop has ended, sending a call's result fails too.
        let report = |event| drop(outbox.send(event));
        loop {
            let call = match held.as_deref() {
                Some(text) => tokio::select! {
                    biased;
                    call = inbox.recv() => call,
                    () = writer.keep_claim(text) => {
                        report(Event::ClaimReplaced);
                        inbox.recv().await
                    }
                },
                None => inbox.recv().await,
            };
            let Some((command, poll, origin)) = call else {
                break;
            };
            held.take_if(|_| !matches!(command, Command::SumLedger(_)));
            let (command, plan) = match command {
                Command::WriteWithLedger(batch, plan) => (Command::Write(batch), Some(plan)),
                command => (command, None),
            };
            let event = match command {
                Command::OpenSink { views } => {
                    writer.origin = origin.unwrap_or_default();
                    let polled = match poll {
                        Some(poll) if has_instance => (writer.checkpoint().await.ok())
                            .filter(|stored| poll.is_settled_by(stored.as_deref(), &sink_id)),
                        _ => None,
                    };
                    let opened = match polled {
                        Some(stored) => Ok(stored),
                        None => open(&mut writer, &views, progress, report).await,
                    };
                    if matches!(&opened, Ok(Some(stored)) if writer.is_claim_renewed(stored)) {
                        report(Event::ClaimRenewed);
                    }
                    event(opened, Event::SinkOpened)
                }
                Command::ReadCheckpoint => Event::CheckpointRead(writer.checkpoint().await),
                Command::Write(batch) => {
                    let _no_repair = progress.between_repairs().await;
                    let origin = RowOrigin::Batch {
                        plan: plan.as_ref(),
                        report: &|prepared| report(Event::Ledger(prepared)),
                    };
                    // Pinned in place, because the span would otherwise copy the whole future.
                    let written = std::pin::pin!(async {
                        if !batch.info.snapshot_of.is_empty()
                            && let Some(last) = writer.last_comparison().or(progress.verification())
                        {
                            check_snapshot(&writer.policy, &last, &batch, plan.as_ref())?;
                        }
                        let ledger = writer.ledger.as_mut();
                        WithheldRows::before_write(ledger, plan.as_ref(), &batch, &prepare).await;
                        writer.write(origin, &batch, &prepare).await?;
                        let ledger = writer.ledger.as_mut();
                        withheld.after_commit(ledger, &batch, &prepare).await;
                        Ok(())
                    });
                    let written = written.instrument(commit_span(&sink_id, &batch)).await;
                    if end_attempt(&prepare, &written) {
                        report(Event::Ledger(Report::Advanced));
                    }
                    if matches!(&written, Err(WriteError::Sink(error)) if asks_to_wait(error)) {
                        held.clone_from(&batch.expected);
                    }
                    event(written, Event::Written)
                }
                Command::Maintain { committed } => {
                    Event::Maintained(writer.maintain(committed).await)
                }
                Command::SumLedger(request) => {
                    report(Event::LedgerSummed(
                        request.id,
                        writer.sum_ledger(&request).await,
                    ));
                    continue;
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
    };
    let mut task = JoinSet::new();
    task.spawn_on(calls, &threads.unwrap_or_else(Handle::current));
    SinkTask {
        task,
        commands,
        events,
        pending: 0,
    }
}
