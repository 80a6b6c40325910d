//! Several statements in one transaction. The cases come from the server's own tests.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use std::time::Duration;

use materialize_sim::{Options, Server};
use tokio_postgres::Client;

use crate::support::{Row, code, connect, is_progress, prepared, rows, time};

/// Starts a server on which only writes advance a frontier.
async fn still() -> Server {
    let options = Options {
        tick: Duration::from_secs(3600),
        ..Options::default()
    };
    Server::start(options).await.unwrap()
}

/// Formats each row: its multiplicity, its id, and its time relative to the first row.
fn shown(rows: &[Row]) -> Vec<String> {
    let start = rows.first().map_or(0, time);
    let shown = rows.iter().map(|row| {
        let after = time(row) - start;
        match is_progress(row) {
            true => format!("progress +{after}"),
            false => {
                let [diff, id] = [2, 3].map(|at| row[at].as_deref().unwrap());
                format!("{diff} x {id} +{after}")
            }
        }
    });
    shown.collect()
}

async fn run(client: &Client, statements: &[&str]) {
    for sql in statements {
        client.batch_execute(sql).await.unwrap();
    }
}

#[tokio::test]
async fn inserts_of_one_transaction_come_at_one_time_and_with_one_progress_row() {
    let server = still().await;
    let writer = prepared(&server, &["CREATE TABLE t (id int)"]).await;
    let declare = "DECLARE c CURSOR FOR SUBSCRIBE t WITH (PROGRESS)";
    let reader = prepared(&server, &["BEGIN", declare, "FETCH ALL c"]).await;
    run(
        &writer,
        &[
            "BEGIN",
            "INSERT INTO t VALUES (1)",
            "INSERT INTO t VALUES (2), (1)",
        ],
    )
    .await;
    let soon = "FETCH ALL c WITH (timeout = '100ms')";
    assert!(rows(&reader, soon).await.unwrap().is_empty());
    run(&writer, &["COMMIT"]).await;
    let together = rows(&reader, soon).await.unwrap();
    assert_eq!(shown(&together), ["2 x 1 +0", "1 x 2 +0", "progress +1"]);

    // The statements of one query are a transaction, too.
    let query = "INSERT INTO t VALUES (3); INSERT INTO t VALUES (4)";
    run(&writer, &[query]).await;
    let together = rows(&reader, soon).await.unwrap();
    assert_eq!(shown(&together), ["1 x 3 +0", "1 x 4 +0", "progress +1"]);

    run(
        &writer,
        &["INSERT INTO t VALUES (5)", "INSERT INTO t VALUES (6)"],
    )
    .await;
    let apart = rows(&reader, soon).await.unwrap();
    let progress: Vec<bool> = apart.iter().map(is_progress).collect();
    assert_eq!(progress, [false, true, false, true]);
}

#[tokio::test]
async fn what_a_transaction_wrote_is_gone_after_a_rollback_or_an_error() {
    let server = still().await;
    let client = prepared(&server, &["CREATE TABLE t (id int)"]).await;
    run(&client, &["BEGIN", "INSERT INTO t VALUES (1)", "ROLLBACK"]).await;
    run(&client, &["BEGIN", "INSERT INTO t VALUES (2)"]).await;
    client.batch_execute("SELECT nonsense").await.unwrap_err();
    run(&client, &["COMMIT"]).await;
    let query = "INSERT INTO t VALUES (3); INSERT INTO nothing VALUES (4)";
    client.batch_execute(query).await.unwrap_err();
    assert!(server.control().fold("t", u64::MAX).unwrap().is_empty());
}

#[tokio::test]
async fn statements_that_do_not_go_together_are_refused() {
    let server = still().await;
    let client = prepared(&server, &["CREATE TABLE t (id int)"]).await;
    let insert = "INSERT INTO t VALUES (9)";
    for (before, sql, expected) in [
        (
            vec!["BEGIN", insert],
            "SELECT * FROM t",
            "25000 transaction in write-only mode",
        ),
        (
            vec!["BEGIN", "SELECT * FROM t"],
            insert,
            "25006 transaction in read-only mode",
        ),
        (
            vec!["BEGIN", "DECLARE c CURSOR FOR SUBSCRIBE t", "FETCH 0 c"],
            insert,
            "25000 SUBSCRIBE in transactions must be the only read statement",
        ),
        (
            vec!["BEGIN", insert],
            "DELETE FROM t WHERE id = 9",
            "25001 DELETE FROM t WHERE id = 9 cannot be run inside a transaction block",
        ),
        (
            vec![],
            "INSERT INTO t VALUES (9); DROP TABLE t",
            "25001 DROP TABLE t cannot be run inside a transaction block",
        ),
    ] {
        run(&client, &before).await;
        let error = client.batch_execute(sql).await.unwrap_err();
        assert_eq!(code(&error), expected, "{before:?}");
        run(&client, &["ROLLBACK"]).await;
    }
    // VALUES can be read at any time.
    run(&client, &["BEGIN", insert, "SELECT 1"]).await;
    run(&connect(&server).await, &["DROP TABLE t"]).await;
    let error = client.batch_execute("COMMIT").await.unwrap_err();
    assert_eq!(code(&error), "XX000 unknown catalog item 'u1'");
}
