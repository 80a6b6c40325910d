//! Measures the time from a commit in Materialize to the same commit in PostgreSQL, and counts the
//! round trips to PostgreSQL.

use std::time::{Duration, Instant};

use anyhow::Context;
use materialize_sim::{Options, Server};
use pg_proxy::{Action, Proxy, Target as Message};

use super::source::Source;
use super::{Arguments, Target};

/// The number of commits. They are made one after the other.
const COMMITS: usize = 500;

/// Changed rows in each of them.
const CHANGES: u64 = 5;

/// The pause between a commit and the next one.
const PAUSE: Duration = Duration::from_millis(10);

/// If a commit takes longer, it was lost.
const PATIENCE: Duration = Duration::from_secs(10);

/// Commits without changes would be counted.
const ONLY_CHANGES: &str = "commit.idle_interval = \"1min\"";

/// Measures and prints.
pub async fn measure(arguments: &Arguments, target: &Target) -> anyhow::Result<()> {
    let materialize = Server::start(Options::default()).await?;
    let mut source = Source::new(materialize.control())?;
    let proxy = Proxy::start(target.address()).await?;
    target.drop_tables().await?;
    let url = target.url_at(proxy.address());
    let mut sink = arguments
        .built
        .program()
        .sink(&materialize.url(), &url, ONLY_CHANGES)?;
    target.committed(&mut sink.process, 1).await?;
    target.settle().await?;

    proxy.clear_messages();
    let mut took = Vec::new();
    for _ in 0..COMMITS {
        tokio::time::sleep(PAUSE).await;
        let answer = Message::backend('C').with("COMMIT");
        let committed = proxy.on(answer, Action::Delay(Duration::ZERO));
        let started = Instant::now();
        source.commit(CHANGES)?;
        let fired = tokio::time::timeout(PATIENCE, committed.fired()).await;
        fired.context("a commit did not arrive")?;
        took.push(started.elapsed().as_secs_f64() * 1000.0);
    }
    took.sort_by(f64::total_cmp);
    let at = |percent: usize| took[took.len() * percent / 100];
    println!(
        "\nfrom commit to commit, with {CHANGES} changes: p50 {:.1} ms, p99 {:.1} ms, {:.1} round \
         trips to PostgreSQL",
        at(50),
        at(99),
        proxy.round_trips() as f64 / COMMITS as f64,
    );
    Ok(())
}
