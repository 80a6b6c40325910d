//! In a shared target, a delete goes out only for a key that the sink may have put.

use e2e::indexes::Quirks;
use serde_json::json;

use super::{Fixture, KEEP};

const REPLAY: &str = "dlq replay --all --yes --other-rows keep";

/// A fixture whose target rejects the row `c` of its view.
async fn with_rejected_row() -> Fixture {
    let fixture = Fixture::new(Quirks {
        max_document_bytes: Some(200),
        ..Quirks::default()
    })
    .await;
    let insert = format!("INSERT INTO t VALUES ('c', '{}')", "x".repeat(200));
    fixture.sql(&insert).await;
    fixture.run(KEEP).await.assert(0, &["dead letters"]);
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
    fixture.run(KEEP).await.assert(0, &["possible-leftover"]);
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
    fixture.run(KEEP).await.assert_clean();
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
    fixture.run(KEEP).await.assert(0, &["dead letters"]);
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
    fixture.run(KEEP).await.assert(0, &["dead letters"]);
    assert_eq!(superseded().await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_missing_or_outdated_ledger_proves_nothing() {
    for has_backup in [false, true] {
        let fixture = Fixture::new(Quirks::default()).await;
        let (ledger, backup) = (fixture.world.file("ledger"), fixture.world.file("backup"));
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
async fn a_ledger_that_is_rebuilt_without_dead_letters_warns_and_its_advice_protects_a_record() {
    let fixture = with_rejected_row().await;
    let remove_ledger = || std::fs::remove_file(fixture.world.file("ledger")).unwrap();
    fixture.add_foreign("main", "c");
    let discard = "dlq discard --all --yes --other-rows keep";
    fixture.run(discard).await.assert(0, &[]);
    remove_ledger();
    fixture.run(KEEP).await.assert(0, &["remove its ledger"]);

    remove_ledger();
    let resnapshot = "resnapshot --yes --other-rows keep";
    fixture.run(resnapshot).await.assert(0, &[]);
    fixture.run(KEEP).await.assert(0, &[]);
    fixture.sql("DELETE FROM t WHERE k <> 'b'").await;
    fixture.run(KEEP).await.assert(0, &[]);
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
async fn a_delete_with_a_conflict_lets_other_puts_pass_but_not_its_new_spelling() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.run(KEEP).await.assert_clean();
    fixture.sql("UPDATE t SET k = 'c' WHERE k = 'a'").await;
    fixture.fail_writes(1, 409, None);
    fixture.run(KEEP).await.assert(0, &["met a conflict"]);
    assert_eq!(fixture.keys("main"), "b c");

    for (old, new) in [("b", "B"), ("B", "B-"), ("B-", "Ḃ")] {
        let rename = format!("UPDATE t SET k = '{new}' WHERE k = '{old}'");
        fixture.sql(&rename).await;
        let before = fixture.keys("main");
        fixture.fail_writes(1, 409, None);
        fixture.run(KEEP).await.assert(1, &["409"]);
        assert_eq!(fixture.keys("main"), before);
        fixture.run(KEEP).await.assert(0, &[]);
        let mut expected = [new, "c"];
        expected.sort_unstable();
        assert_eq!(fixture.keys("main"), expected.join(" "));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_delete_with_a_conflict_never_follows_the_put_of_its_key_in_another_view() {
    let fixture = Fixture::new(Quirks {
        single_index: Some("t"),
        ..Quirks::default()
    })
    .await;
    fixture.configure(&["t", "u"]);
    fixture.sql("INSERT INTO t VALUES ('c', 'three')").await;
    let run = format!("{KEEP} --set verify.on_start=false");
    fixture.run(&run).await.assert(0, &[]);
    fixture.sql("DELETE FROM t WHERE k = 'a'").await;
    fixture.sql("INSERT INTO u VALUES ('a', 'moved')").await;
    fixture.fail_writes(1, 409, None);
    fixture.run(&run).await.assert(1, &["409"]);
    fixture.run(&run).await.assert(0, &[]);
    assert_eq!(fixture.keys("main"), "a b c");

    // Another delete may end the conflict, as that of a child does for its parent.
    fixture.sql("DELETE FROM t").await;
    fixture.sql("INSERT INTO u VALUES ('b', 'moved')").await;
    fixture.fail_writes(1, 409, None);
    fixture.run(&run).await.assert(0, &["met a conflict"]);
    assert_eq!(fixture.keys("main"), "a b");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_moved_row_survives_a_crash_between_two_conflicts() {
    // The crash hits the other delete, the retried one, or the first put.
    for writes_before_crash in 0..3 {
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
async fn without_keep_a_late_delete_of_a_moved_row_warns_once_and_its_advice_restores_the_row() {
    const WARNING: &str = "another view's put of the same key";
    let fixture = Fixture::new(Quirks {
        single_index: Some("t"),
        ..Quirks::default()
    })
    .await;
    fixture.configure(&["t", "u"]);
    fixture.sql("INSERT INTO t VALUES ('c', 'three')").await;
    let run = "run --once --set verify.on_start=false";
    fixture.run(run).await.assert(0, &[]);
    fixture.sql("DELETE FROM t WHERE k = 'c'").await;
    fixture.sql("INSERT INTO u VALUES ('d', 'new')").await;
    fixture.fail_writes(1, 409, None);
    let unrelated = fixture.run(run).await;
    unrelated.assert(0, &["met a conflict", "after the others sink_id=s"]);
    assert!(!unrelated.says(WARNING), "{}", unrelated.output);

    fixture.sql("DELETE FROM t").await;
    fixture
        .sql("INSERT INTO u VALUES ('a', 'moved'), ('b', 'moved')")
        .await;
    fixture.fail_writes(2, 409, None);
    let moved = fixture.run(run).await;
    moved.assert(0, &["and run `resnapshot` sink_id=s"]);
    assert_eq!(moved.output.matches(WARNING).count(), 1, "{}", moved.output);

    let resnapshot = fixture.run("resnapshot --yes --other-rows keep").await;
    resnapshot.assert(0, &[]);
    let shared = format!("{run} --other-rows keep");
    fixture.run(&shared).await.assert(0, &[]);
    assert_eq!(fixture.keys("main"), "a b d");
}

const LATE_DELETE: &str = "a refused delete is sent again out of order";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_late_delete_warns_once_and_its_advice_restores_a_merged_record() {
    for (mode, advice, is_restarted) in [
        ("keep", "verify --repair", false),
        ("keep", "resnapshot", true),
        ("replace", "verify --repair", true),
        ("replace", "resnapshot", false),
    ] {
        let fixture = Fixture::new(Quirks {
            merges_by: Some("v"),
            ..Quirks::default()
        })
        .await;
        let run = format!("run --once --other-rows {mode} --set verify.on_start=false");
        fixture.run(&run).await.assert(0, &[]);
        fixture.sql("DELETE FROM t WHERE k = 'a'").await;
        fixture.fail_writes(1, 409, None);
        if is_restarted {
            // The ledger remembers the conflict, so the next run sends the put first.
            fixture.run(&run).await.assert(1, &["409"]);
        }
        fixture.sql("INSERT INTO t VALUES ('c', 'one')").await;
        let late = fixture.run(&run).await.assert_clean();
        assert_eq!(late.matches(LATE_DELETE).count(), 1, "{mode}: {late}");
        assert!(late.contains("`resnapshot` sink_id=s\n"), "{late}");
        assert_eq!(fixture.keys("main"), "b", "{mode}: {late}");

        fixture.tick().await;
        fixture.run(&run).await.assert(0, &[]);
        let advice = format!("{advice} --yes --other-rows {mode}");
        fixture.run(&advice).await.assert(0, &[]);
        fixture.run(&run).await.assert(0, &[]);
        assert_eq!(fixture.keys("main"), "b c", "{advice}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_retried_put_or_a_batch_of_deletes_gets_no_warning_of_a_late_delete() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.run(KEEP).await.assert_clean();
    for (change, keys) in [("UPDATE t SET v = 'new'", "a b"), ("DELETE FROM t", "")] {
        fixture.sql(change).await;
        fixture.fail_writes(1, 409, None);
        let retried = fixture.run(KEEP).await;
        retried.assert(0, &[]);
        assert!(!retried.says(LATE_DELETE), "{}", retried.output);
        assert_eq!(fixture.keys("main"), keys);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_late_delete_warns_in_a_resync_that_omits_the_put_before_a_crash() {
    let fixture = Fixture::new(Quirks {
        merges_by: Some("v"),
        ..Quirks::default()
    })
    .await;
    fixture.configure(&["t", "u"]);
    fixture.sql("INSERT INTO u VALUES ('d', 'other')").await;
    let run = "run --once --set verify.on_start=false";
    fixture.run(run).await.assert(0, &[]);
    fixture.sql("UPDATE t SET k = 'c' WHERE k = 'a'").await;
    fixture.sql("DELETE FROM u").await;
    fixture.fail_writes(1, 409, None);
    // The crash hits the other view's delete, after the put has been confirmed.
    fixture.hold_write_after(1);
    fixture.kill_at_held_write(run).await;
    assert_eq!(fixture.keys("main"), "b c");

    fixture.lose_history().await;
    fixture.run(run).await.assert(0, &[LATE_DELETE]);
    assert_eq!(fixture.keys("main"), "b");
}
