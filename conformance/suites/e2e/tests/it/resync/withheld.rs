//! An event sink keeps each row that it withholds for a duplicated key, until that row is delivered or
//! discarded.

use std::collections::BTreeSet;

use e2e::PATIENCE;
use serde_json::Value;

use super::dead_letters::terminate;
use super::duplicates::PAIRED;
use super::{ORDERS, Site};

const FORMATS: [&str; 2] = ["", PAIRED];

impl Site {
    async fn json_of(&self, line: &str) -> Vec<Value> {
        let ended = self.start(line).end(PATIENCE).await.unwrap();
        assert_eq!(ended.code, Some(0), "{line}: {}", ended.output);
        let values = serde_json::Deserializer::from_str(&ended.stdout).into_iter();
        values.map(Result::unwrap).collect()
    }

    /// Returns the sorted values of the dead letters that have a row. `flags` select their store.
    pub(super) async fn kept_values(&self, flags: &str) -> Vec<String> {
        let mut values = Vec::new();
        for letter in self.json_of(&format!("dlq list --json{flags}")).await {
            if letter["op"] == "put" {
                let id = letter["id"].as_str().unwrap();
                let shown = self.json_of(&format!("dlq show {id}{flags}")).await;
                values.push(shown[0]["text"]["v"].as_str().unwrap().to_owned());
            }
        }
        values.sort();
        values
    }

    /// Returns the values that the receiver has got since the last call, in order.
    fn sent_values(&self) -> Vec<String> {
        let value = |body: &[u8]| {
            let event: Value = serde_json::from_slice(body).unwrap();
            let value = if event["op"] == "put" {
                event["row"]["v"].as_str()
            } else {
                None
            };
            value.unwrap_or("deleted").to_owned()
        };
        let received = self.receiver.take_received();
        received
            .iter()
            .map(|request| value(&request.body))
            .collect()
    }

    /// Configures a webhook, and lets it deliver the first snapshot.
    async fn with_webhook(settings: &[&str]) -> Self {
        let site = Self::new().await;
        site.configure_webhook(settings);
        site.command("run --once", 0).await;
        site.sent_values();
        site
    }

    /// Runs the sink once, after the history of its view was lost.
    async fn resync_once(&self, code: i32) {
        self.world.lose_history(ORDERS).await.unwrap();
        let output = self.command("run --once", code).await;
        assert!(output.contains("resynced"), "{output}");
    }
}

async fn rows_come_and_go(settings: &[&str]) {
    let site = Site::with_webhook(settings).await;
    let mut host = site.start("run");
    site.committed(&mut host).await;
    for value in ["a", "secret b", "secret c"] {
        site.insert_rows(&format!("(7, '{value}')")).await;
    }
    site.delete_rows("k = 7").await;
    site.committed(&mut host).await;
    assert!(!host.output().contains("secret"), "{}", host.output());
    host.kill_9().unwrap();
    assert_eq!(site.sent_values(), ["a", "deleted"]);
    assert_eq!(site.kept_values("").await, ["secret b", "secret c"]);

    site.resync_once(4).await;
    site.command("resnapshot --yes", 0).await;
    site.command("run --once", 4).await;
    site.sent_values();
    let listed = site.json_of("dlq list --json").await;
    let superseded = listed.iter().map(|letter| &letter["is_superseded"]);
    assert_eq!(Vec::from_iter(superseded), [false, false]);

    site.receiver.refuse(|request| {
        let body = String::from_utf8_lossy(&request.body);
        body.contains("secret c").then_some(413)
    });
    site.command("dlq replay --all --yes", 1).await;
    assert_eq!(site.sent_values(), ["secret b", "deleted"]);
    assert_eq!(site.kept_values("").await, ["secret c"]);
    site.command("dlq discard --all --yes", 0).await;
    assert!(site.json_of("dlq list --json").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn rows_that_leave_the_view_unsent_stay_until_they_are_replayed_or_discarded() {
    for format in FORMATS {
        rows_come_and_go(&[format]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_table_keeps_and_clears_withheld_rows_too() {
    for is_reload in [false, true] {
        let database = postgres_server::database().await.unwrap();
        let url = format!("postgres.state.url = '{}'", database.url());
        let settings = ["dead_letter.store = 'postgres:state'", &url];
        if is_reload {
            reload(&settings, 3000).await;
        } else {
            rows_come_and_go(&settings).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn rows_that_arrive_together_are_kept_and_replayed_with_distinct_keys() {
    let site = Site::with_webhook(&[]).await;
    let mut host = site.start("run");
    site.committed(&mut host).await;
    site.insert_rows("(1, 'x'), (1, 'y'), (1, 'z')").await;
    site.committed(&mut host).await;
    assert_eq!(site.kept_values("").await, ["x", "y", "z"]);

    // The row that remains is refused at first, and keeps its dead letter until it arrives.
    site.receiver.refuse(|_| Some(503));
    let arrived = site.receiver.arrived();
    site.delete_rows("k = 1 AND v <> 'y'").await;
    host.until("a request", async |_| site.receiver.arrived() > arrived)
        .await;
    host.kill_9().unwrap();
    assert_eq!(site.kept_values("").await, ["x", "y", "z"]);
    site.receiver.refuse(|_| None);
    site.resync_once(4).await;
    assert_eq!(site.sent_values(), ["y"]);
    assert_eq!(site.kept_values("").await, ["x", "z"]);

    let keys = BTreeSet::from_iter(site.replayed().await.into_iter().map(|(key, _)| key));
    assert_eq!(keys.len(), 3);
    assert_eq!(site.sent_values().last().unwrap(), "y");
    assert!(site.kept_values("").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn snapshots_and_resyncs_keep_only_the_rows_that_were_never_sent() {
    for format in FORMATS {
        for is_streamed in [false, true] {
            let site = Site::new().await;
            if is_streamed {
                let row = |key| format!("({key}, '{}')", "v".repeat(500));
                site.insert_rows(&Vec::from_iter((100..120).map(row)).join(", "))
                    .await;
                site.control.set_max_result_size(Some(8 << 10));
            }
            site.configure_webhook(&[format]);
            site.insert_rows("(1, 'x')").await;
            site.command("run --once", 4).await;
            // A sink with previous rows gets the first row of a duplicated key.
            let of_snapshot = if format == PAIRED {
                &["x"][..]
            } else {
                &["a", "x"]
            };
            assert_eq!(site.kept_values("").await, of_snapshot);

            site.insert_rows("(2, 'y'), (3, 'z')").await;
            for _ in 0..2 {
                site.resync_once(4).await;
                let expected = [of_snapshot, &["y", "z"]].concat();
                assert_eq!(site.kept_values("").await, expected);
            }
            site.delete_rows("v = 'x' OR v = 'b' OR k = 3").await;
            site.resync_once(4).await;
            assert_eq!(site.kept_values("").await, ["x", "z"]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_reload_between_runs_leaves_no_dead_letter() {
    for format in FORMATS {
        let site = Site::new().await;
        site.sql(&[
            "CREATE TABLE data.loads (k int NOT NULL, v text NOT NULL, load int)",
            "INSERT INTO data.loads VALUES (1, 'same', 1), (2, 'old', 1), (3, 'gone', 1)",
        ])
        .await;
        site.recreate("AS SELECT k, v FROM data.loads").await;
        site.configure_webhook(&[format]);
        site.command("run --once", 0).await;
        site.sql(&["INSERT INTO data.loads VALUES (1, 'same', 2), (2, 'reloaded', 2)"])
            .await;
        for _ in 0..2 {
            site.resync_once(4).await;
            assert_eq!(site.kept_values("").await, ["reloaded"]);
        }
        site.sql(&["DELETE FROM data.loads WHERE load = 1"]).await;
        site.resync_once(0).await;
        assert!(site.json_of("dlq list --json").await.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_replayed_row_that_then_leaves_its_duplicated_key_does_not_stay_at_the_receiver() {
    for (format, code) in [("", 0), (PAIRED, 1)] {
        let site = Site::with_stock_flags(false).await;
        site.recreate("WITH (RETAIN HISTORY FOR '1h') AS SELECT k, v FROM data.blue")
            .await;
        site.configure_webhook(&[format]);
        site.command("run --once", 0).await;
        site.sent_values();
        site.insert_rows("(1, 'm')").await;
        site.command("run --once", 4).await;
        site.command("dlq replay --all --yes", code).await;
        site.delete_rows("v = 'm'").await;
        site.command("run --once", 0).await;
        assert_eq!(site.sent_values(), ["m", "a"], "{format}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_resnapshot_or_a_discard_in_a_reload_keeps_no_row_that_was_sent() {
    for format in FORMATS {
        let site = Site::with_webhook(&[format]).await;
        let mut host = site.start("run");
        site.committed(&mut host).await;
        site.insert_rows("(2, 'B')").await;
        site.committed(&mut host).await;
        site.command("resnapshot --yes", 0).await;
        host.until_logged("replaces the rows").await;
        site.committed(&mut host).await;
        terminate(host).await;
        site.command("dlq discard --all --yes", 0).await;
        site.resync_once(4).await;
        site.delete_rows("v = 'b'").await;
        site.resync_once(0).await;
        assert!(site.json_of("dlq list --json").await.is_empty());
    }
}

/// Reloads two keys with rows that sort before the delivered ones. The first is displaced in a running
/// worker, and the second in a resync.
async fn displace_rows(settings: &str) {
    let site = Site::with_webhook(&[PAIRED, settings]).await;
    let mut host = site.start("run");
    site.committed(&mut host).await;
    site.insert_rows("(2, 'B')").await;
    site.committed(&mut host).await;
    host.kill_9().unwrap();
    site.insert_rows("(3, 'C')").await;
    for _ in 0..3 {
        site.resync_once(4).await;
        assert!(site.kept_values("").await.is_empty());
    }
    assert_eq!(site.sent_values(), ["B", "C"]);

    // A row that was never sent is kept, although it takes the place of one that was.
    site.delete_rows("v = 'b'").await;
    site.insert_rows("(2, 'z')").await;
    site.resync_once(4).await;
    assert_eq!(site.kept_values("").await, ["z"]);
    site.delete_rows("v = 'B' OR v = 'c'").await;
    site.resync_once(0).await;
    assert!(site.json_of("dlq list --json").await.is_empty());

    // The displacement has ended with the duplicate, so it does not excuse the row's return.
    site.insert_rows("(3, 'c')").await;
    site.resync_once(4).await;
    assert_eq!(site.kept_values("").await, ["c"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_resync_keeps_no_row_that_was_sent_before_another_displaced_it() {
    displace_rows("").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_dead_letter_table_records_displaced_rows_too() {
    let database = postgres_server::database().await.unwrap();
    let url = database.url();
    let settings = format!("dead_letter.store = 'postgres:state'\npostgres.state.url = '{url}'");
    displace_rows(&settings).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_crash_after_the_commit_leaves_no_dead_letter_of_a_delivered_row() {
    let site = Site::with_stock_flags(false).await;
    site.recreate("WITH (RETAIN HISTORY FOR '1h') AS SELECT k, v FROM data.blue")
        .await;
    site.configure_webhook(&[]);
    site.command("run --once", 0).await;
    site.insert_rows("(1, 'x'), (2, 'y')").await;
    site.command("run --once", 4).await;
    let file = site.file("jsonl");
    let before_delivery = std::fs::read(&file).unwrap();
    site.delete_rows("v = 'a'").await;
    site.command("run --once", 4).await;
    assert_eq!(site.kept_values("").await, ["y"]);

    std::fs::write(&file, before_delivery).unwrap();
    site.run_once().await;
    assert_eq!(site.kept_values("").await, ["y"]);
}

/// Inserts a second row for each of `keys` keys, and deletes the first ones in ten transactions.
async fn reload(settings: &[&str], keys: usize) {
    let site = Site::new().await;
    site.configure_webhook(&[&["sink.request_per = 'batch'"], settings].concat());
    let insert = async |value: &str| {
        let row = |key| format!("({key}, '{value}')");
        for first in (100..100 + keys).step_by(keys / 10) {
            let rows = Vec::from_iter((first..first + keys / 10).map(row));
            site.insert_rows(&rows.join(", ")).await;
        }
    };
    insert("old").await;
    let mut host = site.start("run");
    site.committed(&mut host).await;
    insert("reloaded").await;
    site.committed(&mut host).await;
    let listed = site.json_of("dlq list --json").await;
    let rows = listed.iter().filter(|letter| letter["op"] == "put");
    assert_eq!(rows.count(), keys);
    for tenth in 1..=10 {
        let end = 100 + tenth * keys / 10;
        site.delete_rows(&format!("v = 'old' AND k < {end}")).await;
    }
    site.committed(&mut host).await;
    // Dead letters are cleared after their batch has committed, and before the next one.
    site.committed(&mut host).await;
    terminate(host).await;
    let received = site.receiver.take_received();
    let count = |body: &[u8]| {
        let rows = str::from_utf8(body).unwrap().split(r#""row":{"#).skip(1);
        let rows = rows.filter_map(|rest| rest.split('}').next());
        rows.filter(|row| row.contains("reloaded")).count()
    };
    let sent: usize = received.iter().map(|request| count(&request.body)).sum();
    assert_eq!(sent, keys);
    assert!(site.json_of("dlq list --json").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_reload_of_100_000_keys_leaves_no_dead_letter() {
    reload(&[], 100_000).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_reload_with_previous_rows_leaves_no_dead_letter() {
    reload(&[PAIRED], 3000).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_rejected_event_of_a_resync_outlasts_the_next_one_of_its_key() {
    let site = Site::with_webhook(&[]).await;
    site.refuse_bad(413);
    for value in ["bad", "bad again"] {
        site.sql(&[&format!("UPDATE data.blue SET v = '{value}' WHERE k = 1")])
            .await;
        site.resync_once(4).await;
    }
    site.command("resnapshot --yes", 0).await;
    site.command("run --once", 4).await;
    assert_eq!(site.kept_values("").await, ["bad", "bad again"]);
}
