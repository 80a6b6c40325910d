//! What a schema change does to a PostgreSQL table.

use super::*;

const ROWS: &str = "SELECT t::text FROM t ORDER BY k";

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_applications_objects_stay_and_a_removed_column_is_dropped_on_request() {
    let (mut sink, host) = Deployed::start(Kind::Postgres).await;
    stop(host).await;
    sink.sql(
        "ALTER TABLE t ADD mine text, ALTER v SET NOT NULL; UPDATE t SET mine = 'm'; \
         CREATE INDEX by_n ON t (n); CREATE VIEW app AS SELECT k FROM t; GRANT SELECT ON t TO PUBLIC; \
         CREATE TABLE child (k int REFERENCES t ON DELETE CASCADE); INSERT INTO child VALUES (2)",
    ).await;
    sink.swap(
        "k int, n bigint, w text",
        "(2, 5000000000, 'x'), (3, 1, 'y')",
    )
    .await;
    stop(sink.running().await).await;
    assert_eq!(sink.sql(ROWS).await, ["(2,,5000000000,m,x)", "(3,,1,,y)"]);
    let kept = "TABLE child; SELECT count(*) FROM app; SELECT 'by_n'::regclass; \
                SELECT has_table_privilege('public', 't', 'SELECT')";
    assert_eq!(sink.sql(kept).await, ["2", "2", "by_n", "t"]);

    // A refused row takes the path that alters the table first.
    sink.config += "on_removed_column = 'drop'\non_violation = 'reject'";
    sink.sql("ALTER TABLE t ADD CHECK (n > 0)").await;
    sink.swap("k int, n bigint", "(2, 1), (4, -1)").await;
    stop(sink.running().await).await;
    assert_eq!(sink.sql(ROWS).await, ["(2,,1,m)"]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_lock_timeout_a_kill_and_a_rollback_leave_the_old_shape() {
    let (mut sink, host) = Deployed::start(Kind::Postgres).await;
    stop(host).await;
    sink.config += "lock_timeout_ms = 20";
    sink.edit("attempts = 10", "attempts = 1000");
    let reader = sink.postgres.as_ref().unwrap().connect().await.unwrap();
    reader.batch_execute("BEGIN; TABLE t").await.unwrap();
    sink.create("green.t", "k bigint, w text", "(9, 'x')").await;
    sink.control.swap_schemas("blue", "green").unwrap();
    let mut host = sink.spawn("run");
    host.until_logged("lock timeout").await;
    host.kill_9().unwrap();
    sink.control.swap_schemas("blue", "green").unwrap();
    let log = stop(sink.running().await).await;
    assert!(log.contains("a new snapshot"), "{log}");
    assert_eq!(sink.sql(ROWS).await, ["(1,a,7)", "(2,b,7)"]);

    sink.control.swap_schemas("blue", "green").unwrap();
    let mut host = sink.spawn("run");
    host.until_logged("lock timeout").await;
    drop(reader);
    sink.verified(&mut host).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_removed_column_is_cleared_only_in_the_sinks_rows_of_a_shared_table() {
    let (sink, host) = Deployed::start(Kind::Postgres).await;
    stop(host).await;
    // Without the mark of its creator, the table is the application's.
    sink.sql("COMMENT ON TABLE t IS NULL").await;
    sink.command("resnapshot --yes").await.assert_clean();
    sink.command("run --once").await.assert_clean();
    sink.sql("INSERT INTO t VALUES (9, 'mine', 1)").await;
    sink.swap("k int, cost int", "(1, 20)").await;
    let announcement = "the columns \"n\", \"v\" of the table";
    sink.command("check")
        .await
        .assert(0, &[announcement, "on_removed_column"]);
    sink.command("run --once").await.assert_clean();
    assert_eq!(sink.sql(ROWS).await, ["(1,,,20)", "(9,mine,1,)"]);
}
