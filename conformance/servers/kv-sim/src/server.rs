//! The server: it accepts connections, and can be stopped.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::api;
use crate::fault::FaultRule;
use crate::shared::Shared;
use crate::store::Contents;

/// The options of a server.
#[derive(Clone, Debug)]
pub struct Options {
    /// The address to listen on. The default is a free port of 127.0.0.1.
    pub address: SocketAddr,
    /// The maximum length of a request body, in bytes; the default is 4 MiB.
    pub body_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            body_bytes: 4 << 20,
        }
    }
}

/// A running server. Dropping it stops it and closes its connections.
pub struct Server {
    address: SocketAddr,
    shared: Arc<Shared>,
    accepting: JoinHandle<()>,
}

impl Server {
    /// Starts listening, on the current tokio runtime.
    ///
    /// # Errors
    /// When the address cannot be bound.
    pub async fn start(options: Options) -> io::Result<Self> {
        let listener = TcpListener::bind(options.address).await?;
        let address = listener.local_addr()?;
        let shared = Arc::new(Shared::new(options.body_bytes));
        let accepting = tokio::spawn(accept(listener, shared.clone()));
        Ok(Self {
            address,
            shared,
            accepting,
        })
    }

    /// The base URL for clients, such as `http://127.0.0.1:7070`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the current contents of a store; `None` when it does not exist.
    #[must_use]
    pub fn contents(&self, store: &str) -> Option<Contents> {
        self.shared.stores().get(store).cloned()
    }

    /// Returns the current contents of all stores, by name.
    #[must_use]
    pub fn all(&self) -> BTreeMap<String, Contents> {
        self.shared.stores().all().clone()
    }

    /// Adds fault rules after the existing ones.
    pub fn add_faults(&self, rules: impl IntoIterator<Item = FaultRule>) {
        self.shared.faults().add(rules);
    }

    /// Removes all fault rules. Pauses that have already begun continue.
    pub fn clear_faults(&self) {
        self.shared.faults().clear();
    }

    /// How many requests got a fault.
    #[must_use]
    pub fn faulted(&self) -> u64 {
        self.shared.faults().happened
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
    let service = service_fn(|request| api::answer(&shared, request));
    let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "a connection ended");
    }
}
