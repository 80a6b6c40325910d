//! Kills workers of the webhook sink at random moments, and loses answers of the endpoint.
//!
//! ```text
//!  writer ──> Materialize ──> worker, worker, … ──> receiver: events and their keys
//!                  └── SUBSCRIBE, at the end ──> changes  ==  ──┘
//! ```
//!
//! Every change must arrive at least once, and every repeat must have the same key. The changes of a
//! key must come in order, and nothing else may come.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::{Host, PATIENCE, Random, Table, World, edited, guest};
use event_receiver::{Fault, Record, Server};

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

/// So few that each changes often.
const KEYS: usize = 20;

/// After this many cycles, everything is created again, with the other settings.
const CYCLES_OF_A_WORLD: usize = 10;

/// Settings of the sink.
const SETTINGS: [&str; 2] = ["", "request_per = \"batch\"\nmax_events = 7\n"];

/// How much to run.
#[derive(clap::Args)]
pub struct Options {
    /// Workers that are killed.
    #[arg(long, default_value_t = 200)]
    cycles: usize,
}

/// Fails at the first promise that is broken.
pub async fn run(options: &Options) -> Result<()> {
    let mut random = Random::new();
    let (mut changes, mut repeats) = (0, 0);
    let worlds = (0..options.cycles).step_by(CYCLES_OF_A_WORLD);
    for (first, settings) in worlds.zip(SETTINGS.into_iter().cycle()) {
        let cycles = CYCLES_OF_A_WORLD.min(options.cycles - first);
        let endpoint = Endpoint::start(settings).await?;
        let (of_world, repeats_of_world) = endpoint.run(cycles, &mut random).await?;
        changes += of_world;
        repeats += repeats_of_world;
        println!(
            "{} of {} workers were killed",
            first + cycles,
            options.cycles
        );
    }
    ensure!(
        repeats > 0,
        "nothing came again, so this has proved nothing"
    );
    println!(
        "{changes} changes arrived in order, {repeats} of them came again with the same key, and \
         nothing else came"
    );
    Ok(())
}

/// A row of a key, or its deletion, by the time of the change and the key.
type Changes = BTreeMap<(u64, u64), Option<String>>;

/// An endpoint, and a table whose changes go there.
struct Endpoint {
    world: Arc<World>,
    table: Table,
    receiver: Server,
    component: PathBuf,
    /// Written only once, because a worker that starts must not read an incomplete file.
    config: PathBuf,
}

impl Endpoint {
    async fn start(settings: &str) -> Result<Self> {
        let world = World::simulated(materialize_sim::Options::default()).await?;
        let table = world.table(&COLUMNS).await?;
        let rows: Vec<_> = (0..KEYS).map(|k| format!("({k}, 'first')")).collect();
        let insert = format!("INSERT INTO {} VALUES {}", table.name, rows.join(", "));
        world.sql(&[&insert]).await?;
        let receiver = Server::start().await?;
        let component = guest("webhook")?;
        let url = receiver.url();
        let sink = format!("url = \"{url}\"\nin_flight = 4\n{settings}");
        let config = world.config_for(&component, &table, &url, &sink)?;
        let store = "[checkpoint]\nstore = \"file:checkpoint\"\n\n[retry]";
        Ok(Self {
            config: world.config_file(&edited(&config, "[retry]", store))?,
            world: Arc::new(world),
            table,
            receiver,
            component,
        })
    }

    /// Returns the number of changes and of repeats.
    async fn run(&self, cycles: usize, random: &mut Random) -> Result<(usize, usize)> {
        // Nothing changes before the first commit. So a snapshot that begins again has the same rows.
        let of_snapshot = cycles.div_ceil(4);
        for _ in 0..of_snapshot {
            self.kill_a_worker(random).await?;
        }
        let mut host = self.worker()?;
        let checkpoint = self.world.file("checkpoint");
        let is_committed = || {
            let text = std::fs::read_to_string(&checkpoint).unwrap_or_default();
            Ok(text.contains("\"frontier\":\""))
        };
        until(&mut host, "the first commit", is_committed).await?;
        host.kill_9()?;
        let snapshot = self
            .received()?
            .0
            .last_key_value()
            .map(|((time, _), _)| *time);
        let snapshot = snapshot.context("the snapshot did not arrive")?;

        let stops = Arc::new(AtomicBool::new(false));
        let (world, table) = (self.world.clone(), self.table.name.clone());
        let writer = tokio::spawn(write(world, table, random.fork(), stops.clone()));
        for _ in of_snapshot..cycles {
            self.kill_a_worker(random).await?;
        }
        stops.store(true, Ordering::Relaxed);
        writer.await??;

        let expected = self.changes_since(snapshot).await?;
        let mut host = self.worker()?;
        let has_all = || {
            let (received, _) = self.received()?;
            Ok(expected.keys().all(|change| received.contains_key(change)))
        };
        until(&mut host, "every change", has_all).await?;
        host.kill_9()?;
        let (received, repeats) = self.received()?;
        for ((time, key), row) in &received {
            // A snapshot that was interrupted is older, and has the same rows.
            let known = expected.get(&((*time).max(snapshot), *key));
            ensure!(
                known == Some(row),
                "{row:?} came for the key {key} at {time}, and the view had {known:?}"
            );
        }
        Ok((expected.len(), repeats))
    }

    fn worker(&self) -> Result<Host> {
        Host::start_component(&self.component, &self.config)
    }

    /// Lets a worker run for a while, with an endpoint that fails now and then.
    async fn kill_a_worker(&self, random: &mut Random) -> Result<()> {
        let host = self.worker()?;
        for _ in 0..random.below(10) {
            tokio::time::sleep(Duration::from_millis(random.below(250))).await;
            self.receiver.order([match random.below(8) {
                0 => Fault::Status(503),
                1 => Fault::Status(429),
                2 => Fault::Reset,
                3 => Fault::Delay(Duration::from_millis(random.below(100))),
                _ => Fault::LoseAnswer,
            }]);
        }
        let ended = host.kill_9()?;
        ensure!(ended.code.is_none(), "it ended by itself: {}", ended.output);
        self.receiver.cancel_faults();
        Ok(())
    }

    /// What has arrived without repeats, and how many repeats there were. Fails if a change has come
    /// with two keys, or after a later one of the same row.
    fn received(&self) -> Result<(Changes, usize)> {
        let record = Record::new(&self.receiver.received())?;
        let mut changes = Changes::new();
        for event in record.events {
            let time: jiff::Timestamp = event.timestamp.parse()?;
            let key = event.row["k"].as_u64().context("an event without a key")?;
            let value = event.row["v"].as_str().map(str::to_owned);
            let change = (time.as_millisecond().try_into()?, key);
            let is_new = changes.insert(change, value).is_none();
            ensure!(is_new, "{change:?} came again with another idempotency key");
        }
        Ok((changes, record.repeats))
    }

    /// The rows at `time`, and all changes after it.
    async fn changes_since(&self, time: u64) -> Result<Changes> {
        let (table, end) = (&self.table.name, self.world.now(&self.table).await?);
        let declare = format!(
            "DECLARE c CURSOR FOR SUBSCRIBE {table} ENVELOPE UPSERT (KEY (k)) AS OF {time} UP TO {end}"
        );
        let rows = self.world.sql(&["BEGIN", &declare, "FETCH ALL c"]).await?;
        let changes = rows.into_iter().map(|row| {
            let [Some(time), Some(_), Some(key), value] = &row[..] else {
                anyhow::bail!("this is not a change: {row:?}");
            };
            Ok(((time.parse()?, key.parse()?), value.clone()))
        });
        changes.collect()
    }
}

/// Waits for something that a worker does.
async fn until(host: &mut Host, what: &str, is_done: impl Fn() -> Result<bool>) -> Result<()> {
    let started = Instant::now();
    while !is_done()? {
        let goes_on = started.elapsed() < PATIENCE && host.runs()?;
        ensure!(goes_on, "{what} did not come:\n{}", host.output());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Changes the table until it is told to stop.
async fn write(
    world: Arc<World>,
    table: String,
    mut random: Random,
    stops: Arc<AtomicBool>,
) -> Result<()> {
    let session = world.session().await?;
    let mut exists = [true; KEYS];
    for step in 0.. {
        if stops.load(Ordering::Relaxed) {
            break;
        }
        let key = random.below(KEYS as u64) as usize;
        let sql = match (exists[key], random.below(8)) {
            (false, _) => format!("INSERT INTO {table} VALUES ({key}, 'new {step}')"),
            (true, 0) => format!("UPDATE {table} SET v = 'all {step}'"),
            (true, 1 | 2) => format!("DELETE FROM {table} WHERE k = {key}"),
            (true, _) => format!("UPDATE {table} SET v = '{step}' WHERE k = {key}"),
        };
        session.query(&sql).await?;
        exists[key] = !sql.starts_with("DELETE");
        tokio::time::sleep(Duration::from_millis(random.below(40))).await;
    }
    session.close().await;
    Ok(())
}
