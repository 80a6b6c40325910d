//! A sharded database behind a proxy, which claims to be one primary.

use e2e::Redis;
use redis_server::ShardingProxy;

use super::sink::{Sink, cli};
use super::{contains, filled, sql};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn both_sinks_write_by_slot_with_the_printed_acl() {
    let redis = Redis::start().await.unwrap();
    let proxy = ShardingProxy::start(&redis.nodes[0]).await.unwrap();
    let direct = redis.nodes[0].url();
    let proxied = proxy.url();
    let table = redis
        .world
        .table(&[("k", "text"), ("v", "text")])
        .await
        .unwrap();
    // The proxy hashes the last three differently from Redis Cluster.
    let rows =
        "INSERT INTO $t VALUES ('a', ''), ('{b}', ''), ('{a}{b}', ''), ('{}c', ''), ('{d}e}', '')";
    sql(&redis, &table, rows).await;
    let cache = Sink::cache(&redis, "cache", &table, "user:{k}").edited(&direct, &proxied);
    contains(&cache.succeeds("check").await, "sharded behind a proxy");
    let cache = cache.with_printed_acl().await;
    let log = Sink::stream(&redis, "log", &table, "events").edited(&direct, &proxied);
    let log = log.with_printed_acl().await;
    let mut cache_host = cache.start().await;
    let mut log_host = log.start().await;
    sql(&redis, &table, "DELETE FROM $t WHERE k = '{a}{b}'").await;
    cache.committed(&mut cache_host).await;
    log.committed(&mut log_host).await;
    assert_eq!(redis.keys("user:*").await.unwrap().len(), 4);
    assert_eq!(cli(&redis, &["XLEN", "events"]).await, "6");
    cache.succeeds("verify").await;
    let rival = Sink::cache(&redis, "rival", &table, "user:{k}").edited(&direct, &proxied);
    rival.fails("check", "keys-owned").await;
    rival.fails("run", "keys-owned").await;
    drop(cache_host);
    cache.succeeds("retire --yes").await;
    assert_eq!(redis.keys("user:*").await.unwrap(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_running_sink_follows_a_database_that_becomes_sharded() {
    let redis = Redis::start().await.unwrap();
    let proxy = ShardingProxy::start(&redis.nodes[0]).await.unwrap();
    proxy.set_sharded(false);
    let table = filled(&redis, 5).await;
    let config = e2e::edited(
        &redis.config(&[&table]),
        &redis.nodes[0].url(),
        &proxy.url(),
    );
    let mut host = redis.spawn("run", &config).unwrap();
    redis.caught_up(&table, &mut host).await.unwrap();
    proxy.set_sharded(true);
    sql(&redis, &table, "UPDATE $t SET v = 'sharded'").await;
    redis.caught_up(&table, &mut host).await.unwrap();
}
