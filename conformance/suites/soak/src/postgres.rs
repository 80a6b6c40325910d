//! Kills workers and servers of the PostgreSQL sink, and loses answers to COMMIT.
//!
//! Rows change all the time. Readers look at the tables while this happens, and each look must be
//! equal to the views at the committed frontier.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::{PATIENCE, Postgres, Random, Seen, Table, Traffic, Wait, change, edited};
use pg_proxy::{Action, Cut, Target};
use postgres_server::{Cluster, Options as Server};

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

/// How much to run.
#[derive(clap::Args)]
pub struct Options {
    /// Workers that are killed, and answers that are lost. The server is killed a quarter as often.
    #[arg(long, default_value_t = 200)]
    cycles: u32,
}

/// Runs all three parts, and fails at the first difference.
pub async fn run(options: &Options) -> Result<()> {
    let cycles = options.cycles;
    let mut cluster = Cluster::start(Server::default()).await?;
    let postgres = Postgres::with(&cluster.database().await?, "postgres").await?;
    let world = &postgres.world;
    let tables = [world.table(&COLUMNS).await?, world.table(&COLUMNS).await?];
    let tables = [&tables[0], &tables[1]];
    let traffic = Arc::new(Traffic::default());
    let mut random = Random::new();
    let writers = tables.map(|table| {
        let name = table.name.clone();
        let random = random.fork();
        tokio::spawn(change(world.clone(), name, random, traffic.clone()))
    });

    kill_workers(&postgres, &tables, cycles, &mut random).await?;
    println!("{cycles} workers were killed, and every look at the tables was right");
    let crashes = cycles.div_ceil(4);
    kill_servers(&postgres, &tables, &mut cluster, crashes, &mut random).await?;
    println!("{crashes} servers were killed, and the same worker went on");
    traffic.stop();
    let mut changes = 0;
    for writer in writers {
        changes += writer.await??;
    }
    println!("{changes} changes were made meanwhile");

    lose_answers(&postgres, cycles).await?;
    println!("{cycles} answers to COMMIT were lost, and nothing was written twice");
    Ok(())
}

async fn kill_workers(
    postgres: &Postgres,
    tables: &[&Table],
    cycles: u32,
    random: &mut Random,
) -> Result<()> {
    let frontier = |seen: Option<Seen>| seen.map_or(0, |seen| seen.frontier);
    let mut last = None;
    for _ in 0..cycles {
        let host = postgres.host(tables)?;
        tokio::time::sleep(Duration::from_millis(random.below(1000))).await;
        let ended = host.kill_9()?;
        ensure!(ended.code.is_none(), "it ended by itself: {}", ended.output);
        let seen = postgres.look(tables).await?;
        ensure!(frontier(last) <= frontier(seen), "{seen:?} after {last:?}");
        last = seen;
    }
    let mut host = postgres.host(tables)?;
    postgres.caught_up(tables, &mut host).await?;
    Ok(())
}

async fn kill_servers(
    postgres: &Postgres,
    tables: &[&Table],
    cluster: &mut Cluster,
    crashes: u32,
    random: &mut Random,
) -> Result<()> {
    // The server needs a moment to come back.
    let config = edited(&postgres.config(tables)?, "attempts = 10", "attempts = 100");
    let mut host = postgres.host_with(&config)?;
    postgres.caught_up(tables, &mut host).await?;
    for crash in 0..crashes {
        tokio::time::sleep(Duration::from_millis(random.below(500))).await;
        match crash % 2 {
            0 => cluster.kill().await?,
            _ => cluster.crash().await?,
        }
        cluster.restart().await?;
        postgres.caught_up(tables, &mut host).await?;
    }
    Ok(())
}

/// The COMMIT succeeds, but the sink gets no answer. A trigger notes every row that is written, so
/// that it would fail if one came again.
async fn lose_answers(postgres: &Postgres, cycles: u32) -> Result<()> {
    let table = postgres.world.table(&COLUMNS).await?;
    let config = edited(&postgres.config(&[&table])?, "\"e2e\"", "\"lost\"");
    let config = edited(&config, "[sink]\n", "[sink]\ncheckpoint_table = \"lost\"\n");
    let mut host = postgres.host_with(&config)?;
    let owner = postgres.connect().await?;
    let name = &table.name;
    let created = format!("SELECT to_regclass('{name}') IS NOT NULL");
    let mut wait = Wait::new("the table");
    while !owner.query_one(&created, &[]).await?.get::<_, bool>(0) {
        wait.pending_on(&mut host, ()).await?;
    }
    let note = format!(
        "CREATE TABLE noted (k int PRIMARY KEY);
         CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
             'BEGIN INSERT INTO noted VALUES (NEW.k); RETURN NEW; END';
         CREATE TRIGGER note AFTER INSERT OR UPDATE ON {name} FOR EACH ROW EXECUTE FUNCTION note()"
    );
    owner.batch_execute(&note).await?;
    for k in 0..cycles {
        let answer = Target::backend('C').with("COMMIT");
        let lost = postgres.proxy.on(answer, Action::CutBefore(Cut::Reset));
        let insert = format!("INSERT INTO {name} VALUES ({k}, 'v')");
        postgres.world.sql(&[&insert]).await?;
        tokio::time::timeout(PATIENCE, lost.fired()).await?;
    }
    let count = format!("SELECT (SELECT count(*) FROM {name}), (SELECT count(*) FROM noted)");
    let all = i64::from(cycles);
    let mut wait = Wait::new(format!("{all} rows"));
    loop {
        let row = owner.query_one(&count, &[]).await?;
        let rows: i64 = row.get(0);
        let noted: i64 = row.get(1);
        ensure!(
            rows == noted && host.runs()?,
            "{rows}, {noted}:\n{}",
            host.output()
        );
        if rows == all {
            return Ok(());
        }
        wait.pending_on(&mut host, rows).await?;
    }
}
