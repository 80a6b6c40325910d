//! Holds, keys, refreshes and name resolution, in the variations that no recording has.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use tokio_postgres::Client;

use crate::support::{code, connect, data, fetch_past, prepared, rows, server, subscribed};

/// Returns all values of a result, separated by spaces, or its error.
async fn ask(client: &Client, sql: &str) -> String {
    match rows(client, sql).await {
        Ok(rows) => rows
            .into_iter()
            .flatten()
            .flatten()
            .collect::<Vec<_>>()
            .join(" "),
        Err(error) => code(&error),
    }
}

const TABLE: &str = "CREATE TABLE t (a int, b text) WITH (RETAIN HISTORY FOR '1h')";

#[tokio::test]
async fn names_resolve_by_the_search_path_of_the_role_or_session() {
    let server = server().await;
    prepared(
        &server,
        &[
            TABLE,
            "CREATE SCHEMA s",
            "ALTER ROLE materialize SET search_path = missing, s, public",
        ],
    )
    .await;
    let client = connect(&server).await;
    assert_eq!(
        ask(&client, "SELECT current_schemas(false)").await,
        "{s,public}"
    );
    assert_eq!(ask(&client, "SELECT count(*) FROM t").await, "0");
    ask(&client, "SET search_path = s").await;
    assert_eq!(
        ask(&client, "SELECT * FROM t").await,
        "XX000 unknown catalog item 't'"
    );
}

#[tokio::test]
async fn a_composite_key_is_watched_and_read_by_id_in_the_past() {
    let server = server().await;
    let client = prepared(
        &server,
        &[TABLE, "INSERT INTO t VALUES (1, 'x'), (1, 'x'), (2, NULL)"],
    )
    .await;
    let time = ask(&client, "SELECT mz_now() FROM t LIMIT 1").await;
    ask(&client, "DELETE FROM t").await;
    let from = "FROM [u1 AS materialize.public.t]";
    let watch = format!(
        "SUBSCRIBE (SELECT a, b {from} GROUP BY a, b HAVING count(*) > 1) WITH (PROGRESS) AS OF {time}"
    );
    let (_client, fetched) = subscribed(&server, &watch).await;
    assert_eq!(data(&fetched), [["1", "1", "x"], ["-1", "1", "x"]]);
    let read = format!(
        "SELECT * {from} WHERE (a, b) IN (('1', 'x'), ('3', 'y')) OR (a = '2' AND b IS NULL) AS OF {time}"
    );
    assert_eq!(ask(&client, &read).await, "1 x 1 x 2");
}

#[tokio::test]
async fn a_refreshed_view_changes_only_at_its_frontier() {
    let server = server().await;
    let control = server.control();
    control.set_clock(Some(1_000_000));
    let view = "CREATE MATERIALIZED VIEW m WITH (REFRESH EVERY '10s') AS SELECT a FROM t";
    let client = prepared(&server, &[TABLE, view, "INSERT INTO t VALUES (1, 'x')"]).await;
    assert_eq!(control.frontier("m").unwrap(), Some(1_010_000));
    assert_eq!(ask(&client, "SELECT * FROM m AS OF 1009999").await, "");
    control.set_clock(Some(1_010_001));
    assert_eq!(control.frontier("m").unwrap(), Some(1_020_000));
    assert_eq!(ask(&client, "SELECT * FROM m").await, "1");
}

#[tokio::test]
async fn holds_and_subscriptions_are_dropped_separately() {
    let server = server().await;
    let control = server.control();
    let hold = prepared(&server, &[TABLE, "BEGIN", "SELECT * FROM t"]).await;
    let (first, _) = subscribed(&server, "SUBSCRIBE t WITH (PROGRESS)").await;
    control.kill_subscriptions();
    while rows(&first, "FETCH ALL c").await.is_ok() {}
    assert_eq!(control.holds(), 1);
    let (second, _) = subscribed(&server, "SUBSCRIBE t WITH (PROGRESS)").await;
    control.kill_holds();
    while rows(&hold, "SELECT mz_now()").await.is_ok() {}
    fetch_past(&second, 1).await;
    assert_eq!((control.holds(), control.logins()), (0, 3));
}
