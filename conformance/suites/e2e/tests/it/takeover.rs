//! A worker whose transactions follow each other without a pause still lets others have its sink.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::time::Duration;

use e2e::{Host, PATIENCE, Postgres, guest};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_repair_and_a_successor_get_the_sink_of_a_busy_worker() {
    let postgres = Postgres::start().await.unwrap();
    let table = postgres.world.table(&[("k", "int"), ("v", "text")]).await;
    let table = table.unwrap();
    let world = &postgres.world;
    let name = &table.name;
    let insert = format!("INSERT INTO {name} VALUES (1, 'a'), (2, 'a')");
    world.sql(&[&insert]).await.unwrap();
    let config = postgres.config(&[&table]).unwrap();
    let mut old = postgres.host_with(&config).unwrap();
    postgres.caught_up(&[&table], &mut old).await.unwrap();
    let owner = postgres.connect().await.unwrap();
    let slow = format!(
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN PERFORM pg_sleep(0.3); RETURN NULL; END';
         CREATE TRIGGER slow AFTER INSERT OR UPDATE ON {name} FOR EACH ROW EXECUTE FUNCTION slow();
         DELETE FROM {name} WHERE k = 2"
    );
    owner.batch_execute(&slow).await.unwrap();

    let traffic = async {
        for version in 0.. {
            let update = format!("UPDATE {name} SET v = '{version}' WHERE k = 1");
            world.sql(&[&update]).await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let takeovers = async {
        let component = guest("postgres").unwrap();
        let file = world.config_file(&config).unwrap();
        let mut repair = ["verify", "--repair", "--yes", "-c"]
            .map(AsRef::as_ref)
            .to_vec();
        repair.extend([file.as_os_str(), component.as_os_str()]);
        let repair = Host::start_with(&repair, &world.file("")).unwrap();
        let repaired = repair.end(PATIENCE).await.unwrap();
        assert_eq!(repaired.code, Some(0), "{}", repaired.output);
        let rows = owner.query(&format!("SELECT FROM {name}"), &[]).await;
        assert_eq!(rows.unwrap().len(), 2);

        // A worker that is still waiting for the command would take the sink back.
        postgres.caught_up(&[&table], &mut old).await.unwrap();
        let new = postgres.host_with(&config).unwrap();
        let ended = old.end(PATIENCE).await.unwrap();
        assert_eq!(ended.code, Some(3), "{}", ended.output);
        new
    };
    let mut new = tokio::select! {
        () = traffic => unreachable!("the traffic never ends"),
        new = takeovers => new,
    };
    postgres.caught_up(&[&table], &mut new).await.unwrap();
}
