//! The keys that a replay writes, with a few bytes for each.

use std::collections::BTreeMap;

use mz_sink_core::dead_letter::index::digest;

/// The state of each selected key, by a digest of its correlation key.
#[derive(Debug, Default)]
pub(super) struct SelectedKeys(BTreeMap<[u8; 16], State>);

#[derive(Debug, Default)]
struct State {
    may_write_last: bool,
    is_found: bool,
}

fn id(key: &str) -> [u8; 16] {
    digest(key).to_le_bytes()
}

impl SelectedKeys {
    /// Selects `key`. See [`Self::may_write_last`].
    pub(super) fn add(&mut self, key: &str, may_write_last: bool) {
        self.0.entry(id(key)).or_default().may_write_last |= may_write_last;
    }

    /// Returns whether a change at the last committed timestamp may be written, because it is the dead
    /// letter. Returns `None` if `key` is not selected.
    pub(super) fn may_write_last(&self, key: &str) -> Option<bool> {
        self.0.get(&id(key)).map(|state| state.may_write_last)
    }

    /// Records that `key` needs no delete, and returns [`Self::may_write_last`].
    pub(super) fn find(&mut self, key: &str) -> Option<bool> {
        let state = self.0.get_mut(&id(key))?;
        state.is_found = true;
        Some(state.may_write_last)
    }

    /// Returns whether `key` is selected, and no row of the view has had it so far.
    pub(super) fn is_missing(&self, key: &str) -> bool {
        self.0.get(&id(key)).is_some_and(|state| !state.is_found)
    }
}
