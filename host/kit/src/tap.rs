//! Intercepts a worker's calls to its target: counts them, records them, and injects faults.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mz_sink_message::Message;
use mz_sink_sandbox::Hazard;
use mz_sink_sandbox::interpose::{Call, CallOutcome, FaultAction, Interposer, Pause};
use tokio::sync::{oneshot, watch};

use crate::described::described;
use crate::fault::{Fault, Point};
use crate::record::{Delivery, Log, Record, Strike};
use crate::responses::{self, Body, ItemError};

/// How long a slow answer takes.
const SLOW: Duration = Duration::from_millis(20);

/// Lines of the sink's own log that are kept: the last ones.
const SAID: usize = 6;

/// How many characters of each log line are kept.
const SAID_LETTERS: usize = 500;

/// The observer's calls are numbered from here, apart from those of workers.
const LOOKS: u64 = 1 << 63;

impl Log {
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

/// The interposer between one worker and its target.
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
    /// Whether the target keeps the body if the call succeeds. That is false within a transaction.
    is_durable: bool,
    fault: Option<Fault>,
    response: Option<Body>,
}

/// Counts a late request until the target has answered it.
struct Landing(watch::Sender<usize>);

impl Drop for Landing {
    fn drop(&mut self) {
        self.0.send_modify(|late| *late -= 1);
    }
}

impl Tap {
    /// Worker 0 is an observer, whose calls are not counted.
    pub(crate) fn new(record: Record, worker: usize) -> Arc<Self> {
        Arc::new(Self {
            record,
            worker,
            is_dead: AtomicBool::new(false),
            requests: Mutex::default(),
        })
    }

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

    /// Reports a strike to the run, unless the run has ended.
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
            Some(Fault::BadGateway) => FaultAction::Status(502),
            Some(Fault::Unauthorized) => FaultAction::Status(401),
            Some(Fault::ItemError) => FaultAction::Status(200),
            Some(Fault::Twice) => FaultAction::Twice,
            Some(Fault::Late) => {
                let mut released = self.record.released.subscribe();
                let late = self.record.late.clone();
                late.send_modify(|late| *late += 1);
                let landing = Landing(late);
                FaultAction::Late(Box::pin(async move {
                    // An error only means that the run has ended.
                    let _ = released.wait_for(|released| *released).await;
                    Box::new(landing) as Box<dyn Send>
                }))
            }
            Some(Fault::Stale) => {
                let (resume, resumed) = oneshot::channel();
                self.strike(Strike::Stale(resume));
                return Box::pin(async move {
                    // The run resumes the worker by dropping the sender, so an error is expected.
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

/// The data of a Pub/Sub request, decoded so that it can be searched for a row's values.
fn pubsub_data(url: &str, body: &[u8]) -> Option<String> {
    url.strip_suffix(":publish")?;
    let request: serde_json::Value = serde_json::from_slice(body).ok()?;
    let decode = |message: &serde_json::Value| {
        let data = STANDARD.decode(message["data"].as_str()?).ok()?;
        Some(format!("\n{}", String::from_utf8_lossy(&data)))
    };
    Some(
        request["messages"]
            .as_array()?
            .iter()
            .filter_map(decode)
            .collect(),
    )
}

impl Interposer for Tap {
    fn before(&self, call: Call<'_>) -> (u64, Pause<FaultAction>) {
        if self.is_dead() {
            return (0, Box::pin(std::future::pending()));
        }
        if let Call::Http { body, .. } = call
            && String::from_utf8_lossy(body).contains(crate::scenario::PLACEHOLDER)
        {
            self.warned(
                Hazard::PlaceholderSent,
                &Hazard::placeholder_in_body().to_string(),
            );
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
                is_durable: false,
                fault: None,
                response: None,
            });
            return (number, Box::pin(std::future::ready(FaultAction::Passes)));
        }
        log.calls += 1;
        let number = log.calls;
        let item_errors = &self.record.item_errors;
        let impossible = Fault::every().filter(|fault| {
            !is_possible(*fault, call, item_errors) || self.record.exempt.contains(fault)
        });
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
                let decoded = pubsub_data(url, body).unwrap_or_default();
                format!("{url}\n{}{decoded}", String::from_utf8_lossy(body)).into()
            }
            Call::Postgres { body, .. } | Call::Other { body, .. } if self.record.keeps_bodies => {
                String::from_utf8_lossy(body).into()
            }
            _ => Arc::default(),
        };
        self.requests().push(Request {
            number,
            text,
            body,
            is_durable: !matches!(call, Call::Postgres { commits: false, .. }),
            fault,
            response: fault.and_then(|fault| responses::body(fault, call, item_errors)),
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
        let is_accepted = match request.fault {
            _ if !request.is_durable => false,
            Some(Fault::AnswerLost) => true,
            Some(Fault::ItemError) => false,
            _ => matches!(ending, CallOutcome::Status(200..=299) | CallOutcome::Done),
        };
        let mut log = self.record.log();
        log.learn(&request, ending);
        log.last_call = Some(format!("{} -> {ended}", request.text));
        if self.worker == 0 {
            return Box::pin(std::future::ready(()));
        }
        let text = match request.fault {
            // A call with a fault was already described when it started.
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

    fn denied(&self, message: &Message) {
        let mut log = self.record.log();
        log.denial.get_or_insert_with(|| message.clone());
    }

    fn response_body(&self, number: u64) -> Option<Body> {
        let mut requests = self.requests();
        let request = requests
            .iter_mut()
            .find(|request| request.number == number)?;
        request.response.take()
    }

    fn exhausted_quota(&self) -> Option<Duration> {
        let mut log = self.record.log();
        if self.worker == 0 {
            return None;
        }
        log.quota.as_mut()?.take()
    }

    fn warned(&self, hazard: Hazard, text: &str) {
        if !self.is_dead() && self.record.warns(hazard, text) {
            self.note(&format!("warning: {text}"));
        }
    }

    fn failed_with(&self, response: String) {
        self.record.log().response = Some(response);
    }

    fn traceback(&self, lines: Vec<String>) {
        self.record.log().traceback = lines;
    }
}

/// Whether a fault can happen to a call.
fn is_possible(fault: Fault, call: Call<'_>, item_errors: &[ItemError]) -> bool {
    if !Fault::ALL.contains(&fault) {
        return responses::body(fault, call, item_errors).is_some();
    }
    let Call::Postgres { step, .. } = call else {
        return true;
    };
    match fault {
        // A PostgreSQL connection is ordered, so statements cannot arrive twice or late.
        Fault::Twice | Fault::Late => false,
        // A worker that freezes in a COPY keeps its locks until the server ends its connection,
        // which no sink can change.
        Fault::Stale => !["copied rows", "end of copy"].contains(&step),
        _ => true,
    }
}
