//! Measures commits with soft deletes, with and without many marked rows in the table.

use anyhow::Result;
use materialize_sim::{Options, Server};

use super::source::{COLUMNS, ROWS, Source};
use super::{Contender, Run, TABLE, Target, Watch, print};
use crate::Built;
use crate::program::{Lineup, Program};

const CHANGES: u64 = 1000;

/// How much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows that are marked as deleted.
    #[arg(long, default_value_t = 1_000_000)]
    marked: u64,
    /// Commits of 1,000 changes.
    #[arg(long, default_value_t = 50)]
    commits: u64,
    #[command(flatten)]
    lineup: Lineup,
    #[command(flatten)]
    built: Built,
}

/// Measures each case, and other builds without soft deletes, and prints a table.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    let target = Target::start().await?;
    let programs = arguments.built.programs(&arguments.lineup);
    let beside = format!("soft deletes, {} marked rows", arguments.marked);
    let mut cases = vec![
        (
            Contender::new("soft deletes, no marked rows", None),
            &programs[0],
            Some(0),
        ),
        (
            Contender::new(&beside, Some(2.0)),
            &programs[0],
            Some(arguments.marked),
        ),
    ];
    for program in &programs {
        let name = format!("deletes, {}", program.name);
        cases.push((Contender::new(&name, None), program, None));
    }
    let runs = arguments
        .lineup
        .take_turns(&cases, async |(_, program, marked)| {
            commits(arguments, program, &target, *marked).await
        });
    let runs = runs.await?;
    for ((contender, ..), runs) in cases.iter_mut().zip(runs) {
        contender.runs = runs;
    }
    println!(
        "{} commits of {CHANGES} changes in a view of {ROWS} rows; the aim is an upper limit",
        arguments.commits
    );
    print(
        cases.into_iter().map(|case| case.0),
        arguments.commits * CHANGES,
    );
    Ok(())
}

/// Waits for each commit before the next, so that the sink does not join them. `marked` is `None`
/// without soft deletes.
async fn commits(
    arguments: &Arguments,
    program: &Program,
    target: &Target,
    marked: Option<u64>,
) -> Result<Run> {
    let materialize = Server::start(Options::default()).await?;
    let control = materialize.control();
    let mut source = Source::new(control.clone())?;
    control.set_proved_key(TABLE, &[0])?;
    target.drop_tables().await?;
    let setting = marked.map_or("", |_| "soft_delete_column = \"deleted_at\"");
    let mut sink = program.sink_with(&materialize.url(), &target.url(), "", setting)?;
    target.committed(&mut sink.process, 1).await?;
    if let Some(marked) = marked {
        let others = Vec::from_iter(COLUMNS[1..].iter().map(|(name, _)| *name)).join(", ");
        let insert = format!(
            "INSERT INTO {TABLE} (id, {others}, deleted_at) SELECT -i, {others}, now() \
             FROM {TABLE}, generate_series(1, {marked}) AS i WHERE id = 0"
        );
        target.run(&insert).await?;
    }
    target.settle().await?;

    let own = sink.process.usage()?.cpu_seconds;
    let watch = Watch::start(target)?;
    for _ in 0..arguments.commits {
        let time = source.commit(CHANGES)?;
        target.committed(&mut sink.process, time + 1).await?;
    }
    watch.stop(sink.process.usage()?.cpu_seconds - own)
}
