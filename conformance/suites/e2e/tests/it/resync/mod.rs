//! Restarts and deployments on a Materialize with default flags: only the difference is sent.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod binding;
mod buckets;
mod columns;
mod command_line;
mod dead_letters;
mod declared_columns;
mod defaults;
mod diff_events;
mod duplicates;
mod embedded;
mod environments;
mod events;
mod future;
mod guards;
mod identity;
mod keyed;
mod ledger;
mod machines;
mod notifications;
mod numbers;
mod omitted;
mod once;
mod other_protocols;
mod outdated_events;
mod previous_rows;
mod queries;
mod removed_views;
mod retired_letters;
mod spellings;
mod state;
mod superseded;
mod undelivered;
mod withheld;
#[cfg(target_os = "linux")]
mod work;

use std::ffi::OsStr;
use std::path::PathBuf;

use e2e::{Ended, Host, PATIENCE, World, deliveries, mirror};
use event_receiver::Server;
use materialize_sim::{Control, Options};
use serde_json::Value;

const ORDERS: &str = "materialize.public.orders";

const CREATE: &str = "CREATE MATERIALIZED VIEW public.orders AS SELECT k, v FROM data.blue";

/// The view `orders` with the keys 1 to 5, and a second version of it in the schema `green`.
struct Site {
    world: World,
    control: Control,
    receiver: Server,
    directory: PathBuf,
    /// How many events were returned by [`Self::new_events`].
    seen: usize,
}

impl Site {
    async fn new() -> Self {
        Self::with_stock_flags(true).await
    }

    async fn with_stock_flags(stock: bool) -> Self {
        let options = Options {
            stock,
            ..Options::default()
        };
        let world = World::simulated(options).await.unwrap();
        let control = world.control().unwrap();
        control.create_schema("data");
        control.create_schema("green");
        let statements = [
            "CREATE TABLE data.blue (k int NOT NULL, v text NOT NULL)",
            "CREATE TABLE data.green (k int NOT NULL, v text NOT NULL)",
            "INSERT INTO data.blue VALUES (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd'), (5, 'e')",
            "INSERT INTO data.green VALUES (1, 'a'), (2, 'green'), (4, 'd'), (5, 'e'), (6, 'f')",
            CREATE,
            "CREATE MATERIALIZED VIEW green.orders AS SELECT k, v FROM data.green",
        ];
        world.sql(&statements).await.unwrap();
        let directory = world.file("work");
        std::fs::create_dir(&directory).unwrap();
        Self {
            receiver: Server::start().await.unwrap(),
            world,
            control,
            directory,
            seen: 0,
        }
    }

    /// The arguments that name the webhook sink without a file.
    fn webhook(&self) -> String {
        let url = self.receiver.url();
        format!("webhook --from public.orders --key k --to {url}/hook")
    }

    /// The arguments that name the turbopuffer sink without a file.
    fn turbopuffer(&self) -> String {
        let url = self.world.turbopuffer.url();
        format!("turbopuffer --from public.orders --key k --to {url}")
    }

    /// Replaces the view, as dbt does.
    async fn recreate(&self, definition: &str) {
        let create = format!("CREATE MATERIALIZED VIEW public.orders {definition}");
        self.sql(&["DROP MATERIALIZED VIEW public.orders", &create])
            .await;
    }

    fn start(&self, line: &str) -> Host {
        self.start_with(line, &[])
    }

    fn start_with(&self, line: &str, variables: &[(&str, &str)]) -> Host {
        let words: Vec<_> = line.split(' ').map(OsStr::new).collect();
        let variables = [&[("MATERIALIZE_URL", self.world.url())], variables].concat();
        Host::start_from(&self.directory, &words, &self.world.file(""), &variables).unwrap()
    }

    async fn command(&self, line: &str, code: i32) -> String {
        let Ended {
            code: found,
            output,
            ..
        } = self.start(line).end(PATIENCE).await.unwrap();
        assert_eq!(found, Some(code), "{line}: {output}");
        output
    }

    /// Writes the file of `init`, with short waits and more settings at its end.
    async fn init(&self, sink: &str, more: &str) {
        self.command(&format!("init {sink}"), 0).await;
        self.edit("[source]", &format!("{FAST}\n{more}\n[source]"));
    }

    fn edit(&self, from: &str, to: &str) {
        let path = self.directory.join("mz-wasm-sink.toml");
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(path, e2e::edited(&text, from, to)).unwrap();
    }

    async fn status(&self) -> Value {
        let ended = self.start("status --json").end(PATIENCE).await.unwrap();
        assert_eq!(ended.code, Some(0), "{}", ended.output);
        serde_json::from_str(&ended.stdout).unwrap()
    }

    async fn sql(&self, statements: &[&str]) {
        self.world.sql(statements).await.unwrap();
    }

    /// The file in the working directory with this extension.
    fn file(&self, extension: &str) -> PathBuf {
        let files = std::fs::read_dir(&self.directory).unwrap();
        let mut paths = files.map(|file| file.unwrap().path());
        paths
            .find(|path| path.extension().is_some_and(|found| found == extension))
            .unwrap()
    }

    /// Waits until the receiver equals the view.
    async fn mirrored(&self, host: &mut Host) {
        let view = self.world.contents(ORDERS).await.unwrap();
        host.until("a receiver that equals the view", async |_| {
            mirror(&self.receiver).unwrap() == view
        })
        .await;
    }

    /// The keys of the events since the last call, in order, each with whether it is of a resync.
    fn new_events(&mut self) -> Vec<(i64, bool)> {
        let all = deliveries(&self.receiver).unwrap();
        let new = &all[std::mem::replace(&mut self.seen, all.len())..];
        let mut keys: Vec<_> = new
            .iter()
            .map(|delivery| (delivery.key, delivery.is_resync))
            .collect();
        keys.sort_unstable();
        keys
    }

    /// Stops a worker once the receiver equals the view, so that nothing is in flight.
    async fn stop(&mut self, mut host: Host) -> String {
        self.mirrored(&mut host).await;
        host.terminate().unwrap();
        let ended = host.end(PATIENCE).await.unwrap();
        assert_eq!(ended.code, Some(0), "{}", ended.output);
        ended.output
    }

    /// Changes, deletes and inserts a key, and makes a change that it undoes.
    async fn gap(&self) {
        self.sql(&[
            "UPDATE data.blue SET v = 'changed' WHERE k = 1",
            "DELETE FROM data.blue WHERE k = 2",
            "INSERT INTO data.blue VALUES (7, 'new')",
            "UPDATE data.blue SET v = 'undone' WHERE k = 3",
            "UPDATE data.blue SET v = 'c' WHERE k = 3",
        ])
        .await;
        self.world.lose_history(ORDERS).await.unwrap();
    }
}

/// The events of a resync after [`Site::gap`].
const GAP: [(i64, bool); 3] = [(1, true), (2, true), (7, true)];

const FAST: &str = "[commit]\nidle_interval = '50ms'\n[retry]\nmin_backoff = '50ms'\nmax_backoff = '1s'\nattempts = 100";
