//! A server with TLS for all names, and what the names stand for.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use mz_sink_http::{Found, Resolver, Roots};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{RootCertStore, ServerConfig};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// The names in the certificate of the server.
const CERTIFIED: [&str; 7] = [
    "a.test",
    "b.test",
    "inside.test",
    "metadata.test",
    "mapped.test",
    "mixed.test",
    "127.0.0.1",
];

/// Answers every request with 200.
pub struct Server {
    pub port: u16,
    certificate: CertificateDer<'static>,
    /// The heads of all requests.
    got: Arc<Mutex<Vec<String>>>,
}

impl Server {
    pub async fn start() -> Self {
        let names = CERTIFIED.map(String::from);
        let identity = rcgen::generate_simple_self_signed(names).expect("a certificate");
        let key = PrivateKeyDer::try_from(identity.signing_key.serialize_der()).expect("a key");
        let certificate = identity.cert.der().clone();
        let tls =
            ServerConfig::builder_with_provider(Arc::new(mz_sink_connect::tls::crypto_provider()))
                .with_safe_default_protocol_versions()
                .expect("versions")
                .with_no_client_auth()
                .with_single_cert(vec![certificate.clone()], key)
                .expect("a certificate with its key");
        let tls = TlsAcceptor::from(Arc::new(tls));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let got = Arc::<Mutex<Vec<String>>>::default();
        let kept = got.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(answer(socket, tls.clone(), kept.clone()));
            }
        });
        Self {
            port,
            certificate,
            got,
        }
    }

    /// Trusts this server alone, as long as this is true. That is looked up each time.
    pub fn roots(&self, is_trusted: Arc<AtomicBool>) -> Roots {
        let certificate = self.certificate.clone();
        Roots::new(Duration::ZERO, move || {
            let mut roots = RootCertStore::empty();
            if is_trusted.load(Relaxed) {
                roots.add(certificate.clone()).expect("a certificate");
            }
            roots
        })
    }

    /// The requests since the last call.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.got.lock().expect("the requests"))
    }
}

/// Answers all requests of a connection. A client that goes away or does not like the certificate is
/// no mistake.
async fn answer(socket: TcpStream, tls: TlsAcceptor, got: Arc<Mutex<Vec<String>>>) -> Option<()> {
    let mut socket = BufReader::new(tls.accept(socket).await.ok()?);
    loop {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let read = socket.read_until(b'\n', &mut head).await.ok()?;
            (read > 0).then_some(())?;
        }
        let head = String::from_utf8_lossy(&head).into_owned();
        got.lock().expect("the requests").push(head);
        let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
        socket.write_all(answer).await.ok()?;
    }
}

/// A resolver with a few names.
#[derive(Debug)]
pub struct Names;

impl Resolver for Names {
    fn look_up(&self, name: &str) -> BoxFuture<'static, io::Result<Found>> {
        let addresses: &[&str] = match name {
            "a.test" | "b.test" | "other.test" | "inside.test" => &["127.0.0.1"],
            "metadata.test" => &["169.254.169.254"],
            "mapped.test" => &["::ffff:127.0.0.1"],
            "mixed.test" => &["10.0.0.1", "127.0.0.1"],
            _ => &[],
        };
        let ip = |address: &&str| address.parse::<IpAddr>().expect("an address");
        let found = Found {
            addresses: addresses.iter().map(|text| (ip(text), 0).into()).collect(),
            fresh_for: Duration::from_secs(60),
        };
        Box::pin(std::future::ready(Ok(found)))
    }
}
