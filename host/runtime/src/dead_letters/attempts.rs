//! Remembers which keys a receiver has rejected in replays that then failed, so that the next replay
//! tries the others first. Otherwise the same rejected events could use up a quota each time.
//!
//! A leased sink's ledger does this for its rows. An event sink's ledger has only the times of events.

use std::collections::BTreeMap;
use std::path::PathBuf;

use mz_sink_config::Config;
use mz_sink_core::dead_letter::index::digest;
use mz_sink_replay::{Replayed, Stays};

use crate::state::failure_file;

/// The number of the last replay that has tried each key, by a digest of the key.
pub(super) struct Attempts {
    path: PathBuf,
    replays: BTreeMap<u64, u32>,
    current: u32,
}

impl Attempts {
    /// Reads the sink's attempts. A missing or damaged file has none.
    pub(super) fn read(config: &Config) -> Self {
        let path = failure_file::path(config).with_extension(failure_file::ATTEMPTS_EXTENSION);
        let content = std::fs::read(&path).unwrap_or_default();
        let replays: BTreeMap<u64, u32> = serde_json::from_slice(&content).unwrap_or_default();
        let current = replays
            .values()
            .max()
            .map_or(1, |last| last.saturating_add(1));
        Self {
            path,
            replays,
            current,
        }
    }

    /// Returns the number of the last replay that has tried the key with this digest, or 0.
    pub(super) fn last(&self, key: u64) -> u32 {
        self.replays.get(&key).copied().unwrap_or_default()
    }

    /// Notes the keys that this replay has tried without success.
    pub(super) fn add(&mut self, replayed: &[Replayed]) {
        for (entry, stays) in replayed.iter().flat_map(Replayed::outcomes) {
            if let Some(Stays::EventRefused | Stays::Refused | Stays::NullKey | Stays::NoFollowUp) =
                stays
            {
                self.replays.insert(digest(&entry.key) as u64, self.current);
            }
        }
    }

    /// Forgets the keys of a replay that has given each of them its turn.
    pub(super) fn forget(&mut self, keys: impl Iterator<Item = u64>) {
        for key in keys {
            self.replays.remove(&key);
        }
    }

    /// Stores the attempts. A failure only affects the order of the next replay.
    pub(super) fn store(&self) {
        if self.replays.is_empty() && !self.path.exists() {
            return;
        }
        let content = serde_json::json!(self.replays).to_string();
        if let Err(error) = failure_file::write(&self.path, content.as_bytes()) {
            tracing::warn!(%error, "the next replay starts with the same dead letters");
        }
    }
}
