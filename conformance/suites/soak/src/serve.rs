//! Kills a process with many sinks. Rows change all the time.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use e2e::{Directory, Kv, Random, Traffic, change};

/// How much to run.
#[derive(clap::Args)]
pub struct Options {
    /// How often the process is killed.
    #[arg(long, default_value_t = 20)]
    cycles: u32,
    /// Sinks in the process, half of them for each of two tenants.
    #[arg(long, default_value_t = 50)]
    sinks: usize,
}

/// Tables that the sinks share.
const TABLES: usize = 5;

/// Fails at the first target that is not equal to its view.
pub async fn run(options: &Options) -> Result<()> {
    let kv = Kv::start("kv-rust").await?;
    let directory = Directory::with(kv, options.sinks.div_ceil(2), TABLES).await?;
    directory.seed_cache(directory.kv.component())?;
    let traffic = Arc::new(Traffic::default());
    let mut random = Random::new();
    let writers: Vec<_> = directory.sinks[..TABLES.min(directory.sinks.len())]
        .iter()
        .map(|(_, table, _)| {
            let world = directory.kv.world.clone();
            let name = table.name.clone();
            tokio::spawn(change(world, name, random.fork(), traffic.clone()))
        })
        .collect();
    for cycle in 0..=options.cycles {
        let mut host = directory.serve(&[])?;
        let quiet = traffic.quiet().await;
        for sink in 0..directory.sinks.len() {
            directory.caught_up(sink, &mut host).await?;
        }
        drop(quiet);
        if cycle < options.cycles {
            tokio::time::sleep(Duration::from_millis(random.below(2000))).await;
            host.kill_9()?;
        }
    }
    traffic.stop();
    let mut changes = 0;
    for writer in writers {
        changes += writer.await??;
    }
    println!(
        "the process was killed {} times, and all {} targets were right each time; {changes} changes \
         were made meanwhile",
        options.cycles,
        directory.sinks.len()
    );
    Ok(())
}
