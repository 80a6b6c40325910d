//! Runs sinks that write to PostgreSQL, with a real server and a proxy in front of it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, ensure};
use pg_proxy::Proxy;
use postgres_server::Database;
use serde_json::Value;
use tokio_postgres::{Client, IsolationLevel};

use crate::{Host, Table, Wait, World, programs, proof};

/// A sink, with Materialize and a database.
pub struct Postgres {
    /// Materialize, and a folder for the test's files.
    pub world: Arc<World>,
    /// The name of the sink's database, and of the role that owns it.
    pub database: String,
    server: SocketAddr,
    /// The sink reaches its database through this.
    pub proxy: Proxy,
    component: PathBuf,
}

/// What one transaction of a reader sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// The committed frontier, in milliseconds since the epoch.
    pub frontier: u64,
    /// The epoch of the worker that committed.
    pub epoch: u64,
}

impl Postgres {
    /// Starts the servers for the component `postgres`. Several tests share the PostgreSQL server.
    ///
    /// # Errors
    /// When a server cannot be started, or the component is not built.
    pub async fn start() -> anyhow::Result<Self> {
        Self::with(&postgres_server::database().await?, "postgres").await
    }

    /// The same with a given database, and any component by its name.
    ///
    /// # Errors
    /// When Materialize cannot be started, or the component is not built.
    pub async fn with(database: &Database<'_>, component: &str) -> anyhow::Result<Self> {
        let server = database.cluster().address();
        Ok(Self {
            world: Arc::new(World::start().await?),
            proxy: Proxy::start(server).await?,
            database: database.name().into(),
            server,
            component: programs::guest(component)?,
        })
    }

    /// Reads from another server from now on, and leads new connections of the sink there.
    pub fn move_to(&mut self, server: SocketAddr) {
        self.server = server;
        self.proxy.set_server(server);
    }

    /// Connects to the database as its owner, not through the proxy.
    ///
    /// # Errors
    /// When the server refuses the connection.
    pub async fn connect(&self) -> anyhow::Result<Client> {
        let url = postgres_server::url(self.server, &self.database, &self.database);
        postgres_server::connect(&url).await
    }

    /// Returns a configuration for tables whose first column is the key.
    ///
    /// # Errors
    /// When the component cannot be compiled.
    pub fn config(&self, tables: &[&Table]) -> anyhow::Result<String> {
        let url = postgres_server::url(self.proxy.address(), &self.database, &self.database);
        let views = tables.iter().map(|table| {
            let name = &table.name;
            let key = &table.columns[0];
            format!("{{ object = \"{name}\", key = [\"{key}\"] }}")
        });
        let views: Vec<_> = views.collect();
        Ok(format!(
            r#"sink_id = "e2e"
materialize.url = "{materialize}"
source.views = [{views}]
commit.idle_interval = "50ms"
dead_letter.path = "dead-letters.jsonl"
component.cache_dir = "{cache}"

[retry]
attempts = 10
min_backoff = "10ms"
max_backoff = "200ms"

[postgres.main]
url = "{url}"

[sink]
"#,
            materialize = self.world.url(),
            views = views.join(", "),
            cache = programs::cache(&self.component)?.display(),
        ))
    }

    /// Starts the sink for these tables.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn host(&self, tables: &[&Table]) -> anyhow::Result<Host> {
        self.host_with(&self.config(tables)?)
    }

    /// The same with a given configuration.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn host_with(&self, config: &str) -> anyhow::Result<Host> {
        Host::start_component(&self.component, &self.world.config_file(config)?)
    }

    /// Reads the checkpoint and all tables in one transaction, and compares each table with the view
    /// AS OF the committed frontier - 1. Readers see nothing else at any time, so this may run
    /// beside the sink. `None` before the first commit of rows.
    ///
    /// # Errors
    /// When there are differences.
    pub async fn look(&self, tables: &[&Table]) -> anyhow::Result<Option<Seen>> {
        let mut reader = self.connect().await?;
        let snapshot = reader
            .build_transaction()
            .isolation_level(IsolationLevel::RepeatableRead)
            .start()
            .await?;
        let Some(seen) = checkpoint(snapshot.client()).await? else {
            return Ok(None);
        };
        let mut differences = Vec::new();
        for table in tables {
            let found = rows(snapshot.client(), table).await?;
            let as_of = seen.frontier - 1;
            let sql = format!("SELECT * FROM {} AS OF {as_of}", table.name);
            let expected = self.world.sql(&[&sql]).await?;
            differences.extend(proof::differences(&table.columns, &expected, &found));
        }
        ensure!(
            differences.is_empty(),
            "AS OF {} - 1:\n{}",
            seen.frontier,
            differences.join("\n")
        );
        Ok(Some(seen))
    }

    /// Waits until everything that was written so far is committed. Looks at the tables all the
    /// time, and each look must be right.
    ///
    /// # Errors
    /// When there are differences, when it takes too long, or when the program ends.
    pub async fn caught_up(&self, tables: &[&Table], host: &mut Host) -> anyhow::Result<Seen> {
        let mut time = 0;
        for table in tables {
            time = time.max(self.world.now(table).await?);
        }
        let mut wait = Wait::new(format!("a commit of {time}"));
        loop {
            let seen = self.look(tables).await;
            match seen.with_context(|| host.output())? {
                Some(seen) if seen.frontier > time => return Ok(seen),
                last => wait.pending_on(host, last).await?,
            }
        }
    }
}

async fn checkpoint(client: &Client) -> anyhow::Result<Option<Seen>> {
    let exists = "SELECT to_regclass('mz_wasm_sink') IS NOT NULL";
    if !client.query_one(exists, &[]).await?.get::<_, bool>(0) {
        return Ok(None);
    }
    let sql = "SELECT checkpoint FROM mz_wasm_sink WHERE sink_id = 'e2e'";
    let Some(row) = client.query_opt(sql, &[]).await? else {
        return Ok(None);
    };
    let checkpoint: Value = serde_json::from_str(row.get(0))?;
    let number = |name: &str| {
        let value = &checkpoint[name];
        value.as_u64().or_else(|| value.as_str()?.parse().ok())
    };
    Ok(number("frontier").map(|frontier| Seen {
        frontier,
        epoch: number("epoch").unwrap_or_default(),
    }))
}

/// The rows of a table with their values as text, as the sink has stored them.
async fn rows(client: &Client, table: &Table) -> anyhow::Result<Vec<Value>> {
    let columns = table.columns.iter();
    let texts: Vec<_> = columns.map(|c| format!("'{c}', {c}::text")).collect();
    let sql = format!(
        "SELECT json_build_object({})::text FROM {}",
        texts.join(", "),
        table.name
    );
    let rows = client.query(&sql, &[]).await?;
    rows.iter()
        .map(|row| Ok(serde_json::from_str(row.get(0))?))
        .collect()
}
