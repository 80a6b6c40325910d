//! The sinks on moto and on Google's emulator, read with the vendors' own clients.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;

use e2e::PATIENCE;
use queue_sim::GoogleEmulator;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use super::{FIFO, Site, TOPIC, stop};

const KEYS: usize = 12;
const TEXT: &str = "é😀\u{ffff}\"";

/// Inserts, updates and deletes every key, and checks what `vendors.py` reads.
async fn assert_delivered(site: &Site, origin: &str, transport: &str) {
    let sink = site.service.sink();
    let mut client = Command::new(official_clients::python_interpreter().unwrap())
        .args(["-c", include_str!("vendors.py"), sink, origin, transport])
        .arg((3 * KEYS).to_string())
        .env_clear()
        .env("HOME", site.world.file(""))
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(client.stdout.take().unwrap()).lines();
    let url = tokio::time::timeout(PATIENCE, lines.next_line()).await;
    let url = url.unwrap().unwrap().expect("a URL");
    assert!(url.starts_with("http://127.0.0.1:"), "{url}");

    let rows: Vec<_> = (0..KEYS).map(|key| format!("('{key}', 'new')")).collect();
    site.sql(&format!("INSERT INTO a VALUES {}", rows.join(",")))
        .await;
    let flags = format!("{sink} --from a --key k --to {url}");
    site.command(&format!("check {flags}")).await.assert_clean();
    let mut host = site.start(&format!("run {flags}"));
    let export = format!("checkpoint export {flags}");
    host.until("a commit", async |_| {
        site.command(&export).await.says(r#""frontier":""#)
    })
    .await;
    site.sql(&format!("UPDATE a SET v = '{TEXT}'")).await;
    site.sql("DELETE FROM a").await;

    drop(client.stdin.take());
    let line = tokio::time::timeout(PATIENCE, lines.next_line()).await;
    let line = line.unwrap_or_else(|_| panic!("messages are missing\n{}", host.output()));
    stop(host).await;
    let messages: Vec<(String, Value, Value)> =
        serde_json::from_str(&line.unwrap().unwrap()).unwrap();
    let mut keys = BTreeMap::<_, (BTreeSet<_>, Vec<_>)>::new();
    for (group, attributes, event) in messages {
        for name in ["view", "op", "idempotency_key"] {
            assert!(attributes[name].is_string() && attributes[name] == event[name]);
        }
        let (groups, changes) = keys.entry(event["row"]["k"].to_string()).or_default();
        groups.insert(group);
        changes.push(json!([event["op"], event["row"]["v"]]));
    }
    assert_eq!(keys.len(), KEYS);
    for (groups, changes) in keys.into_values() {
        assert!(groups.len() == 1 && !groups.contains(""), "{groups:?}");
        assert_eq!(
            json!(changes),
            json!([["put", "new"], ["put", TEXT], ["delete", null]])
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the vendors' clients"]
async fn boto3_reads_each_key_in_order_from_moto() {
    assert_delivered(&Site::new(FIFO).await, "", "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the vendors' clients"]
async fn googles_client_reads_each_key_in_order_from_the_fake() {
    let site = Site::new(TOPIC).await;
    site.server.delete(site.queue);
    assert_delivered(&site, &site.server.url(), "rest").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Google's emulator: cargo xtask test --only pubsub"]
async fn googles_client_reads_each_key_in_order_from_googles_emulator() {
    let emulator = GoogleEmulator::start().await.unwrap();
    let emulator = emulator.expect("gcloud with the component pubsub-emulator");
    assert_delivered(&Site::new(TOPIC).await, &emulator.url(), "grpc").await;
}
