//! Changes as entries of a stream.

use std::collections::{BTreeMap, BTreeSet};

use e2e::{Redis, edited};
use redis_server::Server;

use super::sink::{Sink, cli};
use super::{contains, filled, sql};

async fn entries(redis: &Redis, stream: &str) -> Vec<BTreeMap<String, String>> {
    let entries: Vec<(String, _)> = redis.nodes[0]
        .query(&["XRANGE", stream, "-", "+"])
        .await
        .unwrap();
    entries.into_iter().map(|(_, fields)| fields).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn each_change_is_one_entry_and_a_repeat_has_the_same_key() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 1).await;
    let node = &redis.nodes[0];
    let config = edited(
        &redis.config(&[&table]),
        "builtin:redis",
        "builtin:redis-streams",
    ) + &format!("streams.{} = 'events'", table.name);
    node.cli(&["SET", "events", "taken"]).await.unwrap();
    contains(
        &redis.ends("run", &config, 1).await.unwrap(),
        "not-a-stream",
    );
    assert_eq!(redis.frontier().await.unwrap(), 0);
    node.cli(&["DEL", "events"]).await.unwrap();

    let mut checkpoints = Vec::new();
    for change in [
        "",
        "UPDATE $t SET v = 'a'",
        "UPDATE $t SET v = 'b'",
        "DELETE FROM $t",
    ] {
        if !change.is_empty() {
            sql(&redis, &table, change).await;
        }
        let mut host = redis.spawn("run", &config).unwrap();
        redis.committed(&table, &mut host).await.unwrap();
        host.kill_9().unwrap();
        checkpoints.push(
            node.cli(&["HGET", "mz-wasm-sink:e2e", "checkpoint"])
                .await
                .unwrap(),
        );
    }
    let first = entries(&redis, "events").await;
    let changes: Vec<_> = first
        .iter()
        .map(|entry| format!("{} {}", entry["op"], entry["row"]))
        .collect();
    let expected = [
        r#"put {"k":0,"v":"v0"}"#,
        r#"put {"k":0,"v":"a"}"#,
        r#"put {"k":0,"v":"b"}"#,
        r#"delete {"k":0,"v":null}"#,
    ];
    assert_eq!(changes, expected);
    assert_eq!(
        first
            .iter()
            .map(|entry| &entry["idempotency_key"])
            .collect::<BTreeSet<_>>()
            .len(),
        4
    );

    node.cli(&["HSET", "mz-wasm-sink:e2e", "checkpoint", &checkpoints[0]])
        .await
        .unwrap();
    let mut host = redis.spawn("run", &config).unwrap();
    redis.committed(&table, &mut host).await.unwrap();
    assert_eq!(entries(&redis, "events").await[4..], first[1..]);

    // `serve` offers every sink a store, which this one does not use.
    let offered = format!("{config}\n[checkpoint]\nstore = 'file:unused'\noptional = true\n");
    let status = redis.ends("status", &offered, 0).await.unwrap();
    let location = status
        .lines()
        .find_map(|line| line.strip_prefix("checkpoint "));
    assert_eq!(location.map(str::trim), Some("in the target"), "{status}");

    // Sending the whole view again is the operator's decision.
    node.cli(&["FLUSHALL"]).await.unwrap();
    contains(
        &host.end(e2e::PATIENCE).await.unwrap().output,
        "checkpoint-lost",
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn only_the_undelivered_rows_of_a_skipped_batch_are_dead_letters() {
    for nodes in [
        vec![Server::start(&[]).await.unwrap()],
        Server::cluster().await.unwrap(),
    ] {
        let redis = Redis::with(nodes).await.unwrap();
        let table = filled(&redis, 400).await;
        let config = redis
            .config(&[&table])
            .replace("builtin:redis", "builtin:redis-streams");
        let config = edited(
            &config,
            "attempts = 300",
            "attempts = 1, on_failure = 'skip'",
        ) + "snapshot = 'ignore'";
        let mut host = redis.spawn("run", &config).unwrap();
        redis.committed(&table, &mut host).await.unwrap();
        // The stream takes 8 MB, and the server fills up after a few pieces.
        for node in &redis.nodes {
            let info = node.cli(&["INFO", "memory"]).await.unwrap();
            let used = info
                .lines()
                .find_map(|line| line.strip_prefix("used_memory:"));
            let limit = used.unwrap().parse::<u64>().unwrap() + 4_000_000;
            node.cli(&["CONFIG", "SET", "maxmemory", &limit.to_string()])
                .await
                .unwrap();
        }
        sql(
            &redis,
            &table,
            &format!("UPDATE $t SET v = '{}'", "x".repeat(20_000)),
        )
        .await;
        redis.committed(&table, &mut host).await.unwrap();
        let stream = cli(&redis, &["XRANGE", &table.name, "-", "+"]).await;
        let delivered =
            BTreeSet::from_iter(stream.lines().filter(|line| line.starts_with('{'))).len();
        let dead_letters = std::fs::read_to_string(redis.world.file("dead-letters.jsonl")).unwrap();
        assert!((1..400).contains(&delivered), "{delivered}");
        assert_eq!(dead_letters.lines().count(), 400 - delivered);
    }
}

/// A later resync would not know of the rows that a replay has sent, and would miss their deletes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_batch_that_the_ledger_has_not_recorded_is_not_skipped() {
    let mut redis = Redis::start().await.unwrap();
    let table = filled(&redis, 1).await;
    let config = edited(
        &redis.config(&[&table]),
        "builtin:redis",
        "builtin:redis-streams",
    );
    let config = edited(
        &config,
        "attempts = 300",
        "attempts = 1, on_failure = 'skip'",
    );
    let mut host = redis.spawn("run", &config).unwrap();
    redis.committed(&table, &mut host).await.unwrap();
    host.terminate().unwrap();
    host.end(e2e::PATIENCE).await.unwrap().assert_clean();

    // A worker reads the checkpoint before it first writes to the ledger.
    let config = edited(&config, "idle_interval = '100ms'", "idle_interval = '1h'");
    let mut host = redis.spawn("run", &config).unwrap();
    host.until_logged("resuming from the last commit").await;
    redis.nodes[0].kill();
    sql(&redis, &table, "UPDATE $t SET v = 'new'").await;
    let ended = host.end(e2e::PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(3), "{}", ended.output);
    let dead_letters = std::fs::read_to_string(redis.world.file("dead-letters.jsonl"));
    assert_eq!(dead_letters.unwrap(), "");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn an_update_can_have_its_previous_row() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 1).await;
    let config = edited(
        &redis.config(&[&table]),
        "builtin:redis",
        "builtin:redis-streams",
    ) + "event_format = 'before-after'";
    let mut host = redis.spawn("run", &config).unwrap();
    redis.committed(&table, &mut host).await.unwrap();
    sql(&redis, &table, "UPDATE $t SET v = 'a'").await;
    redis.committed(&table, &mut host).await.unwrap();
    let fields = ["kind", "before", "after", "changed"];
    let line = |entry: &BTreeMap<String, String>| fields.map(|name| entry[name].as_str()).join(" ");
    let lines: Vec<_> = entries(&redis, &table.name)
        .await
        .iter()
        .map(line)
        .collect();
    let expected = [
        r#"snapshot null {"k":0,"v":"v0"} null"#,
        r#"update {"k":0,"v":"v0"} {"k":0,"v":"a"} ["v"]"#,
    ];
    assert_eq!(lines, expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn the_first_snapshot_of_an_added_view_is_ignored_too() {
    let redis = Redis::start().await.unwrap();
    let first = filled(&redis, 1).await;
    let added = filled(&redis, 1).await;
    let run = async |tables: &[&e2e::Table]| {
        let config = edited(
            &redis.config(tables),
            "builtin:redis",
            "builtin:redis-streams",
        );
        let config = config + "snapshot = 'ignore'";
        redis.ends("run --once", &config, 0).await.unwrap();
        entries(&redis, &added.name).await.len()
    };
    run(&[&first]).await;
    assert_eq!(run(&[&first, &added]).await, 0);
    sql(&redis, &added, "UPDATE $t SET v = 'new'").await;
    assert_eq!(run(&[&first, &added]).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_stream_that_another_primary_has_lost_stops_the_sink_until_a_snapshot() {
    let redis = Redis::with(Server::cluster().await.unwrap()).await.unwrap();
    let table = filled(&redis, 3).await;
    let node_of = async |key: &str| {
        let slot = redis.nodes[0].cli(&["CLUSTER", "KEYSLOT", key]).await;
        let slot: usize = slot.unwrap().parse().unwrap();
        usize::from(slot > 5460) + usize::from(slot > 10922)
    };
    // These two keys are on different primaries.
    let is_with_state = node_of("b").await == node_of("mz-wasm-sink:e2e").await;
    let stream = if is_with_state { "a" } else { "b" };
    let node = &redis.nodes[node_of(stream).await];
    let config = edited(
        &redis.config(&[&table]),
        "builtin:redis",
        "builtin:redis-streams",
    ) + &format!("streams.{} = '{stream}'", table.name);
    let length = async || node.cli(&["XLEN", stream]).await.unwrap();
    redis.ends("run --once", &config, 0).await.unwrap();

    // A consumer may delete the entries that it has read.
    node.cli(&["DEL", stream]).await.unwrap();
    sql(&redis, &table, "UPDATE $t SET v = 'a' WHERE k = 0").await;
    redis.ends("run --once", &config, 0).await.unwrap();
    assert_eq!(length().await, "1");

    // An earlier release has no record, so the first commit without entries makes one.
    let record = format!("appended:{stream}");
    let forget = ["-c", "HDEL", "mz-wasm-sink:e2e", &record];
    assert_eq!(node.cli(&forget).await.unwrap(), "1");
    let mut host = redis.spawn("run", &config).unwrap();
    redis.committed(&table, &mut host).await.unwrap();
    host.kill_9().unwrap();

    node.cli(&["FLUSHALL"]).await.unwrap();
    sql(&redis, &table, "UPDATE $t SET v = 'b' WHERE k = 0").await;
    for command in ["run --once", "check", "run --once"] {
        let output = redis.ends(command, &config, 1).await.unwrap();
        contains(&output, "has lost committed entries");
    }
    assert_eq!(length().await, "0");
    redis.ends("resnapshot --yes", &config, 0).await.unwrap();
    redis.ends("check", &config, 0).await.unwrap();
    for _ in 0..2 {
        redis.ends("run --once", &config, 0).await.unwrap();
        assert_eq!(length().await, "3");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_backlog_that_exceeds_the_memory_is_listed_and_replayed_in_parts() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 1).await;
    let wide = "v".repeat(1000);
    let fill = format!("INSERT INTO $t SELECT g, '{wide}' FROM generate_series(1, 2500) g");
    sql(&redis, &table, &fill).await;
    let strict = Sink::stream(&redis, "log", &table, "events").with("max_row_bytes = 1000");
    drop(strict.start().await);
    let listed = strict.succeeds("dlq list").await;
    assert_eq!(
        listed.lines().filter(|line| line.contains(" put ")).count(),
        2500
    );

    let sink = Sink::stream(&redis, "log", &table, "events");
    let epoch = async || {
        let exported = sink.succeeds("checkpoint export").await;
        let digits = exported
            .split_once("\"epoch\":")
            .unwrap()
            .1
            .split(',')
            .next();
        digits.unwrap().trim().parse::<u64>().unwrap()
    };
    let before = epoch().await;
    let replayed = sink
        .succeeds("dlq replay --all --yes --set buffer.memory=8MiB")
        .await;
    contains(&replayed, "2500 dead letters replayed with 2500 rows");
    assert!(epoch().await >= before + 3, "each part claims the sink");
    assert_eq!(cli(&redis, &["XLEN", "events"]).await, "2501");
    contains(&sink.succeeds("dlq list").await, "no dead letters");
}
