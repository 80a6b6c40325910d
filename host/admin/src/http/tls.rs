//! The server's certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

/// How often the files are read again, so that a renewed certificate needs no restart.
const RELOAD: Duration = Duration::from_secs(10);

/// A certificate or key that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub struct TlsError {
    path: PathBuf,
    reason: String,
}

/// A certificate chain and its private key, from PEM files.
pub struct Tls {
    cert_file: PathBuf,
    key_file: PathBuf,
    acceptor: TlsAcceptor,
    loaded: Instant,
}

impl Tls {
    /// Reads the files.
    ///
    /// # Errors
    /// Returns an error if one is unreadable, or the key does not match the certificate.
    pub fn load(cert_file: &Path, key_file: &Path) -> Result<Self, TlsError> {
        fn unusable<E: ToString>(path: &Path) -> impl FnOnce(E) -> TlsError {
            move |error| TlsError {
                path: path.to_owned(),
                reason: error.to_string(),
            }
        }
        let chain = CertificateDer::pem_file_iter(cert_file).and_then(Iterator::collect);
        let chain: Vec<_> = chain.map_err(unusable(cert_file))?;
        if chain.is_empty() {
            return Err(unusable(cert_file)("it contains no PEM certificate"));
        }
        let key = PrivateKeyDer::from_pem_file(key_file).map_err(unusable(key_file))?;
        let provider = Arc::new(mz_sink_connect::tls::crypto_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(unusable(key_file))?;
        Ok(Self {
            cert_file: cert_file.to_owned(),
            key_file: key_file.to_owned(),
            acceptor: Arc::new(config).into(),
            loaded: Instant::now(),
        })
    }

    pub(super) fn acceptor(&mut self) -> TlsAcceptor {
        if self.loaded.elapsed() >= RELOAD {
            self.loaded = Instant::now();
            match Self::load(&self.cert_file, &self.key_file) {
                Ok(renewed) => *self = renewed,
                Err(error) => tracing::warn!("the previous certificate stays in use: {error}"),
            }
        }
        self.acceptor.clone()
    }
}
