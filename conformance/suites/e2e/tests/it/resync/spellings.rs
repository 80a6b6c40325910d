//! Materialize is upgraded under a running sink, and then prints intervals and arrays in another way.

use e2e::Host;
use serde_json::Value;

use super::dead_letters::terminate;
use super::{FAST, ORDERS, Site};

impl Site {
    /// `orders` has one key with two spellings, one other value with two, and a row without any.
    async fn with_spellings(key_type: &str, [respelled, plain, other]: [&str; 3]) -> Self {
        let site = Self::new().await;
        site.sql(&[
            &format!("CREATE TABLE data.s (k {key_type} NOT NULL, v text, i interval, a text[])"),
            &format!(
                "INSERT INTO data.s VALUES ('{respelled}', 'key', NULL, NULL), \
                 ('{plain}', 'values', '1 year 2 months', '{{\"Null\"}}'), ('{other}', 'gone', NULL, NULL)"
            ),
        ])
        .await;
        site.recreate("AS SELECT * FROM data.s").await;
        site
    }

    async fn with_interval_key() -> Self {
        Self::with_spellings("interval", ["2 months", "1 day", "2 days"]).await
    }

    /// Restarts the server as v26.40 without its history or the row `gone`, and waits for the sink.
    async fn upgrade(&self, host: &mut Host) {
        self.committed(host).await;
        drop(self.receiver.take_received());
        self.control.stop();
        self.control.set_new_spellings(true);
        self.world.lose_history(ORDERS).await.unwrap();
        let time = self.control.frontier("data.s").unwrap().unwrap() - 1;
        let rows = self.control.fold("data.s", time).unwrap().into_keys();
        let gone = rows.filter(|row| row[1].as_deref() == Some("gone"));
        let deletes = gone.map(|row| (row, -1)).collect();
        self.control.apply("data.s", deletes).unwrap();
        self.control.start();
        host.until_logged_times("claimed the sink", 2).await;
        self.committed(host).await;
    }

    /// Restarts the server as v26.40 with its history.
    async fn restart_upgraded(&self, host: &mut Host) {
        self.committed(host).await;
        drop(self.receiver.take_received());
        self.control.stop();
        self.control.set_new_spellings(true);
        self.control.start();
    }

    /// Upgrades the server with its history, and then deletes the row whose key is respelled.
    async fn upgrade_with_history(&self, host: &mut Host) {
        self.restart_upgraded(host).await;
        host.until_logged("may print other keys").await;
        let time = self.control.frontier("data.s").unwrap().unwrap() - 1;
        let rows = self.control.fold("data.s", time).unwrap().into_keys();
        let respelled = rows.filter(|row| row[1].as_deref() == Some("key"));
        let deletes = respelled.map(|row| (row, -1)).collect();
        self.control.apply("data.s", deletes).unwrap();
    }

    /// Runs the configured sink through an upgrade that deletes one row, and verifies the other two.
    async fn verifies_after_upgrade(&self, keeps_history: bool) {
        if keeps_history {
            self.control.set_retention(ORDERS, 3_600_000).unwrap();
        }
        let mut host = self.start("run");
        if keeps_history {
            self.upgrade_with_history(&mut host).await;
            self.committed(&mut host).await;
        } else {
            self.upgrade(&mut host).await;
        }
        let output = self.command("verify", 0).await;
        assert!(output.contains("2 rows are equal"), "{output}");
    }

    /// `OP KEY` for each new event, sorted.
    fn take_operations(&self) -> Vec<String> {
        let line = |body: &[u8]| {
            let event: Value = serde_json::from_slice(body).unwrap();
            let [op, key] = [&event["op"], &event["row"]["k"]].map(|value| value.as_str().unwrap());
            format!("{op} {key}")
        };
        let received = self.receiver.take_received();
        let mut lines: Vec<_> = received.iter().map(|request| line(&request.body)).collect();
        lines.sort();
        lines
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_event_sink_gets_no_delete_for_a_live_row() {
    for (format, expected) in [
        ("plain", &["delete 2 days", "put 2 mons"][..]),
        ("before-after", &["delete 2 days"]),
    ] {
        let site = Site::with_interval_key().await;
        site.init(&site.webhook(), "").await;
        site.edit("[sink]", &format!("[sink]\nevent_format = '{format}'"));
        let mut host = site.start("run");
        site.upgrade(&mut host).await;
        assert_eq!(site.take_operations(), expected);

        terminate(host).await;
        site.sql(&["DELETE FROM data.s WHERE v = 'key'"]).await;
        site.world.lose_history(ORDERS).await.unwrap();
        site.run_once().await;
        assert_eq!(site.take_operations(), ["delete 2 mons"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_document_moves_to_the_id_of_its_new_spelling() {
    let site = Site::with_interval_key().await;
    site.init_turbopuffer().await;
    let mut host = site.start("run");
    site.upgrade(&mut host).await;
    assert_eq!(site.documents().await.len(), 2);
    let output = site.command("verify", 0).await;
    assert!(output.contains("2 rows are equal"), "{output}");
    site.sql(&["DELETE FROM data.s WHERE v = 'key'"]).await;
    host.until("one document", async |_| site.documents().await.len() == 1)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn no_document_stays_under_its_old_id_if_the_history_is_retained() {
    let site = Site::with_interval_key().await;
    site.control.set_retention(ORDERS, 3_600_000).unwrap();
    site.init_turbopuffer().await;
    let mut host = site.start("run");
    site.upgrade_with_history(&mut host).await;
    host.until("two documents", async |_| site.documents().await.len() == 2)
        .await;
    terminate(host).await;
    let output = site.command("run --once", 0).await;
    assert!(!output.contains("may print other keys"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_webhook_gets_no_delete_for_the_old_spelling_if_the_history_is_retained() {
    for request_per in ["key", "change"] {
        let site = Site::with_interval_key().await;
        site.control.set_retention(ORDERS, 3_600_000).unwrap();
        site.init(&site.webhook(), "").await;
        site.edit("[sink]", &format!("[sink]\nrequest_per = '{request_per}'"));
        let mut host = site.start("run");
        site.restart_upgraded(&mut host).await;
        host.until_logged_times("claimed the sink", 2).await;
        site.committed(&mut host).await;
        assert_eq!(site.take_operations(), [""; 0]);

        site.sql(&["DELETE FROM data.s WHERE v = 'key'"]).await;
        site.committed(&mut host).await;
        assert_eq!(site.take_operations(), ["delete 2 mons"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn redis_keeps_no_key_in_the_old_spelling() {
    for keeps_history in [true, false] {
        let site = Site::with_interval_key().await;
        let redis = redis_server::Server::start(&[]).await.unwrap();
        let sink = format!("redis --from public.orders --key k --to {}", redis.url());
        site.init(&sink, "").await;
        site.verifies_after_upgrade(keeps_history).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn opensearch_keeps_no_document_in_the_old_spelling() {
    for keeps_history in [true, false] {
        let site = Site::with_interval_key().await;
        let server = opensearch_sim::Server::start(Default::default())
            .await
            .unwrap();
        let sink = format!(
            "opensearch --from public.orders --key k --to {}",
            server.url()
        );
        site.init(&sink, "").await;
        site.verifies_after_upgrade(keeps_history).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn postgres_deletes_a_respelled_row_with_or_without_a_key() {
    for identity in ["key = 'k'", "envelope = 'diff'"] {
        let site = Site::with_spellings("text[]", ["{\"null\"}", "{a}", "{b}"]).await;
        site.control.set_retention(ORDERS, 3_600_000).unwrap();
        let database = postgres_server::database().await.unwrap();
        let config = format!(
            "version = 2\nsink_id = 's'\ncomponent.file = 'builtin:postgres'\n{FAST}\n\
             [postgres.main]\nurl = '{}'\n[source]\nobject = '{ORDERS}'\n{identity}\n",
            database.url()
        );
        std::fs::write(site.directory.join("mz-wasm-sink.toml"), config).unwrap();
        let mut host = site.start("run");
        site.upgrade_with_history(&mut host).await;
        site.committed(&mut host).await;
        let postgres = database.connect().await.unwrap();
        let rows = "SELECT string_agg(v, ' ' ORDER BY v) FROM orders";
        let rows: String = postgres.query_one(rows, &[]).await.unwrap().get(0);
        assert_eq!(rows, "gone values", "{identity}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn postgres_keeps_its_rows_and_verifies_in_both_releases() {
    for settings in ["", "\non_history_loss = 'resync'"] {
        let site = Site::with_spellings("text[]", ["{\"null\"}", "{a}", "{b}"]).await;
        let database = postgres_server::database().await.unwrap();
        let config = format!(
            "version = 2\nsink_id = 's'\ncomponent.file = 'builtin:postgres'\n{FAST}\n\
             [postgres.main]\nurl = '{}'\n[source]\nobject = '{ORDERS}'\nkey = 'k'{settings}\n",
            database.url()
        );
        std::fs::write(site.directory.join("mz-wasm-sink.toml"), config).unwrap();
        let mut host = site.start("run");
        site.committed(&mut host).await;
        let output = site.command("verify", 0).await;
        assert!(output.contains("3 rows are equal"), "{output}");
        site.upgrade(&mut host).await;
        let output = site.command("verify", 0).await;
        assert!(output.contains("2 rows are equal"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn only_a_view_with_respelled_keys_gets_a_snapshot() {
    for is_added in [true, false] {
        let site = Site::with_spellings("text[]", ["{\"null\"}", "{a}", "{b}"]).await;
        let database = postgres_server::database().await.unwrap();
        let run = async |objects: &[&str]| {
            let views = objects
                .iter()
                .map(|object| format!("{{ object = '{object}' }}"));
            let config = format!(
                "version = 2\nsink_id = 's'\ncomponent.file = 'postgres'\npostgres.main.url = '{}'\n\
                 source = {{ envelope = 'diff', views = [{}] }}",
                database.url(),
                Vec::from_iter(views).join(", ")
            );
            std::fs::write(site.directory.join("mz-wasm-sink.toml"), config).unwrap();
            site.command("run --once", 0).await
        };
        let both = ["data.blue", ORDERS];
        for object in both {
            site.control.set_retention(object, 3_600_000).unwrap();
        }
        site.control.set_new_spellings(is_added);
        run(if is_added { &both[..1] } else { &both }).await;
        site.control.set_new_spellings(true);
        let output = run(&both).await;
        assert!(output.contains(" rows=3 batches="), "{output}");
    }
}
