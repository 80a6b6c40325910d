//! Times single commits of a sink that also has a large view.
//!
//! A second view gets one row after another, and each is timed from its commit in Materialize until a
//! reader sees it.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use materialize_sim::{Column, Control, Server};
use postgres_server::{Cluster, Options};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_postgres::Client;

use crate::process::Process;
use crate::program::Program;

/// The time between two commits.
pub const PAUSE: Duration = Duration::from_millis(10);

/// How often the target is read. This is the error of a measurement.
const POLL: Duration = Duration::from_millis(1);

/// A PostgreSQL server and the configuration of a sink for the views `bench` and `probe`.
pub struct Probe {
    /// A connection to the sink's database.
    pub client: Client,
    control: Control,
    config: String,
    next: i64,
    folder: TempDir,
    _cluster: Cluster,
}

impl Probe {
    /// Adds the view `probe` to a server that has the view `bench`, and lets `program` load both.
    pub async fn load(materialize: &Server, program: &Program) -> Result<Self> {
        let control = materialize.control();
        control.create_table("probe", vec![Column::new("id", "bigint")?], Some(3_600_000))?;
        control.set_proved_key("probe", &[0])?;
        control.set_proved_key("bench", &[0])?;
        let cluster = Cluster::start(Options::default()).await?;
        let database = cluster.database().await?;
        let config = format!(
            "version = 2\nsink_id = 'bench'\nmaterialize.url = {}\npostgres.main.url = {}\n\
             source.views = [{{ object = 'bench', key = ['id'] }}, {{ object = 'probe', key = ['id'] }}]",
            json!(materialize.url()),
            json!(database.url()),
        );
        let mut probe = Self {
            client: database.connect().await?,
            control,
            config,
            next: 0,
            folder: tempfile::tempdir()?,
            _cluster: cluster,
        };
        probe.start(program, "").await?.stop().await?;
        Ok(probe)
    }

    /// Starts a worker with further settings, and waits for its first commit.
    pub async fn start(&mut self, program: &Program, settings: &str) -> Result<Process> {
        let file = self.folder.path().join("bench.toml");
        std::fs::write(&file, format!("{}\n{settings}", self.config))?;
        let mut worker = Process::start(&mut program.run(&file))?;
        self.commit(&mut worker).await?;
        Ok(worker)
    }

    /// Inserts a row, and returns the milliseconds until the target has it.
    pub async fn commit(&mut self, worker: &mut Process) -> Result<f64> {
        tokio::time::sleep(PAUSE).await;
        self.next += 1;
        let select = format!("SELECT FROM probe WHERE id = {}", self.next);
        let started = Instant::now();
        let row = vec![Some(self.next.to_string())];
        self.control.apply("probe", vec![(row, 1)])?;
        // The table does not exist before the first commit.
        while !matches!(self.client.query_typed(&select, &[]).await, Ok(rows) if !rows.is_empty()) {
            worker.check_running()?;
            tokio::time::sleep(POLL).await;
        }
        Ok(started.elapsed().as_secs_f64() * 1000.0)
    }

    /// The stored result of the worker's last comparison.
    pub fn verification(&self) -> Result<Option<Value>> {
        let state = self.folder.path().join("mz-wasm-sink/bench.sink");
        for file in std::fs::read_dir(state).context("no state")? {
            let path = file?.path();
            if path
                .extension()
                .is_some_and(|extension| extension == "verified")
            {
                return Ok(Some(serde_json::from_slice(&std::fs::read(path)?)?));
            }
        }
        Ok(None)
    }
}
