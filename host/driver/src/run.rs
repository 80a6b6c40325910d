//! The run loop: executes the session's commands, and feeds their results back to the session.

mod reporter;
mod services;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use mz_sink_core::hold::ResumePoint;
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::{
    Command, Event, Notice, Outcome, Session, SessionConfig, SessionError, SourceCommand,
    SourceEvent, StreamedRows,
};
use mz_sink_core::types::Envelope;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::batch::Prepare;
use crate::budget::Reservations;
use crate::dead_letter::{Counted, DeadLetters};
use crate::disk::Disk;
use crate::ledger::Ledger;
use crate::progress::Progress;
use crate::sink::Sink;
use crate::sink_task::{self, SinkTask};
use crate::source::{self, RowBlock, Source, SourceResponse, SourceTask};
use crate::spill::{Spill, SpillStore};
use reporter::Reporter;
pub use services::Services;

/// How long a fenced worker keeps its history hold, so that the succeeding worker has time to open
/// a hold of its own.
const HANDOVER: Duration = Duration::from_secs(5);

/// What a run needs besides a source and a sink.
pub struct Options {
    /// The configuration of the protocol session.
    pub session: SessionConfig,
    /// The seed for nonces and retry jitter. Must differ between workers.
    pub seed: u64,
    /// Stores the rows that do not fit into memory. While the store is slow, up to
    /// [`SessionConfig::memory_bytes`] of additional rows wait in memory. Beyond that, reading
    /// pauses.
    pub spill: Arc<dyn SpillStore>,
    /// Stores the rows that the sink rejects.
    pub dead_letters: Arc<dyn DeadLetters>,
    /// Receives the sink's metrics and status. Can be reused across runs.
    pub progress: Arc<Progress>,
    /// Called for each notice of the session.
    pub tell: Box<dyn FnMut(&Notice) + Send>,
    /// Becomes true to request a graceful shutdown.
    pub shutdown: watch::Receiver<bool>,
    /// A separate runtime for the sink's code, so that a CPU-bound sink does not delay other tasks.
    /// If `None`, the sink runs on the current runtime.
    pub sink_threads: Option<Handle>,
}

/// Runs until the stream ends, an error ends the session, or a shutdown is requested. `sources`
/// must yield [`SinkSpec::peak_connections`] connections.
pub async fn run<S: Source>(
    sources: impl IntoIterator<Item = S>,
    sink: impl Sink,
    options: Options,
    spec: SinkSpec,
    services: Services,
) -> Outcome {
    // Separate sink threads imply that this process runs many sinks.
    let has_neighbours = options.sink_threads.is_some();
    let seed = options.seed;
    let (mut run, mut session) = Run::spawn(sources, sink, options, spec, services);
    if has_neighbours {
        session.spread_idle_commits(seed);
    }
    if run.services.keeps_hold {
        session.finish_within_hold();
    }
    session.start(run.start.elapsed());
    let mut held_from = ResumePoint::default();
    loop {
        let resume = session.resume_point();
        if let Some(lease) = &run.services.lease
            && std::mem::replace(&mut held_from, resume) != resume
        {
            lease.advance(resume);
        }
        while let Some(command) = session.poll_command() {
            if let Command::Stop(outcome) = command {
                run.reporter.show(&session, run.disk.waiting());
                return run.close(outcome).await;
            }
            if let Err(task) = run.execute(command, &session) {
                return task_ended(task);
            }
        }
        run.reporter.show(&session, run.disk.waiting());
        if let Err(task) = run.feed(&mut session).await {
            return task_ended(task);
        }
    }
}

/// The tasks that execute a session's commands. The methods' `&str` errors name a task that has
/// panicked.
struct Run<B> {
    sources: Vec<SourceTask<B>>,
    turn: usize,
    sink: SinkTask,
    row_requests: mpsc::UnboundedReceiver<(Event, oneshot::Sender<StreamedRows>)>,
    rows_to: Option<oneshot::Sender<StreamedRows>>,
    disk: Disk<Option<Event>>,
    prepare: Prepare,
    services: Services,
    reservations: Reservations,
    /// The responses of the shared services.
    replies: mpsc::UnboundedReceiver<Event>,
    reply_to: mpsc::UnboundedSender<Event>,
    hold_limit: Duration,
    reporter: Reporter,
    start: Instant,
    shutdown: watch::Receiver<bool>,
    stop_within: Duration,
    /// The deadline for stopping without the sink's response. Set when a shutdown is requested.
    ends_by: Option<Instant>,
}

impl<B: RowBlock> Run<B> {
    fn spawn(
        sources: impl IntoIterator<Item = impl Source<Block = B>>,
        sink: impl Sink,
        options: Options,
        spec: SinkSpec,
        mut services: Services,
    ) -> (Self, Session) {
        let config = options.session;
        let progress = options.progress;
        let seed = options.seed;
        let sink_id = || config.sink_id.clone();
        let context = services.context(&spec, &progress);
        let prefetched = std::mem::take(&mut services.prefetched);
        let ledger = services.ledger.take();
        let ledger = if spec.may_keep_ledger() { ledger } else { None };
        let policy = &spec.schema;
        let hooks = sink.hooks();
        let claimed = hooks.state.map(|state| state.views());
        let mode = spec.mode;
        let ledger = ledger.map(|ledger| Ledger::new(ledger, &config, &spec, seed));
        let (requests, row_requests) = mpsc::unbounded_channel();
        let prepare = Prepare {
            requests,
            spill: Spill::new(options.spill),
            settled: Arc::default(),
            memory: config.memory_bytes,
            pairs_rows: spec.pairs_rows,
            envelope: config.envelope,
            mode,
            meter: hooks.meter,
            open_letters: services.open_letters.take(),
            piece_size: Arc::default(),
            progress: progress.clone(),
            dead_letters: Arc::new(Counted {
                kept_by: options.dead_letters,
                progress: progress.clone(),
                waiting: (mode.is_leased() && config.envelope == Envelope::Upsert)
                    .then(Mutex::default),
                may_have_withheld_rows: mode.sends_events().into(),
                unflushed: Default::default(),
            }),
        };
        let sources = sources
            .into_iter()
            .map(|connection| source::spawn(connection, sink_id()));
        let (reply_to, replies) = mpsc::unbounded_channel();
        let budget = spec.memory_budget.unwrap_or_default();
        let share = services.budget.clone();
        let run = Self {
            sources: sources.collect(),
            turn: 0,
            sink: sink_task::spawn(
                sink,
                prepare.clone(),
                ledger,
                policy.clone(),
                options.sink_threads,
                sink_id(),
            ),
            row_requests,
            rows_to: None,
            disk: Disk::spawn(),
            prepare,
            services,
            reservations: Reservations::new(share, budget, progress.clone(), sink_id()),
            replies,
            reply_to,
            hold_limit: spec.hold_limit.unwrap_or_default(),
            reporter: Reporter::begin(progress, options.tell, &spec, sink_id()),
            start: Instant::now(),
            shutdown: options.shutdown,
            stop_within: config.stop_within,
            ends_by: None,
        };
        let mut session = Session::with_spec(spec, config, context, seed);
        session.set_prefetched(prefetched);
        session.set_claimed_views(claimed.unwrap_or_default());
        (run, session)
    }

    /// Hands a command to the task that executes it.
    fn execute(&mut self, command: Command, session: &Session) -> Result<(), &'static str> {
        let progress = &self.prepare.progress;
        match command {
            // Ignore a send error: the write that requested the rows may have ended meanwhile.
            Command::Rows(rows) => drop(self.rows_to.take().map(|sink| sink.send(rows))),
            Command::HoldHistory(targets) => {
                if let Some(lease) = &self.services.lease {
                    let resume = session.resume_point();
                    let reply_to = self.reply_to.clone();
                    lease.hold(targets, self.hold_limit, resume, reply_to, progress.clone());
                }
            }
            Command::Reserve(connection, demand) => {
                let environment = session.environment();
                self.reservations.request(connection, environment, demand);
            }
            Command::Release(connection) => self.reservations.release(connection),
            Command::Catalog { id, request } => {
                let catalog = self.services.catalog.as_ref().ok_or("catalog")?;
                let sent = catalog.send(id, request, self.reply_to.clone());
                sent.ok_or("catalog")?;
            }
            Command::WatchNames(watched) => {
                let names = self.services.names.as_ref().ok_or("names")?;
                let sent = names.watch(watched, self.reply_to.clone(), progress.clone());
                sent.ok_or("names")?;
            }
            Command::Tell(notice) => {
                if let Notice::Subscribing { .. } = notice {
                    progress.set_subscribed_objects(session.objects());
                }
                self.reporter.report(&notice);
            }
            Command::Spill { id, chunk } => {
                let spill = self.prepare.spill.clone();
                let bytes = chunk.byte_len();
                spill.add(id, chunk);
                self.disk.send(bytes, move || {
                    let failed = spill.write(id).err();
                    failed.map(|e| Event::SpillFailed(e.to_string()))
                });
            }
            Command::DeadLetter(mut dead) => {
                let prepare = self.prepare.clone();
                let bytes = self.prepare.hold(&mut dead);
                self.disk.send(bytes, move || {
                    let kept = prepare.dead_letter(&dead);
                    Some(Event::DeadLettered(kept.map_err(|e| e.to_string())))
                });
            }
            Command::ClearViolations(resolved) => {
                let dead_letters = self.prepare.dead_letters.clone();
                self.disk.send(0, move || {
                    // A failure is not fatal: no row is lost, and the next resync or replay removes
                    // the stale dead letters.
                    if let Err(error) = dead_letters.clear_violations(&resolved) {
                        tracing::warn!(
                            "cannot clear the dead letters of keys that are unique again: {error}"
                        );
                    }
                    Some(Event::DeadLettered(Ok(())))
                });
            }
            Command::Forget { ids } => {
                let spill = self.prepare.spill.clone();
                spill.discard(&ids);
                self.disk.send(0, move || {
                    spill.forget(&ids);
                    None
                });
            }
            Command::Source {
                connection,
                command,
            } => {
                if matches!(command, SourceCommand::Connect) {
                    progress.connects();
                }
                if let Some(source) = self.sources.get_mut(connection) {
                    source.send(command, session.next_statements(connection));
                }
            }
            command => {
                self.reporter.writing_since = Instant::now();
                self.sink.send(command, session);
            }
        }
        Ok(())
    }

    /// Waits for the next input, and gives it to the session.
    async fn feed(&mut self, session: &mut Session) -> Result<(), &'static str> {
        let start = self.start;
        let progress = &self.reporter.progress;
        let spill = &self.prepare.spill;
        // Pause reading to save spill space only while a write is running, because the end of the
        // write will wake this loop again.
        let is_reading_ahead = session.is_writing() && self.rows_to.is_none();
        let yields_disk = is_reading_ahead && spill.is_scarce() && session.spilled_bytes() > 0;
        let has_room = self.disk.waiting() <= self.prepare.memory && !yields_disk;
        let wants_rows = |connection| has_room && session.wants_rows(connection);
        let wake = session.poll_timeout().and_then(|at| start.checked_add(at));
        // `biased` keeps tests in paused time deterministic. A write's result is handled before
        // more rows, because it frees memory.
        let event = tokio::select! {
            biased;
            () = shutdown_requested(&mut self.shutdown) => {
                self.ends_by = Some(deadline_after(self.stop_within));
                Event::Shutdown
            }
            connection = self.reservations.granted() => {
                session.handle_reserved(start.elapsed(), connection);
                return Ok(());
            }
            Some((event, reply_to)) = self.row_requests.recv() => {
                self.rows_to = Some(reply_to);
                event
            }
            event = self.sink.next_event() => event.ok_or("sink")?,
            done = self.disk.done() => match done.ok_or("disk")? {
                Some(event) => event,
                None => return Ok(()),
            },
            Some(event) = self.replies.recv() => event,
            () = sleep_until(wake) => Event::Timeout,
            report = source::next_report(&mut self.sources, &mut self.turn, wants_rows) => {
                let (connection, response) = report.ok_or("source")?;
                let event = match response {
                    SourceResponse::Connected(result, release) => {
                        session.set_release(release);
                        SourceEvent::Connected(result)
                    }
                    SourceResponse::Ran(result) => SourceEvent::Ran(result),
                    SourceResponse::Fetched(result) => SourceEvent::Fetched(result),
                    SourceResponse::Rows(block) => {
                        session.handle_rows(start.elapsed(), connection, block.names(), block.rows());
                        progress.read_changes(session.take_changes_read());
                        return Ok(());
                    }
                };
                Event::Source { connection, event }
            }
        };
        if matches!(event, Event::Written(_)) {
            progress.wrote(self.reporter.writing_since.elapsed());
        }
        if let (Event::SinkOpened(_), Some(clock)) = (&event, &self.services.pause_clock) {
            session.set_pause_clock(clock());
        }
        session.handle(start.elapsed(), event);
        Ok(())
    }

    async fn close(mut self, outcome: Outcome) -> Outcome {
        self.reporter.progress.end(&outcome);
        let until = self
            .ends_by
            .unwrap_or_else(|| deadline_after(self.stop_within));
        self.sink.close(until).await;
        self.prepare.spill.discard_all();
        self.disk.close(until).await;
        match (&outcome, &self.services.lease) {
            (Outcome::Finished, Some(lease)) if !self.services.keeps_hold => lease.release(),
            (Outcome::Failed(SessionError::Fenced { .. }), Some(lease))
                if lease.is_holding() && !*self.shutdown.borrow() =>
            {
                let _ =
                    tokio::time::timeout(HANDOVER, shutdown_requested(&mut self.shutdown)).await;
            }
            _ => {}
        }
        outcome
    }
}

/// Returns the instant `time` from now, capped at one year to avoid overflow.
fn deadline_after(time: Duration) -> Instant {
    const FAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
    Instant::now() + time.min(FAR)
}

fn task_ended(task: &'static str) -> Outcome {
    Outcome::Failed(SessionError::Unexpected {
        event: "the end of a task",
        state: task,
    })
}

pub(crate) async fn sleep_until(wake: Option<Instant>) {
    match wake {
        Some(wake) => tokio::time::sleep_until(wake).await,
        None => std::future::pending().await,
    }
}

/// Resolves when `shutdown` changes to true. Later calls stay pending, as do calls after the sender
/// was dropped.
async fn shutdown_requested(shutdown: &mut watch::Receiver<bool>) {
    if shutdown.changed().await.is_err() || !*shutdown.borrow() {
        std::future::pending::<()>().await;
    }
}
