//! The run loop: takes commands from the session, carries them out, and gives the results back to
//! the session.

use std::sync::Arc;
use std::time::Duration;

use mz_sink_core::release::Start;
use mz_sink_core::session::{
    Command, Event, Notice, Outcome, Session, SessionConfig, SessionError, SourceCommand,
    SourceEvent, SourcePolicy,
};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::batch::{Acknowledged, Prepare};
use crate::budget::{BudgetShare, Reservations};
use crate::dead_letter::{Counted, DeadLetters};
use crate::disk::Disk;
use crate::holds::HoldLease;
use crate::ledger::{Ledger, LedgerOptions};
use crate::names::NameWatch;
use crate::progress::Progress;
use crate::shared_catalog::SharedCatalog;
use crate::sink::Sink;
use crate::sink_task::{self, Poll};
use crate::source::{self, RowBlock, Source, What};
use crate::spill::{Spill, SpillStore};

/// How long a fenced worker keeps its hold, for its successor to subscribe and reach its own.
const HANDOVER: Duration = Duration::from_secs(5);

/// What a run needs besides a source and a sink.
pub struct Options {
    /// What the session needs to know.
    pub session: SessionConfig,
    /// Must differ between workers, because nonces and jitter come from it.
    pub seed: u64,
    /// Where rows are stored that do not fit into memory. Up to [`SessionConfig::memory_bytes`] more
    /// stay in memory while it is slow; above that, reading pauses.
    pub spill: Arc<dyn SpillStore>,
    /// Where refused rows go.
    pub dead_letters: Arc<dyn DeadLetters>,
    /// Keeps what can be seen of the sink, also over several runs.
    pub progress: Arc<Progress>,
    /// Called for each notice of the session.
    pub tell: Box<dyn FnMut(&Notice) + Send>,
    /// Becomes true when an operator asks for a clean end.
    pub shutdown: watch::Receiver<bool>,
    /// The threads for the sink's own code, so that a sink that computes does not delay anything
    /// else. Without them, it runs beside everything else.
    pub sink_threads: Option<Handle>,
}

/// The source policy of a run, and the connections that it shares with other runs.
#[derive(Default)]
#[non_exhaustive]
pub struct SourceOptions {
    /// The settings.
    pub policy: SourcePolicy,
    /// Holds history. Without it, [`SourcePolicy::hold_limit`] is ignored.
    pub lease: Option<Arc<HoldLease>>,
    /// Reads the catalog. Without it, the run does so over its own connections.
    pub catalog: Option<SharedCatalog>,
    /// Notices swaps at once. Without it, the catalog poll does so within a minute. Internal.
    #[doc(hidden)]
    pub names: Option<NameWatch>,
    /// Without it, [`SourcePolicy::keeps_ledger`] is ignored. Internal.
    #[doc(hidden)]
    pub ledger: Option<LedgerOptions>,
    /// The tenant's share of the memory budget. By default, the run has the budget to itself.
    /// Internal.
    #[doc(hidden)]
    pub budget: BudgetShare,
}

impl SourceOptions {
    /// Options that share nothing.
    pub fn new(policy: SourcePolicy) -> Self {
        Self {
            policy,
            ..Self::default()
        }
    }
}

/// Runs until the stream ends, an error ends the session, or a shutdown is requested.
///
/// `sources` are as many connections as [`SessionConfig::connections`] says.
pub async fn run<S: Source>(
    sources: impl IntoIterator<Item = S>,
    sink: impl Sink,
    options: Options,
) -> Outcome {
    run_with(sources, sink, options, SourceOptions::default()).await
}

/// [`run`] with source options. `sources` are as many as [`SourcePolicy::peak_connections`] says.
pub async fn run_with<S: Source>(
    sources: impl IntoIterator<Item = S>,
    sink: impl Sink,
    mut options: Options,
    source_options: SourceOptions,
) -> Outcome {
    let SourceOptions {
        mut policy,
        lease,
        catalog,
        names,
        ledger,
        budget,
    } = source_options;
    policy.watches_names = names.is_some();
    let restart = &options.progress.restart;
    policy.expects_checkpoint = restart.expects_checkpoint(policy.is_target_volatile);
    policy.keeps_ledger &= ledger.is_some();
    let ledger = ledger
        .filter(|_| policy.keeps_ledger)
        .map(|ledger| Ledger::new(ledger, &options.session, policy.pairs_rows, options.seed));
    policy.shares_catalog = catalog.is_some();
    policy.hold_limit = policy.hold_limit.filter(|_| lease.is_some());
    let hold_limit = policy.hold_limit.unwrap_or_default();
    let pairs_rows = policy.pairs_rows;
    let (reply_to, mut replies) = mpsc::unbounded_channel();
    let start = Instant::now();
    let spill = Spill::new(options.spill);
    let stop_within = options.session.stop_within;
    let most_waiting = options.session.memory_bytes;
    let sink_id = options.session.sink_id.clone();
    let sources: Vec<_> = sources.into_iter().collect();
    if sources.len() < policy.peak_connections(&options.session) {
        policy.stream_above = None;
    }
    let mut reservations = Reservations::new(
        budget,
        policy.memory_budget.unwrap_or_default(),
        options.progress.clone(),
        sink_id.clone(),
    );
    let mut session = Session::with_policy(options.session, policy, options.seed);
    let mut resume = session.resume_point();
    // After a request to stop: when to end without the sink's answer.
    let mut ends_by = None;
    let mut sources: Vec<_> = sources
        .into_iter()
        .map(|source| source::spawn(source, sink_id.clone()))
        .collect();
    let mut turn = 0;
    let (requests, mut row_requests) = mpsc::unbounded_channel();
    let mut rows_to = None::<oneshot::Sender<_>>;
    let prepare = Prepare {
        requests,
        spill: spill.clone(),
        acknowledged: Acknowledged::default(),
        memory: most_waiting,
        pairs_rows,
        dead_letters: Arc::new(Counted {
            kept_by: options.dead_letters,
            progress: options.progress.clone(),
        }),
    };
    let mut sink = sink_task::spawn(
        sink,
        prepare.clone(),
        ledger,
        options.sink_threads,
        options.progress.clone(),
        sink_id.clone(),
    );
    // The span from the subscription to the first commit.
    let mut snapshot = None::<tracing::Span>;
    let mut disk = Disk::spawn();
    let progress = options.progress.clone();
    let show = |session: &Session, waiting: usize| {
        progress.set_loading(session.snapshot_progress());
        progress.set(
            // A worker that cannot claim the sink has still read its checkpoint.
            session.committed().or(session.resume_point().committed),
            session.read_frontier(),
            (session.memory_bytes() + waiting) as u64,
            session.spilled_bytes(),
        );
        if let Some(frontier) = session.delivered_frontier() {
            progress.set_delivered(frontier);
        }
    };
    progress.set_closes_gaps(session.closes_gaps());
    progress.begin();
    let mut writing_since = start;
    session.start(start.elapsed());
    loop {
        if let Some(lease) = &lease
            && resume != session.resume_point()
        {
            resume = session.resume_point();
            lease.advance(resume);
        }
        while let Some(command) = session.poll_command() {
            match command {
                Command::Stop(outcome) => {
                    show(&session, disk.waiting());
                    progress.end(&outcome);
                    let until = ends_by.unwrap_or_else(|| after(stop_within));
                    sink.close(until).await;
                    spill.discard_all();
                    disk.close(until).await;
                    if let Some(lease) = &lease {
                        hand_over(lease, &outcome, &mut options.shutdown).await;
                    }
                    return outcome;
                }
                Command::Rows(rows) => {
                    if let Some(sink) = rows_to.take() {
                        // The write may have ended meanwhile.
                        let _ = sink.send(rows);
                    }
                }
                Command::HoldHistory(targets) => {
                    if let Some(lease) = &lease {
                        lease.hold(
                            targets,
                            hold_limit,
                            resume,
                            reply_to.clone(),
                            progress.clone(),
                        );
                    }
                }
                Command::Reserve(connection, demand) => {
                    reservations.request(connection, session.environment(), demand);
                }
                Command::Release(connection) => reservations.release(connection),
                Command::Catalog { id, request } => {
                    if !catalog
                        .as_ref()
                        .is_some_and(|catalog| catalog.send(id, request, reply_to.clone()))
                    {
                        return lost("catalog");
                    }
                }
                Command::WatchNames(watched) => {
                    if !names.as_ref().is_some_and(|names| {
                        names.watch(watched, reply_to.clone(), progress.clone())
                    }) {
                        return lost("names");
                    }
                }
                Command::Tell(notice) => {
                    options.progress.told(&notice);
                    match &notice {
                        Notice::Subscribing {
                            start: Start::Snapshot | Start::SnapshotAt(_),
                            ..
                        } => snapshot = Some(tracing::info_span!("snapshot", sink_id)),
                        Notice::Claimed { .. } => progress.restart.set_has_checkpoint(true),
                        Notice::Committed { .. } => drop(snapshot.take()),
                        _ => {}
                    }
                    (options.tell)(&notice);
                }
                Command::Spill { id, chunk } => {
                    let (spill, bytes) = (spill.clone(), chunk.byte_len());
                    spill.add(id, chunk);
                    disk.send(bytes, move || {
                        let failed = spill.write(id).err();
                        failed.map(|e| Event::SpillFailed(e.to_string()))
                    });
                }
                Command::DeadLetter(mut dead) => {
                    let (prepare, bytes) = (prepare.clone(), prepare.hold(&mut dead));
                    disk.send(bytes, move || {
                        let kept = prepare.dead_letter(&dead);
                        Some(Event::DeadLettered(kept.map_err(|e| e.to_string())))
                    });
                }
                Command::Forget { ids } => {
                    let spill = spill.clone();
                    spill.discard(&ids);
                    disk.send(0, move || {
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
                    if let Some(source) = sources.get_mut(connection) {
                        source.send(command);
                    }
                }
                command => {
                    writing_since = Instant::now();
                    sink.send(command, Poll::of(&session));
                }
            }
        }
        show(&session, disk.waiting());
        // Pausing is safe only while the sink has work whose result will wake this loop.
        let is_reading_ahead = session.is_writing() && rows_to.is_none();
        let yields_disk = is_reading_ahead && spill.is_scarce() && session.spilled_bytes() > 0;
        let has_room = disk.waiting() <= most_waiting && !yields_disk;
        let wake = session.poll_timeout().map(|at| {
            start
                .checked_add(at)
                .unwrap_or_else(|| after(Duration::MAX))
        });
        // The order is fixed, so that a test in paused time always runs in the same way. The result
        // of a write comes before more rows, because it frees memory.
        tokio::select! {
            biased;
            () = asked(&mut options.shutdown) => {
                ends_by = Some(after(stop_within));
                session.handle(start.elapsed(), Event::Shutdown);
            }
            connection = reservations.granted() => session.handle_reserved(start.elapsed(), connection),
            Some((event, reply_to)) = row_requests.recv() => {
                rows_to = Some(reply_to);
                session.handle(start.elapsed(), event);
            }
            event = sink.answer() => match event {
                Some(event) => {
                    if matches!(event, Event::Written(_)) {
                        progress.wrote(writing_since.elapsed());
                    }
                    session.handle(start.elapsed(), event);
                }
                None => return lost("sink"),
            },
            done = disk.done() => match done {
                Some(Some(event)) => session.handle(start.elapsed(), event),
                Some(None) => {}
                None => return lost("disk"),
            },
            Some(event) = replies.recv() => session.handle(start.elapsed(), event),
            () = sleep_until(wake) => session.handle(start.elapsed(), Event::Timeout),
            report = source::next_report(&mut sources, &mut turn, |i| has_room && session.wants_rows(i)) => {
                // A source task that is gone has panicked.
                let Some((connection, what)) = report else { return lost("source") };
                let now = start.elapsed();
                let event = match what {
                    What::Connected(result) => SourceEvent::Connected(result),
                    What::Ran(result) => SourceEvent::Ran(result),
                    What::Fetched(result) => SourceEvent::Fetched(result),
                    What::Rows(block) => {
                        session.handle_rows(now, connection, block.names(), block.rows());
                        options.progress.read_changes(session.take_changes_read());
                        continue;
                    }
                };
                session.handle(now, Event::Source { connection, event });
            }
        }
    }
}

async fn hand_over(lease: &HoldLease, outcome: &Outcome, shutdown: &mut watch::Receiver<bool>) {
    match outcome {
        Outcome::Finished => lease.release(),
        Outcome::Failed(SessionError::Fenced { .. })
            if lease.is_holding() && !*shutdown.borrow() =>
        {
            let _ = tokio::time::timeout(HANDOVER, asked(shutdown)).await;
        }
        Outcome::ShutDown | Outcome::Failed(_) => {}
    }
}

/// The time so long from now, but at most a year, so that it cannot overflow.
fn after(time: Duration) -> Instant {
    const FAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
    Instant::now() + time.min(FAR)
}

fn lost(task: &'static str) -> Outcome {
    Outcome::Failed(SessionError::Unexpected {
        event: "the end of a task",
        state: task,
    })
}

async fn sleep_until(wake: Option<Instant>) {
    match wake {
        Some(wake) => tokio::time::sleep_until(wake).await,
        None => std::future::pending().await,
    }
}

/// Waits for the first request to stop. Stays pending for ever after it, or when the sender is
/// gone.
async fn asked(shutdown: &mut watch::Receiver<bool>) {
    if shutdown.changed().await.is_err() || !*shutdown.borrow() {
        std::future::pending::<()>().await;
    }
}
