//! The certificate authorities that are trusted.

use std::sync::{Arc, LazyLock, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use mz_sink_connect::tls::{client_config, system_roots, system_verifier};
use rustls::{ClientConfig, DEFAULT_VERSIONS, RootCertStore};
use tokio::time::Instant;

/// How long the system's roots are cached. Reading them takes some milliseconds.
const FRESH: Duration = Duration::from_secs(60);

/// Certificate authorities that are read again now and then. Clones share them.
#[derive(Clone)]
pub struct Roots(Arc<Shared>);

struct Shared {
    read: Box<dyn Fn() -> RootCertStore + Send + Sync>,
    fresh: Duration,
    state: OnceLock<Mutex<State>>,
}

struct State {
    roots: Arc<RootCertStore>,
    /// When the last reload began.
    read: Instant,
}

impl std::fmt::Debug for Roots {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Roots").finish_non_exhaustive()
    }
}

/// The system's root certificates.
impl Default for Roots {
    fn default() -> Self {
        /// Shared by all clients, because reading the roots is the slowest part of creating one.
        static SYSTEM: LazyLock<Roots> = LazyLock::new(|| Roots::lazy(FRESH, system_roots));
        SYSTEM.clone()
    }
}

impl Roots {
    /// Loads roots with `read`, and reloads them when they are older than `fresh`. `read` may
    /// block.
    pub fn new(fresh: Duration, read: impl Fn() -> RootCertStore + Send + Sync + 'static) -> Self {
        let roots = Self::lazy(fresh, read);
        drop(roots.state());
        roots
    }

    /// Defers the first read until the roots are used. Many sinks and commands never use TLS.
    fn lazy(fresh: Duration, read: impl Fn() -> RootCertStore + Send + Sync + 'static) -> Self {
        Self(Arc::new(Shared {
            state: OnceLock::new(),
            read: Box::new(read),
            fresh,
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        let state = self.0.state.get_or_init(|| {
            Mutex::new(State {
                roots: Arc::new((self.0.read)()),
                read: Instant::now(),
            })
        });
        state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the roots, reloaded if they are stale. The `Arc` is new only if they have changed.
    pub(super) async fn current(&self) -> Arc<RootCertStore> {
        let known = {
            let mut state = self.state();
            if state.read.elapsed() < self.0.fresh {
                return state.roots.clone();
            }
            // Concurrent callers keep using the old roots during the reload.
            state.read = Instant::now();
            state.roots.clone()
        };
        let shared = self.0.clone();
        let read = tokio::task::spawn_blocking(move || (shared.read)()).await;
        match read {
            Ok(read) if read.roots != known.roots => {
                let roots = Arc::new(read);
                self.state().roots = roots.clone();
                roots
            }
            _ => known,
        }
    }
}

/// A TLS client configuration that trusts `roots`.
///
/// # Errors
/// When the library has no usable version of TLS.
pub(super) fn tls(roots: Arc<RootCertStore>) -> Result<ClientConfig, rustls::Error> {
    let mut config = client_config(DEFAULT_VERSIONS, system_verifier(roots, None))?;
    // A client talks to one server and perhaps a proxy, and the default cache takes 13 KiB.
    config.resumption = rustls::client::Resumption::in_memory_sessions(32);
    Ok(config)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use super::*;

    #[tokio::test]
    async fn they_are_others_only_after_a_change() {
        let has_more = Arc::new(AtomicBool::new(false));
        let shared = has_more.clone();
        let roots = Roots::new(Duration::ZERO, move || {
            let mut roots = RootCertStore::empty();
            if shared.load(Relaxed) {
                let all = rustls_native_certs::load_native_certs().certs;
                roots.add_parsable_certificates(all);
            }
            roots
        });
        let first = roots.current().await;
        assert!(Arc::ptr_eq(&first, &roots.current().await));
        has_more.store(true, Relaxed);
        let second = roots.current().await;
        assert!(!second.is_empty() && Arc::ptr_eq(&second, &roots.current().await));
    }
}
