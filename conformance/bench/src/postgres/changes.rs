//! Measures many commits with updates, inserts and deletes.

use anyhow::ensure;
use bytes::Bytes;
use materialize_sim::{Options, Server};

use super::source::{COLUMNS, ROWS, Source};
use super::{Arguments, Contender, Run, TABLE, Target, Watch, print};

const DIFFERENT: &str = "the programs have written different rows";

/// When the sink is behind, it joins commits of Materialize, by default up to 64 MiB. With this
/// setting, it makes many commits. A smaller size would change nothing.
const MANY_COMMITS: &str = "commit.max_bytes = \"1MiB\"";

/// Measures all contenders and prints a table.
pub async fn measure(arguments: &Arguments, target: &Target) -> anyhow::Result<()> {
    let materialize = Server::start(Options::default()).await?;
    let url = materialize.url();
    let mut source = Source::new(materialize.control())?;
    let mut contenders = [
        Contender::new("mz-wasm-sink run", None),
        Contender::new("psycopg, executemany from objects", Some(5.0)),
        Contender::new("psycopg, and reading from Materialize", None),
        Contender::new("limit: SQL from tables of the server", Some(0.9)),
        Contender::new("mz-wasm-sink run, larger commits", None),
    ];
    target.note_frontiers().await?;
    let mut counts = [0; 2];
    for round in 1..=arguments.rounds {
        eprintln!("round {round}/{}: changes", arguments.rounds);
        let many = sink(arguments, target, &url, &mut source, MANY_COMMITS).await?;
        let expected = target.digest(TABLE).await?;

        let subscribe = format!(
            "SUBSCRIBE {TABLE} ENVELOPE UPSERT (KEY (id)) WITH (SNAPSHOT = false) AS OF {} UP TO {}",
            many.first - 1,
            many.last + 1
        );
        let psycopg = |what| arguments.psycopg(what, &url, &subscribe, &many.frontiers, target);
        target.restore(TABLE, &many.before).await?;
        let [writing, with_reading] = psycopg("changes")?;
        ensure!(target.digest(TABLE).await? == expected, DIFFERENT);

        psycopg("stage")?;
        target.restore(TABLE, &many.before).await?;
        let limit = write_staged(target, &many.frontiers).await?;
        ensure!(target.digest(TABLE).await? == expected, DIFFERENT);

        let few = sink(arguments, target, &url, &mut source, "").await?;
        counts = [many.frontiers.len(), few.frontiers.len()];
        let runs = [many.run, writing, with_reading, limit, few.run];
        for (contender, run) in contenders.iter_mut().zip(runs) {
            contender.runs.push(run);
        }
    }
    let (commits, changes) = (arguments.commits, arguments.changes);
    println!(
        "\n{commits} commits in a table of {ROWS} rows, each with {changes} changes: 3/5 updates, \
         1/5 inserts, 1/5 deletes"
    );
    print(contenders, commits * changes);
    println!(
        "while the sink is behind, it joins them: here to {} in PostgreSQL, also for psycopg; with \
         the default size to {}",
        counts[0], counts[1]
    );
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
    target: &Target,
    url: &str,
    source: &mut Source,
    settings: &str,
) -> anyhow::Result<Changed> {
    target.empty(TABLE).await?;
    let mut sink = arguments.built.sink(url, &target.url(), settings)?;
    target.committed(&mut sink.process, 1).await?;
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
        before,
        first,
        last,
        frontiers: target.frontiers(first).await?,
    })
}
