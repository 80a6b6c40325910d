//! Measures the CPU time that `serve` takes to restart many webhook sinks, up to their first event.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::{Table, World};

use crate::blind_store::BlindStore;
use crate::process;
use crate::program::{Lineup, Program};
use crate::spread::Spread;

/// The size of the `restart` benchmark.
#[derive(clap::Args)]
pub struct Arguments {
    /// Sinks in the process, all of one tenant.
    #[arg(long, default_value_t = 1000)]
    sinks: usize,
    #[command(flatten)]
    lineup: Lineup,
}

const TABLES: usize = 20;

const TIMEOUT: Duration = Duration::from_secs(600);

struct Run {
    seconds: f64,
    cpu_seconds: f64,
}

/// Measures, and prints the result.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    let programs = arguments.lineup.servers()?;
    let mut sites = Vec::new();
    for program in &programs {
        let site = Site::new(program, arguments.sinks).await?;
        // The first start compiles the component and creates the state.
        site.start().await?;
        sites.push(site);
    }
    let runs = arguments.lineup.take_turns(&sites, Site::start).await?;
    println!(
        "a restart with {} webhook sinks (aim: 15 ms of CPU time for each)",
        arguments.sinks
    );
    for (program, runs) in programs.iter().zip(runs) {
        println!(
            "{}: {:.1} s, {:.1} ms of CPU time for each sink",
            program.name,
            Spread::of(&runs, |run| run.seconds),
            Spread::of(&runs, |run| run.cpu_seconds * 1e3 / arguments.sinks as f64),
        );
    }
    Ok(())
}

/// The servers and the configuration directory of one build.
struct Site<'a> {
    program: &'a Program,
    sinks: usize,
    world: World,
    tables: Vec<Table>,
    receiver: BlindStore,
}

impl<'a> Site<'a> {
    async fn new(program: &'a Program, sinks: usize) -> Result<Self> {
        let world = World::ticking(materialize_sim::Options {
            tick: Duration::from_secs(1),
            ..materialize_sim::Options::default()
        });
        let world = world.await?;
        let receiver = BlindStore::start().await?;
        let control = world.control().context("no simulator")?;
        let mut tables = Vec::new();
        for _ in 0..TABLES {
            let table = world.table(&[("k", "int"), ("v", "text")]).await?;
            control.set_proved_key(&table.name, &[0])?;
            tables.push(table);
        }
        let root = world.file("directory");
        let url = receiver.url();
        for folder in ["tenants", "sinks/acme"] {
            std::fs::create_dir_all(root.join(folder))?;
        }
        let tenant = format!(
            "sinks = {sinks}\nobjects = ['materialize.public.*']\nmaterialize.url = '{}'\n\
             grants.http = ['{url}']",
            world.url()
        );
        std::fs::write(root.join("tenants/acme.toml"), tenant)?;
        for (sink, table) in tables.iter().cycle().take(sinks).enumerate() {
            let settings = format!(
                "version = 2\ncomponent.file = 'webhook'\nsink.url = '{url}/{sink}'\n\
                 source = {{ object = 'materialize.public.{}', key = ['k'] }}",
                table.name
            );
            std::fs::write(root.join(format!("sinks/acme/s{sink}.toml")), settings)?;
        }
        Ok(Self {
            program,
            sinks,
            world,
            tables,
            receiver,
        })
    }

    /// Inserts a row into each table, and runs `serve` until every sink has sent that row.
    async fn start(&self) -> Result<Run> {
        let sent = self.receiver.events();
        for table in &self.tables {
            let insert = format!("INSERT INTO {} VALUES ({sent}, 'v')", table.name);
            self.world.sql(&[&insert]).await?;
        }
        let started = Instant::now();
        let mut host = self.program.serve(&self.world.file("directory"))?;
        while self.receiver.events() < sent + self.sinks as u64 {
            let is_starting = host.runs()? && started.elapsed() < TIMEOUT;
            ensure!(is_starting, "{}", host.output());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let run = Run {
            seconds: started.elapsed().as_secs_f64(),
            cpu_seconds: process::usage(host.id())?.cpu_seconds,
        };
        host.terminate()?;
        let ended = host.end(TIMEOUT).await?;
        ensure!(ended.code == Some(0), "{}", ended.output);
        Ok(run)
    }
}
