//! Changes as entries of a stream.

use std::collections::{BTreeMap, BTreeSet};

use e2e::{Redis, edited};

use super::{contains, filled, sql};

async fn entries(redis: &Redis, stream: &str) -> Vec<BTreeMap<String, String>> {
    let entries: Vec<(String, _)> = redis.nodes[0]
        .query(&["XRANGE", stream, "-", "+"])
        .await
        .unwrap();
    entries.into_iter().map(|(_, fields)| fields).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_change_is_one_entry_and_a_repeat_has_the_same_key() {
    let redis = Redis::start().await.unwrap();
    let (table, node) = (filled(&redis, 1).await, &redis.nodes[0]);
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

    // Sending the whole view again is the operator's decision.
    node.cli(&["FLUSHALL"]).await.unwrap();
    contains(
        &host.end(e2e::PATIENCE).await.unwrap().output,
        "checkpoint-lost",
    );
}
