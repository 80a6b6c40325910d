//! The state of a worker, and what has happened to it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use mz_sink_core::server_error::ServerError;
use mz_sink_core::session::Outcome;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use crate::dice::Dice;
use crate::ids::TargetId;

/// An event that can explain how a worker ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mark {
    Connected,
    SawEnd,
    SawIndex,
    SawNoObject,
    CredentialsExpired,
    HistoryLost,
    ObjectDropped,
    FellBehind,
    Canceled,
    TooLarge,
    Poisoned,
    InvalidId,
    LettersFull,
    KeyViolation,
    Permanent,
    Limit,
    ShutDown,
    /// The worker was asked to stop, and did not wait for its last write.
    NotAwaited,
}

/// The state of a worker.
pub(crate) struct Worker {
    pub(crate) target: TargetId,
    /// The worker stands still while this is true. `Notify` wakes tasks in order, but a `watch`
    /// would do it in random order.
    paused: bool,
    pub(crate) wake: Arc<Notify>,
    shutdown: watch::Sender<bool>,
    pub(crate) task: Option<JoinHandle<()>>,
    /// Decides at which points the worker dies or stands still.
    pub(crate) chaos: Dice,
    pub(crate) marks: BTreeSet<Mark>,
    /// How often the source returned an error, including connection errors.
    pub(crate) source_failures: u32,
    /// How often the sink returned an error.
    pub(crate) sink_failures: u32,
    pub(crate) expirations: u32,
    /// How often another worker took the epoch first.
    pub(crate) claims_lost: u32,
    pub(crate) outcome: Option<Outcome>,
    pub(crate) killed: bool,
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker")
            .field("target", &self.target)
            .field("marks", &self.marks)
            .field("outcome", &self.outcome)
            .finish_non_exhaustive()
    }
}

impl Worker {
    /// A worker without a task. `shutdown` asks it to stop.
    pub(crate) fn new(target: TargetId, shutdown: watch::Sender<bool>, chaos: Dice) -> Self {
        Self {
            target,
            paused: false,
            wake: Arc::default(),
            shutdown,
            task: None,
            chaos,
            marks: BTreeSet::new(),
            source_failures: 0,
            sink_failures: 0,
            expirations: 0,
            claims_lost: 0,
            outcome: None,
            killed: false,
        }
    }

    pub(crate) fn mark(&mut self, mark: Mark) {
        self.marks.insert(mark);
    }

    pub(crate) fn source_failed(&mut self, error: &ServerError) {
        self.source_failures += 1;
        let text = &error.message;
        let mark = match error.code.as_deref() {
            Some("28000") => {
                self.expirations += 1;
                Mark::CredentialsExpired
            }
            Some("22000") => Mark::HistoryLost,
            Some("42704") => Mark::ObjectDropped,
            Some("53200") => Mark::FellBehind,
            Some("57014") => Mark::Canceled,
            Some(_) if text.contains("was dropped") => Mark::ObjectDropped,
            Some(_) if text.contains("fell behind") => Mark::FellBehind,
            Some(_) if text.contains("max size") => Mark::TooLarge,
            Some(_) if text.contains("division") => Mark::Poisoned,
            Some(_) if text.contains("invalid id") || text.contains("unknown") => Mark::InvalidId,
            _ => return,
        };
        self.mark(mark);
    }

    /// Whether the worker still runs.
    pub(crate) fn is_alive(&self) -> bool {
        self.outcome.is_none() && !self.killed
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused
    }

    pub(crate) fn kill(&mut self) {
        self.killed = true;
        if let Some(task) = &self.task {
            task.abort();
        }
    }

    pub(crate) fn pause(&mut self, paused: bool) {
        self.paused = paused;
        self.wake.notify_waiters();
    }

    pub(crate) fn ask_to_stop(&mut self) {
        self.mark(Mark::ShutDown);
        self.shutdown.send_replace(true);
    }

    /// Whether the worker gave up its last write. Returns true only once.
    pub(crate) fn take_not_awaited(&mut self) -> bool {
        self.marks.remove(&Mark::NotAwaited)
    }

    /// Returns the task when it has ended, because it may have panicked.
    pub(crate) fn take_finished(&mut self) -> Option<JoinHandle<()>> {
        self.task.take_if(|task| task.is_finished())
    }
}
