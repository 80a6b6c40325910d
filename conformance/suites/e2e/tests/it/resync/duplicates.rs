//! A key that is duplicated for a while, in both versions of the configuration.

use e2e::Host;
use serde_json::Value;

use super::dead_letters::terminate;
use super::{FAST, ORDERS, Site};

const UNWATCHED: &str = "source.key_check = 'warn'";
pub(super) const PAIRED: &str = "sink.event_format = 'before-after'";

impl Site {
    pub(super) fn configure_webhook(&self, settings: &[&str]) {
        let url = self.receiver.url();
        let settings = settings.join("\n");
        let text = format!(
            "sink_id = 's'\ncomponent.file = 'builtin:webhook'\ncheckpoint.store = 'file:s.checkpoint'\n\
             source.object = '{ORDERS}'\nsource.key = ['k']\ngrants.http = ['{url}']\n\
             sink.url = '{url}/hook'\n{settings}\n{FAST}"
        );
        std::fs::write(self.directory.join("mz-wasm-sink.toml"), text).unwrap();
    }

    /// Configures turbopuffer with the names that [`Self::documents`] expects.
    pub(super) async fn init_turbopuffer(&self) {
        self.init(&format!("{} --sink-id e2e", self.turbopuffer()), "")
            .await;
        self.edit("[sink]", "[sink]\ncontrol_namespace = 'checkpoints'");
    }

    /// What readers of turbopuffer see.
    pub(super) async fn documents(&self) -> Vec<Value> {
        let target = &self.world.target;
        match target.committed().await.unwrap() {
            Some(committed) => target.documents(&committed.namespace, false).await.unwrap(),
            None => Vec::new(),
        }
    }

    pub(super) async fn insert_rows(&self, rows: &str) {
        self.sql(&[&format!("INSERT INTO data.blue VALUES {rows}")])
            .await;
    }

    pub(super) async fn delete_rows(&self, condition: &str) {
        self.sql(&[&format!("DELETE FROM data.blue WHERE {condition}")])
            .await;
    }

    /// Waits for a commit. Returns the new events of the keys below 100, as `KEY:BEFORE>AFTER`, and
    /// the number of key violations.
    async fn outcome(&self, host: &mut Host) -> (String, usize) {
        self.committed(host).await;
        let describe = |event: Value| {
            let key = event["row"]["k"].as_i64().filter(|key| *key < 100)?;
            let before = event["before"]["v"].as_str().unwrap_or_default();
            let after = if event["op"] == "put" {
                event["row"]["v"].as_str()
            } else {
                None
            };
            Some(format!("{key}:{before}>{}", after.unwrap_or("deleted")))
        };
        let received = self.receiver.take_received();
        let events = received
            .iter()
            .map(|request| serde_json::from_slice(&request.body).unwrap());
        let mut events: Vec<_> = events.filter_map(describe).collect();
        events.sort();
        let listed = self.command("dlq list --json", 0).await;
        (events.join(" "), listed.matches("key-violation").count())
    }
}

/// Each step lists its plain events, those with previous rows, and the number of dead letters of
/// each. A sink with previous rows has one for each duplicated key, besides those of its withheld rows.
async fn duplicates_come_and_go(site: Site, settings: &str) {
    site.configure_webhook(&[settings]);
    let expect = async |host: &mut Host, plain: &str, paired: &str, letters: [usize; 2]| {
        let (events, letters) = if settings.contains(PAIRED) {
            (paired, letters[1])
        } else {
            (plain, letters[0])
        };
        assert_eq!(
            site.outcome(host).await,
            (events.into(), letters),
            "{}",
            host.output()
        );
    };
    site.insert_rows("(5, 'e')").await;
    let mut host = site.start("run");
    host.until_logged("--set source.key_check=trust").await;
    expect(
        &mut host,
        "1:>a 2:>b 3:>c 4:>d",
        "1:>a 2:>b 3:>c 4:>d 5:>e",
        [1, 1],
    )
    .await;
    site.insert_rows("(1, 'new'), (2, 'B'), (3, 'x'), (4, 'y')")
        .await;
    expect(&mut host, "", "2:b>B", [5, 8]).await;
    site.delete_rows("v = 'a' OR k = 5").await;
    expect(
        &mut host,
        "1:>new 5:>deleted",
        "1:a>new 5:e>deleted",
        [4, 5],
    )
    .await;

    // One duplicate ends in a gap, and two outlast it.
    host.kill_9().unwrap();
    site.delete_rows("v = 'c'").await;
    site.world.lose_history(ORDERS).await.unwrap();
    let mut host = site.start("run");
    expect(&mut host, "3:>x", "3:c>x", [3, 3]).await;

    site.command("resnapshot --yes", 0).await;
    host.until("an event", async |_| !site.receiver.received().is_empty())
        .await;
    expect(&mut host, "1:>new 3:>x", "1:>new 2:>B 3:>x 4:>d", [3, 3]).await;

    // The new view has a proved key, so nothing watches it.
    site.recreate("AS SELECT k, max(v) AS v FROM data.blue WHERE k <> 2 GROUP BY k")
        .await;
    host.until_logged_times("resynced", 2).await;
    expect(&mut host, "2:>deleted 4:>y", "2:B>deleted 4:d>y", [2, 0]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_duplicate_sends_no_delete_across_a_crash_a_snapshot_and_a_swap() {
    for format in ["", PAIRED] {
        duplicates_come_and_go(Site::new().await, format).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn streamed_snapshots_and_a_dead_letter_table_handle_duplicates_too() {
    for format in ["", PAIRED] {
        let site = Site::new().await;
        let database = postgres_server::database().await.unwrap();
        let rows: Vec<_> = (100..120)
            .map(|k| format!("({k}, '{}')", "x".repeat(500)))
            .collect();
        site.insert_rows(&rows.join(", ")).await;
        site.control.set_max_result_size(Some(8 << 10));
        let store = "dead_letter.store = 'postgres:state'";
        let settings = format!(
            "{format}\n{store}\npostgres.state.url = '{}'",
            database.url()
        );
        duplicates_come_and_go(site, &settings).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_sink_gains_a_key_watch_and_a_replay_sends_the_withheld_row() {
    for (settings, unwatched, update) in [
        ("", "1:>deleted 1:>new", "2:>z"),
        (PAIRED, "1:>new 1:a>deleted", "2:b>z"),
    ] {
        let site = Site::with_stock_flags(false).await;
        site.recreate("WITH (RETAIN HISTORY FOR '1h') AS SELECT k, v FROM data.blue")
            .await;
        site.configure_webhook(&[UNWATCHED, settings]);
        let mut host = site.start("run");
        site.outcome(&mut host).await;
        site.insert_rows("(1, 'new')").await;
        site.delete_rows("v = 'a'").await;
        assert_eq!(site.outcome(&mut host).await, (unwatched.into(), 0));
        terminate(host).await;

        site.configure_webhook(&[settings]);
        site.insert_rows("(2, 'z')").await;
        let mut host = site.start("run");
        // With previous rows, the key has a dead letter too, which waits until the key is unique.
        let of_key = usize::from(settings == PAIRED);
        assert_eq!(site.outcome(&mut host).await, (String::new(), of_key + 1));
        host.kill_9().unwrap();
        let output = site.command("dlq replay --all --yes", of_key as i32).await;
        let kept = output.matches("1 dead letter kept: several rows").count();
        assert_eq!(kept, of_key, "{output}");
        // With previous rows, the key's first row follows the withheld one.
        assert_eq!(site.receiver.take_received().len(), 1 + of_key);

        site.delete_rows("v = 'b'").await;
        let mut host = site.start("run");
        assert_eq!(site.outcome(&mut host).await, (update.into(), 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_resync_does_not_retract_the_second_row_that_was_sent_without_a_watch() {
    let site = Site::new().await;
    site.configure_webhook(&[UNWATCHED, PAIRED]);
    site.insert_rows("(1, 'new'), (2, 'b'), (3, 'x')").await;
    site.run_once().await;
    drop(site.receiver.take_received());
    site.configure_webhook(&[PAIRED]);
    site.delete_rows("v = 'c'").await;
    for (events, letters) in [("1:new>a 3:c>x", 2), ("", 2)] {
        site.world.lose_history(ORDERS).await.unwrap();
        let mut host = site.start("run");
        assert_eq!(site.outcome(&mut host).await, (events.into(), letters));
        terminate(host).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn redis_has_the_new_row_after_an_insert_and_a_delete() {
    let site = Site::new().await;
    let redis = redis_server::Server::start(&[]).await.unwrap();
    let sink = format!("redis --from data.blue --key k --to {}", redis.url());
    site.init(&sink, "").await;
    let mut host = site.start("run");
    site.committed(&mut host).await;
    site.insert_rows("(1, 'new')").await;
    assert_eq!(site.outcome(&mut host).await.1, 1);
    site.delete_rows("v = 'a'").await;
    assert_eq!(site.outcome(&mut host).await.1, 0);
    let output = site.command("verify", 0).await;
    assert!(output.contains("5 rows are equal"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_document_of_a_duplicated_key_follows_the_view_across_a_resync() {
    let site = Site::new().await;
    site.init_turbopuffer().await;
    site.insert_rows("(1, 'twin')").await;
    let expect = async |host: &mut Host, value: &str| {
        let is_expected = |document: &Value| document["v"] == value;
        host.until("the document", async |_| {
            site.documents().await.iter().any(is_expected)
        })
        .await;
    };
    let mut host = site.start("run");
    expect(&mut host, "a").await;
    site.sql(&["UPDATE data.blue SET v = 'revoked' WHERE k = 1"])
        .await;
    expect(&mut host, "revoked").await;

    host.kill_9().unwrap();
    site.sql(&["UPDATE data.blue SET v = 'in a gap' WHERE k = 1"])
        .await;
    site.world.lose_history(ORDERS).await.unwrap();
    let mut host = site.start("run");
    expect(&mut host, "in a gap").await;
    host.until_logged("resynced").await;
    assert_eq!(site.outcome(&mut host).await.1, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_with_a_boolean_recovers() {
    let site = Site::new().await;
    site.sql(&[
        "CREATE TABLE t (k int, f bool, v text)",
        "INSERT INTO t VALUES (1, true, 'a')",
    ])
    .await;
    let url = site.receiver.url();
    site.init(&format!("webhook --from t --key k,f --to {url}/hook"), "")
        .await;
    let mut host = site.start("run");
    let mut next = async || {
        host.until("an event", async |_| !site.receiver.received().is_empty())
            .await;
        serde_json::from_slice::<Value>(&site.receiver.take_received()[0].body).unwrap()
    };
    assert_eq!(next().await["row"]["v"], "a");
    site.sql(&[
        "INSERT INTO t VALUES (1, true, 'new')",
        "DELETE FROM t WHERE v = 'a'",
    ])
    .await;
    assert_eq!(next().await["row"]["v"], "new");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_resync_keeps_a_duplicated_key_in_a_sink_that_gets_violations() {
    let site = Site::new().await;
    let database = postgres_server::database().await.unwrap();
    let client = database.connect().await.unwrap();
    let run = format!(
        "run postgres --once --from {ORDERS} --key k --to {} --set source.on_history_loss=resync",
        database.url()
    );
    site.command(&run, 0).await;
    for (change, expected, code) in [
        ("INSERT INTO data.blue VALUES (1, 'z')", Some("a"), 4),
        ("DELETE FROM data.blue WHERE k = 1", None, 0),
    ] {
        site.sql(&[change]).await;
        site.world.lose_history(ORDERS).await.unwrap();
        assert!(site.command(&run, code).await.contains("resynced"));
        let row = client
            .query_opt("SELECT v FROM orders WHERE k = 1", &[])
            .await
            .unwrap();
        assert_eq!(row.as_ref().map(|row| row.get::<_, &str>(0)), expected);
    }
}
