//! Keys that expire after a fixed time, or at the time in a column.

use e2e::{PATIENCE, Redis, Table, World};
use materialize_sim::Options;
use redis_server::Server;

use super::sink::{Sink, cli};
use super::{contains, filled, sql};

async fn ttl(redis: &Redis, key: &str) -> i64 {
    cli(redis, &["TTL", key]).await.parse().unwrap()
}

async fn expires_at_the_time_in_a_column(redis: &Redis, layout: &str) {
    let columns = [
        ("k", "int"),
        ("v", "text"),
        ("t", "timestamp with time zone"),
    ];
    let table = redis.world.table(&columns).await.unwrap();
    let rows = "INSERT INTO $t VALUES (1, 'a', '2100-01-01 00:00:00.5+00'), (2, 'b', '1960-01-01 00:00:00+00'), \
        (3, 'c', NULL), (4, 'd', '2100-01-01 00:00:00+00'), (5, 'e', '2100-01-01 00:00:00+00')";
    sql(redis, &table, rows).await;
    let sink = Sink::cache(redis, "e2e", &table, "user:{k}")
        .with("views.$t.expires_at = 't'")
        .with(layout);
    let sink = sink.with_printed_acl().await;
    let mut host = sink.start().await;
    sql(redis, &table, "UPDATE $t SET t = NULL WHERE k = 4").await;
    sql(
        redis,
        &table,
        "UPDATE $t SET t = '2001-01-01 00:00:00+00' WHERE k = 5",
    )
    .await;
    sink.committed(&mut host).await;
    let expected = ["4102444800500", "-2", "-1", "-1", "-2"];
    let times = async || {
        let mut times = Vec::new();
        for k in 1..=5 {
            times.push(cli(redis, &["PEXPIRETIME", &format!("user:{k}")]).await);
        }
        times
    };
    assert_eq!(times().await, expected);
    contains(&sink.succeeds("verify").await, "rows=2");

    // Only a row whose time has passed may be missing.
    let is_column = layout.contains("column");
    cli(
        redis,
        &[if is_column { "DEL" } else { "PERSIST" }, "user:1"],
    )
    .await;
    cli(redis, &["DEL", "user:3"]).await;
    contains(&sink.succeeds("verify --repair --yes").await, "2 rows");
    assert_eq!(times().await, expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn strings_expire_at_the_time_in_a_column() {
    for layout in ["", "views.$t.column = 'v'"] {
        expires_at_the_time_in_a_column(&Redis::start().await.unwrap(), layout).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn hashes_in_a_cluster_expire_at_the_time_in_a_column() {
    let redis = Redis::with(Server::cluster().await.unwrap()).await.unwrap();
    expires_at_the_time_in_a_column(&redis, "format = 'hash'").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_new_ttl_needs_a_snapshot_and_excuses_no_key_before_it_has_elapsed() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 2).await;
    let sink = Sink::cache(&redis, "e2e", &table, "user:{k}");
    drop(sink.start().await);
    let sink = sink.with("ttl = '1h'");
    sink.fails("run", "settings-changed").await;
    sink.succeeds("resnapshot --yes").await;
    let _host = sink.start().await;
    assert!((3000..=3600).contains(&ttl(&redis, "user:0").await));
    assert_eq!(ttl(&redis, &sink.state).await, -1);
    sink.succeeds("verify").await;
    cli(&redis, &["DEL", "user:0"]).await;
    cli(&redis, &["PERSIST", "user:1"]).await;
    contains(&sink.succeeds("verify --repair --yes").await, "2 rows");
    assert!(ttl(&redis, "user:0").await > 0 && ttl(&redis, "user:1").await > 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn expired_keys_are_neither_reported_nor_brought_back_by_a_resync() {
    let options = Options {
        stock: true,
        ..Options::default()
    };
    let redis = Redis {
        world: World::simulated(options).await.unwrap().into(),
        nodes: vec![Server::start(&[]).await.unwrap()],
    };
    let table = Table {
        name: "sessions".into(),
        columns: vec!["k".into(), "v".into()],
    };
    sql(&redis, &table, "CREATE TABLE $t (k int, v text)").await;
    sql(
        &redis,
        &table,
        "INSERT INTO $t VALUES (0, ''), (1, ''), (2, '')",
    )
    .await;
    let sink = Sink::cache(&redis, "e2e", &table, "user:{k}").with("views.$t.ttl = '1ms'");
    let sink = sink.edited(
        "commit.idle",
        "source.on_history_loss = 'resync'\ncommit.idle",
    );
    let host = sink.start().await;
    contains(&sink.succeeds("verify").await, "rows=3");
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap();
    sql(&redis, &table, "UPDATE $t SET v = 'new' WHERE k = 1").await;
    redis.world.lose_history(&table.name).await.unwrap();
    cli(&redis, &["CONFIG", "RESETSTAT"]).await;
    let mut host = sink.start().await;
    host.until_logged("resynced").await;
    contains(
        &cli(&redis, &["INFO", "commandstats"]).await,
        "cmdstat_pexpire:calls=1,",
    );
    sink.succeeds("verify").await;
}
