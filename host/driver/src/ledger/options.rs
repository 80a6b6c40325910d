//! The store and the limits of a run's ledger.

use mz_sink_core::dead_letter::Entry;

use super::store::LedgerStore;

/// Passes each of the sink's stored dead letters to a callback. May block.
pub type ReadDeadLetters = Box<dyn Fn(&mut dyn FnMut(Entry)) -> Result<(), String> + Send + Sync>;

/// Configures the ledger of a run.
#[non_exhaustive]
pub struct LedgerOptions {
    /// The store that holds the ledger.
    pub store: Box<dyn LedgerStore>,
    /// The ledger's size quota in bytes. A merge temporarily needs up to twice this space.
    pub max_bytes: u64,
    /// Reads the sink's dead letters. Rebuilding the ledger marks their keys as in doubt, and a
    /// snapshot with previous rows resends the rejected deletes.
    pub dead_letters: ReadDeadLetters,
    /// Whether another sink may be configured with the same store.
    pub may_be_shared: bool,
}

impl LedgerOptions {
    /// Creates options without a quota, for a sink that stores no dead letters.
    pub fn new(store: impl LedgerStore) -> Self {
        Self::boxed(Box::new(store))
    }

    /// Like [`Self::new`], for a store whose type is chosen at run time.
    pub fn boxed(store: Box<dyn LedgerStore>) -> Self {
        Self {
            store,
            max_bytes: u64::MAX,
            dead_letters: Box::new(|_| Ok(())),
            may_be_shared: false,
        }
    }
}
