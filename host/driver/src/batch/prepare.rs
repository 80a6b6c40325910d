//! Chooses the rows of a write, and the form in which the sink sees them.

use std::io;
use std::sync::{Arc, Mutex};

use mz_sink_core::batch::{PullError, SinkError};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::index::displacements;
use mz_sink_core::dead_letter::{DISPLACED, KEY_VIOLATION, Refused};
use mz_sink_core::delivery::{BatchKey, DeliveryMode, PieceSize, Settled};
use mz_sink_core::release::{STREAMED, Segment};
use mz_sink_core::session::{DeadLetter, Write};
use mz_sink_core::types::{Envelope, View};
use mz_sink_core::{netting, pairing};

use super::{BatchReader, Part, RowRequests, load, lost};
use crate::dead_letter::{DeadLetters, OpenLetters};
use crate::disk::blocking;
use crate::progress::Progress;
use crate::sink::Meter;
use crate::spill::Spill;

/// Turns a [`Write`] into a [`BatchReader`], from which a sink pulls the rows.
#[derive(Clone)]
pub(crate) struct Prepare {
    pub(crate) spill: Spill,
    pub(crate) requests: RowRequests,
    pub(crate) dead_letters: Arc<dyn DeadLetters>,
    pub(crate) open_letters: Option<Arc<dyn OpenLetters>>,
    pub(crate) settled: Arc<Mutex<Settled>>,
    /// The `buffer.memory` setting, in bytes.
    pub(crate) memory: usize,
    /// Whether the sink gets [previous rows](pairing).
    pub(crate) pairs_rows: bool,
    pub(crate) mode: DeliveryMode,
    pub(crate) envelope: Envelope,
    pub(crate) meter: Option<Meter>,
    pub(crate) piece_size: Arc<Mutex<PieceSize>>,
    pub(crate) progress: Arc<Progress>,
}

impl Prepare {
    /// Returns the rows of `write`. With `net`, those are only the last change of each key.
    pub(crate) fn batch(&self, write: &Write, net: bool) -> Result<BatchReader, SinkError> {
        let (mut parts, segments) = self
            .parts(&write.views, &write.segments, &write.info.snapshot_of)
            .map_err(lost)?;
        if net {
            parts = self.net(write).map_err(lost)?;
        }
        let views = self.sink_views(&write.views);
        Ok(BatchReader {
            key: BatchKey::new(&write.info, net, &segments),
            is_netted: net,
            ..BatchReader::new(self, write.info.clone(), views, parts)
        })
    }

    /// Whether a leased sink must get only the last change of each key in `segments`, so that all
    /// deletes can go before all puts. A row that moves between two views in one collection needs that.
    pub(crate) fn sends_deletes_first(&self, segments: &[Segment]) -> bool {
        if self.mode.shares_target() {
            return true;
        }
        let has_several_views = segments.windows(2).any(|pair| pair[0].view != pair[1].view);
        self.mode.is_leased() && self.envelope == Envelope::Upsert && has_several_views
    }

    /// Splits `segments` into parts. Also returns the segments with their row counts as the sink
    /// sees them, which pairing can reduce.
    fn parts(
        &self,
        views: &[View],
        segments: &[Segment],
        snapshot_of: &[u32],
    ) -> Result<(Vec<Part>, Vec<Segment>), PullError> {
        if self.pairs_rows {
            return self.pair(views, segments, snapshot_of);
        }
        Ok((segments.iter().map(Part::of).collect(), segments.to_vec()))
    }

    /// Returns the views as the sink sees them, with the extra columns for previous rows if
    /// enabled.
    fn sink_views(&self, views: &Arc<[View]>) -> Arc<[View]> {
        if self.pairs_rows {
            return views.iter().map(pairing::extended).collect();
        }
        views.clone()
    }

    /// Reduces each view's changes to the last change per key.
    fn net(&self, write: &Write) -> Result<Vec<Part>, PullError> {
        let mut netted = Vec::new();
        let fits = write.segments.iter().map(|s| s.bytes).sum::<usize>() <= self.memory;
        for (view, index) in write.views.iter().zip(0..) {
            let segments: Vec<_> = write.segments.iter().filter(|s| s.view == index).collect();
            // A streamed snapshot has each key only once, so it needs no netting.
            if view.keeps_history || segments.iter().any(|segment| segment.id == STREAMED) {
                netted.extend(segments.into_iter().map(Part::of));
                continue;
            }
            let load = |segment: &Segment| load(&Part::of(segment), &self.spill);
            if !fits {
                let is_last =
                    blocking(|| netting::last_changes(&segments, &view.key, self.memory, load))?;
                let parts = segments.into_iter().zip(is_last);
                let parts = parts.map(|(segment, is_last)| Part::of(segment).filtered(&is_last));
                netted.extend(parts.filter(|part| part.rows() > 0));
                continue;
            }
            let chunks = segments
                .into_iter()
                .map(load)
                .collect::<Result<Vec<_>, _>>()?;
            let chunks = netting::net(&chunks, &view.key);
            netted.extend(chunks.into_iter().map(|c| Part::Memory(Arc::new(c))));
        }
        Ok(netted)
    }

    /// Returns the rows of a segment that is not streamed. May block on disk I/O.
    pub(crate) fn rows_of(&self, segment: &Segment) -> Result<Arc<Chunk>, PullError> {
        load(&Part::of(segment), &self.spill)
    }

    /// Keeps in memory the rows of `dead` that are still queued for spilling. They could otherwise
    /// be discarded before [`Self::dead_letter`] logs them. Returns how many bytes of memory `dead`
    /// then holds.
    pub(crate) fn hold(&self, dead: &mut DeadLetter) -> usize {
        let mut bytes = 0;
        for segment in &mut dead.segments {
            if segment.chunk.is_none() {
                segment.chunk = self.spill.pending(segment.id);
            }
            bytes += segment.chunk.as_ref().map_or(0, |_| segment.bytes);
        }
        bytes + size_of::<DeadLetter>() + dead.message.len()
    }

    /// Writes the rows that the sink has not acknowledged to the dead-letter log. May block on disk
    /// I/O.
    pub(crate) fn dead_letter(&self, dead: &DeadLetter) -> io::Result<()> {
        // A key violation is not a change of the row that the sink has, so it has no previous row.
        if self.pairs_rows && dead.category == KEY_VIOLATION {
            return self.unpaired().dead_letter(dead);
        }
        let (parts, segments) = self
            .parts(&dead.views, &dead.segments, &[])
            .map_err(io::Error::other)?;
        let views = self.sink_views(&dead.views);
        let settled = self.settled().positions_in(&segments);
        let mut positions = 0..;
        for part in &parts {
            let chunk = load(part, &self.spill).map_err(io::Error::other)?;
            let view = &views[chunk.view as usize];
            if dead.message == DISPLACED {
                self.dead_letters
                    .amend(&|_, sink_id| displacements(sink_id, view, &chunk))?;
                continue;
            }
            let rows = (0..chunk.rows()).zip(&mut positions);
            let rows = rows.filter(|(_, position)| !settled.contains(position));
            let mut rows = rows.map(|(row, _)| Refused {
                view,
                chunk: &chunk,
                row,
                is_snapshot: false,
                is_event: self.mode.sends_events(),
                category: &dead.category,
                message: &dead.message,
                server_message: None,
            });
            if dead.category == KEY_VIOLATION {
                self.dead_letters
                    .keep_violations(&rows.collect::<Vec<_>>())?;
            } else {
                rows.try_for_each(|row| self.dead_letters.keep(&row).map(drop))?;
            }
        }
        self.dead_letters.flush()
    }
}
