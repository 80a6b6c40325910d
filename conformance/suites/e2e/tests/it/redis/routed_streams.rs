//! Streams whose keys name a column.

use e2e::{Redis, Table};
use redis_server::Server;

use super::sink::{Sink, cli, stops};
use super::{contains, filled, sql};

/// The `op` of each entry of each stream, as `KEY OP ...`.
async fn streams(redis: &Redis) -> Vec<String> {
    let mut streams = Vec::new();
    for key in redis.keys("events:*").await.unwrap() {
        let entries = cli(redis, &["XRANGE", &key, "-", "+"]).await;
        let fields = entries.lines().zip(entries.lines().skip(1));
        let ops = fields.filter_map(|(name, value)| (name == "op").then_some(value));
        streams.push(format!("{key} {}", Vec::from_iter(ops).join(" ")));
    }
    streams
}

fn routed<'a>(redis: &'a Redis, table: &'a Table) -> Sink<'a> {
    Sink::stream(redis, "log", table, "events:{v}")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_row_that_moves_leaves_one_stream_and_enters_another() {
    for (format, expected) in [
        ("plain", ["events:b put delete", "events:v0 put delete"]),
        // The update to NULL is a put, which the stream that the row leaves gets too.
        ("before-after", ["events:b put put", "events:v0 put put"]),
    ] {
        let redis = Redis::start().await.unwrap();
        let table = filled(&redis, 1).await;
        let sink = routed(&redis, &table).with(&format!("event_format = '{format}'"));
        let sink = sink.with_printed_acl().await;
        let mut host = sink.start().await;
        for change in [
            "UPDATE $t SET v = 'b'",
            "UPDATE $t SET v = NULL",
            "DELETE FROM $t",
        ] {
            sql(&redis, &table, change).await;
            sink.committed(&mut host).await;
        }
        assert_eq!(streams(&redis).await, expected);
        let letters = sink.succeeds("dlq list").await;
        assert!(letters.contains(": 1 invalid-destination"), "{letters}");
        host.kill_9().unwrap();
        let replay = redis.ends("dlq replay --all --yes", &sink.config, 1);
        replay.await.unwrap();
        assert_eq!(streams(&redis).await, expected);
        let rival = Sink::stream(&redis, "rival", &table, "events:x");
        rival.fails("run", "keys-owned").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_repeated_snapshot_deletes_a_row_in_the_stream_that_it_has_left() {
    for formats in [
        ["plain", "plain"],
        ["before-after", "before-after"],
        ["plain", "before-after"],
        ["before-after", "plain"],
    ] {
        let redis = Redis::start().await.unwrap();
        let table = filled(&redis, 2).await;
        let [first, second] = formats
            .map(|format| routed(&redis, &table).with(&format!("event_format = '{format}'")));
        drop(first.start().await);
        sql(&redis, &table, "UPDATE $t SET v = 'b' WHERE k = 0").await;
        second.succeeds("resnapshot --yes").await;
        drop(second.start().await);
        let expected = ["events:b put", "events:v0 put delete", "events:v1 put put"];
        assert_eq!(streams(&redis).await, expected, "{formats:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_view_that_loses_the_routing_column_stops_the_sink() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 1).await;
    let sink = routed(&redis, &table).with("event_format = 'before-after'");
    drop(sink.start().await);
    for statement in [
        "DROP TABLE $t",
        "CREATE TABLE $t (k int, w text)",
        "INSERT INTO $t VALUES (5, 'a')",
    ] {
        sql(&redis, &table, statement).await;
    }
    sink.fails("run", "no longer has that column").await;
    sink.succeeds("resnapshot --yes").await;
    let edited =
        Sink::stream(&redis, "log", &table, "other:{v}").with("event_format = 'before-after'");
    edited.fails("run", "no longer has that column").await;
    assert_eq!(streams(&redis).await, ["events:v0 put"]);

    for statement in [
        "DROP TABLE $t",
        "CREATE TABLE $t (k int, v text)",
        "INSERT INTO $t VALUES (0, 'a')",
    ] {
        sql(&redis, &table, statement).await;
    }
    sink.succeeds("resnapshot --yes").await;
    drop(sink.start().await);
    assert_eq!(
        streams(&redis).await,
        ["events:a put", "events:v0 put delete"]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_literal_key_that_would_now_route_stops_with_both_ways_on() {
    // The host notices a column that joins the key, and the sink notices any other.
    for (column, routed_key) in [("v", "events:v0"), ("k", "events:0")] {
        let redis = Redis::start().await.unwrap();
        let table = filled(&redis, 1).await;
        let literal = Sink::stream(&redis, "log", &table, &format!("events:{{{{{column}}}}}"));
        drop(literal.start().await);
        let sink = Sink::stream(&redis, "log", &table, &format!("events:{{{column}}}"));
        for command in ["check", "run"] {
            let output = redis.ends(command, &sink.config, 1).await.unwrap();
            contains(&output, "resnapshot");
            assert!(
                output.contains("{{v}}") || output.contains("each brace twice"),
                "{output}"
            );
        }
        drop(literal.start().await);
        sink.succeeds("resnapshot --yes").await;
        drop(sink.start().await);
        let expected = [
            format!("{routed_key} put"),
            format!("events:{{{column}}} put"),
        ];
        assert_eq!(streams(&redis).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_cluster_that_loses_a_primary_stops_the_sink_until_a_snapshot() {
    let redis = Redis::with(Server::cluster().await.unwrap()).await.unwrap();
    let table = filled(&redis, 30).await;
    let sink = routed(&redis, &table).with_printed_acl().await;
    drop(sink.start().await);
    let host = sink.start().await;
    assert_eq!(streams(&redis).await.len(), 30);
    for node in &redis.nodes {
        if node.cli(&["EXISTS", &sink.state]).await.unwrap() != "1" {
            node.cli(&["FLUSHALL"]).await.unwrap();
        }
    }
    stops(host, "entries-lost").await;
    sink.fails("run", "entries-lost").await;
    sink.succeeds("resnapshot --yes").await;
    drop(sink.start().await);
    drop(sink.start().await);
    assert_eq!(streams(&redis).await.len(), 30);
}
