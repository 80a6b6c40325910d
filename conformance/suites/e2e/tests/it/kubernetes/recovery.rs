//! A tenant recovers its Sink with its own token, through a pod that does not run it.

use e2e::kubernetes::{Cluster, NAMESPACE, Pod, eventually, namespace, secret, sink, tenant};
use e2e::{Ended, Host, PATIENCE, World, folder};
use serde_json::json;

const TOKEN: &str = "depot-recovers-0123456789";

/// Runs a command outside the pod.
async fn run(pod: &Pod, words: &str) -> Ended {
    let folder = folder().unwrap();
    let words = format!("{words} --server {}", pod.url);
    let words: Vec<_> = words.split(' ').map(AsRef::as_ref).collect();
    let host = Host::start_in(&words, folder.path(), &[("MZ_WASM_SINK_TOKEN", TOKEN)]);
    host.unwrap().end(PATIENCE).await.unwrap()
}

/// Starts two pods, and kills them at the end.
pub async fn check(cluster: &Cluster) {
    let world = World::simulated(materialize_sim::Options::default());
    let world = world.await.unwrap();
    let create = "CREATE TABLE t (k int, v text)";
    let insert = "INSERT INTO t VALUES (1, 'a')";
    world.sql(&[create, insert]).await.unwrap();
    let database = postgres_server::database().await.unwrap();
    let target = database.connect().await.unwrap();
    let mut secret = secret("depot", &postgres_server::database().await.unwrap().url());
    secret["stringData"]["token"] = TOKEN.into();
    let mut tenant = tenant("depot", world.url(), &database.url());
    let token = json!({ "file": { "secretKeyRef": { "name": "depot", "key": "token" } } });
    tenant["spec"]["recovery_token"] = token;
    let mut stock = sink("depot", "stock", "t");
    stock["spec"]["sink"] = json!({ "on_violation": "reject" });

    let mut pods = Vec::new();
    for name in ["left", "right"] {
        pods.push(cluster.start_pod(name).await.unwrap());
    }
    for pod in &mut pods {
        pod.ready().await.unwrap();
    }
    let resources = [namespace("depot"), secret, tenant.clone(), stock.clone()];
    cluster.plane.apply(&resources).await.unwrap();
    let status = cluster.wait_for(&stock, "Ready").await.unwrap()["status"].take();
    pods.sort_by_key(|pod| status["pod"] == pod.name);
    let other = &pods[0];
    let owner = &pods[1];
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let request = http.get(format!("{}/livez", other.url));
    let by_service = request.header("host", format!("mz-wasm-sink.{NAMESPACE}.svc:6880"));
    assert_eq!(by_service.send().await.unwrap().status(), 200);
    let until = async |pod: &Pod, words: &str, expected: &str| {
        let check = async || {
            let output = run(pod, words).await.output;
            Ok(output.contains(expected).then_some(()).ok_or(output))
        };
        eventually(check).await.unwrap();
    };
    let has_rows = async |count: usize| {
        let check = async || {
            let rows = target.query("TABLE stock", &[]).await?.len();
            Ok((rows == count).then_some(()).ok_or(format!("{rows} rows")))
        };
        eventually(check).await.unwrap();
    };
    has_rows(1).await;

    let rule = "ALTER TABLE stock ADD CONSTRAINT rule CHECK (v <> 'bad')";
    target.batch_execute(rule).await.unwrap();
    let insert = "INSERT INTO t VALUES (2, 'bad')";
    world.sql(&[insert]).await.unwrap();
    for pod in [owner, other] {
        until(pod, "dlq list stock", r#"{"k":"2"}"#).await;
    }
    assert!(!run(other, "sinks").await.output.contains("depot/stock"));
    let foreign = run(other, "dlq list shop/orders").await;
    foreign.assert(1, &["error[other-tenant]"]);

    let fix = "ALTER TABLE stock DROP CONSTRAINT rule; UPDATE stock SET v = 'wrong'";
    target.batch_execute(fix).await.unwrap();
    run(other, "dlq replay stock --all -y").await.assert_clean();
    has_rows(2).await;
    let repaired = run(other, "verify stock --repair -y").await.assert_clean();
    assert!(repaired.contains("1 row was rewritten"), "{repaired}");
    let damage = "DELETE FROM stock WHERE k = 2";
    target.batch_execute(damage).await.unwrap();
    run(other, "resnapshot stock -y").await.assert_clean();
    has_rows(2).await;

    // An update that names an ungranted connection is refused before the worker is replaced.
    stock["spec"]["sink"]["connection"] = "state".into();
    cluster.plane.apply(&[stock.clone()]).await.unwrap();
    let status = cluster.wait_for(&stock, "UpdateFailed").await.unwrap()["status"].take();
    assert_eq!(status["state"], "running");
    assert!(
        status.to_string().contains("is not granted to this sink"),
        "{status}"
    );

    tenant["spec"]
        .as_object_mut()
        .unwrap()
        .remove("recovery_token");
    cluster.plane.apply(&[tenant]).await.unwrap();
    for pod in [owner, other] {
        until(pod, "dlq list stock", "error[unauthorized]").await;
    }
}
