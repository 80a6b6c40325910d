//! A directory for `mz-wasm-sink serve`, with good sinks of two tenants.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::{Host, Kv, Table, programs};

/// The tenants.
const TENANTS: [&str; 2] = ["acme", "other"];

/// A directory with sinks, each with a table and a store.
pub struct Directory {
    /// Materialize and the server of all stores.
    pub kv: Kv,
    /// The sinks by number: `acme/s0`, `acme/s1`, and so on, then those of `other`.
    pub sinks: Vec<(String, Table, Kv)>,
}

impl Directory {
    /// A directory in which each of the two tenants has so many sinks.
    ///
    /// # Errors
    /// When a server cannot be started, or a file cannot be written.
    pub async fn new(sinks: usize) -> anyhow::Result<Self> {
        let kv = Kv::start("kv-rust").await?;
        let directory = Self::with(kv, sinks, TENANTS.len() * sinks).await?;
        directory.seed_cache(directory.kv.component())?;
        Ok(directory)
    }

    /// Saves `serve` the seconds that it takes to compile a component.
    ///
    /// # Errors
    /// When the component cannot be compiled or copied.
    pub fn seed_cache(&self, component: &Path) -> anyhow::Result<()> {
        programs::seed_cache(&self.path("state/components"), component)
    }

    /// The same with given servers and component. The sinks share so many tables.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub async fn with(kv: Kv, sinks: usize, tables: usize) -> anyhow::Result<Self> {
        let mut directory = Self { kv, sinks: vec![] };
        let mut shared = Vec::new();
        for _ in 0..tables.max(1) {
            let columns = [("k", "int"), ("v", "text")];
            shared.push(directory.kv.world.table(&columns).await?);
        }
        for tenant in TENANTS {
            directory.add_tenant(tenant, "")?;
            for sink in 0..sinks {
                let name = format!("{tenant}/s{sink}");
                let table = shared[directory.sinks.len() % shared.len()].clone();
                let store = directory.kv.other(&name.replace('/', "-"));
                directory.write(&format!("sinks/{name}.toml"), "")?;
                let component = directory.path(&format!("sinks/{name}.wasm"));
                fs::copy(directory.kv.component(), component)?;
                directory.sinks.push((name, table, store));
                directory.describe(directory.sinks.len() - 1, "")?;
            }
        }
        Ok(directory)
    }

    /// Adds a tenant that may reach the servers, with more settings.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn add_tenant(&self, name: &str, more: &str) -> anyhow::Result<()> {
        let url = self.kv.world.url();
        let store = self.kv.server.url();
        let granted = format!(
            "sinks = 10000\nobjects = ['materialize.public.*']\nmaterialize.url = '{url}'\n\
             grants.http = ['{store}']\n{more}"
        );
        self.write(&format!("tenants/{name}.toml"), &granted)
    }

    /// The path of a file in the directory.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.kv.world.file("directory").join(name)
    }

    /// Writes a file of the directory atomically. If `serve` reads a tenant's file while it is empty,
    /// it refuses the tenant's tokens until its next read.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let path = self.path(name);
        fs::create_dir_all(path.parent().context("no folder")?)?;
        let staging = tempfile::tempdir_in(self.kv.world.file(""))?;
        let staged = staging.path().join("file");
        fs::write(&staged, text)?;
        Ok(fs::rename(staged, path.canonicalize().unwrap_or(path))?)
    }

    /// Writes the file of a sink, with more settings.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn describe(&self, sink: usize, more: &str) -> anyhow::Result<()> {
        let (name, table, _) = &self.sinks[sink];
        let text = format!(
            "commit.idle_interval = '50ms'\n\
             retry = {{ attempts = 3, min_backoff = '10ms', max_backoff = '50ms' }}\n\
             source = {{ object = 'materialize.public.{}', key = ['k'] }}\n{more}\n\
             [sink]\nurl = '{}'\nstore = '{}'\n",
            table.name,
            self.kv.server.url(),
            name.replace('/', "-"),
        );
        self.write(&format!("sinks/{name}.toml"), &text)
    }

    /// Lets all sinks commit as rarely as by default while nothing changes. In tests, they do it more
    /// often.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn commit_rarely(&self) -> anyhow::Result<()> {
        self.commit_every("10s")
    }

    /// Sets `commit.idle_interval` of all sinks.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn commit_every(&self, interval: &str) -> anyhow::Result<()> {
        for (sink, (name, ..)) in self.sinks.iter().enumerate() {
            self.describe(sink, "")?;
            let file = self.path(&format!("sinks/{name}.toml"));
            let text = fs::read_to_string(&file)?
                .replace("'50ms'\nretry", &format!("'{interval}'\nretry"));
            fs::write(&file, text)?;
        }
        Ok(())
    }

    /// Starts `serve`, with more arguments.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn serve(&self, more: &[&str]) -> anyhow::Result<Host> {
        self.serve_in(more, &[])
    }

    /// The same with more environment variables.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn serve_in(&self, more: &[&str], variables: &[(&str, &str)]) -> anyhow::Result<Host> {
        let directory = self.path("");
        let arguments = [
            "serve".as_ref(),
            "--config-dir".as_ref(),
            directory.as_os_str(),
        ];
        let more = more.iter().map(AsRef::as_ref);
        let arguments: Vec<_> = arguments.into_iter().chain(more).collect();
        Host::start_in(
            &arguments,
            directory.parent().context("no folder")?,
            variables,
        )
    }

    /// Inserts a row into the table of a sink.
    ///
    /// # Errors
    /// When Materialize rejects it.
    pub async fn insert(&self, sink: usize, k: usize) -> anyhow::Result<()> {
        let table = &self.sinks[sink].1.name;
        let insert = format!("INSERT INTO {table} VALUES ({k}, 'v{k}')");
        self.kv.world.sql(&[&insert]).await.map(drop)
    }

    /// Waits until a sink has committed everything that was written so far, and checks its store.
    ///
    /// # Errors
    /// When that takes too long, the program ends, or the store does not hold the table.
    pub async fn caught_up(&self, sink: usize, host: &mut Host) -> anyhow::Result<()> {
        let (name, table, kv) = &self.sinks[sink];
        let stored = kv.caught_up(table, host).await;
        stored.map(drop).with_context(|| name.clone())
    }
}
