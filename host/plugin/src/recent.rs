//! Remembers what follows from the bytes of the components that were loaded last, because the sinks of a
//! process mostly run the same few.
//!
//! A file is still read for each sink, and matches an entry only if all its bytes do. So neither a file that
//! was replaced nor another tenant's can be taken for it.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock};

use crate::binary::digest;
use crate::component::Inspection;
use crate::mutex::lock;

/// The most files that are remembered, and their greatest size together in bytes.
const MAX_FILES: usize = 8;
const MAX_BYTES: usize = 8 << 20;

/// The facts that depend only on the bytes of a component.
pub(crate) struct Identity {
    /// `sha256:` and the SHA-256 of the bytes in hex.
    pub(crate) digest: String,
    /// The component's description, once it has given one.
    pub(crate) inspection: OnceLock<Inspection>,
}

impl Identity {
    pub(crate) fn of(bytes: &[u8]) -> Arc<Self> {
        Arc::new(Self {
            digest: digest(bytes),
            inspection: OnceLock::new(),
        })
    }
}

type Entry = (Box<[u8]>, Arc<Identity>);

/// The files that were loaded last, the latest first. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct RecentFiles(Arc<Mutex<VecDeque<Entry>>>);

impl RecentFiles {
    /// Returns the identity of `bytes`, and hashes them only if they are new.
    pub(crate) fn identify(&self, bytes: &[u8]) -> Arc<Identity> {
        let mut files = lock(&self.0);
        if let Some(at) = files.iter().position(|(known, _)| **known == *bytes) {
            files.make_contiguous()[..=at].rotate_right(1);
            return files[0].1.clone();
        }
        // Hashing a large file must not delay the other sinks.
        drop(files);
        let identity = Identity::of(bytes);
        if bytes.len() <= MAX_BYTES {
            files = lock(&self.0);
            files.retain(|(_, known)| known.digest != identity.digest);
            files.push_front((bytes.into(), identity.clone()));
            files.truncate(MAX_FILES);
            while files.iter().map(|(known, _)| known.len()).sum::<usize>() > MAX_BYTES {
                files.pop_back();
            }
        }
        identity
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_bytes_share_an_identity_and_few_are_kept() {
        let recent = RecentFiles::default();
        let is_known = |bytes: &[u8], known| Arc::ptr_eq(&recent.identify(bytes), known);
        let first = recent.identify(b"component");
        assert!(is_known(b"component", &first));
        for other in [&b"componenT"[..], b"componen", b"component\0"] {
            assert_eq!(recent.identify(other).digest, digest(other));
        }
        assert!(is_known(b"component", &first));
        recent.identify(&vec![0; MAX_BYTES]);
        assert!(!is_known(b"component", &first));
        let in_use = recent.identify(b"in use");
        for byte in 0..20 {
            recent.identify(&[byte]);
            assert!(is_known(b"in use", &in_use));
        }
        assert_eq!(lock(&recent.0).len(), MAX_FILES);
    }
}
