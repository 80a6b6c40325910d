//! A sink that gets a new instance before every write loses nothing.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use e2e::{World, edited};

#[tokio::test]
async fn a_new_instance_before_every_write_changes_nothing_in_the_target() {
    let world = World::start().await.unwrap();
    let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
    let t = &table.name;
    let config = edited(
        &world.config(&table).unwrap(),
        "[limits]",
        "[limits]\nrenew_above = \"0B\"",
    );
    let mut host = world.host_with(&config).unwrap();
    let first = world.caught_up(&table, &mut host).await.unwrap();
    for k in 1..=10 {
        let before = k - 1;
        let kept = k + 100;
        let insert = format!("INSERT INTO {t} VALUES ({k}, 'new'), ({kept}, 'kept')");
        let update = format!("UPDATE {t} SET v = 'changed' WHERE k = {k}");
        let delete = format!("DELETE FROM {t} WHERE k = {before}");
        world.sql(&[&insert, &update, &delete]).await.unwrap();
        let committed = world.caught_up(&table, &mut host).await.unwrap();
        // A new instance does not need a new epoch.
        assert_eq!(committed.epoch, first.epoch);
        assert_eq!(committed.namespace, first.namespace);
    }
    host.terminate().unwrap();
    let ended = host.end(e2e::PATIENCE).await.unwrap();
    let output = &ended.output;
    assert_eq!(ended.code, Some(0), "{output}");
    let renewed = output.matches("the sink gets a new instance").count();
    assert!(renewed >= 10, "{renewed} new instances:\n{output}");
    assert!(!output.contains("trying again"), "{output}");
}
