//! A worker is killed between any two requests to the server, and at random moments. The last request
//! may have been applied or not. The next worker must always make the target right.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use e2e::{Random, Search, Table, Traffic, World, change, edited};
use opensearch_sim::{Fault, FaultRule, Match, Product};

use super::{COLUMNS, run, table};

/// The stage in which the worker is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Its first start: control index, snapshot, checkpoint, alias.
    Start,
    /// Changes and deletions.
    Changes,
    /// The table is read again into a new index.
    NewSnapshot,
}

/// Which requests are counted. The others have no effect on what readers see.
fn requests(stage: Stage) -> Match {
    Match {
        // Those for the control document never end, because the frontier also advances when nothing
        // changes.
        path_prefix: (stage == Stage::Changes).then(|| "/e2e-".into()),
        body: (stage == Stage::Changes).then(|| "mz_timestamp".into()),
        ..Match::default()
    }
}

async fn is_right_after(stage: Stage, request: u64, is_applied: bool) -> anyhow::Result<()> {
    let search = Search::emulated().await?;
    let table = table(&search, 9).await;
    let config = search.config(&table)?;
    // Several requests for each batch.
    let config = edited(&config, "[sink]", "[sink]\nmax_request_bytes = 65536");
    let mut running = None;
    if stage != Stage::Start {
        let mut host = search.host_with(&config)?;
        search.caught_up(&table, &mut host).await?;
        if stage == Stage::Changes {
            running = Some(host);
        } else {
            host.kill_9()?;
            // Without its document, the sink begins again with a snapshot, which replaces the index.
            let document = "/e2e-control/_doc/e2e";
            search
                .ask("DELETE", document, &serde_json::json!({}))
                .await?;
            run(&search, &table, &["DELETE FROM t WHERE k = 1"]).await;
        }
    }
    let rule = |skip, times, fault| FaultRule {
        matches: requests(stage),
        skip,
        times,
        fault,
    };
    let dropped = Fault {
        drop_after_apply: true,
        ..Fault::default()
    };
    let hang = Fault {
        hang: true,
        ..Fault::default()
    };
    if is_applied {
        search.server.add_faults([rule(request, 1, dropped)]);
    }
    search.server.add_faults([rule(request, u64::MAX, hang)]);
    let mut host = if let Some(running) = running {
        let long = format!("UPDATE t SET v = '{}'", "x".repeat(20_000));
        run(&search, &table, &[&long, "DELETE FROM t WHERE k = 7"]).await;
        running
    } else {
        search.host_with(&config)?
    };
    search.faulted(1, &mut host).await?;
    host.kill_9()?;
    search.server.clear_faults();
    let before = search
        .committed()
        .await?
        .map(|committed| committed.frontier);
    let mut next = search.host_with(&config)?;
    let after = search.caught_up(&table, &mut next).await?;
    anyhow::ensure!(before.is_none_or(|before| before <= after.frontier));
    Ok(())
}

async fn every_request(stage: Stage, requests: u64) {
    let cases = (0..requests).flat_map(|request| [(request, true), (request, false)]);
    for (request, is_applied) in e2e::share(cases) {
        let result = is_right_after(stage, request, is_applied).await;
        result
            .with_context(|| format!("{stage:?}, request {request}, applied: {is_applied}"))
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_first_start_may_be_killed_at_any_request() {
    every_request(Stage::Start, 19).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_of_changes_may_be_killed_at_any_request() {
    every_request(Stage::Changes, 4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_new_snapshot_may_be_killed_at_any_request() {
    every_request(Stage::NewSnapshot, 19).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn crashes_at_random_moments_lose_and_invent_nothing() {
    let world = World::start().await.unwrap();
    let search = Search::with(world, Product::Elasticsearch).await.unwrap();
    let table = search.world.table(&COLUMNS).await.unwrap();
    let slow = Fault {
        delay_ms: 3,
        ..Fault::default()
    };
    search.server.add_faults([FaultRule {
        times: u64::MAX,
        ..FaultRule::next(slow)
    }]);
    kill_at_random(&search, &table, 700).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn crashes_at_random_moments_with_opensearch() {
    let search = Search::start().await.unwrap();
    let table = search.world.table(&COLUMNS).await.unwrap();
    // A real server needs half a second for a new index.
    let is_real = std::env::var_os("OPENSEARCH_URL").is_some();
    kill_at_random(&search, &table, if is_real { 3000 } else { 700 }).await;
}

/// Kills workers after at most so many milliseconds, while the table changes.
async fn kill_at_random(search: &Search, table: &Table, longest_ms: u64) {
    let traffic = Arc::new(Traffic::default());
    let mut random = Random::new();
    let world = search.world.clone();
    let name = table.name.clone();
    let writer = tokio::spawn(change(world, name, random.fork(), traffic.clone()));
    let mut last = 0;
    for round in 0..12 {
        let mut host = search.host(table).unwrap();
        // On a busy machine, no worker may live long enough to commit.
        if round == 6 {
            host.until("a commit", async |_| {
                search.committed().await.unwrap().is_some()
            })
            .await;
        }
        let life = Duration::from_millis(50 + random.below(longest_ms * search.world.pace()));
        tokio::time::sleep(life).await;
        let ended = host.kill_9().unwrap();
        assert_eq!(ended.code, None, "it ended by itself: {}", ended.output);
        let committed = search.committed().await.unwrap();
        let frontier = committed.map_or(last, |committed| committed.frontier);
        assert!(last <= frontier);
        last = frontier;
    }
    assert!(last > 0, "nothing was committed");
    traffic.stop();
    writer.await.unwrap().unwrap();
    let mut host = search.host(table).unwrap();
    search.caught_up(table, &mut host).await.unwrap();
}
