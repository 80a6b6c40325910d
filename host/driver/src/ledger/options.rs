//! The store and the limits of a run's ledger.

use mz_sink_core::dead_letter::Entry;

use super::store::LedgerStore;

/// Reads the sink's dead letters. May block.
pub type ReadDeadLetters = Box<dyn Fn() -> Result<Vec<Entry>, String> + Send + Sync>;

/// The ledger of a run.
#[non_exhaustive]
pub struct LedgerOptions {
    /// Where it is kept.
    pub store: Box<dyn LedgerStore>,
    /// The quota. A merge needs as much again while it runs.
    pub max_bytes: u64,
    /// A rebuild puts these keys in doubt, and a snapshot with previous rows repeats their deletes.
    pub dead_letters: ReadDeadLetters,
    /// Whether another sink may be configured with the same store.
    pub may_be_shared: bool,
}

impl LedgerOptions {
    /// A ledger without a quota, for a sink that keeps no dead letters.
    pub fn new(store: impl LedgerStore) -> Self {
        Self::boxed(Box::new(store))
    }

    /// The same for a store that is chosen at run time.
    pub fn boxed(store: Box<dyn LedgerStore>) -> Self {
        Self {
            store,
            max_bytes: u64::MAX,
            dead_letters: Box::new(|| Ok(Vec::new())),
            may_be_shared: false,
        }
    }
}
