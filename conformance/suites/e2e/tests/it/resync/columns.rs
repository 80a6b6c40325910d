//! An event sink continues with added columns, and its ledger still says what was delivered.

use std::collections::BTreeMap;

use e2e::Host;
use serde_json::Value;

use super::dead_letters::terminate;
use super::{FAST, Site};

const PAIRED: &str = "sink.event_format = 'before-after'";
const IGNORE: &str = "source.on_new_columns = 'ignore'";
const ADD: &str = "ALTER TABLE data.blue ADD COLUMN c text";

impl Site {
    /// A webhook for the table `data.blue`, which has delivered its snapshot.
    async fn with_table(settings: &[&str]) -> Self {
        let site = Self::with_stock_flags(false).await;
        site.control.set_retention("data.blue", 3_600_000).unwrap();
        site.configure_table(settings);
        assert_eq!(site.events_of_a_run().await.len(), 5);
        site
    }

    fn configure_table(&self, settings: &[&str]) {
        let url = self.receiver.url();
        let settings = settings.join("\n");
        let text = format!(
            "version = 2\nsink_id = 's'\ncomponent.file = 'builtin:webhook'\n\
             checkpoint.store = 'file:s.checkpoint'\nsource.object = 'data.blue'\nsource.key = ['k']\n\
             grants.http = ['{url}']\nsink.url = '{url}/hook'\n{settings}\n{FAST}"
        );
        std::fs::write(self.directory.join("mz-wasm-sink.toml"), text).unwrap();
    }

    /// Runs the sink until it has caught up. Returns `OP KEY V C` for each event, sorted.
    async fn events_of_a_run(&self) -> Vec<String> {
        let output = self.command("run --once", 0).await;
        assert!(
            !output.contains("damaged") && !output.contains("corrupt"),
            "{output}"
        );
        self.take_lines()
    }

    fn take_lines(&self) -> Vec<String> {
        let line = |body: &[u8]| {
            let event: Value = serde_json::from_slice(body).unwrap();
            let op = event["op"].as_str().unwrap();
            let row = &event["row"];
            let text = |name: &str| match row[name].as_str() {
                Some(text) if op == "put" => text,
                _ => "-",
            };
            format!("{op} {} {} {}", row["k"], text("v"), text("c"))
        };
        let received = self.receiver.take_received();
        let mut lines: Vec<_> = received.iter().map(|request| line(&request.body)).collect();
        lines.sort();
        lines
    }

    /// Runs statements, and deletes the history that shows them.
    async fn in_a_gap(&self, statements: &[&str]) {
        self.sql(statements).await;
        self.control.set_retention("data.blue", 1).unwrap();
        self.world.lose_history("data.blue").await.unwrap();
        self.control.set_retention("data.blue", 3_600_000).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_resync_after_an_added_column_sends_only_the_difference() {
    for format in ["", PAIRED] {
        let site = Site::with_table(&[format]).await;
        let mut host = site.start("run");
        host.until_logged("claimed the sink").await;
        site.sql(&[ADD]).await;
        host.until_logged_times("claimed the sink", 2).await;
        site.sql(&["UPDATE data.blue SET c = 'x' WHERE k = 1"])
            .await;
        host.until("an event", async |_| !site.receiver.received().is_empty())
            .await;
        terminate(host).await;
        assert_eq!(site.take_lines(), ["put 1 a x"]);

        site.in_a_gap(&[
            "UPDATE data.blue SET c = 'y' WHERE k = 2",
            "DELETE FROM data.blue WHERE k = 3",
        ])
        .await;
        assert_eq!(site.events_of_a_run().await, ["delete 3 - -", "put 2 b y"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_value_that_is_set_before_the_new_column_is_noticed_is_sent() {
    for (format, crashes) in [("", false), ("", true), (PAIRED, false), (PAIRED, true)] {
        let site = Site::with_table(&[format]).await;
        site.control.stall_names(true);
        let mut host = site.start("run");
        let delivers = async |host: &mut Host, statements: &[&str], line: &str| {
            site.sql(statements).await;
            host.until("an event", async |_| !site.receiver.received().is_empty())
                .await;
            assert_eq!(site.take_lines(), [line]);
        };
        let update = |k: u32| format!("UPDATE data.blue SET v = 'new' WHERE k = {k}");
        delivers(&mut host, &[&update(1)], "put 1 new -").await;
        let backfill = "UPDATE data.blue SET c = 'x' WHERE k = 2";
        delivers(&mut host, &[ADD, backfill, &update(3)], "put 3 new -").await;
        // Another event shows that the frontier is committed past the backfill.
        delivers(&mut host, &[&update(4)], "put 4 new -").await;

        if crashes {
            host.kill_9().unwrap();
            site.control.stall_names(false);
            let mut events = site.events_of_a_run().await;
            // Its batch may not have committed.
            events.retain(|line| line != "put 4 new -");
            assert_eq!(events, ["put 2 b x"]);
        } else {
            site.control.stall_names(false);
            host.until_logged("resynced").await;
            terminate(host).await;
            assert_eq!(site.take_lines(), ["put 2 b x"]);
        }
        assert!(site.events_of_a_run().await.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_values_of_a_column_that_was_ignored_are_sent_once() {
    for format in ["", PAIRED] {
        let site = Site::with_table(&[format, IGNORE]).await;
        site.sql(&[ADD, "UPDATE data.blue SET c = 'x' WHERE k <= 3"])
            .await;
        site.events_of_a_run().await;
        site.configure_table(&[format, "source.key_check = 'trust'"]);
        site.sql(&["UPDATE data.blue SET v = 'new' WHERE k = 4"])
            .await;
        assert_eq!(
            site.events_of_a_run().await,
            ["put 1 a x", "put 2 b x", "put 3 c x", "put 4 new -"]
        );

        site.in_a_gap(&["UPDATE data.blue SET c = 'y' WHERE k = 2"])
            .await;
        assert_eq!(site.events_of_a_run().await, ["put 2 b y"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_row_is_never_retracted_with_a_value_that_was_not_delivered() {
    const DIFF: &str = "source.envelope = 'diff'";
    let site = Site::with_table(&[DIFF, IGNORE]).await;
    site.sql(&[ADD, "UPDATE data.blue SET c = 'x' WHERE k = 1"])
        .await;
    site.events_of_a_run().await;
    site.configure_table(&[DIFF]);
    site.sql(&[
        "UPDATE data.blue SET v = 'new' WHERE k = 2",
        "DELETE FROM data.blue WHERE k = 1",
    ])
    .await;
    site.command("run --once", 0).await;

    let mut counts = BTreeMap::from([("null".to_owned(), 1)]);
    for request in site.receiver.take_received() {
        let event: Value = serde_json::from_slice(&request.body).unwrap();
        if event["row"]["k"] == 1 {
            let count = counts.entry(event["row"]["c"].to_string()).or_default();
            *count += if event["op"] == "put" { 1 } else { -1 };
        }
    }
    assert_eq!(Vec::from_iter(counts.into_values()), [0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn changes_during_a_stop_stay_separate_events_when_a_column_is_added() {
    let site = Site::with_table(&[]).await;
    site.sql(&[
        ADD,
        "UPDATE data.blue SET c = 'x' WHERE k = 1",
        "UPDATE data.blue SET c = 'y' WHERE k = 1",
    ])
    .await;
    assert_eq!(site.events_of_a_run().await, ["put 1 a x", "put 1 a y"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_delete_arrives_after_the_receiver_has_refused_the_new_column() {
    for resnapshots in [false, true] {
        let site = Site::with_table(&[PAIRED]).await;
        let has_column = |body: &[u8]| String::from_utf8_lossy(body).contains(r#""c":"#);
        site.receiver
            .refuse(move |request| has_column(&request.body).then_some(401));
        site.sql(&[ADD, "UPDATE data.blue SET c = 'x' WHERE k = 1"])
            .await;
        site.command("run --once --set retry.attempts=1", 1).await;

        site.receiver.refuse(|_| None);
        site.in_a_gap(&["DELETE FROM data.blue WHERE k = 2"]).await;
        if resnapshots {
            site.command("resnapshot --yes", 0).await;
        }
        let events = site.events_of_a_run().await;
        assert_eq!(events[..2], ["delete 2 - -", "put 1 a x"]);
        assert_eq!(events.len(), if resnapshots { 5 } else { 2 });
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_plain_diff_sink_resyncs_after_it_has_followed_an_added_column() {
    let site = Site::with_table(&["source.envelope = 'diff'"]).await;
    site.sql(&[ADD]).await;
    assert!(site.events_of_a_run().await.is_empty());
    site.in_a_gap(&["DELETE FROM data.blue WHERE k = 2"]).await;
    assert_eq!(site.events_of_a_run().await, ["delete 2 - -"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_value_in_a_column_that_was_added_during_a_gap_is_sent() {
    for format in ["", PAIRED] {
        let site = Site::with_table(&[format]).await;
        site.in_a_gap(&[ADD, "UPDATE data.blue SET c = 'y' WHERE k = 2"])
            .await;
        assert_eq!(site.events_of_a_run().await, ["put 2 b y"]);
        site.in_a_gap(&["UPDATE data.blue SET c = 'z' WHERE k = 3"])
            .await;
        assert_eq!(site.events_of_a_run().await, ["put 3 c z"]);
    }
}
