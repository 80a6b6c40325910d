//! Accounts for the SUBSCRIBE results that the server has computed and not yet sent.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use crate::control::Control;

/// The results of all sessions, in bytes as `mz_row_size` counts them.
#[derive(Debug, Default)]
pub(crate) struct Buffers {
    bytes: AtomicU64,
    peak: AtomicU64,
    is_withheld: AtomicBool,
}

/// One result. Dropping it frees its bytes.
pub(crate) struct Buffered {
    buffers: Arc<Buffers>,
    bytes: u64,
}

impl Buffers {
    pub(crate) fn add(self: &Arc<Self>, bytes: u64) -> Buffered {
        let total = self.bytes.fetch_add(bytes, SeqCst) + bytes;
        self.peak.fetch_max(total, SeqCst);
        Buffered {
            buffers: self.clone(),
            bytes,
        }
    }
}

impl Buffered {
    pub(crate) fn is_withheld(&self) -> bool {
        self.buffers.is_withheld.load(SeqCst)
    }
}

impl Drop for Buffered {
    fn drop(&mut self) {
        self.buffers.bytes.fetch_sub(self.bytes, SeqCst);
    }
}

/// The memory of `environmentd`. Recorded and generated objects do not count.
impl Control {
    /// The most bytes of SUBSCRIBE results that were buffered at one time since the last call.
    pub fn take_peak_buffered_bytes(&self) -> u64 {
        let buffers = &self.world.buffers;
        buffers.peak.swap(buffers.bytes.load(SeqCst), SeqCst)
    }

    /// Computes results but sends none, as behind a congested network, or sends them again.
    pub fn withhold_results(&self, is_withheld: bool) {
        self.world.buffers.is_withheld.store(is_withheld, SeqCst);
        self.world.notify();
    }
}

impl Control {
    /// The bytes of the rows of all queries that have ended since the last call.
    pub fn take_sent_row_bytes(&self) -> u64 {
        std::mem::take(&mut self.world.inner().sent_row_bytes)
    }
}
