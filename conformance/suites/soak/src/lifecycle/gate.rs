//! A TCP proxy between a sink and its target. The checks bypass it.

use std::net::SocketAddr;

use anyhow::Result;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::plan::Edit;
use super::sink::Sink;

/// Keeps its ports while it is closed, so that no other server can take them.
pub struct Gate {
    addresses: [SocketAddr; 2],
    server: SocketAddr,
    upstream: watch::Sender<Option<SocketAddr>>,
    _listeners: JoinSet<()>,
}

impl Gate {
    pub async fn start(server: SocketAddr) -> Result<Self> {
        let (upstream, watcher) = watch::channel(Some(server));
        let mut addresses = [server; 2];
        let mut listeners = JoinSet::new();
        for address in &mut addresses {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            let watcher = watcher.clone();
            *address = listener.local_addr()?;
            listeners.spawn(async move {
                while let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(forward(client, watcher.clone()));
                }
            });
        }
        Ok(Self {
            addresses,
            server,
            upstream,
            _listeners: listeners,
        })
    }

    /// The one of its two addresses that a sink is configured with.
    pub fn address(&self, sink: &Sink) -> SocketAddr {
        self.addresses[usize::from(sink.has(Edit::Address))]
    }

    /// Cuts every connection, and new ones until [`Self::open`].
    pub fn close(&self) {
        self.upstream.send_replace(None);
    }

    pub fn open(&self) {
        self.upstream.send_replace(Some(self.server));
    }

    /// Leads to another gate's server until [`Self::open`].
    pub fn divert(&self, other: &Self) {
        self.upstream.send_replace(Some(other.server));
    }

    /// Takes effect with the next [`Self::open`].
    pub fn set_server(&mut self, server: SocketAddr) {
        self.server = server;
    }
}

async fn forward(
    mut client: TcpStream,
    mut upstream: watch::Receiver<Option<SocketAddr>>,
) -> std::io::Result<()> {
    let Some(address) = *upstream.borrow_and_update() else {
        return Ok(());
    };
    let mut server = TcpStream::connect(address).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::select! {
        biased;
        _ = upstream.changed() => Ok(()),
        copied = tokio::io::copy_bidirectional(&mut client, &mut server) => copied.map(drop),
    }
}
