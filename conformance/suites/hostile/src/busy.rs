//! Many good sinks beside components that compute without an end.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::{Directory, Host, Kv};
use futures::future::try_join_all;

use crate::case::{Case, Guest};
use crate::neighbours::describe;

/// Computes for as long as it is allowed to.
const ENDLESS: &str = "endless-write";

/// Tables that the good sinks share.
const TABLES: usize = 10;

/// The pause between two changes of a table.
const PAUSE: Duration = Duration::from_millis(500);

/// How often the stores are looked at. This is the error of a measurement.
const LOOK: Duration = Duration::from_millis(2);

/// A commit that takes longer never comes.
const PATIENCE: Duration = Duration::from_secs(60);

/// Percentiles of the time from a change in Materialize to its commit in the target.
#[derive(Clone, Copy, Debug)]
pub struct Percentiles {
    /// The median.
    pub p50: Duration,
    /// The 99th percentile.
    pub p99: Duration,
}

/// Changes the tables of so many good sinks in so many rounds, first alone and then beside so many
/// components that compute without an end, each of a tenant of its own.
///
/// # Errors
/// When a good sink does not commit.
pub async fn busy(
    cases: &[Case],
    sinks: usize,
    hostile: usize,
    rounds: usize,
) -> Result<[Percentiles; 2]> {
    let case = cases.iter().find(|case| case.name == ENDLESS);
    let case = case.context("there is no component that computes without an end")?;
    let Guest::Text(component) = &case.component else {
        anyhow::bail!("{ENDLESS} is not built from text");
    };
    let kv = Kv::start("kv-rust").await?;
    let directory = Directory::with(kv, sinks.div_ceil(2), TABLES).await?;
    let world = &directory.kv.world;
    directory.commit_rarely()?;
    let mut host = directory.serve(&[])?;
    let alone = commits(&directory, 0, rounds, &mut host).await?;

    let table = world.table(&[("k", "int"), ("v", "text")]).await?;
    let insert = format!("INSERT INTO {} VALUES (1, 'a')", table.name);
    world.sql(&[&insert]).await?;
    for number in 0..hostile {
        let name = format!("busy-{number}");
        describe(&directory, &name, case, &table.name)?;
        let path = directory.path(&format!("sinks/{name}/sink.wasm"));
        std::fs::write(path, component)?;
    }
    host.until("the start of the busy sinks", async |host| {
        host.output().matches("sink_id=busy-").count() >= 2 * hostile
    })
    .await;
    let beside = commits(&directory, rounds + 1, rounds, &mut host).await?;
    Ok([alone, beside])
}

/// Changes all tables at the same time in each round, and measures the commit of every sink.
async fn commits(
    directory: &Directory,
    first: usize,
    rounds: usize,
    host: &mut Host,
) -> Result<Percentiles> {
    let mut took = Vec::new();
    // The first round is not counted: all sinks may be starting.
    for round in first..=first + rounds {
        tokio::time::sleep(PAUSE).await;
        let tables = TABLES.min(directory.sinks.len());
        let inserted = Instant::now();
        try_join_all((0..tables).map(|table| directory.insert(table, round))).await?;
        let mut waiting: Vec<_> = directory.sinks.iter().collect();
        while !waiting.is_empty() {
            ensure!(inserted.elapsed() < PATIENCE, "{}", host.output());
            let mut late = Vec::new();
            for sink in waiting.drain(..) {
                let (_, table, kv) = sink;
                // Each round adds a row.
                let stored = kv.stored()?;
                match stored.is_some_and(|stored| stored.texts(&table.name).count() > round) {
                    true if round == first => {}
                    true => took.push(inserted.elapsed()),
                    false => late.push(sink),
                }
            }
            waiting = late;
            tokio::time::sleep(LOOK).await;
        }
    }
    took.sort();
    let at = |percent: usize| took[took.len() * percent / 100];
    Ok(Percentiles {
        p50: at(50),
        p99: at(99),
    })
}
