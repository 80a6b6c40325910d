//! A service behind a token bucket. A request that the bucket cannot pay for gets a 429, with the whole
//! seconds until it could in `Retry-After`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::embeddings::service::vector;

/// What a gateway serves.
pub enum Backend {
    Embeddings {
        max_texts: usize,
    },
    Webhook,
    /// The server at this URL.
    Proxy(String),
}

/// A rate per second. The bucket holds one second's worth.
#[derive(Clone, Copy)]
pub enum Quota {
    Unlimited,
    Texts(f64),
    Requests(f64),
}

/// What a gateway has accepted.
#[derive(Clone, Copy, Default)]
pub struct Accepted {
    pub texts: u64,
    pub requests: u64,
    /// When the first and the last request arrived.
    pub span: Option<(Instant, Instant)>,
}

impl Accepted {
    /// The share that `needed` is of what a rate has allowed, including its full bucket.
    pub fn share(&self, needed: u64, per_second: f64) -> f64 {
        let seconds = self
            .span
            .map_or(0.0, |(first, last)| (last - first).as_secs_f64());
        needed as f64 / (per_second * (seconds + 1.0))
    }
}

struct State {
    backend: Backend,
    quota: Quota,
    latency: Duration,
    client: reqwest::Client,
    /// When the bucket will be full again.
    full_at: Mutex<Instant>,
    accepted: Mutex<Accepted>,
}

/// A running gateway. Dropping it stops it.
pub struct Gateway {
    pub url: String,
    state: Arc<State>,
    _listener: JoinSet<()>,
}

impl Gateway {
    pub async fn start(backend: Backend, quota: Quota, latency: Duration) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let state = Arc::new(State {
            backend,
            quota,
            latency,
            client: reqwest::Client::new(),
            full_at: Mutex::new(Instant::now()),
            accepted: Mutex::default(),
        });
        let mut task = JoinSet::new();
        let shared = state.clone();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                // Without it, responses are only later.
                let _ = stream.set_nodelay(true);
                let state = shared.clone();
                let service = service_fn(move |request| state.clone().respond(request));
                connections
                    .spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        Ok(Self {
            url,
            state,
            _listener: task,
        })
    }

    pub async fn accepted(&self) -> Accepted {
        *self.state.accepted.lock().await
    }
}

impl State {
    /// Pays for a request, or returns how long it must wait.
    async fn admit(&self, texts: usize) -> Result<(), Duration> {
        let cost = Duration::from_secs_f64(match self.quota {
            Quota::Unlimited => 0.0,
            Quota::Texts(per_second) => texts as f64 / per_second,
            Quota::Requests(per_second) => 1.0 / per_second,
        });
        let mut full_at = self.full_at.lock().await;
        let now = Instant::now();
        let next = now.max(*full_at) + cost;
        let wait = (next - now).saturating_sub(Duration::from_secs(1));
        if !wait.is_zero() {
            return Err(wait);
        }
        *full_at = next;
        let mut accepted = self.accepted.lock().await;
        accepted.texts += texts as u64;
        accepted.requests += 1;
        accepted.span.get_or_insert((now, now)).1 = now;
        Ok(())
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
        let due = Instant::now() + self.latency;
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let response = Response::builder();
        let mut texts = 0;
        let mut dimensions = 0;
        if let Backend::Embeddings { max_texts } = self.backend {
            let body: Value = serde_json::from_slice(&body)?;
            texts = body["input"].as_array().context("no `input`")?.len();
            dimensions = body["dimensions"].as_u64().context("no `dimensions`")?;
            if texts > max_texts {
                return Ok(response.status(413).body(Full::default())?);
            }
        }
        if let Err(wait) = self.admit(texts).await {
            let response = response.header("retry-after", wait.as_secs_f64().ceil() as u64);
            return Ok(response.status(429).body(Full::default())?);
        }
        let response = match &self.backend {
            Backend::Webhook => response.body(Full::default()),
            Backend::Embeddings { .. } => {
                let item = format!(r#"{{"embedding":{}}}"#, vector(0, dimensions));
                response.body(format!(r#"{{"data":[{}]}}"#, vec![&*item; texts].join(",")).into())
            }
            Backend::Proxy(url) => {
                let request = self
                    .client
                    .request(head.method, format!("{url}{}", head.uri));
                let request = request.header("content-type", "application/json");
                let upstream = request.body(body).send().await?;
                response
                    .status(upstream.status())
                    .body(upstream.bytes().await?.into())
            }
        };
        tokio::time::sleep_until(due).await;
        Ok(response?)
    }
}
