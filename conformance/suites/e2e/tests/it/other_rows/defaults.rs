//! A leased sink whose `target.other_rows` is unset.

use e2e::indexes::Quirks;
use e2e::{Ended, World, edited, guest};
use emulator::{Fault, FaultRule, Match};

use super::Fixture;
use crate::verification::{ended, start};

const RUN: &str = "run --once";

/// Leaves the extra rows out of the exit code, which then shows only what the snapshot knows.
const UNVERIFIED: &str = "run --once --set verify.on_start=false --set verify.repair=false";

impl Fixture {
    /// Returns a sink that has loaded `a` and `b`, after which another writer has added `x`.
    async fn beside_another_writer(settings: &str) -> Self {
        let fixture = Self::new(Quirks::default()).await;
        let file = fixture.world.file("mz-wasm-sink.toml");
        let config = std::fs::read_to_string(&file).unwrap();
        std::fs::write(file, format!("version = 2\n{settings}\n{config}")).unwrap();
        fixture.run(RUN).await.assert_clean();
        fixture.add_foreign("main", "x");
        fixture
    }

    /// Replaces the table `t` by one with these columns and rows.
    async fn replace_table(&self, columns: &str, rows: &str) {
        self.sql("DROP TABLE t").await;
        self.sql(&format!(
            "CREATE TABLE t ({columns}) WITH (RETAIN HISTORY FOR '1h')"
        ))
        .await;
        self.sql(&format!("INSERT INTO t VALUES {rows}")).await;
    }

    /// Gives the view another column, replaces its row `a` by `c`, and so causes a snapshot.
    async fn add_column(&self) {
        let columns = "k text NOT NULL, v text, n int";
        self.replace_table(columns, "('b', 'two', 2), ('c', 'three', 3)")
            .await;
    }

    fn remove_ledger(&self) {
        std::fs::remove_file(self.world.file("ledger")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_first_start_refuses_listed_rows_and_both_ways_on_work() {
    for (choice, expected) in [("keep", "a b x y"), ("replace", "a b")] {
        let fixture = Fixture::new(Quirks::default()).await;
        fixture.add_foreign("main", "x");
        fixture.add_foreign("main", "y");
        // A target that is down is not taken for an empty one.
        fixture.fail_reads(2);
        let refused = fixture.run(RUN).await;
        refused.assert(1, &["error[other-rows]", "keep", "replace"]);
        let check = fixture.run("check").await;
        assert!(check.code == Some(1) && check.output.contains("already has rows"));
        fixture.run("retire --yes").await.assert_clean();
        assert_eq!(fixture.keys("main"), "x y");

        let run = format!("{RUN} --other-rows {choice}");
        fixture.run(&run).await.assert_clean();
        assert_eq!(fixture.keys("main"), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn an_automatic_snapshot_deletes_only_the_sinks_keys() {
    let fixture = Fixture::beside_another_writer("").await;
    fixture.add_column().await;
    fixture.run(UNVERIFIED).await.assert_clean();
    assert_eq!(fixture.keys("main"), "b c x");
    let documents = fixture.indexes.documents("main", "t");
    assert!(documents.iter().any(|document| document["n"] == 2));

    fixture.sql("DELETE FROM t WHERE k = 'b'").await;
    fixture.run("checkpoint reset --yes").await.assert_clean();
    fixture.run(UNVERIFIED).await.assert_clean();
    assert_eq!(fixture.keys("main"), "c x");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_sink_that_takes_a_snapshot_after_each_gap_keeps_a_ledger_too() {
    let fixture = Fixture::beside_another_writer("source.on_history_loss = 'resnapshot'").await;
    fixture.sql("DELETE FROM t WHERE k = 'a'").await;
    fixture.lose_history().await;
    fixture.run(UNVERIFIED).await.assert_clean();
    assert_eq!(fixture.keys("main"), "b x");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_killed_snapshot_deletes_the_keys_that_were_delivered_or_in_doubt() {
    let fixture = Fixture::beside_another_writer("").await;
    fixture.add_column().await;
    // The delete of `a` is confirmed, and a put arrives without its response.
    fixture.hold_write_after(1);
    fixture.kill_at_held_write(UNVERIFIED).await;
    fixture.sql("DELETE FROM t").await;
    fixture.sql("INSERT INTO t VALUES ('d', 'four', 4)").await;
    fixture.run(UNVERIFIED).await.assert_clean();
    assert_eq!(fixture.keys("main"), "d x");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn resnapshot_and_retire_say_that_they_delete_other_rows_and_consent_is_used_once() {
    let fixture = Fixture::beside_another_writer("").await;
    let declined = fixture.run("resnapshot").await;
    assert_ne!(declined.code, Some(0));
    let asked = fixture.run("resnapshot --yes").await;
    asked.assert(0, &["including the rows of other writers"]);
    // The consent survives a crash before the commit.
    fixture.kill_in_snapshot(UNVERIFIED).await;
    fixture.run(UNVERIFIED).await.assert_clean();
    assert_eq!(fixture.keys("main"), "a b");

    fixture.add_foreign("main", "y");
    fixture.add_column().await;
    fixture.run(UNVERIFIED).await.assert_clean();
    assert_eq!(fixture.keys("main"), "b c y");

    let retired = fixture.run("retire --yes").await;
    retired.assert(0, &["including any records that other writers have added"]);
    assert_eq!(fixture.keys("main"), "");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_snapshot_without_the_ledger_deletes_nothing_and_each_way_on_works() {
    for (remedy, run, expected) in [
        ("resnapshot --yes", RUN.to_owned(), "b c"),
        ("verify --repair --yes", RUN.to_owned(), "b c"),
        ("status", format!("{RUN} --other-rows keep"), "a b c x"),
    ] {
        let fixture = Fixture::beside_another_writer("").await;
        fixture.remove_ledger();
        fixture.add_column().await;
        for line in [UNVERIFIED, RUN] {
            let reported = fixture.run(line).await;
            reported.assert(1, &["target-differs", "resnapshot", "keep"]);
        }
        assert_eq!(fixture.keys("main"), "a b c x");

        fixture.tick().await;
        fixture.run(remedy).await.assert_clean();
        fixture.run(&run).await.assert_clean();
        assert_eq!(fixture.keys("main"), expected, "{remedy}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_comparison_that_matches_ends_the_doubt_after_a_lost_ledger() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.run(RUN).await.assert_clean();
    fixture.remove_ledger();
    fixture.sql("INSERT INTO t VALUES ('c', 'three')").await;
    fixture.lose_history().await;
    fixture.run(RUN).await.assert(0, &["matches its view"]);
    fixture.run(UNVERIFIED).await.assert_clean();
    assert_eq!(fixture.keys("main"), "a b c");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn an_interrupted_first_snapshot_reports_leftovers_only_if_its_ledger_is_lost() {
    for (loses_ledger, code, expected) in [(false, 0, "b"), (true, 1, "a b")] {
        let fixture = Fixture::new(Quirks::default()).await;
        fixture.kill_in_snapshot(RUN).await;
        fixture.sql("DELETE FROM t WHERE k = 'a'").await;
        if loses_ledger {
            fixture.remove_ledger();
        }
        fixture.run(UNVERIFIED).await.assert(code, &[]);
        assert_eq!(fixture.keys("main"), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_view_that_returns_finds_its_own_rows() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.configure(&["t", "u"]);
    fixture.run(RUN).await.assert_clean();
    fixture.configure(&["u"]);
    fixture.tick().await;
    fixture.run(RUN).await.assert_clean();
    fixture.sql("DELETE FROM t WHERE k = 'a'").await;
    fixture.configure(&["t", "u"]);
    fixture.run(RUN).await.assert_clean();
    assert_eq!(fixture.keys("main"), "b");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn an_edited_number_does_not_make_a_later_snapshot_refuse_the_sinks_rows() {
    let fixture = Fixture::beside_another_writer("").await;
    let run = format!("{UNVERIFIED} --set sink.batch_size=10");
    fixture.sql("UPDATE t SET v = 'new' WHERE k = 'b'").await;
    fixture.run(&run).await.assert_clean();
    fixture.add_column().await;
    fixture.run(&run).await.assert_clean();
    assert_eq!(fixture.keys("main"), "b c x");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn an_automatic_snapshot_does_not_accept_other_settings() {
    let fixture = Fixture::beside_another_writer("").await;
    fixture.add_column().await;
    let moved = format!("{RUN} --set sink.url={}/v1/next", fixture.server.url());
    let refused = fixture.run(&moved).await;
    assert!(refused.says("settings-changed"), "{}", refused.output);
    assert_eq!(fixture.keys("next"), "");
}

/// The minimal example, which has neither `list` nor `clear`, with the keys 1 and 2.
struct Unlisted {
    world: World,
    store: kv_sim::Server,
}

impl Unlisted {
    async fn new() -> Self {
        let world = World::simulated(Default::default()).await.unwrap();
        let store = kv_sim::Server::start(Default::default()).await.unwrap();
        let create = "CREATE TABLE t (k int NOT NULL) WITH (RETAIN HISTORY FOR '1h')";
        world.sql(&[create]).await.unwrap();
        world.sql(&["INSERT INTO t VALUES (1), (2)"]).await.unwrap();
        let component = guest("minimal-rust").unwrap();
        let config = format!(
            "version = 2\nsink_id = 's'\nmaterialize.url = 'MATERIALIZE'
source = {{ object = 't', key = ['k'] }}\ncheckpoint.store = 'file:checkpoint'
ledger.store = 'file:ledger'\ngrants.http = ['{url}']\nsink.url = '{url}/stores/s'
component = {{ file = {component:?}, cache_dir = {cache:?} }}\n",
            url = store.url(),
            cache = e2e::cache(&component).unwrap(),
        );
        let config = edited(&config, "MATERIALIZE", world.url());
        world.config_file(&config).unwrap();
        Self { world, store }
    }

    async fn run(&self, line: &str) -> Ended {
        ended(&self.world, line).await
    }

    async fn delete_in_a_gap(&self, key: u32) {
        let delete = format!("DELETE FROM t WHERE k = {key}");
        self.world.sql(&[&delete]).await.unwrap();
        let control = self.world.control().unwrap();
        self.world
            .sql(&["INSERT INTO t VALUES (99)"])
            .await
            .unwrap();
        self.world
            .sql(&["DELETE FROM t WHERE k = 99"])
            .await
            .unwrap();
        control.compact("t", u64::MAX).unwrap();
    }

    fn rows(&self) -> usize {
        self.store.contents("s").unwrap().values.len()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_sink_without_clear_takes_later_snapshots_with_its_ledger() {
    let sink = Unlisted::new().await;
    let run = format!("{RUN} --set source.on_history_loss=resnapshot");
    sink.run(&run).await.assert_clean();
    sink.delete_in_a_gap(1).await;
    sink.run(&run).await.assert_clean();
    assert_eq!(sink.rows(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_sink_without_list_stays_degraded_after_a_lost_ledger_also_across_restarts() {
    let sink = Unlisted::new().await;
    sink.run(RUN).await.assert_clean();
    std::fs::remove_file(sink.world.file("ledger")).unwrap();
    sink.delete_in_a_gap(1).await;
    for _ in 0..2 {
        let mut host = start(&sink.world, "run");
        host.until_logged("claimed the sink").await;
        host.until("the state target-differs", async |_| {
            let status = sink.run("status --check --strict").await;
            status.code == Some(1) && status.output.contains("target-differs")
        })
        .await;
        host.terminate().unwrap();
        host.end(e2e::PATIENCE).await.unwrap().assert_clean();
    }
    sink.run(RUN).await.assert(1, &["error[different]"]);
    assert_eq!(sink.rows(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_put_that_the_target_has_refused_gives_no_right_to_delete() {
    let fixture = Fixture::new(Quirks {
        max_document_bytes: Some(200),
        ..Quirks::default()
    })
    .await;
    fixture.run(RUN).await.assert_clean();
    fixture.add_foreign("main", "c");
    let large = "x".repeat(200);
    for (change, code) in [
        (
            format!("INSERT INTO t VALUES ('c', '{large}'), ('d', '{large}')"),
            4,
        ),
        (format!("UPDATE t SET v = '{large}' WHERE k = 'a'"), 4),
        ("UPDATE t SET v = 'small' WHERE k = 'd'".into(), 4),
        ("DELETE FROM t".into(), 0),
    ] {
        fixture.sql(&change).await;
        fixture.run(UNVERIFIED).await.assert(code, &[]);
    }
    assert_eq!(fixture.keys("main"), "c");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_resync_closes_the_dead_letter_of_a_refused_row_that_has_left_the_view() {
    let fixture = Fixture::new(Quirks {
        max_document_bytes: Some(200),
        ..Quirks::default()
    })
    .await;
    fixture.run(RUN).await.assert_clean();
    fixture.add_foreign("main", "c");
    let large = "x".repeat(200);
    let insert = format!("INSERT INTO t VALUES ('c', '{large}')");
    fixture.sql(&insert).await;
    fixture
        .run(UNVERIFIED)
        .await
        .assert(4, &["1 row is a dead letter"]);
    let listed = fixture.run("dlq list").await;
    assert!(!listed.says("superseded"), "{}", listed.output);

    fixture.sql("DELETE FROM t WHERE k = 'c'").await;
    fixture.lose_history().await;
    fixture.run(UNVERIFIED).await.assert_clean();
    fixture.run("dlq list").await.assert(0, &["superseded"]);
    assert_eq!(fixture.keys("main"), "a b c");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_put_that_fails_after_an_accepted_request_gets_its_delete() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.run(RUN).await.assert_clean();
    fixture.sql("INSERT INTO t VALUES ('c', 'three')").await;
    // The put stores its document, and may then not read the status of its task.
    fixture.server.add_faults([FaultRule {
        matches: Match {
            method: Some("GET".into()),
            ..Match::default()
        },
        ..FaultRule::next(Fault {
            status: Some(403),
            ..Fault::default()
        })
    }]);
    fixture.run(UNVERIFIED).await.assert(1, &["403"]);
    assert_eq!(fixture.keys("main"), "a b c");

    fixture.sql("DELETE FROM t WHERE k = 'c'").await;
    fixture.run(UNVERIFIED).await.assert_clean();
    assert_eq!(fixture.keys("main"), "a b");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn after_a_lost_ledger_a_refused_row_gets_the_delete_of_its_earlier_record() {
    let fixture = Fixture::new(Quirks {
        max_document_bytes: Some(200),
        ..Quirks::default()
    })
    .await;
    fixture.run(RUN).await.assert_clean();
    fixture.remove_ledger();
    let large = "x".repeat(200);
    let update = format!("UPDATE t SET v = '{large}' WHERE k = 'a'");
    fixture.sql(&update).await;
    fixture.lose_history().await;
    fixture
        .run(RUN)
        .await
        .assert(4, &["1 row is a dead letter"]);
    assert_eq!(fixture.keys("main"), "a b");

    fixture.sql("DELETE FROM t WHERE k = 'a'").await;
    fixture.run(UNVERIFIED).await.assert_clean();
    assert_eq!(fixture.keys("main"), "b");
}
