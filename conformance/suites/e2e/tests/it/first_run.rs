//! What a new user does in an empty folder, with nothing but the program. `cargo xtask test-install`
//! runs these tests against an installed one.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod advice;
mod flags;
mod keys;
mod packages;
mod status;
mod typed_values;
mod urls;

use std::ffi::OsStr;
use std::fs;

use e2e::{Host, PATIENCE, World};
use tempfile::TempDir;

const CONFIG: &str = "mz-wasm-sink.toml";

/// An empty working directory, and a Materialize with the table `orders` and the view `totals`.
struct Shell {
    world: World,
    directory: TempDir,
    variables: Vec<(&'static str, &'static str)>,
}

impl Shell {
    async fn new() -> Self {
        let world = World::simulated(Default::default()).await.unwrap();
        let statements = [
            "CREATE TABLE orders (id int NOT NULL, item text NOT NULL) WITH (RETAIN HISTORY FOR '1h')",
            "INSERT INTO orders VALUES (1, 'tea')",
            "CREATE MATERIALIZED VIEW totals AS SELECT item, count(*) AS n FROM orders GROUP BY item",
        ];
        world.sql(&statements).await.unwrap();
        Self {
            world,
            directory: e2e::folder().unwrap(),
            variables: Vec::new(),
        }
    }

    fn start(&self, line: &str) -> Host {
        let words: Vec<_> = line.split(' ').map(OsStr::new).collect();
        let mut variables = vec![("MATERIALIZE_URL", self.world.url()), ("PGPASSWORD", "")];
        variables.extend(&self.variables);
        Host::start_from(
            self.directory.path(),
            &words,
            &self.world.file(""),
            &variables,
        )
        .unwrap()
    }

    /// Runs a command, checks its exit code and a part of its output, and returns the output.
    async fn expect(&self, line: &str, code: i32, part: &str) -> String {
        let ended = self.start(line).end(PATIENCE).await.unwrap();
        assert_eq!(ended.code, Some(code), "{line}: {}", ended.output);
        assert!(
            ended.output.contains(part),
            "{line}: no {part:?} in {}",
            ended.output
        );
        ended.output
    }

    async fn await_commit(&self, sink: &str, host: &mut Host) {
        host.until("a commit", async |_| {
            let export = self.start(&format!("checkpoint export {sink}"));
            export
                .end(PATIENCE)
                .await
                .unwrap()
                .output
                .contains("\"frontier\":\"")
        })
        .await;
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.directory.path().join(name)).unwrap()
    }

    fn is_empty(&self) -> bool {
        fs::read_dir(&self.directory).unwrap().next().is_none()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_demo_survives_a_kill_and_leaves_no_files() {
    let shell = Shell::new().await;
    let output = shell.expect("demo --json", 0, "\"equal\":true").await;
    assert!(
        output.contains("SIGKILL") && !output.contains("\"rows\":0"),
        "{output}"
    );
    assert!(output.contains("a resync wrote"), "{output}");
    assert!(output.contains("repaired 1 row"), "{output}");
    assert!(shell.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn new_writes_a_project_with_its_sdk_and_contract() {
    let shell = Shell::new().await;
    shell.expect("new s --lang rust", 0, "").await;
    assert!(shell.read("s/Cargo.toml").contains("sdk/rust"));
    let bindings = shell.read("s/sdk/rust/src/component.rs");
    let (_, path) = bindings.split_once("path: \"").unwrap();
    let (path, _) = path.split_once('"').unwrap();
    assert!(
        shell
            .read(&format!("s/sdk/rust/{path}/world.wit"))
            .contains("world plugin")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_run_without_a_file_is_killed_and_continued_from_the_file_of_init() {
    // Stored checkpoints depend on this derivation.
    const ID: &str = "orders-postgres-9297e12e";
    let mut shell = Shell::new().await;
    let database = postgres_server::database().await.unwrap();
    let client = database.connect().await.unwrap();
    let has_rows = async |count| {
        let rows = client.query("SELECT * FROM orders", &[]).await;
        rows.is_ok_and(|rows| rows.len() == count)
    };
    let role = database.name();
    let address = database.cluster().address();
    let login = format!("{role}:{}", postgres_server::PASSWORD);
    let to = format!("--to postgres://{login}@{address}/{role}");

    let sink = format!("postgres --from orders --key id {to}");
    let mut host = shell.start(&format!("run {sink}"));
    host.until("one row", async |_| has_rows(1).await).await;
    shell.expect(&format!("verify {sink}"), 0, "").await;
    shell.expect(&format!("status {sink}"), 0, ID).await;
    let log = host.kill_9().unwrap().output;
    assert!(log.contains(ID) && !log.contains(&login), "{log}");
    assert!(shell.is_empty());
    shell
        .expect(&format!("status {ID}"), 2, "unknown-sink")
        .await;

    let init = format!("init postgres --from public.orders --key ID {to}");
    let output = shell.expect(&init, 0, "set PGPASSWORD").await;
    assert!(output.contains("GRANT SELECT ON \"materialize\".\"public\".\"orders\" TO"));
    assert!(output.contains(&format!("ON SCHEMA public TO \"{role}\";")));
    assert!(shell.read(CONFIG).contains(ID) && !shell.read(CONFIG).contains(&login));
    shell
        .world
        .sql(&["INSERT INTO orders VALUES (2, 'cocoa')"])
        .await
        .unwrap();
    shell
        .variables
        .push(("PGPASSWORD", postgres_server::PASSWORD));
    let mut host = shell.start("run");
    host.until("two rows", async |_| has_rows(2).await).await;
    for name in ["postgres", CONFIG, ID, &format!("run/{ID}")] {
        shell.expect(&format!("status {name}"), 0, ID).await;
    }
    shell.expect("verify", 0, "").await;
    shell.expect("dlq list", 0, "no dead letters").await;
    shell.expect("pause", 0, ID).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn init_infers_a_proved_key_and_writes_a_short_file_that_runs() {
    let mut shell = Shell::new().await;
    let options = opensearch_sim::Options {
        authorization: Some("Basic dXNlcjpodW50ZXIy".into()),
        ..Default::default()
    };
    let opensearch = opensearch_sim::Server::start(options).await.unwrap();
    let receiver = event_receiver::Server::start().await.unwrap();
    shell
        .variables
        .push(("OPENSEARCH_LOGIN", "dXNlcjpodW50ZXIy"));
    for (sink, to) in [
        ("turbopuffer", shell.world.turbopuffer.url()),
        (
            "opensearch",
            opensearch.url().replace("//", "//user:hunter2@"),
        ),
        ("webhook", receiver.url() + "/hooks/{{row.item}}"),
    ] {
        let init = format!("init {sink} --from totals --to {to} --force");
        let output = shell.expect(&init, 0, "0 errors").await;
        let file = shell.read(CONFIG);
        assert!(
            file.lines().count() <= 30 && file.contains("key = [\"item\"]"),
            "{file}"
        );
        assert!(!(file + &output).contains("hunter2"));
        let mut host = shell.start("run");
        if sink == "webhook" {
            host.until("an event", async |_| !receiver.received().is_empty())
                .await;
            assert_eq!(receiver.received()[0].path, "/hooks/tea");
        } else {
            shell.await_commit(CONFIG, &mut host).await;
            shell.expect("verify", 0, "").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_finds_the_component_in_the_configuration() {
    let user = Shell::new().await;
    user.write("mz-wasm-sink.toml", "sink_id = 's'\ncomponent.file = 'turbopuffer'\nsource.object = 't'\n\
         grants.http = ['http://127.0.0.1:1']\nsink = { base_url = 'http://127.0.0.1:1', namespace = 'n' }");
    user.expect("dev --target turbopuffer", 0, "The sink reads \"t\"")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_arguments_get_advice_instead_of_a_prompt_or_a_file() {
    let mut shell = Shell::new().await;
    let to = format!("--to {}", shell.world.turbopuffer.url());
    for (line, code, advice) in [
        ("run", 2, "mz-wasm-sink init"),
        ("inspect postgress", 2, "postgres, turbopuffer"),
        ("init postgres", 2, "--from is missing"),
        ("init postgres --from totals", 2, "--to is missing"),
        (
            "init postgres --from totals TO",
            2,
            "must begin with postgres://",
        ),
        ("init turbopuffer --from orders TO", 2, "pass --key"),
        (
            "init turbopuffer --from orders TO --key no",
            2,
            r#"it has "id", "item""#,
        ),
        ("init turbopuffer --from absent TO", 1, "absent"),
        ("run own.wasm --from totals TO", 2, "own.wasm"),
        (
            "run turbopuffer --from totals TO -c f",
            2,
            "cannot be used with",
        ),
    ] {
        shell.expect(&line.replace("TO", &to), code, advice).await;
        assert!(shell.is_empty(), "{line}");
    }
    let own = "sink_id = 's'\nsource.object = 'orders'";
    shell.write(CONFIG, own);
    shell.expect("run", 2, "component.file: is missing").await;
    shell
        .expect(
            &format!("init turbopuffer --from totals {to}"),
            2,
            "--force",
        )
        .await;
    assert_eq!(shell.read(CONFIG), own);
    shell.variables.push(("MATERIALIZE_URL", ""));
    shell
        .expect(
            &format!("run turbopuffer --from totals {to}"),
            2,
            "requires MATERIALIZE_URL",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_wrong_server_database_or_setting_gets_advice() {
    let mut shell = Shell::new().await;
    let database = postgres_server::database().await.unwrap();
    let url = database.url();
    let absent = format!("{}/absent", url.rsplit_once('/').unwrap().0);
    let line = format!("run postgres --from totals --to {absent}");
    shell
        .expect(&line, 1, "help: create it, or correct the database in")
        .await;
    shell
        .variables
        .push(("MATERIALIZE_URL", url.to_owned().leak()));
    shell
        .expect(&line, 1, "does not identify itself as Materialize")
        .await;
    shell.write(CONFIG, "sink_id = 's'\nsource.objetc = 'orders'");
    shell.expect("run", 2, "help: rename it to `object`").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_built_in_sink_is_an_ordinary_component_that_a_file_overrides() {
    let shell = Shell::new().await;
    let example = shell
        .expect("example-config postgres", 0, "on_existing")
        .await;
    shell.write(CONFIG, &example);
    shell.expect("inspect", 0, "transactional").await;
    shell.write(
        CONFIG,
        &format!("limits.component.size = '1KiB'\n{example}"),
    );
    shell.expect("inspect", 2, "limits.component.size").await;

    shell.write("turbopuffer/in-a-folder", "");
    shell.expect("inspect turbopuffer", 0, "convergent").await;
    shell.write("postgres", "text");
    shell.expect("inspect postgres", 2, "WebAssembly").await;
    shell
        .expect("inspect builtin:postgres", 0, "transactional")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_runs_a_built_in_sink_that_commands_find_by_name() {
    let shell = Shell::new().await;
    let source = shell.world.url();
    let target = shell.world.turbopuffer.url();
    let tenant = format!(
        "objects = ['materialize.public.*']\nmaterialize.url = '{source}'\ngrants.http = ['{target}']\n\
         secrets.turbopuffer_api_key = {{ env = 'TURBOPUFFER_API_KEY', hosts = ['{target}'] }}"
    );
    for (name, enabled) in [("acme", true), ("other", false)] {
        shell.write(&format!("etc/tenants/{name}.toml"), &tenant);
        let sink = format!(
            "enabled = {enabled}\ncomponent.file = 'turbopuffer'\n\
             source = {{ object = 'materialize.public.orders', key = ['id'] }}\n\
             sink = {{ base_url = '{target}', namespace = '{name}' }}"
        );
        shell.write(&format!("etc/sinks/{name}/orders.toml"), &sink);
    }
    shell.write(
        "turbopuffer",
        "outside the tenant's folder, so it overrides nothing",
    );
    for file in ["live/serve.toml", "etc/serve.toml"] {
        shell.write(file, &crate::serve::shared_cache("turbopuffer"));
    }
    for folder in ["live/tenants", "live/sinks"] {
        fs::create_dir(shell.directory.path().join(folder)).unwrap();
    }
    shell
        .expect(
            "plan --config-dir live --from etc --out plan.json",
            0,
            "acme/orders",
        )
        .await;
    shell.expect("apply plan.json", 0, "").await;
    let mut host = shell.start("serve --config-dir live");
    shell.await_commit("acme/orders", &mut host).await;
    for (line, code, part) in [
        ("status acme/orders", 0, "acme.orders"),
        ("verify acme/orders", 0, ""),
        ("check acme/orders", 0, "0 errors"),
        ("inspect acme.orders", 0, "granted"),
        ("dlq list acme/orders", 0, "no dead letters"),
        (
            "dlq replay acme/orders --all",
            1,
            "acme/orders/dead-letters.jsonl is in use",
        ),
        (
            "dlq discard acme/orders --all",
            1,
            "acme/orders/dead-letters.jsonl is in use",
        ),
        ("dlq discard abc123 --all", 2, "cannot be used with --all"),
        ("dlq show acme/orders abc123", 2, "abc123"),
        ("retire orders --yes", 2, "several sinks"),
    ] {
        shell.expect(line, code, part).await;
    }
    host.kill_9().unwrap();
    shell.expect("status acme/orders", 2, "--config-dir").await;
    shell
        .expect("status acme/orders --config-dir live", 0, "acme.orders")
        .await;
    shell.write("live/sinks/acme/turbopuffer", "text");
    shell
        .expect("inspect acme/orders --config-dir live", 2, "WebAssembly")
        .await;
}
