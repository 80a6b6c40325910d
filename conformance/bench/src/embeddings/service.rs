//! An embeddings service that responds after a fixed delay, with vectors in base64 as OpenAI does on request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub const DIMENSIONS: u64 = 256;
const DELAY: Duration = Duration::from_millis(200);

/// The number of different vectors. Formatting one for each text would limit the throughput.
const VECTORS: u64 = 64;

/// A running service. Dropping it stops it.
pub struct Service {
    pub url: String,
    requests: Arc<AtomicU64>,
    _listener: JoinSet<()>,
}

impl Service {
    pub async fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let vectors: Arc<[String]> = (0..VECTORS).map(|seed| vector(seed, DIMENSIONS)).collect();
        let mut task = JoinSet::new();
        let requests = Arc::<AtomicU64>::default();
        let counter = requests.clone();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                // Without it, responses are only later.
                let _ = stream.set_nodelay(true);
                let vectors = vectors.clone();
                let counter = counter.clone();
                let service = service_fn(move |request| {
                    counter.fetch_add(1, Relaxed);
                    respond(request, vectors.clone())
                });
                connections
                    .spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        Ok(Self {
            url,
            requests,
            _listener: task,
        })
    }

    /// The number of requests so far.
    pub fn requests(&self) -> u64 {
        self.requests.load(Relaxed)
    }
}

/// A JSON string of numbers between -0.125 and 0.125.
pub fn vector(seed: u64, dimensions: u64) -> String {
    let number = |at: u64| {
        let mixed = ((seed << 32) + at + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((mixed >> 40) as f32 / (1 << 26) as f32 - 0.125).to_le_bytes()
    };
    let bytes = Vec::from_iter((0..dimensions).flat_map(number));
    json!(STANDARD.encode(bytes)).to_string()
}

async fn respond(
    request: Request<Incoming>,
    vectors: Arc<[String]>,
) -> Result<Response<Full<Bytes>>> {
    let due = Instant::now() + DELAY;
    let body: Value = serde_json::from_slice(&request.into_body().collect().await?.to_bytes())?;
    ensure!(body["encoding_format"] == "base64", "floats were requested");
    let texts = body["input"].as_array().context("no `input`")?.len();
    let items = (0..texts)
        .zip(vectors.iter().cycle())
        .map(|(index, vector)| {
            format!(r#"{{"object":"embedding","index":{index},"embedding":{vector}}}"#)
        });
    let model = json!(body["model"]);
    let data = Vec::from_iter(items).join(",");
    let body = format!(r#"{{"object":"list","model":{model},"data":[{data}]}}"#);
    tokio::time::sleep_until(due).await;
    Ok(Response::new(body.into()))
}
