//! A TCP proxy that simulates network outages.

use std::io;
use std::net::SocketAddr;

use e2e::PATIENCE;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The connections that are closed, both open and new ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    None,
    Subscriptions,
    All,
}

/// Runs until the test's runtime ends.
#[derive(Clone)]
pub struct Relay {
    pub address: SocketAddr,
    outage: watch::Sender<Outage>,
    closed: watch::Sender<()>,
}

impl Relay {
    /// `server` is `host:port`.
    pub async fn start(server: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let relay = Self {
            address: listener.local_addr().unwrap(),
            outage: watch::Sender::new(Outage::None),
            closed: watch::Sender::new(()),
        };
        let shared = relay.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(shared.clone().forward(client, server.clone()));
            }
        });
        relay
    }

    /// Starts an outage, and waits until it has closed a connection.
    pub async fn cut(&self, outage: Outage) {
        let mut closed = self.closed.subscribe();
        self.outage.send_replace(outage);
        let closed = tokio::time::timeout(PATIENCE, closed.changed()).await;
        assert!(
            closed.is_ok(),
            "no connection to close; if it is encrypted, use sslmode=disable"
        );
    }

    pub fn restore(&self) {
        self.outage.send_replace(Outage::None);
    }

    async fn forward(self, mut client: TcpStream, server: String) -> io::Result<()> {
        let mut server = TcpStream::connect(server).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (mut from_client, mut to_client) = client.split();
        let (mut from_server, mut to_server) = server.split();
        let requests = async {
            let mut outage = self.outage.subscribe();
            let mut closed_by = Outage::All;
            let mut buffer = vec![0; 1 << 16];
            while ![Outage::All, closed_by].contains(&outage.borrow_and_update()) {
                let length = tokio::select! {
                    _ = outage.changed() => continue,
                    length = from_client.read(&mut buffer) => length?,
                };
                if length == 0 {
                    return Ok(());
                }
                if String::from_utf8_lossy(&buffer[..length]).contains("FOR SUBSCRIBE") {
                    closed_by = Outage::Subscriptions;
                }
                to_server.write_all(&buffer[..length]).await?;
            }
            self.closed.send_replace(());
            Ok(())
        };
        tokio::select! {
            result = requests => result,
            result = tokio::io::copy(&mut from_server, &mut to_client) => result.map(drop),
        }
    }
}
