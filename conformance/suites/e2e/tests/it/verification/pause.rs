//! Delivery waits for a repair, so a repair avoids the catalog and reads only the differing keys.

use super::*;

/// The number of statements so far that contain `part`.
fn sent(world: &World, part: &str) -> usize {
    let statements = world.control().unwrap().statements();
    statements.iter().filter(|sql| sql.contains(part)).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_reads_only_its_keys_and_nobody_looks_the_view_up_again() {
    for fixture in [
        Fixture::with_history().await,
        Fixture::without_history().await,
    ] {
        let world = &fixture.world;
        let mut host = start(world, &format!("run {REPAIRS}"));
        logged(&mut host, MATCHES).await;
        let lookups = sent(world, "mz_storage_shards");
        fixture.tamper().await;
        logged(&mut host, "verification: repaired 1 row").await;
        world
            .sql(&["INSERT INTO t VALUES (4, 'four')"])
            .await
            .unwrap();
        let all = ["one", "two", "three", "four"];
        until(&mut host, async |_| fixture.values().await == all).await;

        assert!(
            lookups > 0 && sent(world, "mz_storage_shards") == lookups,
            "{}",
            host.output()
        );
        let statements = world.control().unwrap().statements();
        let selects_key = |sql: &String| sql.contains("SUBSCRIBE") && sql.contains("= '1'");
        let filtered = statements.iter().find(|sql| selects_key(sql)).unwrap();
        // A fallback would read the whole view at the same times.
        let times = &filtered[filtered.find("AS OF").unwrap()..];
        assert!(
            times.contains("UP TO") && sent(world, times) == 1,
            "{filtered}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn known_objects_are_not_read_in_another_environment() {
    let fixture = Fixture::with_history().await;
    let mut host = start(&fixture.world, &format!("run {REPAIRS}"));
    logged(&mut host, MATCHES).await;
    fixture
        .world
        .control()
        .unwrap()
        .set_environment_id("another");
    logged(&mut host, "the target could not be verified").await;
    assert!(host.output().contains("environment"), "{}", host.output());
}
