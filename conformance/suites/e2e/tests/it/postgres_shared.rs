//! The PostgreSQL sink on a table that the application has created, and writes too.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::sync::Arc;

use e2e::{Ended, Postgres, Table, World, guest};
use pg_proxy::{Action, Target};
use tokio_postgres::Client;

use crate::verification::{ended, start};

const RUN: &str = "run --once";
const CREATE: &str = "CREATE TABLE t (k int PRIMARY KEY, v text)";

/// A sink of the view `t`, which has the keys 1, 2 and 3.
struct Fixture {
    postgres: Postgres,
    application: Client,
}

impl Fixture {
    /// Runs `setup` in the target, and adds `settings` to `[sink]`.
    async fn new(setup: &str, settings: &str) -> Self {
        let mut postgres = Postgres::start().await.unwrap();
        postgres.world = Arc::new(World::simulated(Default::default()).await.unwrap());
        let application = postgres.connect().await.unwrap();
        application.batch_execute(setup).await.unwrap();
        let table = Table {
            name: "t".into(),
            columns: vec!["k".into()],
        };
        let config = format!(
            "version = 2\nledger.store = 'file:ledger'\ncomponent.file = {:?}\n{}{settings}",
            guest("postgres").unwrap(),
            postgres.config(&[&table]).unwrap(),
        );
        postgres.world.config_file(&config).unwrap();
        let fixture = Self {
            postgres,
            application,
        };
        fixture
            .create("k int, v text", "(1, 'a'), (2, 'b'), (3, 'c')")
            .await;
        fixture
    }

    /// Like [`Self::new`], after a first run and the application's insert of the key 100.
    async fn shared(setup: &str, settings: &str) -> Self {
        let fixture = Self::new(setup, settings).await;
        fixture.run(RUN).await.assert_clean();
        fixture.insert_own_row().await;
        fixture
    }

    async fn insert_own_row(&self) {
        self.target("INSERT INTO t (k, v) VALUES (100, 'mine')")
            .await;
    }

    async fn create(&self, columns: &str, rows: &str) {
        self.source(&format!(
            "CREATE TABLE t ({columns}) WITH (RETAIN HISTORY FOR '1h')"
        ))
        .await;
        self.source(&format!("INSERT INTO t VALUES {rows}")).await;
    }

    async fn source(&self, sql: &str) {
        self.postgres.world.sql(&[sql]).await.unwrap();
    }

    async fn target(&self, sql: &str) {
        self.application.batch_execute(sql).await.unwrap();
    }

    /// Runs `statements` in Materialize, and loses their history.
    async fn in_a_gap(&self, statements: &[&str]) {
        let tick = ["INSERT INTO t (k) VALUES (0)", "DELETE FROM t WHERE k = 0"];
        for sql in statements.iter().chain(&tick) {
            self.source(sql).await;
        }
        let control = self.postgres.world.control().unwrap();
        control.compact("t", u64::MAX).unwrap();
    }

    async fn run(&self, line: &str) -> Ended {
        ended(&self.postgres.world, line).await
    }

    async fn text(&self, query: &str) -> String {
        self.application.query_one(query, &[]).await.unwrap().get(0)
    }

    async fn rows(&self) -> String {
        self.text("SELECT coalesce(string_agg(concat(k, v), ' ' ORDER BY k), '') FROM t")
            .await
    }

    fn has_ledger(&self) -> bool {
        self.postgres.world.file("ledger").exists()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_gap_deletes_only_the_sinks_rows_and_leaves_unchanged_ones_alone() {
    let fixture = Fixture::shared(CREATE, "").await;
    let version = "SELECT xmin::text FROM t WHERE k = 3";
    let before = fixture.text(version).await;
    fixture
        .in_a_gap(&[
            "DELETE FROM t WHERE k = 1",
            "UPDATE t SET v = 'new' WHERE k = 2",
            "INSERT INTO t VALUES (4, 'd')",
        ])
        .await;
    fixture.run(RUN).await.assert_clean();
    assert_eq!(fixture.rows().await, "2new 3c 4d 100mine");
    assert_eq!(fixture.text(version).await, before);

    // A key that the sink has deleted is no longer its own.
    fixture.target("INSERT INTO t VALUES (1, 'mine')").await;
    fixture.in_a_gap(&["DELETE FROM t"]).await;
    fixture.run(RUN).await.assert_clean();
    assert_eq!(fixture.rows().await, "1mine 100mine");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_new_column_and_a_reset_spare_the_applications_rows_but_resnapshot_does_not() {
    let fixture = Fixture::shared(CREATE, "").await;
    fixture.source("DROP TABLE t").await;
    fixture
        .create("k int, v text, n int", "(2, 'b', 20), (3, 'c', 30)")
        .await;
    fixture.run(RUN).await.assert_clean();
    assert_eq!(fixture.rows().await, "2b 3c 100mine");
    assert_eq!(fixture.text("SELECT sum(n)::text FROM t").await, "50");

    fixture.source("DELETE FROM t WHERE k = 2").await;
    fixture.run("checkpoint reset --yes").await.assert_clean();
    fixture.run(RUN).await.assert_clean();
    assert_eq!(fixture.rows().await, "3c 100mine");

    let asked = fixture.run("resnapshot --yes").await;
    asked.assert(0, &["including the rows of other writers"]);
    fixture.run(RUN).await.assert(0, &["rows=1"]);
    assert_eq!(fixture.rows().await, "3c");
    fixture.insert_own_row().await;
    fixture.in_a_gap(&["DELETE FROM t"]).await;
    fixture.run(RUN).await.assert_clean();
    assert_eq!(fixture.rows().await, "100mine");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_refused_row_and_exchanged_unique_values_spare_the_applications_rows() {
    let setup = "CREATE TABLE t (k int PRIMARY KEY, v text UNIQUE CHECK (v <> 'bad'))";
    let fixture = Fixture::shared(setup, "on_violation = 'reject'").await;
    fixture
        .in_a_gap(&[
            "DELETE FROM t",
            "INSERT INTO t VALUES (2, 'c'), (3, 'b'), (4, 'a'), (5, 'bad')",
        ])
        .await;
    fixture.run(RUN).await.assert(0, &["dead letters"]);
    assert_eq!(fixture.rows().await, "2c 3b 4a 100mine");

    // A replay keeps the ledger valid.
    fixture
        .target("ALTER TABLE t DROP CONSTRAINT t_v_check")
        .await;
    fixture.run("dlq replay --all --yes").await.assert_clean();
    fixture.in_a_gap(&["DELETE FROM t WHERE k > 2"]).await;
    fixture.run(RUN).await.assert_clean();
    assert_eq!(fixture.rows().await, "2c 100mine");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_gap_marks_only_the_sinks_rows_as_deleted() {
    let fixture = Fixture::shared(CREATE, "soft_delete_column = 'deleted_at'").await;
    fixture.in_a_gap(&["DELETE FROM t WHERE k = 1"]).await;
    fixture.run(RUN).await.assert_clean();
    let marked = "SELECT string_agg(k::text, ' ') FROM t WHERE deleted_at IS NOT NULL";
    assert_eq!(fixture.text(marked).await, "1");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_gap_can_delete_more_keys_than_the_sink_keeps_in_memory() {
    let fixture = Fixture::new("CREATE TABLE t (k text PRIMARY KEY, v text)", "").await;
    fixture.source("DROP TABLE t").await;
    let row = |key: u32| format!("('{key:0500}', 'v')");
    let rows = Vec::from_iter((0..5000).map(row)).join(", ");
    fixture.create("k text, v text", &rows).await;
    fixture.run(RUN).await.assert_clean();
    fixture.insert_own_row().await;
    for sql in ["DELETE FROM t", "INSERT INTO t VALUES ('new', 'v')"] {
        fixture.source(sql).await;
    }
    let control = fixture.postgres.world.control().unwrap();
    control.compact("t", u64::MAX).unwrap();
    fixture.run(RUN).await.assert_clean();
    assert_eq!(fixture.rows().await, "100mine newv");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_kill_just_after_the_first_commit_leaves_a_valid_ledger() {
    let fixture = Fixture::new(CREATE, "").await;
    let proxy = &fixture.postgres.proxy;
    let copy = proxy.on(Target::frontend('c'), Action::Hold);
    let mut host = start(&fixture.postgres.world, RUN);
    host.until("the end of the COPY", async |_| copy.has_fired())
        .await;
    let commit = proxy.on(Target::backend('C').with("COMMIT"), Action::Hold);
    copy.release();
    host.until("the commit", async |_| commit.has_fired()).await;
    host.kill_9().unwrap();
    proxy.clear_faults();
    assert_eq!(fixture.rows().await, "1a 2b 3c");

    fixture.insert_own_row().await;
    fixture.in_a_gap(&["DELETE FROM t WHERE k = 1"]).await;
    fixture.run(RUN).await.assert_clean();
    assert_eq!(fixture.rows().await, "2b 3c 100mine");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn without_its_ledger_the_sink_mirrors_the_view_and_logs_how_many_rows_it_deletes() {
    let fixture = Fixture::shared(CREATE, "").await;
    std::fs::remove_file(fixture.postgres.world.file("ledger")).unwrap();
    fixture.in_a_gap(&["DELETE FROM t WHERE k = 1"]).await;
    let mirrored = fixture.run(RUN).await;
    mirrored.assert(0, &["has removed the rows that its view lacks", "rows=2"]);
    assert_eq!(fixture.rows().await, "2b 3c");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_ledger_that_is_rebuilt_from_the_history_protects_the_next_gap() {
    let fixture = Fixture::shared(CREATE, "").await;
    std::fs::remove_file(fixture.postgres.world.file("ledger")).unwrap();
    let mut host = start(&fixture.postgres.world, "run");
    host.until_logged("the ledger is rebuilt").await;
    host.kill_9().unwrap();
    fixture.in_a_gap(&["DELETE FROM t WHERE k = 1"]).await;
    fixture.run(RUN).await.assert_clean();
    assert_eq!(fixture.rows().await, "2b 3c 100mine");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_table_that_the_sink_has_created_needs_no_ledger_and_is_all_its_own() {
    let fixture = Fixture::shared("", "").await;
    fixture.in_a_gap(&["DELETE FROM t WHERE k = 1"]).await;
    fixture.run(RUN).await.assert_clean();
    assert_eq!(fixture.rows().await, "2b 3c");
    assert!(!fixture.has_ledger());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_automatic_repair_restores_the_sinks_rows_and_spares_the_applications() {
    let fixture = Fixture::shared(CREATE, "").await;
    fixture.target("DELETE FROM t WHERE k = 1").await;
    let verified = "run --set verify.on_start=true --set verify.repair=true";
    let mut host = start(&fixture.postgres.world, verified);
    host.until_logged("repaired 1 row in the target, beside 1 other row")
        .await;
    assert_eq!(fixture.rows().await, "1a 2b 3c 100mine");
}
