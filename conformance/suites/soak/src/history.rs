//! Keeps both kinds of history and the current table of one object, while rows change, workers are killed
//! and replaced, and the target is slow. Each history must equal the object at every timestamp.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::{Host, PATIENCE, Postgres, Random, Table, Traffic, change, edited};
use pg_proxy::{Action, Cut, Target};

/// The versions of each history: the key, the value, and the milliseconds at which each begins and ends.
const HISTORIES: [(&str, &str); 2] = [
    ("scd2", "SELECT k, v, valid_from, valid_to FROM scd2"),
    (
        "log",
        "SELECT k, v, mz_time, ends FROM (SELECT *, lead(mz_time, 1, 'infinity') \
         OVER (PARTITION BY k ORDER BY mz_time) AS ends FROM log) AS changes WHERE mz_op <> 'delete'",
    ),
];

/// Counts the changes in the log whose operation does not follow from the change before them.
const WRONG_OPERATIONS: &str = "SELECT count(*) FROM (SELECT mz_op, lag(mz_op, 1, 'delete') \
     OVER (PARTITION BY k ORDER BY mz_time) AS before FROM log) AS changes \
     WHERE (mz_op = 'insert') <> (before = 'delete')";

/// How much to run.
#[derive(clap::Args)]
pub struct Options {
    /// The number of workers that are killed.
    #[arg(long, default_value_t = 50)]
    cycles: u32,
    /// Repeats the plan, but not the moments.
    #[arg(long)]
    seed: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    row: Row,
    from: u64,
    /// `u64::MAX` while the version is open.
    to: u64,
}

type Row = (String, String);

struct Site {
    postgres: Postgres,
    table: Table,
    traffic: Arc<Traffic>,
    random: Random,
    /// The time up to which the histories were compared, or at which the last gap had ended.
    compared: u64,
    /// The closed versions of each history at the last comparison.
    closed: BTreeMap<&'static str, BTreeSet<Version>>,
    timestamps: usize,
}

/// Fails at the first difference.
pub async fn run(options: &Options) -> Result<()> {
    let mut random = options.seed.map_or_else(Random::new, Random::seeded);
    let postgres = Postgres::start().await?;
    let world = postgres.world.clone();
    let table = world.table(&[("k", "int"), ("v", "text")]).await?;
    let name = &table.name;
    let histories = HISTORIES.map(|(kind, _)| {
        let view = format!("{{ object = '{name}', name = '{kind}', key = 'k' }}, ");
        (view, format!("tables.{kind}.history = '{kind}'\n"))
    });
    let (views, settings): (String, String) = histories.into_iter().unzip();
    let config = postgres.config(&[&table])?;
    let config = edited(&config, "views = [", &format!("views = [{views}"));
    world.config_file(&format!("component.file = 'postgres'\n{config}{settings}"))?;

    let traffic = Arc::new(Traffic::default());
    let writer = tokio::spawn(change(world, name.clone(), random.fork(), traffic.clone()));
    let mut site = Site {
        postgres,
        table,
        traffic,
        random,
        compared: 0,
        closed: BTreeMap::new(),
        timestamps: 0,
    };
    site.compared = site.catch_up().await?;
    for cycle in 0..options.cycles {
        let cycled = site.cycle(cycle).await;
        cycled.with_context(|| format!("cycle {cycle}"))?;
    }
    site.traffic.stop();
    writer.await??;
    site.catch_up().await?;
    site.succeed("verify").await?;
    println!(
        "both histories equalled their view at each of {} timestamps, in {} cycles",
        site.timestamps, options.cycles
    );
    Ok(())
}

impl Site {
    fn spawn(&self, command: &str) -> Result<Host> {
        let words = Vec::from_iter(command.split(' ').map(OsStr::new));
        let folder = self.postgres.world.file("");
        Host::start_from(&folder, &words, &folder, &[])
    }

    async fn succeed(&self, command: &str) -> Result<()> {
        let ended = self.spawn(command)?.end(PATIENCE).await?;
        let output = ended.output;
        ensure!(ended.code == Some(0), "`{command}` has failed: {output}");
        Ok(())
    }

    /// Runs the sink until it has caught up, checks the current table, and returns the last committed time.
    async fn catch_up(&self) -> Result<u64> {
        self.succeed("run --once").await?;
        let seen = self.postgres.look(&[&self.table]).await?;
        Ok(seen.context("nothing is committed")?.frontier - 1)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(Duration::from_millis(self.random.below(600))).await;
    }

    /// Each event has its turn, so that a short run has them all.
    async fn cycle(&mut self, cycle: u32) -> Result<()> {
        let mut worker = self.spawn("run")?;
        worker.until_logged("claimed the sink").await;
        self.wait().await;
        let proxy = &self.postgres.proxy;
        let commit = Target::backend('C').with("COMMIT");
        let mut successor = None;
        match cycle % 4 {
            0 => drop(proxy.on(commit, Action::Delay(Duration::from_millis(500)))),
            1 => drop(proxy.on(commit, Action::CutBefore(Cut::Reset))),
            2 => {
                let successor = successor.insert(self.spawn("run")?);
                successor.until_logged("claimed the sink").await;
            }
            _ => {}
        }
        self.wait().await;
        self.wait().await;
        drop(worker.kill_9()?);
        drop(successor.map(Host::kill_9).transpose()?);
        self.postgres.proxy.clear_faults();
        self.wait().await;

        let last = self.catch_up().await?;
        self.compare(last).await?;
        if cycle % 4 == 3 {
            self.wait().await;
            self.succeed("resnapshot --yes").await?;
            self.compared = self.catch_up().await?;
        }
        Ok(())
    }

    /// Compares the histories with the view at each timestamp up to `last` at which either has changed.
    async fn compare(&mut self, last: u64) -> Result<()> {
        let first = std::mem::replace(&mut self.compared, last);
        let name = &self.table.name;
        let subscribe = format!("SUBSCRIBE {name} AS OF {first} UP TO {}", last + 1);
        let mut changes = BTreeMap::<u64, Vec<(Row, bool)>>::from([(first, Vec::new())]);
        for row in self.postgres.world.sql(&[&subscribe]).await? {
            let text = |at: usize| row[at].clone().unwrap_or_default();
            let change = ((text(2), text(3)), text(1) == "1");
            changes.entry(text(0).parse()?).or_default().push(change);
        }
        self.timestamps += changes.len();

        for (kind, query) in HISTORIES {
            let versions = self.versions(query).await?;
            let edges = versions
                .iter()
                .flat_map(|version| [version.from, version.to]);
            let edges = edges.filter(|time| (first..=last).contains(time));
            let mut expected = BTreeSet::new();
            for time in BTreeSet::from_iter(edges.chain(changes.keys().copied())) {
                for (row, is_added) in changes.get(&time).into_iter().flatten() {
                    if *is_added {
                        expected.insert(row);
                    } else {
                        expected.remove(row);
                    }
                }
                let valid =
                    (versions.iter()).filter(|version| (version.from..version.to).contains(&time));
                let found = Vec::from_iter(valid.map(|version| &version.row));
                ensure!(
                    found.iter().eq(&expected),
                    "at {time}, {kind} has {found:?} instead of {expected:?}"
                );
            }
            let closed = versions
                .into_iter()
                .filter(|version| version.to != u64::MAX);
            let closed = BTreeSet::from_iter(closed);
            let before = self.closed.entry(kind).or_default();
            ensure!(
                before.is_subset(&closed),
                "a closed version of {kind} has changed"
            );
            *before = closed;
        }
        let client = self.postgres.connect().await?;
        let wrong: i64 = client.query_one(WRONG_OPERATIONS, &[]).await?.get(0);
        ensure!(
            wrong == 0,
            "{wrong} changes in the log have the wrong operation"
        );
        Ok(())
    }

    /// Reads the versions of a history, sorted by their rows.
    async fn versions(&self, query: &str) -> Result<Vec<Version>> {
        let query = format!(
            "SELECT k::text, v, (extract(epoch FROM begins) * 1000)::bigint, \
             (extract(epoch FROM nullif(ends, 'infinity')) * 1000)::bigint \
             FROM ({query}) AS versions (k, v, begins, ends)"
        );
        let rows = self.postgres.connect().await?.query(&query, &[]).await?;
        let mut versions = Vec::from_iter(rows.iter().map(|row| {
            Version {
                row: (row.get(0), row.get(1)),
                from: row.get::<_, i64>(2) as u64,
                to: row
                    .get::<_, Option<i64>>(3)
                    .map_or(u64::MAX, |to| to as u64),
            }
        }));
        versions.sort();
        Ok(versions)
    }
}
