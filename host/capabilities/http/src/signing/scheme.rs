//! The interface that every signature scheme implements.

use std::sync::Arc;
use std::time::SystemTime;

use http::header::{HeaderMap, HeaderName, HeaderValue};
use mz_sink_message::Message;
use reqwest::Method;
use url::Url;

/// What is wrong with one setting of a rule: its name, and the reason.
pub(crate) type SettingError = (&'static str, Message);

/// The headers of a signature.
pub(crate) type Signed = Vec<(HeaderName, HeaderValue)>;

/// A way to sign.
pub(crate) trait Scheme: Send + Sync {
    /// The header that has the signature.
    fn header(&self) -> &HeaderName;

    /// The other headers that the scheme sets. A guest may not set them.
    fn sets(&self) -> &[HeaderName];

    /// Checks the headers that the guest must provide for this scheme.
    ///
    /// # Errors
    /// What is missing.
    fn check(&self, _headers: &HeaderMap) -> Result<(), Message> {
        Ok(())
    }

    /// Whether the header can list several signatures with spaces between them, as during the rotation
    /// of a key.
    fn lists_signatures(&self) -> bool {
        false
    }

    /// Returns all headers of the signature, or the reason why signing failed.
    fn sign(&self, message: &Payload<'_>) -> Result<Signed, Message>;

    /// A secret that the signature's headers contain verbatim, and that must therefore be masked.
    fn sent_secret(&self) -> Option<&str> {
        None
    }
}

/// A request to sign.
pub(crate) struct Payload<'a> {
    pub(super) method: &'a Method,
    pub(super) url: &'a Url,
    pub(super) headers: &'a HeaderMap,
    pub(super) body: &'a [u8],
    pub(super) now: SystemTime,
}

impl Payload<'_> {
    /// Seconds since the Unix epoch.
    pub(super) fn timestamp(&self) -> String {
        let since = self.now.duration_since(SystemTime::UNIX_EPOCH);
        since.unwrap_or_default().as_secs().to_string()
    }
}

pub(crate) fn shared(scheme: impl Scheme + 'static) -> Arc<dyn Scheme> {
    Arc::new(scheme)
}
