//! In a shared target, a delete goes out only for a key that the sink may have put.

use e2e::indexes::Quirks;
use serde_json::json;

use super::{Fixture, KEEP};

const REPLAY: &str = "dlq replay --all --yes --other-rows keep";

const SENT_AGAIN: &str = "the puts since its refusal are sent again";

/// Returns a loaded target that merges records by their values, and the command that has loaded it.
async fn merging(other_rows: &str) -> (Fixture, String) {
    let fixture = Fixture::new(Quirks {
        merges_by: Some("v"),
        ..Quirks::default()
    })
    .await;
    let run = format!("run --once --other-rows {other_rows} --set verify.on_start=false");
    fixture.run(&run).await.assert(0, &[]);
    (fixture, run)
}

/// A fixture whose target rejects the row `c` of its view.
async fn with_rejected_row() -> Fixture {
    let fixture = Fixture::new(Quirks {
        max_document_bytes: Some(200),
        ..Quirks::default()
    })
    .await;
    let insert = format!("INSERT INTO t VALUES ('c', '{}')", "x".repeat(200));
    fixture.sql(&insert).await;
    fixture
        .run(KEEP)
        .await
        .assert(4, &["1 row is a dead letter"]);
    fixture
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_row_that_comes_and_goes_between_two_runs_deletes_nothing() {
    let fixture = Fixture::new(Quirks::default()).await;
    let first = fixture.run(KEEP).await;
    first.assert(0, &["later deletes depend on", "ledger, file:"]);
    fixture.add_foreign("main", "x");
    fixture.sql("INSERT INTO t VALUES ('x', 'brief')").await;
    fixture.sql("DELETE FROM t WHERE k <> 'b'").await;
    fixture.run(KEEP).await.assert_clean();
    assert_eq!(fixture.keys("main"), "b x");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_put_that_has_stopped_the_sink_proves_nothing() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.run(KEEP).await.assert_clean();
    fixture.add_foreign("main", "x");
    fixture.sql("INSERT INTO t VALUES ('x', 'taken')").await;
    fixture.fail_writes(1, 422, None);
    fixture.run(KEEP).await.assert(1, &["422"]);
    fixture.sql("DELETE FROM t WHERE k = 'x'").await;
    fixture.run(KEEP).await.assert_clean();
    assert_eq!(fixture.keys("main"), "a b x");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_replay_leaves_the_record_that_has_taken_a_rejected_rows_key() {
    let fixture = with_rejected_row().await;
    fixture.sql("DELETE FROM t WHERE k = 'c'").await;
    fixture.run(KEEP).await.assert_clean();
    fixture.add_foreign("main", "c");
    fixture.tick().await;
    fixture.run(KEEP).await.assert_clean();
    fixture.run(REPLAY).await.assert(0, &["1 dead letter"]);
    assert_eq!(fixture.keys("main"), "a b c");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_replay_keeps_a_possible_leftover_whose_row_left_at_the_end_of_the_last_commit() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.run(KEEP).await.assert_clean();
    fixture.sql("INSERT INTO t VALUES ('c', 'three')").await;
    fixture.kill_in_snapshot(KEEP).await;
    // With a stopped clock, the next commit ends at the timestamp of the delete.
    let control = fixture.world.control().unwrap();
    control.set_clock(control.frontier("t").unwrap());
    fixture.sql("DELETE FROM t WHERE k = 'c'").await;
    fixture.run(KEEP).await.assert(4, &["possible-leftover"]);
    let replay = fixture.run(REPLAY).await;
    replay.assert(1, &["its record may be another writer's"]);
    assert_eq!(fixture.keys("main"), "a b c");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_rejected_row_that_is_accepted_later_is_deleted_with_its_row() {
    let fixture = with_rejected_row().await;
    fixture.indexes.state().quirks.max_document_bytes = None;
    fixture.tick().await;
    fixture.run(KEEP).await.assert(4, &[]);
    fixture.run(REPLAY).await.assert_clean();
    assert_eq!(fixture.keys("main"), "a b c");
    fixture.sql("DELETE FROM t WHERE k = 'c'").await;
    fixture.run(KEEP).await.assert_clean();
    assert_eq!(fixture.keys("main"), "a b");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_dead_letter_is_superseded_once_a_comparison_finds_its_row() {
    let fixture = with_rejected_row().await;
    for is_delivered in [false, true] {
        if is_delivered {
            let row = json!({ "k": "c", "v": "x".repeat(200) });
            fixture.indexes.insert("main", "t", "k", row);
        }
        fixture.run("verify --other-rows keep").await.assert(0, &[]);
        let listed = fixture.run("dlq list").await.output;
        assert_eq!(listed.contains("superseded"), is_delivered, "{listed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn an_earlier_comparison_supersedes_no_dead_letter_after_the_import_of_an_older_checkpoint() {
    let fixture = with_rejected_row().await;
    let old = fixture.world.file("old");
    std::fs::write(&old, fixture.run("checkpoint export").await.stdout).unwrap();
    let update = format!("UPDATE t SET v = '{}' WHERE k = 'c'", "y".repeat(200));
    fixture.sql(&update).await;
    fixture.run(KEEP).await.assert(4, &["dead letter"]);
    let row = json!({ "k": "c", "v": "y".repeat(200) });
    fixture.indexes.insert("main", "t", "k", row);
    fixture.run("verify --other-rows keep").await.assert(0, &[]);
    let superseded = async || {
        let listed = fixture.run("dlq list --json").await.stdout;
        listed.matches(r#""is_superseded":true"#).count()
    };
    assert_eq!(superseded().await, 2);

    let import = format!(
        "checkpoint import --from {} --yes --other-rows keep",
        old.display()
    );
    fixture.run(&import).await.assert(0, &[]);
    let stale = json!({ "k": "c", "v": "stale" });
    fixture.indexes.insert("main", "t", "k", stale);
    fixture.run(KEEP).await.assert(4, &["dead letter"]);
    assert_eq!(superseded().await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_missing_or_outdated_ledger_proves_nothing() {
    for has_backup in [false, true] {
        let fixture = Fixture::new(Quirks::default()).await;
        let ledger = fixture.world.file("ledger");
        let backup = fixture.world.file("backup");
        fixture.run(KEEP).await.assert_clean();
        std::fs::copy(&ledger, &backup).unwrap();
        fixture.sql("DELETE FROM t WHERE k = 'a'").await;
        fixture.run(KEEP).await.assert_clean();
        fixture.add_foreign("main", "a");
        fixture.sql("DELETE FROM t").await;
        std::fs::remove_file(&ledger).unwrap();
        if has_backup {
            std::fs::rename(&backup, &ledger).unwrap();
            let resnapshot = fixture.run("resnapshot --yes --other-rows keep").await;
            resnapshot.assert_clean();
        }
        fixture.run(KEEP).await.assert(0, &["possible leftovers"]);
        assert_eq!(fixture.keys("main"), "a b");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_ledger_that_is_lost_with_its_dead_letters_claims_no_refused_key() {
    let fixture = with_rejected_row().await;
    fixture.add_foreign("main", "c");
    let discard = "dlq discard --all --yes --other-rows keep";
    fixture.run(discard).await.assert(0, &[]);
    std::fs::remove_file(fixture.world.file("ledger")).unwrap();
    fixture.kill_in_snapshot(KEEP).await;
    fixture.run(KEEP).await.assert(4, &["dead letter"]);
    fixture.sql("DELETE FROM t WHERE k <> 'b'").await;
    fixture.run(KEEP).await.assert_clean();
    assert_eq!(fixture.keys("main"), "b c");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_second_record_with_a_key_of_the_view_fails_verify() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.run(KEEP).await.assert_clean();
    for value in ["one", "stale"] {
        fixture.indexes.edit("main", "t", |documents| {
            documents.insert("second".into(), json!({ "k": "a", "v": value }));
        });
        let verify = fixture.run("verify --other-rows keep").await;
        verify.assert(1, &["only in the target"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_ledger_is_rebuilt_without_a_request_if_no_put_was_refused() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.run(KEEP).await.assert_clean();
    std::fs::remove_file(fixture.world.file("ledger")).unwrap();
    fixture.fail_writes(1, 422, None);
    fixture
        .run(KEEP)
        .await
        .assert(0, &["the ledger is rebuilt"]);
    fixture.server.clear_faults();
    fixture.sql("DELETE FROM t WHERE k = 'a'").await;
    fixture.run(KEEP).await.assert_clean();
    assert_eq!(fixture.keys("main"), "b");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_row_that_moves_between_two_views_of_one_collection_survives_a_late_delete() {
    for mode in ["keep", "replace"] {
        let fixture = Fixture::new(Quirks {
            single_index: Some("t"),
            ..Quirks::default()
        })
        .await;
        fixture.configure(&["t", "u"]);
        let run = format!("run --once --other-rows {mode} --set verify.on_start=false");
        fixture.run(&run).await.assert(0, &[]);
        fixture.sql("DELETE FROM t WHERE k = 'a'").await;
        fixture.sql("INSERT INTO u VALUES ('a', 'moved')").await;
        fixture.fail_writes(1, 409, None);
        fixture.run(&run).await.assert(0, &[SENT_AGAIN]);
        assert_eq!(fixture.keys("main"), "a b", "{mode}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_moved_row_survives_a_crash_between_two_conflicts() {
    // The crash hits the other delete, a put, or the retried delete.
    for writes_before_crash in 0..4 {
        let fixture = Fixture::new(Quirks {
            single_index: Some("t"),
            ..Quirks::default()
        })
        .await;
        fixture.configure(&["t", "u"]);
        let run = format!("{KEEP} --set verify.on_start=false");
        fixture.run(&run).await.assert(0, &[]);
        fixture.sql("DELETE FROM t").await;
        fixture
            .sql("INSERT INTO u VALUES ('a', 'moved'), ('b', 'moved')")
            .await;
        fixture.fail_writes(1, 409, None);
        fixture.hold_write_after(writes_before_crash);
        fixture.kill_at_held_write(&run).await;

        fixture.fail_writes(1, 409, None);
        let resumed = fixture.run(&run).await;
        if resumed.code != Some(0) {
            resumed.assert(1, &["409"]);
            fixture.run(&run).await.assert(0, &[]);
        }
        let documents = fixture.indexes.documents("main", "t");
        assert_eq!(fixture.keys("main"), "a b", "{writes_before_crash}");
        assert!(documents.iter().all(|document| document["v"] == "moved"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_late_delete_leaves_the_record_that_a_put_has_taken_over() {
    for mode in ["keep", "replace"] {
        for is_restarted in [false, true] {
            let (fixture, run) = merging(mode).await;
            fixture.sql("DELETE FROM t WHERE k = 'a'").await;
            fixture.fail_writes(1, 409, None);
            if is_restarted {
                // The ledger remembers the conflict, so the next run sends the put first.
                fixture.run(&run).await.assert(1, &["409"]);
            }
            fixture.sql("INSERT INTO t VALUES ('c', 'one')").await;
            let late = fixture.run(&run).await.assert_clean();
            assert!(late.contains(SENT_AGAIN), "{mode}: {late}");
            assert_eq!(fixture.keys("main"), "b c", "{mode}: {late}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_merged_record_survives_a_crash_at_its_late_delete() {
    for loses_history in [false, true] {
        let (fixture, run) = merging("keep").await;
        fixture.sql("UPDATE t SET k = 'c' WHERE k = 'a'").await;
        fixture.fail_writes(1, 409, None);
        fixture.hold_write_after(1);
        fixture.kill_at_held_write(&run).await;
        assert_eq!(fixture.keys("main"), "b");
        if loses_history {
            fixture.lose_history().await;
        }
        fixture.run(&run).await.assert(0, &[]);
        assert_eq!(fixture.keys("main"), "b c");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_repair_leaves_the_extra_record_that_its_put_has_taken_over() {
    let (fixture, run) = merging("replace").await;
    fixture.tick().await;
    fixture.run(&run).await.assert(0, &[]);
    fixture.indexes.edit("main", "t", |documents| {
        documents.retain(|_, row| row["k"] != "a");
    });
    let extra = json!({ "k": "x", "v": "one" });
    fixture.indexes.insert("main", "t", "k", extra);
    let repair = fixture
        .run("verify --repair --yes --other-rows replace")
        .await;
    repair.assert(0, &[]);
    assert_eq!(fixture.keys("main"), "a b");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_resync_repeats_the_put_that_was_confirmed_before_a_crash() {
    let fixture = Fixture::new(Quirks {
        merges_by: Some("v"),
        ..Quirks::default()
    })
    .await;
    fixture.configure(&["t", "u"]);
    fixture.sql("INSERT INTO u VALUES ('d', 'other')").await;
    let run = "run --once --other-rows replace --set verify.on_start=false";
    fixture.run(run).await.assert(0, &[]);
    fixture.sql("UPDATE t SET k = 'c' WHERE k = 'a'").await;
    fixture.sql("DELETE FROM u").await;
    fixture.fail_writes(1, 409, None);
    // The crash hits the other view's delete, after the put has been confirmed.
    fixture.hold_write_after(1);
    fixture.kill_at_held_write(run).await;
    assert_eq!(fixture.keys("main"), "b c");

    fixture.lose_history().await;
    fixture.run(run).await.assert(0, &[SENT_AGAIN]);
    assert_eq!(fixture.keys("main"), "b c");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_row_that_moves_between_two_views_of_one_collection_stays() {
    for has_history in [true, false] {
        let fixture = Fixture::new(Quirks {
            single_index: Some("t"),
            ..Quirks::default()
        })
        .await;
        fixture.configure(&["t", "u"]);
        fixture.sql("INSERT INTO u VALUES ('c', 'three')").await;
        let run = "run --once --set verify.on_start=false";
        fixture.run(run).await.assert(0, &[]);

        let moves = [
            "DELETE FROM u WHERE k = 'c'",
            "INSERT INTO t VALUES ('c', 'three')",
            "DELETE FROM t WHERE k = 'a'",
            "INSERT INTO u VALUES ('a', 'one')",
        ];
        fixture.world.sql(&moves).await.unwrap();
        if !has_history {
            fixture.lose_history().await;
        }
        fixture.run(run).await.assert(0, &[]);
        assert_eq!(fixture.keys("main"), "a b c", "history: {has_history}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_view_that_returns_deletes_no_row_that_has_moved_to_another_view() {
    for other_rows in ["", " --other-rows keep"] {
        let fixture = Fixture::new(Quirks {
            single_index: Some("t"),
            ..Quirks::default()
        })
        .await;
        let run = format!("run --once --set verify.on_start=false{other_rows}");
        fixture.configure(&["t", "u"]);
        fixture.sql("INSERT INTO u VALUES ('c', 'three')").await;
        fixture.run(&run).await.assert(0, &[]);

        fixture.configure(&["u"]);
        let moves = ["DELETE FROM t", "INSERT INTO u VALUES ('a', 'one')"];
        fixture.world.sql(&moves).await.unwrap();
        fixture.run(&run).await.assert(0, &[]);
        fixture.configure(&["t", "u"]);
        fixture.run(&run).await.assert(0, &["added again"]);
        assert_eq!(fixture.keys("main"), "a c", "{other_rows}");
        assert!(!fixture.run(&run).await.says("added again"));
    }
}
