//! Measures the PostgreSQL and Redis sinks with network delay to Materialize and to the target.
//!
//! The local runs pass through the same proxies without delay, so that the proxies' CPU time does not affect
//! the ratio. A snapshot is measured from the start of the program to its commit.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tempfile::TempDir;

use crate::delay::DelayProxy;
use crate::postgres::source::Source;
use crate::process::Process;
use crate::{median_of, postgres, redis, start};

/// How much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows of the snapshot.
    #[arg(long, default_value_t = 2_000_000)]
    rows: u64,
    /// The round-trip time to each server.
    #[arg(long, default_value_t = 20)]
    round_trip_ms: u64,
    /// Rounds, in which local and distant runs alternate; the median counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Folder with the release binaries.
    #[arg(long, hide = true)]
    binaries: PathBuf,
}

const COMMITS: usize = 21;
const CHANGES_PER_COMMIT: u64 = 5;

/// Measures everything and prints it.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    let targets = [
        Target::Postgres(Box::new(postgres::target::Target::start().await?)),
        Target::Redis(Box::new(redis_server::Server::start(&[]).await?)),
    ];
    for target in targets {
        let bench = Bench {
            arguments,
            target,
            round_trip: Duration::from_millis(arguments.round_trip_ms),
            folder: tempfile::tempdir()?,
        };
        println!("{}, {:?} away", bench.target.sink(), bench.round_trip);
        // This comes first because it compiles the component.
        bench.round_trips().await?;
        bench.snapshots().await?;
    }
    Ok(())
}

struct Bench<'a> {
    arguments: &'a Arguments,
    target: Target,
    round_trip: Duration,
    folder: TempDir,
}

/// The proxies for Materialize and for the target.
type Network = [DelayProxy; 2];

impl Bench<'_> {
    async fn snapshots(&self) -> Result<()> {
        let rows = self.arguments.rows;
        let mut command = Command::new(self.arguments.binaries.join("materialize-sim"));
        let (_materialize, url) = Process::server(command.args(["--bench", &rows.to_string()]))?;
        let mut rates = [Vec::new(), Vec::new()];
        for _ in 0..self.arguments.rounds {
            for (rates, round_trip) in rates.iter_mut().zip([Duration::ZERO, self.round_trip]) {
                self.target.clear().await?;
                let network = self.network(&url, round_trip).await?;
                let started = Instant::now();
                let mut sink = self.start(&network)?;
                self.target.committed(&mut sink, 1).await?;
                rates.push(rows as f64 / started.elapsed().as_secs_f64());
                self.target.check_count(rows).await?;
            }
        }
        let [local, distant] = rates.map(|rates| median_of(rates, |rate| *rate));
        println!(
            "  snapshot of {rows} rows: {distant:.0} rows/s, {:.2} of the local {local:.0} (aim 0.7)",
            distant / local
        );
        Ok(())
    }

    async fn round_trips(&self) -> Result<()> {
        let materialize =
            materialize_sim::Server::start(materialize_sim::Options::default()).await?;
        let mut source = Source::new(materialize.control())?;
        let network = self.network(&materialize.url(), self.round_trip).await?;
        let mut sink = self.start(&network)?;
        self.target.committed(&mut sink, 1).await?;
        sink.stop().await?;

        let time = source.commit(CHANGES_PER_COMMIT)?;
        let restart = Cost::of(&network, async {
            sink = self.start(&network)?;
            self.target.committed(&mut sink, time + 1).await
        });
        restart.await?.print("restart, up to its first commit");

        let mut commits = Vec::new();
        for _ in 0..COMMITS {
            // The response to the previous commit is still in transit.
            tokio::time::sleep(self.round_trip).await;
            let commit = Cost::of(&network, async {
                let time = source.commit(CHANGES_PER_COMMIT)?;
                self.target.committed(&mut sink, time + 1).await
            });
            commits.push(commit.await?);
        }
        median_of(commits, |cost| cost.elapsed.as_secs_f64()).print("commit");
        Ok(())
    }

    async fn network(&self, materialize: &str, round_trip: Duration) -> Result<Network> {
        Ok([
            DelayProxy::start(materialize, round_trip).await?,
            DelayProxy::start(&self.target.url(), round_trip).await?,
        ])
    }

    fn start(&self, network: &Network) -> Result<Process> {
        let [materialize, target] = network.each_ref().map(DelayProxy::url);
        let section = match self.target {
            Target::Postgres(_) => "postgres",
            Target::Redis(_) => "capabilities.redis",
        };
        let config = self.folder.path().join("bench.toml");
        let text = format!(
            "version = 2\nsink_id = 'bench'\nmaterialize.url = '{materialize}'\n\
             source = {{ object = 'bench', key = 'id' }}\n{section}.main.url = '{target}'\n"
        );
        std::fs::write(&config, text)?;
        let component = self.target.sink().as_ref();
        start::program(&self.arguments.binaries, component, &config)
    }
}

/// The duration of an operation, and its round trips on all connections.
struct Cost {
    elapsed: Duration,
    round_trips: [u64; 2],
}

impl Cost {
    async fn of(network: &Network, operation: impl Future<Output = Result<()>>) -> Result<Self> {
        let before = network.each_ref().map(DelayProxy::round_trips);
        let started = Instant::now();
        operation.await?;
        Ok(Self {
            elapsed: started.elapsed(),
            round_trips: [0, 1].map(|side| network[side].round_trips() - before[side]),
        })
    }

    fn print(&self, name: &str) {
        let [materialize, target] = self.round_trips;
        println!(
            "  {name}: {} ms, {materialize} round trips to Materialize and {target} to the target",
            self.elapsed.as_millis()
        );
    }
}

enum Target {
    Postgres(Box<postgres::target::Target>),
    Redis(Box<redis_server::Server>),
}

impl Target {
    fn sink(&self) -> &'static str {
        match self {
            Self::Postgres(_) => "postgres",
            Self::Redis(_) => "redis",
        }
    }

    fn url(&self) -> String {
        match self {
            Self::Postgres(target) => target.url(),
            Self::Redis(server) => server.url(),
        }
    }

    async fn clear(&self) -> Result<()> {
        match self {
            Self::Postgres(target) => {
                target.run("DROP TABLE bench, mz_wasm_sink").await?;
                target.settle().await
            }
            Self::Redis(server) => server.query(&["FLUSHALL"]).await,
        }
    }

    async fn committed(&self, sink: &mut Process, frontier: u64) -> Result<()> {
        match self {
            Self::Postgres(target) => target.committed(sink, frontier).await,
            Self::Redis(server) => redis::committed(server, sink, frontier).await,
        }
    }

    async fn check_count(&self, rows: u64) -> Result<()> {
        match self {
            Self::Postgres(target) => target.check_count("bench", rows).await,
            Self::Redis(server) => {
                // One key holds the checkpoint.
                let keys: u64 = server.query(&["DBSIZE"]).await?;
                ensure!(keys == rows + 1, "Redis has {keys} keys for {rows} rows");
                Ok(())
            }
        }
    }
}
