//! The stores in PostgreSQL follow a switchover, and are not bound by the timeouts of their role.

use mz_sink_core::dead_letter::index::Index;
use std::sync::Arc;

use mz_sink_checkpoints::{DeadLetterTable, PostgresCheckpoint};
use mz_sink_connect::{ConnectOptions, ConnectSource, Names};
use mz_sink_core::batch::SinkError;
use mz_sink_driver::CheckpointStore;
use pg_proxy::Proxy;
use postgres_server::{Cluster, Options, database};

use crate::contract::{SINK, text};

const LETTERS: &str = "CREATE TABLE mz_wasm_sink_dead_letters \
    (sink_id text, id text, position bigint, letter text)";

fn stores(url: String) -> (PostgresCheckpoint, DeadLetterTable) {
    let connect: ConnectSource = Arc::new(move || {
        ConnectOptions::parse(Names::materialize(), &url, None).map_err(|error| error.message())
    });
    (
        PostgresCheckpoint::new(SINK.into(), "main".into(), connect.clone()),
        DeadLetterTable::new(SINK.into(), connect),
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_stores_wait_for_the_new_primary_and_then_write_to_it() {
    let mut old = Cluster::start(Options::default()).await.unwrap();
    let database = old.database().await.unwrap();
    let name = database.name().to_owned();
    let owner = database.connect().await.unwrap();
    owner.batch_execute(LETTERS).await.unwrap();
    let new = old.standby().await.unwrap();
    let proxy = Proxy::start(old.address()).await.unwrap();
    let url = postgres_server::url(proxy.address(), &name, &name);
    let hosts = format!("{},{}", old.address(), new.address());
    let (mut listed, mut listed_letters) =
        stores(url.replace(&proxy.address().to_string(), &hosts));
    let (mut store, mut letters) = stores(url.clone());
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|nonce| text(1, nonce));
    store.replace(None, &a).await.unwrap();
    listed.replace(Some(&a), &b).await.unwrap();

    old.switch_over_to(&new).await.unwrap();
    listed.replace(Some(&b), &c).await.unwrap();
    listed_letters.retain(&Index::default(), |_| false).unwrap();
    // A standby may be behind, so a worker must not take its checkpoint for the latest.
    let read = store.read().await;
    assert!(matches!(read, Err(SinkError::Retryable(_))), "{read:?}");
    let (mut status, _) = stores(url);
    assert!(status.read().await.unwrap().is_some());
    let written = status.replace(Some(&c), &d).await;
    assert!(
        matches!(written, Err(SinkError::Retryable(_))),
        "{written:?}"
    );
    let error = letters
        .retain(&Index::default(), |_| false)
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("read-only") && !error.contains("role"),
        "{error}"
    );

    proxy.set_server(new.address());
    store.replace(Some(&c), &d).await.unwrap();
    assert_eq!(status.read().await, Ok(Some(d)));
    letters.retain(&Index::default(), |_| false).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_statement_timeout_of_a_role_does_not_apply() {
    let database = database().await.unwrap();
    let a = text(1, "a");
    let b = text(1, "b");
    stores(database.url()).0.replace(None, &a).await.unwrap();
    let slow = format!(
        "{LETTERS};
         CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN PERFORM pg_sleep(1.1); RETURN NULL; END';
         CREATE TRIGGER slow AFTER UPDATE ON mz_wasm_sink EXECUTE FUNCTION slow();
         CREATE TRIGGER slow AFTER DELETE ON mz_wasm_sink_dead_letters EXECUTE FUNCTION slow();
         ALTER ROLE {} SET statement_timeout = '1s'",
        database.name()
    );
    let owner = database.connect().await.unwrap();
    owner.batch_execute(&slow).await.unwrap();
    let (mut store, mut letters) = stores(database.url());
    store.replace(Some(&a), &b).await.unwrap();
    assert_eq!(stores(database.url()).0.read().await, Ok(Some(b)));
    letters.retain(&Index::default(), |_| false).unwrap();
}
