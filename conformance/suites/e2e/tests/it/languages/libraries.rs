//! Ordinary libraries of Python and Go work in a sink, and send real requests through the host.

use std::time::{SystemTime, UNIX_EPOCH};

use e2e::{Ended, Kv, PATIENCE, edited};
use serde_json::{Value, json};

/// Runs a fixture until its first write ends it.
async fn run(kv: &Kv, settings: &str) -> Ended {
    let table = kv.world.table(&[("k", "int")]).await.unwrap();
    let url = kv.server.url();
    let sink = format!("in = \"write\"\nurl = \"{url}\"\n{settings}\n");
    let config = kv.world.config_for(kv.component(), &table, &url, &sink);
    // A sink that leaked handles, or did not queue its requests, would exceed these.
    let limits = "[limits]\nhandles = 100\nhttp_exchanges = 16\n";
    let config = edited(&config.unwrap(), "[limits]\n", limits);
    let host = kv.host_with(&config).unwrap();
    host.end(PATIENCE).await.unwrap()
}

fn stored(kv: &Kv, store: &str, key: &str) -> Value {
    let contents = kv.server.contents(store).unwrap();
    serde_json::from_str(contents.values[key].get()).unwrap()
}

/// Checks the time in `time SECONDS, random WORDS.`, and returns the words.
pub(super) fn random_words(output: &str) -> Vec<String> {
    let (before, after) = output.rsplit_once(", random ").unwrap();
    let seconds: u64 = before.rsplit(' ').next().unwrap().parse().unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    assert!(now.as_secs().abs_diff(seconds) < 600, "{output}");
    let words = after.split('.').next().unwrap().split(' ');
    words.map(str::to_owned).collect()
}

/// Runs the fixture twice. Each client stores a value, reads it, and stores what it has read.
async fn round_trips(component: &str, clients: &[&str]) -> (Kv, Ended) {
    let mut runs = Vec::new();
    for _ in 0..2 {
        let kv = Kv::start(component).await.unwrap();
        let ended = run(&kv, "trouble = \"libraries\"").await;
        ended.assert(1, &["done", ", random "]);
        for client in clients {
            assert_eq!(stored(&kv, client, "received"), "é", "{client}");
        }
        runs.push((kv, ended));
    }
    let [first, second] = [0, 1].map(|run| random_words(&runs[run].1.output));
    for (first, second) in first.iter().zip(&second) {
        assert_ne!(first, second, "a seed was fixed by the build");
    }
    runs.remove(0)
}

/// The fixtures request a path with a row value in it, which libraries quote in their errors.
async fn failures_are_permanent(kv: &Kv, settings: &str) {
    for (trouble, code) in [("status", "-404"), ("denied", "http-denied")] {
        let ended = run(kv, &format!("trouble = \"{trouble}\"\n{settings}")).await;
        ended.assert(1, &[code]);
        let error = ended.error();
        assert!(!error.contains("canary-row"), "{error}");
        assert!(!ended.output.contains("trying again"), "{}", ended.output);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn python_has_its_standard_library_and_http_clients() {
    let clients = ["urllib", "urllib3", "requests", "httpx"];
    let (kv, ended) = round_trips("trouble-python", &clients).await;
    ended.assert(1, &["WARNING:root:from logging", "from print"]);
    let expected = json!({
        "zoneinfo": "2026-07-01T14:00:00+02:00",
        "codecs": ["80", "93fa", "xn--bcher-kva"],
        "slept": true,
        "uuid5": "886313e1-3b8a-5372-9b90-0c9aee199e5d",
        "median": 3,
        "xml": "b",
        "sqlite": 42,
        "metadata": true,
        "data": true,
        "files": ["cacert.pem"],
        "home": "/nonexistent",
        "waited": false,
        "pools": [1, 2],
    });
    assert_eq!(stored(&kv, "standard", "report"), expected);
    for library in ["urllib", "requests", "httpx"] {
        failures_are_permanent(&kv, &format!("library = \"{library}\"")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn go_has_net_http() {
    let (kv, _) = round_trips("trouble-go", &["net-http"]).await;
    failures_are_permanent(&kv, "").await;
}
