//! The steps of the demo.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use simulators::materialize::{ReplayOptions, Speed};
use simulators::{materialize, turbopuffer};
use tempfile::TempDir;
use tokio::process::Child;

use crate::program::{API_KEY, Program};
use crate::proof;
use crate::recording::Recording;
use crate::target::Target;

/// The replay speed: the recording's 90 seconds take three.
const SPEED: f64 = 30.0;

/// The recorded time between two progress lines.
const STEP_MS: u64 = 15_000;

/// The longest wait for a commit, or for the worker to stop.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The simulated servers. They stop when this is dropped.
pub struct Demo {
    materialize: materialize::Server,
    turbopuffer: turbopuffer::Server,
    target: Target,
    folder: TempDir,
}

/// The state of the target at the end.
#[non_exhaustive]
pub struct Outcome {
    /// The view.
    pub object: String,
    /// The number of its rows.
    pub rows: usize,
    /// The committed frontier.
    pub frontier: u64,
    /// The time from the first worker's start to the end of the stream.
    pub elapsed: Duration,
    /// The namespace that readers use.
    pub namespace: String,
    /// The number of requests that the target received.
    pub requests: usize,
    /// How the target differs from the view.
    pub differences: Vec<String>,
}

impl Demo {
    /// Starts the servers.
    ///
    /// # Errors
    /// Returns an error if there is no free port or temporary folder.
    pub async fn start() -> Result<Self> {
        let options = turbopuffer::Options {
            api_key: Some(API_KEY.into()),
            ..Default::default()
        };
        let turbopuffer = turbopuffer::Server::start(options).await?;
        Ok(Self {
            materialize: materialize::Server::start(materialize::Options::default()).await?,
            target: Target::new(turbopuffer.url())?,
            turbopuffer,
            folder: tempfile::tempdir().context("cannot create a directory; check TMPDIR")?,
        })
    }

    /// Runs the demo once with the `mz-wasm-sink` at `path`, and calls `report` with each line of
    /// progress. `rows` grows the stream.
    ///
    /// # Errors
    /// Returns an error if a worker or `verify` fails.
    pub async fn run(
        &self,
        path: &Path,
        rows: Option<u64>,
        report: &dyn Fn(&str),
    ) -> Result<Outcome> {
        let folder = self.folder.path();
        let to = self.turbopuffer.url();
        let program = Program {
            path,
            folder,
            materialize_url: self.materialize.url(),
        };
        report(&format!(
            "Materialize (simulated)  {}",
            program.materialize_url
        ));
        report(&format!("turbopuffer (simulated)  {to}"));
        // Compiles the component before the replay's clock starts.
        program.output(&["inspect", "turbopuffer"]).await?;

        let recording = Recording::extract(folder)?;
        let control = self.materialize.control();
        let speed = rows.map_or(Speed::Times(SPEED), |_| Speed::Max);
        let object = control.replay(&recording.path, ReplayOptions { speed, rows })?;
        let end = control
            .recording_end(&object)?
            .context("the recording has no end")?;
        program.configure(&object, &recording.columns[recording.key], &to)?;
        let announce = |command| {
            report("");
            report(&format!("$ mz-wasm-sink {command}"));
            [command]
        };
        // The replay waits at each step, so that a slow machine shows the same story.
        let advance = |steps_left: u64| {
            let wanted = end.saturating_sub(steps_left * STEP_MS);
            let limit = match steps_left {
                0 => u64::MAX,
                _ => wanted + STEP_MS / 3,
            };
            control.limit_replay(&object, limit).map(|()| wanted)
        };
        let follow = async |worker: &mut Child, steps_left: [u64; 2]| {
            for steps in steps_left {
                let wanted = advance(steps)?;
                let (frontier, namespace) = self.await_commit(&program, worker, wanted).await?;
                let count = self.target.documents(&namespace, &recording).await?.len();
                report(&format!("committed {frontier}: {count} rows in the target"));
            }
            anyhow::Ok(())
        };

        let started = Instant::now();
        advance(5)?;
        let mut worker = program.spawn(&announce("run"))?;
        follow(&mut worker, [5, 4]).await?;
        worker.kill().await?;
        report("killed the worker with SIGKILL; the next one resumes from its checkpoint");
        worker = program.spawn(&announce("run"))?;
        follow(&mut worker, [3, 2]).await?;
        worker.kill().await?;
        let lost_until = advance(1)?;
        while control.read_frontier(&object)? < lost_until {
            tokio::time::sleep(Duration::from_millis(20)).await;
            control.compact(&object, lost_until)?;
        }
        report(
            "killed it again, and Materialize lost its history; the next one sends the difference",
        );
        worker = program.spawn(&announce("run"))?;
        follow(&mut worker, [1, 0]).await?;
        let elapsed = started.elapsed();
        let status = program.output(&announce("status")).await?;
        status
            .lines()
            .filter(|line| line.starts_with("last gap"))
            .for_each(report);
        stop(worker).await?;

        let (_, namespace) = self.committed().await?;
        let id = self.target.oldest(&namespace).await?;
        self.target.delete(&namespace, &id).await?;
        report("");
        report(&format!(
            "stopped the worker, and deleted the document {id} behind its back"
        ));
        let verifying = "run --set verify.interval=24h --set verify.repair=true";
        let [command] = announce(verifying);
        worker = program.spawn(&Vec::from_iter(command.split(' ')))?;
        await_repair(&program, &mut worker, report).await?;
        program
            .output(&announce("verify"))
            .await?
            .lines()
            .for_each(report);
        stop(worker).await?;

        let (frontier, namespace) = self.committed().await?;
        let expected = proof::expected(&control, &object, frontier, recording.key)?;
        let found = self.target.documents(&namespace, &recording).await?;
        Ok(Outcome {
            object,
            rows: expected.len(),
            frontier,
            elapsed,
            namespace,
            requests: self.turbopuffer.requests().len(),
            differences: proof::compare(&expected, &found),
        })
    }

    /// Shell commands that show the view and the target.
    pub fn queries(&self, outcome: &Outcome) -> [String; 2] {
        let Outcome {
            object, namespace, ..
        } = outcome;
        let source = self.materialize.url();
        let target = self.turbopuffer.url();
        let query = r#"{"rank_by":["id","asc"],"limit":5,"include_attributes":true}"#;
        [
            format!("psql '{source}' -c 'SELECT * FROM {object} LIMIT 5'"),
            format!(
                "curl -s -H 'Authorization: Bearer {API_KEY}' -d '{query}' {target}/v2/namespaces/{namespace}/query"
            ),
        ]
    }

    async fn committed(&self) -> Result<(u64, String)> {
        self.target
            .committed()
            .await?
            .context("nothing was committed")
    }

    /// Waits until the frontier reaches `wanted`, and returns it with the active namespace.
    async fn await_commit(
        &self,
        program: &Program<'_>,
        worker: &mut Child,
        wanted: u64,
    ) -> Result<(u64, String)> {
        let mut last = 0;
        let mut advanced = Instant::now();
        loop {
            program.ensure_running(worker)?;
            match self.target.committed().await? {
                Some(commit) if commit.0 >= wanted => return Ok(commit),
                Some((frontier, _)) if frontier > last => {
                    (last, advanced) = (frontier, Instant::now())
                }
                _ => ensure!(
                    advanced.elapsed() < TIMEOUT,
                    "nothing was committed for {TIMEOUT:?}"
                ),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Waits until the worker has repaired the target, and reports what it says about that.
async fn await_repair(
    program: &Program<'_>,
    worker: &mut Child,
    report: &dyn Fn(&str),
) -> Result<()> {
    let started = Instant::now();
    while !program.log()?.contains("verification: ") {
        program.ensure_running(worker)?;
        let is_hopeful =
            started.elapsed() < TIMEOUT && !program.log()?.contains("could not be verified");
        ensure!(
            is_hopeful,
            "the worker made no comparison: {}",
            program.log()?
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let log = program.log()?;
    for start in ["the target differs", "repaired "] {
        let (at, _) = (log.match_indices(start).next())
            .with_context(|| format!("the worker did not repair the target: {log}"))?;
        let message = log[at..].lines().next().unwrap_or_default();
        report(message.split(" sink_id=").next().unwrap_or(message));
    }
    Ok(())
}

async fn stop(mut worker: Child) -> Result<()> {
    let id = worker.id().context("the worker has exited")?;
    kill(Pid::from_raw(id.try_into()?), Signal::SIGTERM)?;
    let status = tokio::time::timeout(TIMEOUT, worker.wait())
        .await
        .context("the worker did not stop")??;
    ensure!(status.success(), "the worker stopped with {status}");
    Ok(())
}
