//! Commands pass the same guards and the same ledger as the worker.

use std::fs;

use serde_json::Value;

use super::dead_letters::terminate;
use super::{FAST, ORDERS, Site};

impl Site {
    /// Writes a file without a key watch, so that a duplicated key is one lasting dead letter.
    pub(super) fn configure(&self, settings: &str) {
        let source = "[source]\nobject = 'public.orders'\nkey = 'k'\nkey_check = 'warn'";
        let config = format!("sink_id = 's'\n{settings}\n{FAST}\n{source}\n");
        fs::write(self.directory.join("mz-wasm-sink.toml"), config).unwrap();
    }

    /// Runs a worker until it has caught up, and returns its log.
    pub(super) async fn run_once(&self) -> String {
        let mut host = self.start("run");
        self.committed(&mut host).await;
        let output = host.output();
        terminate(host).await;
        output
    }

    pub(super) async fn refuses(&self, line: &str, code: &str) -> String {
        let ended = self.start(line).end(e2e::PATIENCE).await.unwrap();
        let has_code = ended.output.contains(&format!("error[{code}]"));
        assert!(
            has_code && ended.code != Some(0),
            "{line}: {}",
            ended.output
        );
        ended.output
    }

    pub(super) async fn duplicate_key(&self) {
        self.sql(&["INSERT INTO data.blue VALUES (1, 'duplicate')"])
            .await;
    }

    /// Leaves a stopped sink whose target lacks the key 1, with a dead letter that restores it.
    async fn with_fixed_duplicate(&self) {
        self.edit("[source]", "[source]\nkey_check = 'trust'");
        self.control.set_retention(ORDERS, 3_600_000).unwrap();
        self.duplicate_key().await;
        self.run_once().await;
        self.sql(&["DELETE FROM data.blue WHERE v = 'duplicate'"])
            .await;
        self.run_once().await;
    }

    async fn with_turbopuffer() -> Self {
        let site = Self::new().await;
        site.init(&site.turbopuffer(), "").await;
        site
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn no_command_writes_with_settings_that_a_worker_refuses() {
    let site = Site::with_turbopuffer().await;
    site.with_fixed_duplicate().await;
    let exported = site.command("checkpoint export", 0).await;
    site.edit("[sink]", "[sink]\nrename.v = 'w'");
    let writes = ["dlq replay --all --yes", "verify --repair --yes"];
    for command in writes.into_iter().chain(["run", "verify", "retire --yes"]) {
        site.refuses(command, "settings-changed").await;
    }
    assert_eq!(site.command("checkpoint export", 0).await, exported);

    site.command("resnapshot --yes", 0).await;
    for command in writes {
        site.refuses(command, "snapshot-pending").await;
    }
    site.verified(site.start("run")).await;

    // An old checkpoint does not turn the rows back into their old form.
    site.edit("rename.v = 'w'", "");
    fs::write(site.directory.join("old"), exported).unwrap();
    site.command("checkpoint import --from old --yes", 0).await;
    site.refuses("run", "settings-changed").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_repair_leaves_a_table_of_the_application_alone() {
    let site = Site::new().await;
    let database = postgres_server::database().await.unwrap();
    let client = database.connect().await.unwrap();
    let create = "CREATE TABLE app (k int PRIMARY KEY, v text); INSERT INTO app VALUES (99, 'own')";
    client.batch_execute(create).await.unwrap();
    let url = database.url();
    site.configure(&format!(
        "component.file = 'postgres'\npostgres.main.url = '{url}'\n[sink]"
    ));
    site.run_once().await;
    site.edit("[sink]", "[sink]\ntables.orders.name = 'app'");
    site.refuses("verify --repair --yes", "settings-changed")
        .await;
    let rows = client.query_one("SELECT v FROM app", &[]).await.unwrap();
    assert_eq!(rows.get::<_, &str>(0), "own");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_row_that_a_command_has_written_is_deleted_after_a_gap() {
    for (is_replay, has_ledger) in [(true, true), (false, true), (true, false)] {
        let site = Site::with_turbopuffer().await;
        site.with_fixed_duplicate().await;
        let generation = site.status().await["generation"].to_string();
        let ledger = site.state_file("ledger").await;
        let away = site.world.file("away");
        if !has_ledger {
            fs::rename(&ledger, &away).unwrap();
        }
        if is_replay {
            site.command("dlq replay --all --yes", 0).await;
        } else {
            site.command("dlq discard --all --yes", 0).await;
            let output = site.command("verify --repair --yes", 0).await;
            assert!(output.contains("1 row was rewritten"), "{output}");
        }
        if !has_ledger {
            fs::rename(&away, &ledger).unwrap();
        }
        site.sql(&["DELETE FROM data.blue WHERE k = 1"]).await;
        site.control.set_retention(ORDERS, 1000).unwrap();
        site.world.lose_history(ORDERS).await.unwrap();
        let is_resync = site.verified(site.start("run")).await == generation;
        assert_eq!(is_resync, has_ledger);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_event_is_replayed_with_the_columns_that_it_had() {
    for (select, has_columns, is_replayed) in [
        ("k, v, 1 AS added", true, true),
        ("k, v, 1 AS added", false, true),
        ("k", true, true),
        ("k", false, false),
    ] {
        let site = Site::new().await;
        site.init(&site.webhook(), "").await;
        site.edit("[sink]", "[sink]\nstatuses = { 422 = 'reject' }");
        let refused = site.refuse_bad(422);
        let mut host = site.start("run");
        site.committed(&mut host).await;
        site.sql(&[
            "INSERT INTO data.blue VALUES (9, 'bad')",
            "DELETE FROM data.blue WHERE k = 9",
        ])
        .await;
        site.committed(&mut host).await;
        site.recreate(&format!("AS SELECT {select} FROM data.blue"))
            .await;
        host.until_logged("resynced").await;
        terminate(host).await;

        let file = site.file("jsonl");
        if !has_columns {
            let mut letter: Value = fs::read_to_string(&file).unwrap().parse().unwrap();
            letter.as_object_mut().unwrap().remove("columns").unwrap();
            fs::write(&file, format!("{letter}\n")).unwrap();
        }
        if is_replayed {
            let mut replayed = site.replayed().await;
            // The row has left the view, so a delete follows the event.
            let (_, last) = replayed.pop().unwrap();
            assert!(last.contains(r#""op":"delete""#), "{last}");
            assert_eq!(replayed, Vec::from_iter(refused.lock().unwrap().clone()));
        } else {
            let requests = site.receiver.arrived();
            site.refuses("dlq replay --all --yes", "dead-letter").await;
            assert!(fs::read_to_string(&file).unwrap().contains(r#""v":"bad""#));
            assert_eq!(site.receiver.arrived(), requests);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn another_component_needs_a_snapshot() {
    let site = Site::new().await;
    let redis = redis_server::Server::start(&[]).await.unwrap();
    let url = redis.url();
    site.configure(&format!(
        "component.file = 'redis-streams'\ncapabilities.redis.main.url = '{url}'"
    ));
    site.run_once().await;
    site.edit("'redis-streams'", "'redis'");
    for command in [
        "run",
        "verify",
        "retire --yes",
        "checkpoint accept-component --yes",
    ] {
        let output = site.refuses(command, "component-changed").await;
        assert!(!output.contains("only renamed"), "{output}");
    }
    assert!(site.command("check", 1).await.contains("resnapshot"));
    site.command("resnapshot --yes", 0).await;
    site.verified(site.start("run")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_renamed_component_resumes_once_that_is_accepted() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.run_once().await;
    site.new_events();
    let exported = site.command("checkpoint export", 0).await;
    let earlier = e2e::edited(&exported, r#"\"name\":\"webhook"#, r#"\"name\":\"earlier"#);
    fs::remove_file(site.file("checkpoint")).unwrap();
    fs::write(site.directory.join("old"), earlier).unwrap();
    site.command("checkpoint import --from old --yes", 0).await;
    site.edit(
        "[source]",
        "[source]\non_history_loss = 'skip-to-now'\nhold_limit = '15m'",
    );

    let output = site.refuses("run", "component-changed").await;
    assert!(output.contains("checkpoint accept-component"), "{output}");
    site.command("checkpoint accept-component --yes", 0).await;
    site.run_once().await;
    assert_eq!(site.new_events(), []);
}
