//! The tasks of the runbook: `explain`, `resend`, and a pause that lasts.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

pub(crate) mod advice;
mod explain;
mod pause;
mod replay_order;
mod resend;
mod resend_period;

use std::any::Any;
use std::ffi::OsStr;
use std::path::Path;
use std::sync::Arc;

use e2e::{Ended, Host, Kv, PATIENCE, Table, Wait, World, edited};
use event_receiver::Server;
use materialize_sim::Control;
use serde_json::Value;

const COLUMNS: [(&str, &str); 3] = [("k", "int"), ("customer", "int"), ("v", "text")];

/// A sink of a table in which the customer 7 has the keys 1 to 3, and the customer 8 has 4 and 5.
struct Site {
    world: Arc<World>,
    control: Control,
    table: Table,
    config: String,
    /// The receiver, if the sink is the webhook.
    receiver: Server,
    /// Keeps the target's server running.
    target: Box<dyn Any>,
}

/// An event that a receiver has accepted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Event {
    /// `KEY=VALUE`, or `-KEY` for a delete.
    change: String,
    idempotency_key: String,
    body: String,
}

impl Site {
    /// A convergent sink.
    async fn keyed() -> Self {
        let (world, _) = World::controlled().await.unwrap();
        let config = |world: &World, table: &Table| world.config(table).unwrap();
        let component = e2e::component().unwrap();
        Self::with(world.into(), &component, config, Box::new(())).await
    }

    /// A transactional sink that is not built in, and cannot read by key.
    async fn custom() -> Self {
        let (world, _) = World::controlled().await.unwrap();
        let kv = Kv::with(world, "kv-rust").await.unwrap();
        let config = |_: &World, table: &Table| kv.config(table).unwrap();
        let server = Box::new(kv.server.clone());
        Self::with(kv.world.clone(), kv.component(), config, server).await
    }

    /// A webhook that rejects a row after a 422, with further `settings`.
    async fn events(settings: &str) -> Self {
        let (world, _) = World::controlled().await.unwrap();
        let receiver = Server::start().await.unwrap();
        let url = receiver.url();
        let config = |world: &World, table: &Table| {
            format!(
                "sink_id = 'e2e'\nmaterialize.url = '{}'\nsource.object = '{}'\nsource.key = ['k']\n\
                 checkpoint.store = 'file:checkpoint'\ndead_letter.path = 'dead-letters.jsonl'\n\
                 commit.idle_interval = '50ms'\ngrants.http = ['{url}']\nsink.url = '{url}/hook'\n\
                 sink.statuses = {{ 422 = 'reject' }}\nsink.in_flight = 1\n{settings}\n",
                world.url(),
                table.name
            )
        };
        let component = Path::new("builtin:webhook");
        let site = Self::with(world.into(), component, config, Box::new(())).await;
        Self { receiver, ..site }
    }

    async fn with(
        world: Arc<World>,
        component: &Path,
        config: impl FnOnce(&World, &Table) -> String,
        target: Box<dyn Any>,
    ) -> Self {
        let table = world.table(&COLUMNS).await.unwrap();
        let config = config(&world, &table);
        let file = format!("file = '{}'", component.display());
        let config = if config.contains("[component]") {
            edited(&config, "[component]", &format!("[component]\n{file}"))
        } else if config.contains("component.file") {
            config
        } else {
            format!("component.{file}\n{config}")
        };
        let site = Self {
            control: world.control().unwrap(),
            world,
            table,
            config,
            receiver: Server::start().await.unwrap(),
            target,
        };
        site.sql("INSERT INTO $ VALUES (1,7,'a'), (2,7,'b'), (3,7,'c'), (4,8,'d'), (5,8,'e')")
            .await;
        site
    }

    /// Runs a statement in which `$` stands for the table.
    async fn sql(&self, statement: &str) {
        let statement = statement.replace('$', &self.table.name);
        self.world.sql(&[&statement]).await.unwrap();
    }

    /// Starts a command for the sink. Double quotes make several words one argument.
    fn start(&self, line: &str) -> Host {
        let file = self.world.file("mz-wasm-sink.toml");
        // Another command may be reading the file.
        if std::fs::read_to_string(&file).ok().as_ref() != Some(&self.config) {
            std::fs::write(&file, &self.config).unwrap();
        }
        let mut words = Vec::new();
        for (index, part) in line.split('"').enumerate() {
            if index % 2 == 1 {
                words.push(OsStr::new(part));
            } else {
                words.extend(part.split_whitespace().map(OsStr::new));
            }
        }
        words.extend(["--config".as_ref(), file.as_os_str()]);
        Host::start_with(&words, &self.world.file("")).unwrap()
    }

    async fn run(&self, line: &str) -> Ended {
        self.start(line).end(PATIENCE).await.unwrap()
    }

    /// Runs a command that succeeds, with `--json`.
    async fn json(&self, line: &str) -> Value {
        let ended = self.run(&format!("{line} --json")).await;
        ended.assert(0, &[]);
        serde_json::from_str(&ended.stdout).unwrap()
    }

    async fn catch_up(&self) {
        self.run("run --once").await.assert(0, &[]);
    }

    /// Removes the history of all changes so far, whatever the table retains.
    async fn lose_history(&self) {
        let name = &self.table.name;
        let present = self.control.frontier(name).unwrap().unwrap();
        let mut wait = Wait::new("a compaction".to_owned());
        while self.control.read_frontier(name).unwrap() <= present {
            self.control.compact(name, u64::MAX).unwrap();
            wait.pending(()).await.unwrap();
        }
    }

    /// Runs `statements` in a gap that the sink skips, which damages any target in the same way.
    async fn skip(&mut self, statements: &[&str]) {
        for statement in statements {
            self.sql(statement).await;
        }
        self.lose_history().await;
        let skips = "on_history_loss = 'skip-to-now'";
        self.config = if self.config.contains("[source]") {
            edited(&self.config, "[source]", &format!("[source]\n{skips}"))
        } else {
            format!("source.{skips}\n{}", self.config)
        };
        self.catch_up().await;
    }

    /// Waits until `worker` has committed every change so far.
    async fn committed(&self, worker: &mut Host) {
        let now = self.world.now(&self.table).await.unwrap();
        let has_passed = async |_: &Host| {
            let status = self.json("status").await;
            (status["frontier"].as_str()).is_some_and(|at| at.parse::<u64>().unwrap() > now + 1)
        };
        worker
            .until("a commit of the last change", has_passed)
            .await;
    }

    /// Makes the receiver answer events that contain `text` with `status`.
    fn refuse(&self, text: &'static str, status: u16) {
        self.receiver.refuse(move |request| {
            (String::from_utf8_lossy(&request.body).contains(text)).then_some(status)
        });
    }

    /// Returns the events since the last call, in their order.
    fn take_events(&self) -> Vec<Event> {
        let requests = self.receiver.take_received().into_iter();
        let events = requests.map(|request| {
            let body: Value = serde_json::from_slice(&request.body).unwrap();
            let row = [&body["row"], &body["after"], &body["before"]];
            let row = row.into_iter().find(|row| row.is_object()).unwrap();
            let change = if body["op"] == "delete" {
                format!("-{}", row["k"])
            } else {
                format!("{}={}", row["k"], row["v"].as_str().unwrap())
            };
            Event {
                change,
                idempotency_key: request.header("idempotency-key").into(),
                body: body.to_string(),
            }
        });
        events.collect()
    }

    /// Returns the changes since the last call, sorted by their keys, and each key's in their order.
    fn take_changes(&self) -> Vec<String> {
        let mut changes = Vec::from_iter(self.take_events().into_iter().map(|event| event.change));
        changes.sort_by_key(|change| change.chars().find(char::is_ascii_digit));
        changes
    }
}
