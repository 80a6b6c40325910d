//! Collects the keys that a sink rejects, so that the ledger keeps them in doubt after the commit.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::{IN_RESYNC, Refused};
use mz_sink_core::ledger::{Layout, RowCodec};
use mz_sink_core::types::{Envelope, Timestamp, View};

use super::Ledger;
use crate::batch::Prepare;
use crate::dead_letter::DeadLetters;
use crate::mutex::lock;

/// A dead-letter log that also collects the rejected keys of one batch. The keys accumulate across
/// attempts, because a sink may reject each row only once.
pub(super) struct Rejections {
    pub(super) tag: String,
    resync_of: Vec<u32>,
    /// Whether every resync resends the rejected rows. If so, a row's new dead letter replaces its
    /// previous one, as in snapshots.
    are_repeated: bool,
    /// Whether the keys are collected. A leased sink reports them with each piece instead.
    collects: bool,
    log: Arc<dyn DeadLetters>,
    keys: Mutex<BTreeSet<(String, Vec<u8>, Timestamp)>>,
}

impl Ledger {
    /// Returns a copy of `prepare` whose rejected rows the ledger sees.
    pub(crate) fn watching(&self, prepare: &Prepare) -> Prepare {
        let mut prepare = prepare.clone();
        if let Some(rejections) = &self.rejections {
            prepare.dead_letters = rejections.clone();
        }
        prepare
    }

    /// Keeps the commit from confirming a row that an earlier worker has made a dead letter.
    pub(crate) fn keep_rejected(&self, view: &View, chunk: &Chunk, row: usize) {
        if let Some(rejections) = &self.rejections {
            rejections.insert(view, chunk, row);
        }
    }
}

impl Rejections {
    pub(super) fn new(tag: &str, resync_of: Vec<u32>, prepare: &Prepare) -> Arc<Self> {
        Arc::new(Self {
            tag: tag.into(),
            resync_of,
            // With the diff envelope, each dead letter is a separate change.
            are_repeated: prepare.envelope == Envelope::Upsert,
            collects: !prepare.mode.is_leased(),
            log: prepare.dead_letters.clone(),
            keys: Mutex::default(),
        })
    }

    fn insert(&self, view: &View, chunk: &Chunk, row: usize) {
        if !self.collects {
            return;
        }
        let mut key = Vec::new();
        RowCodec::new(view, &Layout::of(view, Envelope::Upsert), 0).key(chunk, row, &mut key);
        lock(&self.keys).insert((view.name.clone(), key, chunk.timestamps[row]));
    }

    /// Whether the sink has rejected the change of `key` at `time`.
    pub(super) fn contains(&self, view: &str, key: &[u8], time: Timestamp) -> bool {
        let keys = lock(&self.keys);
        !keys.is_empty() && keys.contains(&(view.into(), key.into(), time))
    }

    /// Removes and returns the rejected keys of `view`, each with the timestamp of its change.
    pub(super) fn take(&self, view: &str) -> Vec<(Vec<u8>, Timestamp)> {
        let mut keys = lock(&self.keys);
        let of_view = keys.extract_if(.., |(name, ..)| name == view);
        of_view.map(|(_, key, time)| (key, time)).collect()
    }
}

impl DeadLetters for Rejections {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        self.insert(refused.view, refused.chunk, refused.row);
        if !self.resync_of.contains(&refused.chunk.view) {
            return self.log.keep(refused);
        }
        let marked = Refused {
            is_snapshot: self.are_repeated,
            message: &format!("{}{IN_RESYNC}", refused.message),
            ..*refused
        };
        self.log.keep(&marked)
    }

    fn flush(&self) -> io::Result<()> {
        self.log.flush()
    }

    fn needs_flush(&self) -> bool {
        self.log.needs_flush()
    }
}
