//! Measures a snapshot into an empty table.

use std::process::Command;

use super::{Arguments, Contender, Run, TABLE, Target, Watch, print};
use crate::process::{self, Process};
use crate::program::{Program, rotated};

/// Measures all contenders and prints a table.
pub async fn measure(arguments: &Arguments, target: &Target) -> anyhow::Result<()> {
    let rows = arguments.rows;
    let mut server = Command::new(arguments.built.binaries.join("materialize-sim"));
    let (_materialize, url) = Process::server(server.args(["--bench", &rows.to_string()]))?;
    // This compiles the component and creates the table. The others write the same rows.
    let programs = arguments.built.programs(&arguments.lineup);
    for program in &programs {
        target.drop_tables().await?;
        sink(program, target, &url).await?;
    }
    let text = target.copy_out(&format!("COPY {TABLE} TO STDOUT")).await?;
    let as_binary = format!("COPY {TABLE} TO STDOUT (FORMAT binary)");
    let binary = target.copy_out(&as_binary).await?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, &text)?;

    let sinks = programs
        .iter()
        .map(|program| Contender::new(&program.name, None));
    let mut contenders = Vec::from_iter(sinks);
    contenders.extend([
        Contender::new("psql, \\copy from a file", Some(1.0)),
        Contender::new("psycopg, COPY from objects", Some(2.0)),
        Contender::new("psycopg, and reading from Materialize", None),
        Contender::new("limit: COPY of ready bytes, text", None),
        Contender::new("limit: COPY of ready bytes, binary", None),
    ]);
    for (round, counts) in arguments.lineup.rounds().enumerate() {
        let mut sinks = vec![None; programs.len()];
        for at in rotated(programs.len(), round) {
            target.drop_tables().await?;
            target.settle().await?;
            sinks[at] = Some(sink(&programs[at], target, &url).await?);
            target.check_count(TABLE, rows).await?;
        }
        let mut runs = Vec::from_iter(sinks.into_iter().flatten());

        prepare(target).await?;
        let watch = Watch::start(target)?;
        let copy = format!("\\copy {TABLE} from '{}'", file.path().display());
        let used = Process::start(&mut target.psql(&copy))?.finished().await?;
        let psql = watch.stop(used.cpu_seconds)?;
        target.check_count(TABLE, rows).await?;

        prepare(target).await?;
        // The rows are older than the end of the subscription, and nothing changes.
        let subscribe = format!("SUBSCRIBE {TABLE} UP TO {}", now_ms()? + 1);
        let [writing, with_reading] =
            arguments.psycopg("snapshot", &url, &subscribe, &[], target)?;
        target.check_count(TABLE, rows).await?;

        runs.extend([psql, writing, with_reading]);
        for (format, data) in [("text", &text), ("binary", &binary)] {
            prepare(target).await?;
            let own = process::own_cpu_seconds()?;
            let watch = Watch::start(target)?;
            let sql = format!("COPY {TABLE} FROM STDIN (FORMAT {format})");
            target.copy_in(&sql, data).await?;
            runs.push(watch.stop(process::own_cpu_seconds()? - own)?);
            target.check_count(TABLE, rows).await?;
        }
        for (contender, run) in contenders.iter_mut().zip(runs) {
            contender.runs.extend(counts.then_some(run));
        }
    }
    println!("\nsnapshot of {rows} rows with 8 columns into an empty table with a primary key");
    print(contenders, rows);
    Ok(())
}

async fn prepare(target: &Target) -> anyhow::Result<()> {
    target.empty(TABLE).await?;
    target.settle().await
}

/// Measures from the start of the program to its commit.
async fn sink(program: &Program, target: &Target, url: &str) -> anyhow::Result<Run> {
    let watch = Watch::start(target)?;
    let mut sink = program.sink(url, &target.url(), "")?;
    target.committed(&mut sink.process, 1).await?;
    watch.stop(sink.process.usage()?.cpu_seconds)
}

fn now_ms() -> anyhow::Result<u128> {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?;
    Ok(now.as_millis())
}
