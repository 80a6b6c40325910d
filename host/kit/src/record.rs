//! What happened in a run, across all of its workers.

use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mz_sink_core::batch::Failure;
use mz_sink_message::Message;
use mz_sink_sandbox::Hazard;
use tokio::sync::{mpsc, oneshot, watch};

use crate::activity::Activity;
use crate::fault::{Fault, Point};
use crate::quota::Quota;
use crate::responses::ItemError;
use crate::scenario::Scenario;

/// Lines of a trace, at most. The first and the last ones are kept.
const LINES: usize = 2_000;

/// The part of a fault that the run must handle. It is sent with the number of the worker.
pub(crate) enum Strike {
    /// The worker is dead.
    Crash,
    /// The worker is frozen until this sender is used or dropped.
    Stale(oneshot::Sender<()>),
    /// The worker was asked to stop.
    Stop,
    /// The sink has crashed, or did not return in time.
    Trap(Failure),
}

/// A request that was answered, for sinks that send events.
#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    /// The URL and the body, or the statements or commands with their parameters.
    pub(crate) text: Arc<str>,
    pub(crate) is_accepted: bool,
}

/// What happened in a run.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) calls: u64,
    pub(crate) looks: u64,
    pub(crate) quota: Option<Quota>,
    pub(crate) points: Vec<Point>,
    /// The points whose faults have been injected.
    pub(crate) struck: Vec<Point>,
    /// Points whose fault does not apply to their call.
    pub(crate) impossible: HashSet<Point>,
    pub(crate) lines: Vec<String>,
    /// The last lines of the sink's own log.
    pub(crate) said: VecDeque<String>,
    pub(crate) deliveries: Vec<Delivery>,
    /// Whether the target has answered a call.
    pub(crate) has_answer: bool,
    /// The first call that failed without an injected fault, and its error.
    pub(crate) outage: Option<String>,
    /// The last call that has ended, and how.
    pub(crate) last_call: Option<String>,
    /// The host's first denial, as worded for an operator.
    pub(crate) denial: Option<Message>,
    /// The first warning of the host about each hazard.
    warnings: Vec<(Hazard, String)>,
    /// The last exception, unless a write has succeeded since.
    pub(crate) traceback: Vec<String>,
    /// The error response that has last made a call fail, unless a write has succeeded since.
    pub(crate) response: Option<String>,
    /// All checkpoints that the host has given to the sink.
    pub(crate) checkpoints: HashSet<String>,
    /// The checkpoints that the sink has returned.
    pub(crate) returned: HashSet<String>,
    /// The checkpoints whose `write` has failed.
    pub(crate) failed: HashSet<String>,
    /// Whether the sink has returned a checkpoint that the host never gave it.
    pub(crate) has_other_checkpoint: bool,
    /// Whether the sink changed the target while it was opened only for verification.
    pub(crate) has_changed_in_look: bool,
    /// Whether some view was read back without any row.
    pub(crate) has_read_nothing: bool,
    /// Whether the last page of some view had all the rows that were asked for.
    pub(crate) has_full_last_page: bool,
}

/// What all workers of a run have in common.
#[derive(Clone)]
pub(crate) struct Record {
    log: Arc<Mutex<Log>>,
    pub(crate) activity: Activity,
    pub(crate) strikes: mpsc::UnboundedSender<(usize, Strike)>,
    /// Becomes true when late requests arrive.
    pub(crate) released: watch::Sender<bool>,
    /// Late requests that the target has not answered yet.
    pub(crate) late: watch::Sender<usize>,
    pub(crate) keeps_bodies: bool,
    pub(crate) item_errors: Arc<[ItemError]>,
    /// Faults that are never injected.
    pub(crate) exempt: &'static [Fault],
}

impl Record {
    pub(crate) fn new(
        scenario: &Scenario,
        points: &[Point],
        keeps_bodies: bool,
    ) -> (Self, mpsc::UnboundedReceiver<(usize, Strike)>) {
        let (strikes, struck) = mpsc::unbounded_channel();
        let record = Self {
            log: Arc::new(Mutex::new(Log {
                points: points.to_vec(),
                quota: scenario.quota.map(Quota::new),
                ..Log::default()
            })),
            activity: Activity::new(),
            strikes,
            released: watch::Sender::new(false),
            late: watch::Sender::new(0),
            keeps_bodies,
            item_errors: scenario.item_errors.as_slice().into(),
            exempt: &[],
        };
        (record, struck)
    }

    pub(crate) fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a line to the trace.
    pub(crate) fn note(&self, line: impl Into<String>) {
        self.log().note(line.into());
    }

    /// Records that the sink returned this checkpoint.
    pub(crate) fn gets(&self, checkpoint: Option<&str>) {
        let mut log = self.log();
        let is_known = checkpoint.is_none_or(|text| log.checkpoints.contains(text));
        log.has_other_checkpoint |= !is_known;
        log.returned.extend(checkpoint.map(str::to_owned));
    }

    /// Records that the last page of a view had `rows` rows, of at most `most`.
    pub(crate) fn reads_last_page(&self, rows: u64, most: u32) {
        let mut log = self.log();
        log.has_read_nothing |= rows == 0;
        log.has_full_last_page |= rows == u64::from(most);
    }

    /// Keeps the first warning about `hazard`, and returns whether this is it.
    pub(crate) fn warns(&self, hazard: Hazard, text: &str) -> bool {
        let is_first = self.warning(hazard).is_none();
        if is_first {
            self.log().warnings.push((hazard, text.into()));
        }
        is_first
    }

    /// The host's warning about `hazard`, if it gave one.
    pub(crate) fn warning(&self, hazard: Hazard) -> Option<String> {
        let log = self.log();
        let found = log.warnings.iter().find(|(other, _)| *other == hazard);
        found.map(|(_, text)| text.clone())
    }

    /// Whether a fault has struck after which a correct sink may stop or reject rows.
    pub(crate) fn may_give_up(&self) -> bool {
        let log = self.log();
        log.struck
            .iter()
            .any(|struck| struck.fault.may_be_permanent())
    }

    /// The first planned fault that was not injected.
    pub(crate) fn missed(&self) -> Option<Point> {
        let log = self.log();
        let is_missed = |point: &&Point| !log.struck.contains(point);
        log.points.iter().find(is_missed).copied()
    }

    /// The first failed call, if the target has never responded.
    pub(crate) fn outage(&self) -> Option<String> {
        let log = self.log();
        if log.has_answer {
            None
        } else {
            log.outage.clone()
        }
    }
}

impl Log {
    /// Takes the response and the exception that explain the last failure of a call.
    pub(crate) fn take_failure_details(&mut self) -> Vec<String> {
        let response = self.response.take();
        response
            .into_iter()
            .chain(self.traceback.drain(..))
            .collect()
    }

    pub(crate) fn note(&mut self, line: String) {
        if self.lines.len() == LINES {
            self.lines.remove(LINES / 2);
        }
        self.lines.push(line);
    }
}
