//! What a worker or a command is connected to: Materialize, the sink and the host's stores.

use std::fmt;
use std::future::{pending, poll_fn, ready};
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use materialize_model::cursor::Block;
use materialize_model::errors::server_error;
use mz_sink_core::batch::{Access, BatchInfo, BatchRows, Failure, PullError, SinkError};
use mz_sink_core::catalog::Table;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::{Entry, Refused};
use mz_sink_core::server_error::ServerError;
use mz_sink_core::types::{Op, View};
use mz_sink_driver::{
    BlockEnd, CheckpointStore, DeadLetters, Hooks, OpenLetters, Page, ReadBack, Sink, Source,
    Traffic,
};
use tokio::sync::Notify;

use super::api::{Api, Change, Refusal};
use super::letters::Deliveries;
use super::scenario::{KEYS, Key, Rows, Scenario, Shape, Value};
use crate::dice::Dice;
use crate::sink::decoded;
use crate::world::{Session, World};

pub(super) const SINK_ID: &str = "sink";

/// How long a request takes. That is long enough for the host to store what was acknowledged before.
const LATENCY: Duration = Duration::from_millis(100);

/// What ends a process early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// The target allows this many requests, and then responds with 429 for a day.
    Quota(u64),
    /// The process dies after the target has handled this many requests, before the last response.
    Kill(u64),
}

/// Everything that outlasts a process, apart from the ledger.
#[derive(Clone)]
pub(super) struct Environment {
    pub(super) world: World,
    pub(super) api: Api,
    pub(super) checkpoint: Option<String>,
    /// The contents of the dead-letter file.
    pub(super) letters: String,
    /// The stored deliveries, which close dead letters.
    pub(super) deliveries: Deliveries,
    /// Whether the sink rejects the rows that the target refuses.
    pub(super) rejects: bool,
}

/// A change that has reached the target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) change: Change,
    pub(super) refusal: Option<Refusal>,
    /// Whether the sink has reported the outcome to the host. Until then, the row is in flight.
    pub(super) is_reported: bool,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.change.value {
            Some(value) => write!(f, "{}={value}", self.change.key)?,
            None => write!(f, "-{}", self.change.key)?,
        }
        let refusal = self.refusal.map(|refusal| format!(" {refusal:?}"));
        let flight = if self.is_reported { "" } else { " (in flight)" };
        write!(f, "{}{flight}", refusal.unwrap_or_default())
    }
}

/// The log of the sink's actions in one process.
#[derive(Clone, Default)]
pub(super) struct Log {
    pub(super) requests: Vec<Request>,
    pub(super) traffic: Traffic,
    /// The code of the sink's last error.
    pub(super) error: Option<&'static str>,
}

/// A simulated worker or command, which also acts as its sink, checkpoint store and dead-letter store.
///
/// The sink behaves like the short forms of the SDKs, with one request for each row: it reports
/// nothing about a group of rows, not even rejections, unless the whole group has got its responses.
/// A sink that tracks its progress reports each row after its response.
#[derive(Clone)]
pub(super) struct Process {
    scenario: Arc<Scenario>,
    stop: Option<Stop>,
    shared: Arc<Mutex<(Environment, Log)>>,
    pub(super) killed: Arc<Notify>,
    views: Vec<View>,
}

impl Process {
    pub(super) fn new(scenario: Arc<Scenario>, start: Environment, stop: Option<Stop>) -> Self {
        Self {
            scenario,
            stop,
            shared: Arc::new(Mutex::new((start, Log::default()))),
            killed: Arc::default(),
            views: Vec::new(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, (Environment, Log)> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn connection(&self) -> Connection {
        Connection {
            process: self.clone(),
            session: Session::new(0),
        }
    }

    fn fail(&self, code: &'static str) -> Failure {
        self.lock().1.error = Some(code);
        Failure {
            code: code.into(),
            message: "as the scenario has it".into(),
            retry_after_ms: None,
        }
    }

    fn lost(&self, _: PullError) -> SinkError {
        SinkError::Permanent(self.fail("rows-lost"))
    }

    /// Sends one request, whose effect is `handle`.
    async fn request<T>(
        &self,
        handle: impl FnOnce(&mut Api, &mut Log) -> T,
    ) -> Result<T, SinkError> {
        let handled = {
            let (environment, log) = &mut *self.lock();
            log.traffic.requests += 1;
            if self.stop == Some(Stop::Quota(log.traffic.mutations)) {
                log.traffic.refusals += 1;
                None
            } else {
                log.traffic.mutations += 1;
                Some((handle(&mut environment.api, log), log.traffic.mutations))
            }
        };
        tokio::time::sleep(LATENCY).await;
        match handled {
            Some((_, count)) if self.stop == Some(Stop::Kill(count)) => {
                self.killed.notify_one();
                pending().await
            }
            Some((response, _)) => Ok(response),
            None => Err(SinkError::Retryable(Failure {
                retry_after_ms: Some(86_400_000),
                ..self.fail("status-429")
            })),
        }
    }

    async fn clear(&self, views: &[u32], generation: u64) -> Result<(), SinkError> {
        match self.scenario.shape {
            Shape::Events | Shape::TrackedEvents => Ok(()),
            Shape::NoClear if generation <= 1 => Ok(()),
            Shape::NoClear | Shape::Shared | Shape::SharedMerging => {
                Err(SinkError::Permanent(self.fail("snapshot-needs-clear")))
            }
            _ => {
                let is_kept = |key| !views.contains(&(self.scenario.view_of(key) as u32));
                let clear = |api: &mut Api, _: &mut Log| {
                    let kept: Rows =
                        std::array::from_fn(
                            |key| if is_kept(key) { api.records[key] } else { None },
                        );
                    api.records = kept;
                };
                self.request(clear).await
            }
        }
    }

    /// Sends a `group` of a chunk's rows, and returns the index and the category of each that the sink
    /// rejects.
    async fn send(
        &self,
        chunk: &Chunk,
        group: Range<usize>,
    ) -> Result<Vec<(usize, &'static str)>, SinkError> {
        let mut order = Vec::from_iter(group);
        if !self.scenario.shape.sends_events() {
            order.sort_by_key(|index| chunk.op(*index) == Op::Put);
        }
        let mut rejected = Vec::new();
        for index in order {
            let row = decoded(&self.views[chunk.view as usize], chunk, index);
            let change = Change {
                key: row.key.id as Key,
                value: row.value.as_deref().and_then(Value::parse),
                time: chunk.timestamps[index],
            };
            let apply = |api: &mut Api, log: &mut Log| {
                let refusal = api.apply(change);
                log.traffic.accepted += u64::from(refusal.is_none());
                log.requests.push(Request {
                    change,
                    refusal,
                    is_reported: false,
                });
                refusal
            };
            let refusal = self.request(apply).await?;
            let rejects = self.lock().0.rejects;
            match refusal {
                None => {}
                Some(Refusal::Conflict) if rejects => rejected.push((index, "conflict")),
                Some(_) if rejects => rejected.push((index, "refused")),
                Some(Refusal::Invalid) => {
                    return Err(SinkError::Permanent(self.fail("status-422")));
                }
                Some(_) => return Err(SinkError::Permanent(self.fail("status-409"))),
            }
        }
        Ok(rejected)
    }

    /// Marks the requests from the index `first` on as reported.
    fn report(&self, first: usize) {
        for request in &mut self.lock().1.requests[first..] {
            request.is_reported = true;
        }
    }
}

impl Sink for Process {
    async fn open(&mut self, views: &[View]) -> Result<Option<String>, SinkError> {
        self.views = views.to_vec();
        Ok(None)
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        Ok(None)
    }

    async fn write(
        &mut self,
        mut rows: Box<dyn BatchRows>,
        _: Option<String>,
        _: String,
    ) -> Result<(), SinkError> {
        const MAX_BYTES: usize = 1 << 20;
        let info = rows.info().clone();
        let first_request = self.lock().1.requests.len();
        if !info.snapshot_of.is_empty() {
            self.clear(&info.snapshot_of, info.generation).await?;
        }
        loop {
            poll_fn(|context| rows.poll_ready(context, Access::Next(MAX_BYTES))).await;
            let Some((first, chunk)) = rows.next(MAX_BYTES).map_err(|error| self.lost(error))?
            else {
                self.report(first_request);
                return Ok(());
            };
            let is_tracked = self.scenario.shape == Shape::TrackedEvents;
            let group_rows = if is_tracked { 1 } else { KEYS * KEYS };
            for start in (0..chunk.rows()).step_by(group_rows) {
                let end = chunk.rows().min(start + group_rows);
                for (index, category) in self.send(&chunk, start..end).await? {
                    let position = first + index as u64;
                    poll_fn(|context| rows.poll_ready(context, Access::Reject(position))).await;
                    let rejected = rows.reject(position, category, "the target refuses the row");
                    rejected.map_err(|error| self.lost(error))?;
                }
                rows.acknowledge(first + start as u64..first + end as u64);
                // A leased sink's rows count as applied only once its `write` returns.
                if self.scenario.shape.sends_events() {
                    self.report(first_request);
                }
            }
        }
    }

    fn hooks(&self) -> Hooks {
        let process = self.clone();
        Hooks::metered(move || process.lock().1.traffic)
    }

    async fn close(&mut self) {}
}

/// The sink has no `list`. A repair gets its keys from the enumeration.
impl ReadBack for Process {
    async fn rows(
        &mut self,
        _: u32,
        _: Option<Vec<u8>>,
        _: u32,
    ) -> Result<Option<Page>, SinkError> {
        Ok(None)
    }
}

impl CheckpointStore for Process {
    async fn read(&mut self) -> Result<Option<String>, SinkError> {
        Ok(self.lock().0.checkpoint.clone())
    }

    async fn prepare(&mut self, expected: Option<&str>, _: &str) -> Result<(), SinkError> {
        match self.read().await? {
            found if found.as_deref() == expected => Ok(()),
            found => Err(SinkError::Conflict(found)),
        }
    }

    async fn replace(&mut self, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
        self.prepare(expected, next).await?;
        self.lock().0.checkpoint = Some(next.into());
        Ok(())
    }

    async fn remove(&mut self, _: &str) -> Result<(), SinkError> {
        Err(SinkError::Store("no case retires its sink".into()))
    }
}

impl DeadLetters for Process {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        let line = refused.line(SINK_ID);
        let environment = &mut self.lock().0;
        environment.letters += &String::from_utf8_lossy(&line);
        let key = key_of(refused.view, refused.chunk, refused.row);
        let time = refused.chunk.timestamps[refused.row];
        environment.deliveries.reject(key, time);
        Ok(line.len() as u64)
    }
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

impl OpenLetters for Process {
    fn filter(&self) -> Box<dyn Fn(&Entry) -> bool + '_> {
        Box::new(|letter| self.lock().0.deliveries.is_open(letter))
    }

    fn begin(self: Arc<Self>, _: &[View], info: &BatchInfo) -> Task {
        let is_replaced = |key: &Key| {
            info.snapshot_of
                .contains(&(self.scenario.view_of(*key) as u32))
        };
        let replaced = (0..KEYS).filter(is_replaced);
        self.lock().0.deliveries.begin(replaced, info.committed);
        Box::pin(ready(()))
    }

    fn is_empty(&self) -> bool {
        self.lock().0.letters.is_empty()
    }

    fn close(&self, view: &View, chunk: &Chunk, row: usize, time: u64) {
        let key = key_of(view, chunk, row);
        self.lock().0.deliveries.close(key, time);
    }

    fn store(self: Arc<Self>, has_committed: bool) -> Task {
        self.lock().0.deliveries.store(has_committed);
        Box::pin(ready(()))
    }
}

fn key_of(view: &View, chunk: &Chunk, row: usize) -> Key {
    decoded(view, chunk, row).key.id as Key
}

/// A connection to the model of Materialize that never fails or lags, so that the rows of a batch
/// depend on the case alone. The server's clock stands still while a process runs.
pub(super) struct Connection {
    process: Process,
    session: Session,
}

impl Source for Connection {
    type Block = Block;

    async fn connect(&mut self) -> Result<(), ServerError> {
        self.disconnect().await;
        self.session = Session::new(self.process.lock().0.world.connect(0)?);
        Ok(())
    }

    async fn run(&mut self, sql: &str) -> Result<Table, ServerError> {
        self.process.lock().0.world.answer(&mut self.session, sql)
    }

    async fn fetch(&mut self, sql: &str) -> Result<(), ServerError> {
        match &mut self.session.cursor {
            Some(cursor) if sql.starts_with("FETCH") => {
                cursor.start(&mut self.process.lock().0.world, &mut Dice::new(0))
            }
            _ => Err(server_error(
                "0A000",
                &format!("the model cannot fetch: {sql}"),
            )),
        }
    }

    async fn next_block(
        &mut self,
        block: &mut Block,
        _: Duration,
    ) -> Result<BlockEnd, ServerError> {
        let Some(cursor) = &mut self.session.cursor else {
            return Err(server_error("34000", "cursor does not exist"));
        };
        let ready = cursor.fetch(usize::MAX, &self.process.lock().0.world, &mut Dice::new(0))?;
        match ready {
            None => {
                block.rows.clear();
                Ok(BlockEnd::Complete)
            }
            Some(ready) if ready.rows.is_empty() => pending().await,
            Some(ready) => {
                *block = ready;
                Ok(BlockEnd::More)
            }
        }
    }

    async fn disconnect(&mut self) {
        self.process.lock().0.world.disconnect(self.session.id);
        self.session = Session::new(0);
    }
}
