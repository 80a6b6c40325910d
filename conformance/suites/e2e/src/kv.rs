//! Runs the sinks that write to the key-value store. There is one in each language.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use serde_json::Value;

use crate::{Host, Table, Wait, World, programs, proof};

/// The name of the store in the tests' configuration.
const STORE: &str = "e2e";

/// One of these sinks, with Materialize and a store.
pub struct Kv {
    /// Materialize, and a folder for the test's files.
    pub world: Arc<World>,
    /// The store. Tests can inject faults and read the contents.
    pub server: Arc<kv_sim::Server>,
    component: PathBuf,
    store: String,
}

/// The contents of a store at one moment.
#[derive(Clone, Debug)]
pub struct Stored {
    /// The committed frontier, in milliseconds since the epoch. The store has all changes before
    /// it.
    pub frontier: u64,
    /// The epoch of the worker that committed.
    pub epoch: u64,
    /// Increased by every change.
    version: u64,
    contents: kv_sim::Contents,
}

impl Kv {
    /// Starts the servers for the component with this name, such as `kv-rust`.
    ///
    /// # Errors
    /// When a server cannot be started, or the component is not built.
    pub async fn start(component: &str) -> anyhow::Result<Self> {
        Self::with(World::start().await?, component).await
    }

    /// The same with an existing Materialize.
    ///
    /// # Errors
    /// When the server cannot be started, or the component is not built.
    pub async fn with(world: World, component: &str) -> anyhow::Result<Self> {
        Ok(Self {
            world: Arc::new(world),
            server: Arc::new(kv_sim::Server::start(kv_sim::Options::default()).await?),
            component: programs::guest(component)?,
            store: STORE.into(),
        })
    }

    /// Another store on the same server.
    #[must_use]
    pub fn other(&self, store: &str) -> Self {
        Self {
            world: self.world.clone(),
            server: self.server.clone(),
            component: self.component.clone(),
            store: store.into(),
        }
    }

    /// The component.
    #[must_use]
    pub fn component(&self) -> &Path {
        &self.component
    }

    /// Returns a configuration for a table whose first column is the key.
    ///
    /// # Errors
    /// When the component cannot be compiled.
    pub fn config(&self, table: &Table) -> anyhow::Result<String> {
        let url = self.server.url();
        let sink = format!("url = \"{url}\"\nstore = \"{}\"\n", self.store);
        self.world.config_for(&self.component, table, &url, &sink)
    }

    /// Starts the sink for a table.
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
        Host::start_component(&self.component, &self.world.config_file(config)?)
    }

    /// Returns the current contents of the store; `None` before the first commit.
    ///
    /// # Errors
    /// When the stored checkpoint is invalid.
    pub fn stored(&self) -> anyhow::Result<Option<Stored>> {
        let Some(contents) = self.server.contents(&self.store) else {
            return Ok(None);
        };
        let Some(checkpoint) = contents.values.get("checkpoint") else {
            return Ok(None);
        };
        let checkpoint: String = serde_json::from_str(checkpoint.get())?;
        let checkpoint: Value = serde_json::from_str(&checkpoint)?;
        let Some(frontier) = checkpoint["frontier"].as_str() else {
            return Ok(None);
        };
        let epoch = &checkpoint["epoch"];
        let epoch = epoch.as_u64().or_else(|| epoch.as_str()?.parse().ok());
        Ok(Some(Stored {
            frontier: frontier.parse()?,
            epoch: epoch.context("no epoch")?,
            version: contents.version,
            contents,
        }))
    }

    /// Waits until one more request has got a fault.
    ///
    /// # Errors
    /// When that takes too long, or the program ends.
    pub async fn faulted(&self, before: u64, host: &mut Host) -> anyhow::Result<()> {
        let mut wait = Wait::new("a request that gets a fault");
        while self.server.faulted() <= before {
            wait.pending_on(host, ()).await?;
        }
        Ok(())
    }

    /// Waits until everything written so far is committed, and checks the store.
    ///
    /// # Errors
    /// When that takes too long, the program ends, or the store does not hold the table.
    pub async fn caught_up(&self, table: &Table, host: &mut Host) -> anyhow::Result<Stored> {
        let time = self.world.now(table).await?;
        let stored = self.committed(time, host).await?;
        self.proof(table, stored, host).await
    }

    /// Waits until everything up to `time` is committed.
    ///
    /// # Errors
    /// When that takes too long, or the program ends.
    pub async fn committed(&self, time: u64, host: &mut Host) -> anyhow::Result<Stored> {
        let mut wait = Wait::new(format!("a commit of {time}"));
        loop {
            match self.stored()? {
                Some(stored) if stored.frontier > time => return Ok(stored),
                last => {
                    wait.pending_on(host, last.map(|stored| stored.frontier))
                        .await?
                }
            }
        }
    }

    /// Compares the store with the table AS OF the committed frontier - 1. If the store already has
    /// rows of the next batch, it is read again.
    async fn proof(
        &self,
        table: &Table,
        mut stored: Stored,
        host: &mut Host,
    ) -> anyhow::Result<Stored> {
        let mut wait = Wait::new(format!("a store that equals {}", table.name));
        loop {
            let as_of = stored.frontier - 1;
            let sql = format!("SELECT * FROM {} AS OF {as_of}", table.name);
            let rows = self.world.sql(&[&sql]).await?;
            let found = stored.rows(&table.name)?;
            let differences = proof::differences(&table.columns, &rows, &found);
            if differences.is_empty() {
                return Ok(stored);
            }
            // Only a batch in progress excuses a difference, and its commit comes after this look.
            let last = stored.version;
            while stored.version == last {
                wait.pending_on(host, (as_of, &differences)).await?;
                stored = self.stored()?.context("the checkpoint is gone")?;
            }
        }
    }
}

impl Stored {
    /// Returns the rows of a view.
    ///
    /// # Errors
    /// When a value is not valid JSON.
    pub fn rows(&self, view: &str) -> anyhow::Result<Vec<Value>> {
        let texts = self.texts(view).map(|(_, text)| text);
        texts.map(|text| Ok(serde_json::from_str(text)?)).collect()
    }

    /// The keys of a view as JSON arrays, with the JSON text of their rows.
    pub fn texts<'a>(&'a self, view: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let values = self.contents.values.iter();
        values.filter_map(move |(key, value)| {
            let key = key.strip_prefix(view)?.strip_prefix('/')?;
            Some((key, value.get()))
        })
    }
}
