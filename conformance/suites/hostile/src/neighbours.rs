//! Hostile components beside good sinks, in one process of `mz-wasm-sink serve`.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use e2e::{Directory, Host, Wait};

use crate::arena::never_answered;
use crate::case::{Case, Command, Guest};

/// How long all hostile components together may take until the host has said why it stopped them.
const PATIENCE: Duration = Duration::from_secs(120);

/// How long the good sinks needed for a commit, from the change in Materialize on.
#[derive(Clone, Copy, Debug)]
pub struct Latency {
    /// Half of them were at least as fast.
    pub median: Duration,
    /// The slowest one.
    pub longest: Duration,
}

/// Runs good sinks alone, and then all hostile components that `run` gets beside them. Each must end
/// as its file says, and the good ones must go on. Returns the latencies of both.
///
/// # Errors
/// When something is not as expected.
pub async fn neighbours(cases: &[Case], sinks: usize, rounds: usize) -> Result<[Latency; 2]> {
    let directory = Directory::new(sinks).await?;
    let world = &directory.kv.world;
    world.turbopuffer.add_faults([never_answered()]);
    let mut host = directory.serve(&[])?;
    let alone = commits(&directory, 0, rounds, &mut host).await?;

    let table = world.table(&[("k", "int"), ("v", "text")]).await?;
    let insert = format!("INSERT INTO {} VALUES (1, 'a')", table.name);
    world.sql(&[&insert]).await?;
    let mut expected = Vec::new();
    for case in cases {
        let Guest::Text(component) = &case.component else {
            continue;
        };
        let Command::Run = case.expected.command else {
            continue;
        };
        let Some(code) = &case.expected.code else {
            continue;
        };
        let name = format!("bad-{}", case.name);
        describe(&directory, &name, case, &table.name)?;
        std::fs::write(
            directory.path(&format!("sinks/{name}/sink.wasm")),
            component,
        )?;
        expected.push((format!("sink={name}/sink"), format!("code={code}")));
    }
    let beside = commits(&directory, rounds, rounds, &mut host).await?;
    let mut wait = Wait::new("the error of each hostile sink");
    loop {
        let output = host.output();
        ensure!(host.runs()? && !output.contains("panicked"), "{output}");
        let is_missing = |(sink, code): &&(String, String)| {
            let said = |line: &str| line.contains(sink.as_str()) && line.contains(code.as_str());
            !output.lines().any(said)
        };
        let missing: Vec<_> = expected.iter().filter(is_missing).collect();
        if missing.is_empty() {
            break;
        }
        wait.pending_on(&mut host, missing).await?;
    }
    commits(&directory, 2 * rounds, 1, &mut host).await?;
    host.terminate()?;
    let ended = host.end(PATIENCE).await?;
    ensure!(ended.code == Some(0), "{}", ended.output);
    Ok([alone, beside])
}

/// Writes the files of a tenant with this component as its only sink.
pub(crate) fn describe(directory: &Directory, name: &str, case: &Case, table: &str) -> Result<()> {
    let world = &directory.kv.world;
    let target = world.turbopuffer.url();
    let mut tenant: toml::Table = format!(
        "objects = ['*']\nmaterialize.url = '{}'\ngrants.http = ['{target}']",
        world.url()
    )
    .parse()?;
    let mut sink: toml::Table = format!(
        "source = {{ object = '{table}', key = ['k'] }}\nsink.url = '{target}'\n\
         retry = {{ attempts = 2, min_backoff = '10ms', max_backoff = '200ms' }}"
    )
    .parse()?;
    for (section, settings) in &case.expected.config {
        let file = match section.as_str() {
            "limits" => &mut tenant,
            _ => &mut sink,
        };
        file.insert(section.clone(), settings.clone());
    }
    directory.write(&format!("tenants/{name}.toml"), &toml::to_string(&tenant)?)?;
    directory.write(&format!("sinks/{name}/sink.toml"), &toml::to_string(&sink)?)
}

/// Changes the tables of all good sinks, and waits until each has committed it.
async fn commits(
    directory: &Directory,
    first: usize,
    rounds: usize,
    host: &mut Host,
) -> Result<Latency> {
    let mut took = Vec::new();
    for round in first..first + rounds {
        for sink in 0..directory.sinks.len() {
            directory.insert(sink, round).await?;
            let inserted = Instant::now();
            directory.caught_up(sink, host).await?;
            took.push(inserted.elapsed());
        }
    }
    took.sort();
    Ok(Latency {
        median: took[took.len() / 2],
        longest: took[took.len() - 1],
    })
}
