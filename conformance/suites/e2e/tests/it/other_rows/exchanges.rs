//! Rows that exchange a unique value get one request, although the host has split them.

use e2e::indexes::Quirks;
use serde_json::json;

use super::Fixture;

/// Returns a loaded target with unique values, and the command that has loaded it.
async fn loaded(other_rows: &str) -> (Fixture, String) {
    let fixture = Fixture::new(Quirks {
        unique: Some("v"),
        ..Quirks::default()
    })
    .await;
    let run = format!("run --once --other-rows {other_rows} --set verify.on_start=false");
    fixture.run(&run).await.assert(0, &[]);
    (fixture, run)
}

async fn set_values(fixture: &Fixture, a: &str, b: &str) {
    for (key, value) in [("a", a), ("b", b)] {
        let update = format!("UPDATE t SET v = '{value}' WHERE k = '{key}'");
        fixture.sql(&update).await;
    }
}

/// The target's values, in the order of their keys.
fn values(fixture: &Fixture) -> Vec<String> {
    let mut documents = fixture.indexes.documents("main", "t");
    documents.sort_by_key(|row| row["k"].to_string());
    Vec::from_iter((documents.iter()).map(|row| row["v"].as_str().unwrap().to_owned()))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn an_exchange_is_delivered_once_another_rows_conflict_has_ended() {
    for other_rows in ["replace", "keep"] {
        let (fixture, run) = loaded(other_rows).await;
        fixture.add_foreign("main", "x");
        set_values(&fixture, "two", "one").await;
        fixture.sql("INSERT INTO t VALUES ('c', 'foreign')").await;
        fixture.run(&run).await.assert(1, &["409"]);
        fixture.indexes.edit("main", "t", |documents| {
            documents.retain(|_, row| row["k"] != "x");
        });
        fixture.run(&run).await.assert(0, &[]);
        assert_eq!(values(&fixture), ["two", "one", "foreign"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn an_exchange_in_doubt_after_a_crash_is_undone_by_a_resync() {
    for other_rows in ["replace", "keep"] {
        let (fixture, run) = loaded(other_rows).await;
        set_values(&fixture, "two", "one").await;
        fixture.hold_write_after(2);
        fixture.kill_at_held_write(&run).await;
        assert_eq!(values(&fixture), ["two", "one"]);
        set_values(&fixture, "one", "two").await;
        fixture.lose_history().await;
        fixture.run(&run).await.assert(0, &["resynced"]);
        assert_eq!(values(&fixture), ["one", "two"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn new_keys_of_a_shared_target_are_sent_together_too() {
    let (fixture, run) = loaded("keep").await;
    let insert = "INSERT INTO t VALUES ('c', 'three'), ('d', 'four')";
    fixture.sql(insert).await;
    fixture.fail_writes(2, 409, None);
    fixture.run(&run).await.assert(0, &[]);
    assert_eq!(fixture.keys("main"), "a b c d");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_joint_request_is_retried_after_an_outage_and_its_refusal_hides_no_conflict() {
    for (status, code, text, expected) in [
        (503, 0, "503", ["two", "one"]),
        (400, 1, "status 409", ["one", "two"]),
    ] {
        let (fixture, run) = loaded("replace").await;
        set_values(&fixture, "two", "one").await;
        fixture.fail_writes_after(2, 1, status, None);
        fixture.run(&run).await.assert(code, &[text]);
        assert_eq!(values(&fixture), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_repair_delivers_an_exchange() {
    let (fixture, run) = loaded("replace").await;
    fixture.tick().await;
    fixture.run(&run).await.assert(0, &[]);
    for (k, v) in [("a", "two"), ("b", "one")] {
        (fixture.indexes).insert("main", "t", "k", json!({ "k": k, "v": v }));
    }
    let repair = fixture.run("verify --repair --yes").await;
    repair.assert(0, &["2 rows were rewritten"]);
    assert_eq!(values(&fixture), ["one", "two"]);
}
