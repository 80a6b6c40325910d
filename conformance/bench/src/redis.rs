//! Compares the Redis sink with `redis-cli --pipe` and with a loop in Python, on one real server.
//!
//! The sink and the loop also read from the simulated Materialize in the measured time. `redis-cli` gets a
//! file with the sink's own keys and values.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use redis_server::Server;
use serde_json::Value;

use crate::postgres::source::Source;
use crate::process::Process;
use crate::{Built, median_of, start};

/// Where things are, and how much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows of the snapshot.
    #[arg(long, default_value_t = 500_000)]
    rows: u64,
    /// Commits of 1,000 changes after the snapshot.
    #[arg(long, default_value_t = 200)]
    commits: u64,
    /// Rounds, in which all take turns; the median counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    #[command(flatten)]
    built: Built,
    /// A Python with psycopg and redis-py.
    #[arg(long, hide = true)]
    python: PathBuf,
}

const CHANGES: u64 = 1000;

/// Id, start, microseconds, command, and the client's address and name.
type SlowLogEntry = (u64, u64, u64, Vec<Vec<u8>>, String, String);

/// Measures everything and prints it.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    let server = Server::start(&["slowlog-log-slower-than 200", "slowlog-max-len 100000"]).await?;
    let folder = tempfile::tempdir()?;
    let bench = Bench {
        arguments,
        server,
        folder: folder.path(),
    };
    println!(
        "{:<44} {:>9} {:>9} {:>9} {:>5}",
        "", "sink/s", "peer/s", "ratio", "aim"
    );
    let print = |name: &str, rows: u64, runs: Vec<(f64, f64)>, aim: f64| {
        let (sink, peer) = (
            median_of(runs.clone(), |run| run.0).0,
            median_of(runs, |run| run.1).1,
        );
        println!(
            "{name:<44} {:>9.0} {:>9.0} {:>9.2} {aim:>5}",
            rows as f64 / sink,
            rows as f64 / peer,
            peer / sink
        );
    };
    print(
        "snapshot, against redis-cli --pipe",
        arguments.rows,
        bench.snapshots().await?,
        0.6,
    );
    let log: Vec<SlowLogEntry> = bench.server.query(&["SLOWLOG", "GET", "-1"]).await?;
    let mut micros: Vec<_> = log
        .iter()
        .filter(|entry| entry.3[0] == b"EVAL")
        .map(|entry| entry.2)
        .collect();
    micros.sort_unstable();
    print(
        "changes, against psycopg and redis-py",
        arguments.commits * CHANGES,
        bench.changes().await?,
        3.0,
    );
    let millis = |percent: usize| {
        micros
            .get(micros.len().saturating_sub(1) * percent / 100)
            .map_or(0.0, |micros| *micros as f64 / 1e3)
    };
    println!(
        "a piece of a snapshot blocks the server for: median {:.1} ms, p99 {:.1} ms, longest {:.1} ms (aim 10)",
        millis(50),
        millis(99),
        millis(100)
    );
    Ok(())
}

struct Bench<'a> {
    arguments: &'a Arguments,
    server: Server,
    folder: &'a Path,
}

impl Bench<'_> {
    /// The seconds of the sink and of its peer in each round.
    async fn snapshots(&self) -> Result<Vec<(f64, f64)>> {
        let rows = self.arguments.rows;
        let mut command = Command::new(self.arguments.built.binaries.join("materialize-sim"));
        let (_materialize, url) = Process::server(command.args(["--bench", &rows.to_string()]))?;
        // This also compiles the component.
        drop(self.start_sink(&url).await?);
        let file = self.folder.join("commands");
        let mut commands = std::io::BufWriter::new(std::fs::File::create(&file)?);
        for keys in self
            .server
            .query::<Vec<String>>(&["KEYS", "bench:*"])
            .await?
            .chunks(10_000)
        {
            let values: Vec<String> = self
                .server
                .query(&[&["MGET".to_owned()], keys].concat())
                .await?;
            for (key, value) in keys.iter().zip(values) {
                write!(
                    commands,
                    "*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${}\r\n{value}\r\n",
                    key.len(),
                    value.len()
                )?;
            }
        }
        commands.flush()?;
        let mut runs = Vec::new();
        for _ in 0..self.arguments.rounds {
            let (_, sink) = self.start_sink(&url).await?;
            ensure!(
                self.server.query::<u64>(&["DBSIZE"]).await? == rows + 1,
                "the sink has lost rows"
            );
            self.server.query::<()>(&["FLUSHALL"]).await?;
            let mut command = Command::new("redis-cli");
            command
                .args(["-p", &self.server.port.to_string(), "--pipe"])
                .stdin(std::fs::File::open(&file)?)
                .stdout(Stdio::null());
            let started = Instant::now();
            Process::start(&mut command)?.finished().await?;
            runs.push((sink, started.elapsed().as_secs_f64()));
            ensure!(
                self.server.query::<u64>(&["DBSIZE"]).await? == rows,
                "redis-cli has lost rows"
            );
        }
        Ok(runs)
    }

    async fn changes(&self) -> Result<Vec<(f64, f64)>> {
        let materialize =
            materialize_sim::Server::start(materialize_sim::Options::default()).await?;
        let (url, mut source) = (materialize.url(), Source::new(materialize.control())?);
        let mut runs = Vec::new();
        for _ in 0..self.arguments.rounds {
            let (mut sink, _) = self.start_sink(&url).await?;
            source.stall(true);
            let first = source.commit(CHANGES)?;
            let last =
                (1..self.arguments.commits).try_fold(first, |_, _| source.commit(CHANGES))?;
            let started = Instant::now();
            source.stall(false);
            committed(&self.server, &mut sink, last + 1).await?;
            let seconds = started.elapsed().as_secs_f64();
            drop(sink);

            let mut command = tokio::process::Command::new(&self.arguments.python);
            command
                .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("python/redis_loop.py"))
                .stderr(Stdio::inherit());
            let subscribe = format!(
                "SUBSCRIBE bench ENVELOPE UPSERT (KEY (id)) WITH (SNAPSHOT = false) AS OF {} UP TO {}",
                first - 1,
                last + 1
            );
            command
                .env("SUBSCRIBE", subscribe)
                .env("MATERIALIZE_URL", &url)
                .env("REDIS_URL", self.server.url());
            let output = command.output().await?;
            ensure!(output.status.success(), "the loop in Python has failed");
            runs.push((seconds, serde_json::from_slice(&output.stdout)?));
        }
        Ok(runs)
    }

    /// Starts the sink on an empty server, and returns it with the seconds until its first commit.
    async fn start_sink(&self, materialize: &str) -> Result<(Process, f64)> {
        self.server.query::<()>(&["FLUSHALL"]).await?;
        let config = self.folder.join("bench.toml");
        let text = format!(
            "version = 2\nsink_id = 'bench'\nmaterialize.url = '{materialize}'\nsource = {{ object = 'bench', key = 'id' }}\ncapabilities.redis.main.url = '{}'\n",
            self.server.url()
        );
        std::fs::write(&config, text)?;
        let started = Instant::now();
        let mut sink = start::program(
            &self.arguments.built.binaries,
            &self.arguments.built.component,
            &config,
        )?;
        committed(&self.server, &mut sink, 1).await?;
        Ok((sink, started.elapsed().as_secs_f64()))
    }
}

/// Waits until the sink with the id `bench` has committed this frontier.
pub async fn committed(server: &Server, sink: &mut Process, frontier: u64) -> Result<()> {
    loop {
        let text: Option<String> = server
            .query(&["HGET", "mz-wasm-sink:bench", "checkpoint"])
            .await?;
        let checkpoint: Value = serde_json::from_str(text.as_deref().unwrap_or("null"))?;
        if checkpoint["frontier"]
            .as_str()
            .unwrap_or("0")
            .parse::<u64>()?
            >= frontier
        {
            return Ok(());
        }
        sink.check_running()?;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
