//! A TCP proxy between a sink and its target. The checks bypass it.

use std::net::SocketAddr;

use anyhow::Result;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Keeps its port while it is closed, so that no other server can take it.
pub struct Gate {
    pub address: SocketAddr,
    server: SocketAddr,
    upstream: watch::Sender<Option<SocketAddr>>,
    _listener: JoinSet<()>,
}

impl Gate {
    pub async fn start(server: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let (upstream, watcher) = watch::channel(Some(server));
        let mut task = JoinSet::new();
        task.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, watcher.clone()));
            }
        });
        Ok(Self {
            address,
            server,
            upstream,
            _listener: task,
        })
    }

    /// Cuts every connection, and new ones until [`Self::open`].
    pub fn close(&self) {
        self.upstream.send_replace(None);
    }

    pub fn open(&self) {
        self.upstream.send_replace(Some(self.server));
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
