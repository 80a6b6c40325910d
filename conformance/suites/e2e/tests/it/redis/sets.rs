//! Views whose rows are the members of sets and sorted sets.

use std::collections::BTreeSet;

use e2e::{Redis, Table};
use redis_server::Server;

use super::sink::{Sink, cli};
use super::{contains, sql};

const COLUMNS: [(&str, &str); 4] = [
    ("k", "int"),
    ("tenant", "text"),
    ("spent", "bigint"),
    ("at", "timestamptz"),
];
const ZSET: &str = "views.$t.format = 'zset'\nviews.$t.member = 'k'\nviews.$t.score = 'spent'";
const SET: &str = "views.$t.format = 'set'\nviews.$t.member = 'k'";

async fn deployments() -> [Redis; 2] {
    let cluster = Redis::with(Server::cluster().await.unwrap()).await;
    [Redis::start().await.unwrap(), cluster.unwrap()]
}

async fn table(redis: &Redis, values: &str) -> Table {
    let table = redis.world.table(&COLUMNS).await.unwrap();
    sql(redis, &table, &format!("INSERT INTO $t {values}")).await;
    table
}

fn board<'a>(redis: &'a Redis, table: &'a Table, format: &str) -> Sink<'a> {
    Sink::cache(redis, "board", table, "board:{tenant}").with(format)
}

/// Each sorted set as `KEY MEMBER SCORE ...`.
async fn boards(redis: &Redis) -> Vec<String> {
    let mut boards = Vec::new();
    for key in redis.keys("board:*").await.unwrap() {
        let entries = cli(redis, &["ZRANGE", &key, "0", "-1", "WITHSCORES"]).await;
        boards.push(format!("{key} {}", entries.replace('\n', " ")));
    }
    boards
}

async fn differs(redis: &Redis, sink: &Sink<'_>) -> String {
    let ended = redis.spawn("verify", &sink.config).unwrap();
    let ended = ended.end(e2e::PATIENCE).await.unwrap();
    assert_ne!(ended.code, Some(0), "{}", ended.output);
    ended.output
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_leaderboard_follows_rows_that_move_and_is_repaired_refilled_and_retired() {
    for redis in deployments().await {
        let rows = "VALUES (1, 'a', 10, NULL), (2, 'a', 5, NULL), (3, 'b:c', 7, NULL)";
        let table = table(&redis, rows).await;
        let sink = board(&redis, &table, ZSET).with_printed_acl().await;
        let mut host = sink.start().await;
        assert_eq!(boards(&redis).await, ["board:a 2 5 1 10", "board:b:c 3 7"]);

        sql(&redis, &table, "UPDATE $t SET tenant = 'a' WHERE k = 3").await;
        sql(&redis, &table, "UPDATE $t SET spent = 1 WHERE k = 1").await;
        sink.committed(&mut host).await;
        let expected = ["board:a 1 1 2 5 3 7"];
        assert_eq!(boards(&redis).await, expected);
        sink.succeeds("verify").await;

        for node in &redis.nodes {
            node.cli(&["FLUSHALL"]).await.unwrap();
        }
        host.until("a refill", async |_| boards(&redis).await == expected)
            .await;
        sink.committed(&mut host).await;
        host.kill_9().unwrap();

        cli(&redis, &["ZADD", "board:a", "9", "1", "4", "44"]).await;
        cli(&redis, &["ZREM", "board:a", "2"]).await;
        cli(&redis, &["ZADD", "board:z", "1", "1"]).await;
        contains(&differs(&redis, &sink).await, "spent");
        sink.succeeds("verify --repair --yes").await;
        assert_eq!(boards(&redis).await, expected);

        cli(&redis, &["ZADD", "board:a", "9", "nobody"]).await;
        contains(
            &redis.ends("verify", &sink.config, 3).await.unwrap(),
            "resnapshot",
        );
        sink.succeeds("resnapshot --yes").await;
        drop(sink.start().await);
        assert_eq!(boards(&redis).await, expected);

        cli(&redis, &["SET", "board:count", "1"]).await;
        sink.succeeds("retire --yes").await;
        assert_eq!(redis.keys("board:*").await.unwrap(), ["board:count"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_snapshot_removes_stale_members_without_emptying_a_set_or_blocking_the_server() {
    let redis = Redis::start().await.unwrap();
    let rows = "SELECT g, 'a', g, NULL FROM generate_series(1, 6000) g";
    let table = table(&redis, rows).await;
    let small = "INSERT INTO $t SELECT g, g::text, g, NULL FROM generate_series(7001, 7300) g";
    sql(&redis, &table, small).await;
    let sink = board(&redis, &table, SET).with_printed_acl().await;
    drop(sink.start().await);
    sink.succeeds("verify").await;

    sql(&redis, &table, "DELETE FROM $t WHERE k > 3000 AND k < 7300").await;
    sink.succeeds("resnapshot --yes").await;
    cli(&redis, &["CONFIG", "RESETSTAT"]).await;
    drop(sink.start().await);
    assert_eq!(
        redis.keys("board:*").await.unwrap(),
        ["board:7300", "board:a"]
    );
    assert_eq!(cli(&redis, &["SCARD", "board:a"]).await, "3000");
    let statistics = cli(&redis, &["INFO", "commandstats"]).await;
    for command in ["unlink", "del", "smembers"] {
        assert!(
            !statistics.contains(&format!("cmdstat_{command}:")),
            "{statistics}"
        );
    }
    sink.succeeds("verify").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_row_without_a_place_or_an_exact_score_is_a_dead_letter_until_it_is_mended() {
    let redis = Redis::start().await.unwrap();
    let table = table(
        &redis,
        "VALUES (1, 'a', 1, NULL), (2, 'a', 2, NULL), (3, 'a', 3, NULL)",
    )
    .await;
    let sink = board(&redis, &table, ZSET);
    let mut host = sink.start().await;
    for change in [
        "spent = 9007199254740993 WHERE k = 1",
        "spent = NULL WHERE k = 2",
        "tenant = NULL WHERE k = 3",
    ] {
        sql(&redis, &table, &format!("UPDATE $t SET {change}")).await;
    }
    sink.committed(&mut host).await;
    assert_eq!(boards(&redis).await, [""; 0]);
    let letters = sink.succeeds("dlq list").await;
    for category in ["invalid-score", "null-value", "null-key"] {
        contains(&letters, category);
    }
    sql(&redis, &table, "UPDATE $t SET tenant = 'b', spent = 4").await;
    sink.committed(&mut host).await;
    assert_eq!(boards(&redis).await, ["board:b 1 4 2 4 3 4"]);
    sink.succeeds("verify").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_member_that_two_rows_have_is_a_duplicate_and_stays_while_one_of_them_does() {
    let redis = Redis::start().await.unwrap();
    let table = table(&redis, "VALUES (1, 'a', 7, NULL)").await;
    let sink = board(
        &redis,
        &table,
        "views.$t.format = 'set'\nviews.$t.member = 'spent'",
    );
    let mut host = sink.start().await;
    sql(&redis, &table, "INSERT INTO $t VALUES (2, 'a', 7, NULL)").await;
    sink.committed(&mut host).await;
    contains(&sink.succeeds("dlq list").await, "key-violation");
    for (key, expected) in [(1, "7"), (2, "")] {
        sql(&redis, &table, &format!("DELETE FROM $t WHERE k = {key}")).await;
        sink.committed(&mut host).await;
        assert_eq!(cli(&redis, &["SMEMBERS", "board:a"]).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn another_score_or_format_needs_a_snapshot_which_replaces_the_keys() {
    let redis = Redis::start().await.unwrap();
    let table = table(&redis, "VALUES (1, 'a', 7, '2026-01-01 00:00:00.0015+00')").await;
    drop(board(&redis, &table, ZSET).start().await);
    let by_time = board(&redis, &table, &ZSET.replace("spent", "at"));
    let as_set = board(&redis, &table, SET);
    let as_one_set = Sink::cache(&redis, "board", &table, "board:all").with(SET);
    for (sink, key, kind) in [
        (by_time, "board:a", "zset"),
        (as_set, "board:a", "set"),
        (as_one_set, "board:all", "set"),
    ] {
        sink.fails("run", "resnapshot").await;
        sink.succeeds("resnapshot --yes").await;
        drop(sink.start().await);
        assert_eq!(redis.keys("board:*").await.unwrap(), [key]);
        assert_eq!(cli(&redis, &["TYPE", key]).await, kind);
        if kind == "zset" {
            assert_eq!(boards(&redis).await, ["board:a 1 1767225600001"]);
        }
        sink.succeeds("verify").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn wrong_settings_of_a_set_are_refused_with_their_name() {
    let redis = Redis::start().await.unwrap();
    let table = table(&redis, "VALUES (1, 'a', 7, NULL)").await;
    for (settings, problem) in [
        ("views.$t.format = 'set'".into(), "member is missing"),
        (SET.replace("'k'", "'nope'"), "member is not a column"),
        (SET.replace("'set'", "'zset'"), "score is missing"),
        (ZSET.replace("'zset'", "'set'"), "score needs the format"),
        (ZSET.replace("spent", "tenant"), "score must name a number"),
        (SET.replace("'set'", "'hash'"), "member needs the format"),
        (format!("{SET}\nviews.$t.ttl = '1h'"), "cannot expire"),
    ] {
        board(&redis, &table, &settings)
            .fails("check", problem)
            .await;
    }
    let misspelt = Sink::cache(&redis, "board", &table, "board:{tenat}").with(SET);
    misspelt.fails("check", "only columns of the view").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_hash_is_updated_in_place_unless_the_acl_lacks_the_commands() {
    for has_commands in [true, false] {
        let redis = Redis::start().await.unwrap();
        let table = table(&redis, "VALUES (1, 'a', 7, NULL)").await;
        let sink = Sink::cache(&redis, "h", &table, "h:{k}").with("format = 'hash'");
        let sink = if has_commands {
            sink.with_printed_acl().await
        } else {
            sink.with_acl("~* +@all -hkeys -hdel -persist").await
        };
        let mut host = sink.start().await;
        cli(&redis, &["HSET", "h:1", "stale", "x"]).await;
        cli(&redis, &["EXPIRE", "h:1", "1000"]).await;
        cli(&redis, &["CONFIG", "RESETSTAT"]).await;
        sql(&redis, &table, "UPDATE $t SET spent = NULL").await;
        sink.committed(&mut host).await;
        let fields = cli(&redis, &["HKEYS", "h:1"]).await;
        assert_eq!(BTreeSet::from_iter(fields.lines()), ["k", "tenant"].into());
        assert_eq!(cli(&redis, &["TTL", "h:1"]).await, "-1");
        let statistics = cli(&redis, &["INFO", "commandstats"]).await;
        assert_eq!(statistics.contains("cmdstat_unlink:"), !has_commands);
    }
}
