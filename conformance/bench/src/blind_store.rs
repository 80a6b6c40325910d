//! A key-value store that reads requests but keeps only the checkpoint, and an endpoint that only
//! counts events. So a measurement does not include the time that a real target needs.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::ETAG;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use memchr::memmem;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// Every row of the generated table contains this text once, and no value contains it.
const IN_EACH_ROW: &[u8] = b"\"id\":";

/// The checkpoint is written in its own request and has at most 64 KiB.
const WITH_CHECKPOINT: usize = 128 << 10;

/// A running store. Dropping it stops it.
pub struct BlindStore {
    url: String,
    seen: Arc<Mutex<Seen>>,
    accepting: JoinHandle<()>,
}

#[derive(Default)]
struct Seen {
    /// Requests with POST.
    events: u64,
    /// The time that each of them takes.
    pause: Duration,
    rows: u64,
    version: u64,
    checkpoint: Option<Value>,
    /// Whether the checkpoint came with PUT, and is returned as it came instead of as JSON.
    is_plain: bool,
}

impl BlindStore {
    /// Starts a store on a free port.
    pub async fn start() -> anyhow::Result<Self> {
        Self::slow(Duration::ZERO).await
    }

    /// The same, with such a pause before each answer to an event.
    pub async fn slow(pause: Duration) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let seen = Arc::new(Mutex::new(Seen {
            pause,
            ..Seen::default()
        }));
        let accepting = tokio::spawn(accept(listener, seen.clone()));
        Ok(Self {
            url,
            seen,
            accepting,
        })
    }

    /// Its base URL.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// How many events have arrived.
    pub fn events(&self) -> u64 {
        lock(&self.seen).events
    }

    /// How many rows arrived before the first commit; `None` before that commit.
    pub fn committed(&self) -> Option<u64> {
        let seen = lock(&self.seen);
        let checkpoint: Value = serde_json::from_str(seen.checkpoint.as_ref()?.as_str()?).ok()?;
        // Before the first commit, the checkpoint only holds the worker's epoch.
        checkpoint["frontier"].is_string().then_some(seen.rows)
    }
}

impl Drop for BlindStore {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept(listener: TcpListener, seen: Arc<Mutex<Seen>>) {
    while let Ok((stream, _)) = listener.accept().await {
        // Otherwise, a response could wait for the next request.
        let _ = stream.set_nodelay(true);
        let seen = seen.clone();
        let service = service_fn(move |request| answer(seen.clone(), request));
        // The task ends when the measured program closes its connection.
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn answer(
    seen: Arc<Mutex<Seen>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let method = request.method().clone();
    // An incomplete request is ignored.
    let body = request.collect().await.map(|body| body.to_bytes());
    let body = body.unwrap_or_default();
    let mut answer = Response::new(Full::default());
    if method == Method::POST {
        let pause = lock(&seen).pause;
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        lock(&seen).events += 1;
        *answer.status_mut() = StatusCode::NO_CONTENT;
        return Ok(answer);
    }
    let mut seen = lock(&seen);
    if method == Method::PATCH {
        seen.take(&body);
        *answer.status_mut() = StatusCode::NO_CONTENT;
    } else if method == Method::PUT {
        seen.checkpoint = Some(String::from_utf8_lossy(&body).into());
        seen.is_plain = true;
    } else {
        match &seen.checkpoint {
            Some(Value::String(text)) if seen.is_plain => *answer.body_mut() = text.clone().into(),
            Some(checkpoint) => *answer.body_mut() = checkpoint.to_string().into(),
            None => *answer.status_mut() = StatusCode::NOT_FOUND,
        }
    }
    // The store exists after its first change.
    if let (1.., Ok(tag)) = (seen.version, format!("\"{}\"", seen.version).parse()) {
        answer.headers_mut().insert(ETAG, tag);
    }
    Ok(answer)
}

impl Seen {
    fn take(&mut self, body: &[u8]) {
        self.version += 1;
        self.rows += memmem::find_iter(body, IN_EACH_ROW).count() as u64;
        if body.len() <= WITH_CHECKPOINT {
            let change: Value = serde_json::from_slice(body).unwrap_or_default();
            let checkpoint = change["set"].get("checkpoint");
            self.checkpoint = checkpoint.cloned().or(self.checkpoint.take());
        }
    }
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}
