//! The proxy itself, which listens for clients.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::connection;
use crate::fault::{Action, Target, Trigger};
use crate::message::{Message, round_trips};
use crate::shared::Shared;

/// A running proxy. Dropping this closes its connections.
pub struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
    listening: JoinHandle<()>,
}

impl Proxy {
    /// Listens on a free port of 127.0.0.1, on the current tokio runtime. Each connection is passed
    /// on to `server`, which may be away for a while.
    ///
    /// # Errors
    /// When there is no free port.
    pub async fn start(server: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let shared = Arc::new(Shared::new(server));
        let listening = tokio::spawn(listen(listener, shared.clone()));
        Ok(Self {
            address,
            shared,
            listening,
        })
    }

    /// The address for clients.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Passes connections from now on to another server, as after a failover. Others stay.
    pub fn set_server(&self, server: SocketAddr) {
        *self.shared.server() = server;
    }

    /// Plans a fault for a message that comes from now on.
    pub fn on(&self, target: Target, action: Action) -> Trigger {
        self.shared.plan.add(target, action)
    }

    /// Forgets the faults that have not happened.
    pub fn clear_faults(&self) {
        self.shared.plan.clear();
    }

    /// All messages that came, also those that were not passed on.
    #[must_use]
    pub fn messages(&self) -> Vec<Message> {
        self.shared.messages().clone()
    }

    /// Forgets the messages that came until now.
    pub fn clear_messages(&self) {
        self.shared.messages().clear();
    }

    /// How often clients had to wait for an answer; see [`round_trips`].
    #[must_use]
    pub fn round_trips(&self) -> usize {
        round_trips(&self.shared.messages())
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

async fn listen(listener: TcpListener, shared: Arc<Shared>) {
    // They end with this task.
    let mut connections = JoinSet::new();
    for number in 0.. {
        while connections.try_join_next().is_some() {}
        let client = match listener.accept().await {
            Ok((client, _)) => client,
            Err(error) => {
                tracing::warn!(%error, "the proxy stops, because it cannot accept a connection");
                return;
            }
        };
        let shared = shared.clone();
        let server = *shared.server();
        connections.spawn(async move {
            // The client sees that the connection ends, as it would with most load balancers.
            if let Ok(server) = TcpStream::connect(server).await {
                connection::run(client, server, number, &shared).await;
            }
        });
    }
}
