//! Measures many commits with updates, inserts and deletes.

use std::collections::BTreeMap;

use anyhow::ensure;
use bytes::Bytes;
use materialize_sim::{Options, Server};

use super::source::{COLUMNS, ROWS, Source};
use super::{Arguments, Contender, Run, TABLE, Target, Watch, print};
use crate::program::{Program, rotated};

const DIFFERENT: &str = "the programs have written different rows";

/// When the sink is behind, it joins commits of Materialize, by default up to 64 MiB. With this
/// setting, it makes many commits. A smaller size would change nothing.
const MANY_COMMITS: &str = "commit.max_bytes = \"1MiB\"";

/// Measures all contenders with both sizes of commits, and prints a table for each.
pub async fn measure(arguments: &Arguments, target: &Target) -> anyhow::Result<()> {
    let commits = arguments.commits;
    let changes = arguments.changes;
    println!(
        "\n{commits} commits in a table of {ROWS} rows, each with {changes} changes: 3/5 updates, \
         1/5 inserts, 1/5 deletes"
    );
    measure_with(arguments, target, None).await?;
    measure_with(arguments, target, Some(MANY_COMMITS)).await
}

/// Measures the same commits in both kinds of history, beside a table of current rows.
pub async fn measure_histories(arguments: &Arguments, target: &Target) -> anyhow::Result<()> {
    let program = &arguments.built.programs(&arguments.lineup)[0];
    let kinds = ["scd2", "log"];
    let histories = kinds.map(|kind| format!("tables.{TABLE}.history = '{kind}'"));
    let settings = Vec::from_iter([String::new()].into_iter().chain(histories));
    for setting in [None, Some(MANY_COMMITS)] {
        let names = ["current rows"].into_iter().chain(kinds);
        let mut contenders = Vec::from_iter(names.map(|name| Contender::new(name, None)));
        for (round, is_counted) in arguments.lineup.rounds().enumerate() {
            for at in rotated(contenders.len(), round) {
                let changed = sink(arguments, program, target, setting, &settings[at]).await?;
                contenders[at]
                    .runs
                    .extend(is_counted.then_some(changed.run));
            }
        }
        let setting = setting.unwrap_or("default settings");
        println!("\nwith {setting}; current rows should be at most twice as fast as a history");
        print(contenders, arguments.commits * arguments.changes);
    }
    Ok(())
}

/// The peers repeat the commits of this build, with the same netted rows.
async fn measure_with(
    arguments: &Arguments,
    target: &Target,
    setting: Option<&str>,
) -> anyhow::Result<()> {
    let programs = arguments.built.programs(&arguments.lineup);
    let sinks = programs
        .iter()
        .map(|program| Contender::new(&program.name, None));
    let mut contenders = Vec::from_iter(sinks);
    let aim = setting.is_none().then_some(0.85);
    contenders.push(Contender::new("SQL from tables of the server", aim));
    if setting.is_some() {
        contenders.extend([
            Contender::new("psycopg, executemany from objects", Some(5.0)),
            Contender::new("psycopg, and reading from Materialize", None),
        ]);
    }
    let mut counts = Vec::new();
    for (round, is_counted) in arguments.lineup.rounds().enumerate() {
        let mut sinks = BTreeMap::new();
        let mut expected = None;
        for at in rotated(programs.len(), round) {
            sinks.insert(
                at,
                sink(arguments, &programs[at], target, setting, "").await?,
            );
            let digest = target.digest(TABLE).await?;
            ensure!(*expected.get_or_insert(digest.clone()) == digest, DIFFERENT);
        }
        let own = &sinks[&0];
        let expected = expected.unwrap_or_default();
        let mut runs = Vec::from_iter(sinks.values().map(|sink| sink.run));

        let subscribe = format!(
            "SUBSCRIBE {TABLE} ENVELOPE UPSERT (KEY (id)) WITH (SNAPSHOT = false) AS OF {} UP TO {}",
            own.first - 1,
            own.last + 1
        );
        let url = own.materialize.url();
        let psycopg = |what| arguments.psycopg(what, &url, &subscribe, &own.frontiers, target);
        psycopg("stage")?;
        target.restore(TABLE, &own.before).await?;
        runs.push(write_staged(target, &own.frontiers).await?);
        ensure!(target.digest(TABLE).await? == expected, DIFFERENT);

        if setting.is_some() {
            target.restore(TABLE, &own.before).await?;
            runs.extend(psycopg("changes")?);
            ensure!(target.digest(TABLE).await? == expected, DIFFERENT);
        }
        counts.extend(is_counted.then_some(own.frontiers.len()));
        for (contender, run) in contenders.iter_mut().zip(runs) {
            contender.runs.extend(is_counted.then_some(run));
        }
    }
    let setting = setting.unwrap_or("default settings");
    println!("\nwith {setting}, joined to {counts:?} commits in PostgreSQL");
    print(contenders, arguments.commits * arguments.changes);
    Ok(())
}

/// Measures what the server can do at most: it has the changes of each commit already, and all
/// statements of a commit come together.
async fn write_staged(target: &Target, frontiers: &[u64]) -> anyhow::Result<Run> {
    let set = COLUMNS.iter().skip(1);
    let set: Vec<_> = set
        .map(|(name, _)| format!("{name} = excluded.{name}"))
        .collect();
    let set = set.join(", ");
    let watch = Watch::start(target)?;
    for (number, frontier) in frontiers.iter().enumerate() {
        let commit = format!(
            "BEGIN;
            UPDATE mz_wasm_sink SET frontier = {frontier};
            DELETE FROM {TABLE} AS t USING gone{number} AS gone WHERE t.id = gone.id;
            INSERT INTO {TABLE} SELECT * FROM puts{number} ON CONFLICT (id) DO UPDATE SET {set};
            COMMIT"
        );
        target.run(&commit).await?;
    }
    let run = watch.stop(0.0)?;
    for number in 0..frontiers.len() {
        target
            .run(&format!("DROP TABLE gone{number}, puts{number}"))
            .await?;
    }
    Ok(run)
}

/// What a sink did.
struct Changed {
    run: Run,
    materialize: Server,
    /// The rows of the table before the first commit, in the text format of COPY.
    before: Bytes,
    /// The timestamps of the first and the last commit.
    first: u64,
    last: u64,
    /// The frontiers of the commits in PostgreSQL.
    frontiers: Vec<u64>,
}

/// Measures from the moment when all commits can be read to the commit of the last one.
async fn sink(
    arguments: &Arguments,
    program: &Program,
    target: &Target,
    setting: Option<&str>,
    own: &str,
) -> anyhow::Result<Changed> {
    let materialize = Server::start(Options::default()).await?;
    let mut source = Source::new(materialize.control())?;
    target.drop_tables().await?;
    let mut sink = program.sink_with(
        &materialize.url(),
        &target.url(),
        setting.unwrap_or_default(),
        own,
    )?;
    target.committed(&mut sink.process, 1).await?;
    target.note_frontiers().await?;
    let before = target.copy_out(&format!("COPY {TABLE} TO STDOUT")).await?;
    target.settle().await?;

    source.stall(true);
    let first = source.commit(arguments.changes)?;
    let mut last = first;
    for _ in 1..arguments.commits {
        last = source.commit(arguments.changes)?;
    }
    let own = sink.process.usage()?.cpu_seconds;
    let watch = Watch::start(target)?;
    source.stall(false);
    target.committed(&mut sink.process, last + 1).await?;
    Ok(Changed {
        run: watch.stop(sink.process.usage()?.cpu_seconds - own)?,
        materialize,
        before,
        first,
        last,
        frontiers: target.frontiers(first).await?,
    })
}
