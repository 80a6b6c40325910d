//! Subscriptions to the names of objects.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use std::time::Duration;

use materialize_sim::{Control, Failure, Kind, Logins, Options, Server, TimeLimits};
use tokio_postgres::{Client, NoTls};

use crate::support::{
    Raw, code, data, fetch_past, is_progress, prepared, rows, rows_then_error, server, subscribed,
    time,
};

const SUBSCRIBE: &str = "SUBSCRIBE (SELECT id, database_name, schema_name, name \
    FROM mz_internal.mz_object_fully_qualified_names WHERE (database_name, schema_name, name) \
    IN (('materialize', 'public', 'a'), ('materialize', 'x', 'b'))) WITH (PROGRESS)";

const CLOCK: u64 = 1_800_000_000_000;

/// A server whose clock stands still, with the views `a` (u1), `x.b` (u2) and `y.b` (u3).
async fn frozen() -> (Server, Control) {
    let options = Options {
        tick: Duration::from_secs(3600),
        time_limits: TimeLimits::SimulatedClock,
        ..Options::default()
    };
    let server = Server::start(options).await.unwrap();
    let control = server.control();
    control.set_clock(Some(CLOCK));
    for name in ["a", "x.b", "y.b"] {
        create(&control, name);
    }
    (server, control)
}

fn create(control: &Control, name: &str) {
    let created = control.create(name, Kind::MaterializedView, Vec::new(), None);
    created.unwrap();
}

/// Returns the available changes as `diff id schema.name`. They must have one closed timestamp.
async fn changes(client: &Client) -> Vec<String> {
    let fetched = rows(client, "FETCH ALL c WITH (timeout = '1ms')").await;
    let fetched = fetched.unwrap();
    let mut times: Vec<u64> = fetched
        .iter()
        .filter(|r| !is_progress(r))
        .map(time)
        .collect();
    times.dedup();
    assert!(times.len() <= 1, "{fetched:?}");
    assert!(times.iter().all(|at| time(fetched.last().unwrap()) > *at));
    let show = |row: &Vec<&str>| format!("{} {} {}.{}", row[0], row[1], row[3], row[4]);
    let mut changes: Vec<String> = data(&fetched).iter().map(show).collect();
    changes.sort();
    changes
}

async fn declared(server: &Server) -> Client {
    let declare = format!("DECLARE c CURSOR FOR {SUBSCRIBE}");
    prepared(server, &["BEGIN", &declare]).await
}

#[tokio::test]
async fn changes_by_the_control_arrive_while_the_clock_stands_still() {
    let (server, control) = frozen().await;
    let frontier = control.frontier("y.b").unwrap();
    let client = declared(&server).await;
    assert_eq!(changes(&client).await, ["1 u1 public.a", "1 u2 x.b"]);
    control.swap_schemas("x", "y").unwrap();
    assert_eq!(changes(&client).await, ["-1 u2 x.b", "1 u3 x.b"]);
    control.swap_objects("x.b", "y.b").unwrap();
    assert_eq!(changes(&client).await, ["-1 u3 x.b", "1 u2 x.b"]);
    control.replace("a", Vec::new(), None).unwrap();
    assert_eq!(changes(&client).await, ["-1 u1 public.a", "1 u4 public.a"]);
    control.rename("a", "old").unwrap();
    assert_eq!(changes(&client).await, ["-1 u4 public.a"]);
    create(&control, "a");
    assert_eq!(changes(&client).await, ["1 u5 public.a"]);
    assert!(control.rename("old", "a").is_err());
    control.drop_object("old").unwrap();
    assert_eq!(changes(&client).await, [""; 0]);
    control.drop_object("a").unwrap();
    assert_eq!(changes(&client).await, ["-1 u5 public.a"]);
    assert_eq!(control.frontier("y.b").unwrap(), frontier);
}

#[tokio::test]
async fn changes_by_sql_arrive() {
    let server = server().await;
    let writer = prepared(&server, &["CREATE SCHEMA y", "CREATE TABLE y.b (k int)"]).await;
    let client = declared(&server).await;
    assert_eq!(changes(&client).await, [""; 0]);
    for (sql, expected) in [
        ("ALTER SCHEMA y RENAME TO x", &["1 u1 x.b"][..]),
        ("CREATE VIEW v AS SELECT * FROM x.b", &[]),
        ("ALTER VIEW v RENAME TO a", &["1 u2 public.a"]),
        ("DROP SCHEMA x CASCADE", &["-1 u1 x.b", "-1 u2 public.a"]),
    ] {
        writer.batch_execute(sql).await.unwrap();
        assert_eq!(changes(&client).await, expected, "{sql}");
    }
}

#[tokio::test]
async fn impossible_renames_and_unsupported_options_are_refused() {
    let (server, _control) = frozen().await;
    let client = prepared(&server, &["CREATE TABLE t (k int)"]).await;
    let tuples = "('materialize', 'public', 'a'), ('materialize', 'x', 'b')";
    for (sql, expected) in [
        ("ALTER TABLE t RENAME TO a", "42710"),
        ("ALTER VIEW t RENAME TO u", "42809"),
        ("ALTER SCHEMA x RENAME TO y", "42P06"),
        ("ALTER SCHEMA z RENAME TO w", "3F000"),
        (&SUBSCRIBE.replace(tuples, ""), "42601"),
        (&SUBSCRIBE.replace(tuples, "('x', 'b')"), "42601"),
        (&format!("{SUBSCRIBE} AS OF {CLOCK}"), "0A000"),
    ] {
        let error = code(&client.batch_execute(sql).await.unwrap_err());
        assert!(error.starts_with(expected), "{sql}: {error}");
    }
}

#[tokio::test]
async fn progress_continues_while_the_clock_stands_still() {
    let (server, _control) = frozen().await;
    let (client, seen) = subscribed(&server, SUBSCRIBE).await;
    let frontier = time(seen.last().unwrap());
    let seen = fetch_past(&client, frontier).await;
    assert!(seen.iter().all(is_progress));
    let (_again, later) = subscribed(&server, SUBSCRIBE).await;
    assert!(time(&later[0]) >= time(seen.last().unwrap()));
}

#[tokio::test]
async fn it_needs_no_privilege_and_no_replica_of_the_session() {
    let (server, control) = frozen().await;
    let restrict = [
        "ALTER SYSTEM SET enable_rbac_checks = true",
        "REVOKE USAGE ON CLUSTER quickstart FROM public",
    ];
    prepared(&server, &restrict).await;
    control.pause_cluster("quickstart", true);
    let mut raw = Raw::open(&server, &[("user", "reader")]).await;
    raw.until_ready().await;
    let sql = format!("BEGIN; DECLARE c CURSOR FOR {SUBSCRIBE}; FETCH ALL c");
    let answer = raw.query(&sql).await;
    assert!(answer.iter().any(|m| m["DataRow"][3] == "u1"), "{answer:?}");
}

#[tokio::test]
async fn it_is_separate_from_the_faults_and_statements_of_other_subscriptions() {
    let (server, control) = frozen().await;
    let failure = Failure::new("XX000", "injected");
    control.fail_next_subscription("a", failure).unwrap();
    let (names, _) = subscribed(&server, SUBSCRIBE).await;
    assert_eq!(control.statements(), ["BEGIN"]);
    assert_eq!(control.names_statements()[1], "FETCH ALL c");
    assert_eq!(control.names_subscriptions(), 1);
    let other = prepared(&server, &[]).await;
    assert_eq!(
        rows_then_error(&other, "SUBSCRIBE a").await.1,
        "XX000 injected"
    );

    control.kill_subscriptions();
    control.set_logins(Logins::Closed);
    assert!(tokio_postgres::connect(&server.url(), NoTls).await.is_err());
    control.drop_object("a").unwrap();
    assert_eq!(changes(&names).await, ["-1 u1 public.a"]);
}

#[tokio::test]
async fn only_names_subscriptions_can_be_made_to_fail() {
    let (server, control) = frozen().await;
    let (running, _) = subscribed(&server, SUBSCRIBE).await;
    control.fail_names_subscriptions(Some(Failure::new("XX000", "injected")));
    for client in [running, declared(&server).await] {
        assert_eq!(
            rows_then_error(&client, "FETCH ALL c").await.1,
            "XX000 injected"
        );
    }
    assert_eq!(control.names_subscriptions(), 0);
    subscribed(&server, "SUBSCRIBE a WITH (PROGRESS)").await;
    prepared(&server, &["SELECT id FROM mz_objects"]).await;
    control.fail_names_subscriptions(None);
    assert_eq!(changes(&declared(&server).await).await.len(), 2);
}

#[tokio::test]
async fn it_is_silent_without_a_replica_of_the_catalog_server() {
    let (server, control) = frozen().await;
    let (client, _) = subscribed(&server, SUBSCRIBE).await;
    control.pause_cluster("mz_catalog_server", true);
    control.drop_object("a").unwrap();
    assert_eq!(changes(&client).await, [""; 0]);
    let (_, error) = rows_then_error(&declared(&server).await, "FETCH ALL c").await;
    assert!(
        error.starts_with("0A000 CLUSTER \"mz_catalog_server\""),
        "{error}"
    );
    control.pause_cluster("mz_catalog_server", false);
    assert_eq!(changes(&client).await, ["-1 u1 public.a"]);
}

#[tokio::test]
async fn it_ends_with_its_connection() {
    let (server, control) = frozen().await;
    for kill in [
        Control::kill_names_subscriptions,
        Control::kill_connections,
        Control::stop,
    ] {
        let (client, _) = subscribed(&server, SUBSCRIBE).await;
        kill(&control);
        let fetch = rows(&client, "FETCH ALL c WITH (timeout = '60s')").await;
        assert!(fetch.unwrap_err().as_db_error().is_none());
        assert_eq!(control.names_subscriptions(), 0);
    }
}
