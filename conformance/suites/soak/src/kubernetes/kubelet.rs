//! Installs and upgrades the chart under a real kubelet, while rows change.
//!
//! This runs inside the namespaces of `cluster.sh`, where `/proc` shows only the cluster's processes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::kubernetes::{self, NAMESPACE, deploy_file, eventually};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::sleep;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use super::commits::CommitLog;

const SINKS: [&str; 4] = ["s0", "s1", "s2", "s3"];

/// 50 changes a second.
const CHANGE_INTERVAL: Duration = Duration::from_millis(20);

/// How long the new pods' compilers are frozen. It exceeds the minute that a failing pod gets.
const COMPILE_TIME: Duration = Duration::from_secs(75);

const MAX_GAP: Duration = Duration::from_secs(5);

/// The liveness probe fails after about 65 s, and a draining pod would get another 190 s.
const FROZEN_FOR: Duration = Duration::from_secs(120);

pub async fn run() -> Result<()> {
    let state = std::env::var("CLUSTER_STATE").context("run `cargo xtask test --only kubelet`")?;
    let materialize = connect(&std::env::var("MZ")?).await?;
    let target = connect(&std::env::var("PG")?).await?;
    let commits = CommitLog::follow(connect(&std::env::var("PG")?).await?);
    materialize
        .batch_execute("CREATE TABLE orders (k int, v text)")
        .await?;
    helm("install", "a").await?;
    create_sinks(Path::new(&state)).await?;
    println!("{} sinks run on 2 pods", SINKS.len());

    let started = Instant::now();
    tokio::select! {
        error = change(&materialize) => return error,
        upgraded = upgrade() => upgraded?,
    }
    compare(&materialize, &target).await?;
    commits.check()?;
    let ids = SINKS.map(|name| format!("acme.{name}"));
    let takeovers = commits.takeovers(&ids, started)?;
    let gap = commits.longest_gap(started);
    println!("upgrade: longest gap {gap:.1?}; at moves, {takeovers}");
    let events = kubectl("get events -n acme -o jsonpath={.items[*].reason}").await?;
    let log = kubectl("logs -l app.kubernetes.io/name=mz-wasm-sink --tail=-1").await?;
    ensure!(
        log.contains("resuming") && !log.contains("with a snapshot") && !events.contains("Gap"),
        "a sink has lost its history: {events}\n{log}"
    );
    ensure!(gap <= MAX_GAP, "a sink did not commit for {gap:?}");

    let pod = kubectl("get sink s0 -n acme -o jsonpath={.status.pod}").await?;
    commands_work_and_spare_the_pod(&pod).await?;
    a_frozen_container_is_replaced(&pod).await?;
    materialize
        .batch_execute("DELETE FROM orders WHERE k > 100")
        .await?;
    compare(&materialize, &target).await
}

async fn connect(url: &str) -> Result<Client> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Returns the standard output, or an error with the standard error.
async fn output(program: &str, arguments: &str) -> Result<String> {
    let mut command = Command::new(program);
    command.args(["-n", NAMESPACE]).args(arguments.split(' '));
    let output = command.kill_on_drop(true).output().await?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} {arguments}: {errors}");
    Ok(String::from_utf8(output.stdout)?)
}

async fn kubectl(arguments: &str) -> Result<String> {
    output("kubectl", arguments).await
}

/// Another `revision` replaces the pods.
async fn helm(command: &str, revision: &str) -> Result<()> {
    let values = "image.repository=registry.test/mz-wasm-sink,scratchSize=2Gi,\
                  resources.requests.cpu=100m,resources.requests.memory=256Mi";
    let chart = deploy_file("chart");
    let arguments = format!(
        "{command} sinks {chart} --create-namespace --set {values},podAnnotations.revision={revision}"
    );
    output("helm", &arguments).await.map(drop)
}

/// The connections to PostgreSQL use the default, `verify-full`, with a CA from the Secret.
async fn create_sinks(state: &Path) -> Result<()> {
    let mut secret = kubernetes::secret("acme", "postgres://unused");
    secret["stringData"]["ca"] = fs::read_to_string(state.join("pki/ca.crt"))?.into();
    let materialize = "postgres://acme:mz-one@materialize.test:6875/materialize?sslmode=disable";
    let mut tenant = kubernetes::tenant("acme", materialize, "");
    let ca_file = json!({ "secretKeyRef": { "name": "acme", "key": "ca" } });
    tenant["spec"]["secrets"] = json!({});
    tenant["spec"]["postgres"] = json!({
        "main": { "url": "postgres://sink:app-one@db.test/app", "ca_file": ca_file },
        "state": { "url": "postgres://acme:state-one@db.test/sink_state", "ca_file": ca_file },
    });
    let mut items = vec![kubernetes::namespace("acme"), secret, tenant];
    items.extend(SINKS.map(|name| kubernetes::sink("acme", name, "orders")));
    for item in items {
        let file = state.join("resource.json");
        fs::write(&file, item.to_string())?;
        let namespace = item["metadata"]["namespace"].as_str().unwrap_or(NAMESPACE);
        kubectl(&format!("apply -n {namespace} -f {}", file.display())).await?;
    }
    kubectl("rollout status deployment/mz-wasm-sink --timeout=5m").await?;
    kubectl("wait sinks --all -n acme --for=condition=Ready --timeout=5m").await?;
    Ok(())
}

/// Ends only with an error.
async fn change(materialize: &Client) -> Result<()> {
    let mut interval = tokio::time::interval(CHANGE_INTERVAL);
    for count in 0_u64.. {
        interval.tick().await;
        let sql = match count % 4 {
            0 => format!(
                "UPDATE orders SET v = 'u{count}' WHERE k = {}",
                count / 2 + 1
            ),
            1 => format!("DELETE FROM orders WHERE k = {}", count / 3),
            _ => format!("INSERT INTO orders VALUES ({count}, 'i')"),
        };
        materialize.batch_execute(&sql).await?;
    }
    Ok(())
}

/// Replaces the pods, and waits until the old ones have exited.
async fn upgrade() -> Result<()> {
    // A sink that is moving between the first pods may still need a compiler.
    sleep(Duration::from_secs(10)).await;
    let old = kubectl("get pods -o name").await?;
    helm("upgrade", "b").await?;
    let mut frozen: Option<Instant> = None;
    let started = Instant::now();
    while frozen.is_none_or(|since| since.elapsed() < COMPILE_TIME) {
        ensure!(started.elapsed() < 3 * COMPILE_TIME, "no pod has compiled");
        for (compiler, _) in processes("compile") {
            if kill(compiler, Signal::SIGSTOP).is_ok() {
                frozen.get_or_insert_with(Instant::now);
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
    for (compiler, _) in processes("compile") {
        kill(compiler, Signal::SIGCONT)?;
    }
    kubectl("rollout status deployment/mz-wasm-sink --timeout=5m").await?;
    let old = old.trim().replace('\n', " ");
    kubectl(&format!("wait {old} --for=delete --timeout=5m")).await?;
    kubectl("wait sinks --all -n acme --for=condition=Ready --timeout=5m").await?;
    Ok(())
}

/// The processes of the program that run a command, with their folders in `/proc`.
fn processes(command: &str) -> Vec<(Pid, PathBuf)> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let found = entries.filter_map(|entry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        let line = fs::read_to_string(entry.path().join("cmdline")).ok()?;
        (line.split('\0').nth(1) == Some(command)).then(|| (Pid::from_raw(id), entry.path()))
    });
    found.collect()
}

fn server_of(pod: &str) -> Result<(Pid, PathBuf)> {
    let mut servers = processes("serve").into_iter();
    let found = servers.find(|(_, folder)| {
        fs::read_to_string(folder.join("cmdline")).is_ok_and(|line| line.contains(pod))
    });
    found.with_context(|| format!("{pod} has no process"))
}

async fn container_status(pod: &str) -> Result<Value> {
    let status = format!("get pod {pod} -o jsonpath={{.status.containerStatuses[0]}}");
    Ok(serde_json::from_str(&kubectl(&status).await?)?)
}

async fn commands_work_and_spare_the_pod(pod: &str) -> Result<()> {
    let exec = async |command| kubectl(&format!("exec {pod} -- mz-wasm-sink {command}")).await;
    exec("verify acme/s0").await?;
    let refusal = format!("{:?}", exec("status").await);
    ensure!(refusal.contains("`sinks` lists"), "{refusal}");

    // Leave the container less memory than `verify` needs beside its reserve.
    let cgroups = fs::read_to_string(server_of(pod)?.1.join("cgroup"))?;
    let cgroup = cgroups
        .lines()
        .find_map(|line| line.split_once(":memory:/"));
    let cgroup = Path::new("/sys/fs/cgroup/memory").join(cgroup.context("no cgroup")?.1);
    let stat = fs::read_to_string(cgroup.join("memory.stat"))?;
    let used = stat
        .lines()
        .find_map(|line| line.strip_prefix("total_rss "));
    let used: u64 = used.context("no usage")?.parse()?;
    let limit = cgroup.join("memory.limit_in_bytes");
    let original = fs::read(&limit)?;
    fs::write(&limit, (used + (40 << 20)).to_string())?;
    let refusal = format!("{:?}", exec("verify acme/s0").await);
    let remote = verify_remotely(pod).await;
    fs::write(&limit, original)?;
    for refusal in [refusal, remote?] {
        ensure!(refusal.contains("its memory limit"), "{refusal}");
    }
    let status = container_status(pod).await?;
    ensure!(status["restartCount"] == 0, "{status}");
    println!("verify: it stopped at the container's memory limit, and the pod continued");
    Ok(())
}

/// Lets the pod's server run `verify`, and returns the error output.
async fn verify_remotely(pod: &str) -> Result<String> {
    let (server, folder) = server_of(pod)?;
    let token = fs::read_to_string(folder.join("root/run/secrets/mz-wasm-sink/token"))?;
    // Without TLS, the token may only go to a loopback address.
    let mut verify = Command::new("nsenter");
    verify.args(["--net", "--target", &server.to_string()]);
    verify.arg(Path::new(&std::env::var("MZWS_BIN")?).join("mz-wasm-sink"));
    verify.args(["verify", "acme/s0", "--server", "http://127.0.0.1:6880"]);
    let output = verify.env("MZ_WASM_SINK_TOKEN", token).output().await?;
    Ok(String::from_utf8_lossy(&output.stderr).into())
}

async fn a_frozen_container_is_replaced(pod: &str) -> Result<()> {
    let frozen = Instant::now();
    kill(server_of(pod)?.0, Signal::SIGSTOP)?;
    loop {
        let status = container_status(pod).await?;
        if status["restartCount"] == 1 && status["ready"] == true {
            break;
        }
        ensure!(frozen.elapsed() < FROZEN_FOR, "still frozen: {status}");
        sleep(Duration::from_secs(1)).await;
    }
    println!(
        "freeze: the container was replaced in {:.0?}",
        frozen.elapsed()
    );
    let files = fs::read_dir(server_of(pod)?.1.join("root/tmp"))?.flatten();
    let mirrors = files.filter(|file| file.path().join("tenants").exists());
    ensure!(
        mirrors.count() == 1,
        "the killed container's Secrets remain"
    );
    Ok(())
}

async fn rows(client: &Client, table: &str) -> Result<Vec<String>> {
    let messages = client
        .simple_query(&format!("SELECT k, v FROM {table}"))
        .await?;
    let rows = messages.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(format!("{:?}", [row.get(0), row.get(1)])),
        _ => None,
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort();
    Ok(rows)
}

async fn compare(materialize: &Client, target: &Client) -> Result<()> {
    for table in SINKS {
        eventually(async || {
            let expected = rows(materialize, "orders").await?;
            let is_equal = !expected.is_empty() && rows(target, table).await? == expected;
            Ok(is_equal
                .then_some(())
                .ok_or(format!("{table} differs from its view")))
        })
        .await?;
    }
    Ok(())
}
