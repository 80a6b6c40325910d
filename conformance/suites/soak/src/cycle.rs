//! Runs worker after worker, and ends each of them.

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use e2e::{Committed, Ended, Host, PATIENCE, Random, Wait};

use crate::deployment::Deployment;
use crate::plan::{Life, Moment, Rival, SourceFault};
use crate::report::Report;

/// After this many cycles, everything is created again. So initial snapshots are tested again, too,
/// and the servers stay fast although they keep all history.
const CYCLES_OF_A_WORLD: u32 = 20;

/// Runs all cycles.
pub async fn run(seed: u64, cycles: u32, report: &mut Report) -> Result<()> {
    let mut random = Random::seeded(seed);
    let mut first = 0;
    while first < cycles {
        let after = cycles.min(first + CYCLES_OF_A_WORLD);
        in_new_worlds(first..after, &mut random, report).await?;
        first = after;
    }
    Ok(())
}

/// Runs some cycles, with a different deployment in each.
async fn in_new_worlds(cycles: Range<u32>, random: &mut Random, report: &mut Report) -> Result<()> {
    let mut deployments = [
        Deployment::new("one object", 1, random).await?,
        Deployment::new("three objects", 3, random).await?,
    ];
    for cycle in cycles {
        let which = cycle as usize % deployments.len();
        let deployment = &mut deployments[which];
        let life = Life::new(random, deployment.world().pace());
        let name = deployment.name;
        let ended = one(deployment, &life, report).await;
        ended.with_context(|| {
            let kept = deployment.keep();
            format!(
                "cycle {cycle} of {name}, whose workers' output is in {}: {life:?}",
                kept.display()
            )
        })?;
        report.cycle_done();
    }
    for deployment in deployments {
        deployment.check_resumes()?;
        report.resumes += deployment.resumes();
        report.changes += deployment.finish().await?;
    }
    Ok(())
}

/// Runs one worker and ends it. Then the next worker must find everything as it should be.
async fn one(deployment: &mut Deployment, life: &Life, report: &mut Report) -> Result<()> {
    let before = deployment.committed().await?;
    let control = deployment.control();
    match life.source {
        SourceFault::None | SourceFault::Drop => {}
        SourceFault::Cut(bytes) => control.cut_next_subscription(deployment.table(), bytes)?,
    }
    deployment
        .world()
        .turbopuffer
        .add_faults(life.target.clone());
    let host = deployment.start()?;
    let host = match life.rival {
        Rival::None => host,
        Rival::Twin => twin(deployment, host, report).await?,
        Rival::Successor => successor(deployment, host, &before, report).await?,
    };
    if life.source == SourceFault::Drop {
        deployment.control().kill_connections();
    }
    end(deployment, host, life, &before, report).await?;
    deployment.world().turbopuffer.clear_faults();
    deployment.committed().await?;

    let mut next = deployment.start()?;
    report.rows += deployment.prove(&mut next).await?;
    report.proofs += 1;
    let ended = next.kill_9()?;
    is_killed(&ended)?;
    report.killed(Moment::Commit);
    Ok(())
}

/// Lets a worker run until the planned moment, and ends it.
async fn end(
    deployment: &mut Deployment,
    mut host: Host,
    life: &Life,
    before: &Option<Committed>,
    report: &mut Report,
) -> Result<()> {
    if life.moment == Moment::Commit {
        await_commit(deployment, before, &mut host).await?;
    }
    tokio::time::sleep(life.after).await;
    if !host.runs()? {
        let ended = host.end(PATIENCE).await?;
        // The program does not retry a connection that fails at the very first attempt. It retries
        // all others.
        let is_first = ended.output.contains("error[connection]") && ended.code == Some(3);
        let is_well = is_first && life.source == SourceFault::Drop;
        ensure!(is_well, "it ended by itself:\n{}", ended.output);
        report.ended_by_itself += 1;
        return Ok(());
    }
    if life.is_polite {
        host.terminate()?;
        let ended = host.end(PATIENCE).await?;
        // Before the program handles signals, SIGTERM kills it.
        let is_well = matches!(ended.code, Some(0) | None);
        ensure!(
            is_well,
            "SIGTERM ended it with {:?}:\n{}",
            ended.code,
            ended.output
        );
        report.terminated += 1;
    } else {
        is_killed(&host.kill_9()?)?;
        report.killed(life.moment);
    }
    Ok(())
}

fn is_killed(ended: &Ended) -> Result<()> {
    let shown = &ended.output;
    ensure!(
        ended.code.is_none(),
        "it ended by itself, {:?}:\n{shown}",
        ended.code
    );
    ensure!(!shown.contains("panicked"), "it panicked:\n{shown}");
    Ok(())
}

/// Two workers start at the same time: one of them must be fenced, and the other must continue.
async fn twin(deployment: &mut Deployment, mut a: Host, report: &mut Report) -> Result<Host> {
    let mut b = deployment.start()?;
    let mut wait = Wait::new("one of two workers to stop");
    while a.runs()? && b.runs()? {
        wait.pending([a.output(), b.output()]).await?;
    }
    let (winner, loser) = if a.runs()? { (a, b) } else { (b, a) };
    fenced(loser, report).await?;
    Ok(winner)
}

/// One worker is paused, and another takes over and commits. When the first one continues, it must
/// notice that it is fenced.
async fn successor(
    deployment: &mut Deployment,
    mut old: Host,
    before: &Option<Committed>,
    report: &mut Report,
) -> Result<Host> {
    await_commit(deployment, before, &mut old).await?;
    old.pause(true)?;
    let paused = deployment.committed().await?;
    let mut new = deployment.start()?;
    await_commit(deployment, &paused, &mut new).await?;
    old.pause(false)?;
    fenced(old, report).await?;
    Ok(new)
}

async fn await_commit(
    deployment: &mut Deployment,
    before: &Option<Committed>,
    host: &mut Host,
) -> Result<()> {
    let mut wait = Wait::new(format!("a commit after {before:?}"));
    while !deployment.has_committed(before).await? {
        wait.pending_on(host, ()).await?;
    }
    Ok(())
}

async fn fenced(old: Host, report: &mut Report) -> Result<()> {
    let ended = old.end(PATIENCE).await?;
    let shown = &ended.output;
    ensure!(
        ended.code == Some(3) && shown.contains("error[fenced]"),
        "it was not fenced, but ended with {:?}:\n{shown}",
        ended.code
    );
    report.fenced += 1;
    Ok(())
}
