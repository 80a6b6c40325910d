//! The system's trust store.

use std::sync::{Arc, LazyLock, Mutex, Once, PoisonError};

use rustls::RootCertStore;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::CertificateDer;

use super::files::{Anchors, CaFile};
use super::verifier::Verifier;

/// The certificates as they were last read. A `RootCertStore` keeps only their names and keys.
static CERTIFICATES: LazyLock<Mutex<Arc<[CertificateDer<'static>]>>> =
    LazyLock::new(Mutex::default);

/// A verifier for the result of [`system_roots`], which also trusts the file `extra`.
pub fn system_verifier(
    store: Arc<RootCertStore>,
    extra: Option<CaFile>,
) -> Arc<dyn ServerCertVerifier> {
    let certificates = CERTIFICATES.lock().unwrap_or_else(PoisonError::into_inner);
    let anchors = Anchors {
        store,
        certificates: certificates.clone(),
        origin: "the system's trust store".into(),
    };
    Arc::new(Verifier::System(anchors, extra))
}

/// Reads the system's root certificates, skipping unreadable ones.
pub fn system_roots() -> RootCertStore {
    // The store is reloaded regularly.
    static WARNING: Once = Once::new();
    let found = rustls_native_certs::load_native_certs();
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(found.certs.iter().cloned());
    *CERTIFICATES.lock().unwrap_or_else(PoisonError::into_inner) = found.certs.into();
    if store.is_empty() || !found.errors.is_empty() {
        WARNING.call_once(|| {
            tracing::warn!(
                loaded = store.len(),
                error = found.errors.first().map(tracing::field::display),
                "the system's root certificates are missing or unreadable; check SSL_CERT_FILE \
                 and SSL_CERT_DIR, or install ca-certificates"
            );
        });
    }
    store
}
