//! A webhook sends only the events that matter, and says so before it sends every row again.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use serde_json::Value;

use super::{FAST, Site};

const README: &str = include_str!("../../../../../../sinks/webhook/README.md");

impl Site {
    /// Configures a webhook from the `source` settings and the text of its `[sink]` table.
    pub(super) fn configure_notifier(&self, source: &str, sink: &str) {
        let url = self.receiver.url();
        let config = format!(
            "version = 2\nsink_id = 's'\ncomponent.file = 'webhook'\ncheckpoint.store = 'file:s.checkpoint'\n\
             grants.http = ['{url}']\nsource = {{ {source} }}\n{FAST}\n[sink]\nurl = '{url}/hook'\n{sink}"
        );
        fs::write(self.directory.join("mz-wasm-sink.toml"), config).unwrap();
    }

    /// Runs the sink once, and returns the keys of its events.
    pub(super) async fn keys_of_run(&mut self) -> Vec<i64> {
        self.command("run --once", 0).await;
        self.new_events().into_iter().map(|(key, _)| key).collect()
    }

    /// The texts that have arrived, one for each idempotency key.
    fn messages(&self) -> Vec<String> {
        let received = self.receiver.received();
        let texts = received.iter().map(|request| {
            let body: Value = serde_json::from_slice(&request.body).unwrap();
            let text = body["text"].as_str().unwrap().to_owned();
            (request.header("idempotency-key"), text)
        });
        let mut texts: Vec<_> = BTreeMap::from_iter(texts).into_values().collect();
        texts.sort();
        texts
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_recipe_sends_one_message_for_each_crossing_through_kills_and_lost_history() {
    const BUDGETS: &str = "materialize.data.budgets";
    let site = Site::new().await;
    site.sql(&[
        "CREATE TABLE data.budgets (team text NOT NULL, spent numeric, budget numeric)",
        "INSERT INTO data.budgets VALUES ('a', 9, 95), ('b', 90, 95), ('c', 0, 10), ('old', 7, 5)",
        "INSERT INTO data.budgets VALUES ('none', 0, NULL), ('new', NULL, 5)",
    ])
    .await;
    let (_, recipe) = README.split_once("hooks/budgets\"\n").unwrap();
    let (recipe, _) = recipe.split_once("```").unwrap();
    site.configure_notifier("object = 'data.budgets', key = 'team'", recipe);
    let spend = async |team: &str, spent: &str| {
        let update = format!("UPDATE data.budgets SET spent = {spent} WHERE team = '{team}'");
        site.sql(&[&update]).await;
    };
    let mut host = site.start("run");
    site.committed(&mut host).await;
    for spent in ["105.1", "120", "95", "96"] {
        spend("a", spent).await;
    }
    host.until("two messages", async |_| site.messages().len() == 2)
        .await;
    site.committed(&mut host).await;

    // The worker dies while a crossing is refused and a later change of its key is omitted.
    site.receiver.refuse(|_| Some(503));
    spend("b", "97").await;
    spend("b", "98").await;
    host.until_logged("http-503").await;
    host.kill_9().unwrap();
    site.receiver.refuse(|_| None);
    spend("c", "10.5").await;
    spend("none", "5").await;
    spend("new", "8").await;
    spend("old", "8").await;
    site.world.lose_history(BUDGETS).await.unwrap();
    let mut host = site.start("run");
    host.until_logged("resynced").await;
    host.kill_9().unwrap();
    site.world.lose_history(BUDGETS).await.unwrap();
    site.command("run --once", 0).await;

    let expected = ["a is 1", "a is 10.1", "b is 2", "c is 0.5", "new is 3"];
    assert_eq!(
        site.messages(),
        expected.map(|start| format!("{start} over its budget"))
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn each_condition_in_the_manual_sends_what_it_promises_through_a_kill_a_gap_and_nulls() {
    for (promise, format, expected) in [
        ("only new rows", "before-after", &[6, 7, 8][..]),
        ("only shipments", "before-after", &[1, 2, 6]),
        ("large orders, and all deletions", "plain", &[4, 5, 7]),
    ] {
        let (_, row) = README.split_once(&format!("| {promise} | `")).unwrap();
        let (when, _) = row.split_once('`').unwrap();
        let site = Site::new().await;
        site.sql(&[
            "CREATE TABLE data.sales (id int NOT NULL, state text, total numeric)",
            "INSERT INTO data.sales VALUES (1, 'paid', 1), (2, NULL, NULL), (3, 'shipped', 1), \
             (4, 'shipped', NULL), (5, 'paid', 1)",
        ])
        .await;
        let sink = format!("snapshot = 'ignore'\nevent_format = '{format}'\nwhen = \"{when}\"");
        site.configure_notifier("object = 'data.sales', key = 'id'", &sink);
        let mut host = site.start("run");
        site.committed(&mut host).await;
        site.receiver.refuse(|_| Some(503));
        site.sql(&[
            "UPDATE data.sales SET state = 'shipped' WHERE id = 1",
            "INSERT INTO data.sales VALUES (7, 'paid', 1000), (8, NULL, NULL)",
        ])
        .await;
        host.until_logged("http-503").await;
        host.kill_9().unwrap();
        site.receiver.refuse(|_| None);
        site.sql(&[
            "INSERT INTO data.sales VALUES (6, 'paid', NULL)",
            "UPDATE data.sales SET state = 'shipped' WHERE id IN (2, 6)",
            "UPDATE data.sales SET total = NULL WHERE id = 3",
            "DELETE FROM data.sales WHERE id = 4",
            "UPDATE data.sales SET total = 2000 WHERE id = 5",
        ])
        .await;
        let sales = "materialize.data.sales";
        site.world.lose_history(sales).await.unwrap();
        site.command("run --once", 0).await;
        let received = site.receiver.received();
        let ids = received.iter().map(|request| {
            let body: Value = serde_json::from_slice(&request.body).unwrap();
            body["row"]["id"].as_i64().unwrap()
        });
        assert_eq!(
            Vec::from_iter(BTreeSet::from_iter(ids)),
            expected,
            "{promise}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_condition_applies_to_snapshots_resyncs_and_replays_and_its_edit_sends_no_old_rows() {
    const SOURCE: &str = "object = 'public.orders', key = 'k'";
    let mut site = Site::new().await;
    let configure = |site: &Site, when: &str| {
        site.configure_notifier(SOURCE, &format!("statuses.422 = 'reject'\nwhen = '{when}'"));
    };
    configure(&site, "row.k <= 2");
    assert_eq!(site.keys_of_run().await, [1, 2]);
    configure(&site, "row.k >= 2");
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.gap().await;
    assert_eq!(site.keys_of_run().await, [2, 7]);

    site.refuse_bad(422);
    site.sql(&["UPDATE data.blue SET v = 'bad' WHERE k IN (4, 5)"])
        .await;
    assert_eq!(site.keys_of_run().await, [0; 0]);
    configure(&site, "row.k == 5");
    assert_eq!(site.replayed().await.len(), 1);
    assert!(
        site.command("dlq list", 0)
            .await
            .contains("no dead letters")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_added_views_first_snapshot_is_ignored_and_a_requested_one_is_not() {
    const BLUE: &str = "{ object = 'data.blue', key = 'k' }";
    const IGNORE: &str = "snapshot = 'ignore'";
    let mut site = Site::new().await;
    site.configure_notifier(&format!("views = [{BLUE}]"), IGNORE);
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.sql(&["INSERT INTO data.blue VALUES (7, 'g')"]).await;
    let both = format!("views = [{BLUE}, {{ object = 'data.green', key = 'k' }}]");
    site.configure_notifier(&both, IGNORE);
    assert_eq!(site.keys_of_run().await, [7]);
    site.sql(&["DELETE FROM data.green WHERE k = 6"]).await;
    assert_eq!(site.keys_of_run().await, [6]);
    site.command("resnapshot --view green --yes", 0).await;
    assert_eq!(site.keys_of_run().await, [1, 2, 4, 5]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_renamed_views_snapshot_is_sent_because_it_replaces_pending_changes() {
    for is_killed in [false, true] {
        let mut site = Site::new().await;
        let configure = |site: &Site, name: &str| {
            let views = format!(
                "views = [{{ object = 'data.blue', key = 'k' }}, \
                 {{ object = 'data.green', key = 'k', name = '{name}' }}]"
            );
            site.configure_notifier(&views, "snapshot = 'ignore'");
        };
        configure(&site, "old");
        assert_eq!(site.keys_of_run().await, [0; 0]);
        site.sql(&["INSERT INTO data.green VALUES (7, 'bad')"])
            .await;
        configure(&site, "new");
        if is_killed {
            let refused = site.refuse_bad(503);
            let mut host = site.start("run");
            host.until("a refusal", async |_| !refused.lock().unwrap().is_empty())
                .await;
            host.kill_9().unwrap();
            site.receiver.refuse(|_| None);
        }
        let mut keys = site.keys_of_run().await;
        keys.dedup();
        assert_eq!(keys, [1, 2, 4, 5, 6, 7], "killed: {is_killed}");
        assert_eq!(site.keys_of_run().await, [0; 0]);
    }
}

/// `serve` also brings a view back, if it undoes an edit that has claimed the sink and then failed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_view_that_comes_back_sends_its_snapshot_and_its_deletes() {
    const BLUE: &str = "{ object = 'data.blue', key = 'k' }";
    const IGNORE: &str = "snapshot = 'ignore'";
    let both = format!("views = [{BLUE}, {{ object = 'data.green', key = 'k' }}]");
    let mut site = Site::new().await;
    site.configure_notifier(&both, IGNORE);
    assert_eq!(site.keys_of_run().await, [0; 0]);
    site.configure_notifier(&format!("views = [{BLUE}]"), IGNORE);
    for change in [
        "INSERT INTO data.green VALUES (7, 'g')",
        "DELETE FROM data.green WHERE k = 6",
    ] {
        site.sql(&[change]).await;
        assert_eq!(site.keys_of_run().await, [0; 0]);
    }
    site.configure_notifier(&both, IGNORE);
    assert_eq!(site.keys_of_run().await, [1, 2, 4, 5, 6, 7]);
    assert_eq!(site.keys_of_run().await, [0; 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn check_and_the_log_say_when_a_new_query_sends_every_row_again() {
    for (columns, sink, sends_all) in [
        ("k", "", true),
        ("k, v, k AS added", "", false),
        ("k, v, k AS added", "request_per = 'key'", true),
        ("k", "event_format = 'before-after'", false),
        ("k, v AS renamed", "event_format = 'before-after'", true),
    ] {
        let mut site = Site::new().await;
        let source =
            |columns| format!("query = 'SELECT {columns} FROM data.blue', name = 'q', key = 'k'");
        site.configure_notifier(&source("k, v"), sink);
        assert_eq!(site.keys_of_run().await.len(), 5);
        site.configure_notifier(&source(columns), sink);
        for command in ["check", "run --once"] {
            let output = site.command(command, 0).await;
            assert_eq!(
                output.contains("sends every row again"),
                sends_all,
                "{columns} {sink}: {output}"
            );
        }
        let sent = site.receiver.received().len() - 5;
        assert_eq!(sent, if sends_all { 5 } else { 0 }, "{columns} {sink}");
    }
}
