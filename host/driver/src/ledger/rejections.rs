//! Collects the keys that a sink rejects, because they stay in doubt.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use mz_sink_core::dead_letter::{IN_RESYNC, Refused};
use mz_sink_core::ledger::{Layout, RowCodec};
use mz_sink_core::types::{Envelope, Timestamp};

use crate::dead_letter::DeadLetters;

/// The rejections of one batch. They accumulate across attempts, because a sink may report each only
/// once.
pub(super) struct Rejections {
    pub(super) tag: String,
    /// Views whose rejected rows come again with each resync. Their dead letters replace each other,
    /// like those of snapshots.
    repeated: Vec<u32>,
    log: Arc<dyn DeadLetters>,
    keys: Mutex<BTreeSet<(String, Vec<u8>, Timestamp)>>,
}

impl Rejections {
    pub(super) fn new(tag: String, repeated: Vec<u32>, log: Arc<dyn DeadLetters>) -> Self {
        Self {
            tag,
            repeated,
            log,
            keys: Mutex::default(),
        }
    }

    /// Removes the keys of a view, each with the time of its change.
    pub(super) fn take(&self, view: &str) -> Vec<(Vec<u8>, Timestamp)> {
        let mut keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        let of_view = keys.extract_if(.., |(name, ..)| name == view);
        of_view.map(|(_, key, time)| (key, time)).collect()
    }
}

impl DeadLetters for Rejections {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        self.keep_with_server_message(refused, None)
    }

    fn keep_with_server_message(
        &self,
        refused: &Refused<'_>,
        server_message: Option<&str>,
    ) -> io::Result<u64> {
        let Refused {
            view, chunk, row, ..
        } = *refused;
        let mut key = Vec::new();
        RowCodec::new(view, &Layout::of(view, Envelope::Upsert), 0).key(chunk, row, &mut key);
        let mut keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        keys.insert((view.name.clone(), key, chunk.timestamps[row]));
        drop(keys);
        if !self.repeated.contains(&chunk.view) {
            return self.log.keep_with_server_message(refused, server_message);
        }
        let repeated = Refused {
            is_snapshot: true,
            message: &format!("{}{IN_RESYNC}", refused.message),
            ..*refused
        };
        self.log.keep_with_server_message(&repeated, server_message)
    }
}
