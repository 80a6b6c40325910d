//! A dead letter counts as superseded only if its row was delivered since, or has left the view.

use postgres_server::Database;
use serde_json::Value;

use super::dead_letters::terminate;
use super::future::{OTHER_DAILY, PLAIN};
use super::{FAST, Site};

/// A sink whose table has rejected the row 2 of a view with this definition.
async fn with_dead_letter(definition: &str) -> (Site, Database<'static>) {
    let site = Site::with_stock_flags(false).await;
    site.sql(&["UPDATE data.blue SET v = 'bad' WHERE k = 2"])
        .await;
    site.recreate(definition).await;
    let database = postgres_server::database().await.unwrap();
    let table = "CREATE TABLE orders (k int PRIMARY KEY, v text \
                 CONSTRAINT bad CHECK (v <> 'bad') CONSTRAINT worse CHECK (v <> 'worse'))";
    let postgres = database.connect().await.unwrap();
    postgres.batch_execute(table).await.unwrap();
    let config = format!(
        "version = 2\nsink_id = 's'\ncomponent.file = 'builtin:postgres'\n\
         sink.on_violation = 'reject'\n{FAST}\n\
         [postgres.main]\nurl = '{}'\n[source]\nobject = 'public.orders'\nkey = ['k']\n",
        database.url()
    );
    std::fs::write(site.directory.join("mz-wasm-sink.toml"), config).unwrap();
    site.command("run --once", 0).await;
    assert_eq!(site.superseded().await, [false]);
    (site, database)
}

impl Site {
    /// Whether each dead letter is superseded, the latest last.
    async fn superseded(&self) -> Vec<bool> {
        let listed = self.start("dlq list --json").end(e2e::PATIENCE).await;
        let listed = listed.unwrap().stdout;
        let letters = serde_json::Deserializer::from_str(&listed).into_iter::<Value>();
        let flags = letters.map(|letter| letter.unwrap()["is_superseded"].as_bool().unwrap());
        flags.collect()
    }

    async fn load_again(&self) {
        self.command("resnapshot --yes", 0).await;
        self.command("run --once", 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_snapshot_supersedes_the_dead_letter_of_a_row_that_has_left() {
    let (site, _database) = with_dead_letter(PLAIN).await;
    site.sql(&["DELETE FROM data.blue WHERE k = 2"]).await;
    site.load_again().await;
    assert_eq!(site.superseded().await, [true]);
}

/// The second snapshot of a scheduled view is dated before the committed frontier.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_snapshot_of_a_scheduled_view_does_not_supersede_its_own_dead_letter() {
    let (site, _database) = with_dead_letter(OTHER_DAILY).await;
    site.load_again().await;
    assert_eq!(site.superseded().await, [false]);
    let output = site.command("status --check --strict", 1).await;
    assert!(output.contains("still lacks"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_delivery_that_is_dated_in_the_future_does_not_supersede_a_later_rejection() {
    let (site, _database) = with_complete_table().await;
    assert_eq!(site.superseded().await, [true]);

    site.recreate(PLAIN).await;
    let mut host = site.start("run");
    site.settled(&mut host).await;
    site.sql(&["UPDATE data.blue SET v = 'worse' WHERE k = 2"])
        .await;
    site.committed(&mut host).await;
    terminate(host).await;
    assert_eq!(site.superseded().await, [true, false]);
}

/// Makes the table refuse a row that it has had.
const REFUSE_ROW_3: &str = "DELETE FROM orders WHERE k = 3; ALTER TABLE orders ADD CHECK (k <> 3)";

/// A sink of a scheduled view whose only dead letter a second snapshot has superseded.
async fn with_complete_table() -> (Site, Database<'static>) {
    let (site, database) = with_dead_letter(OTHER_DAILY).await;
    let postgres = database.connect().await.unwrap();
    let accept = "ALTER TABLE orders DROP CONSTRAINT bad";
    postgres.batch_execute(accept).await.unwrap();
    site.load_again().await;
    (site, database)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_comparison_of_a_scheduled_view_does_not_supersede_a_later_rejection() {
    let (site, database) = with_complete_table().await;
    let postgres = database.connect().await.unwrap();
    site.command("verify", 0).await;

    postgres.batch_execute(REFUSE_ROW_3).await.unwrap();
    site.load_again().await;
    assert_eq!(site.superseded().await, [true, false]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_comparison_between_two_attempts_does_not_supersede_a_later_rejection() {
    let (site, database) = with_complete_table().await;
    let postgres = database.connect().await.unwrap();
    let deny = "CREATE FUNCTION deny() RETURNS trigger LANGUAGE plpgsql \
                AS 'BEGIN RAISE insufficient_privilege; END'; \
                CREATE TRIGGER deny BEFORE INSERT OR UPDATE OR DELETE ON orders \
                EXECUTE FUNCTION deny()";
    postgres.batch_execute(deny).await.unwrap();
    site.command("resnapshot --yes", 0).await;
    site.command("run --once", 1).await;
    site.command("verify", 0).await;

    let allow = "DROP TRIGGER deny ON orders";
    postgres.batch_execute(allow).await.unwrap();
    postgres.batch_execute(REFUSE_ROW_3).await.unwrap();
    site.command("run --once", 0).await;
    assert_eq!(site.superseded().await, [true, false]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_kill_during_the_commit_of_a_snapshot_does_not_supersede_its_dead_letter() {
    let (site, database) = with_complete_table().await;
    let postgres = database.connect().await.unwrap();
    site.command("verify", 0).await;
    postgres.batch_execute(REFUSE_ROW_3).await.unwrap();
    // The snapshot restores row 2, and its COMMIT then waits for this connection's lock.
    let hold = "DELETE FROM orders WHERE k = 2; SELECT pg_advisory_lock(1); \
                CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql \
                AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END'; \
                CREATE CONSTRAINT TRIGGER hold AFTER INSERT ON orders INITIALLY DEFERRED \
                FOR EACH ROW EXECUTE FUNCTION hold()";
    postgres.batch_execute(hold).await.unwrap();
    site.command("resnapshot --yes", 0).await;

    let mut host = site.start("run");
    let held = "SELECT FROM pg_stat_activity WHERE pg_backend_pid() = ANY (pg_blocking_pids(pid))";
    let is_held = async |_: &_| !postgres.query(held, &[]).await.unwrap().is_empty();
    host.until("the commit", is_held).await;
    host.kill_9().unwrap();
    let release = "SELECT pg_advisory_unlock(1); SELECT pg_advisory_lock(1), pg_advisory_unlock(1)";
    postgres.batch_execute(release).await.unwrap();

    site.command("run --once", 0).await;
    assert_eq!(site.superseded().await, [true, false]);
}
