//! The unit in which rows are held, spilled and written.

use std::sync::Arc;

use super::SegmentId;
use crate::chunk::Chunk;
use crate::types::Timestamp;

/// A sealed run of rows.
#[derive(Clone, Debug)]
pub struct Segment {
    /// Its name.
    pub id: SegmentId,
    /// Index of the view.
    pub view: u32,
    /// Number of rows.
    pub rows: usize,
    /// Size in memory, in bytes.
    pub bytes: usize,
    /// Time of the first row.
    pub min: Timestamp,
    /// Time of the last row.
    pub max: Timestamp,
    /// The rows; `None` once they are in the spill file.
    pub chunk: Option<Arc<Chunk>>,
}

impl Segment {
    /// Rows that were never held.
    pub(crate) fn alone(chunk: Arc<Chunk>) -> Self {
        Self {
            id: SegmentId::MAX,
            rows: chunk.rows(),
            bytes: chunk.byte_len(),
            min: chunk.timestamps.first().copied().unwrap_or_default(),
            max: chunk.timestamps.last().copied().unwrap_or_default(),
            view: chunk.view,
            chunk: Some(chunk),
        }
    }
}
