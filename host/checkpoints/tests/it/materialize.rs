//! The store in Materialize, on the simulator.

use std::sync::Arc;
use std::time::Duration;

use materialize_sim::{Failure, Options, Server};
use mz_sink_checkpoints::PostgresCheckpoint;
use mz_sink_connect::{ConnectOptions, Names, connect};
use mz_sink_core::batch::SinkError;
use mz_sink_driver::CheckpointStore;
use pg_proxy::{Action, Cut, Proxy, Target};
use serde_json::Value;
use tokio_postgres::SimpleQueryMessage;

use crate::contract::{self, SINK, text};

async fn server() -> Server {
    Server::start(Options {
        tick: Duration::from_millis(5),
        ..Options::default()
    })
    .await
    .unwrap()
}

fn store(url: &str, schema: &str, table: &str) -> PostgresCheckpoint {
    let options = ConnectOptions::parse(Names::materialize(), url, None).unwrap();
    PostgresCheckpoint::in_materialize(
        SINK.into(),
        &[schema.into(), table.into()],
        Some("quickstart".into()),
        Arc::new(move || Ok(options.clone())),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_contract_holds() {
    let server = server().await;
    contract::compares_and_replaces(|| store(&server.url(), "public", "one")).await;
    let open = || store(&server.url(), "public", "Several workers");
    contract::loses_no_change_of_several_workers(open).await;
    let stored = open().read().await.unwrap();
    assert_eq!(
        open().remove("other").await,
        Err(SinkError::Conflict(stored.clone()))
    );
    open().remove(&stored.unwrap()).await.unwrap();
    assert_eq!(open().read().await, Ok(None));
}

#[tokio::test]
async fn a_connection_lost_at_any_message_leaves_the_old_checkpoint_or_the_new_one() {
    let server = server().await;
    let proxy = Proxy::start(server.address()).await.unwrap();
    let url = server
        .url()
        .replace(&server.address().to_string(), &proxy.address().to_string());
    let before = text(1, "before");
    let next = text(2, "next");
    let change = async |table: &str| {
        let mut direct = store(&server.url(), "public", table);
        direct.replace(None, &before).await.unwrap();
        let result = store(&url, "public", table)
            .replace(Some(&before), &next)
            .await;
        // A statement that was sent may still be running.
        if matches!(result, Err(SinkError::Unknown(_))) {
            let retried = direct.replace(Some(&before), &next).await;
            assert!(
                retried.is_ok() || retried == Err(SinkError::Conflict(Some(next.clone()))),
                "{retried:?}"
            );
        }
        contract::is_whole_after(&result, [Some(&before), Some(&next)], &mut direct, table).await;
    };
    change("intact").await;
    let messages = proxy.messages();
    let ready = messages
        .iter()
        .position(|message| message.kind == 'Z')
        .unwrap();
    assert!(messages.len() > ready + 6, "{messages:?}");
    for number in ready..messages.len() {
        for (name, action) in [
            ("before", Action::CutBefore(Cut::Reset)),
            ("after", Action::CutAfter(Cut::Reset)),
        ] {
            let _fault = proxy.on(Target::like(&messages, number), action);
            change(&format!("cut_{name}_{number}")).await;
            proxy.clear_faults();
        }
    }
}

#[tokio::test]
async fn an_indeterminate_or_unknown_error_is_an_unknown_outcome() {
    let server = server().await;
    let before = text(1, "before");
    let next = text(2, "next");
    for message in ["write outcome is indeterminate", "something new"] {
        for (commits, stored) in [(false, &before), (true, &next)] {
            let open = || store(&server.url(), "public", &format!("{message:.5} {commits}"));
            let mut crashing = open();
            crashing.replace(None, &before).await.unwrap();
            server
                .control()
                .fail_next_write(Failure::new("XX000", message), commits);
            let result = crashing.replace(Some(&before), &next).await;
            assert!(matches!(result, Err(SinkError::Unknown(_))), "{result:?}");
            drop(crashing);
            assert_eq!(open().read().await, Ok(Some(stored.clone())));
        }
    }
}

#[tokio::test]
async fn a_table_that_cannot_be_created_is_reported_with_its_definition() {
    let server = server().await;
    let result = store(&server.url(), "nowhere", "t")
        .replace(None, &text(1, "a"))
        .await;
    assert!(
        matches!(&result, Err(SinkError::Store(text)) if text.to_string().contains(r#"CREATE TABLE "nowhere"."t" ("#)),
        "{result:?}"
    );
}

#[tokio::test]
async fn conditional_writes_have_as_many_winners_as_on_the_real_server() {
    let server = server().await;
    let options = ConnectOptions::parse(Names::materialize(), &server.url(), None).unwrap();
    let connection = connect(&options).await.unwrap();
    connection
        .client
        .batch_execute("CREATE SCHEMA ra")
        .await
        .unwrap();
    let recording = include_str!(
        "../../../../conformance/fixtures/recordings/concurrent/checkpoint_table.jsonl"
    );
    let verb = |text: &str| text.split(' ').next().unwrap().to_owned();
    let mut real = Vec::new();
    let mut simulated = Vec::new();
    for message in recording
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap())
    {
        if let Some(tag) = message["CommandComplete"].as_str() {
            real.push((
                verb(tag),
                tag.rsplit(' ').next().unwrap().parse().unwrap_or(0),
            ));
        } else if let Some(sql) = message["query"].as_str()
            && let Some(SimpleQueryMessage::CommandComplete(rows)) =
                connection.client.simple_query(sql).await.unwrap().pop()
        {
            simulated.push((verb(sql), rows));
        }
    }
    real.sort();
    simulated.sort();
    assert_eq!((simulated.len(), simulated), (7, real));
}
