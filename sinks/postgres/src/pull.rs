//! Pulls the rows of a batch from the host, one chunk at a time.

use mz_sink_guest::{Batch, Chunk};

use crate::work::Stop;

/// The most bytes of rows that are pulled at once. The server waits while the next chunk is pulled.
pub(crate) const CHUNK_BYTES: u32 = 512 << 10;

/// The rows of a chunk that have been pulled, but not written yet.
pub(crate) struct Unwritten {
    pub chunk: Chunk,
    /// The index of the first such row in `chunk`.
    pub start: usize,
}

impl Unwritten {
    pub fn all(chunk: Chunk) -> Self {
        Self { chunk, start: 0 }
    }
}

/// Pulls the next chunk. Returns `None` at the end of the batch.
pub(crate) fn pull(batch: &mut impl Batch) -> Result<Option<Unwritten>, Stop> {
    Ok(batch.next(CHUNK_BYTES)?.map(Unwritten::all))
}
