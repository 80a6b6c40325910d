//! Compares the Redis sink with `redis-cli --pipe` and with a loop in Python, on one real server.
//!
//! The sink and the loop also read from the simulated Materialize in the measured time. `redis-cli` gets a
//! file with the sink's own keys and values, in the order of the rows.
//!
//! A second file has the order of `KEYS`, which is that of the server's hash table. No loader knows that
//! order, and it spares the server a cache miss for each key, so it is shown but is not the baseline.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use redis_server::Server;
use serde_json::Value;

use crate::Built;
use crate::postgres::source::Source;
use crate::process::Process;
use crate::program::{Entrant, Lineup, Program};
use crate::spread::Spread;

/// Where things are, and how much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows of the snapshot.
    #[arg(long, default_value_t = 500_000)]
    rows: u64,
    /// Commits of 1,000 changes after the snapshot. With 0, only the snapshot is measured.
    #[arg(long, default_value_t = 200)]
    commits: u64,
    #[command(flatten)]
    lineup: Lineup,
    #[command(flatten)]
    built: Built,
    /// A Python with psycopg and redis-py.
    #[arg(long, hide = true)]
    python: PathBuf,
}

const CHANGES: u64 = 1000;

const SORTED_SETS: u64 = 100;
const AS_SORTED_SETS: &str =
    "sink.views.bench = { format = 'zset', key = 'board:{a}', member = 'id', score = 'price' }";

/// Id, start, microseconds, command, and the client's address and name.
type SlowLogEntry = (u64, u64, u64, Vec<Vec<u8>>, String, String);

/// The seconds that a run took, and the CPU seconds of its client and of the server.
struct Run {
    seconds: f64,
    cpu_seconds: f64,
    server_cpu_seconds: f64,
}

/// Measures everything and prints it.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    let server = Server::start(&["slowlog-log-slower-than 200", "slowlog-max-len 100000"]).await?;
    let folder = tempfile::tempdir()?;
    let bench = Bench {
        arguments,
        programs: arguments
            .lineup
            .programs(arguments.built.program(), "redis"),
        server,
        folder: folder.path(),
    };
    bench.snapshots().await?;
    let log: Vec<SlowLogEntry> = bench.server.query(&["SLOWLOG", "GET", "-1"]).await?;
    let mut micros: Vec<_> = log
        .iter()
        .filter(|entry| entry.3[0] == b"EVAL")
        .map(|entry| entry.2)
        .collect();
    micros.sort_unstable();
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
    bench.sorted_sets().await?;
    if arguments.commits > 0 {
        bench.changes().await?;
    }
    Ok(())
}

/// Prints a table. The last entrant is the baseline.
fn print<B>(title: &str, rows: u64, entrants: &[Entrant<'_, B>], runs: &[Vec<Run>]) {
    println!(
        "{title:<32} {:>24} {:>18} {:>18} {:>18}",
        "rows/s", "ratio", "own CPU s", "server CPU s"
    );
    let rate = |run: &Run| rows as f64 / run.seconds;
    for (entrant, own) in entrants.iter().zip(runs) {
        println!(
            "{:<32} {:24} {:18.2} {:18.2} {:18.2}",
            entrant.name(),
            Spread::of(own, rate),
            Spread::of_ratio(own, &runs[runs.len() - 1], rate),
            Spread::of(own, |run| run.cpu_seconds),
            Spread::of(own, |run| run.server_cpu_seconds),
        );
    }
}

struct Bench<'a> {
    arguments: &'a Arguments,
    programs: Vec<Program>,
    server: Server,
    folder: &'a Path,
}

impl Bench<'_> {
    async fn snapshots(&self) -> Result<()> {
        let rows = self.arguments.rows;
        let mut command = Command::new(self.arguments.built.binaries.join("materialize-sim"));
        let (_materialize, url) = Process::server(command.args(["--bench", &rows.to_string()]))?;
        drop(self.start_sink(&self.programs[0], &url, "").await?);
        let by_row = Vec::from_iter((0..rows).map(|id| format!("bench:{id}")));
        let by_bucket: Vec<String> = self.server.query(&["KEYS", "bench:*"]).await?;
        let baselines = [
            (
                self.write_commands("by-bucket", &by_bucket).await?,
                "redis-cli --pipe, as KEYS lists",
            ),
            (
                self.write_commands("by-row", &by_row).await?,
                "redis-cli --pipe",
            ),
        ];
        let entrants = Entrant::all(&self.programs, baselines);
        let runs = self
            .arguments
            .lineup
            .take_turns(&entrants, async |entrant| {
                let (run, keys) = match entrant {
                    // The sink also stores its checkpoint.
                    Entrant::Sink(program) => {
                        (self.start_sink(program, &url, "").await?.1, rows + 1)
                    }
                    Entrant::Baseline(file, _) => (self.pipe(file).await?, rows),
                };
                let found: u64 = self.server.query(&["DBSIZE"]).await?;
                ensure!(found == keys, "{} has lost rows", entrant.name());
                Ok(run)
            });
        print("a snapshot (aim 0.7)", rows, &entrants, &runs.await?);
        Ok(())
    }

    /// Only this build takes part, because an earlier one may have no sorted sets.
    async fn sorted_sets(&self) -> Result<()> {
        let rows = self.arguments.rows;
        let mut command = Command::new(self.arguments.built.binaries.join("materialize-sim"));
        command.args([
            "--bench",
            &rows.to_string(),
            "--bench-tenants",
            &SORTED_SETS.to_string(),
        ]);
        let (_materialize, url) = Process::server(&mut command)?;
        drop(
            self.start_sink(&self.programs[0], &url, AS_SORTED_SETS)
                .await?,
        );
        let file = self.write_additions().await?;
        let entrants = Entrant::all(&self.programs[..1], [(file, "redis-cli --pipe")]);
        let load = async |entrant: &Entrant<'_, PathBuf>| {
            let run = match entrant {
                Entrant::Sink(program) => self.start_sink(program, &url, AS_SORTED_SETS).await?.1,
                Entrant::Baseline(file, _) => self.pipe(file).await?,
            };
            let mut members = 0;
            for set in 0..SORTED_SETS {
                members += self
                    .server
                    .query::<u64>(&["ZCARD", &format!("board:{set}")])
                    .await?;
            }
            ensure!(members == rows, "{} has lost rows", entrant.name());
            Ok(run)
        };
        let runs = self.arguments.lineup.take_turns(&entrants, load).await?;
        print("100 sorted sets (aim 0.6)", rows, &entrants, &runs);
        Ok(())
    }

    /// Writes a file with a ZADD for each current member of the sorted sets, in the order of the rows.
    async fn write_additions(&self) -> Result<PathBuf> {
        let mut additions = BTreeMap::new();
        for key in (0..SORTED_SETS).map(|set| format!("board:{set}")) {
            let command = ["ZRANGE", &key, "0", "-1", "WITHSCORES"];
            for (id, score) in self.server.query::<Vec<(u64, f64)>>(&command).await? {
                let words = ["ZADD", &key, &score.to_string(), &id.to_string()];
                let words = words.map(|word| format!("${}\r\n{word}\r\n", word.len()));
                additions.insert(id, format!("*4\r\n{}", words.concat()));
            }
        }
        let file = self.folder.join("additions");
        std::fs::write(&file, String::from_iter(additions.into_values()))?;
        Ok(file)
    }

    /// Writes a file with a SET for each of these keys and its current value.
    async fn write_commands(&self, name: &str, keys: &[String]) -> Result<PathBuf> {
        let file = self.folder.join(name);
        let mut commands = std::io::BufWriter::new(std::fs::File::create(&file)?);
        for keys in keys.chunks(10_000) {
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
        Ok(file)
    }

    async fn pipe(&self, commands: &Path) -> Result<Run> {
        self.server.query::<()>(&["FLUSHALL"]).await?;
        let mut command = Command::new("redis-cli");
        command
            .args(["-p", &self.server.port.to_string(), "--pipe"])
            .stdin(std::fs::File::open(commands)?)
            .stdout(Stdio::null());
        self.timed(async { Ok(Process::start(&mut command)?.finished().await?.cpu_seconds) })
            .await
    }

    async fn changes(&self) -> Result<()> {
        let entrants = Entrant::all(&self.programs, [((), "psycopg and redis-py")]);
        let changes = async |entrant: &Entrant<'_, ()>| self.commit_changes(entrant).await;
        let runs = self.arguments.lineup.take_turns(&entrants, changes).await?;
        let rows = self.arguments.commits * CHANGES;
        print("changes (aim 3)", rows, &entrants, &runs);
        Ok(())
    }

    async fn commit_changes(&self, entrant: &Entrant<'_, ()>) -> Result<Run> {
        let materialize =
            materialize_sim::Server::start(materialize_sim::Options::default()).await?;
        let url = materialize.url();
        let mut source = Source::new(materialize.control())?;
        let program = match entrant {
            Entrant::Sink(program) => program,
            Entrant::Baseline(..) => &self.programs[0],
        };
        let (mut sink, _) = self.start_sink(program, &url, "").await?;
        source.stall(true);
        let first = source.commit(CHANGES)?;
        let last = (1..self.arguments.commits).try_fold(first, |_, _| source.commit(CHANGES))?;
        if let Entrant::Sink(_) = entrant {
            let before = sink.usage()?.cpu_seconds;
            let catch_up = async {
                source.stall(false);
                committed(&self.server, &mut sink, last + 1).await?;
                Ok(sink.usage()?.cpu_seconds - before)
            };
            return self.timed(catch_up).await;
        }
        drop(sink);
        source.stall(false);
        let subscribe = format!(
            "SUBSCRIBE bench ENVELOPE UPSERT (KEY (id)) WITH (SNAPSHOT = false) AS OF {} UP TO {}",
            first - 1,
            last + 1
        );
        let output = self.folder.join("seconds");
        let mut command = Command::new(&self.arguments.python);
        command
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("python/redis_loop.py"))
            .env("SUBSCRIBE", subscribe)
            .env("MATERIALIZE_URL", &url)
            .env("REDIS_URL", self.server.url())
            .stdout(std::fs::File::create(&output)?);
        let run = self
            .timed(async { Ok(Process::start(&mut command)?.finished().await?.cpu_seconds) })
            .await?;
        // The loop reports its own time, which leaves out the start of Python.
        let seconds = serde_json::from_slice(&std::fs::read(output)?)?;
        Ok(Run { seconds, ..run })
    }

    /// Starts the sink on an empty server, and returns it with the run up to its first commit.
    async fn start_sink(
        &self,
        program: &Program,
        materialize: &str,
        settings: &str,
    ) -> Result<(Process, Run)> {
        self.server.query::<()>(&["FLUSHALL"]).await?;
        let folder = tempfile::tempdir_in(self.folder)?.keep();
        let config = folder.join("bench.toml");
        let text = format!(
            "version = 2\nsink_id = 'bench'\nmaterialize.url = '{materialize}'\nsource = {{ object = 'bench', key = 'id' }}\ncapabilities.redis.main.url = '{}'\n{settings}",
            self.server.url()
        );
        std::fs::write(&config, text)?;
        let mut sink = Process::start(&mut program.run(&config))?;
        let snapshot = async {
            committed(&self.server, &mut sink, 1).await?;
            Ok(sink.usage()?.cpu_seconds)
        };
        let run = self.timed(snapshot).await?;
        Ok((sink, run))
    }

    /// Measures `work`, which returns the CPU seconds of its client.
    async fn timed(&self, work: impl Future<Output = Result<f64>>) -> Result<Run> {
        let started = Instant::now();
        let before = self.server_cpu_seconds().await?;
        let cpu_seconds = work.await?;
        Ok(Run {
            seconds: started.elapsed().as_secs_f64(),
            cpu_seconds,
            server_cpu_seconds: self.server_cpu_seconds().await? - before,
        })
    }

    async fn server_cpu_seconds(&self) -> Result<f64> {
        let info: String = self.server.query(&["INFO", "cpu"]).await?;
        let fields = info.lines().filter_map(|line| line.split_once(':'));
        let used = fields.filter(|(name, _)| ["used_cpu_sys", "used_cpu_user"].contains(name));
        used.map(|(_, seconds)| Ok(seconds.parse::<f64>()?)).sum()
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
