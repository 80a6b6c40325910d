//! Times single commits of a sink that also has a large view.
//!
//! A second view gets one row after another, and each is timed from its commit in Materialize until a
//! reader sees it.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use materialize_sim::{Column, Control, Server};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::probe_target::ProbeTarget;
use crate::process::Process;
use crate::program::Program;

/// The time between two commits.
pub const PAUSE: Duration = Duration::from_millis(10);

/// How often the target is read. This is the error of a measurement.
const POLL: Duration = Duration::from_millis(1);

/// A target server and the configuration of a sink for the views `bench` and `probe`.
pub struct Probe {
    /// The server that the sink writes to.
    pub target: ProbeTarget,
    control: Control,
    config: String,
    next: i64,
    folder: TempDir,
}

impl Probe {
    /// Adds the view `probe` to a server that has the view `bench`, and lets `program` load both.
    pub async fn load(
        materialize: &Server,
        target: ProbeTarget,
        program: &Program,
    ) -> Result<Self> {
        let control = materialize.control();
        control.create_table("probe", vec![Column::new("id", "bigint")?], Some(3_600_000))?;
        control.set_proved_key("probe", &[0])?;
        control.set_proved_key("bench", &[0])?;
        let config = format!(
            "version = 2\nsink_id = 'bench'\nmaterialize.url = {}\n{}\n\
             source.views = [{{ object = 'bench', key = ['id'] }}, {{ object = 'probe', key = ['id'] }}]",
            json!(materialize.url()),
            target.setting(),
        );
        let mut probe = Self {
            target,
            control,
            config,
            next: 0,
            folder: tempfile::tempdir()?,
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
        let started = Instant::now();
        let row = vec![Some(self.next.to_string())];
        self.control.apply("probe", vec![(row, 1)])?;
        while !self.target.has_probe(self.next).await? {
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
