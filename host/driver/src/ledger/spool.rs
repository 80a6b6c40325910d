//! Stores the rows that the ledger adds to a batch, so that every attempt to write the batch gets
//! the same rows.

use std::sync::Arc;

use mz_sink_core::chunk::Chunk;
use mz_sink_core::release::{CHUNK_BYTES, Segment, SegmentId};
use mz_sink_message::Message;

use super::Error;
use crate::disk::blocking;
use crate::spill::Spill;

/// The first segment id of spooled rows, chosen not to collide with the ids of buffered segments or
/// streamed snapshots. Ids can be reused, because only one spool exists at a time.
const FIRST_ID: SegmentId = 1 << 62;

/// Whether `segment` holds rows that the ledger has added to the batch, such as a resync's deletes.
pub(crate) fn is_spooled(segment: &Segment) -> bool {
    (FIRST_ID..2 * FIRST_ID).contains(&segment.id)
}

pub(super) struct Spool {
    spill: Spill,
    pub(super) segments: Vec<Segment>,
    bytes: u64,
    max_memory: u64,
    max_bytes: u64,
}

impl Spool {
    pub(super) fn new(spill: Spill, max_memory: usize, max_spill: u64) -> Self {
        Self {
            spill,
            segments: Vec::new(),
            bytes: 0,
            max_memory: max_memory as u64,
            max_bytes: max_spill.saturating_add(max_memory as u64),
        }
    }

    /// Moves the rows of `open` into a new segment if the chunk has reached the segment size.
    pub(super) fn take_if_full(&mut self, open: &mut Chunk) -> Result<(), Error> {
        if open.byte_len() >= CHUNK_BYTES {
            self.take(open)?;
        }
        Ok(())
    }

    pub(super) fn take(&mut self, open: &mut Chunk) -> Result<(), Error> {
        let Some((&min, &max)) = open.timestamps.first().zip(open.timestamps.last()) else {
            return Ok(());
        };
        let chunk = Arc::new(std::mem::replace(open, open.empty_like()));
        let mut segment = Segment {
            id: FIRST_ID + self.segments.len() as u64,
            view: chunk.view,
            rows: chunk.rows(),
            bytes: chunk.byte_len(),
            min,
            max,
            chunk: None,
        };
        self.bytes += segment.bytes as u64;
        if self.bytes > self.max_bytes {
            return Err(Error::CannotResync(
                Message::new("the difference exceeds buffer.spill").advise("raise that setting"),
            ));
        }
        if self.bytes <= self.max_memory {
            segment.chunk = Some(chunk);
        } else {
            self.spill.add(segment.id, chunk);
            blocking(|| self.spill.write(segment.id)).map_err(|error| {
                self.spill.discard(&[segment.id]);
                Error::Spill(error.to_string())
            })?;
        }
        self.segments.push(segment);
        Ok(())
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        let spilled = self
            .segments
            .iter()
            .filter(|segment| segment.chunk.is_none());
        let ids: Vec<_> = spilled.map(|segment| segment.id).collect();
        if !ids.is_empty() {
            self.spill.forget(&ids);
        }
    }
}
