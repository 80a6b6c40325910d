//! Segments, the unit in which rows are buffered, spilled and written.

use std::sync::Arc;

use super::SegmentId;
use crate::chunk::Chunk;
use crate::types::Timestamp;

/// An immutable sequence of rows of one view, in timestamp order.
#[derive(Clone, Debug)]
pub struct Segment {
    /// Identifies the segment in the spill store.
    pub id: SegmentId,
    /// The index of the view among the sink's views.
    pub view: u32,
    /// Number of rows.
    pub rows: usize,
    /// Size in memory, in bytes.
    pub bytes: usize,
    /// The timestamp of the first row.
    pub min: Timestamp,
    /// The timestamp of the last row.
    pub max: Timestamp,
    /// The rows; `None` once they are in the spill file.
    pub chunk: Option<Arc<Chunk>>,
}

impl Segment {
    /// Creates a segment for a chunk that was never buffered. Such a segment has no unique id.
    pub fn alone(chunk: Arc<Chunk>) -> Self {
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
