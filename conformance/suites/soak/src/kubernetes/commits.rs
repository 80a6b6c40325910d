//! Follows the checkpoints in the target, to see moves as its readers do.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio::task::JoinSet;
use tokio_postgres::Client;

const POLL: Duration = Duration::from_millis(100);

const CHECKPOINTS: &str = "SELECT sink_id, (checkpoint::json->>'epoch')::bigint, frontier::bigint \
                           FROM mz_wasm_sink WHERE frontier IS NOT NULL";

/// A change of a sink's frontier.
struct Commit {
    seen: Instant,
    epoch: i64,
    frontier: i64,
}

type Commits = BTreeMap<String, Vec<Commit>>;

pub struct CommitLog {
    commits: Arc<Mutex<Commits>>,
    _task: JoinSet<()>,
}

/// How some sinks changed their workers.
pub struct Takeovers {
    /// When the last of them first committed with a new epoch.
    pub last_commit: Instant,
    /// For each, the time between its commits with the old and the new epoch, in ascending order.
    gaps: Vec<Duration>,
}

impl fmt::Display for Takeovers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.gaps.last() {
            Some(longest) => {
                let median = self.gaps[self.gaps.len() / 2];
                write!(
                    f,
                    "gap between commits: median {median:.1?}, longest {longest:.1?}"
                )
            }
            None => f.write_str("no gaps"),
        }
    }
}

fn lock(commits: &Mutex<Commits>) -> MutexGuard<'_, Commits> {
    commits.lock().unwrap_or_else(PoisonError::into_inner)
}

impl CommitLog {
    pub fn follow(target: Client) -> Self {
        let commits = Arc::new(Mutex::new(Commits::new()));
        let mut task = JoinSet::new();
        let shared = commits.clone();
        task.spawn(async move {
            loop {
                // The table is missing until the first sink starts. A lasting error shows as lag.
                for row in target.query(CHECKPOINTS, &[]).await.unwrap_or_default() {
                    let mut all = lock(&shared);
                    let commits = all.entry(row.get(0)).or_default();
                    let seen = Instant::now();
                    let epoch = row.get(1);
                    let frontier = row.get(2);
                    if commits.last().is_none_or(|last| last.frontier != frontier) {
                        commits.push(Commit {
                            seen,
                            epoch,
                            frontier,
                        });
                    }
                }
                tokio::time::sleep(POLL).await;
            }
        });
        Self {
            commits,
            _task: task,
        }
    }

    /// The committed frontier, or 0.
    pub fn frontier(&self, sink: &str) -> i64 {
        let all = lock(&self.commits);
        let last = all.get(sink).and_then(|commits| commits.last());
        last.map_or(0, |commit| commit.frontier)
    }

    /// The longest time between two commits of a sink, of which the second came after `since`.
    pub fn longest_gap(&self, since: Instant) -> Duration {
        let all = lock(&self.commits);
        let pairs = all.values().flat_map(|commits| commits.windows(2));
        let pairs = pairs.filter(|pair| pair[1].seen > since);
        let gaps = pairs.map(|pair| pair[1].seen - pair[0].seen);
        gaps.max().unwrap_or_default()
    }

    pub fn epochs(&self) -> Vec<Option<i64>> {
        let all = lock(&self.commits);
        all.values()
            .map(|commits| Some(commits.last()?.epoch))
            .collect()
    }

    /// Fails if a fenced worker has committed, or a frontier went back.
    pub fn check(&self) -> Result<()> {
        for (sink, commits) in lock(&self.commits).iter() {
            let advances = |a: &Commit, b: &Commit| a.epoch <= b.epoch && a.frontier < b.frontier;
            ensure!(
                commits.is_sorted_by(advances),
                "the checkpoint of {sink} went back"
            );
        }
        Ok(())
    }

    /// The changes of epoch after `since`. Each of the sinks must have one.
    pub fn takeovers(&self, sinks: &[String], since: Instant) -> Result<Takeovers> {
        let all = lock(&self.commits);
        let mut last_commit = since;
        let mut gaps = Vec::new();
        for sink in sinks {
            let pairs = all
                .get(sink)
                .into_iter()
                .flat_map(|commits| commits.windows(2));
            let changes =
                pairs.filter(|pair| pair[1].seen > since && pair[0].epoch != pair[1].epoch);
            let longest = changes
                .map(|pair| (pair[1].seen - pair[0].seen, pair[1].seen))
                .max();
            let (gap, seen) = longest.with_context(|| format!("{sink} has kept its epoch"))?;
            last_commit = last_commit.max(seen);
            gaps.push(gap);
        }
        gaps.sort();
        Ok(Takeovers { last_commit, gaps })
    }
}
