//! Faults in which workers lost, repeated or invented rows, or never recovered.

use anyhow::Context;
use e2e::{Host, PATIENCE, component, edited, late, small_world};
use materialize_sim::Failure;
use serde_json::json;

use crate::turbopuffer_targets::asked;

#[tokio::test]
async fn a_row_deleted_while_the_checkpoint_was_lost_is_no_orphan_after_the_next_snapshot() {
    let (world, table, config) = small_world().await.unwrap();
    let t = &table.name;
    world
        .sql(&[&format!("INSERT INTO {t} VALUES (2, 'b')")])
        .await
        .unwrap();
    let mut host = world.host_with(&config).unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
    host.kill_9().unwrap();
    asked(
        &world,
        "POST",
        "checkpoints",
        &json!({ "deletes": ["e2e"] }),
    )
    .await;
    world
        .sql(&[&format!("DELETE FROM {t} WHERE k = 1")])
        .await
        .unwrap();
    let mut host = world.host_with(&config).unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test]
async fn a_key_of_two_rows_ends_neither_the_run_nor_the_next_ones() {
    let (world, table, config) = small_world().await.unwrap();
    let t = &table.name;
    let twins = format!("INSERT INTO {t} VALUES (2, 'b'), (2, 'c')");
    world.sql(&[&twins]).await.unwrap();
    for _ in 0..3 {
        let mut host = world.host_with(&config).unwrap();
        let now = world.now(&table).await.unwrap();
        world.committed(now, &mut host).await.unwrap();
        host.terminate().unwrap();
        host.end(PATIENCE).await.unwrap().assert_clean();
    }
    world
        .sql(&[&format!("DELETE FROM {t} WHERE k = 2")])
        .await
        .unwrap();
    let mut host = world.host_with(&config).unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test]
async fn a_document_that_somebody_removed_comes_back_with_the_next_change_of_its_row() {
    let (world, table, config) = small_world().await.unwrap();
    let t = &table.name;
    world
        .sql(&[&format!("INSERT INTO {t} VALUES (2, 'b')")])
        .await
        .unwrap();
    let mut host = world.host_with(&config).unwrap();
    let committed = world.caught_up(&table, &mut host).await.unwrap();
    let deletes = json!({ "deletes": ["1", "2"] });
    let removed = asked(&world, "POST", &committed.namespace, &deletes).await;
    assert_eq!(removed["rows_deleted"], 2);
    let update = format!("UPDATE {t} SET v = 'c' WHERE k = 1");
    let delete = format!("DELETE FROM {t} WHERE k = 2");
    world.sql(&[&update, &delete]).await.unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
}

/// Runs a worker, and kills it after it has written the rows of a statement but before it commits
/// them.
async fn cut_off_before_the_commit(world: &e2e::World, config: &str, statement: &str) {
    let mut host = world.host_with(config).unwrap();
    // The first commit is the snapshot.
    world.committed(0, &mut host).await.unwrap();
    let rows = late("POST", "/v2/namespaces/e2e-", "\"upsert_columns\"");
    world.turbopuffer.add_faults([rows]);
    world.sql(&[statement]).await.unwrap();
    world.held(1, &mut host).await.unwrap();
    world.turbopuffer.clear_faults();
    let commit = late("POST", "/v2/namespaces/checkpoints", "\"patch_rows\"");
    world.turbopuffer.add_faults([commit]);
    world.held(1, &mut host).await.unwrap();
    host.kill_9().unwrap();
    world.turbopuffer.clear_faults();
}

#[tokio::test]
async fn another_version_of_the_sink_may_finish_what_a_crash_has_cut_off() {
    let (world, table, config) = small_world().await.unwrap();
    let update = format!("UPDATE {} SET v = 'changed'", table.name);
    cut_off_before_the_commit(&world, &config, &update).await;
    // The same sink with another digest: an additional custom section at the end, called `v`.
    let mut bytes = std::fs::read(component().unwrap()).unwrap();
    bytes.extend([0, 3, 1, b'v', b'2']);
    let other = world.file("other.wasm");
    std::fs::write(&other, bytes).unwrap();
    let file = world.config_file(&config).unwrap();
    let mut host = Host::start_component(&other, &file).unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test]
async fn a_batch_that_the_target_refused_is_not_committed_by_a_clean_end() {
    let (world, table, config) = small_world().await.unwrap();
    let mut host = world.host_with(&config).unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
    let mut refused = late("POST", "/v2/namespaces/e2e-", "\"upsert_columns\"");
    refused.fault.status = Some(403);
    world.turbopuffer.add_faults([refused]);
    let before = world.now(&table).await.unwrap();
    let update = format!("UPDATE {} SET v = 'changed'", table.name);
    world.sql(&[&update]).await.unwrap();
    world.held(1, &mut host).await.unwrap();
    let changed = world.read_time(&table).await.unwrap();
    host.terminate().unwrap();
    // The request to stop arrives before the response.
    host.until_logged("again to stop immediately").await;
    world.turbopuffer.clear_faults();
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(1), "{}", ended.output);
    let committed = world.target.committed().await.unwrap().unwrap();
    assert!(committed.frontier <= changed, "{before} {committed:?}");
    let mut host = world.host_with(&config).unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test]
async fn sigterm_does_not_wait_for_the_next_commit_to_be_due() {
    let (world, table, config) = small_world().await.unwrap();
    let rare = edited(&config, "[commit]", "[commit]\ninterval = \"1h\"");
    let mut host = world.host_with(&rare).unwrap();
    // The first commit is the snapshot.
    world.committed(0, &mut host).await.unwrap();
    world
        .sql(&[&format!("INSERT INTO {} VALUES (2, 'b')", table.name)])
        .await
        .unwrap();
    host.until("the second row to be read", async |_| {
        let sinks = crate::verification::ended(&world, "sinks --json").await;
        sinks.stdout.contains(r#""changes_read":2,"#)
    })
    .await;
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap().assert_clean();
    let mut host = world.host_with(&config).unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test]
async fn what_succeeds_at_once_is_sent_once_and_one_bad_row_costs_only_itself() {
    let (world, table, config) = small_world().await.unwrap();
    let config = edited(&config, "[sink]", "[sink]\nfilterable = [\"v\"]");
    let mut host = world.host_with(&config).unwrap();
    let committed = world.caught_up(&table, &mut host).await.unwrap();
    let path = format!("/v2/namespaces/{}", committed.namespace);
    let writes = || {
        let requests = world.turbopuffer.requests();
        requests
            .iter()
            .filter(|request| request.path == path)
            .count()
    };
    let before = writes();
    let t = &table.name;
    let long = "x".repeat(5000);
    let insert = format!("INSERT INTO {t} VALUES (2, 'b'), (3, '{long}'), (4, 'd')");
    world.sql(&[&insert]).await.unwrap();
    let now = world.now(&table).await.unwrap();
    world.committed(now, &mut host).await.unwrap();
    // One request for the valid rows, and one that hides the older document of the bad row.
    assert_eq!(writes() - before, 2);
    let documents = world.target.documents(&committed.namespace, false).await;
    let keys: Vec<_> = documents.unwrap().iter().map(|d| d["k"].clone()).collect();
    assert_eq!(keys, [1, 2, 4]);
    host.terminate().unwrap();
    let output = host
        .end(PATIENCE)
        .await
        .context("the end")
        .unwrap()
        .assert_clean();
    assert!(output.contains("dead_letters=1"), "{output}");
}

#[tokio::test]
async fn an_error_that_nobody_has_seen_is_tried_again_and_ends_nothing() {
    let (world, table, config) = e2e::simulated(small_world()).await.unwrap();
    let control = world.control().unwrap();
    let mut host = world.host_with(&config).unwrap();
    let before = world.caught_up(&table, &mut host).await.unwrap();
    let failure = Failure::new("XX999", "the flux has left the capacitor");
    control.fail_subscriptions(&table.name, failure).unwrap();
    let update = format!("UPDATE {} SET v = 'changed'", table.name);
    world.sql(&[&update]).await.unwrap();
    let after = world.caught_up(&table, &mut host).await.unwrap();
    assert_eq!(after.namespace, before.namespace);
    assert!(host.output().contains("flux"), "{}", host.output());
}

#[tokio::test]
async fn a_target_that_stands_still_does_not_make_the_server_cut_off_a_slow_client() {
    let (world, table, config) = e2e::simulated(small_world()).await.unwrap();
    let control = world.control().unwrap();
    let mut host = world.host_with(&config).unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
    control.set_max_buffered_bytes(Some(1 << 20));
    let rows = late("POST", "/v2/namespaces/e2e-", "\"upsert_columns\"");
    world.turbopuffer.add_faults([rows]);
    let t = &table.name;
    let text = "x".repeat(500_000);
    // While one write is held, the worker fetches five times as much as the server would buffer.
    for k in 2..12 {
        let with_row = control.sent_bytes() + text.len() as u64;
        let insert = format!("INSERT INTO {t} VALUES ({k}, '{text}')");
        world.sql(&[&insert]).await.unwrap();
        host.until("the fetch of a row", async |_| {
            control.sent_bytes() >= with_row
        })
        .await;
        world.held(1, &mut host).await.unwrap();
    }
    world.turbopuffer.clear_faults();
    world.caught_up(&table, &mut host).await.unwrap();
    host.terminate().unwrap();
    let output = host.end(PATIENCE).await.unwrap().assert_clean();
    assert!(output.contains("fell_behind=0"), "{output}");
}
