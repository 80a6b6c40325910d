//! Scripted tests of the session. Each test feeds in events, and compares the resulting commands as
//! short strings.

mod budget;
mod claim;
mod command;
mod defer;
mod disk;
mod end;
mod large;
mod maintain;
mod model;
mod objects;
mod once;
mod stock;
mod stream;
mod volatile;
mod write;

use std::collections::VecDeque;
use std::time::Duration;

use super::context::PriorRun;
use super::*;
use crate::batch::Failure;
use crate::catalog::{IdentityPolicy, Table};
use crate::checkpoint::Checkpoint;
use crate::retry::RetryPolicy;
use crate::server_error::{ErrorKind, ServerError};
use crate::types::{Envelope, Guarantee};

/// A row of the upsert stream of `t (id integer, name text)`.
#[derive(Clone, Debug)]
struct Row([Option<String>; 5]);

impl Fields for Row {
    fn len(&self) -> usize {
        self.0.len()
    }
    fn get(&self, index: usize) -> Option<&[u8]> {
        self.0[index].as_ref().map(String::as_bytes)
    }
}

fn progress(time: u64) -> Row {
    let time = Some(time.to_string());
    Row([time, Some("t".into()), None, None, None])
}

fn change(time: u64, state: &str, id: i64, name: Option<&str>) -> Row {
    Row([
        Some(time.to_string()),
        Some("f".into()),
        Some(state.into()),
        Some(id.to_string()),
        name.map(Into::into),
    ])
}

fn put(time: u64, id: i64) -> Row {
    change(time, "upsert", id, Some("x"))
}

fn config() -> SessionConfig {
    SessionConfig {
        sink_id: "orders".into(),
        component_digest: "d1".into(),
        views: vec![ViewConfig {
            object: "t".into(),
            name: None,
            key: vec!["id".into()],
        }],
        envelope: Envelope::Upsert,
        guarantee: Guarantee::Convergent,
        netted: false,
        cluster: None,
        up_to: None,
        identity: IdentityPolicy::default(),
        on_key_violation: OnKeyViolation::Reject,
        on_failure: OnFailure::Stall,
        allow_short_retention: false,
        commit_interval: Duration::ZERO,
        idle_commit_interval: Duration::from_secs(10),
        max_commit_bytes: 64 << 20,
        memory_bytes: 64 << 20,
        spill_bytes: 1 << 30,
        maintenance_interval: None,
        retry: RetryPolicy::default(),
        stop_within: Duration::from_secs(20),
        take_over_after: None,
    }
}

fn from(connection: usize, event: SourceEvent) -> Event {
    Event::Source { connection, event }
}

fn connected(result: Result<(), ServerError>) -> Event {
    from(0, SourceEvent::Connected(result))
}

fn ran(result: Result<Table, ServerError>) -> Event {
    from(0, SourceEvent::Ran(result))
}

fn fetched(result: Result<(), ServerError>) -> Event {
    from(0, SourceEvent::Fetched(result))
}

fn failure(code: &str) -> Failure {
    Failure {
        code: code.into(),
        message: "told by the sink".into(),
        retry_after_ms: None,
    }
}

fn throttled(ms: u32) -> Failure {
    Failure {
        retry_after_ms: Some(ms),
        ..failure("rate-limited")
    }
}

fn server_error(code: &str, message: &str) -> ServerError {
    ServerError {
        kind: ErrorKind::Server,
        code: Some(code.into()),
        message: message.into(),
        detail: None,
        remedy: Vec::new(),
    }
}

fn broken() -> ServerError {
    ServerError {
        kind: ErrorKind::Connection,
        code: None,
        message: "connection closed".into(),
        detail: None,
        remedy: Vec::new(),
    }
}

/// Builds a checkpoint that an earlier worker of the test sink could have stored.
fn checkpoint(epoch: u64, frontier: Option<u64>) -> Checkpoint {
    Checkpoint {
        format: 1,
        sink_id: "orders".into(),
        epoch,
        nonce: "former-1".into(),
        generation: 1,
        frontier,
        component: "d1".into(),
        views: vec![crate::checkpoint::ViewIdentity {
            needs_snapshot: false,
            name: "t".into(),
            object: "materialize.public.t".into(),
            id: "u7".into(),
            shard: Some("s7".into()),
            envelope: Envelope::Upsert,
            key: vec!["id".into()],
            columns: vec![
                ("id".into(), "integer".into()),
                ("name".into(), "text".into()),
            ],
            joined: 0,
        }],
    }
}

fn text(checkpoint: &Checkpoint) -> Option<String> {
    Some(checkpoint.encode().unwrap())
}

/// The catalog contents that the mock server reports.
#[derive(Clone, Debug)]
struct Catalog {
    id: &'static str,
    shard: &'static str,
    retention: &'static str,
    index: Option<&'static str>,
    exists: bool,
    environment: Option<&'static str>,
    /// The object's unique keys, in the format of EXPLAIN.
    keys: &'static str,
    is_scheduled: bool,
    /// The object's read and write frontiers, if the server reports them.
    frontiers: Option<[&'static str; 2]>,
    /// The server's response to `mz_now()`, which is the timestamp for snapshots.
    time: Result<&'static str, ServerError>,
}

/// Drives a session, and mocks Materialize's responses to every statement before the first FETCH.
struct Script {
    session: Session,
    now: Duration,
    catalog: Catalog,
    /// The most recent write that the session has issued.
    write: Option<Write>,
    /// The statement on the view's connection that awaits a response.
    sql: Option<String>,
    /// The commands on the side connection that await a response.
    side: VecDeque<SourceCommand>,
    /// Whether dead-letter writes stay pending until the test sends `Event::DeadLettered`.
    is_disk_slow: bool,
}

/// The settings of a scripted session that its [`SessionConfig`] lacks.
#[derive(Default)]
struct Setup {
    retry_attempts: u32,
    key_check: KeyCheck,
    memory_budget: Option<crate::budget::MemoryBudget>,
    schema: crate::evolution::SchemaPolicy,
    on_view_error: OnViewError,
    hold_limit: Option<Duration>,
    /// Whether lost history leads to a snapshot.
    takes_snapshots: bool,
    is_target_volatile: bool,
    has_connected: bool,
}

impl Setup {
    fn spec(self, config: &SessionConfig) -> SinkSpec {
        let on_history_loss = if self.takes_snapshots {
            OnHistoryLoss::Resnapshot
        } else {
            OnHistoryLoss::Stop
        };
        SinkSpec {
            on_history_loss: Some(on_history_loss),
            retry_attempts: self.retry_attempts,
            key_check: self.key_check,
            memory_budget: self.memory_budget,
            schema: self.schema,
            on_view_error: self.on_view_error,
            hold_limit: self.hold_limit,
            is_volatile: self.is_target_volatile,
            ..SinkSpec::of(config)
        }
    }
}

impl Script {
    fn new(config: SessionConfig) -> Self {
        Self::with_setup(config, Setup::default())
    }

    fn with_setup(config: SessionConfig, setup: Setup) -> Self {
        let context = RunContext {
            prior: setup.has_connected.then_some(PriorRun::Connected),
            ..RunContext::default()
        };
        let mut session = Session::with_spec(setup.spec(&config), config, context, 7);
        session.start(Duration::ZERO);
        Self {
            session,
            now: Duration::ZERO,
            catalog: Catalog {
                id: "u7",
                shard: "s7",
                retention: "3600000",
                index: None,
                exists: true,
                environment: None,
                keys: "([0])",
                is_scheduled: false,
                frontiers: None,
                time: Ok("100"),
            },
            write: None,
            sql: None,
            side: VecDeque::new(),
            is_disk_slow: false,
        }
    }

    /// Returns a script whose session is opening the sink to read the stored checkpoint.
    fn opening(config: SessionConfig) -> Self {
        let mut script = Self::new(config);
        assert_eq!(script.source(), ["open"]);
        script
    }

    /// Returns a script whose session has claimed an empty target and is fetching the snapshot.
    fn snapshot(config: SessionConfig) -> Self {
        let mut script = Self::opening(config);
        script.on(Event::SinkOpened(Ok(None)));
        script.on(Event::Written(Ok(())));
        assert_eq!(script.source(), ["declare snapshot", "fetch"]);
        script
    }

    /// Returns a script whose session has claimed a target that is committed up to `frontier`, and
    /// is fetching from there.
    fn resumed(config: SessionConfig, frontier: u64) -> Self {
        let mut script = Self::opening(config);
        let stored = text(&checkpoint(1, Some(frontier)));
        script.on(Event::SinkOpened(Ok(stored)));
        script.on(Event::Written(Ok(())));
        let declare = format!("declare AS OF {}", frontier - 1);
        assert_eq!(script.source(), [declare.as_str(), "fetch"]);
        script.rows(&[progress(frontier - 1)]);
        script
    }

    fn on(&mut self, event: Event) -> Vec<String> {
        self.session.handle(self.now, event);
        self.drain()
    }

    fn rows(&mut self, rows: &[Row]) -> Vec<String> {
        let names = ["mz_timestamp", "mz_progressed", "mz_state", "id", "name"];
        let names = names.map(String::from);
        self.session
            .handle_rows(self.now, 0, &names, rows.iter().cloned());
        self.drain()
    }

    /// Advances the clock to the next timeout, skipping timeouts that only poll the catalog.
    /// Returns the resulting commands.
    fn later(&mut self) -> Vec<String> {
        loop {
            self.now = self.session.poll_timeout().expect("nothing is due");
            self.session.handle(self.now, Event::Timeout);
            let commands = self.commands();
            let only_polls = !self.side.is_empty() && commands.is_empty();
            self.respond_on_side();
            if !only_polls {
                return commands;
            }
        }
    }

    fn drain(&mut self) -> Vec<String> {
        let mut commands = self.commands();
        while !self.side.is_empty() {
            self.respond_on_side();
            commands.extend(self.commands());
        }
        commands
    }

    fn commands(&mut self) -> Vec<String> {
        let mut commands = Vec::new();
        while let Some(command) = self.session.poll_command() {
            let is_kept = matches!(command, Command::DeadLetter(_)) && !self.is_disk_slow;
            commands.push(self.describe(command));
            if is_kept {
                self.session.handle(self.now, Event::DeadLettered(Ok(())));
            }
        }
        commands.retain(|text| !text.is_empty());
        commands
    }

    /// Responds to the next command on the side connection. The responses include the object's name
    /// and the current time, but no frontiers.
    fn respond_on_side(&mut self) {
        let event = match self.side.pop_front() {
            Some(SourceCommand::Connect) => SourceEvent::Connected(Ok(())),
            Some(SourceCommand::Run { sql }) if sql.contains("WHERE id IN ('u7')") => {
                let catalog = &self.catalog;
                let is_known = catalog.exists && catalog.id == "u7" && sql.contains("_names");
                let name = ["u7", "materialize", "public", "t"].map(|v| Some(v.to_owned()));
                SourceEvent::Ran(Ok(Table {
                    rows: is_known.then(|| name.to_vec()).into_iter().collect(),
                }))
            }
            Some(SourceCommand::Run { sql }) if sql.contains("mz_now()") => {
                SourceEvent::Ran(self.catalog.time.clone().map(|time| Table {
                    rows: vec![vec![Some(time.into())]],
                }))
            }
            Some(SourceCommand::Run { .. }) => SourceEvent::Ran(Ok(Table::default())),
            _ => return,
        };
        self.session.handle(self.now, from(1, event));
    }

    /// Records a command and returns a short description of it. The description is empty for
    /// commands that the tests ignore.
    fn describe(&mut self, command: Command) -> String {
        match command {
            Command::Source {
                connection: 1,
                command,
            } => {
                self.side.push_back(command);
                String::new()
            }
            Command::Source { command, .. } => match command {
                SourceCommand::Connect => "connect".into(),
                SourceCommand::Run { sql } => {
                    let description = match sql.split_once(" AS OF ") {
                        Some((_, as_of)) => format!("declare AS OF {as_of}"),
                        None if sql.starts_with("DECLARE") => "declare snapshot".into(),
                        None => String::new(),
                    };
                    self.sql = Some(sql);
                    description
                }
                SourceCommand::Fetch { sql, .. } if sql.contains("timeout") => "fetch".into(),
                SourceCommand::Fetch { .. } => "fetch to the end".into(),
                SourceCommand::Disconnect => "disconnect".into(),
            },
            Command::HoldHistory(targets) => format!("hold {}", targets.len()),
            Command::Catalog { .. } => "catalog".into(),
            command @ (Command::Reserve(..) | Command::Release(_)) => budget::describe(&command),
            Command::WatchNames(_) => "watch names".into(),
            Command::WriteWithLedger(write, plan) => {
                self.describe(Command::Write(write)) + &format!(", ledger {:?}", plan.mode)
            }
            Command::OpenSink { .. } => "open".into(),
            Command::Write(write) => {
                let info = &write.info;
                let mut description = if info.lower == info.upper {
                    match self.session.writer.has_claimed() {
                        false => format!("claim {}", info.epoch),
                        true => format!("raise generation to {}", info.generation),
                    }
                } else {
                    format!("write {}..{}", info.lower, info.upper)
                };
                if info.rows > 0 {
                    description += &format!(" with {} rows", info.rows);
                }
                if !info.snapshot_of.is_empty() {
                    description += " as snapshot";
                }
                self.write = Some(*write);
                description
            }
            Command::Rows(Ok(segments)) => format!(
                "{} rows",
                segments.iter().map(|(_, s)| s.rows).sum::<usize>()
            ),
            Command::Rows(Err(_)) => "rows lost".into(),
            Command::ClearViolations(_) => "clear violations".into(),
            Command::ReadCheckpoint => "read back".into(),
            Command::Maintain { committed } => format!("maintain {committed}"),
            Command::Spill { .. } => "spill".into(),
            Command::Forget { ids } => format!("forget {}", ids.len()),
            Command::DeadLetter(dead) => {
                let rows: usize = dead.segments.iter().map(|s| s.rows).sum();
                let at = dead.segments[0].min;
                format!("dead letter {}: {rows} rows from {at}", dead.category)
            }
            Command::Tell(notice) => match notice {
                Notice::MaintenanceFailed { .. } => "maintenance failed".into(),
                Notice::Retrying { error, .. } => format!("retry after {}", error.code()),
                Notice::ObjectChanged { change, .. } => match change {
                    Change::Replaced { from, to } => format!("replaced {from} by {to}"),
                    Change::Refollowed { from, to } => format!("refollowed {from} to {to}"),
                    Change::SnapshotAsked => "snapshot asked".into(),
                    Change::Added
                    | Change::AddedWithoutSnapshot { .. }
                    | Change::Removed
                    | Change::Respelled
                    | Change::OtherViewReturned
                    | Change::Followed { .. }
                    | Change::Swapped { .. } => {
                        format!("{change:?}")
                    }
                    Change::NewColumns { names } => format!("new columns {}", names.join(", ")),
                },
                Notice::HistoryLost { recovery, .. } => format!("history lost: {recovery:?}"),
                Notice::Skipped { rows, upper, .. } => format!("skipped {rows} rows to {upper}"),
                Notice::Margin { .. } | Notice::MarginUnknown { .. } => String::new(),
                Notice::ComponentChanged { from, to } => format!("component {from} now {to}"),
                Notice::KeyInferred { key, .. } => format!("inferred {}", key.join(", ")),
                Notice::KeyNotProved { .. } => "key not proved".into(),
                Notice::OtherKeyProved { proved, .. } => format!("proved {}", proved.join(", ")),
                Notice::HoldingHistory { .. } => String::new(),
                Notice::AwaitingRefresh { frontier } => format!("awaiting {frontier}"),
                Notice::ViewFailed { .. } => "view failed".into(),
                Notice::NotAwaited => "not awaited".into(),
                Notice::ClaimLost { epoch } => format!("claim lost to {epoch}"),
                Notice::StandingBy { epoch, .. } => format!("standing by for {epoch}"),
                Notice::TargetLostData => "target lost data".into(),
                Notice::TakenByCommand { epoch } => format!("taken by command {epoch}"),
                Notice::Committed { frontier, .. } => format!("committed {frontier}"),
                Notice::Resolved { .. } | Notice::Claimed { .. } | Notice::Subscribing { .. } => {
                    String::new()
                }
                other => format!("{other:?}"),
            },
            Command::Stop(Outcome::Finished) => "stop: finished".into(),
            Command::Stop(Outcome::ShutDown) => "stop: shut down".into(),
            Command::SumLedger(_) => "sum ledger".into(),
            Command::Stop(Outcome::Failed(error)) => format!("stop: {}", error.code()),
        }
    }

    /// Responds to the session's statements until none is pending, and returns the descriptions of
    /// the resulting commands.
    fn source(&mut self) -> Vec<String> {
        let mut commands = self.drain();
        if commands.last().is_some_and(|last| last == "connect") {
            commands = self.on(connected(Ok(())));
        }
        while let Some(sql) = self.sql.take() {
            let table = self.response_to(&sql);
            commands.extend(self.on(ran(Ok(table))));
        }
        commands
    }

    fn response_to(&self, sql: &str) -> Table {
        let row = |values: &[&str]| values.iter().map(|v| Some((*v).to_string())).collect();
        let catalog = &self.catalog;
        let rows = if sql.contains("mz_object_fully_qualified_names") && catalog.exists {
            vec![row(&[catalog.id, "table", "materialize", "public", "t"])]
        } else if sql.contains("mz_columns") {
            vec![
                row(&["id", "f", "integer", "-1"]),
                row(&["name", "t", "text", "-1"]),
            ]
        } else if sql.contains("mz_storage_shards") && !catalog.shard.is_empty() {
            vec![row(&[catalog.shard])]
        } else if sql.contains("mz_history_retention_strategies") {
            vec![row(&["FOR", catalog.retention])]
        } else if sql.contains("mz_indexes") {
            let index = catalog.index.map(Into::into);
            let id = Some(catalog.id.into());
            let environment = catalog.environment.map(Into::into);
            vec![vec![index, Some("quickstart".into()), id, environment]]
        } else if sql == crate::statements::ENVIRONMENT {
            vec![vec![catalog.environment.map(Into::into)]]
        } else if let (true, Some([read, write])) =
            (sql.contains("mz_frontiers"), catalog.frontiers)
        {
            vec![row(&[catalog.id, catalog.id, read, write])]
        } else if sql.starts_with("EXPLAIN") {
            let keys = catalog.keys;
            vec![row(&[&format!(
                "Explained Query:\n  ReadStorage t // {{ arity: 2, keys: \"{keys}\" }}\n"
            )])]
        } else if sql.contains("refresh_strategies") && catalog.is_scheduled {
            vec![row(&["every", "24:00:00", catalog.id])]
        } else if sql == "SHOW cluster" {
            vec![row(&["quickstart"])]
        } else {
            Vec::new()
        };
        Table { rows }
    }

    /// Returns the checkpoint text that the latest write stores.
    fn next(&self) -> String {
        self.write.as_ref().unwrap().next.clone()
    }

    /// Returns the parsed checkpoint that the latest write stores.
    fn next_checkpoint(&self) -> Checkpoint {
        Checkpoint::parse(&self.next(), "orders").unwrap()
    }
}
