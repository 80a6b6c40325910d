//! The PostgreSQL sink follows a switchover, and is not bound by the timeouts of its role.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::net::TcpListener;

use e2e::{Postgres, Table, edited};
use postgres_server::{Cluster, Options};

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

async fn insert(postgres: &Postgres, table: &Table, values: &str) {
    let insert = format!("INSERT INTO {} VALUES {values}", table.name);
    postgres.world.sql(&[&insert]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn after_a_switchover_the_same_worker_writes_to_the_new_primary() {
    let mut old = Cluster::start(Options::default()).await.unwrap();
    let database = old.database().await.unwrap();
    let mut postgres = Postgres::with(&database, "postgres").await.unwrap();
    let mut new = old.standby().await.unwrap();
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    let config = postgres.config(&[&table]).unwrap();
    let config = edited(&config, "attempts = 10", "attempts = 1000");
    insert(&postgres, &table, "(1, 'a')").await;
    let mut host = postgres.host_with(&config).unwrap();
    let before = postgres.caught_up(&[&table], &mut host).await.unwrap();

    // As with a DNS record, the address still leads to the old primary for a while.
    old.switch_over_to(&new).await.unwrap();
    insert(&postgres, &table, "(2, 'b')").await;
    host.until_logged("read-only").await;
    postgres.move_to(new.address());
    let after = postgres.caught_up(&[&table], &mut host).await.unwrap();
    assert_eq!(after.epoch, before.epoch);
    host.kill_9().unwrap();

    // The URL lists a standby first, and does not ask for the primary.
    let hosts = format!("@{},{}/", old.address(), new.address());
    let config = edited(&config, &format!("@{}/", postgres.proxy.address()), &hosts);
    let mut host = postgres.host_with(&config).unwrap();
    insert(&postgres, &table, "(3, 'c')").await;
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    new.switch_over_to(&old).await.unwrap();
    postgres.move_to(old.address());
    insert(&postgres, &table, "(4, 'd')").await;
    postgres.caught_up(&[&table], &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_host_that_does_not_respond_does_not_hide_the_next_one() {
    let postgres = Postgres::start().await.unwrap();
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("{}/{}", postgres.proxy.address(), postgres.database);
    let hosts = format!(
        "{},{server}?connect_timeout=1",
        silent.local_addr().unwrap()
    );
    let config = edited(&postgres.config(&[&table]).unwrap(), &server, &hosts);
    let mut host = postgres.host_with(&config).unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_timeouts_of_a_role_or_database_do_not_end_a_slow_write() {
    let postgres = Postgres::start().await.unwrap();
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    let name = &table.name;
    let database = &postgres.database;
    insert(&postgres, &table, "(1, 'a')").await;
    let slow = format!(
        "CREATE TABLE {name} (k int PRIMARY KEY, v text);
         CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN PERFORM pg_sleep(1.1); RETURN NULL; END';
         CREATE TRIGGER slow AFTER INSERT ON {name} EXECUTE FUNCTION slow();
         ALTER ROLE {database} SET statement_timeout = '1s';
         ALTER DATABASE {database} SET lock_timeout = '1s';
         DO $$ BEGIN IF current_setting('transaction_timeout', true) IS NOT NULL THEN
             ALTER DATABASE {database} SET transaction_timeout = '1s';
         END IF; END $$"
    );
    let owner = postgres.connect().await.unwrap();
    owner.batch_execute(&slow).await.unwrap();
    let mut host = postgres.host(&[&table]).unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    insert(&postgres, &table, "(2, 'b')").await;
    postgres.caught_up(&[&table], &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_waiting_worker_stops_with_checkpoint_lost_and_creates_no_table() {
    for drop_table in [false, true] {
        let postgres = Postgres::start().await.unwrap();
        let table = postgres.world.table(&COLUMNS).await.unwrap();
        insert(&postgres, &table, "(1, 'a')").await;
        let mut host = postgres.host(&[&table]).unwrap();
        postgres.caught_up(&[&table], &mut host).await.unwrap();
        // These are the two transactions of `retire`, with time for the worker in between.
        let owner = postgres.connect().await.unwrap();
        let hold = r#"UPDATE mz_wasm_sink SET checkpoint = replace(
            replace(checkpoint, '"nonce":"', '"nonce":"held-'), '"epoch":1,', '"epoch":2,')"#;
        owner.batch_execute(hold).await.unwrap();
        host.until_logged("standing by").await;
        let mut remove = "DELETE FROM mz_wasm_sink".to_owned();
        if drop_table {
            remove += &format!("; DROP TABLE {}", table.name);
        }
        owner.batch_execute(&remove).await.unwrap();
        let ended = host.end(e2e::PATIENCE).await.unwrap();
        ended.assert(1, &["error[checkpoint-lost]"]);
        let read = owner.batch_execute(&format!("TABLE {}", table.name)).await;
        assert_eq!(read.is_err(), drop_table);
    }
}
