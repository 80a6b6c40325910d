//! A leased sink on a target that has the rows of other writers, lags and throttles.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod defaults;
mod deletes;
mod exchanges;
mod quotas;
mod repairs;

use std::sync::Arc;

use e2e::indexes::{Indexes, NOTE, Quirks};
use e2e::{API_KEY_VARIABLE, Ended, World, guest};
use emulator::{Fault, FaultRule, Match};
use serde_json::json;

use crate::verification::{ended, start};

const KEEP: &str = "run --once --other-rows keep";

/// The Meilisearch example, which has `clear` and `list`, with the keys `a` and `b` in the table `t`.
struct Fixture {
    world: World,
    indexes: Arc<Indexes>,
    server: emulator::Server,
}

impl Fixture {
    async fn new(quirks: Quirks) -> Self {
        let world = World::simulated(Default::default()).await.unwrap();
        let (indexes, server) = Indexes::start(quirks).await.unwrap();
        let fixture = Self {
            world,
            indexes,
            server,
        };
        for table in ["t", "u"] {
            let create = format!(
                "CREATE TABLE {table} (k text NOT NULL, v text) WITH (RETAIN HISTORY FOR '1h')"
            );
            fixture.sql(&create).await;
        }
        fixture
            .sql("INSERT INTO t VALUES ('a', 'one'), ('b', 'two')")
            .await;
        fixture.configure(&["t"]);
        fixture
    }

    fn configure(&self, tables: &[&str]) {
        let component = guest("meilisearch").unwrap();
        let url = self.server.url();
        let views = tables
            .iter()
            .map(|name| format!("{{ object = '{name}', key = ['k'] }}"));
        let config = format!(
            "sink_id = 's'\nmaterialize.url = '{}'\nsource.views = [{}]
checkpoint.store = 'file:checkpoint'\nledger.store = 'file:ledger'\ncommit.idle_interval = '200ms'
verify = {{ repair = true, settle_time = '0s' }}
grants.http = ['{url}']\nsink.url = '{url}/v1/main'
secrets.meilisearch_key = {{ env = '{API_KEY_VARIABLE}', hosts = ['{url}'] }}
component = {{ file = {component:?}, cache_dir = {:?} }}\n",
            self.world.url(),
            Vec::from_iter(views).join(", "),
            e2e::cache(&component).unwrap(),
        );
        self.world.config_file(&config).unwrap();
    }

    async fn sql(&self, sql: &str) {
        self.world.sql(&[sql]).await.unwrap();
    }

    async fn run(&self, line: &str) -> Ended {
        ended(&self.world, line).await
    }

    fn add_foreign(&self, account: &str, key: &str) {
        self.indexes.insert(
            account,
            "t",
            "k",
            json!({ "k": key, "v": "foreign", NOTE: "mine" }),
        );
    }

    /// The sorted keys in the index `t`.
    fn keys(&self, account: &str) -> String {
        let documents = self.indexes.documents(account, "t");
        let mut keys: Vec<_> = documents
            .iter()
            .filter_map(|document| document["k"].as_str())
            .collect();
        keys.sort_unstable();
        keys.join(" ")
    }

    /// Advances the time, because a repair skips the keys that changed at the last committed one.
    async fn tick(&self) {
        self.sql("INSERT INTO u VALUES ('tick', '')").await;
        self.sql("DELETE FROM u WHERE k = 'tick'").await;
    }

    async fn lose_history(&self) {
        self.tick().await;
        self.world
            .control()
            .unwrap()
            .compact("t", u64::MAX)
            .unwrap();
    }

    /// Responds to the next puts and deletes with 429.
    fn throttle_writes(&self, times: u64, retry_after_s: u64) {
        self.fail_writes(times, 429, Some(retry_after_s));
    }

    fn fail_writes(&self, times: u64, status: u16, retry_after_s: Option<u64>) {
        self.fail_writes_after(0, times, status, retry_after_s);
    }

    fn fail_writes_after(&self, skip: u64, times: u64, status: u16, retry_after_s: Option<u64>) {
        self.server.add_faults([FaultRule {
            matches: Match {
                method: Some("POST".into()),
                ..Match::default()
            },
            skip,
            times,
            ..FaultRule::next(Fault {
                status: Some(status),
                retry_after_s,
                ..Fault::default()
            })
        }]);
    }

    /// Responds to the next listings with 503.
    fn fail_reads(&self, times: u64) {
        self.server.add_faults([FaultRule {
            times,
            ..FaultRule::next(Fault {
                status: Some(503),
                ..Fault::default()
            })
        }]);
    }

    /// Applies the next put or delete, and withholds its response.
    fn hold_next_write(&self) {
        self.hold_write_after(0);
    }

    fn hold_write_after(&self, skip: u64) {
        self.server.add_faults([FaultRule {
            matches: Match {
                method: Some("POST".into()),
                ..Match::default()
            },
            skip,
            ..FaultRule::next(Fault {
                hold_answer: true,
                ..Fault::default()
            })
        }]);
    }

    /// Kills a run after the target has applied its first puts, and before their commit.
    async fn kill_in_snapshot(&self, line: &str) {
        self.hold_next_write();
        self.kill_at_held_write(line).await;
    }

    async fn kill_at_held_write(&self, line: &str) {
        let mut host = start(&self.world, line);
        host.until("a held request", async |_| self.server.held() > 0)
            .await;
        host.kill_9().unwrap();
        self.server.clear_faults();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_first_snapshot_refuses_listed_rows() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.add_foreign("main", "x");
    let check = fixture.run("check --other-rows refuse").await;
    assert!(check.code == Some(1) && check.output.contains("already has rows"));
    for _ in 0..2 {
        let refused = fixture.run("run --once --other-rows refuse").await;
        refused.assert(1, &["already has rows", "keep", "replace"]);
    }
    fixture.run("retire --yes").await.assert_clean();
    assert_eq!(fixture.keys("main"), "x");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_sinks_own_rows_are_not_refused_but_those_of_its_next_target_are() {
    let fixture = Fixture::new(Quirks::default()).await;
    let run = "run --once --other-rows refuse";
    fixture.kill_in_snapshot(run).await;
    fixture.run(run).await.assert_clean();

    fixture.add_foreign("next", "x");
    let moved = format!("--set sink.url={}/v1/next", fixture.server.url());
    fixture
        .run(&format!("resnapshot --yes {moved}"))
        .await
        .assert_clean();
    fixture
        .run(&format!("{run} {moved}"))
        .await
        .assert(1, &["error[other-rows]"]);
    fixture
        .run(&format!("retire --yes {moved}"))
        .await
        .assert(0, &["the rows stay"]);
    assert_eq!(fixture.keys("next"), "x");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_advice_for_a_changed_setting_works_if_the_target_is_the_same() {
    let fixture = Fixture::new(Quirks::default()).await;
    let run = "run --once --other-rows refuse";
    fixture.run(run).await.assert_clean();
    // The fake ignores the version in the path.
    let changed = format!("--set sink.url={}/v2/main", fixture.server.url());
    let refused = fixture.run(&format!("{run} {changed}")).await;
    refused.assert(1, &["settings-changed", "resnapshot", "replace"]);
    for line in ["resnapshot --yes", "run --once --other-rows replace", run] {
        let ended = fixture.run(&format!("{line} {changed}")).await;
        ended.assert_clean();
    }
    assert_eq!(fixture.keys("main"), "a b");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_snapshot_after_a_crash_reports_a_key_that_it_may_have_put() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.add_foreign("main", "x");
    fixture.kill_in_snapshot(KEEP).await;
    assert_eq!(fixture.keys("main"), "a x");
    fixture.sql("DELETE FROM t WHERE k = 'a'").await;
    fixture
        .run("run --once")
        .await
        .assert(1, &["other writers share"]);
    fixture
        .run(KEEP)
        .await
        .assert(4, &["possible-leftover", "matches its view"]);
    assert_eq!(fixture.keys("main"), "a b x");

    fixture
        .run("retire --yes")
        .await
        .assert(0, &["the rows stay"]);
    assert_eq!(fixture.keys("main"), "a b x");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn only_a_confirmed_replace_clears_a_target_that_was_shared() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.add_foreign("main", "x");
    fixture.run(KEEP).await.assert_clean();
    let checkpoint = fixture.world.file("checkpoint");
    let moved = fixture.world.file("moved");
    std::fs::rename(&checkpoint, &moved).unwrap();
    fixture
        .run("run --once")
        .await
        .assert(1, &["other writers share"]);
    std::fs::rename(&moved, &checkpoint).unwrap();
    fixture.run("checkpoint reset --yes").await.assert_clean();
    let replace = "run --once --other-rows replace";
    for line in [
        "run --once",
        "check",
        "verify --repair --yes",
        "resnapshot --yes",
        replace,
    ] {
        let output = fixture.run(line).await.output;
        assert!(output.contains("other writers share"), "{output}");
    }
    assert_eq!(fixture.keys("main"), "a b x");
    fixture
        .run("resnapshot --yes --other-rows replace")
        .await
        .assert_clean();
    fixture.run(replace).await.assert_clean();
    assert_eq!(fixture.keys("main"), "a b");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn keys_that_were_put_to_one_target_are_not_deleted_from_another() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.run(KEEP).await.assert_clean();
    fixture.sql("DELETE FROM t WHERE k = 'a'").await;
    fixture.add_foreign("next", "a");
    let moved = format!(
        "--other-rows keep --set sink.url={}/v1/next",
        fixture.server.url()
    );
    fixture
        .run(&format!("resnapshot --yes {moved}"))
        .await
        .assert_clean();
    fixture
        .run(&format!("run --once {moved}"))
        .await
        .assert(0, &["possible leftovers"]);
    assert_eq!(fixture.keys("next"), "a b");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_gap_without_the_ledger_needs_a_snapshot_that_reports_leftovers() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.run(KEEP).await.assert_clean();
    fixture.sql("DELETE FROM t WHERE k = 'a'").await;
    fixture.lose_history().await;
    std::fs::remove_file(fixture.world.file("ledger")).unwrap();
    fixture
        .run(KEEP)
        .await
        .assert(3, &["error[history-lost]", "resnapshot"]);
    fixture
        .run("resnapshot --yes --other-rows keep")
        .await
        .assert_clean();
    fixture.run(KEEP).await.assert(0, &["possible leftovers"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_row_that_moves_between_two_views_of_one_collection_stays() {
    let fixture = Fixture::new(Quirks {
        single_index: Some("t"),
        ..Quirks::default()
    })
    .await;
    fixture.configure(&["u", "t"]);
    fixture.run(KEEP).await.assert_clean();
    fixture.sql("DELETE FROM t WHERE k = 'a'").await;
    fixture.sql("INSERT INTO u VALUES ('a', 'moved')").await;
    fixture.run(KEEP).await.assert(0, &["matches its view"]);
    assert_eq!(fixture.keys("main"), "a b");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn init_refuses_other_rows_and_a_sink_that_is_not_leased_refuses_the_setting() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.add_foreign("main", "x");
    let folder = fixture.world.file("");
    let component = guest("meilisearch").unwrap();
    std::fs::copy(component, folder.join("sink.wasm")).unwrap();
    let flags = format!("--from t --key k --to {}/v1/main", fixture.server.url());
    let run = async |line: String| {
        let words: Vec<_> = line.split(' ').map(AsRef::as_ref).collect();
        let variables = [("MATERIALIZE_URL", fixture.world.url())];
        let host = e2e::Host::start_from(&folder, &words, &folder, &variables).unwrap();
        host.end(e2e::PATIENCE).await.unwrap()
    };
    let init =
        format!("init sink.wasm {flags} --force --secret meilisearch_key={API_KEY_VARIABLE}");
    assert!(run(init).await.output.contains("so nothing was written"));
    run("run --once".into())
        .await
        .assert(1, &["error[other-rows]"]);
    let webhook = run(format!("run webhook {flags} --other-rows keep")).await;
    webhook.assert(2, &["only to leased sinks"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_kit_tests_both_ways_of_taking_a_snapshot() {
    let fixture = Fixture::new(Quirks::default()).await;
    let test = fixture
        .run("test --calls 2 --only new-snapshot --only shared-snapshot")
        .await;
    test.assert(0, &["new-snapshot", "shared-snapshot"]);
    let refusing =
        "test --calls 1 --only inserts --only shared-snapshot --set target.other_rows=refuse";
    let test = fixture.run(refusing).await;
    test.assert(2, &["shared-snapshot is for configurations whose"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_later_snapshot_refuses_rows_that_a_comparison_or_a_changed_number_puts_in_doubt() {
    for (flags, code) in [
        ("", 1),
        (
            " --sink-id s --set sink.table=202 --set verify.on_start=false",
            0,
        ),
    ] {
        let fixture = Fixture::new(Quirks::default()).await;
        let run = "run --once --other-rows refuse";
        fixture.run(run).await.assert_clean();
        fixture.add_foreign("main", "x");
        fixture
            .run(&format!("{run}{flags}"))
            .await
            .assert(code, &[]);
        fixture
            .run(&format!("resnapshot --yes{flags}"))
            .await
            .assert_clean();
        fixture
            .run(&format!("{run}{flags}"))
            .await
            .assert(1, &["error[other-rows]"]);
        fixture
            .run(&format!("retire --yes{flags}"))
            .await
            .assert(0, &["the rows stay"]);
        assert_eq!(fixture.keys("main"), "a b x");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_record_is_not_deleted_for_a_row_that_the_target_has_never_accepted() {
    let fixture = Fixture::new(Quirks {
        max_document_bytes: Some(200),
        ..Quirks::default()
    })
    .await;
    let large = "x".repeat(200);
    fixture.add_foreign("main", "c");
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
        fixture.run(KEEP).await.assert(code, &[]);
    }
    assert_eq!(fixture.keys("main"), "c");
    fixture.tick().await;
    fixture.run(KEEP).await.assert_clean();
    fixture
        .run("dlq replay --all --yes --other-rows keep")
        .await
        .assert_clean();
    assert_eq!(fixture.keys("main"), "c");
}
