//! Comparisons and repairs of a leased sink say what they have checked, and delete only what is its own.

use std::time::Duration;

use e2e::indexes::{NOTE, Quirks, id_of};
use serde_json::json;

use super::{Fixture, KEEP};
use crate::verification::start;

const REPLACE: &str = "run --once --other-rows replace";

impl Fixture {
    fn remove(&self, key: &str) {
        self.indexes.edit("main", "t", |documents| {
            drop(documents.remove(&id_of(&key.into())))
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn only_replace_lets_a_repair_delete_unknown_rows() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.run("run --once").await.assert_clean();
    fixture.tick().await;
    fixture.add_foreign("main", "x");
    fixture.remove("a");
    fixture
        .run("run --once")
        .await
        .assert(1, &["may belong to another writer"]);
    assert_eq!(fixture.keys("main"), "a b x");
    fixture.remove("b");
    fixture.run(REPLACE).await.assert(0, &["repaired 2 rows"]);
    assert_eq!(fixture.keys("main"), "a b");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_refused_delete_of_a_repair_is_not_repeated_by_a_resync() {
    let fixture = Fixture::new(Quirks {
        protects_notes: true,
        ..Quirks::default()
    })
    .await;
    fixture.run(REPLACE).await.assert_clean();
    fixture.add_foreign("main", "x");
    fixture.run(REPLACE).await.assert(1, &["409"]);
    fixture.lose_history().await;
    let later = fixture
        .run(&format!("{REPLACE} --set verify.on_start=false"))
        .await;
    // The run commits its resync, and then fails because the extra row is on record.
    later.assert(1, &["resynced", "error[different]", "1 extra"]);
    assert_eq!(fixture.keys("main"), "a b x");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn no_repair_deletes_the_rows_of_another_view() {
    let fixture = Fixture::new(Quirks {
        single_index: Some("t"),
        ..Quirks::default()
    })
    .await;
    fixture.configure(&["t", "u"]);
    fixture.sql("INSERT INTO u VALUES ('c', 'three')").await;
    fixture
        .run(REPLACE)
        .await
        .assert(1, &["share one collection"]);
    let manual = fixture.run("verify --repair --yes").await;
    manual.assert(1, &["share one collection"]);
    assert_eq!(fixture.keys("main"), "a b c");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_repair_whose_missing_row_has_just_changed_says_that_it_must_wait() {
    let fixture = Fixture::new(Quirks::default()).await;
    let run = format!("{REPLACE} --set verify.on_start=false");
    fixture.run(&run).await.assert_clean();
    // With a stopped clock, the next commit ends at the timestamp of the insert.
    let control = fixture.world.control().unwrap();
    control.set_clock(control.frontier("t").unwrap());
    fixture.sql("INSERT INTO t VALUES ('c', 'three')").await;
    fixture.run(&run).await.assert_clean();
    fixture.remove("c");
    fixture.add_foreign("main", "x");
    let repair = fixture.run("verify --repair --yes").await;
    repair.assert(1, &["must wait for the sink's next commit"]);
    assert_eq!(fixture.keys("main"), "a b x");

    fixture.sql("UPDATE t SET v = 'new' WHERE k = 'a'").await;
    fixture.run(&run).await.assert_clean();
    fixture.run("verify --repair --yes").await.assert(0, &[]);
    assert_eq!(fixture.keys("main"), "a b c");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_record_whose_key_the_target_has_normalised_keeps_its_other_fields() {
    let fixture = Fixture::new(Quirks {
        normalizes: Some("k"),
        ..Quirks::default()
    })
    .await;
    fixture
        .sql("INSERT INTO t VALUES ('Ann@x.com', 'three')")
        .await;
    fixture
        .run(&format!("{REPLACE} --set verify.on_start=false"))
        .await
        .assert_clean();
    fixture.add_foreign("main", "ann@x.com");
    fixture.tick().await;
    fixture
        .run(REPLACE)
        .await
        .assert(1, &["repairing it", "normalises keys"]);
    let again = fixture.run(REPLACE).await;
    assert!(!again.output.contains("repairing it"), "{}", again.output);
    fixture
        .run("verify --repair --yes")
        .await
        .assert(1, &["normalises keys"]);
    let documents = fixture.indexes.documents("main", "t");
    assert!(documents.iter().any(|document| document[NOTE] == "mine"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_repair_is_not_reported_as_done_if_other_rows_differ_after_it() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.run(KEEP).await.assert_clean();
    fixture.tick().await;
    fixture.remove("a");
    fixture.hold_next_write();
    let mut host = start(&fixture.world, KEEP);
    host.until("a held request", async |_| fixture.server.held() > 0)
        .await;
    fixture.remove("b");
    fixture.server.clear_faults();
    host.end(e2e::PATIENCE)
        .await
        .unwrap()
        .assert(1, &["only since a repair"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_column_is_compared_if_any_row_of_the_sink_has_it() {
    let fixture = Fixture::new(Quirks::default()).await;
    let rows = Vec::from_iter((0..150).map(|key| format!("('{key}', 'value')")));
    fixture
        .sql(&format!("INSERT INTO t VALUES {}", rows.join(", ")))
        .await;
    fixture.run(KEEP).await.assert_clean();
    fixture.indexes.edit("main", "t", |documents| {
        for document in documents.values_mut() {
            document.as_object_mut().unwrap().remove("v");
        }
        // These are listed first.
        documents.extend((0..100).map(|id| (format!("-{id}"), json!({ "v": "foreign" }))));
    });
    fixture
        .run(KEEP)
        .await
        .assert(0, &["beside 100 other rows (not compared: \"v\")"]);

    fixture.indexes.edit("main", "t", |documents| {
        documents.retain(|id, _| !id.starts_with('-'));
        documents.values_mut().next_back().unwrap()["v"] = "wrong".into();
    });
    fixture
        .run("verify --other-rows keep")
        .await
        .assert(1, &["152 have different values"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_listing_that_lags_is_no_difference() {
    let fixture = Fixture::new(Quirks {
        lag: Duration::MAX,
        ..Quirks::default()
    })
    .await;
    let mut host = start(
        &fixture.world,
        &format!("{KEEP} --set verify.settle_time=20s"),
    );
    host.until_logged("to list its latest changes").await;
    fixture.indexes.state().quirks.lag = Duration::ZERO;
    host.end(e2e::PATIENCE)
        .await
        .unwrap()
        .assert(0, &["matches its view"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_comparison_during_which_writes_are_throttled_is_reported_and_postponed() {
    let fixture = Fixture::new(Quirks {
        lag: Duration::MAX,
        ..Quirks::default()
    })
    .await;
    let run = "run --other-rows keep --set verify.interval=24h --set verify.settle_time=30s";
    let mut host = start(&fixture.world, run);
    host.until_logged("to list its latest changes").await;
    // The host would wait out a shorter delay without failing the write.
    fixture.throttle_writes(u64::MAX, 600);
    fixture.sql("INSERT INTO t VALUES ('c', 'three')").await;
    host.until_logged("reads more slowly").await;
    host.until("the report of throttling", async |_| {
        fixture.run("sinks").await.output.contains("(throttled)")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_rate_limit_does_not_make_pages_smaller() {
    let fixture = Fixture::new(Quirks {
        throttles_reads: Some(2),
        ..Quirks::default()
    })
    .await;
    (0..3000).for_each(|key| fixture.add_foreign("main", &key.to_string()));
    fixture.server.start_recording();
    fixture
        .run(KEEP)
        .await
        .assert(0, &["slows down", "beside 3000 other rows"]);
    // The recording has only the successful requests: one before the first 429, and those after it.
    let recording = fixture.server.take_recording();
    let limits: Vec<_> = recording
        .iter()
        .filter_map(|request| request.uri.split_once("limit=")?.1.split('&').next())
        .map(|limit| limit.parse::<u32>().unwrap())
        .collect();
    assert!(limits.len() > 1 && limits.is_sorted(), "{limits:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn extra_rows_that_the_verify_command_has_found_are_not_cleared() {
    let fixture = Fixture::new(Quirks::default()).await;
    let run = async |command: &str| {
        fixture
            .run(&format!(
                "{command} --other-rows refuse --set verify.on_start=false"
            ))
            .await
    };
    run("run --once").await.assert_clean();
    fixture.add_foreign("main", "x");
    run("verify").await.assert(1, &["only in the target"]);
    run("resnapshot --yes").await.assert_clean();
    run("run --once")
        .await
        .assert(1, &["a snapshot would delete"]);
    run("retire --yes").await.assert(0, &["the rows stay"]);
    assert_eq!(fixture.keys("main"), "a b x");
}
