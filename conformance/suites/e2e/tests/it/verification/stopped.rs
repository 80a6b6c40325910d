//! Commands catch up for a stopped sink whose history is lost.

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_stopped_sink_catches_up_for_a_repair_unless_it_is_paused() {
    let fixture = Fixture::without_history().await;
    let world = &fixture.world;
    let mut paused = start(world, "run --set source.hold_limit=1s");
    paused.until_logged("claimed the sink").await;
    ended(world, "pause e2e").await.assert_clean();
    paused.until_logged("an operator paused it").await;
    fixture.tamper().await;
    world
        .sql(&["INSERT INTO t VALUES (4, 'four')"])
        .await
        .unwrap();
    world.lose_history("t").await.unwrap();

    let epoch = fixture.epoch().await;
    let repair = "verify --repair --yes";
    ended(world, repair)
        .await
        .assert(3, &["error[history-lost]"]);
    paused.kill_9().unwrap();
    ended(world, repair)
        .await
        .assert(3, &["error[history-lost]"]);
    assert_eq!(fixture.epoch().await, epoch);
    ended(world, "resume e2e").await.assert_clean();
    let epoch = fixture.epoch().await;
    for (command, advice) in [
        ("verify", " --repair`, which lets"),
        ("verify --repair --yes --dry-run", " --repair`, which lets"),
        ("verify --repair", "add --yes"),
    ] {
        let refused = ended(world, command).await;
        refused.assert(3, &["error[history-lost]", advice]);
    }
    assert_eq!(fixture.epoch().await, epoch);

    ended(world, repair)
        .await
        .assert(0, &["the target now matches"]);
    assert_eq!(fixture.values().await, ["one", "two", "three", "four"]);
    ended(world, "status").await.assert(0, &["was killed"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_stopped_sink_catches_up_for_a_replay() {
    let fixture = Fixture::without_history().await;
    let world = &fixture.world;
    let insert = "INSERT INTO t SELECT g, repeat('x', 70000) FROM generate_series(4, 4) g";
    world.sql(&[insert]).await.unwrap();
    let limited = ended(world, "run --once --set sink.max_request_bytes=65536").await;
    limited.assert(4, &["1 row is a dead letter"]);
    world.lose_history("t").await.unwrap();
    let replayed = ended(world, "dlq replay --all --yes").await;
    replayed.assert(0, &["the sink has caught up"]);
    assert_eq!(fixture.documents().await.len(), 4);
    let status = ended(world, "status").await;
    status.assert(0, &["caught up and exited"]);
}
