//! Derives SCRAM's salted password, once for each password and salt. With Materialize's iteration count
//! that takes a large part of a second, and a thousand sinks may reconnect together.

use std::collections::HashMap;
use std::num::{NonZeroU32, NonZeroUsize};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use tokio::sync::Semaphore;

use super::ScramError;
use super::saslprep::normalize;

type Key = [u8; SHA256_OUTPUT_LEN];

/// It is locked during the derivation, so that other logins wait for the result.
type Entry = Arc<tokio::sync::Mutex<Option<Key>>>;

/// A server can send a new salt for every login.
const MAX_ENTRIES: usize = 16_384;

pub(super) async fn salted_password(
    password: &[u8],
    salt: Vec<u8>,
    iterations: NonZeroU32,
) -> Result<Key, ScramError> {
    static CACHE: LazyLock<KeyCache> = LazyLock::new(|| KeyCache::new(derive));
    CACHE.get(normalize(password), salt, iterations).await
}

fn derive(password: &[u8], salt: &[u8], iterations: NonZeroU32) -> Key {
    let mut key = Key::default();
    pbkdf2::derive(PBKDF2_HMAC_SHA256, iterations, salt, password, &mut key);
    key
}

struct KeyCache {
    derive: fn(&[u8], &[u8], NonZeroU32) -> Key,
    /// By a digest of the inputs.
    entries: Mutex<HashMap<Vec<u8>, Entry>>,
    /// One for each core. A login that is abandoned while it waits here costs nothing.
    permits: Arc<Semaphore>,
}

impl KeyCache {
    fn new(derive: fn(&[u8], &[u8], NonZeroU32) -> Key) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Self {
            derive,
            entries: Mutex::default(),
            permits: Arc::new(Semaphore::new(cores)),
        }
    }

    async fn get(
        &self,
        password: Vec<u8>,
        salt: Vec<u8>,
        iterations: NonZeroU32,
    ) -> Result<Key, ScramError> {
        let mut entry = self.entry(&password, &salt, iterations).lock_owned().await;
        if let Some(key) = *entry {
            return Ok(key);
        }
        let derive = self.derive;
        let permit = self.permits.clone().acquire_owned().await;
        // The thread owns the entry, so the result is kept even if this login is abandoned.
        let derivation = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            *entry.insert(derive(&password, &salt, iterations))
        });
        derivation.await.map_err(|_| ScramError::System)
    }

    fn entry(&self, password: &[u8], salt: &[u8], iterations: NonZeroU32) -> Entry {
        let mut inputs = Context::new(&SHA256);
        inputs.update(&iterations.get().to_be_bytes());
        inputs.update(&salt.len().to_be_bytes());
        inputs.update(salt);
        inputs.update(password);
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        if entries.len() >= MAX_ENTRIES {
            entries.retain(|_, entry| Arc::strong_count(entry) > 1);
        }
        let entry = entries.entry(inputs.finish().as_ref().to_vec());
        entry.or_default().clone()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use futures::FutureExt as _;
    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn a_thousand_logins_share_one_derivation_on_another_thread() {
        static DERIVATIONS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static IS_ASYNC: std::cell::Cell<bool> = const { std::cell::Cell::new(false) });
        IS_ASYNC.set(true);
        let cache = KeyCache::new(|password, salt, iterations| {
            assert!(!IS_ASYNC.get());
            DERIVATIONS.fetch_add(1, SeqCst);
            derive(password, salt, iterations)
        });
        let once = NonZeroU32::MIN;
        let login =
            |password: &str, salt: &str, count| cache.get(password.into(), salt.into(), count);
        // The first login is abandoned.
        let _ = login("ab", "c", once).now_or_never();
        let keys = join_all((0..1000).map(|_| login("ab", "c", once))).await;
        assert!(keys.iter().all(|key| *key == Ok(derive(b"ab", b"c", once))));
        assert_eq!(DERIVATIONS.load(SeqCst), 1);
        let twice = once.saturating_add(1);
        for (password, salt, count) in [("b", "ca", once), ("a", "c", once), ("ab", "c", twice)] {
            assert_ne!(login(password, salt, count).await, keys[0]);
        }
        assert_eq!(DERIVATIONS.load(SeqCst), 4);
    }
}
