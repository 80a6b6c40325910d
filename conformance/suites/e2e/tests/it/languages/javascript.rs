//! JavaScript sinks that use standard globals, npm packages and `defineSink`.

use std::path::Path;
use std::process::Command;

use e2e::{Host, Kv, PATIENCE, Table, World, edited, guest};
use kv_sim::{Fault, FaultRule};
use serde_json::json;

const LIBRARIES: &str = "libraries-javascript";

/// Makes a first start call `clear`, instead of looking for other writers' rows with `list`.
const CLEARS: &str = "target.other_rows = 'replace'";
const MINIMAL: &str = "minimal-typescript";

/// A response that no test waits for.
const HELD: Fault = Fault::Delay { ms: 3_600_000 };

/// A configuration in which the host keeps the checkpoint.
fn config(world: &World, component: &Path, table: &Table, url: &str, sink: &str) -> String {
    let config = world.config_for(component, table, url, sink).unwrap();
    let store = json!(format!("file:{}", world.file("checkpoint").display()));
    format!("checkpoint.store = {store}\n{config}")
}

fn spawn(world: &World, component: &Path, config: &str, command: &str) -> Host {
    let file = world.config_file(config).unwrap();
    let mut arguments: Vec<_> = command.split(' ').map(AsRef::as_ref).collect();
    arguments.extend([component.as_os_str(), "--config".as_ref(), file.as_os_str()]);
    Host::start_with(&arguments, &world.file("")).unwrap()
}

async fn table(world: &World) -> Table {
    let columns = [("k", "bigint"), ("v", "float8")];
    let table = world.table(&columns).await.unwrap();
    let rows = "(9007199254740993, '-0'), (2, 'NaN'), (3, 1.5)";
    let insert = format!("INSERT INTO {} VALUES {rows}", table.name);
    world.sql(&[&insert]).await.unwrap();
    table
}

fn rule(path: &str, fault: Fault) -> FaultRule {
    FaultRule {
        method: None,
        path: Some(path.into()),
        skip: 0,
        times: u64::MAX,
        fault,
    }
}

/// The texts of all stored values.
fn stored(kv: &Kv) -> Vec<String> {
    let stores = kv.server.all().into_values();
    let values = stores.flat_map(|store| store.values.into_values());
    values.map(|value| value.get().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn timers_fetch_and_abort_work_and_each_instance_has_its_own_randomness() {
    let mut random = Vec::new();
    for _ in 0..2 {
        let kv = Kv::start(LIBRARIES).await.unwrap();
        kv.server.add_faults([rule("/stores/s/slow", HELD)]);
        let url = kv.server.url();
        let table = table(&kv.world).await;
        let sink = format!("client = \"platform\"\nurl = \"{url}/stores/s\"\n");
        let config = config(&kv.world, kv.component(), &table, &url, &sink);
        let config = format!("{CLEARS}\n{config}");
        let ended = kv.host_with(&config).unwrap().end(PATIENCE).await.unwrap();
        let says = [
            "timers=microtask,timeout,interval,interval ",
            "aborted=AbortError,TimeoutError ",
            "fetched=204,é🦀,é🦀,300 ",
            "later=true ",
            "from the console",
        ];
        ended.assert(1, &says);
        let (_, values) = ended.output.rsplit_once("random=").unwrap();
        random.push(values.split('/').map(str::to_owned).collect::<Vec<_>>());
    }
    assert_eq!(random[0].len(), 3);
    for (first, second) in random[0].iter().zip(&random[1]) {
        assert_ne!(first, second);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn a_request_can_also_be_aborted_when_the_world_imports_http() {
    let kv = Kv::start("trouble-javascript").await.unwrap();
    kv.server.add_faults([rule("/stores/s/slow", HELD)]);
    let config = kv.config(&table(&kv.world).await).unwrap();
    let config = format!("{config}in = \"open\"\ntrouble = \"abort\"\n");
    let ended = kv.host_with(&config).unwrap().end(PATIENCE).await.unwrap();
    ended.assert(1, &["404 TimeoutError"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn the_official_turbopuffer_client_writes_reads_and_retires() {
    let world = World::start().await.unwrap();
    let component = guest(LIBRARIES).unwrap();
    let table = table(&world).await;
    let url = world.turbopuffer.url();
    let sink = format!("client = \"turbopuffer\"\nurl = \"{url}\"\n");
    let config = edited(
        &config(&world, &component, &table, &url, &sink),
        &format!("http = [\"{url}\"]"),
        &format!("http = [{{ url = \"{url}\", headers = [\"x-stainless-*\"] }}]"),
    );
    let config = edited(&config, "[commit]", "[commit]\nmaintenance_interval = '1s'");
    let count = async || {
        let url = format!("{url}/v2/namespaces/{}/query", table.name);
        let request = reqwest::Client::new().post(url).bearer_auth(e2e::API_KEY);
        let query = json!({ "rank_by": ["id", "asc"], "top_k": 10 });
        let response = request.json(&query).send().await.unwrap();
        let page: serde_json::Value = response.json().await.unwrap();
        page["rows"].as_array().map(Vec::len)
    };
    let mut host = spawn(&world, &component, &config, "run");
    host.until("three rows", async |_| count().await == Some(3))
        .await;
    let delete = format!("DELETE FROM {} WHERE k = 3", table.name);
    world.sql(&[&delete]).await.unwrap();
    host.until("two rows", async |_| count().await == Some(2))
        .await;
    let is_maintained = async |host: &Host| host.output().contains("maintained at a bigint");
    host.until("maintenance", is_maintained).await;
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap().assert_clean();
    for command in ["verify", "retire --yes"] {
        let host = spawn(&world, &component, &config, command);
        host.end(PATIENCE).await.unwrap().assert_clean();
    }
    assert_eq!(count().await, None);
}

/// Starts the fixture with one of the clients in its `plain.js`, on a table with this many rows.
async fn plain(kv: &Kv, client: &str, rows: usize, limits: &str) -> Host {
    let table = kv.world.table(&[("k", "int")]).await.unwrap();
    let values: Vec<_> = (0..rows).map(|k| format!("({})", 77_000 + k)).collect();
    let insert = format!("INSERT INTO {} VALUES {}", table.name, values.join(", "));
    kv.world.sql(&[&insert]).await.unwrap();
    let url = kv.server.url();
    let sink = format!("client = \"{client}\"\nurl = \"{url}/stores/s\"\n");
    let config = config(&kv.world, kv.component(), &table, &url, &sink);
    let config = edited(&config, "[limits]\n", &format!("[limits]\n{limits}\n"));
    kv.host_with(&config).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn a_request_for_each_row_stays_within_the_limits_and_leaks_no_handles() {
    let kv = Kv::start(LIBRARIES).await.unwrap();
    // More than one full call. A handle for each request, timer or turn would exceed the limit.
    let rows = if e2e::is_full() { 60_000 } else { 1200 };
    let mut host = plain(&kv, "each", rows, "handles = 100\nhttp_exchanges = 50").await;
    for step in 1..=10 {
        host.until("a tenth of the rows", async |_| {
            stored(&kv).len() >= step * rows / 10
        })
        .await;
    }
    host.terminate().unwrap();
    let output = host.end(PATIENCE).await.unwrap().assert_clean();
    let expected = [format!("rows={rows} "), "retries=0 ".to_owned()];
    assert!(
        expected.iter().all(|text| output.contains(text)),
        "{output}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn a_write_that_may_have_lost_rows_fails_and_its_error_quotes_none() {
    let unavailable = Fault::Status {
        code: 503,
        retry_after_s: None,
    };
    for (client, says) in [
        ("unawaited", "put returned while a request was still open"),
        ("unchecked", "failed with status 503"),
        ("throws", "put threw RangeError (in throws (src/plain.js:"),
    ] {
        let kv = Kv::start(LIBRARIES).await.unwrap();
        kv.server.add_faults([rule("/stores", unavailable)]);
        let mut host = plain(&kv, client, 2, "").await;
        host.until_logged(says).await;
        let output = host.output();
        assert!(output.contains("trying again"), "{output}");
        assert!(!output.contains("\"k\":77"), "{output}");
        let config = std::fs::read_to_string(kv.world.file("mz-wasm-sink.toml")).unwrap();
        let status = spawn(&kv.world, kv.component(), &config, "status --failure");
        let shown = status.end(PATIENCE).await.unwrap().assert_clean();
        let expected = match client {
            "unchecked" => "ordered by a fault rule",
            "throws" => "\ntrace:\n",
            _ => "write",
        };
        assert!(shown.contains(expected), "{shown}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn the_short_form_rejects_a_single_row() {
    let kv = Kv::start(LIBRARIES).await.unwrap();
    let mut host = plain(&kv, "rejects", 3, "").await;
    host.until("two rows", async |_| stored(&kv).len() == 2)
        .await;
    host.terminate().unwrap();
    let output = host.end(PATIENCE).await.unwrap().assert_clean();
    assert!(output.contains("dead_letters=1"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn the_host_signs_the_requests_of_aws_clients() {
    let world = World::start().await.unwrap();
    let receiver = event_receiver::Server::start().await.unwrap();
    let list = "<ListBucketResult><Contents><Key>old</Key></Contents></ListBucketResult>";
    receiver.order([event_receiver::Fault::Refuse {
        status: 200,
        header: ("content-type", "application/xml"),
        body: list,
    }]);
    let component = guest(LIBRARIES).unwrap();
    let table = table(&world).await;
    let url = receiver.url();
    std::fs::write(world.file("key"), "an-invented-key").unwrap();
    let key = json!(world.file("key"));
    let sink = format!(
        "client = 'aws'\nurl = '{url}'\n[secrets.aws]\nfile = {key}\n[signing.aws]\n\
         type = 'aws-v4'\nsecret = 'aws'\naccess_key_secret = 'aws'\nregion = 'eu-west-1'\n\
         service = 's3'\nhosts = ['{url}']\n"
    );
    let config = edited(
        &config(&world, &component, &table, &url, &sink),
        &format!("http = [\"{url}\"]"),
        &format!("http = [{{ url = \"{url}\", headers = [\"x-amz-*\"] }}]"),
    );
    let config = format!("{CLEARS}\n{config}");
    let mut host = spawn(&world, &component, &config, "run");
    host.until("seven requests", async |_| receiver.received().len() >= 7)
        .await;
    host.terminate().unwrap();
    let output = host.end(PATIENCE).await.unwrap().assert_clean();
    assert!(output.contains("retries=0 "), "{output}");
    let received = receiver.received();
    let deleted = format!("/{}/old", table.name);
    assert!(received[0].path.starts_with(&deleted), "{received:?}");
    for request in received {
        let signature = "AWS4-HMAC-SHA256 Credential=an-invented-key/";
        let is_signed = request.header("authorization").starts_with(signature);
        assert!(is_signed, "{request:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn the_failures_of_fetch_become_errors_of_the_contract() {
    let status = |code| Fault::Status {
        code,
        retry_after_s: None,
    };
    for (fault, granted_path, code, is_permanent) in [
        (status(400), "", "http-400", true),
        // The host would wait out a 429 itself.
        (status(503), "", "http-503", false),
        (Fault::Cut, "", "maybe-sent", false),
        (Fault::Cut, "/other", "http-denied", true),
    ] {
        let kv = Kv::start(MINIMAL).await.unwrap();
        kv.server.add_faults([rule("/stores", fault)]);
        let url = kv.server.url();
        let table = table(&kv.world).await;
        let sink = format!("url = \"{url}/stores/s\"\n");
        let granted = format!("{url}{granted_path}");
        let config = config(&kv.world, kv.component(), &table, &granted, &sink);
        let mut host = kv.host_with(&config).unwrap();
        if is_permanent {
            let ended = host.end(PATIENCE).await.unwrap();
            ended.assert(1, &["error[sink-permanent]", code]);
        } else {
            let says = [code, "trying again", "sink-retryable"];
            let is_retried =
                async |host: &Host| says.iter().all(|text| host.output().contains(text));
            host.until("a retry", is_retried).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute: cargo xtask test --only slow"]
async fn slow_a_component_built_with_the_defaults_of_componentize_js_runs() {
    let kv = Kv::start(MINIMAL).await.unwrap();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let fixture = root.join("conformance/fixtures/guests/plain-javascript");
    // The tool does not follow symbolic links.
    let wit = kv.world.file("wit");
    let component = kv.world.file("plain.wasm");
    let mut copy = Command::new("cp");
    let copied = copy.arg("-RL").arg(fixture.join("wit")).arg(&wit).status();
    assert!(copied.unwrap().success());
    let mut tool =
        Command::new(root.join("guest-sdk/javascript/node_modules/.bin/componentize-js"));
    tool.arg(fixture.join("sink.js")).arg("--wit").arg(&wit);
    let built = tool.arg("--out").arg(&component).output().unwrap();
    assert!(built.status.success(), "{built:?}");

    let url = kv.server.url();
    let table = table(&kv.world).await;
    let sink = format!("url = \"{url}/stores/s\"\n");
    let config = config(&kv.world, &component, &table, &url, &sink);
    let mut host = spawn(&kv.world, &component, &config, "run");
    let row = r#"{"k":"9007199254740993","v":-0.0}"#;
    host.until("the row", async |_| stored(&kv).concat().contains(row))
        .await;
    let output = host.output();
    assert!(output.contains("opened without the SDK"), "{output}");
}
