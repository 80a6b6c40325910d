//! A key for HMAC with SHA-256.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use super::scheme::SettingError;

/// A key, ready to sign.
#[derive(Clone)]
pub(super) struct Key(Hmac<Sha256>);

impl Key {
    /// # Errors
    /// What is wrong with the key.
    pub(super) fn new(key: &[u8]) -> Result<Self, SettingError> {
        let mac = Hmac::new_from_slice(key);
        Ok(Self(mac.map_err(|error| ("secret", error.to_string()))?))
    }

    /// Signs the concatenation of the slices that `pieces` passes to its callback.
    pub(super) fn sign<'a>(&self, pieces: impl FnOnce(&mut dyn FnMut(&'a [u8]))) -> [u8; 32] {
        let mut mac = self.0.clone();
        pieces(&mut |piece| mac.update(piece));
        mac.finalize().into_bytes().into()
    }
}
