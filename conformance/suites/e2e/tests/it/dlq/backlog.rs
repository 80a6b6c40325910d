//! A keyed sink's replay of more dead letters than fit into its memory.

use std::sync::Arc;

use e2e::{Postgres, World};

use crate::verification::ended;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_keyed_sink_replays_a_large_backlog_in_one_write() {
    let mut postgres = Postgres::start().await.unwrap();
    postgres.world = Arc::new(World::simulated(Default::default()).await.unwrap());
    let world = &postgres.world;
    let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
    let name = &table.name;
    let config = postgres.config(&[&table]).unwrap();
    let config = format!(
        "component.file = 'postgres'\nbuffer.memory = '8MiB'\n{config}on_violation = 'reject'"
    );
    world.config_file(&config).unwrap();
    let source = async |sql: String| world.sql(&[&sql]).await.unwrap();
    let run = async |line: &str, code: i32| {
        let ended = ended(world, line).await;
        assert_eq!(ended.code, Some(code), "{line}: {}", ended.output);
        ended.stdout
    };
    let target = postgres.connect().await.unwrap();
    let limit = async |condition: &str| {
        let alter = format!(
            "ALTER TABLE {name} DROP CONSTRAINT IF EXISTS c, ADD CONSTRAINT c CHECK ({condition})"
        );
        target.batch_execute(&alter).await.unwrap();
    };
    let epoch = async || postgres.look(&[]).await.unwrap().unwrap().epoch;

    run("run --once", 0).await;
    limit("k < 0").await;
    let wide = "v".repeat(10_000);
    source(format!(
        "INSERT INTO {name} SELECT g, '{wide}' FROM generate_series(1, 400) g"
    ))
    .await;
    run("run --once", 0).await;
    source(format!("DELETE FROM {name} WHERE k = 1")).await;
    run("run --once", 0).await;

    limit("k <> 2").await;
    let before = epoch().await;
    let replayed = run("dlq replay --all --yes", 1).await;
    assert!(replayed.contains("399 dead letters replayed"), "{replayed}");
    assert_eq!(epoch().await, before + 1);
    assert_eq!(run("dlq list --json", 0).await.lines().count(), 1);
    limit("true").await;
    run("dlq replay --all --yes", 0).await;
    postgres.look(&[&table]).await.unwrap();
}
