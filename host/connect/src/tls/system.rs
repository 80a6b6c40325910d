//! The system's trust store.

use std::sync::Once;

use rustls::RootCertStore;

/// Reads the system's root certificates, skipping unreadable ones. Internal.
#[doc(hidden)]
pub fn system_roots() -> RootCertStore {
    // The store is reloaded regularly.
    static WARNING: Once = Once::new();
    let found = rustls_native_certs::load_native_certs();
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(found.certs);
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
