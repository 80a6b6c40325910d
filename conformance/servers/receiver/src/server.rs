//! The server and its record.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{HeaderName, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::acknowledgement;
use crate::fault::Fault;

/// A request that was received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    /// The method.
    pub method: String,
    /// The path with its query.
    pub path: String,
    /// The headers.
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
}

/// Returns the status with which a request is refused, if it is.
type Check = Box<dyn Fn(&Received) -> Option<u16> + Send>;

#[derive(Default)]
struct State {
    received: Vec<Received>,
    faults: VecDeque<Fault>,
    check: Option<Check>,
    /// All requests, also those that were not received.
    arrived: usize,
}

/// A running server. Dropping it closes its connections.
pub struct Server {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
    accepting: JoinHandle<()>,
}

/// The connection ends without a regular answer.
#[derive(Debug, thiserror::Error)]
#[error("the connection ends by a fault")]
struct Ended;

/// A panic of a test does not leave the record half changed.
fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Server {
    /// Listens on a free port of 127.0.0.1, on the current tokio runtime.
    ///
    /// # Errors
    /// When there is no free port.
    pub async fn start() -> io::Result<Self> {
        Self::start_at((Ipv4Addr::LOCALHOST, 0).into()).await
    }

    /// Like [`Self::start`], on this address.
    pub async fn start_at(address: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        let state = Arc::default();
        let accepting = tokio::spawn(accept(listener, Arc::clone(&state)));
        Ok(Self {
            address,
            state,
            accepting,
        })
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The URL for clients, without a path.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// All requests that were received so far, in order.
    #[must_use]
    pub fn received(&self) -> Vec<Received> {
        lock(&self.state).received.clone()
    }

    /// Like [`Self::received`], but removes them from the record.
    #[must_use]
    pub fn take_received(&self) -> Vec<Received> {
        std::mem::take(&mut lock(&self.state).received)
    }

    /// How many requests have arrived, with those that were not received because of a fault.
    #[must_use]
    pub fn arrived(&self) -> usize {
        lock(&self.state).arrived
    }

    /// Orders faults for the next requests, one for each, after those that are ordered already.
    pub fn order(&self, faults: impl IntoIterator<Item = Fault>) {
        lock(&self.state).faults.extend(faults);
    }

    /// Takes back the faults that have not happened yet. Returns how many there were.
    pub fn cancel_faults(&self) -> usize {
        std::mem::take(&mut lock(&self.state).faults).len()
    }

    /// From now on, this function decides which requests are refused, and with which status.
    pub fn refuse(&self, check: impl Fn(&Received) -> Option<u16> + Send + 'static) {
        lock(&self.state).check = Some(Box::new(check));
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept(listener: TcpListener, state: Arc<Mutex<State>>) {
    // They end with this task.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    let state = state.clone();
                    connections.spawn(async move {
                        if let Err(error) = serve(stream, &state).await {
                            tracing::debug!(%error, "a connection ended");
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "the receiver stops, because it cannot accept a connection");
                    return;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn serve(stream: TcpStream, state: &Mutex<State>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let stream = stream.into_std()?;
    // The other one is closed when the HTTP server has ended, and a fault may need more.
    let mut raw = TcpStream::from_std(stream.try_clone()?)?;
    let stream = TokioIo::new(TcpStream::from_std(stream)?);
    let fault = Mutex::new(None);
    let service = service_fn(|request| answer(state, &fault, request));
    let served = http1::Builder::new()
        .serve_connection(stream, service)
        .await;
    let fault = fault.into_inner().unwrap_or_else(PoisonError::into_inner);
    match fault {
        Some(Fault::Garble(bytes)) => {
            raw.write_all(&bytes).await?;
            raw.shutdown().await
        }
        Some(Fault::SlowBody(pause)) => {
            raw.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\n")
                .await?;
            for _ in 0..10 {
                tokio::time::sleep(pause).await;
                raw.write_all(b"x").await?;
            }
            raw.shutdown().await
        }
        Some(Fault::Reset) => raw.set_zero_linger(),
        Some(_) => Ok(()),
        None => served.map_err(io::Error::other),
    }
}

/// Answers a request. If a fault ends the connection, it is left in `ending`.
async fn answer(
    state: &Mutex<State>,
    ending: &Mutex<Option<Fault>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Ended> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map_err(|_| Ended)?.to_bytes();
    let path = head.uri.path_and_query();
    let request = Received {
        method: head.method.to_string(),
        path: path.map(ToString::to_string).unwrap_or_default(),
        headers: head.headers,
        body,
    };
    let acknowledgement = acknowledgement::body(&request);
    let fault = {
        let mut state = lock(state);
        state.arrived += 1;
        let refused = state.check.as_ref().and_then(|check| check(&request));
        let fault = refused
            .map(Fault::Status)
            .or_else(|| state.faults.pop_front());
        if fault.as_ref().is_none_or(Fault::lets_pass) {
            state.received.push(request);
        }
        fault
    };
    let mut response = Response::new(Full::default());
    *response.status_mut() = StatusCode::NO_CONTENT;
    if let (None, Some(body)) = (&fault, acknowledgement) {
        *response.status_mut() = StatusCode::OK;
        *response.body_mut() = body.to_string().into();
        let json = HeaderValue::from_static("application/json");
        response.headers_mut().insert("content-type", json);
    }
    match fault {
        None => {}
        Some(Fault::Delay(time)) => tokio::time::sleep(time).await,
        Some(Fault::NeverAnswer) => std::future::pending().await,
        Some(Fault::Status(code)) => {
            *response.status_mut() = StatusCode::from_u16(code).map_err(|_| Ended)?;
        }
        Some(Fault::Refuse {
            status,
            header: (name, value),
            body,
        }) => {
            *response.status_mut() = StatusCode::from_u16(status).map_err(|_| Ended)?;
            response.headers_mut().insert(
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            );
            *response.body_mut() = Full::new(Bytes::from_static(body.as_bytes()));
        }
        Some(fault) => {
            *ending.lock().unwrap_or_else(PoisonError::into_inner) = Some(fault);
            return Err(Ended);
        }
    }
    Ok(response)
}
