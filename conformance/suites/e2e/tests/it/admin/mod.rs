//! An operator looks at running sinks and steers them, with the commands and over HTTP.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod health;
pub(crate) mod prometheus;
mod status;
mod traces;

use std::path::Path;

use e2e::{Directory, Ended, Host, Kv, PATIENCE, Wait};
use reqwest::{Client, Method};
use serde_json::{Value, json};

pub(crate) const TOKEN: &str = "an-operator-0123456789";

pub(crate) fn client() -> Client {
    // Another test may have done it before.
    let _ = mz_sink_connect::tls::crypto_provider().install_default();
    Client::new()
}

/// Runs a command that looks for the processes that were started in this folder.
async fn command(folder: &Path, words: &str) -> Ended {
    let words: Vec<_> = words.split(' ').map(AsRef::as_ref).collect();
    let command = Host::start_with(&words, folder).unwrap();
    command.end(PATIENCE).await.unwrap()
}

/// Waits until the only sink, or the one of this name, is in a state.
async fn is(folder: &Path, name: &str, state: &str) -> Value {
    let mut wait = Wait::new(format!("{name} to be {state}"));
    loop {
        let listed = command(folder, "sinks --json").await.output;
        let sinks = listed
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok());
        let found = sinks
            .filter(|sink: &Value| sink["sink"] == name)
            .find(|sink| sink["state"] == state);
        if let Some(found) = found {
            return found;
        }
        wait.pending(listed).await.unwrap();
    }
}

/// The address on which a process says that it listens.
pub(crate) async fn address(host: &Host) -> String {
    let mut wait = Wait::new("the address in the log");
    loop {
        if let Some((_, rest)) = host.output().split_once("health are at ") {
            return rest
                .split([';', '\n', '"'])
                .next()
                .unwrap()
                .trim()
                .to_owned();
        }
        wait.pending(host.output()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_paused_sink_writes_nothing_and_goes_on_from_its_last_commit() {
    let kv = Kv::start("kv-rust").await.unwrap();
    let table = kv
        .world
        .table(&[("k", "int"), ("v", "text")])
        .await
        .unwrap();
    let mut host = kv.host(&table).unwrap();
    let insert = async |k: u32| {
        let insert = format!("INSERT INTO {} VALUES ({k}, 'v{k}')", table.name);
        kv.world.sql(&[&insert]).await.unwrap();
    };
    insert(1).await;
    kv.caught_up(&table, &mut host).await.unwrap();
    let file = kv.world.file("mz-wasm-sink.toml");
    let folder = file.parent().unwrap();

    let running = is(folder, "e2e", "running").await;
    assert_eq!(running["changes_committed"], 1, "{running}");
    assert_eq!(running["is_ready"], true, "{running}");
    let paused = command(folder, "pause e2e").await;
    assert!(
        paused
            .assert_clean()
            .contains("pausing after the write in flight")
    );
    is(folder, "e2e", "paused").await;
    let before = kv.stored().unwrap().unwrap();
    insert(2).await;
    kv.world.unsubscribed(&table).await.unwrap();
    let after = kv.stored().unwrap().unwrap();
    assert_eq!(after.frontier, before.frontier);
    command(folder, "restart e2e")
        .await
        .assert(1, &["error[paused]", "resume it instead"]);
    let again = command(folder, "pause e2e").await;
    assert!(again.assert_clean().contains("already paused"));

    command(folder, "resume run/e2e").await.assert_clean();
    kv.caught_up(&table, &mut host).await.unwrap();
    command(folder, "restart e2e").await.assert_clean();
    insert(3).await;
    kv.caught_up(&table, &mut host).await.unwrap();
    let log = command(folder, "logs e2e -n 1000").await;
    let log = log.assert_clean();
    assert!(
        log.contains("action completed for run/e2e action=pause by=user"),
        "{log}"
    );
    assert!(log.contains("claimed the sink"), "{log}");

    // The request to stop also reaches a sink that is paused.
    command(folder, "pause e2e").await.assert_clean();
    is(folder, "e2e", "paused").await;
    host.terminate().unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(0), "{}", ended.output);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_killed_process_leaves_nothing_that_disturbs_the_next() {
    let directory = Directory::new(1).await.unwrap();
    let root = directory.path("");
    let folder = root.parent().unwrap();
    let host = directory.serve(&[]).unwrap();
    is(folder, "s0", "running").await;
    host.kill_9().unwrap();
    let none = command(folder, "sinks").await;
    assert!(none.assert_clean().contains("no sink is running"));
    command(folder, "pause s0")
        .await
        .assert(2, &["no sink \"s0\" is running"]);
    let _host = directory.serve(&[]).unwrap();
    is(folder, "s0", "running").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_pause_outlasts_the_process() {
    let directory = Directory::new(1).await.unwrap();
    let root = directory.path("");
    let folder = root.parent().unwrap();
    let host = directory.serve(&[]).unwrap();
    is(folder, "s0", "running").await;
    command(folder, "pause acme/s0").await.assert_clean();
    is(folder, "s0", "paused").await;
    host.kill_9().unwrap();
    let mut host = directory.serve(&[]).unwrap();
    directory.insert(1, 1).await.unwrap();
    directory.caught_up(1, &mut host).await.unwrap();
    is(folder, "s0", "paused").await;
    // Its files can change meanwhile.
    directory.describe(0, "commit.interval = '1ms'").unwrap();
    directory.insert(0, 1).await.unwrap();
    crate::serve::reloaded(&directory, &mut host).await;
    is(folder, "s0", "paused").await;
    command(folder, "resume acme/s0").await.assert_clean();
    directory.caught_up(0, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_sink_that_cannot_run_says_why_and_starts_when_asked() {
    let directory = Directory::new(1).await.unwrap();
    let root = directory.path("");
    let folder = root.parent().unwrap();
    directory.write("sinks/acme/bad.toml", "sour").unwrap();
    let component = directory.path("sinks/acme/s0.wasm");
    std::fs::write(&component, "no component").unwrap();
    let mut host = directory.serve(&[]).unwrap();
    let bad = is(folder, "bad", "failed").await;
    let error = bad["last_error"]["text"].as_str().unwrap();
    assert!(error.contains("bad.toml:1"), "{bad}");
    let broken = is(folder, "s0", "failed").await;
    assert_eq!(broken["stuck"]["code"], "failed", "{broken}");
    let listed = command(folder, "sinks").await;
    let listed = listed.assert_clean();
    assert!(listed.contains("last error"), "{listed}");
    std::fs::copy(directory.kv.component(), &component).unwrap();
    command(folder, "restart acme/s0").await.assert_clean();
    directory.insert(0, 1).await.unwrap();
    directory.caught_up(0, &mut host).await.unwrap();
}

/// The host keeps the rows that a sink rejects. They are replayed while the sink runs.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn over_http_an_operator_steers_and_a_tenant_looks() {
    let directory = Directory::new(1).await.unwrap();
    directory.write("token", TOKEN).unwrap();
    directory.write("of-tenant", "a-tenant-0123456789").unwrap();
    directory
        .write(
            "serve.toml",
            "[admin]\nlisten = '127.0.0.1:0'\ntokens.ops.file = 'token'",
        )
        .unwrap();
    directory
        .add_tenant("acme", "status_token.file = '../of-tenant'")
        .unwrap();
    let mut host = directory.serve(&[]).unwrap();
    directory.insert(0, 1).await.unwrap();
    directory.caught_up(0, &mut host).await.unwrap();
    let address = address(&host).await;
    let client = client();
    let ask = async |method: Method, path: &str, token: &str, body: Value| {
        let request = client.request(method, format!("{address}{path}"));
        let answer = request.bearer_auth(token).json(&body).send().await.unwrap();
        let status = answer.status().as_u16();
        (status, answer.json::<Value>().await.unwrap())
    };
    let get = async |path: &str, token: &str| ask(Method::GET, path, token, Value::Null).await;
    let (_, all) = get("/api/v1/sinks", TOKEN).await;
    assert_eq!(all.as_array().unwrap().len(), 2);
    let (_, own) = get("/api/v1/sinks", "a-tenant-0123456789").await;
    assert_eq!(own.as_array().unwrap().len(), 1);
    let (_, settings) = get("/api/v1/sinks/acme/s0/settings", TOKEN).await;
    let text = settings.to_string();
    assert!(
        text.contains("source.object") && !text.contains("postgres://"),
        "{text}"
    );
    let (status, letters) = get("/api/v1/sinks/acme/s0/dead-letters", TOKEN).await;
    assert_eq!((status, letters), (200, json!([])));

    let path = "/api/v1/sinks/acme/s0/resnapshot";
    let (status, answer) = ask(Method::POST, path, TOKEN, json!({"views": []})).await;
    assert_eq!(status, 200, "{answer}");
    directory.insert(0, 2).await.unwrap();
    directory.caught_up(0, &mut host).await.unwrap();
    assert!(
        host.output().contains("a new snapshot was requested"),
        "{}",
        host.output()
    );
    for action in ["replay", "discard"] {
        let path = format!("/api/v1/sinks/acme/s0/dead-letters/{action}");
        let (status, answer) = ask(Method::POST, &path, TOKEN, json!({"ids": []})).await;
        assert!(status == 200 || answer["code"] == "dead-letter", "{answer}");
        directory.insert(0, 3 + action.len()).await.unwrap();
        directory.caught_up(0, &mut host).await.unwrap();
    }
    // Another token holds as soon as the file of the tenant has it.
    directory.add_tenant("acme", "").unwrap();
    host.until("the token to be refused", async |_| {
        get("/api/v1/sinks", "a-tenant-0123456789").await.0 == 401
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn what_cannot_be_used_is_told_at_the_start() {
    let directory = Directory::new(1).await.unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap();
    for (settings, says) in [
        (
            format!("listen = '{taken}'"),
            "choose another port, or stop the process that uses it",
        ),
        (
            "tokens.ops.env = 'MZ_NO_SUCH_VARIABLE'".into(),
            "admin.tokens.ops: the environment variable MZ_NO_SUCH_VARIABLE is not set",
        ),
        (
            "socket = 'serve.toml'".into(),
            "is not a socket\n  help: choose another path",
        ),
        ("tokens.ops = {}".into(), "set exactly one of env and file"),
    ] {
        let text = format!("[admin]\n{settings}");
        directory.write("serve.toml", &text).unwrap();
        let taken = std::net::TcpListener::bind(taken);
        let ended = directory.serve(&[]).unwrap().end(PATIENCE).await.unwrap();
        drop(taken);
        ended.assert(2, &["error[config]", says]);
    }
}

/// Otherwise the one that stands by would take over from the one that is paused.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_pause_holds_in_all_processes_with_the_sink() {
    let directory = Directory::new(1).await.unwrap();
    let process = "take_over_after = '1s'";
    directory.write("serve.toml", process).unwrap();
    let root = directory.path("");
    let folder = root.parent().unwrap();
    let mut first = directory.serve(&[]).unwrap();
    directory.insert(0, 1).await.unwrap();
    directory.caught_up(0, &mut first).await.unwrap();
    let mut second = directory.serve(&[]).unwrap();
    let standby = is(folder, "s0", "standing-by").await;
    assert_eq!(standby["stuck"], Value::Null, "{standby}");
    command(folder, "pause acme/s0").await.assert_clean();
    is(folder, "s0", "paused").await;
    let listed = command(folder, "sinks --json").await.assert_clean();
    let paused = listed
        .lines()
        .filter(|line| line.contains(r#""state":"paused""#));
    assert_eq!(paused.count(), 2, "{listed}");
    let (_, table, kv) = &directory.sinks[0];
    let before = kv.stored().unwrap().unwrap().frontier;
    directory.insert(0, 2).await.unwrap();
    kv.world.unsubscribed(table).await.unwrap();
    assert_eq!(kv.stored().unwrap().unwrap().frontier, before);
    command(folder, "resume acme/s0").await.assert_clean();
    directory.caught_up(0, &mut second).await.unwrap();
    assert!(first.runs().unwrap());
}
