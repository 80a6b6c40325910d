//! A TCP proxy that adds network delay to any protocol, and counts round trips.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::BytesMut;
use reqwest::Url;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

const READ_BYTES: usize = 256 << 10;

/// Reads in transit in each direction. This is far more than a benchmark sends in one round trip, so the delay
/// does not limit the bandwidth.
const WINDOW: usize = 1024;

/// A running proxy. Dropping it closes its connections.
pub struct DelayProxy {
    url: Url,
    round_trips: Arc<AtomicU64>,
    _listener: JoinSet<()>,
}

impl DelayProxy {
    /// Starts a proxy for the local server at `url`, with half of `round_trip` in each direction.
    pub async fn start(url: &str, round_trip: Duration) -> Result<Self> {
        let mut url = Url::parse(url)?;
        let server = url.socket_addrs(|| None)?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        ensure!(url.set_port(Some(port)).is_ok(), "the URL has no host");
        let round_trips = Arc::new(AtomicU64::new(0));
        let mut task = JoinSet::new();
        let counter = round_trips.clone();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(relay(client, server.clone(), round_trip, counter.clone()));
            }
        });
        Ok(Self {
            url,
            round_trips,
            _listener: task,
        })
    }

    /// The server's URL with the proxy's port.
    pub fn url(&self) -> String {
        self.url.as_str().trim_end_matches('/').into()
    }

    /// The TCP handshakes so far, and how often a client has sent its first data or followed a response.
    pub fn round_trips(&self) -> u64 {
        self.round_trips.load(Ordering::Relaxed)
    }
}

async fn relay(
    mut client: TcpStream,
    server: Vec<SocketAddr>,
    round_trip: Duration,
    round_trips: Arc<AtomicU64>,
) -> io::Result<()> {
    // The TCP handshake.
    round_trips.fetch_add(1, Ordering::Relaxed);
    tokio::time::sleep(round_trip).await;
    let mut server = TcpStream::connect(&*server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (requests, to_client) = client.split();
    let (responses, to_server) = server.split();
    let is_clients_turn = AtomicBool::new(true);
    let on_request = || {
        if is_clients_turn.swap(false, Ordering::Relaxed) {
            round_trips.fetch_add(1, Ordering::Relaxed);
        }
    };
    let on_response = || is_clients_turn.store(true, Ordering::Relaxed);
    tokio::try_join!(
        forward(requests, to_server, round_trip / 2, on_request, || {}),
        forward(responses, to_client, round_trip / 2, || {}, on_response),
    )
    .map(drop)
}

async fn forward(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    delay: Duration,
    on_read: impl Fn(),
    on_write: impl Fn(),
) -> io::Result<()> {
    let (sender, mut in_transit) = mpsc::channel(WINDOW);
    let read = async move {
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        while from.read_buf(&mut buffer).await? > 0 {
            on_read();
            let sent = sender.send((Instant::now() + delay, buffer.split())).await;
            sent.map_err(io::Error::other)?;
            if buffer.capacity() == 0 {
                buffer.reserve(READ_BYTES);
            }
        }
        io::Result::Ok(())
    };
    let write = async move {
        while let Some((due, bytes)) = in_transit.recv().await {
            // A timer would round a time that has just passed up to the next millisecond.
            if due > Instant::now() {
                sleep_until(due).await;
            }
            on_write();
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
