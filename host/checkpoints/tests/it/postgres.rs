//! The store in PostgreSQL, on a real server.

use std::sync::Arc;

use mz_sink_checkpoints::PostgresCheckpoint;
use mz_sink_connect::{ConnectOptions, Names};
use mz_sink_core::batch::SinkError;
use mz_sink_driver::CheckpointStore;
use pg_proxy::{Action, Cut, Proxy, Target};
use postgres_server::database;

use crate::contract::{self, SINK, text};

fn store(url: &str) -> PostgresCheckpoint {
    let url = url.to_owned();
    let names = Names {
        url: "postgres.main.url".into(),
        password: "postgres.main.password_secret".into(),
    };
    let connect =
        move || ConnectOptions::parse(names.clone(), &url, None).map_err(|error| error.message());
    PostgresCheckpoint::new(SINK.into(), "main".into(), Arc::new(connect))
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_contract_holds() {
    let database = database().await.unwrap();
    contract::compares_and_replaces(|| store(&database.url())).await;
}

/// All of them create the table at first.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs PostgreSQL"]
async fn several_workers_lose_no_change() {
    let database = database().await.unwrap();
    contract::loses_no_change_of_several_workers(|| store(&database.url())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn a_connection_lost_at_any_message_leaves_the_old_checkpoint_or_the_new_one() {
    let database = database().await.unwrap();
    let admin = database.connect().await.unwrap();
    let server = database.cluster().address();
    let proxy = Proxy::start(server).await.unwrap();
    let url = postgres_server::url(proxy.address(), database.name(), database.name());
    let mut direct = store(&database.url());
    for before in [None, Some(text(1, "before"))] {
        let next = text(2, "next");
        let start = async |direct: &mut PostgresCheckpoint| {
            // At first, there is no table.
            let _ = admin.batch_execute("DELETE FROM mz_wasm_sink").await;
            if let Some(before) = &before {
                direct.replace(None, before).await.unwrap();
            }
        };
        let change = async || {
            let mut store = store(&url);
            store.prepare(before.as_deref(), &next).await?;
            store.replace(before.as_deref(), &next).await
        };
        start(&mut direct).await;
        proxy.clear_messages();
        change().await.unwrap();
        let messages = proxy.messages();
        // Behind these, the connection is ready.
        let ready = messages.iter().position(|message| message.kind == 'Z');
        let first = ready.unwrap();
        assert!(messages.len() > first + 10, "{messages:?}");
        for number in first..messages.len() {
            for action in [Action::CutBefore(Cut::Reset), Action::CutAfter(Cut::Reset)] {
                start(&mut direct).await;
                let fault = proxy.on(Target::like(&messages, number), action);
                let said = change().await;
                let what = format!("{action:?} {:?}", messages[number]);
                // The last one is after the answer, or says that the client leaves.
                assert!(fault.has_fired() || said.is_ok(), "{what}");
                proxy.clear_faults();
                let texts = [before.as_deref(), Some(next.as_str())];
                contract::is_whole_after(&said, texts, &mut direct, &what).await;
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_role_that_may_not_write_and_a_wrong_password_are_told_at_once() {
    let database = database().await.unwrap();
    let admin = database.connect().await.unwrap();
    store(&database.url())
        .replace(None, &text(1, "a"))
        .await
        .unwrap();
    let name = format!("{}_reader", database.name());
    database.cluster().create_role(&name).await.unwrap();
    let refused = |result: Result<(), SinkError>| match result {
        Err(SinkError::Store(text)) => text,
        other => panic!("not refused: {other:?}"),
    };
    let mut reader = store(&database.cluster().url(&name, database.name()));
    let told = refused(reader.read().await.map(drop));
    assert!(
        told.to_string().contains("; grant its role CREATE"),
        "{told}"
    );
    admin
        .batch_execute(&format!("GRANT SELECT ON mz_wasm_sink TO {name}"))
        .await
        .unwrap();
    assert_eq!(reader.read().await, Ok(Some(text(1, "a"))));
    refused(reader.replace(Some(&text(1, "a")), &text(2, "b")).await);

    let wrong = database.url().replace(postgres_server::PASSWORD, "other");
    let told = refused(store(&wrong).read().await.map(drop));
    assert!(!told.to_string().contains("other"), "{told}");
}
