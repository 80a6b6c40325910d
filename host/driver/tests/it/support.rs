//! A scripted source and a model target.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mz_sink_core::batch::{BatchRows, Failure, SinkError};
use mz_sink_core::catalog::Table;
use mz_sink_core::chunk::Value;
use mz_sink_core::decode::Fields;
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::retry::RetryPolicy;
use mz_sink_core::server_error::{ErrorKind, ServerError};
use mz_sink_core::session::{Outcome, SessionConfig, ViewConfig};
use mz_sink_core::types::{Envelope, Op, View};
use mz_sink_driver::{
    BlockEnd, DeadLetters, LogDeadLetters, Options, Progress, RowBlock, Sink, Source, SpillFiles,
    SpillStore, run,
};
use tokio::sync::{Notify, watch};

pub type TextRow = Vec<Option<String>>;

/// One step of the change stream.
#[derive(Clone)]
pub enum Step {
    Rows(Vec<TextRow>),
    /// The FETCH in progress ends.
    EndOfFetch,
    /// The connection closes.
    Lost,
    /// The stream waits until the test signals the `Notify`.
    When(Arc<Notify>),
    /// The stream stays open, but sends nothing more.
    Quiet,
}

pub fn progress(time: u64) -> TextRow {
    vec![Some(time.to_string()), Some("t".into()), None, None, None]
}

pub fn upsert(time: u64, id: u64, text: &str) -> TextRow {
    let text = Some(text.to_string());
    vec![
        Some(time.to_string()),
        Some("f".into()),
        Some("upsert".into()),
        Some(id.to_string()),
        text,
    ]
}

pub fn key_violation(time: u64, id: u64) -> TextRow {
    let mut row = delete(time, id);
    row[2] = Some("key_violation".into());
    row
}

pub fn delete(time: u64, id: u64) -> TextRow {
    vec![
        Some(time.to_string()),
        Some("f".into()),
        Some("delete".into()),
        Some(id.to_string()),
        None,
    ]
}

/// A fake Materialize that serves catalog lookups for `db.s.t (id uint8, v text)`, and plays one
/// script per connection.
struct Script {
    connections: VecDeque<VecDeque<Step>>,
    now: VecDeque<Step>,
    statements: Arc<Mutex<Vec<String>>>,
}

#[derive(Default)]
pub struct Block(pub Vec<TextRow>);

pub struct BlockRow<'a>(&'a TextRow);

impl Fields for BlockRow<'_> {
    fn len(&self) -> usize {
        self.0.len()
    }
    fn get(&self, index: usize) -> Option<&[u8]> {
        self.0[index].as_deref().map(str::as_bytes)
    }
}

impl RowBlock for Block {
    type Row<'a> = BlockRow<'a>;

    fn names(&self) -> &[String] {
        static NAMES: std::sync::LazyLock<Vec<String>> = std::sync::LazyLock::new(|| {
            ["mz_timestamp", "mz_progressed", "mz_state", "id", "v"]
                .map(Into::into)
                .into()
        });
        &NAMES
    }

    fn rows(&self) -> impl Iterator<Item = BlockRow<'_>> {
        self.0.iter().map(BlockRow)
    }
}

fn lost() -> ServerError {
    ServerError {
        kind: ErrorKind::Connection,
        code: None,
        message: "the connection is closed".into(),
        detail: None,
        remedy: Vec::new(),
    }
}

/// Answers a query about `db.s.t`.
pub fn catalog(sql: &str) -> Table {
    let row = |values: &[&str]| values.iter().map(|v| Some((*v).to_string())).collect();
    let rows: Vec<TextRow> = if sql.contains("fully_qualified_names") {
        vec![row(&["u1", "table", "db", "s", "t"])]
    } else if sql.contains("mz_columns") {
        vec![
            row(&["id", "f", "uint8", "-1"]),
            row(&["v", "t", "text", "-1"]),
        ]
    } else if sql.contains("mz_storage_shards") {
        vec![row(&["s1"])]
    } else if sql.contains("retention") {
        vec![row(&["FOR", "3600000"])]
    } else if sql.contains("mz_indexes") {
        vec![vec![None, Some("quickstart".into())]]
    } else if sql == "SHOW cluster" {
        vec![row(&["quickstart"])]
    } else {
        Vec::new()
    };
    Table { rows }
}

impl Source for Script {
    type Block = Block;

    async fn connect(&mut self) -> Result<(), ServerError> {
        self.now = self.connections.pop_front().ok_or_else(lost)?;
        Ok(())
    }

    async fn run(&mut self, sql: &str) -> Result<Table, ServerError> {
        self.statements.lock().unwrap().push(sql.into());
        Ok(catalog(sql))
    }

    async fn fetch(&mut self, sql: &str) -> Result<(), ServerError> {
        self.statements.lock().unwrap().push(sql.into());
        Ok(())
    }

    async fn next_block(
        &mut self,
        block: &mut Block,
        _silence: Duration,
    ) -> Result<BlockEnd, ServerError> {
        if let Some(Step::When(said)) = self.now.front() {
            said.notified().await;
            self.now.pop_front();
        }
        match self.now.pop_front() {
            Some(Step::Rows(rows)) => {
                block.0 = rows;
                Ok(BlockEnd::More)
            }
            Some(Step::EndOfFetch) => Ok(BlockEnd::Complete),
            Some(Step::Lost) => Err(lost()),
            Some(Step::Quiet | Step::When(_)) | None => std::future::pending().await,
        }
    }

    async fn disconnect(&mut self) {}
}

/// What the model target holds, shared with the test.
#[derive(Default)]
pub struct TargetState {
    pub rows: BTreeMap<u64, String>,
    pub checkpoint: Option<String>,
    pub writes: usize,
    pub largest_pull: usize,
}

/// A transactional target that injects the next planned fault into each write with rows.
struct Target {
    held: Arc<Mutex<TargetState>>,
    faults: VecDeque<Fault>,
}

/// A fault that the model target injects into one write.
#[derive(Clone, Copy, PartialEq)]
pub enum Fault {
    None,
    /// The write fails with a retryable error, and changes nothing.
    Retryable,
    /// The write commits, but its response is lost.
    ResponseLost,
    /// The sink traps, and changes nothing.
    Trap,
    Permanent,
}

pub fn failure(code: &str) -> Failure {
    Failure {
        code: code.into(),
        message: "as planned".into(),
        retry_after_ms: None,
    }
}

impl Sink for Target {
    async fn open(&mut self, _: &[View]) -> Result<Option<String>, SinkError> {
        Ok(self.held.lock().unwrap().checkpoint.clone())
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        Ok(self.held.lock().unwrap().checkpoint.clone())
    }

    async fn write(
        &mut self,
        mut rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> Result<(), SinkError> {
        // Make the write take time, so that the run loop keeps reading meanwhile.
        tokio::time::sleep(Duration::from_millis(10)).await;
        let fault = match rows.info().rows {
            0 => Fault::None,
            _ => self.faults.pop_front().unwrap_or(Fault::None),
        };
        match fault {
            Fault::Retryable => return Err(SinkError::Retryable(failure("retry"))),
            Fault::Trap => return Err(SinkError::Trapped(failure("trap"))),
            Fault::Permanent => return Err(SinkError::Permanent(failure("never"))),
            Fault::None | Fault::ResponseLost => {}
        }
        // Pull all rows before locking the target, because a pull can block while a test reads the
        // target.
        let chunks: Vec<_> = std::iter::from_fn(|| rows.next(64 << 10).unwrap()).collect();
        let mut held = self.held.lock().unwrap();
        if held.checkpoint != expected {
            return Err(SinkError::Conflict(held.checkpoint.clone()));
        }
        if !rows.info().snapshot_of.is_empty() {
            held.rows.clear();
        }
        for (_, chunk) in chunks {
            held.largest_pull = held.largest_pull.max(chunk.byte_len());
            for row in 0..chunk.rows() {
                let Value::Uint(id) = chunk.columns[0].get(row) else {
                    panic!("an id that is not one");
                };
                match (chunk.op(row), chunk.columns[1].get(row)) {
                    (Op::Put, Value::Text(text)) => {
                        held.rows
                            .insert(id, String::from_utf8(text.to_vec()).unwrap());
                    }
                    (Op::Delete, _) => {
                        held.rows.remove(&id);
                    }
                    _ => panic!("a value that is not one"),
                }
            }
        }
        held.checkpoint = Some(next);
        held.writes += 1;
        match fault {
            Fault::ResponseLost => Err(SinkError::Unknown(failure("lost"))),
            _ => Ok(()),
        }
    }

    async fn close(&mut self) {}
}

pub struct World {
    pub held: Arc<Mutex<TargetState>>,
    pub statements: Arc<Mutex<Vec<String>>>,
    pub progress: Arc<Progress>,
    pub spill: Arc<dyn SpillStore>,
    pub dead_letters: Arc<dyn DeadLetters>,
}

impl World {
    pub fn new() -> Self {
        Self {
            held: Arc::default(),
            statements: Arc::default(),
            progress: Arc::default(),
            spill: Arc::new(SpillFiles::open(std::env::temp_dir()).unwrap()),
            dead_letters: Arc::new(LogDeadLetters {
                sink_id: "test".into(),
                log_key: false,
            }),
        }
    }

    /// Runs a worker until it ends, and requests a graceful shutdown after one minute.
    pub async fn run(
        &self,
        connections: Vec<Vec<Step>>,
        faults: &[Fault],
        memory: usize,
    ) -> Outcome {
        let (request_shutdown, shutdown) = watch::channel(false);
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_secs(60)).await;
            request_shutdown.send(true)
        });
        self.start(connections, faults, memory, shutdown).await
    }

    /// Returns a future that runs a worker until it ends or `shutdown` becomes true.
    pub fn start(
        &self,
        connections: Vec<Vec<Step>>,
        faults: &[Fault],
        memory: usize,
        shutdown: watch::Receiver<bool>,
    ) -> impl Future<Output = Outcome> + Send + 'static {
        let source = Script {
            connections: connections.into_iter().map(Into::into).collect(),
            now: VecDeque::new(),
            statements: self.statements.clone(),
        };
        let beside = Script {
            connections: VecDeque::new(),
            now: VecDeque::new(),
            statements: Arc::default(),
        };
        let target = Target {
            held: self.held.clone(),
            faults: faults.iter().copied().collect(),
        };
        let options = Options {
            session: SessionConfig {
                netted: true,
                memory_bytes: memory,
                spill_bytes: 1 << 30,
                retry: RetryPolicy {
                    attempts: 3,
                    ..RetryPolicy::default()
                },
                ..SessionConfig::new(
                    "test".into(),
                    "sha256:00".into(),
                    vec![ViewConfig {
                        object: "db.s.t".into(),
                        name: None,
                        key: vec!["id".into()],
                    }],
                    Envelope::Upsert,
                )
            },
            seed: 7,
            spill: self.spill.clone(),
            dead_letters: self.dead_letters.clone(),
            progress: self.progress.clone(),
            tell: Box::new(|_| {}),
            shutdown,
            sink_threads: None,
        };
        let mut spec = SinkSpec::of(&options.session);
        if spec.mode == DeliveryMode::Convergent && target.hooks().uses_store {
            spec.mode = DeliveryMode::Leased {
                shares_target: false,
            };
        }
        run([source, beside], target, options, spec, Default::default())
    }

    pub fn rows(&self) -> Vec<(u64, String)> {
        self.held.lock().unwrap().rows.clone().into_iter().collect()
    }

    pub fn frontier(&self) -> String {
        let text = self.held.lock().unwrap().checkpoint.clone().unwrap();
        let checkpoint: serde_json::Value = serde_json::from_str(&text).unwrap();
        checkpoint["frontier"].as_str().unwrap().to_string()
    }

    /// Whether the committed frontier is exactly `frontier`.
    pub fn has_frontier(&self, frontier: &str) -> bool {
        let text = self.held.lock().unwrap().checkpoint.clone();
        text.is_some_and(|text| text.contains(&format!("\"frontier\":\"{frontier}\"")))
    }

    pub fn subscribes(&self) -> Vec<String> {
        let statements = self.statements.lock().unwrap();
        statements
            .iter()
            .filter(|s| s.contains("SUBSCRIBE"))
            .cloned()
            .collect()
    }
}

pub fn pairs(expected: &[(u64, &str)]) -> Vec<(u64, String)> {
    expected
        .iter()
        .map(|(id, text)| (*id, (*text).to_string()))
        .collect()
}

pub fn snapshot() -> Step {
    Step::Rows(vec![
        progress(100),
        upsert(100, 1, "one"),
        upsert(100, 2, "two"),
        progress(101),
    ])
}

pub fn changes() -> Step {
    Step::Rows(vec![upsert(150, 3, "three"), delete(160, 1), progress(200)])
}
