//! The host keeps the checkpoint of a sink that cannot keep one.

use std::collections::BTreeSet;
use std::path::PathBuf;

use e2e::{Directory, Host, PATIENCE, edited, guest};
use event_receiver::{Fault, Server};
use serde_json::Value;

use super::{CHECKPOINT, COLUMNS, Events, stopped};

impl Events {
    /// Waits until a row with this key was received.
    async fn receives(&self, key: u64, host: &mut Host) {
        let is_there =
            |receiver: &Server| received(receiver).iter().any(|change| change.key == key);
        let what = format!("{key} was not received");
        self.until(host, &what, is_there).await;
    }
}

/// A change as it was received.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Change {
    key: u64,
    /// The time and the place within it, which are the same when it is sent again.
    place: (u64, u64),
}

fn received(receiver: &Server) -> Vec<Change> {
    let requests = receiver.received();
    let changes = requests.iter().flat_map(|request| {
        let changes: Vec<Value> = serde_json::from_slice(&request.body).unwrap();
        changes.into_iter().map(|change| Change {
            key: change["row"]["k"].as_u64().unwrap(),
            place: (
                change["ts"].as_u64().unwrap(),
                change["ord"].as_u64().unwrap(),
            ),
        })
    });
    changes.collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn after_a_crash_no_change_is_missing_and_a_repeat_can_be_recognised() {
    let database = postgres_server::database().await.unwrap();
    let table = format!(
        "[postgres.main]\nurl = \"{}\"\n[checkpoint]\nstore = \"postgres:main\"",
        database.url()
    );
    for checkpoint in [
        CHECKPOINT,
        &table,
        "[checkpoint]\nstore = \"materialize:public.checkpoints\"",
    ] {
        let events = Events::start("events").await;
        let config = events.config("", checkpoint);
        events.insert(0).await;
        for round in 1..5 {
            let mut host = events.host(&config);
            events.receives(round - 1, &mut host).await;
            // The next change is received, and the host does not learn it.
            events.receiver.order([Fault::LoseAnswer]);
            events.insert(round).await;
            events.receives(round, &mut host).await;
            host.kill_9().unwrap();
        }
        let mut host = events.host(&config);
        events.insert(5).await;
        events.receives(5, &mut host).await;
        let output = stopped(host).await.output;
        assert!(output.contains(r#"guarantee="at-least-once""#), "{output}");

        let all: BTreeSet<_> = received(&events.receiver).into_iter().collect();
        let keys: Vec<_> = all.iter().map(|change| change.key).collect();
        assert_eq!(
            keys,
            [0, 1, 2, 3, 4, 5],
            "a repeat has another place: {all:?}"
        );

        // After a clean end, nothing comes again.
        let before = received(&events.receiver).len();
        let mut host = events.host(&config);
        events.insert(6).await;
        events.receives(6, &mut host).await;
        stopped(host).await;
        assert_eq!(received(&events.receiver).len(), before + 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_second_worker_replaces_the_first_one() {
    let events = Events::start("events").await;
    let config = events.config("", CHECKPOINT);
    let mut first = events.host(&config);
    events.insert(1).await;
    events.receives(1, &mut first).await;
    let mut second = events.host(&config);
    let ended = first.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(3), "{}", ended.output);
    assert!(ended.output.contains("fenced"), "{}", ended.output);
    events.insert(2).await;
    events.receives(2, &mut second).await;
    stopped(second).await;
    assert_eq!(received(&events.receiver).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_sink_without_any_checkpoint_and_one_with_two_are_refused() {
    let events = Events::start("events").await;
    events.insert(1).await;
    let ended = events
        .host(&events.config("", ""))
        .end(PATIENCE)
        .await
        .unwrap();
    assert_eq!(ended.code, Some(1), "{}", ended.output);
    assert!(
        ended.output.contains("help: set checkpoint.store"),
        "{}",
        ended.output
    );
    assert_eq!(events.receiver.received(), []);

    let config = events.world.config(&events.table).unwrap();
    let config = edited(
        &config,
        "[retry]",
        "[checkpoint]\nstore = \"file:a\"\n\n[retry]",
    );
    let ended = events.world.host_with(&config).unwrap();
    let ended = ended.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(2), "{}", ended.output);
    let told = "checkpoint.store: is for sinks that store no checkpoint";
    assert!(ended.output.contains(told), "{}", ended.output);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_check_tells_where_the_checkpoint_is_and_changes_nothing() {
    let events = Events::start("events").await;
    let check = async |config: &str| {
        let config = events.world.config_file(config).unwrap();
        let component = guest("events").unwrap();
        let words = [
            "check".as_ref(),
            component.as_os_str(),
            "--config".as_ref(),
            config.as_ref(),
        ];
        let host = Host::start_with(&words, config.parent().unwrap()).unwrap();
        host.end(PATIENCE).await.unwrap()
    };
    let ended = check(&events.config("", "")).await;
    assert!(
        ended.output.contains("-> if a run reports that, set"),
        "{}",
        ended.output
    );

    let config = events.config("", CHECKPOINT);
    let ended = check(&config).await;
    assert!(
        ended.output.ends_with("0 errors, 0 warnings\n"),
        "{}",
        ended.output
    );
    let files = std::fs::read_dir(events.world.file("")).unwrap();
    let mut names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    assert!(!names.any(|name| name.contains("checkpoint")));

    let mut host = events.host(&config);
    events.insert(1).await;
    events.receives(1, &mut host).await;
    stopped(host).await;
    let ended = check(&config).await;
    assert!(ended.output.contains("committed up to"), "{}", ended.output);
    std::fs::write(events.world.file("events.checkpoint"), "edited").unwrap();
    let ended = check(&config).await;
    assert_eq!(ended.code, Some(1), "{}", ended.output);
    assert!(
        ended.output.contains("is not a checkpoint"),
        "{}",
        ended.output
    );
}

/// Under `serve`, the tenant says nothing about checkpoints.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn many_sinks_have_their_checkpoints_in_their_own_folders() {
    let directory = Directory::new(1).await.unwrap();
    let world = &directory.kv.world;
    let receiver = Server::start().await.unwrap();
    let tenant = format!(
        "objects = ['materialize.public.*']\nmaterialize.url = '{}'\ngrants.http = ['{}']\n",
        world.url(),
        receiver.url()
    );
    directory.seed_cache(&guest("events").unwrap()).unwrap();
    directory.write("tenants/mail.toml", &tenant).unwrap();
    let mut tables = Vec::new();
    for sink in ["a", "b"] {
        let table = world.table(&COLUMNS).await.unwrap();
        let text = format!(
            "commit.idle_interval = '50ms'\nsource.object = 'materialize.public.{}'\n\
             sink.url = '{}/{sink}'\n",
            table.name,
            receiver.url()
        );
        directory
            .write(&format!("sinks/mail/{sink}.toml"), &text)
            .unwrap();
        let component: PathBuf = directory.path(&format!("sinks/mail/{sink}.wasm"));
        std::fs::copy(guest("events").unwrap(), component).unwrap();
        tables.push(table);
    }
    for round in 1..=2 {
        let mut host = directory.serve(&[]).unwrap();
        for table in &tables {
            let insert = format!("INSERT INTO {} VALUES ({round}, 'v')", table.name);
            world.sql(&[&insert]).await.unwrap();
        }
        // The sinks beside them keep their own checkpoints.
        directory.insert(0, round).await.unwrap();
        directory.caught_up(0, &mut host).await.unwrap();
        host.until("an event of each sink", async |_| {
            received(&receiver).len() >= 2 * round
        })
        .await;
        stopped(host).await;
    }
    assert_eq!(received(&receiver).len(), 4);
    for sink in ["mail/a", "mail/b"] {
        assert!(directory.path(&format!("state/{sink}/checkpoint")).exists());
    }
    assert!(!directory.path("state/acme/s0/checkpoint").exists());
}
