//! Measures how soon a successor, a repair and a replay get the sink of a worker that never pauses.
//!
//! The time runs from the start of the new process until the checkpoint has its epoch. Every process reaches
//! the checkpoint, in the target or in the host's PostgreSQL store, through a proxy with network delay.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use materialize_sim::{Options, Server};
use mz_sink_core::checkpoint::Checkpoint;
use serde_json::json;

use crate::Built;
use crate::blind_store::BlindStore;
use crate::delay::DelayProxy;
use crate::postgres::TABLE;
use crate::postgres::source::{create_table, row};
use crate::postgres::target::Target;
use crate::process::Process;
use crate::program::{Lineup, Program};

/// The time that the target takes for a batch. Redis is not slowed down.
const BATCH: Duration = Duration::from_millis(300);
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(30);

/// How much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// The round-trip times to the checkpoint.
    #[arg(long, value_delimiter = ',', default_values_t = [0, 5, 50])]
    round_trip_ms: Vec<u64>,
    /// The sinks, which are transactional, convergent, at-least-once and leased.
    #[arg(long, value_delimiter = ',', default_values = SINKS, value_parser = SINKS)]
    sink: Vec<String>,
    #[command(flatten)]
    lineup: Lineup,
    #[command(flatten)]
    built: Built,
}

const SINKS: [&str; 4] = ["postgres", "redis", "webhook", "leased"];

/// Measures and prints.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    let postgres = Target::start().await?;
    let redis = redis_server::Server::start(&[]).await?;
    println!(
        "{:<40} sink      round trip  slowest s: resnapshot  successor  repair  replay",
        ""
    );
    for sink in &arguments.sink {
        let component = match sink.as_str() {
            "leased" => arguments.built.component.clone(),
            name => name.into(),
        };
        let own = Program::own(&arguments.built.binaries, &component);
        let programs = arguments.lineup.programs(own, &component);
        for round_trip in arguments
            .round_trip_ms
            .iter()
            .copied()
            .map(Duration::from_millis)
        {
            let site = Site {
                sink,
                postgres: &postgres,
                redis: &redis,
            };
            let measure = async |program: &Program| site.run(program, round_trip).await;
            let results = arguments.lineup.take_turns(&programs, measure).await?;
            for (program, rounds) in programs.iter().zip(results) {
                let [resnapshot, successor, repair, replay] =
                    [3, 0, 1, 2].map(|step| {
                        match rounds.iter().filter_map(|times| times[step]).max() {
                            None => "-".into(),
                            Some(time) if time >= TIMEOUT => "never".into(),
                            Some(time) => format!("{:.1}", time.as_secs_f64()),
                        }
                    });
                println!(
                    "{:<40} {sink:<9} {round_trip:>10.0?} {resnapshot:>22} {successor:>10} {repair:>7} {replay:>7}",
                    program.name
                );
            }
        }
    }
    println!("aim: 5 s and one batch of {BATCH:?}");
    Ok(())
}

struct Site<'a> {
    sink: &'a str,
    postgres: &'a Target,
    redis: &'a redis_server::Server,
}

impl Site<'_> {
    /// Returns the times of a successor, a repair, a replay and `resnapshot`. Only PostgreSQL rejects a row
    /// here, and only it and Redis can be compared with their view.
    async fn run(&self, program: &Program, round_trip: Duration) -> Result<[Option<Duration>; 4]> {
        self.postgres.drop_tables().await?;
        self.redis.query::<()>(&["FLUSHALL"]).await?;
        let options = Options {
            tick: CHANGE_INTERVAL,
            ..Options::default()
        };
        let materialize = Server::start(options).await?;
        let control = materialize.control();
        create_table(&control, 3)?;
        control.set_proved_key(TABLE, &[0])?;
        let endpoint = BlindStore::slow(BATCH).await?;
        let folder = tempfile::tempdir()?;
        let server = if self.sink == "redis" {
            self.redis.url()
        } else {
            self.postgres.url()
        };
        let proxy = DelayProxy::start(&server, round_trip).await?;
        let config = folder.path().join("bench.toml");
        let settings = self.settings(&proxy.url(), endpoint.url());
        let common = format!(
            "version = 2\nsink_id = 'bench'\nmaterialize.url = '{}'\nsource.object = '{TABLE}'
commit.interval = '0s'\nverify.on_start = false\n",
            materialize.url()
        );
        std::fs::write(&config, common + &settings)?;

        let traffic = async {
            for version in 0.. {
                control.apply(TABLE, vec![(row(0, version), -1), (row(0, version + 1), 1)])?;
                tokio::time::sleep(CHANGE_INTERVAL).await;
            }
            anyhow::Ok(())
        };
        let takeovers = async {
            let mut worker = Process::start(&mut program.run(&config))?;
            self.resumed(&mut worker).await?;
            let mut times = [None; 4];
            if self.sink == "postgres" {
                self.postgres.run(&slow_table()).await?;
                control.apply(TABLE, vec![(row(REJECTED_ID, 0), 1)])?;
            }
            let (time, successor) = self.take(program, &["run"], &config).await?;
            times[0] = Some(time);
            if time < TIMEOUT {
                worker = successor;
            }
            let mut commands = vec![(3, &["resnapshot", "--yes"][..])];
            match self.sink {
                "postgres" => {
                    self.postgres
                        .run(&format!("DELETE FROM {TABLE} WHERE id = 1"))
                        .await?;
                    commands.splice(..0, [(1, REPAIR), (2, REPLAY)]);
                }
                "redis" => {
                    self.redis
                        .query::<()>(&["DEL", &format!("{TABLE}:1")])
                        .await?;
                    commands.insert(0, (1, REPAIR));
                }
                _ => {}
            }
            for (step, arguments) in commands {
                self.resumed(&mut worker).await?;
                let (time, _command) = self.take(program, arguments, &config).await?;
                times[step] = Some(time);
                self.resumed(&mut worker).await?;
            }
            anyhow::Ok(times)
        };
        tokio::select! {
            result = traffic => result.and(None.context("the traffic has ended")),
            times = takeovers => times,
        }
    }

    fn settings(&self, server: &str, endpoint: &str) -> String {
        let server = json!(server);
        match self.sink {
            "postgres" => format!(
                "postgres.main.url = {server}\npostgres.state.url = {server}\ndead_letter.store = 'postgres:state'\nsink.on_violation = 'reject'"
            ),
            "redis" => format!("capabilities.redis.main.url = {server}"),
            sink => format!(
                "postgres.state.url = {server}\ncheckpoint.store = 'postgres:state'
grants.http = ['{endpoint}']\nsink.url = '{endpoint}'\n{}",
                if sink == "leased" {
                    "target.other_rows = 'keep'"
                } else {
                    "sink.request_per = 'key'"
                }
            ),
        }
    }

    async fn checkpoint(&self) -> Option<Checkpoint> {
        let text: String = if self.sink == "redis" {
            self.redis.query(&CHECKPOINT_IN_REDIS).await.ok()?
        } else {
            self.postgres.checkpoint().await?
        };
        Checkpoint::parse(&text, "bench").ok()
    }

    /// Waits until a worker has committed new changes, so that it is busy again.
    async fn resumed(&self, worker: &mut Process) -> Result<()> {
        let mut frontiers = Vec::new();
        while frontiers.len() < 3 {
            worker.check_running()?;
            frontiers.extend(self.checkpoint().await.and_then(|found| found.frontier));
            frontiers.dedup();
            tokio::time::sleep(CHANGE_INTERVAL).await;
        }
        Ok(())
    }

    /// Starts a process, and returns it with the time that it took to claim the sink.
    async fn take(
        &self,
        program: &Program,
        arguments: &[&str],
        config: &Path,
    ) -> Result<(Duration, Process)> {
        let epoch = async || self.checkpoint().await.map(|found| found.epoch);
        let before = epoch().await;
        let started = Instant::now();
        let mut command = program.command(arguments, config);
        let mut process = Process::start(command.stdout(Stdio::null()).stderr(Stdio::null()))?;
        while started.elapsed() < TIMEOUT && epoch().await <= before {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let time = started.elapsed();
        ensure!(before.is_some(), "the sink has no checkpoint");
        if time >= TIMEOUT {
            // A worker that is still trying would disturb the next measurement.
            process.stop().await.ok();
        }
        Ok((time, process))
    }
}

const REPAIR: &[&str] = &["verify", "--repair", "--yes"];
const REPLAY: &[&str] = &["dlq", "replay", "--all", "--yes"];
const REJECTED_ID: u64 = 100;
const CHECKPOINT_IN_REDIS: [&str; 3] = ["HGET", "mz-wasm-sink:bench", "checkpoint"];

/// Makes every batch slow, and rejects one row.
fn slow_table() -> String {
    format!(
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN PERFORM pg_sleep({}); RETURN NULL; END';
         CREATE TRIGGER slow AFTER INSERT OR UPDATE ON {TABLE} FOR EACH ROW EXECUTE FUNCTION slow();
         ALTER TABLE {TABLE} ADD CHECK (id <> {REJECTED_ID})",
        BATCH.as_secs_f64()
    )
}
