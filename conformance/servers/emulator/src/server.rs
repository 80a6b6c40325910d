//! The server: it accepts connections, reads bodies, and can be stopped.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::exchange::{Api, Cut, Ending, answer};
use crate::fault::FaultRule;
use crate::requests::{RecordedRequest, RequestCount, RequestSummary};
use crate::shared::Shared;

/// A running emulator. Dropping it also stops it, but without waiting.
pub struct Server {
    address: SocketAddr,
    shared: Arc<Shared>,
    accepting: JoinHandle<()>,
}

impl Server {
    /// Starts listening, on the current tokio runtime. Port 0 takes a free one.
    ///
    /// # Errors
    /// When the address cannot be bound.
    pub async fn start(address: SocketAddr, api: Arc<dyn Api>) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        let shared = Arc::new(Shared::new(api));
        let accepting = tokio::spawn(accept(listener, shared.clone()));
        Ok(Self {
            address,
            shared,
            accepting,
        })
    }

    /// The base URL for clients, such as `http://127.0.0.1:40123`.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Adds fault rules after the existing ones.
    pub fn add_faults(&self, rules: impl IntoIterator<Item = FaultRule>) {
        self.shared.faults().add(rules);
    }

    /// Removes all fault rules, and releases held requests. Other faults that have already begun
    /// continue.
    pub fn clear_faults(&self) {
        self.shared.faults().clear();
    }

    /// The number of requests that a fault holds.
    pub fn held(&self) -> usize {
        self.shared.faults().held()
    }

    /// The last 1,000 requests that ended, oldest first.
    pub fn requests(&self) -> Vec<RequestSummary> {
        self.shared.requests().last()
    }

    /// All requests that ended, counted by route and status.
    pub fn request_counts(&self) -> Vec<RequestCount> {
        self.shared.requests().counts()
    }

    /// Starts recording successful requests with their bodies.
    pub fn start_recording(&self) {
        self.shared.requests().recording = Some(Vec::new());
    }

    /// Stops recording and returns the requests, oldest first.
    pub fn take_recording(&self) -> Vec<RecordedRequest> {
        self.shared.requests().recording.take().unwrap_or_default()
    }

    /// Stops listening and closes every connection, including those with a request in progress.
    pub async fn shutdown(mut self) {
        self.accepting.abort();
        // The only possible error is the cancellation that was just requested.
        let _ = (&mut self.accepting).await;
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    // Dropped when this task ends, which closes the connections.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    connections.spawn(serve(stream, shared.clone()));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn serve(stream: TcpStream, shared: Arc<Shared>) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY");
    }
    let service = service_fn(move |request: Request<Incoming>| {
        let shared = shared.clone();
        Box::pin(async move {
            match answer(&shared, request).await {
                Ending::Answer(response) => Ok(response),
                Ending::Cut(cut) => Err(cut),
            }
        })
    });
    let mut connection = http1::Builder::new()
        .max_buf_size(1 << 20)
        .serve_connection(TokioIo::new(stream), service);
    let result: Result<(), hyper::Error> =
        poll_fn(|context| connection.poll_without_shutdown(context)).await;
    let stream = connection.into_parts().io.into_inner();
    if let Err(error) = result {
        let cut = std::error::Error::source(&error).and_then(|e| e.downcast_ref::<Cut>());
        if matches!(cut, Some(Cut::Reset))
            && let Err(error) = stream.set_zero_linger()
        {
            tracing::debug!(%error, "cannot reset a connection");
        }
        tracing::debug!(%error, "connection ended");
    }
}
