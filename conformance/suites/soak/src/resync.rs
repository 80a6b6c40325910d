//! Kills workers and restarts Materialize while rows change, on a server that keeps no history.
//!
//! A webhook sink and a turbopuffer sink read the same table. Both must equal it at each check, the
//! receiver must never hear again of keys that never change, and the index must keep its incarnation.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::{Host, PATIENCE, Random, Table, World, deliveries, edited, guest, mirror};
use event_receiver::{Fault, Server};

/// Keys below this never change.
const STABLE: i64 = 20;
const KEYS: u64 = 40;

/// Both targets are compared with the table after this many cycles.
const CHECK_EVERY: usize = 10;

/// How much to run.
#[derive(clap::Args)]
pub struct Options {
    /// Kills and restarts.
    #[arg(long, default_value_t = 200)]
    cycles: usize,
}

struct Soak {
    world: World,
    table: Table,
    receiver: Server,
    /// The component and the configuration of the event sink and of the convergent one.
    sinks: [(PathBuf, PathBuf); 2],
    random: Random,
    step: u64,
}

/// Fails at the first difference.
pub async fn run(options: &Options) -> Result<()> {
    let mut soak = Soak::start().await?;
    let mut workers = soak.workers()?;
    let namespace = soak.check(&mut workers).await?;
    let before = deliveries(&soak.receiver)?.len();
    for cycle in 1..=options.cycles {
        soak.traffic().await?;
        if soak.random.below(3) == 0 {
            // Paused workers cannot hold history again before it is gone.
            workers.iter().try_for_each(|worker| worker.pause(true))?;
            soak.world
                .control()
                .context("not simulated")?
                .kill_connections();
            soak.gap().await?;
            workers.iter().try_for_each(|worker| worker.pause(false))?;
        } else {
            for worker in workers {
                let ended = worker.kill_9()?;
                ensure!(ended.code.is_none(), "it ended by itself: {}", ended.output);
            }
            soak.gap().await?;
            workers = soak.workers()?;
        }
        if cycle % CHECK_EVERY == 0 || cycle == options.cycles {
            let found = soak.check(&mut workers).await?;
            ensure!(
                found == namespace,
                "the index was loaded again, into {found}"
            );
            println!("{cycle} of {} cycles: no difference", options.cycles);
        }
    }
    let events = deliveries(&soak.receiver)?.split_off(before);
    let repeated = events.iter().find(|event| event.key < STABLE);
    ensure!(
        repeated.is_none(),
        "an unchanged key was sent: {repeated:?}"
    );
    let resynced = events.iter().filter(|event| event.is_resync).count();
    ensure!(
        resynced > 0,
        "nothing was resynced, so this has proved nothing"
    );
    println!(
        "{} events, {resynced} of them in resyncs, and none for an unchanged key",
        events.len()
    );
    Ok(())
}

impl Soak {
    async fn start() -> Result<Self> {
        let options = materialize_sim::Options {
            stock: true,
            ..Default::default()
        };
        let world = World::simulated(options).await?;
        let rows: Vec<_> = (0..KEYS).map(|k| format!("({k}, 'first')")).collect();
        let insert = format!("INSERT INTO soak VALUES {}", rows.join(", "));
        world
            .sql(&["CREATE TABLE soak (k int, v text)", &insert])
            .await?;
        let table = Table {
            name: "soak".into(),
            columns: vec!["k".into(), "v".into()],
        };
        let (receiver, webhook) = (Server::start().await?, guest("webhook")?);
        let url = receiver.url();
        let events = world.config_for(&webhook, &table, &url, &format!("url = \"{url}\""))?;
        let events = edited(
            &events,
            "[retry]",
            "[checkpoint]\nstore = \"file:checkpoint\"\n[retry]",
        );
        let events_file = world.file("events.toml");
        fs::write(&events_file, edited(&events, "dead-letters", "dead-events"))?;
        let index_file = world.config_file(&world.config(&table)?)?;
        Ok(Self {
            sinks: [(webhook, events_file), (e2e::component()?, index_file)],
            world,
            table,
            receiver,
            random: Random::new(),
            step: 0,
        })
    }

    fn workers(&self) -> Result<[Host; 2]> {
        let start =
            |(component, config): &(PathBuf, PathBuf)| Host::start_component(component, config);
        Ok([start(&self.sinks[0])?, start(&self.sinks[1])?])
    }

    async fn change(&mut self) -> Result<()> {
        self.step += 1;
        let key = STABLE as u64 + self.random.below(KEYS - STABLE as u64);
        let delete = format!("DELETE FROM soak WHERE k = {key}");
        // Few values, so that a key often returns to what was delivered.
        let insert = format!("INSERT INTO soak VALUES ({key}, '{}')", self.step % 3);
        let statements = [delete.as_str(), insert.as_str()];
        let count = 1 + usize::from(self.random.below(3) > 0);
        self.world.sql(&statements[..count]).await.map(drop)
    }

    /// Changes rows for a while. Slow and failed requests keep batches in flight.
    async fn traffic(&mut self) -> Result<()> {
        for _ in 0..self.random.below(40) {
            self.change().await?;
            match self.random.below(12) {
                0 => self.receiver.order([Fault::LoseAnswer]),
                1 => self
                    .receiver
                    .order([Fault::Delay(Duration::from_millis(200))]),
                _ => {}
            }
            tokio::time::sleep(Duration::from_millis(self.random.below(60))).await;
        }
        Ok(())
    }

    async fn gap(&mut self) -> Result<()> {
        self.receiver.cancel_faults();
        for _ in 0..=self.random.below(8) {
            self.change().await?;
        }
        self.world.lose_history("soak").await
    }

    /// Waits until both targets equal the table, and returns the namespace of the index.
    async fn check(&mut self, [events, index]: &mut [Host; 2]) -> Result<String> {
        let rows = self.world.contents("soak").await?;
        let present = self.world.now(&self.table).await?;
        let started = Instant::now();
        while self.event_frontier() <= present {
            let is_alive = started.elapsed() < PATIENCE && events.runs()?;
            ensure!(
                is_alive,
                "the event sink did not catch up:\n{}",
                events.output()
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let found = mirror(&self.receiver)?;
        ensure!(
            found == rows,
            "the receiver has {found:?} instead of {rows:?}"
        );
        Ok(self.world.caught_up(&self.table, index).await?.namespace)
    }

    fn event_frontier(&self) -> u64 {
        let file = fs::read_to_string(self.world.file("checkpoint")).unwrap_or_default();
        let digits = file
            .split_once("\"frontier\":\"")
            .and_then(|(_, rest)| rest.split('"').next());
        digits.and_then(|digits| digits.parse().ok()).unwrap_or(0)
    }
}
