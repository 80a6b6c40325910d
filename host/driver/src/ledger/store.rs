//! The interface of ledger stores: one manifest with compare-and-set, and immutable pages.

use std::ops::Range;
use std::pin::Pin;

use mz_sink_message::Message;

/// The result of a store operation.
pub type StoreFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send + 'a>>;

/// Why a store operation failed. Never contains row values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// A temporary failure, which can be retried. A failed update may still have been applied.
    #[error("{0}")]
    Transient(Message),
    /// The store's content is damaged. [`LedgerStore::remove`] makes it usable again.
    #[error("the ledger is corrupt")]
    Corrupt,
    /// A retry cannot help. The message says what to do.
    #[error("{0}")]
    Unusable(Message),
}

impl StoreError {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::Transient(message) | Self::Unusable(message) => message.clone(),
            Self::Corrupt => Message::new(self),
        }
    }
}

/// A serialized manifest with its version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredManifest {
    /// A unique version, never reused, which [`LedgerStore::commit`] uses for compare-and-set.
    pub version: String,
    /// The manifest as JSON.
    pub json: String,
}

/// One atomic change to a stored ledger.
#[derive(Clone, Debug)]
pub struct Update {
    /// The manifest version that the store must have for this update to apply. `None` if the ledger
    /// must not exist yet.
    pub expected: Option<String>,
    /// The manifest that replaces the stored one.
    pub manifest: StoredManifest,
    /// Page ids to delete, before `pages` are added.
    pub delete: Vec<Range<u64>>,
    /// New pages by id.
    pub pages: Vec<(u64, Vec<u8>)>,
    /// Whether this and all earlier updates must survive a power failure.
    pub is_durable: bool,
}

/// Holds the ledger of one sink. Several workers may use it at the same time.
pub trait LedgerStore: Send + 'static {
    /// Reads the latest manifest, without creating a ledger.
    fn load(&mut self) -> StoreFuture<'_, Option<StoredManifest>>;

    /// Reads the page with this id, or returns `None` if it does not exist.
    fn page(&mut self, id: u64) -> StoreFuture<'_, Option<Vec<u8>>>;

    /// Applies `update`. Returns false, and changes nothing, if the stored version is not
    /// `update.expected`.
    fn commit(&mut self, update: Update) -> StoreFuture<'_, bool>;

    /// Deletes the ledger, if there is one.
    fn remove(&mut self) -> StoreFuture<'_, ()>;
}
