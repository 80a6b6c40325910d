//! A leased sink with a real Meilisearch, and its checkpoint in Materialize.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Stdio;

use e2e::{Host, PATIENCE, Wait, World, edited, guest};
use reqwest::Method;
use serde_json::Value;
use tokio::process::{Child, Command};

const KEY: &str = "a-master-key-for-the-test";

struct Fixture {
    server: Child,
    component: &'static str,
    url: String,
    config: PathBuf,
    table: String,
    world: World,
}

impl Fixture {
    async fn start() -> Self {
        let world = World::start().await.unwrap();
        let table = world
            .table(&[("id", "int"), ("v", "text")])
            .await
            .unwrap()
            .name;
        let address = TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap()
            .to_string();
        let server = Command::new(std::env::var_os("MEILISEARCH").unwrap())
            .args([
                "--no-analytics",
                "--master-key",
                KEY,
                "--http-addr",
                &address,
            ])
            .current_dir(world.file(""))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        std::fs::write(world.file("key"), KEY).unwrap();
        let config = include_str!("../../../../../sinks/examples/meilisearch/mz-wasm-sink.toml")
            .replace("127.0.0.1:7700", &address)
            .replace("products", &table)
            .replace(r#"env = "MEILI_KEY""#, r#"file = "key""#);
        let config = world
            .config_file(&format!(
                "{config}materialize.url = '{}'\ncommit.idle_interval = '200ms'",
                world.url()
            ))
            .unwrap();
        let mut fixture = Self {
            server,
            component: "meilisearch",
            url: format!("http://{address}"),
            config,
            table,
            world,
        };
        fixture.has(&[], None).await;
        fixture
    }

    async fn documents(&self, method: Method) -> reqwest::Result<Value> {
        let path = format!("indexes/{}/documents", self.table);
        self.request(method, &path).await
    }

    async fn request(&self, method: Method, path: &str) -> reqwest::Result<Value> {
        let url = format!("{}/{path}", self.url);
        let response = reqwest::Client::builder()
            .no_proxy()
            .build()?
            .request(method, url)
            .bearer_auth(KEY)
            .send()
            .await?;
        response.json().await
    }

    /// Waits until the index has exactly these values.
    async fn has(&mut self, expected: &[&str], host: Option<&Host>) {
        let mut wait = Wait::new(format!("the values {expected:?}"));
        loop {
            let page = self.documents(Method::GET).await;
            if let Ok(page) = &page {
                let documents = page["results"].as_array().into_iter().flatten();
                let mut values: Vec<_> = documents
                    .filter_map(|document| document["v"].as_str())
                    .collect();
                values.sort_unstable();
                if values == expected {
                    return;
                }
            }
            assert_eq!(self.server.try_wait().unwrap(), None);
            wait.pending((page, host.map(Host::output))).await.unwrap();
        }
    }

    async fn await_commits(&self, count: usize) {
        let mut wait = Wait::new(format!("{count} commits"));
        let mut seen = Vec::new();
        while seen.len() <= count {
            seen.push(
                self.world
                    .sql(&["SELECT checkpoint FROM sink_checkpoints"])
                    .await
                    .unwrap(),
            );
            seen.dedup();
            wait.pending(&seen).await.unwrap();
        }
    }

    async fn sql(&self, sql: &str) {
        self.world
            .sql(&[&sql.replace("TABLE", &self.table)])
            .await
            .unwrap();
    }

    fn spawn(&self, command: &str) -> Host {
        let component = guest(self.component).unwrap();
        let mut arguments: Vec<_> = command.split(' ').map(AsRef::as_ref).collect();
        arguments.extend([
            component.as_os_str(),
            "--config".as_ref(),
            self.config.as_os_str(),
        ]);
        Host::start_with(&arguments, &self.world.file("")).unwrap()
    }

    async fn succeeds(&self, command: &str) -> String {
        let ended = self
            .spawn(command)
            .end_unless_stalled(3 * PATIENCE)
            .await
            .unwrap();
        assert_eq!(ended.code, Some(0), "{}", ended.output);
        ended.output
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a real server: cargo xtask test --only meilisearch"]
async fn the_index_follows_its_view_through_a_takeover_a_kill_and_a_repair() {
    let mut fixture = Fixture::start().await;
    fixture
        .sql("INSERT INTO TABLE VALUES (1, 'a'), (2, 'b')")
        .await;
    let stale = fixture.spawn("run");
    fixture.has(&["a", "b"], Some(&stale)).await;
    stale.pause(true).unwrap();
    fixture.sql("UPDATE TABLE SET v = 'old' WHERE id = 1").await;
    fixture.sql("UPDATE TABLE SET v = 'new' WHERE id = 1").await;
    fixture.sql("DELETE FROM TABLE WHERE id = 2").await;
    let successor = fixture.spawn("run");
    fixture.has(&["new"], Some(&successor)).await;
    stale.pause(false).unwrap();
    let output = stale.end(PATIENCE).await.unwrap().output;
    assert!(
        output.contains("error[fenced]") && output.contains("leased"),
        "{output}"
    );
    // A repair skips keys that changed at the last committed timestamp.
    fixture.await_commits(2).await;
    successor.kill_9().unwrap();
    fixture.succeeds("verify").await;
    fixture.documents(Method::DELETE).await.unwrap();
    fixture.has(&[], None).await;
    assert!(
        fixture
            .succeeds("verify --repair --yes")
            .await
            .contains("rewritten")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a real server: cargo xtask test --only meilisearch"]
async fn the_kit_passes_and_names_the_guarantee() {
    let fixture = Fixture::start().await;
    let output = fixture
        .succeeds("test --calls 2 --only changes --only view-set --only schema-change")
        .await;
    assert!(output.contains("leased"), "{output}");
    assert!(!output.contains("left in the target"), "{output}");
    let indexes = fixture.request(Method::GET, "indexes").await.unwrap();
    assert_eq!(indexes["total"], 0, "{indexes}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a real server: cargo xtask test --only meilisearch"]
async fn the_official_javascript_client_writes_and_reads() {
    let mut fixture = Fixture::start().await;
    fixture.component = "libraries-javascript";
    let url = &fixture.url;
    let file = &fixture.config;
    let config = edited(
        &std::fs::read_to_string(file).unwrap(),
        &format!("http = [\"{url}\"]"),
        &format!("http = [{{ url = '{url}', headers = ['x-meilisearch-client'] }}]"),
    );
    let cache = e2e::cache(&guest(fixture.component).unwrap()).unwrap();
    let more = format!("component.cache_dir = {}", serde_json::json!(cache));
    std::fs::write(
        file,
        format!("{config}\nsink.client = 'meilisearch'\n{more}"),
    )
    .unwrap();
    fixture
        .sql("INSERT INTO TABLE VALUES (1, 'a'), (2, 'b')")
        .await;
    let host = fixture.spawn("run");
    fixture.has(&["a", "b"], Some(&host)).await;
    fixture.sql("DELETE FROM TABLE WHERE id = 2").await;
    fixture.has(&["a"], Some(&host)).await;
    fixture.await_commits(2).await;
    host.kill_9().unwrap();
    fixture.succeeds("verify").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a real server: cargo xtask test --only meilisearch"]
async fn lost_history_is_resynced_without_clearing_the_index() {
    let mut fixture = Fixture::start().await;
    fixture
        .sql("INSERT INTO TABLE VALUES (1, 'a'), (2, 'b')")
        .await;
    let host = fixture.spawn("run");
    fixture.has(&["a", "b"], Some(&host)).await;
    fixture.await_commits(2).await;
    host.kill_9().unwrap();
    // Clearing the index would remove this document.
    let url = format!("{}/indexes/{}/documents", fixture.url, fixture.table);
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let path = format!("indexes/{}", fixture.table);
    let index = fixture.request(Method::GET, &path).await.unwrap();
    let primary_key = index["primaryKey"].as_str().unwrap();
    let other = serde_json::json!([{ primary_key: "other", "v": "other" }]);
    let request = client.post(url).bearer_auth(KEY).json(&other);
    request.send().await.unwrap().error_for_status().unwrap();
    fixture.has(&["a", "b", "other"], None).await;

    fixture.sql("DELETE FROM TABLE WHERE id = 2").await;
    fixture.sql("INSERT INTO TABLE VALUES (3, 'c')").await;
    let control = fixture.world.control().unwrap();
    control.set_retention(&fixture.table, 1000).unwrap();
    fixture.world.lose_history(&fixture.table).await.unwrap();
    let host = fixture.spawn("run");
    fixture.has(&["a", "c", "other"], Some(&host)).await;
    assert!(host.output().contains("resyncing"), "{}", host.output());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a real server: cargo xtask test --only meilisearch"]
async fn other_documents_survive_a_kill_a_swap_a_snapshot_a_repair_and_retirement() {
    let mut fixture = Fixture::start().await;
    let other = serde_json::json!([
        { "mz_id": e2e::indexes::id_of(&9.into()), "id": 9, "v": "x" },
        { "mz_id": "same-key", "id": 1, "v": "y" },
        { "mz_id": "no-key", "v": "z" },
    ]);
    let documents = format!("indexes/{}/documents", fixture.table);
    let url = format!("{}/{documents}?primaryKey=mz_id", fixture.url);
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let request = client.post(url).bearer_auth(KEY).json(&other);
    request.send().await.unwrap().error_for_status().unwrap();
    fixture.has(&["x", "y", "z"], None).await;
    let refused = fixture.spawn("run").end(PATIENCE).await.unwrap();
    refused.assert(1, &["error[other-rows]"]);

    let config = edited(
        &std::fs::read_to_string(&fixture.config).unwrap(),
        "refuse",
        "keep",
    );
    let verify = "verify = { interval = '1s', repair = true, settle_time = '1s' }";
    std::fs::write(&fixture.config, format!("{config}\n{verify}")).unwrap();
    fixture
        .sql("INSERT INTO TABLE VALUES (1, 'a'), (2, 'b'), (3, 'c')")
        .await;
    let mut host = fixture.spawn("run");
    fixture
        .has(&["a", "b", "c", "x", "y", "z"], Some(&host))
        .await;
    // A put that the kill interrupts gives the sink no right to delete its document.
    host.until_logged("caught up").await;
    host.kill_9().unwrap();
    fixture.sql("DELETE FROM TABLE WHERE id = 2").await;
    fixture.succeeds("resnapshot --yes").await;
    let mut host = fixture.spawn("run");
    fixture.has(&["a", "c", "x", "y", "z"], Some(&host)).await;

    let name = &fixture.table;
    let drop = format!("DROP TABLE {name}");
    let create = format!("CREATE TABLE {name} (id int, v text)");
    fixture.world.sql(&[&drop, &create]).await.unwrap();
    fixture.sql("INSERT INTO TABLE VALUES (4, 'd')").await;
    fixture.has(&["d", "x", "y", "z"], Some(&host)).await;
    fixture.await_commits(2).await;
    let document = format!("{documents}/{}", e2e::indexes::id_of(&4.into()));
    fixture.request(Method::DELETE, &document).await.unwrap();
    host.until_logged("repaired 1 row in the target, beside 3 other rows")
        .await;
    fixture.succeeds("retire --yes").await;
    fixture.has(&["d", "x", "y", "z"], None).await;
}
