//! Delivery waits for a repair, so a repair avoids the catalog, and reads only the differing keys
//! before it pauses the worker.

use super::*;

/// Part of the subscription to the key that [`Fixture::tamper`] damages.
const KEY_FILTER: &str = "= '1'";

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
        host.until_logged(MATCHES).await;
        let lookups = sent(world, "mz_storage_shards");
        fixture.tamper().await;
        host.until_logged("verification: repaired 1 row").await;
        world
            .sql(&["INSERT INTO t VALUES (4, 'four')"])
            .await
            .unwrap();
        let all = ["one", "two", "three", "four"];
        host.until("the repaired rows", async |_| fixture.values().await == all)
            .await;

        assert!(
            lookups > 0 && sent(world, "mz_storage_shards") == lookups,
            "{}",
            host.output()
        );
        assert_eq!(sent(world, KEY_FILTER), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn known_objects_are_not_read_in_another_environment() {
    let fixture = Fixture::with_history().await;
    let mut host = start(&fixture.world, &format!("run {REPAIRS}"));
    host.until_logged(MATCHES).await;
    fixture
        .world
        .control()
        .unwrap()
        .set_environment_id("another");
    host.until_logged("the target could not be verified").await;
    assert!(host.output().contains("environment"), "{}", host.output());
}

/// Runs `change` while a repair is reading, and waits until the target has `delivered`. Returns how
/// often the repair has read its key, and the values in the target after the repair.
async fn repair_during(change: &str, delivered: &str) -> (usize, Vec<String>) {
    let fixture = Fixture::with_history().await;
    let world = &fixture.world;
    let control = fixture.world.control().unwrap();
    let mut host = start(world, &format!("run {REPAIRS}"));
    host.until_logged(MATCHES).await;
    control.hold_statements(Some(KEY_FILTER));
    fixture.tamper().await;
    host.until("the read of a repair", async |_| {
        sent(world, KEY_FILTER) > 0
    })
    .await;

    world.sql(&[change]).await.unwrap();
    let is_delivered = async |_: &Host| fixture.values().await.contains(&delivered.into());
    host.until("the delivered change", is_delivered).await;
    control.hold_statements(None);
    host.until_logged("verification: repaired").await;
    (sent(world, KEY_FILTER), fixture.values().await)
}

#[tokio::test(flavor = "multi_thread")]
async fn delivery_continues_while_a_repair_reads() {
    let (reads, values) = repair_during("INSERT INTO t VALUES (4, 'four')", "four").await;
    assert_eq!(values, ["one", "two", "three", "four"]);
    assert_eq!(reads, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_does_not_undo_a_change_that_is_delivered_while_it_reads() {
    let (reads, values) = repair_during("UPDATE t SET v = 'newer' WHERE k = 1", "newer").await;
    assert_eq!(values, ["newer", "two", "three"]);
    assert_eq!(reads, 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn delivery_continues_while_a_repair_reads_several_views() {
    let postgres = e2e::simulated(Postgres::start()).await.unwrap();
    let world = &postgres.world;
    let control = postgres.world.control().unwrap();
    let columns = [("k", "int"), ("v", "text")];
    let first = world.table(&columns).await.unwrap();
    let second = world.table(&columns).await.unwrap();
    let tables = [&first, &second];
    for Table { name, .. } in tables {
        let insert = format!("INSERT INTO {name} VALUES (1, '{name}')");
        world.sql(&[&insert]).await.unwrap();
    }
    let config = postgres.config(&tables).unwrap();
    world.config_file(&config).unwrap();
    let insert = |key: u32| format!("INSERT INTO {} VALUES ({key}, 'new')", second.name);
    // A repair skips keys that have changed at the last committed time.
    world.sql(&[&insert(2)]).await.unwrap();
    ended(world, "run postgres --once").await.assert_clean();
    let editor = postgres.connect().await.unwrap();
    for Table { name, .. } in tables {
        let damage = format!("UPDATE {name} SET v = 'tampered' WHERE k = 1");
        editor.batch_execute(&damage).await.unwrap();
    }

    control.hold_statements(Some(KEY_FILTER));
    let mut host = start(world, &format!("run postgres {REPAIRS}"));
    host.until("the second read of a repair", async |_| {
        sent(world, KEY_FILTER) == 2
    })
    .await;
    world.sql(&[&insert(3)]).await.unwrap();
    let select = format!("SELECT FROM {} WHERE k = 3", second.name);
    let is_delivered = async |_: &Host| editor.query_opt(&select, &[]).await.unwrap().is_some();
    host.until("the delivered change", is_delivered).await;

    control.hold_statements(None);
    host.until_logged("verification: repaired 2 rows").await;
    postgres.caught_up(&tables, &mut host).await.unwrap();
    assert_eq!(sent(world, KEY_FILTER), 2);
}
