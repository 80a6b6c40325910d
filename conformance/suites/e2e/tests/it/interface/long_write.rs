//! A turbopuffer write that waits for embeddings shows all its requests, and ends after a takeover.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use axum::routing::post;
use axum::{Json, Router};
use e2e::{PATIENCE, Wait};
use serde_json::json;
use tokio::net::TcpListener;

use super::Site;

/// Makes the sinks of `site` load `rows` rows from a slow embeddings service, one at a time. Returns the
/// number of texts that the service has got.
async fn embed_slowly(site: &Site, rows: usize) -> Arc<AtomicUsize> {
    let texts = Arc::new(AtomicUsize::new(0));
    let count = texts.clone();
    let embed = async move || {
        count.fetch_add(1, Relaxed);
        tokio::time::sleep(Duration::from_millis(250)).await;
        Json(json!({ "data": [{ "embedding": [1, 0] }] }))
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    // Another test's sink may still be posting to the root of this port, if its server had it before.
    let router = Router::new().route("/slow-embeddings", post(embed));
    tokio::spawn(axum::serve(listener, router).into_future());

    let rows = Vec::from_iter((0..rows).map(|k| format!("({k}, 'text {k}', 1)"))).join(", ");
    site.sql("DROP TABLE t").await;
    site.sql("CREATE TABLE t (k int NOT NULL, v text, n numeric) WITH (RETAIN HISTORY FOR '1h')")
        .await;
    site.sql(&format!("INSERT INTO t VALUES {rows}")).await;
    let settings = format!(
        "[sink]\nrequests_in_flight = 1\ntypes.n = 'string'\ntransforms = [{{ attribute = 'meaning', \
         sources = ['v'], endpoint = '{url}/slow-embeddings', model = 'any', dimensions = 2, \
         batch_texts = 1 }}]\n"
    );
    for name in [
        "d/tenants/acme.toml",
        "d/sinks/acme/s.toml",
        "mz-wasm-sink.toml",
    ] {
        let text = std::fs::read_to_string(site.world.file(name)).unwrap();
        let text = text.replace("http = [", &format!("http = ['{url}', "));
        let text = text.replace("idle_interval = '100ms'", "idle_interval = '1min'");
        site.write(name, &text.replace("[sink]\n", &settings));
    }
    texts
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn its_requests_are_all_in_the_metrics_and_its_warnings_appear_once() {
    let mut site = Site::new().await;
    let texts = embed_slowly(&site, 16).await;
    let host = site.serve().await;
    let mut wait = Wait::new("metrics that count every request");
    loop {
        let metrics = site.get("/metrics").await;
        let samples = metrics
            .lines()
            .filter(|line| line.contains("_http_requests_total{"));
        let counts = samples.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
        let counted = counts.sum::<f64>() as usize;
        let mut requests = site.world.turbopuffer.requests();
        // Another test's sink may still be calling this port, if its server had it before.
        requests.retain(|request| {
            request.path == "/v1/namespaces" || request.path.contains("/namespaces/s")
        });
        let received = requests.len() + texts.load(Relaxed);
        if counted == received {
            break;
        }
        wait.pending((counted, received, requests)).await.unwrap();
    }
    let output = host.output();
    assert_eq!(output.matches("100 sorts before 25").count(), 1, "{output}");
    assert!(!output.contains("rows may be lost"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_replaced_worker_stops_paying_for_embeddings() {
    const ROWS: usize = 400;
    let site = Site::new().await;
    let texts = embed_slowly(&site, ROWS).await;
    let mut old = site.spawn("exec $MZ run");
    old.until("an embedding", async |_| texts.load(Relaxed) > 0)
        .await;
    let _new = site.spawn("exec $MZ run");
    let ended = old.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(3), "{}", ended.output);
    assert!(texts.load(Relaxed) < ROWS);
}
