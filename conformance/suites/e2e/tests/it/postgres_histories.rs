//! What the host does for a history in PostgreSQL. `soak history` compares one at every timestamp.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::sync::Arc;

use e2e::{Ended, Postgres, Table, World, edited};
use tokio_postgres::Client;

use crate::verification::ended;

const RUN: &str = "run --once";

/// The values of the history in order. An open version has a `+`, and an uncertain start a `?`.
const VERSIONS: &str = "SELECT string_agg(concat(k, v, CASE WHEN mz_from_uncertain THEN '?' END, \
     CASE WHEN valid_to = 'infinity' THEN '+' END), ' ' ORDER BY k, valid_from) FROM h";

/// A sink with the current table `t` and its history `h`.
struct Fixture {
    postgres: Postgres,
    application: Client,
}

impl Fixture {
    /// `retention` follows the definition of the table in Materialize, and `setup` runs in the target.
    async fn new(retention: &str, setup: &str) -> Self {
        let mut postgres = Postgres::start().await.unwrap();
        postgres.world = Arc::new(World::simulated(Default::default()).await.unwrap());
        let application = postgres.connect().await.unwrap();
        application.batch_execute(setup).await.unwrap();
        let table = Table {
            name: "t".into(),
            columns: vec!["k".into()],
        };
        let config = postgres.config(&[&table]).unwrap();
        let config = edited(
            &config,
            "views = [",
            "views = [{ object = 't', name = 'h', key = 'k' }, ",
        );
        let settings =
            "tables.h.history = 'scd2'\non_violation = 'reject'\non_rejected_snapshot = 'accept'";
        let config = format!("component.file = 'postgres'\n{config}{settings}");
        postgres.world.config_file(&config).unwrap();
        let fixture = Self {
            postgres,
            application,
        };
        let create = format!("CREATE TABLE t (k int, v text) {retention}");
        fixture
            .source(&[&create, "INSERT INTO t VALUES (1, 'a')"])
            .await;
        fixture
    }

    async fn started(setup: &str) -> Self {
        let fixture = Self::new("WITH (RETAIN HISTORY FOR '1h')", setup).await;
        fixture.succeed(RUN).await;
        fixture
    }

    async fn source(&self, statements: &[&str]) {
        for sql in statements {
            self.postgres.world.sql(&[sql]).await.unwrap();
        }
    }

    async fn target(&self, sql: &str) {
        self.application.batch_execute(sql).await.unwrap();
    }

    async fn run(&self, line: &str) -> Ended {
        ended(&self.postgres.world, line).await
    }

    async fn succeed(&self, line: &str) -> String {
        let ended = self.run(line).await;
        assert_eq!(ended.code, Some(0), "{line}: {}", ended.output);
        ended.output
    }

    async fn text(&self, query: &str) -> String {
        self.application.query_one(query, &[]).await.unwrap().get(0)
    }

    async fn open_letters(&self) -> usize {
        let listed = self.run("dlq list --json").await.stdout;
        assert!(!listed.contains("\"is_superseded\":true"), "{listed}");
        listed.lines().count()
    }
}

/// A table of the application makes the host keep a ledger, which must not withhold a delete.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn only_the_history_gets_every_change() {
    let fixture = Fixture::started(
        "CREATE TABLE t (k int PRIMARY KEY, v text); CREATE TABLE seen (v text);
         CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS
             'BEGIN INSERT INTO seen VALUES (NEW.v); RETURN NEW; END';
         CREATE TRIGGER see AFTER INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION see()",
    )
    .await;
    let changes = [
        "UPDATE t SET v = 'b'",
        "INSERT INTO t VALUES (2, 'x')",
        "DELETE FROM t WHERE k = 2",
        "UPDATE t SET v = 'c'",
    ];
    fixture.source(&changes).await;
    fixture.succeed(RUN).await;
    assert_eq!(fixture.text(VERSIONS).await, "1a? 1b 1c+ 2x");
    assert_eq!(
        fixture.text("SELECT string_agg(v, '') FROM seen").await,
        "ac"
    );

    fixture
        .target("UPDATE h SET v = 'wrong' WHERE v = 'c'")
        .await;
    assert_eq!(fixture.run("verify").await.code, Some(1));
    fixture.succeed("verify --repair --yes").await;
    assert_eq!(fixture.text(VERSIONS).await, "1a? 1b 1wrong 1c?+ 2x");
    assert!(
        fixture
            .succeed("retire --yes")
            .await
            .contains("it is a history")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn each_rejected_version_stays_open_until_a_replay_stores_it() {
    let fixture = Fixture::started("").await;
    let strict =
        "ALTER TABLE h ADD CONSTRAINT no_b CHECK (v <> 'b'), ADD CONSTRAINT no_c CHECK (v <> 'c')";
    fixture.target(strict).await;
    fixture
        .source(&["UPDATE t SET v = 'b'", "UPDATE t SET v = 'c'"])
        .await;
    fixture.succeed(RUN).await;
    for _ in 0..2 {
        fixture.succeed("resnapshot --yes").await;
        fixture.succeed(RUN).await;
    }
    fixture.source(&["UPDATE t SET v = 'd'"]).await;
    fixture.succeed(RUN).await;
    fixture.succeed("verify").await;
    assert_eq!(fixture.text(VERSIONS).await, "1a? 1d+");
    assert_eq!(fixture.open_letters().await, 4);

    fixture.target("ALTER TABLE h DROP CONSTRAINT no_b").await;
    fixture.run("dlq replay --all --yes").await;
    assert_eq!(fixture.text(VERSIONS).await, "1a? 1b 1d+");
    assert_eq!(fixture.open_letters().await, 3);
    fixture.target("ALTER TABLE h DROP CONSTRAINT no_c").await;
    fixture.succeed("dlq replay --all --yes").await;
    assert_eq!(fixture.text(VERSIONS).await, "1a? 1b 1c 1d+");
    assert_eq!(fixture.open_letters().await, 0);
    let holes = "SELECT count(*)::text FROM (SELECT valid_to <> lead(valid_from) OVER (ORDER BY valid_from) \
         FROM h) AS versions (is_hole) WHERE is_hole";
    assert_eq!(fixture.text(holes).await, "0");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_rejected_version_stays_one_version_when_its_types_are_widened() {
    let fixture = Fixture::started("").await;
    let recreate = async |columns: &str| {
        let create =
            format!("CREATE TABLE t (k int, v text, {columns}) WITH (RETAIN HISTORY FOR '1h')");
        let insert = "INSERT INTO t VALUES (1, 'b', 100, '2024-01-02')";
        fixture.source(&["DROP TABLE t", &create, insert]).await;
        fixture.succeed("resnapshot --yes").await;
        fixture.succeed(RUN).await;
    };
    fixture
        .target("ALTER TABLE h ADD CONSTRAINT no_b CHECK (v <> 'b')")
        .await;
    recreate("n int, d date").await;
    recreate("n numeric, d timestamp").await;
    let refused = fixture.run("dlq replay --all --yes").await;
    refused.assert(
        1,
        &["2 dead letters kept: the history refused this version again"],
    );
    fixture.target("ALTER TABLE h DROP CONSTRAINT no_b").await;
    fixture.succeed("dlq replay --all --yes").await;
    assert_eq!(fixture.text(VERSIONS).await, "1a? 1b?+");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn check_warns_of_gaps_and_no_batch_can_be_skipped() {
    let fixture = Fixture::new("", "").await;
    let checked = fixture.succeed("check").await;
    assert_eq!(
        checked.matches("leaves a gap in the history").count(),
        1,
        "{checked}"
    );
    let skipping = fixture.run("run --once --set retry.on_failure=skip").await;
    assert_eq!(skipping.code, Some(2), "{}", skipping.output);
    assert!(skipping.output.contains("cannot skip a batch"));
    let skipping = fixture
        .run("run --once --set source.on_history_loss=skip-to-now")
        .await;
    assert_eq!(skipping.code, Some(2), "{}", skipping.output);
    assert!(skipping.output.contains("cannot skip a gap"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_new_column_is_no_gap() {
    let fixture = Fixture::started("").await;
    let changes = [
        "UPDATE t SET v = 'b'",
        "ALTER TABLE t ADD COLUMN w text",
        "UPDATE t SET v = 'c', w = 'w'",
        "UPDATE t SET v = 'd'",
    ];
    fixture.source(&changes).await;
    fixture.succeed(RUN).await;
    let versions = "SELECT string_agg(concat(v, w), ' ' ORDER BY valid_from) FROM h";
    assert_eq!(fixture.text(versions).await, "a b cw dw");
    fixture.succeed("verify").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_new_column_is_no_gap_even_if_its_snapshot_fails_or_is_requested() {
    let fixture = Fixture::started("").await;
    let changes = [
        "UPDATE t SET v = 'b'",
        "ALTER TABLE t ADD COLUMN w text",
        "UPDATE t SET v = 'c'",
    ];
    fixture.source(&changes).await;
    fixture
        .target(
            "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS
                 'BEGIN RAISE insufficient_privilege; END';
             CREATE TRIGGER fail AFTER INSERT ON h EXECUTE FUNCTION fail()",
        )
        .await;
    let failed = fixture.run(RUN).await;
    assert_eq!(failed.code, Some(1), "{}", failed.output);
    fixture.target("DROP TRIGGER fail ON h").await;
    fixture
        .source(&["ALTER TABLE t ADD COLUMN x text", "UPDATE t SET v = 'd'"])
        .await;
    fixture.succeed("resnapshot --yes").await;
    fixture.succeed(RUN).await;
    let versions = "SELECT string_agg(v, ' ' ORDER BY valid_from) FROM h";
    assert_eq!(fixture.text(versions).await, "a b c d");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_rejected_version_stays_if_the_view_has_lost_one_of_its_values() {
    let fixture = Fixture::started("").await;
    fixture
        .target("ALTER TABLE h ADD CONSTRAINT no_b CHECK (v <> 'b')")
        .await;
    fixture
        .source(&["UPDATE t SET v = 'b'", "UPDATE t SET v = 'c'"])
        .await;
    fixture.succeed(RUN).await;
    fixture
        .source(&[
            "DROP TABLE t",
            "CREATE TABLE t (k int)",
            "INSERT INTO t VALUES (1)",
        ])
        .await;
    fixture.succeed(RUN).await;
    fixture.target("ALTER TABLE h DROP CONSTRAINT no_b").await;
    let replay = fixture.run("dlq replay --all --yes").await;
    assert!(
        replay.output.contains("no longer match"),
        "{}",
        replay.output
    );
    assert_eq!(fixture.open_letters().await, 1);
    assert_eq!(fixture.text(VERSIONS).await, "1a? 1c+");
}
