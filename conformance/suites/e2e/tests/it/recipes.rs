//! The recipes of the manual, with a real ClickHouse, a real Chroma and the mock CRM.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::ffi::OsStr;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use e2e::{Ended, Host, World, edited};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

/// Only detects a hang.
const LIMIT: Duration = Duration::from_secs(3600);

/// A copy of an example, whose server has a free port.
struct Recipe {
    world: World,
    port: u16,
    server: Option<Child>,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

impl Recipe {
    async fn new(name: &str, usual_port: &str, table: &str) -> Self {
        let world = World::simulated(Default::default()).await.unwrap();
        let create = format!("CREATE TABLE {table} WITH (RETAIN HISTORY FOR '1h')");
        world.sql(&[&create]).await.unwrap();
        let mut copy = Command::new("cp");
        copy.arg("-r")
            .arg(root().join("sinks/examples").join(name).join("."));
        assert!(copy.arg(world.file("")).status().await.unwrap().success());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let recipe = Self {
            world,
            port,
            server: None,
        };
        let url = recipe.world.url().to_owned();
        recipe.edit("mz-wasm-sink.toml", |config| {
            let config = config.replace(usual_port, &format!(":{port}"));
            // The kit's own limits are too short for a debug build on a busy machine.
            format!(
                "materialize.url = '{url}'\ncomponent = {{ file = 'sink.wasm', cache_dir = 'cache' }}\n\
                 limits = {{ idle_timeout = '300s', call_timeout = '300s', cpu_timeout = '300s' }}\n{config}"
            )
        });
        recipe.build().await;
        recipe
    }

    fn edit(&self, file: &str, edit: impl FnOnce(&str) -> String) {
        let file = self.world.file(file);
        fs::write(&file, edit(&fs::read_to_string(&file).unwrap())).unwrap();
    }

    async fn build(&self) {
        let sdk = root().join("guest-sdk/python");
        let mut build = Command::new(sdk.join(".venv/bin/python"));
        build.args(["-m", "mz_sink.build", "--out", "sink.wasm"]);
        build.env("PYTHONPATH", sdk.join("src"));
        let status = build.current_dir(self.world.file("")).status().await;
        assert!(status.unwrap().success());
    }

    async fn serve(&mut self, program: impl AsRef<OsStr>, arguments: &str) {
        let arguments = arguments.replace("PORT", &self.port.to_string());
        let mut server = Command::new(program);
        server.args(arguments.split(' ')).kill_on_drop(true);
        server.stdout(Stdio::null()).stderr(Stdio::null());
        let server = server.current_dir(self.world.file("")).spawn().unwrap();
        let server = self.server.insert(server);
        e2e::until("the server to listen", async || {
            assert_eq!(server.try_wait().unwrap(), None);
            std::net::TcpStream::connect(("127.0.0.1", self.port)).is_ok()
        })
        .await;
    }

    async fn request(&self, path: &str, body: Option<String>) -> String {
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let url = format!("http://127.0.0.1:{}{path}", self.port);
        let request = match body {
            Some(body) => client.post(url).body(body),
            None => client.get(url),
        };
        let response = request.send().await.unwrap().error_for_status();
        response.unwrap().text().await.unwrap()
    }

    async fn sql(&self, sql: &str) {
        self.world.sql(&[sql]).await.unwrap();
    }

    async fn run(&self, line: &str) -> Ended {
        let words: Vec<_> = line.split(' ').map(OsStr::new).collect();
        let folder = self.world.file("");
        let variables = [("OPENAI_API_KEY", "a-key-of-the-test")];
        let host = Host::start_from(&folder, &words, &folder, &variables);
        host.unwrap().end(LIMIT).await.unwrap()
    }

    async fn passes_the_kit(&self) {
        let share = if e2e::is_full() {
            ""
        } else {
            " --calls 1 --random 2"
        };
        let ended = self.run(&format!("test sink.wasm{share}")).await;
        ended.assert(0, &["tests passed ("]);
        for unwanted in ["note:", "left in the target"] {
            assert!(!ended.output.contains(unwanted), "{}", ended.output);
        }
    }

    /// Replaces a part of the sink, which must then fail a test.
    async fn fails_with(&self, (right, wrong): (&str, &str), test: &str, rule: &str) {
        self.edit("sink.py", |source| edited(source, right, wrong));
        self.build().await;
        let ended = self.run(&format!("test sink.wasm --only {test}")).await;
        ended.assert(1, &[rule]);
    }
}

const CLICKHOUSE: &str = "<yandex><logger><level>none</level></logger><http_port>PORT</http_port>\
    <listen_host>127.0.0.1</listen_host><path>./data/</path><mark_cache_size>5368709120</mark_cache_size>\
    <profiles><default/></profiles><quotas><default/></quotas><users><default><password/>\
    <networks><ip>127.0.0.1</ip></networks><profile>default</profile><quota>default</quota></default></users>\
    </yandex>";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ClickHouse"]
async fn clickhouse_rejects_one_bad_row_and_keeps_no_table_of_a_test() {
    let table = "customers (id bigint NOT NULL, name text, country text NOT NULL)";
    let mut recipe = Recipe::new("clickhouse", ":8123", table).await;
    let config = CLICKHOUSE.replace("PORT", &recipe.port.to_string());
    fs::write(recipe.world.file("server.xml"), config).unwrap();
    let program = "/usr/sbin/clickhouse-server";
    recipe.serve(program, "--config-file=server.xml").await;
    recipe.passes_the_kit().await;
    assert_eq!(recipe.request("/", Some("SHOW TABLES".into())).await, "");

    let rows = "(1, 'Ann', 'DE'), (2, 'Bo', 'Germany'), (3, NULL, 'FR'), (4, 'Di', 'US')";
    recipe
        .sql(&format!("INSERT INTO customers VALUES {rows}"))
        .await;
    let loaded = recipe.run("run --once").await;
    loaded.assert(4, &["retries=0", "dead_letters=1"]);
    recipe.sql("DELETE FROM customers WHERE id = 4").await;
    recipe.run("run --once").await.assert(4, &[]);
    recipe.run("verify").await.assert(0, &[]);
    let ids = "SELECT id FROM customers FINAL WHERE NOT deleted ORDER BY id";
    assert_eq!(recipe.request("/", Some(ids.into())).await, "1\n3\n");

    let unchecked = (
        "response.raise_for_status()\n",
        "print(response.status_code)\n",
    );
    recipe
        .fails_with(unchecked, "changes/unauthorized", "check-answers")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chroma"]
async fn chroma_embeds_only_changed_texts_and_follows_a_new_model() {
    let table = "articles (id bigint NOT NULL, body text NOT NULL)";
    let mut recipe = Recipe::new("chroma", ":8000", table).await;
    let program = std::env::var_os("CHROMA").unwrap();
    recipe
        .serve(program, "run --host 127.0.0.1 --port PORT")
        .await;
    recipe.passes_the_kit().await;

    let embeddings = turbopuffer_sim::Server::start(Default::default())
        .await
        .unwrap();
    recipe.edit("mz-wasm-sink.toml", |config| {
        config.replace("https://api.openai.com", &embeddings.url())
    });
    let embedded = async |line: &str| {
        embeddings.start_recording();
        recipe.run(line).await.assert(0, &[]);
        let inputs = embeddings.take_recording().into_iter().map(|request| {
            let body: Value = serde_json::from_slice(request.body.as_ref()).unwrap();
            body["input"].as_array().unwrap().len()
        });
        inputs.sum::<usize>()
    };
    recipe
        .sql("INSERT INTO articles VALUES (1, 'tea'), (2, ''), (3, 'cocoa')")
        .await;
    assert_eq!(embedded("run --once").await, 3);
    assert_eq!(embedded("run --once").await, 0);
    recipe
        .sql("UPDATE articles SET body = 'coffee' WHERE id = 1")
        .await;
    let control = recipe.world.control().unwrap();
    control.compact("articles", u64::MAX).unwrap();
    assert_eq!(embedded("run --once").await, 1);

    recipe.edit("mz-wasm-sink.toml", |config| {
        edited(config, "3-small", "3-large")
    });
    let refused = recipe.run("run --once").await;
    refused.assert(1, &["sink.model changed", "resnapshot"]);
    recipe.run("resnapshot --yes").await.assert(0, &[]);
    assert_eq!(embedded("run --once").await, 3);
    recipe.run("verify").await.assert(0, &[]);

    let unchecked = (
        "json=body).raise_for_status()",
        "json=body).raise_for_status(401)",
    );
    recipe
        .fails_with(unchecked, "changes/unauthorized", "FAIL")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Python SDK's compiler"]
async fn a_crm_row_waits_for_its_contact_and_nothing_is_deleted() {
    let table = "accounts (email text NOT NULL, plan text, seats bigint NOT NULL)";
    let mut recipe = Recipe::new("crm", ":7071", table).await;
    recipe.serve("python3", "mock_crm.py serve PORT").await;
    recipe.passes_the_kit().await;

    let create = async |email: &str| {
        let contacts = json!([{ "email": email, "owner": "sam" }]).to_string();
        recipe.request("/contacts", Some(contacts)).await;
    };
    create("ann").await;
    recipe
        .sql("INSERT INTO accounts VALUES ('ann', 'team', 5), ('bo', 'free', 1)")
        .await;
    let run = "run --once --set verify.interval=1ms --set verify.settle_time=0s";
    recipe.run(run).await.assert(0, &["dead_letters=1"]);
    recipe
        .run("verify")
        .await
        .assert(0, &["1 differs because of dead letters"]);
    create("bo").await;
    recipe.sql("DELETE FROM accounts WHERE email = 'ann'").await;
    recipe.run(run).await.assert(0, &["repaired"]);
    recipe.run("verify").await.assert(0, &[]);
    let page: Value = serde_json::from_str(&recipe.request("/contacts", None).await).unwrap();
    let contacts = json!([
        { "id": 1, "email": "ann", "owner": "sam", "plan": "team", "seats": 5 },
        { "id": 2, "email": "bo", "owner": "sam", "plan": "free", "seats": 1 },
    ]);
    assert_eq!(page["contacts"], contacts);

    // The SDK stops for a response that the sink ignores, but not for one that it has read.
    recipe.edit("sink.py", |source| {
        edited(source, "json=updates).raise_for_status()", "json=updates)")
    });
    recipe.build().await;
    let ignoring = recipe.run("test sink.wasm --only changes/unauthorized");
    ignoring.await.assert(0, &["passed"]);
    let unchecked = ("json=updates)", "json=updates).ok");
    recipe
        .fails_with(unchecked, "changes/unauthorized", "check-answers")
        .await;
    let overwriting = (r#"{"id": ids"#, r#"{"owner": None, "id": ids"#);
    recipe
        .fails_with(overwriting, "inserts", "other-fields")
        .await;
}
