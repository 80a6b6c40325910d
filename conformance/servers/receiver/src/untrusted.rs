//! An entrance with a certificate that nobody trusts.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsAcceptor;

use crate::Server;

/// Passes on everything to a [`Server`], so that a client that does not check the certificate is
/// found out. Dropping it closes its connections.
pub struct Untrusted {
    address: SocketAddr,
    accepting: JoinHandle<()>,
}

impl Untrusted {
    /// Listens on a free port of 127.0.0.1, with a certificate for this address.
    ///
    /// # Errors
    /// When there is no free port.
    pub async fn start(server: &Server) -> anyhow::Result<Self> {
        let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
        let key = PrivateKeyDer::try_from(identity.signing_key.serialize_der());
        #[expect(deprecated, reason = "the host uses ring too")]
        let tls = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(
                vec![identity.cert.der().clone()],
                key.map_err(anyhow::Error::msg)?,
            )?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let acceptor = TlsAcceptor::from(Arc::new(tls));
        Ok(Self {
            address: listener.local_addr()?,
            accepting: tokio::spawn(accept(listener, acceptor, server.address())),
        })
    }

    /// The URL for clients, without a path.
    #[must_use]
    pub fn url(&self) -> String {
        format!("https://{}", self.address)
    }
}

impl Drop for Untrusted {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept(listener: TcpListener, acceptor: TlsAcceptor, server: SocketAddr) {
    // They end with this task.
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let acceptor = acceptor.clone();
        connections.spawn(async move {
            let mut client = acceptor.accept(stream).await?;
            let mut server = TcpStream::connect(server).await?;
            copy_bidirectional(&mut client, &mut server).await
        });
    }
}
