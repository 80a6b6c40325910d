//! The session: one sink on one or several views, as a state machine without I/O.
//!
//! ```text
//!             Event ──> Session ──> Command
//!                        │    │
//!   source side:   Reader      Writer   : sink side
//!   a stream for each view,    open, claim the epoch, write,
//!   and a Side connection      read back, decide
//! ```
//!
//! To drive a session, call [`Session::start`]. Then, until [`Command::Stop`] is returned, execute
//! every command from [`Session::poll_command`] and pass its result to [`Session::handle`]. Pass
//! rows to [`Session::handle_rows`] as they arrive, but only while [`Session::wants_rows`] is true.
//! Send [`Event::Timeout`] once the time from [`Session::poll_timeout`] has passed. The session has
//! no clock: the caller passes in the time since an arbitrary fixed start.
//!
//! Errors are sticky: after a failure, the session waits for the outcome of any write in flight and
//! then returns [`Command::Stop`]. A shutdown also waits for that write, but only up to a deadline.
//! Reading continues during a write, so that the server never buffers for a slow target. Batches
//! pass from the reader to the writer only through `Session::pump`.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use mz_sink_core::session::{Command, Event, Session, SessionConfig, SourceCommand, ViewConfig};
//! use mz_sink_core::types::Envelope;
//!
//! let view = ViewConfig { object: "orders".into(), name: None, key: vec!["id".into()] };
//! let config = SessionConfig::new("sink".into(), "digest".into(), vec![view], Envelope::Upsert);
//! let seed = 7; // Random in a real worker.
//! let mut session = Session::new(config, seed);
//!
//! // The session asks its driver to connect to Materialize.
//! session.start(Duration::ZERO);
//! let first = session.poll_command();
//! assert!(matches!(first, Some(Command::Source { command: SourceCommand::Connect, .. })));
//!
//! // No write is in flight, so a shutdown ends the session at once.
//! session.handle(Duration::from_secs(1), Event::Shutdown);
//! let last = std::iter::from_fn(|| session.poll_command()).last();
//! assert!(matches!(last, Some(Command::Stop(_))));
//! ```

mod command;
pub(crate) mod config;
mod connection;
pub mod context;
mod end;
mod error;
mod error_message;
mod event_context;
mod identify;
mod key_watch;
mod load;
mod once;
mod progress;
mod reader;
mod recover;
mod reservation;
mod schedule;
mod side;
mod subscription;
#[cfg(test)]
mod tests;
mod writer;

use std::sync::Arc;

pub use command::{
    CatalogRequest, CatalogResponse, Command, DeadLetter, Event, Notice, Outcome, SourceCommand,
    SourceEvent, StreamedRows, Write,
};
pub use command::{ReadPlan, WatchedNames};
pub use config::{
    KeyCheck, Now, OnFailure, OnHistoryLoss, OnKeyViolation, OnViewError, SessionConfig, ViewConfig,
};
pub use error::{FailedCall, SessionError};
pub use subscription::ViewReader;

use crate::batch::SinkError;
use crate::catalog::Change;
use crate::decode::Fields;
use crate::hold::ResumePoint;
use crate::ledger::GapCause;
use crate::planted::{self, Planted};
use crate::recovery::SinkSpec;
use crate::types::{Frontier, Timestamp};
use context::RunContext;
use event_context::Context;
use identify::FirstOpen;
use reader::Reader;
use writer::Writer;

/// The state machine that delivers the changes of one or more views to one sink. The module
/// documentation explains how to drive it.
#[derive(Debug)]
pub struct Session {
    config: Arc<SessionConfig>,
    spec: Arc<SinkSpec>,
    reader: Reader,
    writer: Writer,
    cx: Context,
    /// Whether storing a dead letter has failed. No write may follow, because it could commit a
    /// frontier past the row that the dead letter should have preserved.
    has_lost_dead_letter: bool,
    /// The object changes that were already reported, by catalog id, so that a later lookup does
    /// not report them again.
    reported_changes: Vec<(String, Change)>,
    /// Whether the sink must be reopened once the write in flight has finished, for example because
    /// the views have changed.
    must_reopen: bool,
    /// Whether the sink is being reopened in order to move the committed frontier back (a rewind).
    reopens_to_rewind: bool,
    first_open: FirstOpen,
    /// The frontier after the last rewind.
    rewound_to: Option<Frontier>,
    /// The stored frontier that last appeared to need a rewind. The rewind happens only if the
    /// frontier is unchanged after a fresh catalog lookup.
    rewinds_from: Option<Frontier>,
    /// The generation and catalog ids of the last checkpoint that triggered a fresh catalog lookup.
    /// Reading the same checkpoint again proves that the latest lookup is newer than the
    /// checkpoint.
    read_before_lookup: Option<(u64, Vec<String>)>,
    /// The committed frontier that was ahead of the objects' frontiers at the last check. If the
    /// same frontier is still ahead after a fresh catalog lookup, the session fails.
    ahead_frontier: Option<Frontier>,
    /// The frontier of the most recently read checkpoint. A standby worker would resume from this
    /// frontier.
    stored: Option<Frontier>,
    /// The timestamp from which the driver's holds keep the objects' history readable.
    held_from: Option<Timestamp>,
    has_flushed_progress: bool,
    /// Whether a run-once session delays its end until its history hold covers the committed
    /// frontier. See [`Self::finish_within_hold`].
    finishes_within_hold: bool,
    /// The schedule for commits without rows, if [`Self::spread_idle_commits`] was called.
    idle_slots: Option<schedule::IdleSlots>,
    /// The outcome that the session will stop with, once it has begun to stop.
    ending: Option<Outcome>,
    /// The shutdown deadline, after which the session stops without waiting for the sink.
    ends_by: Option<Now>,
    stopped: bool,
}

impl Session {
    /// Creates a session that has not started. `seed` must differ between workers, because
    /// checkpoint nonces and retry jitter are derived from it.
    pub fn new(config: SessionConfig, seed: u64) -> Self {
        let spec = SinkSpec::of(&config);
        Self::with_spec(spec, config, RunContext::default(), seed)
    }

    /// Creates a session from a full [`SinkSpec`].
    pub fn with_spec(
        spec: SinkSpec,
        mut config: SessionConfig,
        context: RunContext,
        seed: u64,
    ) -> Self {
        // Catalog lookups use the spec, so the object names in `config` only appear in messages.
        for (view, object) in config.views.iter_mut().zip(&spec.objects) {
            view.object = object.label().into();
        }
        let spec = Arc::new(spec);
        let config = Arc::new(config);
        let mut writer = Writer::new(seed, spec.clone(), config.clone());
        writer.is_once = context.is_once;
        Self {
            writer,
            must_reopen: false,
            reopens_to_rewind: false,
            first_open: FirstOpen::Pending(Vec::new()),
            rewound_to: None,
            rewinds_from: None,
            read_before_lookup: None,
            reader: Reader::new(seed ^ 0x5eed_5eed, spec.clone(), config.clone(), context),
            spec,
            config,
            cx: Context::default(),
            has_lost_dead_letter: false,
            reported_changes: Vec::new(),
            ahead_frontier: None,
            stored: None,
            held_from: None,
            has_flushed_progress: false,
            finishes_within_hold: false,
            idle_slots: None,
            ending: None,
            ends_by: None,
            stopped: false,
        }
    }

    /// Starts connecting to Materialize. Call this once, before passing in any event.
    pub fn start(&mut self, now: Now) {
        self.cx.now = now;
        self.reader.connect(&mut self.cx);
    }

    /// Returns the next command to execute. A write is held back until earlier dead letters are
    /// durable, because its commit advances the frontier past their rows.
    pub fn poll_command(&mut self) -> Option<Command> {
        let command = self.cx.pop()?;
        if let Command::DeadLetter(letter) = &command
            && letter.category == crate::dead_letter::KEY_VIOLATION
            && let Some(rows) = letter.segments.first()
        {
            self.reader
                .explain_duplicates(rows.view as usize, &mut self.cx);
        }
        Some(command)
    }

    /// Returns the statements that are expected to follow a connection's current
    /// [`SourceCommand::Run`], so that the driver can pipeline them.
    pub fn next_statements(&self, connection: usize) -> Vec<String> {
        self.reader.next_statements(connection)
    }

    /// Returns when to call [`Self::handle`] with [`Event::Timeout`], unless another event arrives
    /// first.
    pub fn poll_timeout(&self) -> Option<Now> {
        let commit = self.next_commit().filter(|at| *at > self.cx.now);
        let maintenance = self.writer.next_maintenance();
        let maintenance = maintenance.filter(|at| *at > self.cx.now);
        [
            self.reader.timeout(),
            self.reader.read_timeout(),
            self.writer.timeout(),
            commit,
            maintenance,
            if self.stopped { None } else { self.ends_by },
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns whether the session accepts rows from this connection now. If not, the driver should
    /// leave them in the socket, which applies backpressure.
    pub fn wants_rows(&self, connection: usize) -> bool {
        self.reader.wants_rows(connection)
    }

    /// Returns the frontier below which the target has every change, or `None` if no commit is
    /// known yet.
    pub fn committed(&self) -> Option<Frontier> {
        self.writer.committed()
    }

    /// Returns the point from which the driver must hold history so that the sink can resume.
    pub fn resume_point(&self) -> ResumePoint {
        ResumePoint {
            committed: self.writer.committed().max(self.stored),
            is_loading: self.reader.is_loading() || self.writer.is_writing_snapshot(),
        }
    }

    /// Handles rows from the FETCH that is running on `connection`. `names` are the column names of
    /// the result.
    pub fn handle_rows<R: Fields>(
        &mut self,
        now: Now,
        connection: usize,
        names: &[String],
        rows: impl IntoIterator<Item = R>,
    ) {
        self.cx.now = now;
        if self.ending.is_some() {
            return;
        }
        let cx = &mut self.cx;
        let outcome = self.reader.handle_rows(connection, names, rows, cx);
        self.after_reading(outcome);
        self.pump();
    }

    /// Advances the state machine with an event. Call [`Self::poll_command`] afterwards for the
    /// resulting commands.
    pub fn handle(&mut self, now: Now, event: Event) {
        self.cx.now = now;
        if self.stopped {
            return;
        }
        let committed = self.writer.committed();
        let cx = &mut self.cx;
        let mut read = reader::Outcome::Nothing;
        let mut written = writer::Outcome::Nothing;
        match event {
            Event::Source { connection, event } => {
                read = self.reader.handle(connection, event, committed, cx);
            }
            Event::Catalog { id, response } => {
                read = self.reader.handle_catalog(id, response, committed, cx);
            }
            Event::HistoryHeld(time) => {
                self.held_from = time;
                read = self.reader.hold_settled();
            }
            Event::SinkOpened(_) if self.ending.is_some() && self.writer.is_opening_to_claim() => {
                // The session is stopping, so it must not claim an epoch.
                self.writer.stop();
            }
            Event::SinkOpened(result) => {
                if let Some(result) = self.retry_with_earlier_keys(result) {
                    written = self.writer.handle_opened(result, &mut self.cx);
                }
            }
            Event::RowsWanted { row, max_bytes } => self.reader.request_rows(row, max_bytes, cx),
            Event::Written(Err(_)) if self.reader.is_load_lost() => written = self.writer.abandon(),
            Event::Ledger(report) => written = self.writer.handle_ledger(report, cx),
            Event::LedgerSummed(id, sums) => self.reader.handle_sums(id, sums, cx),
            Event::State(Ok(claim)) => self.writer.claim = Some(claim),
            Event::State(Err(error)) => written = writer::Outcome::Failed(error),
            Event::ClaimRenewed => self.writer.extend_standby(now),
            Event::ClaimReplaced => self.writer.end_wait(now),
            Event::Names(names) => self.reader.set_names(names),
            Event::Written(result) => written = self.writer.handle_written(result, cx),
            Event::CheckpointRead(result) => written = self.writer.handle_read(result, cx),
            Event::Maintained(result) => written = self.writer.handle_maintained(result, cx),
            Event::Timeout => {
                let outcome = self.reader.handle_timeout(committed, cx);
                self.after_reading(outcome);
                written = self.writer.handle_timeout(&mut self.cx);
            }
            Event::SpillFailed(message) => self.fail(SessionError::Spill(message)),
            Event::DeadLettered(Ok(())) => cx.confirm_dead_letter(),
            Event::DeadLettered(Err(message)) => {
                self.has_lost_dead_letter = true;
                self.fail(SessionError::DeadLetter(message));
            }
            Event::Shutdown => {
                self.ends_by = Some(now.saturating_add(self.config.stop_within));
                self.end(Outcome::ShutDown);
            }
        }
        self.after_reading(read);
        self.after_writing(written);
        self.pump();
    }

    fn after_reading(&mut self, outcome: reader::Outcome) {
        match outcome {
            reader::Outcome::Nothing => {}
            reader::Outcome::Failed(error) => self.fail(error),
            reader::Outcome::Resolved => {
                self.writer.outage_limit = self.reader.outage_limit();
                if let Err(error) = self.identify() {
                    self.fail(error.into());
                }
            }
        }
    }

    fn after_writing(&mut self, outcome: writer::Outcome) {
        let done = self.writer.take_done();
        self.reader.release(&done, &mut self.cx);
        match outcome {
            writer::Outcome::Nothing => {}
            writer::Outcome::Opened(found) => {
                if let Err(error) = self.adopt(found) {
                    self.writer.stop();
                    self.fail(error);
                }
            }
            writer::Outcome::Rewound { .. } if self.ending.is_some() => {}
            writer::Outcome::Rewound { snapshot_of } => {
                if self.writer.committed().is_some() {
                    for view in snapshot_of.into_iter().map(|view| view as usize) {
                        if self.writer.is_resyncing(view) {
                            self.reader.expired.add_gap(view, GapCause::Interrupted);
                        } else {
                            self.reader.expired.add_snapshot(view);
                        }
                    }
                }
                self.reader.reconnect(&mut self.cx);
            }
            writer::Outcome::Taken | writer::Outcome::Returned if self.ending.is_some() => {}
            writer::Outcome::Returned => {
                let committed = self.writer.committed();
                self.reader
                    .resume_with_known_objects(committed, &mut self.cx);
            }
            writer::Outcome::Taken => self.reader.begin_again(&mut self.cx),
            writer::Outcome::Failed(error) => {
                self.writer.stop();
                self.fail(error);
            }
        }
    }

    fn fail(&mut self, error: SessionError) {
        if let SessionError::KeyViolation { time, .. } = error {
            self.reader.abandon_omission_with_duplicate(time);
        }
        self.end(Outcome::Failed(error));
    }

    fn end(&mut self, outcome: Outcome) {
        // The first outcome wins, except that a failure overrides a requested shutdown.
        let replaces = match &self.ending {
            None => true,
            Some(Outcome::ShutDown) => matches!(outcome, Outcome::Failed(_)),
            Some(_) => false,
        };
        if replaces {
            self.ending = Some(outcome);
        }
        self.reader.stop(&mut self.cx);
    }

    /// Starts all work that is currently possible, and moves batches from the reader to the writer.
    fn pump(&mut self) {
        if self.stopped {
            return;
        }
        // After a lost dead letter, drop every queued write, including a retry that the writer
        // queued after the failure.
        if self.has_lost_dead_letter && self.cx.drop_writes() {
            self.writer.stop();
        }
        if self.ending.is_none()
            && self.reader.is_ended()
            && self.writer.is_complete(self.config.end())
        {
            self.finish();
        }
        self.record_omission_if_due();
        if let Some(outcome) = &self.ending {
            let is_late = self.ends_by.is_some_and(|by| by <= self.cx.now);
            if self.awaits_sink() && is_late {
                // Stop without waiting for the write in flight. The next run learns the write's
                // outcome from the checkpoint, as it would after a crash.
                self.cx.tell(Notice::NotAwaited);
            }
            if !self.awaits_sink() || is_late {
                self.cx.push(Command::Stop(outcome.clone()));
                self.writer.stop();
                self.stopped = true;
            }
            return;
        }
        self.reader.check_names(&mut self.cx);
        if self.must_reopen && self.writer.is_ready() {
            self.writer.reclaim();
            self.reader.begin_again(&mut self.cx);
        }
        if self.reader.is_resolved() && !self.must_reopen {
            if self.writer.is_unopened() {
                self.writer.open(&mut self.cx);
            } else if self.has_claimed()
                && let Err(error) = self.begin()
            {
                self.fail(error);
                self.pump();
            }
        }
        self.rebuild_if_due();
        self.finish_if_caught_up();
        self.maintain_if_due();
        self.write_if_due();
        self.reader.pump_reads(self.held_from, &mut self.cx);
        let for_held = self
            .config
            .memory_bytes
            .saturating_sub(self.writer.memory_bytes());
        self.reader.spill(for_held, &mut self.cx);
        if self.ending.is_none() && self.writer.is_ready() && self.reader.is_stuck() {
            self.fail(SessionError::TimestampTooLarge {
                limit: self.config.spill_quota(),
            });
            self.pump();
        }
    }

    fn has_claimed(&self) -> bool {
        // Reading starts only after the epoch is claimed, so any read implies a successful claim.
        self.writer.is_ready() || self.reader.backlog.has_read()
    }

    fn begin(&mut self) -> Result<(), SessionError> {
        // Resume after the last batch that was handed to the writer, even if that batch is not
        // committed yet. The writer keeps the batch until it commits.
        let forgets = planted::is(Planted::HandedOverForgotten);
        let lower = if forgets {
            None
        } else {
            self.reader.backlog.lower
        };
        let from = lower.max(self.writer.committed());
        if !from.map_or(Ok(true), |from| self.has_reached(from, None))? {
            return Ok(());
        }
        if self.writer.is_complete(self.config.end()) {
            self.finish();
            self.pump();
            return Ok(());
        }
        if let Some(from) = from
            && !self.recover(from).inspect_err(|_| self.writer.stop())?
        {
            return Ok(());
        }
        self.reader.expired.recorded_until = self.writer.ledger_latest();
        self.reader.expired.starts = self.writer.starts();
        if let Some(from) = from
            && !self.writer.omitted_views().is_empty()
        {
            return self.omit_snapshots(from);
        }
        let views = self.writer.views();
        self.reader.begin(from, views, &mut self.cx);
        Ok(())
    }
}

// The driver moves a session between threads.
const _: fn() = || {
    fn assert_send<T: Send>() {}
    assert_send::<Session>();
    assert_send::<Command>();
    assert_send::<Event>();
    assert_send::<SinkError>();
};
