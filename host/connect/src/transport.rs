//! The socket of a connection, with TLS if client and server agree on it.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, RawFd};
use std::path::PathBuf;

use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::pki_types::{CertificateDer, ServerName};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode, SslNegotiation};
use tokio_rustls::TlsConnector;
use x509_cert::der::asn1::ContextSpecific;
use x509_cert::der::oid::db::rfc5912 as oid;
use x509_cert::der::{SliceReader, TagNumber};
use x509_cert::spki::AlgorithmIdentifierOwned;

use crate::error::ConnectError;
use crate::options::ConnectOptions;
use crate::tls;

/// Asks the server for TLS: the length of this message, and the number of the request.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Where a transport leads. A cancel request must go to the same place.
#[derive(Clone)]
pub(crate) enum Peer {
    Tcp(Host, SocketAddr),
    Unix(PathBuf),
}

/// A connection on which the startup message is next.
pub(crate) struct Transport {
    pub(crate) stream: Box<dyn Stream>,
    pub(crate) peer: Peer,
    /// The TCP socket inside `stream`.
    pub(crate) socket: Option<RawFd>,
    /// The `tls-server-end-point` channel binding.
    pub(crate) binding: Option<Vec<u8>>,
}

impl Transport {
    pub(crate) async fn open(peer: Peer, options: &ConnectOptions) -> Result<Self, ConnectError> {
        match peer {
            Peer::Tcp(host, address) => {
                let socket = TcpStream::connect(address).await?;
                Self::over_tcp(socket, host, address, options).await
            }
            Peer::Unix(ref path) => Ok(Self {
                stream: Box::new(UnixStream::connect(path).await?),
                peer,
                socket: None,
                binding: None,
            }),
        }
    }

    pub(crate) async fn over_tcp(
        mut socket: TcpStream,
        host: Host,
        address: SocketAddr,
        options: &ConnectOptions,
    ) -> Result<Self, ConnectError> {
        configure(&socket, options.config())?;
        let descriptor = socket.as_raw_fd();
        let (stream, binding): (Box<dyn Stream>, _) = if negotiate(&mut socket, options).await? {
            let name = match &host {
                Host::Tcp(name) => ServerName::try_from(name.clone()).map_err(io::Error::other)?,
                Host::Unix(_) => address.ip().into(),
            };
            let connector = TlsConnector::from(options.tls());
            let stream = connector.connect(name, socket).await?;
            let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
            let binding = certificates.first().and_then(server_end_point);
            (Box::new(stream), binding)
        } else {
            (Box::new(socket), None)
        };
        Ok(Self {
            stream,
            peer: Peer::Tcp(host, address),
            socket: Some(descriptor),
            binding,
        })
    }
}

fn configure(socket: &TcpStream, config: &Config) -> io::Result<()> {
    let socket = SockRef::from(socket);
    #[cfg(target_os = "linux")]
    if let Some(timeout) = config.get_tcp_user_timeout() {
        socket.set_tcp_user_timeout(Some(*timeout))?;
    }
    if !config.get_keepalives() {
        return Ok(());
    }
    let mut keepalive = TcpKeepalive::new().with_time(config.get_keepalives_idle());
    if let Some(interval) = config.get_keepalives_interval() {
        keepalive = keepalive.with_interval(interval);
    }
    if let Some(retries) = config.get_keepalives_retries() {
        keepalive = keepalive.with_retries(retries);
    }
    socket.set_tcp_keepalive(&keepalive)
}

/// Returns whether a TLS handshake follows.
async fn negotiate(socket: &mut TcpStream, options: &ConnectOptions) -> Result<bool, ConnectError> {
    let mode = options.config().get_ssl_mode();
    match (mode, options.config().get_ssl_negotiation()) {
        (SslMode::Disable, _) => Ok(false),
        // libpq refuses this combination, but a sink's connections have always accepted it.
        (SslMode::Prefer, SslNegotiation::Direct) if options.longest_message() == usize::MAX => {
            Err(ConnectError::WeakDirectTls)
        }
        (_, SslNegotiation::Direct) => Ok(true),
        _ => {
            socket.write_all(&SSL_REQUEST).await?;
            let has_tls = socket.read_u8().await? == b'S';
            if !has_tls && mode == SslMode::Require {
                return Err(ConnectError::NoTls);
            }
            Ok(has_tls)
        }
    }
}

/// Hashes the certificate with the digest of its signature, but at least SHA-256 (RFC 5929, 4.1).
fn server_end_point(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    let signature = tls::parse(certificate).ok()?.signature_algorithm;
    let algorithm = match signature.oid {
        oid::ID_RSASSA_PSS => pss_digest(signature.parameters?.value())?,
        oid::SHA_1_WITH_RSA_ENCRYPTION
        | oid::SHA_256_WITH_RSA_ENCRYPTION
        | oid::ECDSA_WITH_SHA_256 => &SHA256,
        oid::SHA_384_WITH_RSA_ENCRYPTION | oid::ECDSA_WITH_SHA_384 => &SHA384,
        oid::SHA_512_WITH_RSA_ENCRYPTION | oid::ECDSA_WITH_SHA_512 => &SHA512,
        _ => return None,
    };
    Some(digest::digest(algorithm, certificate).as_ref().to_vec())
}

/// RSA-PSS names its digest in the first of its parameters, which defaults to SHA-1 (RFC 4055, 3.1).
fn pss_digest(parameters: &[u8]) -> Option<&'static digest::Algorithm> {
    let mut reader = SliceReader::new(parameters).ok()?;
    let hash =
        ContextSpecific::<AlgorithmIdentifierOwned>::decode_explicit(&mut reader, TagNumber::N0);
    match hash.ok()?.map_or(oid::ID_SHA_1, |hash| hash.value.oid) {
        oid::ID_SHA_1 | oid::ID_SHA_256 => Some(&SHA256),
        oid::ID_SHA_384 => Some(&SHA384),
        oid::ID_SHA_512 => Some(&SHA512),
        _ => None,
    }
}
