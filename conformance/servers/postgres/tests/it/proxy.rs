//! Cuts connections between tokio-postgres and a real server.

use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use pg_proxy::{Action, Cut, Message, Proxy, Side, Target, UNTYPED};
use postgres_server::{connect, database, url};
use tokio_postgres::Client;

/// An empty table `t`, and a proxy between the server and the URL.
struct World {
    proxy: Proxy,
    url: String,
    server: SocketAddr,
    direct: Client,
}

impl World {
    async fn new() -> Self {
        let database = database().await.unwrap();
        let server = database.cluster().address();
        let proxy = Proxy::start(server).await.unwrap();
        let direct = database.connect().await.unwrap();
        direct
            .batch_execute("CREATE TABLE t (v int)")
            .await
            .unwrap();
        Self {
            url: url(proxy.address(), database.name(), database.name()),
            proxy,
            server,
            direct,
        }
    }

    async fn rows(&self) -> i64 {
        let row = self.direct.query_one("SELECT count(*) FROM t", &[]).await;
        row.unwrap().get(0)
    }
}

/// Writes two rows in one transaction.
async fn write(url: &str) -> anyhow::Result<Client> {
    let client = connect(url).await?;
    client.batch_execute("BEGIN").await?;
    client.execute("INSERT INTO t VALUES ($1)", &[&1]).await?;
    client.batch_execute("INSERT INTO t VALUES (2)").await?;
    client.batch_execute("COMMIT").await?;
    Ok(client)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_transaction_is_whole_or_absent_wherever_the_connection_is_cut() {
    let world = World::new().await;
    let client = write(&world.url).await.unwrap();
    let recorded = world.proxy.messages();
    drop(client);
    let commit = |message: &Message| message.word.as_deref() == Some("COMMIT");
    let asked = recorded.iter().position(commit).unwrap();
    let answered = recorded.iter().rposition(commit).unwrap();
    assert!(asked < answered, "{recorded:?}");

    let all = [Cut::Reset, Cut::Close, Cut::HalfClose];
    for number in 0..recorded.len() {
        // All ways for COMMIT, and one for each other message, to save time. The server tells many
        // settings at the start, which are all alike.
        let cuts = match &recorded[number] {
            message if commit(message) => &all[..],
            message if (message.from, message.kind) == (Side::Backend, 'S') => &[],
            _ => &all[number % 3..][..1],
        };
        for &cut in cuts {
            for (action, arrives) in [(Action::CutBefore(cut), 0), (Action::CutAfter(cut), 1)] {
                world.direct.batch_execute("TRUNCATE t").await.unwrap();
                let fault = world.proxy.on(Target::like(&recorded, number), action);
                let written = tokio::time::timeout(Duration::from_secs(5), write(&world.url));
                let case = format!("{action:?} {number} {:?}", recorded[number]);
                let Ok(written) = written.await else {
                    panic!("the client waits for ever: {case}")
                };
                let case = format!("{action:?} {number} {:?}", recorded[number]);
                assert!(fault.has_fired(), "{case}");
                // The server commits if it got the message at which it does so.
                let is_committed = number + arrives > asked;
                assert_eq!(world.rows().await, 2 * i64::from(is_committed), "{case}");
                assert!(is_committed || written.is_err(), "{case}");
                // After a half-close, the answer to the last message still arrives.
                let may_succeed = number >= answered || (number, cut) == (asked, Cut::HalfClose);
                assert!(may_succeed || written.is_err(), "{case}");
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_fault_can_wait_for_a_text_and_a_number() {
    let world = World::new().await;
    let client = connect(&world.url).await.unwrap();
    let target = Target::frontend('Q').with("VALUES (7)").nth(2);
    let fault = world.proxy.on(target, Action::CutBefore(Cut::Reset));
    for (value, fires) in [(7, false), (8, false), (7, true)] {
        let insert = format!("INSERT INTO t VALUES ({value})");
        assert_eq!(client.batch_execute(&insert).await.is_err(), fires);
        assert_eq!(fault.has_fired(), fires);
    }
    assert_eq!(world.rows().await, 2);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_held_message_waits_and_a_delayed_one_is_late() {
    let world = World::new().await;
    let client = connect(&world.url).await.unwrap();
    let held = world.proxy.on(Target::backend('C'), Action::Hold);
    let insert = client.batch_execute("INSERT INTO t VALUES (1)");
    let release = async {
        held.fired().await;
        assert_eq!(world.rows().await, 1);
        held.release();
    };
    tokio::join!(insert, release).0.unwrap();

    let time = Duration::from_millis(100);
    world
        .proxy
        .on(Target::any(Side::Frontend), Action::Delay(time));
    let start = Instant::now();
    client.batch_execute("").await.unwrap();
    assert!(start.elapsed() >= time);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn each_statement_that_is_awaited_is_one_round_trip() {
    let world = World::new().await;
    let client = connect(&world.url).await.unwrap();
    world.proxy.clear_messages();
    for statements in 1..4 {
        client.batch_execute("SELECT 1; SELECT 2").await.unwrap();
        assert_eq!(world.proxy.round_trips(), statements);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn long_messages_arrive_unchanged_in_both_directions() {
    let world = World::new().await;
    let client = connect(&world.url).await.unwrap();
    let long: String = (0..3_000_000).map(|number| number.to_string()).collect();
    let row = client.query_one("SELECT $1::text", &[&long]).await.unwrap();
    assert!(row.get::<_, &str>(0) == long);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_client_that_would_like_encryption_goes_on_without() {
    let world = World::new().await;
    let mut psql = Command::new("psql");
    psql.env("PGSSLMODE", "prefer")
        .args([&world.url, "-c", "SELECT"]);
    let output = tokio::task::spawn_blocking(move || psql.output());
    let output = output.await.unwrap().unwrap();
    assert!(output.status.success(), "{output:?}");
    let messages = world.proxy.messages();
    let untyped = messages.iter().filter(|message| message.kind == UNTYPED);
    assert_eq!(untyped.count(), 3, "a request, its answer, and the startup");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn another_server_can_take_over_behind_the_same_address() {
    let world = World::new().await;
    let server = world.server;
    world.proxy.set_server(([127, 0, 0, 1], 1).into());
    assert!(connect(&world.url).await.is_err(), "nobody listens there");
    world.proxy.set_server(server);
    connect(&world.url).await.unwrap();
}
