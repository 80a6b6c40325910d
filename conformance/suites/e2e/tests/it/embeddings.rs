//! The PostgreSQL sink with an embeddings service, in the sandbox.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use axum::routing::post;
use axum::{Json, Router};
use e2e::{PATIENCE, Postgres};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::Notify;

/// The first request for this text gets no response.
const STALLS_AT: &str = "1400";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_worker_killed_while_it_waits_for_the_service_holds_no_lock_and_loses_few_embeddings() {
    let (embedded, stalled) = (Arc::new(AtomicUsize::new(0)), Arc::new(Notify::new()));
    let (count, stall, stalls) = (
        embedded.clone(),
        stalled.clone(),
        Arc::new(AtomicUsize::new(0)),
    );
    let embed = async move |Json(request): Json<Value>| {
        let texts: Vec<String> = serde_json::from_value(request["input"].clone()).unwrap();
        if texts.iter().any(|text| text == STALLS_AT) && stalls.fetch_add(1, Relaxed) == 0 {
            stall.notify_one();
            std::future::pending::<()>().await;
        }
        count.fetch_add(texts.len(), Relaxed);
        let item = |(index, text): (usize, &String)| json!({ "index": index, "embedding": [text.parse::<f32>().unwrap(), 0.5] });
        Json(json!({ "data": texts.iter().enumerate().map(item).collect::<Vec<_>>() }))
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().route("/", post(embed))).into_future());

    let postgres = Postgres::start().await.unwrap();
    let columns = [("k", "int"), ("v", "text"), ("n", "int")];
    let table = postgres.world.table(&columns).await.unwrap();
    let name = &table.name;
    let rows: Vec<_> = (0..1500).map(|k| format!("({k}, '{k}', 0)")).collect();
    let insert = format!("INSERT INTO {name} VALUES {}", rows.join(", "));
    postgres.world.sql(&[&insert]).await.unwrap();
    let config = postgres.config(&[&table]).unwrap()
        + &format!(
            "tables.{name}.types.meaning = 'real[]'\n\
             [[sink.transforms]]\nattribute = 'meaning'\nsources = ['v']\n\
             endpoint = '{url}'\nmodel = 'any'\ndimensions = 2\n\
             [grants]\nhttp = ['{url}']\n"
        );
    let host = postgres.host_with(&config).unwrap();
    let waited = tokio::time::timeout(PATIENCE, stalled.notified()).await;
    assert!(waited.is_ok(), "{}", host.output());
    let reader = postgres.connect().await.unwrap();
    let lock = format!("BEGIN; LOCK {name}, mz_wasm_sink NOWAIT; COMMIT");
    reader.batch_execute(&lock).await.unwrap();
    let count = async |from: &str| -> usize {
        let row = reader
            .query_one(&format!("SELECT count(*) FROM {from}"), &[])
            .await;
        row.unwrap().get::<_, i64>(0) as usize
    };
    let staged = count("mz_wasm_sink_embeddings").await;
    host.kill_9().unwrap();

    let mut host = postgres.host_with(&config).unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    // Only the chunk that was in progress is embedded again.
    let total = embedded.load(Relaxed);
    assert!(
        total <= 1500 + (1500 - staged).min(1024),
        "{total} {staged}"
    );
    let updates = ["n = 1", "v = '7777' WHERE k = 3"].map(|set| format!("UPDATE {name} SET {set}"));
    postgres
        .world
        .sql(&[&updates[0], &updates[1]])
        .await
        .unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    assert_eq!(embedded.load(Relaxed), total + 1);
    let right = format!("{name} WHERE meaning = ARRAY[v::real, 0.5]::real[]");
    assert_eq!(count(&right).await, 1500);
    assert_eq!(count("mz_wasm_sink_embeddings").await, 0);
}
