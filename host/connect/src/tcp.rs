//! Connects to whichever address of a host name answers first (Happy Eyeballs, RFC 8305).

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::net::{TcpStream, lookup_host};

/// How long an attempt runs alone before the next one starts beside it.
const ATTEMPT_DELAY: Duration = Duration::from_millis(300);

/// Connects to `host`, with Nagle's algorithm disabled. The caller sets the timeout.
///
/// # Errors
/// Returns the resolver's error, or that of the last address to fail.
pub async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let mut addresses = Addresses::resolve(host, port).await?;
    addresses.connect().await.map(|(stream, _)| stream)
}

/// The addresses of a host that have neither failed nor been used.
pub(crate) struct Addresses(VecDeque<SocketAddr>);

impl Addresses {
    pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Self> {
        Ok(Self::new(lookup_host((host, port)).await?.collect()))
    }

    /// Alternates between the address families, because usually a whole family is unreachable.
    pub(crate) fn new(addresses: Vec<SocketAddr>) -> Self {
        let prefers_ipv6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
        let (preferred, others): (Vec<_>, Vec<_>) =
            (addresses.into_iter()).partition(|address| address.is_ipv6() == prefers_ipv6);
        let mut others = others.into_iter();
        let mut ordered = VecDeque::new();
        for address in preferred {
            ordered.push_back(address);
            ordered.extend(others.next());
        }
        ordered.extend(others);
        Self(ordered)
    }

    pub(crate) fn shuffle(&mut self) {
        let random = RandomState::new();
        let addresses = self.0.make_contiguous();
        addresses.sort_by_key(|address| random.hash_one(address));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the first connection that is established. Another call tries the remaining addresses.
    pub(crate) async fn connect(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        let mut waiting = self.0.clone();
        let mut attempts = FuturesUnordered::new();
        let mut failure = io::Error::other("the host name has no address");
        loop {
            if let Some(address) = waiting.pop_front() {
                attempts.push(async move { (address, TcpStream::connect(address).await) });
            }
            let finished = tokio::select! {
                finished = attempts.next() => finished,
                () = tokio::time::sleep(ATTEMPT_DELAY), if !waiting.is_empty() => continue,
            };
            let Some((address, result)) = finished else {
                return Err(failure);
            };
            self.0.retain(|other| *other != address);
            match result.and_then(|stream| stream.set_nodelay(true).map(|()| stream)) {
                Ok(stream) => return Ok((stream, address)),
                Err(error) => failure = error,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "only tests use it")]

    use tokio::net::TcpListener;

    use super::*;

    async fn listener() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    #[test]
    fn families_alternate() {
        let parse = |text: &str| -> Vec<SocketAddr> {
            text.split(' ')
                .map(|address| address.parse().unwrap())
                .collect()
        };
        let resolved = parse("[::1]:1 [::1]:2 [::1]:3 127.0.0.1:4 127.0.0.1:5");
        let expected = parse("[::1]:1 127.0.0.1:4 [::1]:2 127.0.0.1:5 [::1]:3");
        assert_eq!(Addresses::new(resolved).0, expected);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn an_address_that_drops_packets_does_not_hide_the_next() {
        // Linux drops the packets for a listener whose queue is full.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let first = socket.local_addr().unwrap();
        let _silent = socket.listen(0).unwrap();
        let _queued = TcpStream::connect(first).await.unwrap();
        let (_open, second) = listener().await;
        let mut addresses = Addresses::new(vec![first, second]);
        assert_eq!(addresses.connect().await.unwrap().1, second);
        assert_eq!(addresses.0, [first]);
    }

    #[tokio::test]
    async fn each_address_is_used_once() {
        let (_open, open) = listener().await;
        // Bound but not listening, so that no other test can take the port.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let closed = socket.local_addr().unwrap();
        let mut addresses = Addresses::new(vec![closed, open]);
        assert_eq!(addresses.connect().await.unwrap().1, open);
        assert!(addresses.connect().await.is_err());
    }
}
