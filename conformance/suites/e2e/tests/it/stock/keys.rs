//! Proved, unproved and duplicated keys.

use super::relay::Outage;
use super::scenario::{QUICK, ROWS, Scenario, TABLE, exits, stop};

const ADD_TWIN: &str = "INSERT INTO $a.t VALUES (1, 'twin')";
const TOP: &str = "CREATE MATERIALIZED VIEW $a.m AS SELECT DISTINCT ON (id) v, id FROM $a.t";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_omitted_key_is_the_proved_one() {
    let s = Scenario::start().await;
    s.sql(TOP).await;
    s.configure(&["source = { object = '$a.m', envelope = 'upsert' }"]);
    let mut host = s.run("m", "(a,1) (b,2)").await;
    s.sql("UPDATE $a.t SET v = 'same'").await;
    s.delivered(&mut host, "m", "(same,1) (same,2)").await;
    s.command("verify", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn only_a_key_that_is_neither_proved_nor_trusted_is_watched() {
    for (source, rows, is_watched) in [
        ("object = '$a.t', key = ['id']", ROWS, true),
        (
            "object = '$a.t', key = ['id'], key_check = 'trust'",
            ROWS,
            false,
        ),
        ("object = '$a.m', key = ['v']", "(a,1) (b,2)", true),
        ("object = '$a.m', key = ['v', 'id']", "(a,1) (b,2)", false),
    ] {
        let s = Scenario::start().await;
        s.sql(TOP).await;
        s.configure(&[&format!("source = {{ name = 'x', {source} }}")]);
        let output = stop(s.run("x", rows).await).await;
        let found = output.contains("is watched for duplicates");
        assert_eq!(found, is_watched, "{source}: {output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_watched_key_keeps_one_of_its_rows_while_it_is_duplicated() {
    let s = Scenario::start().await;
    s.configure(&[TABLE, QUICK]);
    let mut host = s.run("t", ROWS).await;
    for (change, rows) in [
        (
            "INSERT INTO $a.t VALUES (1, 'twin'), (3, 'c')",
            "(1,a) (2,b) (3,c)",
        ),
        ("DELETE FROM $a.t WHERE v = 'twin' OR id = 3", ROWS),
        (ADD_TWIN, ROWS),
        ("DELETE FROM $a.t WHERE v = 'a'", "(1,twin) (2,b)"),
        ("DELETE FROM $a.t WHERE id = 1", "(2,b)"),
    ] {
        s.sql(change).await;
        s.delivered(&mut host, "t", rows).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_duplicate_in_the_snapshot_is_restored_after_a_reconnect() {
    let s = Scenario::start().await;
    s.sql(ADD_TWIN).await;
    s.configure(&[TABLE, QUICK]);
    let mut host = s.run("t", ROWS).await;
    s.source.cut(Outage::Subscriptions).await;
    s.sql("DELETE FROM $a.t WHERE v = 'a'").await;
    s.source.restore();
    s.delivered(&mut host, "t", "(1,twin) (2,b)").await;
    s.command("verify", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_watched_key_can_stall_the_sink() {
    let s = Scenario::start().await;
    s.configure(&[TABLE, "source.on_key_violation = 'stop'"]);
    let host = s.run("t", ROWS).await;
    s.sql(ADD_TWIN).await;
    exits(host, 3).await;
    assert_eq!(s.rows("t").await, ROWS);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_duplicated_key_does_not_cascade_into_the_application() {
    let s = Scenario::start().await;
    s.in_target("CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE app (id int REFERENCES t ON DELETE CASCADE)").await;
    s.configure(&[TABLE, QUICK]);
    let mut host = s.run("t", ROWS).await;
    s.in_target("INSERT INTO app VALUES (1)").await;
    s.sql("INSERT INTO $a.t VALUES (1, 'twin'), (3, 'c')").await;
    s.delivered(&mut host, "t", "(1,a) (2,b) (3,c)").await;
    s.in_target("DELETE FROM t WHERE id = 2").await;
    s.command("resnapshot --yes", 0).await;
    s.delivered(&mut host, "t", "(1,a) (2,b) (3,c)").await;
    s.sql("DELETE FROM $a.t WHERE v = 'a'").await;
    s.delivered(&mut host, "t", "(1,twin) (2,b) (3,c)").await;
    assert_eq!(s.rows("app").await, "(1)");
}
