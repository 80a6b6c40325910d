//! Models the host's record of the deliveries that close dead letters. The driver decides what to
//! report, and the promises check those decisions.

use mz_sink_core::dead_letter::Entry;
use mz_sink_core::delivery::POSSIBLE_LEFTOVER;

use super::api::Change;
use super::scenario::{KEYS, Key, Value};

/// Returns the change that a dead letter has.
pub(super) fn change_of(letter: &Entry) -> Option<Change> {
    let text = |name| letter.text.as_ref()?.get(name)?.as_deref();
    Some(Change {
        key: text("id")?.parse().ok().filter(|key| *key < KEYS)?,
        value: text("value").and_then(Value::parse),
        time: letter.change.time,
    })
}

/// For each key, the time before which its dead letters are closed.
#[derive(Clone, Default)]
pub(super) struct Deliveries {
    stored: [u64; KEYS],
    /// The deliveries that the process has not stored yet.
    reported: [u64; KEYS],
    /// The letters that the current batch closes at its commit, because it has a snapshot of the key's view.
    replaced: [u64; KEYS],
}

impl Deliveries {
    /// Returns the deliveries that the next process finds.
    pub(super) fn reopened(&self) -> Self {
        Self {
            stored: self.stored,
            ..Self::default()
        }
    }

    /// Only an operator closes a possible leftover.
    pub(super) fn is_open(&self, letter: &Entry) -> bool {
        let is_closed = |change: Change| change.time < self.stored[change.key];
        letter.category == POSSIBLE_LEFTOVER || !change_of(letter).is_some_and(is_closed)
    }

    pub(super) fn begin(&mut self, replaced: impl Iterator<Item = Key>, committed: Option<u64>) {
        self.replaced = [0; KEYS];
        for key in replaced {
            self.replaced[key] = committed.unwrap_or(0);
        }
    }

    pub(super) fn reject(&mut self, key: Key, time: u64) {
        self.stored[key] = time.min(self.stored[key]);
        self.reported[key] = time.min(self.reported[key]);
    }

    pub(super) fn close(&mut self, key: Key, time: u64) {
        self.reported[key] = time.max(self.reported[key]);
    }

    pub(super) fn store(&mut self, has_committed: bool) {
        for key in 0..KEYS {
            if has_committed {
                self.close(key, self.replaced[key]);
            }
            self.stored[key] = self.stored[key].max(self.reported[key]);
        }
    }
}
