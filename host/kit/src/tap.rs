//! Stands between a worker and its target: counts the calls, keeps what happened, and makes faults.

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mz_sink_core::batch::Failure;
use mz_sink_sandbox::interpose::{Call, CallOutcome, FaultAction, Interposer, Pause};
use tokio::sync::{mpsc, oneshot, watch};

use crate::described::described;
use crate::fault::{Fault, Point};

/// How long a slow answer takes.
const SLOW: Duration = Duration::from_millis(20);

/// Lines of a trace, at most. The first and the last ones are kept.
const LINES: usize = 2_000;

/// Lines of the sink's own log that are kept: the last ones.
const SAID: usize = 6;

/// Letters of such a line that are kept.
const SAID_LETTERS: usize = 500;

/// Calls of looks have numbers from here on.
const LOOKS: u64 = 1 << 63;

/// What the run has to do about a fault. It comes with the number of the worker.
pub(crate) enum Strike {
    /// The worker is dead.
    Crash,
    /// The worker stands still until this is used or dropped.
    Stale(oneshot::Sender<()>),
    /// The worker was asked to stop.
    Stop,
    /// The sink has crashed, or did not return in time.
    Trap(Failure),
}

/// A request that was answered, for sinks that send events.
#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    /// URL and body.
    pub(crate) text: Arc<str>,
    pub(crate) is_accepted: bool,
}

/// What happened in a run.
#[derive(Default)]
struct Log {
    calls: u64,
    looks: u64,
    points: Vec<Point>,
    /// Those of them that have struck.
    struck: Vec<Point>,
    /// Faults that cannot happen to their calls.
    impossible: HashSet<Point>,
    lines: Vec<String>,
    /// The last lines of the sink's own log.
    said: VecDeque<String>,
    deliveries: Vec<Delivery>,
    /// Whether the target has answered a call.
    has_answer: bool,
    /// The first call that has failed although no fault was made, and how.
    outage: Option<String>,
    /// What the host has denied first, for an operator.
    denial: Option<String>,
    /// All checkpoints that the host has given to the sink.
    checkpoints: HashSet<String>,
    /// Those that the sink has returned.
    returned: HashSet<String>,
    /// Those whose `write` has failed.
    failed: HashSet<String>,
    /// Whether the sink has returned another text as a checkpoint.
    has_other_checkpoint: bool,
    /// Whether the sink has changed something while it was opened to look at the target.
    has_changed_in_look: bool,
    /// Whether some view was read back without any row.
    has_read_nothing: bool,
    /// Whether the last page of some view had all the rows that were asked for.
    has_full_last_page: bool,
}

/// What all workers of a run have in common.
#[derive(Clone)]
pub(crate) struct Record {
    log: Arc<Mutex<Log>>,
    strikes: mpsc::UnboundedSender<(usize, Strike)>,
    /// Becomes true when late requests arrive.
    pub(crate) released: watch::Sender<bool>,
    /// Late requests that the target has not answered yet.
    pub(crate) late: watch::Sender<usize>,
    keeps_bodies: bool,
    /// Faults that are never injected.
    pub(crate) exempt: &'static [Fault],
}

impl Record {
    pub(crate) fn new(
        points: &[Point],
        keeps_bodies: bool,
    ) -> (Self, mpsc::UnboundedReceiver<(usize, Strike)>) {
        let (strikes, struck) = mpsc::unbounded_channel();
        let record = Self {
            log: Arc::new(Mutex::new(Log {
                points: points.to_vec(),
                ..Log::default()
            })),
            strikes,
            released: watch::Sender::new(false),
            late: watch::Sender::new(0),
            keeps_bodies,
            exempt: &[],
        };
        (record, struck)
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a line to the trace.
    pub(crate) fn note(&self, line: impl Into<String>) {
        self.log().note(line.into());
    }

    pub(crate) fn trace(&self) -> Vec<String> {
        self.log().lines.clone()
    }

    /// The host gives this checkpoint to the sink.
    pub(crate) fn gives(&self, checkpoint: &str) {
        self.log().checkpoints.insert(checkpoint.into());
    }

    /// The sink returns this checkpoint.
    pub(crate) fn gets(&self, checkpoint: Option<&str>) {
        let mut log = self.log();
        let is_known = checkpoint.is_none_or(|text| log.checkpoints.contains(text));
        log.has_other_checkpoint |= !is_known;
        log.returned.extend(checkpoint.map(str::to_owned));
    }

    /// The sink has found this checkpoint where it had expected another one.
    pub(crate) fn finds(&self, checkpoint: &str) {
        self.log().returned.insert(checkpoint.into());
    }

    /// The last page of a view was read back.
    pub(crate) fn reads_last_page(&self, rows: u64, most: u32) {
        let mut log = self.log();
        log.has_read_nothing |= rows == 0;
        log.has_full_last_page |= rows == u64::from(most);
    }

    pub(crate) fn has_read_nothing(&self) -> bool {
        self.log().has_read_nothing
    }

    pub(crate) fn has_full_last_page(&self) -> bool {
        self.log().has_full_last_page
    }

    /// The `write` with this checkpoint has failed.
    pub(crate) fn fails(&self, checkpoint: String) {
        self.log().failed.insert(checkpoint);
    }

    /// Whether a checkpoint was stored although its `write` has failed.
    pub(crate) fn has_early_checkpoint(&self) -> bool {
        let log = self.log();
        !log.returned.is_disjoint(&log.failed)
    }

    /// The first fault that was to be made, and could not.
    pub(crate) fn missed(&self) -> Option<Point> {
        let log = self.log();
        let is_missed = |point: &&Point| !log.struck.contains(point);
        log.points.iter().find(is_missed).copied()
    }

    /// Faults that cannot happen to their calls.
    pub(crate) fn impossible(&self) -> HashSet<Point> {
        self.log().impossible.clone()
    }

    /// The last lines of the sink's own log.
    pub(crate) fn said(&self) -> Vec<String> {
        self.log().said.iter().cloned().collect()
    }

    /// The call that could not reach the target, if none has.
    pub(crate) fn outage(&self) -> Option<String> {
        let log = self.log();
        log.outage.clone().filter(|_| !log.has_answer)
    }

    /// What the host has denied to the sink, and how an operator allows it.
    pub(crate) fn denial(&self) -> Option<String> {
        self.log().denial.clone()
    }

    /// Whether all checkpoints that the sink has returned were those of the host.
    pub(crate) fn has_kept_checkpoints(&self) -> bool {
        !self.log().has_other_checkpoint
    }

    /// Whether the sink has changed something while it was opened to look at the target.
    pub(crate) fn has_changed_in_look(&self) -> bool {
        self.log().has_changed_in_look
    }

    pub(crate) fn calls(&self) -> u64 {
        self.log().calls
    }

    pub(crate) fn deliveries(&self) -> Vec<Delivery> {
        self.log().deliveries.clone()
    }

    /// How many deliveries there are.
    pub(crate) fn delivered(&self) -> usize {
        self.log().deliveries.len()
    }

    /// The way of one worker to its target.
    pub(crate) fn tap(&self, worker: usize) -> Arc<Tap> {
        Arc::new(Tap {
            record: self.clone(),
            worker,
            is_dead: AtomicBool::new(false),
            requests: Mutex::default(),
        })
    }
}

impl Log {
    fn note(&mut self, line: String) {
        if self.lines.len() == LINES {
            self.lines.remove(LINES / 2);
        }
        self.lines.push(line);
    }

    /// Learns whether the target can be reached.
    fn learn(&mut self, request: &Request, ending: CallOutcome<'_>) {
        match ending {
            _ if request.fault.is_some() => {}
            CallOutcome::Refused => {}
            CallOutcome::Status(_) | CallOutcome::Done => self.has_answer = true,
            CallOutcome::Failed(text) => {
                let outage = || format!("{}: {text}", request.text);
                self.outage.get_or_insert_with(outage);
            }
        }
    }
}

/// The way of one worker to its target.
pub(crate) struct Tap {
    pub(crate) record: Record,
    pub(crate) worker: usize,
    /// A dead worker sends nothing more.
    is_dead: AtomicBool,
    /// What is known of each call until it ends.
    requests: Mutex<Vec<Request>>,
}

struct Request {
    number: u64,
    text: String,
    body: Arc<str>,
    fault: Option<Fault>,
}

/// Counts a late request until the target has answered it.
struct Landing(watch::Sender<usize>);

impl Drop for Landing {
    fn drop(&mut self) {
        self.0.send_modify(|late| *late -= 1);
    }
}

impl Tap {
    /// Adds a line about the worker to the trace.
    pub(crate) fn note(&self, line: &str) {
        self.record.note(match self.worker {
            0 => format!("observer: {line}"),
            worker => format!("worker {worker}: {line}"),
        });
    }

    /// From now on, nothing of this worker reaches the target.
    pub(crate) fn die(&self) {
        self.is_dead.store(true, SeqCst);
    }

    fn is_dead(&self) -> bool {
        self.is_dead.load(SeqCst)
    }

    fn requests(&self) -> MutexGuard<'_, Vec<Request>> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The run hears of it, unless it is over.
    pub(crate) fn strike(&self, strike: Strike) {
        drop(self.record.strikes.send((self.worker, strike)));
    }

    fn fate(&self, fault: Option<Fault>) -> Pause<FaultAction> {
        let fate = match fault {
            None | Some(Fault::CrashAfter | Fault::Slow) => FaultAction::Passes,
            Some(Fault::CrashBefore) => {
                self.die();
                self.strike(Strike::Crash);
                return Box::pin(std::future::pending());
            }
            Some(Fault::Refused) => FaultAction::Refused,
            Some(Fault::Lost) => FaultAction::Lost,
            Some(Fault::AnswerLost) => FaultAction::AnswerLost,
            Some(Fault::Throttled) => FaultAction::Status(429),
            Some(Fault::Unavailable) => FaultAction::Status(503),
            Some(Fault::Twice) => FaultAction::Twice,
            Some(Fault::Late) => {
                let mut released = self.record.released.subscribe();
                let late = self.record.late.clone();
                late.send_modify(|late| *late += 1);
                let landing = Landing(late);
                FaultAction::Late(Box::pin(async move {
                    // If the run is over, it does not matter any more.
                    let _ = released.wait_for(|released| *released).await;
                    Box::new(landing) as Box<dyn Send>
                }))
            }
            Some(Fault::Stale) => {
                let (resume, resumed) = oneshot::channel();
                self.strike(Strike::Stale(resume));
                return Box::pin(async move {
                    // If the run is over, this worker is, too.
                    let _ = resumed.await;
                    FaultAction::Passes
                });
            }
            Some(Fault::Stopped) => {
                self.strike(Strike::Stop);
                FaultAction::Passes
            }
        };
        Box::pin(std::future::ready(fate))
    }
}

impl Interposer for Tap {
    fn before(&self, call: Call<'_>) -> (u64, Pause<FaultAction>) {
        if self.is_dead() {
            return (0, Box::pin(std::future::pending()));
        }
        let mut log = self.record.log();
        if self.worker == 0 {
            let is_change = |method| ["DELETE", "PATCH", "PUT"].contains(&method);
            log.has_changed_in_look |=
                matches!(call, Call::Http { method, .. } if is_change(method));
            log.looks += 1;
            let number = LOOKS + log.looks;
            drop(log);
            self.requests().push(Request {
                number,
                text: described(call),
                body: Arc::default(),
                fault: None,
            });
            return (number, Box::pin(std::future::ready(FaultAction::Passes)));
        }
        log.calls += 1;
        let number = log.calls;
        let impossible = Fault::ALL
            .into_iter()
            .filter(|it| !it.is_possible(call) || self.record.exempt.contains(it));
        let impossible = impossible.map(|fault| Point {
            call: number,
            fault,
        });
        log.impossible.extend(impossible);
        let point = log.points.iter().find(|point| point.call == number);
        let point = point
            .filter(|point| !log.impossible.contains(point))
            .copied();
        log.struck.extend(point);
        let fault = point.map(|point| point.fault);
        let text = described(call);
        if let Some(fault) = fault {
            let line = format!("worker {}: {number:>4}  {text}", self.worker);
            log.note(line);
            log.note(format!("            ^ {}", fault.told()));
        }
        drop(log);
        let body: Arc<str> = match call {
            Call::Http { url, body, .. } if self.record.keeps_bodies => {
                format!("{url}\n{}", String::from_utf8_lossy(body)).into()
            }
            Call::Other { body, .. } if self.record.keeps_bodies => {
                String::from_utf8_lossy(body).into()
            }
            _ => Arc::default(),
        };
        self.requests().push(Request {
            number,
            text,
            body,
            fault,
        });
        (number, self.fate(fault))
    }

    fn after(&self, number: u64, ending: CallOutcome<'_>) -> Pause<()> {
        if self.is_dead() {
            return Box::pin(std::future::pending());
        }
        let mut requests = self.requests();
        let at = requests.iter().position(|request| request.number == number);
        let request = at.map(|at| requests.swap_remove(at));
        drop(requests);
        let Some(request) = request else {
            return Box::pin(std::future::ready(()));
        };
        let ended = match ending {
            CallOutcome::Status(status) => status.to_string(),
            CallOutcome::Done => "done".into(),
            CallOutcome::Failed(text) => text.into(),
            CallOutcome::Refused => "denied by the host".into(),
        };
        let is_accepted = matches!(ending, CallOutcome::Status(200..=299) | CallOutcome::Done)
            || request.fault == Some(Fault::AnswerLost);
        let mut log = self.record.log();
        log.learn(&request, ending);
        if self.worker == 0 {
            return Box::pin(std::future::ready(()));
        }
        let text = match request.fault {
            // It is in the trace already.
            Some(_) => "",
            None => &request.text,
        };
        log.note(format!(
            "worker {}: {number:>4}  {text} -> {ended}",
            self.worker
        ));
        if self.record.keeps_bodies {
            log.deliveries.push(Delivery {
                text: request.body,
                is_accepted,
            });
        }
        drop(log);
        match request.fault {
            Some(Fault::CrashAfter) => {
                self.die();
                self.strike(Strike::Crash);
                Box::pin(std::future::pending())
            }
            Some(Fault::Slow) => Box::pin(tokio::time::sleep(SLOW)),
            _ => Box::pin(std::future::ready(())),
        }
    }

    fn logged(&self, message: &str) {
        if self.is_dead() {
            return;
        }
        let mut log = self.record.log();
        for line in message.lines().filter(|line| !line.trim().is_empty()) {
            let line: String = line.chars().take(SAID_LETTERS).collect();
            if log.said.len() == SAID {
                log.said.pop_front();
            }
            if self.worker > 0 {
                log.note(format!("worker {}: logs: {line}", self.worker));
            }
            log.said.push_back(line);
        }
    }

    fn denied(&self, text: &str) {
        let mut log = self.record.log();
        log.denial.get_or_insert_with(|| text.into());
    }
}
