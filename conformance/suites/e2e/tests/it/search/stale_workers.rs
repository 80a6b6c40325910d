//! A worker is paused before one of its requests arrives, and replaced. When it continues, and the
//! request arrives, what the new worker has committed must not change.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use anyhow::{Context, ensure};
use e2e::{PATIENCE, Search, edited, late};
use serde_json::json;

use super::{run, table};

/// The request that is on its way when the old worker is paused: method, path, text in the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    Change,
    Tombstone,
    Refresh,
    Checkpoint,
    NewIndex,
    SnapshotLoad,
    Alias,
}

const REQUESTS: [Request; 7] = [
    Request::Change,
    Request::Tombstone,
    Request::Refresh,
    Request::Checkpoint,
    Request::NewIndex,
    Request::SnapshotLoad,
    Request::Alias,
];

impl Request {
    fn is_of_a_snapshot(self) -> bool {
        matches!(self, Self::NewIndex | Self::SnapshotLoad | Self::Alias)
    }

    fn selected(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Change | Self::SnapshotLoad => ("POST", "/e2e-", "\"v\":"),
            Self::Tombstone => ("POST", "/e2e-", "mz_deleted_at"),
            Self::Refresh => ("POST", "/e2e-", ""),
            Self::Checkpoint => ("PUT", "/e2e-control", "checkpoint"),
            // The control index has no such field.
            Self::NewIndex => ("PUT", "/e2e-", "mz_deleted_at"),
            Self::Alias => ("POST", "/_aliases", ""),
        }
    }
}

/// `reloads`: the new worker loads a snapshot of its own.
async fn replace_worker(request: Request, reloads: bool) -> anyhow::Result<()> {
    let search = Search::emulated().await?;
    let table = table(&search, 9).await;
    let config = search.config(&table)?;
    // The server forgets deleted versions at once, so only tombstones protect deleted rows.
    let config = edited(
        &config,
        "[sink]",
        "[sink]\nsettings = { gc_deletes = \"0s\" }",
    );
    let mut old = search.host_with(&config)?;
    let (method, path, body) = request.selected();
    if request.is_of_a_snapshot() {
        search.server.add_faults([late(method, path, body)]);
    } else {
        search.caught_up(&table, &mut old).await?;
        search.server.add_faults([late(method, path, body)]);
        let changes = ["DELETE FROM t WHERE k = 1", "UPDATE t SET v = 'late'"];
        run(&search, &table, &changes).await;
    }
    search.held(1, &mut old).await.context("the old one")?;
    old.pause(true)?;
    run(
        &search,
        &table,
        &["UPDATE t SET v = 'new'", "DELETE FROM t WHERE k = 2"],
    )
    .await;
    if reloads {
        let document = "/e2e-control/_doc/e2e";
        search.ask("DELETE", document, &json!({})).await?;
    }
    let mut new = search.host_with(&config)?;
    search
        .caught_up(&table, &mut new)
        .await
        .context("taken over")?;
    run(&search, &table, &["DELETE FROM t WHERE k = 3"]).await;
    search
        .caught_up(&table, &mut new)
        .await
        .context("gone on")?;

    search.server.clear_faults();
    old.pause(false)?;
    let ended = old.end(PATIENCE).await.context("the old one")?;
    ensure!(
        matches!(ended.code, Some(1 | 3)),
        "not fenced:\n{}",
        ended.output
    );
    search
        .caught_up(&table, &mut new)
        .await
        .context("with the old one gone")?;
    run(
        &search,
        &table,
        &["INSERT INTO t VALUES (2, 'again'), (3, 'again')"],
    )
    .await;
    search
        .caught_up(&table, &mut new)
        .await
        .context("changed again")?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn whatever_a_replaced_worker_was_doing_readers_see_what_the_new_one_has_committed() {
    let tasks = REQUESTS.map(|request| {
        tokio::spawn(async move {
            let mut failures = Vec::new();
            for reloads in [false, true] {
                if let Err(error) = replace_worker(request, reloads).await {
                    failures.push(format!("{request:?}, reloads: {reloads}: {error:#}"));
                }
            }
            failures
        })
    });
    let mut failures = Vec::new();
    for task in tasks {
        failures.extend(task.await.unwrap());
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}
