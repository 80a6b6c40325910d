//! Two sink ids on one target: neither a takeover nor `retire` damages the successor's data.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use e2e::{PATIENCE, Postgres, Table, World, edited, guest};

use crate::operate::command;

async fn table(world: &World) -> Table {
    let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'a')", table.name);
    world.sql(&[&insert]).await.unwrap();
    table
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_displaced_postgres_sink_stops_and_can_be_given_its_table_back() {
    let postgres = Postgres::start().await.unwrap();
    let world = &postgres.world;
    let component = guest("postgres").unwrap();
    let table = table(world).await;
    let config = postgres.config(&[&table]).unwrap() + "on_existing = 'replace'\n";
    let mut first = postgres.host_with(&config).unwrap();
    postgres.caught_up(&[&table], &mut first).await.unwrap();

    let other = edited(&config, "\"e2e\"", "\"other\"");
    world
        .config_file(&edited(&other, "'replace'", "'refuse'"))
        .unwrap();
    let checked = command(world, &component, "check").await;
    assert!(
        checked.code == Some(1) && checked.says("table-taken"),
        "{}",
        checked.output
    );
    let second = postgres.host_with(&other).unwrap();
    let says = ["(table-taken-over)", "\"other\""];
    first.end(PATIENCE).await.unwrap().assert(1, &says);
    let restarted = postgres.host_with(&config).unwrap();
    restarted.end(PATIENCE).await.unwrap().assert(1, &says);

    let retired = command(world, &component, "retire -- --yes --keep-data").await;
    retired.assert_clean();
    let mut first = postgres.host_with(&config).unwrap();
    second.end(PATIENCE).await.unwrap().assert(1, &says[..1]);
    postgres.caught_up(&[&table], &mut first).await.unwrap();

    world.config_file(&other).unwrap();
    let retired = command(world, &component, "retire -- --yes").await;
    let output = retired.assert_clean();
    assert!(output.contains("belongs to another sink"), "{output}");
    postgres.caught_up(&[&table], &mut first).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn turbopuffer_sinks_with_one_namespace_keep_their_documents_apart() {
    let world = World::start().await.unwrap();
    let table = table(&world).await;
    let component = guest("turbopuffer").unwrap();
    let config = world.config(&table).unwrap() + "retired_grace = '0s'\n";
    let mut first = world.host_with(&config).unwrap();
    world.caught_up(&table, &mut first).await.unwrap();

    let other = edited(&config, "sink_id = \"e2e\"", "sink_id = \"other\"");
    let mut second = world.host_with(&other).unwrap();
    second
        .until("an equal target", async |_| {
            command(&world, &component, "verify").await.code == Some(0)
        })
        .await;
    second.kill_9().unwrap();
    let retired = command(&world, &component, "retire -- --yes").await;
    let output = retired.assert_clean();
    let kept = world.caught_up(&table, &mut first).await.unwrap().namespace;
    assert!(output.contains("namespace e2e-") && !output.contains(&kept));
}
