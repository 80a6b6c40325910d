//! Sinks behind a gateway that is as strict as those of cloud providers.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use e2e::{Search, small_world};
use tokio::net::TcpListener;

/// Puts a gateway in front of `target`, and returns the configuration that uses it.
pub async fn behind_gateway(config: &str, target: &str) -> String {
    let upstream = target.to_owned();
    let client = reqwest::Client::new();
    let requests = Arc::new(AtomicUsize::new(0));
    let forward = async move |method: Method, uri: Uri, headers: HeaderMap, body: Bytes| {
        let refuse = |status, text: &'static str| (status, Bytes::from(text));
        if !headers.contains_key("user-agent") {
            return refuse(StatusCode::FORBIDDEN, "NoUserAgent_HEADER");
        }
        if matches!(method, Method::POST | Method::PUT) && !headers.contains_key("content-length") {
            return refuse(StatusCode::LENGTH_REQUIRED, "");
        }
        match requests.fetch_add(1, Relaxed) {
            0 | 7 | 18 => refuse(
                StatusCode::FORBIDDEN,
                "403 Request throttled due to too many requests",
            ),
            1 | 12 => refuse(StatusCode::PROXY_AUTHENTICATION_REQUIRED, ""),
            _ => {
                let request = client.request(method, format!("{upstream}{uri}"));
                let response = request.headers(headers).body(body).send().await.unwrap();
                (response.status(), response.bytes().await.unwrap())
            }
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().fallback(forward)).into_future());
    assert!(config.contains(target));
    config.replace(target, &url)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_opensearch_sink_catches_up() {
    let search = Search::emulated().await.unwrap();
    let table = search
        .world
        .table(&[("k", "int"), ("v", "text")])
        .await
        .unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'a')", table.name);
    search.world.sql(&[&insert]).await.unwrap();
    let config = behind_gateway(&search.config(&table).unwrap(), &search.server.url()).await;
    let mut host = search.host_with(&config).unwrap();
    search.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_turbopuffer_sink_catches_up() {
    let (world, table, _) = small_world().await.unwrap();
    let config = world.config(&table).unwrap();
    let config = behind_gateway(&config, &world.turbopuffer.url()).await;
    let mut host = world.host_with(&config).unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
}
