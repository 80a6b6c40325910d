//! What is measured. Each scenario gets a new [`Site`] and the size of its input.
//!
//! The commands that are missing here have no input that grows, or only the user's own project: `demo`,
//! `new`, `build`, `test`, `dev`, `emulate`, `inspect`, `example-config`, `completions` and `man`.

use anyhow::{Context, Result, ensure};
use futures::future::LocalBoxFuture;
use serde_json::Value;

use super::serve;
use super::site::{Contents, Site};
use super::target::Sink;
use crate::postgres::TABLE;

/// Commands whose costs are compared at two sizes.
pub struct Scenario {
    pub name: &'static str,
    /// The scenario runs once for each of these.
    pub sinks: &'static [Sink],
    /// The usual size of the input, for a sink and the value of `--rows`.
    pub size: fn(Sink, u64) -> u64,
    /// What the size counts.
    pub unit: &'static str,
    pub run: fn(&mut Site, u64) -> LocalBoxFuture<'_, Result<()>>,
}

pub const ALL: &[Scenario] = &[
    Scenario {
        name: "delivery",
        sinks: Sink::ALL,
        size: rows_or_events,
        unit: "rows",
        run: |site, rows| Box::pin(delivery(site, rows, "explain --row id=1")),
    },
    Scenario {
        name: "routed",
        sinks: &[Sink::Redis, Sink::OpenSearch, Sink::RedisStreams],
        size: rows_or_events,
        unit: "rows",
        run: |site, rows| Box::pin(routed(site, rows)),
    },
    Scenario {
        name: "scd2",
        sinks: &[Sink::Postgres],
        size: rows_or_events,
        unit: "rows",
        run: |site, rows| Box::pin(history(site, rows, "scd2")),
    },
    Scenario {
        name: "log",
        sinks: &[Sink::Postgres],
        size: rows_or_events,
        unit: "rows",
        run: |site, rows| Box::pin(history(site, rows, "log")),
    },
    Scenario {
        name: "resync",
        sinks: Sink::ALL,
        size: rows_or_events,
        unit: "rows",
        run: |site, rows| Box::pin(resync(site, rows)),
    },
    Scenario {
        name: "repair",
        sinks: Sink::STORES,
        // The OpenSearch emulator is too slow for a large repair.
        size: |sink, rows| rows / if sink == Sink::OpenSearch { 10 } else { 1 },
        unit: "rows",
        run: |site, rows| Box::pin(repair(site, rows, 0)),
    },
    Scenario {
        name: "repair-large",
        sinks: Sink::STORES,
        size: |sink, rows| rows / if sink == Sink::OpenSearch { 100 } else { 10 },
        unit: "rows of 10 KB",
        run: |site, rows| Box::pin(repair(site, rows, 10_000)),
    },
    Scenario {
        name: "replay",
        sinks: Sink::ALL,
        size: dead_letters,
        unit: "dead letters",
        run: |site, rows| Box::pin(replay(site, rows)),
    },
    Scenario {
        name: "dead-letter-file",
        sinks: &[Sink::Redis, Sink::Webhook],
        size: dead_letters,
        unit: "dead letters",
        run: |site, rows| Box::pin(dead_letter_commands(site, rows, String::new())),
    },
    Scenario {
        name: "dead-letter-table",
        sinks: &[Sink::Postgres],
        size: dead_letters,
        unit: "dead letters",
        run: |site, rows| {
            let store = format!(
                "dead_letter.store = 'postgres:state'\npostgres.state.url = '{}'",
                site.target.url()
            );
            Box::pin(dead_letter_commands(site, rows, store))
        },
    },
    Scenario {
        name: "commands",
        sinks: &[Sink::Postgres],
        size: rows_or_events,
        unit: "rows",
        run: |site, rows| Box::pin(commands(site, rows)),
    },
    Scenario {
        name: "serve",
        sinks: &[Sink::Webhook],
        size: |_, rows| rows / 1000,
        unit: "sinks",
        run: |site, sinks| Box::pin(serve::commands(site, sinks)),
    },
];

const RUN: &str = "run --once";

const SMALL: Contents = Contents {
    version: 0,
    note_bytes: 0,
};

fn rows_or_events(sink: Sink, rows: u64) -> u64 {
    if sink.stores_rows() { rows } else { rows / 5 }
}

/// By default, the larger size has about 20 MiB of dead letters.
fn dead_letters(sink: Sink, rows: u64) -> u64 {
    rows * 160 / sink.refused_bytes() as u64
}

/// The life of a sink, from `check` to `retire`. `explain` is that command with the key of a row.
async fn delivery(site: &mut Site, rows: u64, explain: &str) -> Result<()> {
    site.insert(0..rows, SMALL)?;
    site.measure("check", "check").await?;
    site.measure("snapshot", RUN).await?;
    for start in (0..rows).step_by(100) {
        site.update(start..rows.min(start + 100), SMALL)?;
    }
    site.measure("changes of every row", RUN).await?;
    site.measure("restart", RUN).await?;
    site.measure("status", "status").await?;
    if site.sink.stores_rows() {
        site.measure("status --rows", "status --rows").await?;
        site.measure("verify", "verify --memory 16MiB").await?;
    }
    site.measure("explain", explain).await?;
    site.measure("resend of 100 rows", "resend --where id<100 --yes")
        .await?;
    site.measure("resend of every row", "resend --where id>=0 --yes")
        .await?;
    site.measure("resnapshot", "resnapshot --yes").await?;
    site.measure("second snapshot", RUN).await?;
    site.measure("retire", "retire --yes").await?;
    Ok(())
}

/// [`delivery`] to a sorted set, an index or a stream for each value. An update moves half of the rows.
async fn routed(site: &mut Site, rows: u64) -> Result<()> {
    site.configure(match site.sink {
        Sink::Redis => {
            "sink.views.bench = { format = 'zset', key = 'bench:{flag}', member = 'id', score = 'price' }"
        }
        Sink::OpenSearch => "sink.index = 'bench-{flag}'",
        _ => "sink.streams.bench = 'bench:{flag}'",
    })?;
    delivery(site, rows, "explain --row id=1 --row flag=t").await
}

/// [`delivery`] to a history of this `kind`.
async fn history(site: &mut Site, rows: u64, kind: &str) -> Result<()> {
    site.configure(&format!("sink.tables.{TABLE}.history = '{kind}'"))?;
    delivery(site, rows, "explain --row id=1").await
}

async fn resync(site: &mut Site, rows: u64) -> Result<()> {
    site.configure("source.on_history_loss = 'resync'")?;
    site.insert(0..rows, SMALL)?;
    site.run(RUN).await?;
    let few = rows / 100;
    site.update(0..few, SMALL)?;
    site.lose_history()?;
    site.measure("resync of 1 %", RUN).await?;
    site.update(few..rows, SMALL)?;
    site.lose_history()?;
    site.measure("resync of 99 %", RUN).await?;
    Ok(())
}

async fn repair(site: &mut Site, rows: u64, note_bytes: usize) -> Result<()> {
    let contents = Contents {
        note_bytes,
        ..SMALL
    };
    // Skipping a change damages any target in the same way.
    site.configure("source.on_history_loss = 'skip-to-now'")?;
    site.insert(0..rows, contents)?;
    site.run(RUN).await?;
    site.update(0..rows, contents)?;
    site.lose_history()?;
    site.run(RUN).await?;
    let line = "verify --repair --yes --memory 16MiB --json";
    let output = site.measure("verify --repair of every row", line).await?;
    ensure!(output.lines().count() > 1, "nothing was repaired: {output}");
    Ok(())
}

/// Makes `rows` dead letters beside one delivered row.
async fn reject(site: &mut Site, rows: u64, settings: &str) -> Result<()> {
    site.configure(settings)?;
    site.insert(rows..rows + 1, SMALL)?;
    site.run(RUN).await?;
    let limit = site.target.refuse_large_rows(true).await?;
    site.configure(&format!("{settings}\n{limit}"))?;
    let large = Contents {
        note_bytes: site.sink.refused_bytes(),
        ..SMALL
    };
    site.insert(0..rows, large)?;
    site.measure("rejection of every row", RUN).await?;
    Ok(())
}

async fn replay(site: &mut Site, rows: u64) -> Result<()> {
    reject(site, rows, "").await?;
    list_dead_letters(&site.run("dlq list --json").await?, rows)?;
    site.configure(site.target.refuse_large_rows(false).await?)?;
    let line = "dlq replay --all --yes";
    site.measure("dlq replay --all", line).await?;
    list_dead_letters(&site.run("dlq list --json").await?, 0).map(drop)
}

async fn dead_letter_commands(site: &mut Site, rows: u64, store: String) -> Result<()> {
    let rows = rows.max(3);
    reject(site, rows, &store).await?;
    site.measure("restart", RUN).await?;
    site.update(rows..rows + 1, SMALL)?;
    site.measure("change of another row", RUN).await?;
    site.measure("status", "status").await?;
    if site.sink.stores_rows() {
        site.measure("verify", "verify --memory 16MiB").await?;
    }
    site.measure("dlq list", "dlq list").await?;
    let ids = list_dead_letters(&site.run("dlq list --json").await?, rows)?;
    site.measure("dlq show", &format!("dlq show {}", ids[0]))
        .await?;
    site.measure(
        "dlq discard of one",
        &format!("dlq discard --yes {}", ids[0]),
    )
    .await?;
    let limit = site.target.refuse_large_rows(false).await?;
    site.configure(&format!("{store}\n{limit}"))?;
    site.measure("dlq replay of one", &format!("dlq replay --yes {}", ids[1]))
        .await?;
    site.measure("dlq discard --all", "dlq discard --all --yes")
        .await?;
    Ok(())
}

/// Returns the ids in the output of `dlq list --json`, which must have `expected` entries.
fn list_dead_letters(output: &str, expected: u64) -> Result<Vec<String>> {
    let mut ids = Vec::new();
    for line in output.lines() {
        let entry: Value = serde_json::from_str(line)?;
        ids.push(entry["id"].as_str().context("no id")?.to_owned());
    }
    let found = ids.len() as u64;
    ensure!(
        found == expected,
        "there are {found} dead letters instead of {expected}"
    );
    Ok(ids)
}

/// The commands whose work does not depend on the sink.
async fn commands(site: &mut Site, rows: u64) -> Result<()> {
    let end = site.insert(0..rows, SMALL)? + 1;
    let target = site.target.url();
    let init = format!("init postgres --from {TABLE} --to {target} --config init.toml");
    site.measure("init", &init).await?;
    let tail = format!(
        "tail {TABLE} --memory 8MiB --as-of {} --up-to {end}",
        end - 1
    );
    site.measure("tail", &tail).await?;
    let record = format!("record {TABLE} --key id --for 1ms --out recording");
    site.measure("record", &record).await?;
    site.run(RUN).await?;
    site.measure("checkpoint show", "checkpoint show").await?;
    let checkpoint = site.measure("checkpoint export", "checkpoint export");
    let checkpoint = checkpoint.await?;
    site.write("exported", &checkpoint)?;
    site.measure(
        "checkpoint import",
        "checkpoint import --from exported --yes",
    )
    .await?;
    site.measure("checkpoint reset", "checkpoint reset --yes")
        .await?;
    Ok(())
}
