//! Servers that have reached `maxmemory` with the policy `noeviction`.

use e2e::Redis;
use redis_server::Server;

use super::sink::{Sink, cli};
use super::{contains, filled, sql};

async fn limit(redis: &Redis, maxmemory: &str) {
    for node in &redis.nodes {
        node.cli(&["CONFIG", "SET", "maxmemory", maxmemory])
            .await
            .unwrap();
    }
}

/// The limit stays below the memory in use throughout.
async fn is_drained(redis: &Redis, settings: &str) {
    let table = filled(redis, 1200).await;
    let sink = Sink::cache(redis, "e2e", &table, "user:{k}")
        .with(settings)
        .with_printed_acl()
        .await;
    let count = async || redis.keys("user:*").await.unwrap().len();
    let mut host = sink.start().await;
    limit(redis, "1").await;
    sql(redis, &table, "DELETE FROM $t WHERE k >= 1100").await;
    sql(redis, &table, "UPDATE $t SET v = '' WHERE k = 1").await;
    sink.committed(&mut host).await;
    assert_eq!(count().await, 1100);

    // The batch with a new key is refused, and holds up later ones until a snapshot replaces it.
    sql(redis, &table, "INSERT INTO $t VALUES (-1, 'new')").await;
    host.until_logged("needs more memory").await;
    sql(redis, &table, "DELETE FROM $t WHERE k >= 1050").await;
    sink.succeeds("resnapshot --yes").await;
    host.until("the deletes of the snapshot", async |_| {
        count().await == 1050
    })
    .await;
    // That snapshot is incomplete, so a crash must not make it look committed.
    drop(host);
    contains(
        &cli(redis, &["HGET", &sink.state, "checkpoint"]).await,
        "\"needs_snapshot\":true",
    );
    sql(redis, &table, "DELETE FROM $t WHERE k = -1").await;
    let mut host = sink.start().await;
    sink.succeeds("verify").await;
    sink.committed(&mut host).await;
    drop(host);
    sink.succeeds("retire --yes").await;
    assert_eq!(redis.keys("*").await.unwrap(), ["mz-wasm-sink:e2e"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_full_primary_takes_deletes_snapshots_and_retirement() {
    is_drained(&Redis::start().await.unwrap(), "format = 'hash'").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_full_cluster_takes_deletes_snapshots_and_retirement() {
    is_drained(
        &Redis::with(Server::cluster().await.unwrap()).await.unwrap(),
        "",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_full_server_lets_a_stream_be_trimmed_and_its_sink_be_retired() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 500).await;
    let sink = Sink::stream(&redis, "e2e", &table, "events");
    drop(sink.start().await);
    limit(&redis, "1").await;
    let sink = sink.with("max_length = 10").with_printed_acl().await;
    let mut host = sink.start().await;
    sql(&redis, &table, "DELETE FROM $t WHERE k = 1").await;
    host.until_logged("needs more memory").await;
    assert!(
        cli(&redis, &["XLEN", "events"])
            .await
            .parse::<u32>()
            .unwrap()
            <= 110
    );
    drop(host);
    for command in ["resnapshot --yes", "retire --yes"] {
        sink.succeeds(command).await;
    }
}
