//! A sink with a database of its own.

use mz_sink_core::types as core;
use mz_sink_guest::{Context, Diagnose, Error, Info, Level, ReadBack, Sink};
use postgres_server::Database;
use postgres_sink::TableSink;
use serde_json::{Value, json};
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::rows::{self, Row, TestBatch};
use crate::server::{Finding, RUNTIME, Server};

pub type Outcome<T = ()> = Result<T, Error>;

/// The sink as the component has it.
pub type Opened = TableSink<Server>;

/// One sink and its database.
pub struct World {
    pub database: Database<'static>,
    pub admin: Client,
    pub server: Server,
    pub views: Vec<core::View>,
    pub config: Value,
    pub sink_id: &'static str,
    pub sink: Option<Opened>,
    /// The frontier of the last commit, or the time before the first one.
    pub frontier: u64,
    pub checkpoint: Option<String>,
    /// Rows that the last write rejected: position, category and message.
    pub rejected: Vec<(u64, String, String)>,
    /// Most rows of a chunk.
    pub in_chunk: usize,
}

impl World {
    /// A world where these statements were run, with a sink that is not open yet.
    pub fn new(views: Vec<core::View>, config: Value, before: &str) -> Self {
        let (database, admin) = RUNTIME.block_on(async {
            let database = postgres_server::database().await.unwrap();
            let admin = database.connect().await.unwrap();
            admin.batch_execute(before).await.unwrap();
            (database, admin)
        });
        World {
            server: Server::new(database.url()),
            database,
            admin,
            views,
            config,
            sink_id: "test",
            sink: None,
            frontier: 100,
            checkpoint: None,
            rejected: Vec::new(),
            in_chunk: 1000,
        }
    }

    /// A world with an open sink.
    pub fn open(views: Vec<core::View>, config: Value, before: &str) -> Self {
        let mut world = Self::new(views, config, before);
        world.start().unwrap();
        world
    }

    /// Opens the sink, as after a restart.
    pub fn start(&mut self) -> Outcome {
        let config = serde_json::from_value(self.config.clone()).unwrap();
        let (sink, stored) = Opened::open(
            self.server.clone(),
            Context {
                sink_id: self.sink_id.into(),
                config,
                views: self.views.iter().map(rows::for_sink).collect(),
            },
        )?;
        self.checkpoint = stored;
        self.sink = Some(sink);
        Ok(())
    }

    /// Calls the sink as `check` does, and returns its first error and all its findings.
    pub fn check(&self) -> (Outcome, Vec<Finding>) {
        let context = Context {
            sink_id: self.sink_id.into(),
            config: serde_json::from_value(self.config.clone()).unwrap(),
            views: self.views.iter().map(rows::for_sink).collect(),
        };
        self.server.findings.lock().unwrap().clear();
        let opened = TableSink::open(self.server.clone(), context);
        let outcome = opened.and_then(|(mut sink, _)| sink.diagnose().map(drop));
        (
            outcome,
            std::mem::take(&mut self.server.findings.lock().unwrap()),
        )
    }

    /// The warnings of `check`, or its first error.
    pub fn warnings(&self) -> Outcome<Vec<String>> {
        let (outcome, findings) = self.check();
        let warnings = findings
            .into_iter()
            .filter(|finding| finding.level == Level::Warn);
        outcome.map(|()| warnings.map(|finding| finding.text).collect())
    }

    /// Writes changes, each such as `0 + 7|Ada`: view, insert or delete, values.
    pub fn write(&mut self, changes: &[&str]) -> Outcome {
        self.commit(&self.rows(changes), false)
    }

    /// Replaces the rows of all views.
    pub fn snapshot(&mut self, rows: &[&str]) -> Outcome {
        self.commit(&self.rows(rows), true)
    }

    pub fn commit(&mut self, rows: &[Row], is_snapshot: bool) -> Outcome {
        let snapshot_of = 0..if is_snapshot {
            self.views.len() as u32
        } else {
            0
        };
        self.commit_with(rows, snapshot_of.collect(), 10)
    }

    /// Commits a batch that advances the frontier by `step`. A repair does not advance it.
    pub fn commit_with(&mut self, rows: &[Row], snapshot_of: Vec<u32>, step: u64) -> Outcome {
        let info = Info {
            lower: self.frontier,
            upper: self.frontier + step,
            committed: self.checkpoint.as_ref().map(|_| self.frontier),
            generation: 1,
            epoch: 1,
            rows: rows.len() as u64,
            bytes: 0,
            snapshot_of,
        };
        let mut next = format!("checkpoint {}", info.upper);
        if step == 0 {
            next = format!("{} repaired", self.checkpoint.as_ref().unwrap_or(&next));
        }
        let mut batch = TestBatch::new(&self.views, info, rows, self.in_chunk);
        let sink = self.sink.as_mut().unwrap();
        let outcome = sink.write(&mut batch, self.checkpoint.as_deref(), &next);
        self.rejected = batch.rejected;
        outcome?;
        self.frontier += step;
        self.checkpoint = Some(next);
        Ok(())
    }

    /// Prepares a repair of these rows, as if the checkpoint `read` were still stored.
    pub fn prepare(&mut self, changes: &[&str], read: &str) -> Outcome {
        let info = Info {
            lower: self.frontier,
            upper: self.frontier,
            committed: Some(self.frontier),
            rows: changes.len() as u64,
            ..Info::default()
        };
        let mut batch = TestBatch::new(&self.views, info, &self.rows(changes), self.in_chunk);
        self.sink
            .as_mut()
            .unwrap()
            .write(&mut batch, Some(read), read)
    }

    pub fn rows(&self, changes: &[impl AsRef<str>]) -> Vec<Row> {
        let row = |change: &str| {
            let mut parts = change.splitn(3, ' ');
            let view = parts.next().unwrap();
            let op = parts.next().unwrap();
            let (op, time) = op.split_once('@').unwrap_or((op, "0"));
            let value = |text: &str| (text != "NULL").then(|| text.to_owned());
            Row {
                view: view.parse().unwrap(),
                time: self.frontier + time.parse::<u64>().unwrap(),
                diff: match op {
                    "+" => 1,
                    "-" => -1,
                    count => count.parse().unwrap(),
                },
                values: parts
                    .next()
                    .unwrap_or_default()
                    .split('|')
                    .map(value)
                    .collect(),
            }
        };
        changes.iter().map(AsRef::as_ref).map(row).collect()
    }

    /// The result of a query, with `|` between the values.
    pub fn query(&self, sql: &str) -> Vec<String> {
        let messages = RUNTIME.block_on(self.admin.simple_query(sql)).unwrap();
        let rows = messages.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(row),
            _ => None,
        });
        let value = |row: &tokio_postgres::SimpleQueryRow, at| row.get(at).unwrap_or("NULL").into();
        let line = |row| {
            let values: Vec<String> = (0..tokio_postgres::SimpleQueryRow::len(row))
                .map(|at| value(row, at))
                .collect();
            values.join("|")
        };
        rows.map(line).collect()
    }

    pub fn run(&self, sql: &str) {
        RUNTIME.block_on(self.admin.batch_execute(sql)).unwrap();
    }

    /// All rows of a view, read back in pages of this size.
    pub fn read_back(&mut self, view: usize, page: u32) -> Vec<Value> {
        let sink = self.sink.as_mut().unwrap();
        let mut rows = Vec::new();
        let mut after = None;
        loop {
            let found = sink.rows(view, after.as_deref(), page).unwrap();
            let json = found.rows.replacen(r#""mz:rejected":"absent","#, "", 1);
            let json = json.replacen(r#""mz:referenced":true,"#, "", 1);
            let json = json.replacen(r#""mz:influences":{"partitions":true},"#, "", 1);
            let found_rows: Vec<Value> = serde_json::from_str(&json).unwrap();
            assert!(found_rows.len() <= page as usize);
            rows.extend(found_rows);
            after = found.next;
            if after.is_none() {
                return rows;
            }
        }
    }

    /// The categories of the rows that the last write rejected, by position.
    pub fn rejections(&self) -> Vec<(u64, &str)> {
        let mut rows: Vec<_> = self
            .rejected
            .iter()
            .map(|(row, why, _)| (*row, why.as_str()))
            .collect();
        rows.sort_unstable();
        rows
    }
}

/// The settings of most tests: the defaults.
pub fn defaults() -> Value {
    json!({})
}

/// The code and the text of a permanent error.
pub fn permanent(outcome: Outcome) -> (String, String) {
    match outcome {
        Err(Error::Permanent(failure)) => (failure.code.clone(), failure.text()),
        other => panic!("no permanent error: {other:?}"),
    }
}
