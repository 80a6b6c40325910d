//! Certificate files. They are read again for each handshake, so renewing them needs no restart.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use mz_sink_message::Message;
use rustls::client::ResolvesClientCert;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, SignatureScheme};
use x509_cert::Certificate;
use x509_cert::der::{Decode as _, Encode as _};

use crate::refusal::FileError;
use crate::secret::MAX_FILE;

fn unusable(path: &Path, reason: impl ToString) -> FileError {
    FileError {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

/// A PEM file of trusted certificates: authorities, or a server's own self-signed certificate.
#[derive(Debug)]
pub struct CaFile {
    path: PathBuf,
    last: Mutex<Arc<Anchors>>,
}

/// Trusted certificates, parsed for rustls and whole for `policy`.
#[derive(Debug)]
pub(super) struct Anchors {
    pub store: Arc<RootCertStore>,
    pub certificates: Arc<[CertificateDer<'static>]>,
    /// Where they are from, for messages.
    pub origin: String,
}

impl CaFile {
    /// Reads the file.
    ///
    /// # Errors
    /// When it cannot be read or holds no valid certificate.
    pub fn open(path: &Path) -> Result<Self, FileError> {
        Ok(Self {
            last: Mutex::new(Arc::new(read_anchors(path)?)),
            path: path.to_owned(),
        })
    }

    pub(super) fn current(&self) -> Arc<Anchors> {
        reload(&self.last, &[&self.path], || read_anchors(&self.path))
    }
}

/// A client certificate chain and its private key.
#[derive(Debug)]
pub struct ClientCertificate {
    certificate: PathBuf,
    key: PathBuf,
    last: Mutex<Arc<CertifiedKey>>,
}

impl ClientCertificate {
    /// Reads a PEM certificate chain and an unencrypted PEM or DER key. They may be in one file.
    ///
    /// # Errors
    /// When a file cannot be read, or the key does not belong to the certificate.
    pub fn open(certificate: &Path, key: &Path) -> Result<Self, FileError> {
        Ok(Self {
            last: Mutex::new(Arc::new(read_identity(certificate, key)?)),
            certificate: certificate.to_owned(),
            key: key.to_owned(),
        })
    }

    /// Opens the files of the settings `client_cert_file` and `client_key_file`. An error is about
    /// the first setting.
    pub fn from_settings(
        certificate: Option<&Path>,
        key: Option<&Path>,
    ) -> Result<Option<Arc<Self>>, Message> {
        match (certificate, key) {
            (None, None) => Ok(None),
            (None, Some(_)) => {
                Err(Message::new("is missing").advise("add it, or remove client_key_file"))
            }
            (Some(certificate), key) => Self::open(certificate, key.unwrap_or(certificate))
                .map(|identity| Some(Arc::new(identity)))
                .map_err(Message::new),
        }
    }
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let read = || read_identity(&self.certificate, &self.key);
        Some(reload(&self.last, &[&self.certificate, &self.key], read))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Keeps the last good value on an error, since a renewal may have replaced only one of two files.
fn reload<T>(
    last: &Mutex<Arc<T>>,
    paths: &[&Path],
    read: impl FnOnce() -> Result<T, FileError>,
) -> Arc<T> {
    let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
    // Opening a pipe a second time would block.
    if !paths.iter().any(|path| path.exists() && !path.is_file()) {
        match read() {
            Ok(new) => *last = Arc::new(new),
            Err(error) => tracing::warn!("{error}; its previous content stays in use"),
        }
    }
    last.clone()
}

fn read_pem(path: &Path) -> Result<Vec<u8>, FileError> {
    mz_sink_files::read(path, MAX_FILE).map_err(|error| unusable(path, error))
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let pem = read_pem(path)?;
    match CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>() {
        Ok(found) if found.is_empty() => Err(unusable(path, "it contains no certificate")),
        Ok(found) => Ok(found),
        Err(_) => Err(unusable(path, "it is not valid PEM")),
    }
}

fn read_anchors(path: &Path) -> Result<Anchors, FileError> {
    let certificates = read_certificates(path)?;
    let mut store = RootCertStore::empty();
    for certificate in &certificates {
        store
            .add(certificate.clone())
            .map_err(|error| unusable(path, error))?;
    }
    Ok(Anchors {
        store: Arc::new(store),
        certificates: certificates.into(),
        origin: path.display().to_string(),
    })
}

fn read_identity(certificate: &Path, key: &Path) -> Result<CertifiedKey, FileError> {
    let chain = read_certificates(certificate)?;
    let bytes = read_pem(key)?;
    if String::from_utf8_lossy(&bytes).contains("ENCRYPTED") {
        return Err(unusable(
            key,
            "the key is encrypted; decrypt it with `openssl pkey -in KEY -out NEW_KEY`",
        ));
    }
    let der = PrivateKeyDer::from_pem_slice(&bytes).or_else(|_| PrivateKeyDer::try_from(bytes));
    let der = der.map_err(|_| unusable(key, "it contains no private key"))?;
    let signer = any_supported_type(&der).map_err(|_| {
        unusable(
            key,
            "the key must be RSA (2048 to 4096 bits), P-256, P-384 or Ed25519",
        )
    })?;
    // `CertifiedKey::keys_match` refuses version 1 certificates.
    let certified = Certificate::from_der(&chain[0])
        .and_then(|leaf| leaf.tbs_certificate.subject_public_key_info.to_der())
        .map_err(|error| unusable(certificate, error))?;
    if signer
        .public_key()
        .is_some_and(|public| *public != *certified)
    {
        return Err(unusable(
            key,
            format!("it is not the key of {}", certificate.display()),
        ));
    }
    Ok(CertifiedKey::new(chain, signer))
}
