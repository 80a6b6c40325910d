//! The Redis sinks with real servers.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod connections;
mod expiry;
mod faults;
mod layouts;
mod memory;
mod ownership;
mod pipelining;
mod proxy;
mod released_acl;
mod routed_streams;
mod scans;
mod sets;
mod shared_prefix;
mod sink;
mod streams;

use e2e::{Redis, Table};

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

/// A table of `(k, v)` with the keys from 0 to `rows`.
async fn filled(redis: &Redis, rows: usize) -> Table {
    let table = redis.world.table(&COLUMNS).await.unwrap();
    let values: Vec<_> = (0..rows).map(|k| format!("({k}, 'v{k}')")).collect();
    sql(
        redis,
        &table,
        &format!("INSERT INTO $t VALUES {}", values.join(", ")),
    )
    .await;
    table
}

async fn sql(redis: &Redis, table: &Table, sql: &str) {
    redis
        .world
        .sql(&[&sql.replace("$t", &table.name)])
        .await
        .unwrap();
}

#[track_caller]
fn contains(output: &str, text: &str) {
    assert!(output.contains(text), "{text:?} is not in:\n{output}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn the_kit_passes_for_strings_hashes_and_streams() {
    let redis = Redis::start().await.unwrap();
    let config = redis.config(&[&filled(&redis, 1).await]);
    let some = if e2e::is_full() {
        ""
    } else {
        " --calls 5 --only changes --only all-types --only odd-names --only null-values --only many-columns"
    };
    let fewer = if e2e::is_full() {
        ""
    } else {
        " --calls 5 --random 10"
    };
    for (command, settings) in [
        (format!("test redis{fewer}"), ""),
        (format!("test redis{some}"), "format = 'hash'"),
        (format!("test redis-streams{some}"), ""),
    ] {
        contains(
            &redis
                .ends(&command, &format!("{config}{settings}"), 0)
                .await
                .unwrap(),
            "passed",
        );
    }
    let left = redis.keys("*").await.unwrap();
    assert!(
        left.iter()
            .all(|key| key.starts_with("mz-wasm-sink:") || !key.contains(':')),
        "{left:?}"
    );
}
