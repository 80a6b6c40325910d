//! A range of rows in a batch, which is loaded only when the sink reaches it.

use std::ops::Range;
use std::sync::Arc;

use mz_sink_core::batch::PullError;
use mz_sink_core::chunk::{Chunk, Values};
use mz_sink_core::pairing::{self, Pairs};
use mz_sink_core::release::{STREAMED, Segment, SegmentId};

use crate::disk::blocking;
use crate::spill::Spill;

#[derive(Clone)]
pub(super) enum Part {
    Memory(Arc<Chunk>),
    Spilled {
        id: SegmentId,
        view: u32,
        rows: usize,
    },
    /// The rows of `part` with the indexes `rows`, in that order.
    Selected {
        part: Box<Part>,
        rows: Arc<[u32]>,
    },
    /// Changes with their previous rows.
    Paired {
        pairs: Arc<Pairs>,
        positions: Range<usize>,
        view: u32,
        rows: usize,
    },
    /// Rows of a snapshot, with the columns that pairing adds.
    Snapshot(Box<Part>),
}

impl Part {
    pub(super) fn of(segment: &Segment) -> Self {
        match &segment.chunk {
            Some(chunk) => Self::Memory(chunk.clone()),
            None => Self::Spilled {
                id: segment.id,
                view: segment.view,
                rows: segment.rows,
            },
        }
    }

    pub(super) fn filtered(self, is_kept: &[bool]) -> Self {
        let kept = (0..).zip(is_kept).filter(|(_, is_kept)| **is_kept);
        match kept.map(|(row, _)| row).collect::<Arc<[u32]>>() {
            rows if rows.len() == self.rows() => self,
            rows => self.selected(rows),
        }
    }

    pub(super) fn selected(self, rows: Arc<[u32]>) -> Self {
        let part = Box::new(self);
        Self::Selected { part, rows }
    }

    pub(super) fn is_streamed(&self) -> bool {
        matches!(self, Self::Spilled { id: STREAMED, .. })
    }

    pub(super) fn view(&self) -> u32 {
        match self {
            Self::Memory(chunk) => chunk.view,
            Self::Spilled { view, .. } | Self::Paired { view, .. } => *view,
            Self::Selected { part, .. } | Self::Snapshot(part) => part.view(),
        }
    }

    pub(super) fn rows(&self) -> usize {
        match self {
            Self::Memory(chunk) => chunk.rows(),
            Self::Spilled { rows, .. } | Self::Paired { rows, .. } => *rows,
            Self::Selected { rows, .. } => rows.len(),
            Self::Snapshot(part) => part.rows(),
        }
    }
}

/// The rows of a [`Part`] that the sink gets, with their positions.
#[derive(Clone)]
pub(super) struct Placed {
    pub(super) part: Part,
    /// The indexes of the rows within the part.
    pub(super) range: Range<u64>,
    /// The sink's position of the first row in `range`.
    pub(super) first: u64,
    /// The position of the part in the whole batch, which includes hidden rows.
    pub(super) origin: u64,
    /// The position of the part among the streamed rows.
    pub(super) streamed_first: Option<u64>,
}

impl Placed {
    /// Returns all rows of `part`. The reader assigns their positions.
    pub(super) fn new(part: Part, streamed_first: Option<u64>) -> Self {
        Self {
            range: 0..part.rows() as u64,
            part,
            first: 0,
            origin: 0,
            streamed_first,
        }
    }

    pub(super) fn rows(&self) -> u64 {
        self.range.end - self.range.start
    }
}

pub(super) fn load(part: &Part, spill: &Spill) -> Result<Arc<Chunk>, PullError> {
    match part {
        Part::Memory(chunk) => Ok(chunk.clone()),
        Part::Spilled { id, .. } => spill
            .read(*id)
            .map_err(|e| PullError::SourceLost(e.to_string())),
        Part::Selected { part, rows } => {
            let rows = rows.iter().map(|row| *row as usize);
            Ok(select(&*load(part, spill)?, rows))
        }
        Part::Paired {
            pairs, positions, ..
        } => {
            let load = |segment: &Segment| load(&Part::of(segment), spill);
            blocking(|| pairs.read(positions.clone(), load)).map(Arc::new)
        }
        Part::Snapshot(part) => Ok(Arc::new(pairing::of_snapshot(&*load(part, spill)?))),
    }
}

/// Copies some `rows` of `chunk`.
pub(crate) fn select(chunk: &Chunk, rows: impl Iterator<Item = usize>) -> Arc<Chunk> {
    let mut selected = chunk.empty_like();
    rows.for_each(|row| selected.push_from(chunk, row));
    Arc::new(selected)
}

/// Concatenates row ranges into one chunk. Text columns are allocated up front to avoid copying
/// them as they grow.
pub(super) fn concat(pieces: &[(Arc<Chunk>, Range<usize>)]) -> Arc<Chunk> {
    if let [(chunk, rows)] = pieces
        && rows.len() == chunk.rows()
    {
        return chunk.clone();
    }
    let mut joined = pieces[0].0.empty_like();
    for (index, column) in joined.columns.iter_mut().enumerate() {
        let lengths = pieces
            .iter()
            .map(|(chunk, rows)| match &chunk.columns[index].values {
                Values::Texts(texts) => {
                    (texts.offsets[rows.end] - texts.offsets[rows.start]) as usize
                }
                _ => 0,
            });
        if let Values::Texts(texts) = &mut column.values {
            texts.data.reserve_exact(lengths.sum());
        }
    }
    for (chunk, rows) in pieces {
        joined.extend_from(chunk, rows.clone());
    }
    Arc::new(joined)
}
