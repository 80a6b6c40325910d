//! Kills workers of the Redis sink while rows change, also during snapshots, and compares every key afterwards.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::{Random, Redis, Traffic, change};
use redis_server::Server;

/// Enough for several pieces, so that a kill can fall between them.
const STATIC_ROWS: i32 = 2500;

/// How much to run.
#[derive(clap::Args)]
pub struct Options {
    /// Workers that are killed. A quarter of them write to a cluster.
    #[arg(long, default_value_t = 200)]
    cycles: u32,
}

/// Fails at the first difference.
pub async fn run(options: &Options) -> Result<()> {
    let in_cluster = options.cycles / 4;
    let mut random = Random::new();
    kill_workers(
        &Redis::start().await?,
        options.cycles - in_cluster,
        &mut random,
    )
    .await?;
    kill_workers(
        &Redis::with(Server::cluster().await?).await?,
        in_cluster,
        &mut random,
    )
    .await?;
    println!(
        "{} workers were killed, {in_cluster} of them in a cluster, and no key differed",
        options.cycles
    );
    Ok(())
}

async fn kill_workers(redis: &Redis, cycles: u32, random: &mut Random) -> Result<()> {
    let table = redis.world.table(&[("k", "int"), ("v", "text")]).await?;
    let rows: Vec<_> = (1..=STATIC_ROWS)
        .map(|k| format!("({}, 'v')", 1_000_000 + k))
        .collect();
    let refill = [
        format!("DELETE FROM {} WHERE k > 1000000", table.name),
        format!("INSERT INTO {} VALUES {}", table.name, rows.join(", ")),
    ];
    let traffic = Arc::new(Traffic::default());
    let writer = tokio::spawn(change(
        redis.world.clone(),
        table.name.clone(),
        random.fork(),
        traffic.clone(),
    ));
    let config = redis.config(&[&table]);
    let mut host = redis.spawn("run", &config)?;
    redis.committed(&table, &mut host).await?;
    for _ in 0..cycles {
        match random.below(8) {
            0 => drop(
                redis.nodes[random.below(redis.nodes.len() as u64) as usize]
                    .cli(&["FLUSHALL"])
                    .await?,
            ),
            1 => drop(redis.ends("resnapshot --yes", &config, 0).await?),
            2 | 3 => drop(redis.world.sql(&[&refill[0], &refill[1]]).await?),
            _ => {}
        }
        tokio::time::sleep(Duration::from_millis(random.below(400))).await;
        let ended = host.kill_9()?;
        ensure!(ended.code.is_none(), "it ended by itself: {}", ended.output);
        let _quiet = traffic.quiet().await;
        host = redis.spawn("run", &config)?;
        redis.caught_up(&table, &mut host).await?;
    }
    traffic.stop();
    writer.await?.map(drop)
}
