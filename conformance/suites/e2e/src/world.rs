//! The two servers of a test.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail};
use materialize_sim::Control;
use mz_sink_connect::{ConnectOptions, Names};
use mz_sink_source::Session;

use crate::{Committed, Host, Target, Wait, config, late, programs, proof};

/// How often the clock of the simulated Materialize advances.
const TICK: Duration = Duration::from_millis(20);

/// The same for a real Materialize.
const REAL_TICK: Duration = Duration::from_secs(1);

/// Rows as text, `None` for NULL.
pub type Rows = Vec<Vec<Option<String>>>;

/// Materialize and turbopuffer, and a folder for the test's files.
pub struct World {
    /// The emulator. Tests can inject faults and read its request log.
    pub turbopuffer: turbopuffer_sim::Server,
    /// The target as its readers see it.
    pub target: Target,
    materialize: Option<materialize_sim::Server>,
    url: String,
    folder: tempfile::TempDir,
}

/// A table in Materialize.
#[derive(Clone, Debug)]
pub struct Table {
    /// Its name.
    pub name: String,
    /// Its columns in order.
    pub columns: Vec<String>,
}

tokio::task_local! {
    static SIMULATED: ();
}

/// Starts a fixture with a simulated Materialize even if `MZ_TEST_URL` is set, for a test that needs
/// [`World::control`].
pub async fn simulated<T>(start: impl Future<Output = T>) -> T {
    SIMULATED.scope((), start).await
}

impl World {
    /// Uses the Materialize at `MZ_TEST_URL` if that is set, otherwise a simulated one. The tests
    /// do not delete their tables, so use a real one that can be thrown away.
    ///
    /// # Errors
    /// When a server cannot be started.
    pub async fn start() -> anyhow::Result<Self> {
        match std::env::var("MZ_TEST_URL") {
            Ok(url) if SIMULATED.try_get().is_err() => Self::with(None, url).await,
            _ => Self::simulated(materialize_sim::Options::default()).await,
        }
    }

    /// A simulated Materialize with its control, even if `MZ_TEST_URL` is set.
    ///
    /// # Errors
    /// When a server cannot be started.
    pub async fn controlled() -> anyhow::Result<(Self, Control)> {
        let world = Self::simulated(materialize_sim::Options::default()).await?;
        let control = world.control().context("not simulated")?;
        Ok((world, control))
    }

    /// Always uses a simulated Materialize, even if `MZ_TEST_URL` is set.
    ///
    /// # Errors
    /// When a server cannot be started.
    pub async fn simulated(options: materialize_sim::Options) -> anyhow::Result<Self> {
        Self::ticking(materialize_sim::Options {
            tick: TICK,
            ..options
        })
        .await
    }

    /// A simulated Materialize whose clock advances as its options say. The functions that wait for
    /// everything that was written need the usual one.
    ///
    /// # Errors
    /// When a server cannot be started.
    pub async fn ticking(options: materialize_sim::Options) -> anyhow::Result<Self> {
        let server = materialize_sim::Server::start(options).await?;
        // Many tests at once can keep the server waiting for a processor.
        let url = format!("{}?connect_timeout=60", server.url());
        Self::with(Some(server), url).await
    }

    async fn with(
        materialize: Option<materialize_sim::Server>,
        url: String,
    ) -> anyhow::Result<Self> {
        let turbopuffer = turbopuffer_sim::Server::start(turbopuffer_sim::Options {
            api_key: Some(crate::API_KEY.into()),
            ..turbopuffer_sim::Options::default()
        })
        .await?;
        Ok(Self {
            target: Target::new(turbopuffer.url()),
            turbopuffer,
            materialize,
            url,
            folder: programs::folder()?,
        })
    }

    /// The control of the simulated Materialize, if there is one.
    #[must_use]
    pub fn control(&self) -> Option<Control> {
        self.materialize
            .as_ref()
            .map(materialize_sim::Server::control)
    }

    /// The URL of Materialize.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Roughly how many times slower this Materialize is than the simulator: a real one closes a
    /// timestamp only once a second.
    #[must_use]
    pub fn pace(&self) -> u64 {
        if self.materialize.is_some() { 1 } else { 4 }
    }

    /// The path of a file of this test.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Opens a new session.
    ///
    /// # Errors
    /// When Materialize cannot be reached.
    pub async fn session(&self) -> anyhow::Result<Session> {
        let options = ConnectOptions::parse(Names::materialize(), &self.url, None)?;
        Ok(Session::connect(&options).await?)
    }

    /// Waits until this many requests to the target have got a fault. Returns them.
    ///
    /// # Errors
    /// When that takes too long, or the program ends.
    pub async fn faulted(&self, count: usize, host: &mut Host) -> anyhow::Result<Vec<String>> {
        late::faulted(&self.turbopuffer, count, host).await
    }

    /// Runs the statements one by one in a new session, and returns the rows of the last one.
    ///
    /// # Errors
    /// When Materialize rejects one.
    pub async fn sql(&self, statements: &[&str]) -> anyhow::Result<Rows> {
        let session = self.session().await?;
        let mut rows = Rows::new();
        for statement in statements {
            let result = session.query(statement).await;
            rows = result.with_context(|| (*statement).to_owned())?.rows;
        }
        session.close().await;
        Ok(rows)
    }

    /// Waits until nothing subscribes to the table. No worker can write its later changes then.
    ///
    /// # Errors
    /// When a subscription remains.
    pub async fn unsubscribed(&self, table: &Table) -> anyhow::Result<()> {
        let id = format!(
            "SELECT id FROM mz_catalog.mz_objects WHERE name = '{}'",
            table.name
        );
        let id = self.sql(&[&id]).await?.concat().pop().flatten();
        let id = id.context("the table is not in the catalog")?;
        let query = "SELECT referenced_object_ids FROM mz_internal.mz_subscriptions";
        let mut wait = Wait::new(format!("the end of all subscriptions to {}", table.name));
        loop {
            let lists = self.sql(&[query]).await?.concat();
            let mut ids = lists
                .iter()
                .flatten()
                .flat_map(|ids| ids.split(['{', ',', '}']));
            if !ids.any(|subscribed| subscribed == id) {
                return Ok(());
            }
            wait.pending(lists).await?;
        }
    }

    /// Creates a table that retains an hour of history. Its columns are given as
    /// `[("k", "int"), ("v", "text")]`.
    ///
    /// # Errors
    /// When Materialize rejects it.
    pub async fn table(&self, columns: &[(&str, &str)]) -> anyhow::Result<Table> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!(
            "e2e_{}_{}_{}",
            SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs(),
            std::process::id(),
            COUNT.fetch_add(1, Ordering::Relaxed)
        );
        let list: Vec<_> = columns.iter().map(|(c, ty)| format!("{c} {ty}")).collect();
        let list = list.join(", ");
        let sql = format!("CREATE TABLE {name} ({list}) WITH (RETAIN HISTORY FOR '1h')");
        self.sql(&[&sql]).await?;
        let columns = columns.iter().map(|(column, _)| (*column).to_owned());
        Ok(Table {
            name,
            columns: columns.collect(),
        })
    }

    /// Returns a configuration for a table whose first column is the key.
    ///
    /// # Errors
    /// When the component cannot be compiled.
    pub fn config(&self, table: &Table) -> anyhow::Result<String> {
        let url = self.turbopuffer.url();
        let namespaces = "namespace = \"e2e\"\ncontrol_namespace = \"checkpoints\"\n";
        let sink = format!("base_url = \"{url}\"\n{namespaces}");
        self.config_for(&programs::component()?, table, &url, &sink)
    }

    /// The same for another component, with its target and its lines in `[sink]`.
    ///
    /// # Errors
    /// When the component cannot be compiled.
    pub fn config_for(
        &self,
        component: &Path,
        table: &Table,
        target_url: &str,
        sink: &str,
    ) -> anyhow::Result<String> {
        Ok(config::config(
            &self.url,
            &table.name,
            &[&table.columns[0]],
            target_url,
            &programs::cache(component)?,
            sink,
        ))
    }

    /// Returns a configuration for several tables. The first column of each is its key.
    ///
    /// # Errors
    /// When the component cannot be compiled.
    pub fn config_of(&self, tables: &[&Table]) -> anyhow::Result<String> {
        let views: Vec<_> = tables
            .iter()
            .map(|t| {
                format!(
                    "{{ object = \"{}\", key = [\"{}\"] }}",
                    t.name, t.columns[0]
                )
            })
            .collect();
        let one = self.config(tables[0])?;
        let object = format!("object = \"{}\"\n", tables[0].name);
        let key = format!("key = [\"{}\"]\n", tables[0].columns[0]);
        let views = format!("views = [{}]\n", views.join(", "));
        Ok(config::edited(
            &config::edited(&one, &key, ""),
            &object,
            &views,
        ))
    }

    /// Writes the configuration of a table into a file and starts the program with it.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn host(&self, table: &Table) -> anyhow::Result<Host> {
        self.host_with(&self.config(table)?)
    }

    /// The same with a given configuration.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn host_with(&self, config: &str) -> anyhow::Result<Host> {
        Host::start(&self.config_file(config)?)
    }

    /// Writes a configuration into a file.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn config_file(&self, config: &str) -> anyhow::Result<PathBuf> {
        let path = self.file("mz-wasm-sink.toml");
        std::fs::write(&path, config)?;
        Ok(path)
    }

    /// The time at which the table can be read now. Everything written so far is at or before it.
    ///
    /// # Errors
    /// When Materialize does not return it.
    pub async fn read_time(&self, table: &Table) -> anyhow::Result<u64> {
        let sql = format!("SELECT mz_now(), count(*) FROM {}", table.name);
        let rows = self.sql(&[&sql]).await?;
        let text = rows.first().and_then(|row| row.first().cloned().flatten());
        Ok(text.context("mz_now() is empty")?.parse()?)
    }

    /// A time after everything written to the table so far. No worker has committed it yet, because
    /// the frontier of a table is up to a tick ahead of the time at which it can be read.
    ///
    /// # Errors
    /// When Materialize does not return it.
    pub async fn now(&self, table: &Table) -> anyhow::Result<u64> {
        let tick = self.materialize.as_ref().map_or(REAL_TICK, |_| TICK);
        Ok(self.read_time(table).await? + 2 * tick.as_millis() as u64)
    }

    /// Waits until everything up to `time` is committed.
    ///
    /// # Errors
    /// When that takes too long, or the program ends.
    pub async fn committed(&self, time: u64, host: &mut Host) -> anyhow::Result<Committed> {
        let mut wait = Wait::new(format!("a commit of {time}"));
        loop {
            match self.target.committed().await? {
                Some(committed) if committed.frontier > time => return Ok(committed),
                last => wait.pending_on(host, last).await?,
            }
        }
    }

    /// Waits until everything written so far is committed, and checks the target.
    ///
    /// # Errors
    /// When the target does not equal the table.
    pub async fn caught_up(&self, table: &Table, host: &mut Host) -> anyhow::Result<Committed> {
        self.committed(self.now(table).await?, host).await?;
        self.proof(table, Some(host)).await
    }

    /// The same for several tables. The target must show all of them at the same timestamp.
    ///
    /// # Errors
    /// When the target does not equal the tables.
    pub async fn all_caught_up(
        &self,
        tables: &[&Table],
        host: &mut Host,
    ) -> anyhow::Result<Committed> {
        let mut time = 0;
        for table in tables {
            time = time.max(self.now(table).await?);
        }
        self.committed(time, host).await?;
        self.proof_of(tables, Some(host)).await
    }

    /// Compares the target with the table AS OF the committed frontier - 1. If a `host` runs, this
    /// is repeated until the target is read between two commits.
    ///
    /// # Errors
    /// When there are differences.
    pub async fn proof(&self, table: &Table, host: Option<&Host>) -> anyhow::Result<Committed> {
        self.proof_of(&[table], host).await
    }

    /// The same for several tables at the same timestamp.
    ///
    /// # Errors
    /// When there are differences.
    pub async fn proof_of(
        &self,
        tables: &[&Table],
        host: Option<&Host>,
    ) -> anyhow::Result<Committed> {
        for _ in 0..50 {
            let before = self.target.committed().await?;
            let before = before.context("nothing is committed")?;
            let mut found = Vec::new();
            for table in tables {
                let namespace = before.namespaces.get(&table.name);
                let namespace = namespace.unwrap_or(&before.namespace);
                found.push(self.target.documents(namespace, false).await?);
            }
            let after = self.target.committed().await?;
            let after = after.context("nothing is committed")?;
            let as_of = before.frontier - 1;
            let mut differences = Vec::new();
            for (table, documents) in tables.iter().zip(&found) {
                let sql = format!("SELECT * FROM {} AS OF {as_of}", table.name);
                let rows = self.sql(&[&sql]).await?;
                differences.extend(proof::differences(&table.columns, &rows, documents));
            }
            if differences.is_empty() {
                return Ok(before);
            }
            if host.is_none() || before == after {
                bail!("AS OF {as_of}:\n{}", differences.join("\n"));
            }
        }
        bail!("no look at the target fell between two commits")
    }
}
