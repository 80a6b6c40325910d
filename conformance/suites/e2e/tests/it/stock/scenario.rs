//! The servers, schemas and configuration of one test.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use e2e::{Ended, Host, PATIENCE, Wait, guest};
use materialize_sim::{Control, Options, Server};
use mz_sink_connect::{ConnectOptions, Names};
use mz_sink_source::Session;
use reqwest::Url;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_postgres::Client;

use super::relay::Relay;

/// The table that every scenario starts with, and its rows.
pub const TABLE: &str = "source.object = '$a.t'\nsource.key = ['id']";
pub const ROWS: &str = "(1,a) (2,b)";

/// Frequent commits, and quick retries that outlast any outage of a test.
pub const QUICK: &str = "commit.idle_interval = '100ms'\n\
    retry = { attempts = 1000, min_backoff = '50ms', max_backoff = '300ms' }";

/// How many scenarios share a real server. One that changes flags takes all permits.
const CONCURRENCY: u32 = 4;
static REAL_SERVER: Semaphore = Semaphore::const_new(CONCURRENCY as usize);

/// In SQL and settings, `$a` and `$b` stand for the scenario's two schemas.
pub struct Scenario {
    /// The sink reaches Materialize through this.
    pub source: Relay,
    /// The sink reaches PostgreSQL through this.
    pub target: Relay,
    url: String,
    system_url: String,
    flags: &'static [&'static str],
    prefix: String,
    database: String,
    reader: Client,
    folder: tempfile::TempDir,
    _simulator: Option<Server>,
    _permit: Option<SemaphorePermit<'static>>,
}

impl Scenario {
    pub async fn start() -> Self {
        Self::with_flags(&[]).await
    }

    /// Enables system flags until the scenario is dropped.
    pub async fn with_flags(flags: &'static [&'static str]) -> Self {
        match std::env::var("MATERIALIZE_TEST_URL") {
            Ok(url) => Self::new(url, None, flags).await,
            Err(_) => {
                let server = Server::start(stock()).await.unwrap();
                Self::new(server.url(), Some(server), flags).await
            }
        }
    }

    /// Uses the simulator even if a real server is named. Call it only in a module named `simulated`, or the
    /// test would seem to have passed on that server.
    pub async fn simulated() -> (Self, Control) {
        let server = Server::start(stock()).await.unwrap();
        let control = server.control();
        (Self::new(server.url(), Some(server), &[]).await, control)
    }

    async fn new(url: String, simulator: Option<Server>, flags: &'static [&'static str]) -> Self {
        let mut system_url = url.clone();
        let mut permit = None;
        if simulator.is_none() {
            let mut permits = 1;
            if !flags.is_empty() {
                system_url = std::env::var("MATERIALIZE_TEST_SYSTEM_URL")
                    .expect("this scenario needs MATERIALIZE_TEST_SYSTEM_URL");
                permits = CONCURRENCY;
            }
            permit = Some(REAL_SERVER.acquire_many(permits).await.unwrap());
        }
        let database = postgres_server::database().await.unwrap();
        let parsed = Url::parse(&url).unwrap();
        let address = format!(
            "{}:{}",
            parsed.host_str().unwrap(),
            parsed.port().unwrap_or(6875)
        );
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let source = Relay::start(address).await;
        let scenario = Self {
            prefix: format!("mzws_test_{}_{}", now.as_millis(), source.address.port()),
            source,
            target: Relay::start(database.cluster().address().to_string()).await,
            url,
            system_url,
            flags,
            database: database.name().to_owned(),
            reader: database.connect().await.unwrap(),
            folder: e2e::folder().unwrap(),
            _simulator: simulator,
            _permit: permit,
        };
        for flag in flags {
            execute(
                &scenario.system_url,
                &format!("ALTER SYSTEM SET {flag} = true"),
            )
            .await
            .unwrap();
        }
        scenario.sql("CREATE SCHEMA $a; CREATE SCHEMA $b").await;
        scenario.table("$a.t", "(1, 'a'), (2, 'b')").await;
        scenario
    }

    pub fn expand(&self, text: &str) -> String {
        text.replace('$', &format!("{}_", self.prefix))
    }

    /// Runs statements in Materialize, each in its own transaction.
    pub async fn sql(&self, statements: &str) {
        execute(&self.url, &self.expand(statements)).await.unwrap();
    }

    /// Creates a table with the columns `id` and `v`.
    pub async fn table(&self, name: &str, rows: &str) {
        self.sql(&format!(
            "CREATE TABLE {name} (id int NOT NULL, v text); INSERT INTO {name} VALUES {rows}"
        ))
        .await;
    }

    /// Writes a configuration that has only the two servers and these settings.
    pub fn configure(&self, settings: &[&str]) {
        self.configure_with(None, settings);
    }

    /// The same, with `options` in the URL of Materialize.
    pub fn configure_with(&self, options: Option<&str>, settings: &[&str]) {
        let mut source = Url::parse(&self.url).unwrap();
        source.set_ip_host(self.source.address.ip()).unwrap();
        source.set_port(Some(self.source.address.port())).unwrap();
        // Many tests at once can keep the simulator waiting for a processor.
        source
            .query_pairs_mut()
            .append_pair("connect_timeout", "60")
            .extend_pairs(options.map(|options| ("options", self.expand(options))));
        // A PostgreSQL URL does not decode `+`.
        let query = source.query().map(|query| query.replace('+', "%20"));
        source.set_query(query.as_deref());
        let config = format!(
            "sink_id = 'e2e'\nmaterialize.url = {}\npostgres.main.url = {}\ncomponent.cache_dir = {}\n{}\n",
            json!(source.as_str()),
            json!(postgres_server::url(
                self.target.address,
                &self.database,
                &self.database
            )),
            json!(e2e::cache(&guest("postgres").unwrap()).unwrap()),
            self.expand(&settings.join("\n"))
        );
        std::fs::write(self.folder.path().join("sink.toml"), config).unwrap();
    }

    /// Starts a command of the program with the PostgreSQL sink.
    pub fn spawn(&self, command: &str) -> Host {
        spawn(command, "postgres", &self.folder.path().join("sink.toml"))
    }

    /// Starts `run` with timers that are twenty times shorter.
    pub fn spawn_with_short_timers(&self) -> Host {
        let folder = self.folder.path();
        let arguments = ["run", "postgres", "--config", "sink.toml"].map(AsRef::as_ref);
        Host::start_from(folder, &arguments, folder, &[(e2e::SPEEDUP, "20")]).unwrap()
    }

    /// Starts `run` with only Materialize and these settings, which must name a built-in component.
    pub fn start_builtin(&self, settings: &[&str]) -> Host {
        let folder = self.folder.path();
        let config = format!("sink_id = 'e2e'\n{}\n", self.expand(&settings.join("\n")));
        std::fs::write(folder.join("mz-wasm-sink.toml"), config).unwrap();
        let variables = [("MATERIALIZE_URL", self.url.as_str())];
        Host::start_from(folder, &["run".as_ref()], folder, &variables).unwrap()
    }

    /// Runs `pause`, `resume` or `restart` for the running sink.
    pub async fn control_worker(&self, action: &str) {
        let command = Host::start_with(&[action.as_ref(), "e2e".as_ref()], self.folder.path());
        exits(command.unwrap(), 0).await;
    }

    /// The output of `sinks --json` for the running sink.
    pub async fn worker_status(&self) -> String {
        let command = Host::start_with(&["sinks".as_ref(), "--json".as_ref()], self.folder.path());
        exits(command.unwrap(), 0).await
    }

    /// Records a second of changes with the sink's connection settings, and returns the output.
    pub async fn record(&self, arguments: &str) -> String {
        let line = self.expand(&format!(
            "record {arguments} --for 1s -o r.jsonl -c sink.toml"
        ));
        let words: Vec<_> = line.split(' ').map(AsRef::as_ref).collect();
        let folder = self.folder.path();
        exits(Host::start_from(folder, &words, folder, &[]).unwrap(), 0).await
    }

    /// Runs a command, checks its exit code, and returns its output.
    pub async fn command(&self, command: &str, code: i32) -> String {
        exits(self.spawn(command), code).await
    }

    /// Starts `run`, and waits for these rows.
    pub async fn run(&self, table: &str, rows: &str) -> Host {
        let mut host = self.spawn("run");
        self.delivered(&mut host, table, rows).await;
        host
    }

    /// The sorted rows of a table in PostgreSQL, or the error of reading it.
    pub async fn rows(&self, table: &str) -> String {
        let sql =
            format!("SELECT coalesce(string_agg(r::text, ' ' ORDER BY r), '') FROM {table} r");
        self.reader
            .query_one(&sql, &[])
            .await
            .map_or_else(|error| format!("{error:?}"), |row| row.get(0))
    }

    /// Deletes the rows of a table in PostgreSQL without the sink's knowledge.
    pub async fn corrupt(&self, table: &str) {
        self.reader
            .batch_execute(&format!("DELETE FROM {table}"))
            .await
            .unwrap();
    }

    /// Runs statements in PostgreSQL.
    pub async fn in_target(&self, sql: &str) {
        self.reader.batch_execute(sql).await.unwrap();
    }

    /// Waits until a table in PostgreSQL has exactly these rows.
    pub async fn delivered(&self, host: &mut Host, table: &str, rows: &str) {
        host.until(&format!("{rows} in {table}"), async |_| {
            self.rows(table).await == rows
        })
        .await;
    }

    /// A number in the committed checkpoint. Each snapshot raises `generation`.
    pub async fn checkpoint(&self, field: &str) -> u64 {
        let row = self
            .reader
            .query_one(
                "SELECT checkpoint FROM mz_wasm_sink WHERE sink_id = 'e2e'",
                &[],
            )
            .await
            .unwrap();
        let checkpoint: Value = serde_json::from_str(row.get(0)).unwrap();
        checkpoint[field]
            .to_string()
            .trim_matches('"')
            .parse()
            .unwrap()
    }

    /// Waits until the sink can no longer resume `$a.t` from its checkpoint.
    pub async fn history_lost(&self) {
        let mut wait = Wait::new("the history to be compacted");
        loop {
            let sql = format!(
                "SELECT * FROM $a.t AS OF {}",
                self.checkpoint("frontier").await - 1
            );
            if let Err(error) = execute(&self.url, &self.expand(&sql)).await {
                assert!(format!("{error:#}").contains("valid"), "{error:#}");
                return;
            }
            wait.pending(()).await.unwrap();
        }
    }
}

impl Drop for Scenario {
    fn drop(&mut self) {
        let cleanup = async {
            let sql = "DROP SCHEMA IF EXISTS $a CASCADE; DROP SCHEMA IF EXISTS $b CASCADE";
            let mut result = execute(&self.url, &self.expand(sql)).await;
            for flag in self.flags {
                result = result
                    .and(execute(&self.system_url, &format!("ALTER SYSTEM RESET {flag}")).await);
            }
            result
        };
        let result =
            tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(cleanup));
        if !std::thread::panicking() {
            result.unwrap();
        }
    }
}

/// A simulator with default flags and a fast clock.
pub fn stock() -> Options {
    Options {
        stock: true,
        tick: Duration::from_millis(50),
        ..Options::default()
    }
}

async fn execute(url: &str, statements: &str) -> anyhow::Result<()> {
    let session =
        Session::connect(&ConnectOptions::parse(Names::materialize(), url, None)?).await?;
    for statement in statements.split(';') {
        session
            .query(statement)
            .await
            .context(statement.to_owned())?;
    }
    session.close().await;
    Ok(())
}

pub fn spawn(command: &str, component: &str, config: &Path) -> Host {
    let component = guest(component).unwrap();
    let mut arguments: Vec<_> = command.split(' ').map(AsRef::as_ref).collect();
    arguments.extend([component.as_os_str(), "--config".as_ref(), config.as_ref()]);
    Host::start_with(&arguments, config.parent().unwrap()).unwrap()
}

/// Waits for this exit code, and returns the output.
pub async fn exits(host: Host, expected: i32) -> String {
    let Ended { code, output, .. } = host.end(PATIENCE).await.unwrap();
    assert_eq!(code, Some(expected), "{output}");
    output
}

pub async fn stop(host: Host) -> String {
    host.terminate().unwrap();
    exits(host, 0).await
}

/// Waits for longer than a stock server keeps history that nobody holds.
pub async fn outlast_retention() {
    tokio::time::sleep(Duration::from_secs(3)).await;
}
