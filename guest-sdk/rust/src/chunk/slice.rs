//! Copies ranges of rows into a new chunk.

use std::ops::Range;

use super::{Chunk, ChunkParts, ColumnData, PackedBytes, Values};

impl Chunk {
    pub(crate) fn parts(&self) -> &ChunkParts {
        &self.parts
    }

    /// Copies consecutive ranges of rows into one chunk, in which they keep their positions in the
    /// batch. Returns `None` if there is no range, or the columns differ.
    pub fn gather(ranges: &[(&Chunk, Range<usize>)]) -> Option<Chunk> {
        let (first, start) = ranges.first().map(|(chunk, rows)| (chunk, rows.start))?;
        let count = |(chunk, rows): &(&Chunk, Range<usize>)| {
            Vec::from_iter(
                rows.clone()
                    .map(|row| chunk.parts.counts.get(row).copied().unwrap_or(1)),
            )
        };
        let has_counts = ranges
            .iter()
            .any(|(chunk, _)| !chunk.parts.counts.is_empty());
        let columns = (0..first.columns().len()).map(|index| gather_column(ranges, index));
        let parts = ChunkParts {
            view: first.parts.view,
            rows: ranges.iter().map(|(_, rows)| rows.len() as u32).sum(),
            first_row: first.position(start),
            timestamps: concat(ranges, |chunk| Some(&chunk.parts.timestamps))?,
            ops: concat(ranges, |chunk| Some(&chunk.parts.ops))?,
            counts: if has_counts {
                ranges.iter().flat_map(count).collect()
            } else {
                Vec::new()
            },
            ordinals: concat(ranges, |chunk| Some(&chunk.parts.ordinals))?,
            columns: columns.collect::<Option<_>>()?,
        };
        Some(Chunk { parts })
    }
}

fn concat<T: Copy>(
    ranges: &[(&Chunk, Range<usize>)],
    values: impl Fn(&Chunk) -> Option<&Vec<T>>,
) -> Option<Vec<T>> {
    let slices = ranges
        .iter()
        .map(|(chunk, rows)| values(chunk)?.get(rows.clone()));
    Some(slices.collect::<Option<Vec<_>>>()?.concat())
}

fn gather_column(ranges: &[(&Chunk, Range<usize>)], index: usize) -> Option<ColumnData> {
    macro_rules! values {
        ($variant:ident, $chunk:expr) => {
            match $chunk.columns().get(index)?.values() {
                Values::$variant(values) => values,
                _ => return None,
            }
        };
    }
    let values = match ranges[0].0.columns()[index].values() {
        Values::Booleans(_) => Values::Booleans(concat(ranges, |of| Some(values!(Booleans, of)))?),
        Values::Ints(_) => Values::Ints(concat(ranges, |of| Some(values!(Ints, of)))?),
        Values::Uints(_) => Values::Uints(concat(ranges, |of| Some(values!(Uints, of)))?),
        Values::Floats(_) => Values::Floats(concat(ranges, |of| Some(values!(Floats, of)))?),
        Values::Texts(_) => {
            let mut texts = Vec::new();
            for (chunk, rows) in ranges {
                let packed = values!(Texts, chunk);
                texts.extend(rows.clone().map(|row| packed.get(row)));
            }
            Values::texts(texts)
        }
        Values::Bytes(_) => {
            let mut offsets = vec![0];
            let mut data = Vec::new();
            for (chunk, rows) in ranges {
                for row in rows.clone() {
                    data.extend_from_slice(values!(Bytes, chunk).get(row));
                    offsets.push(data.len() as u32);
                }
            }
            Values::Bytes(PackedBytes { offsets, data })
        }
    };
    let columns = ranges
        .iter()
        .map(|(chunk, rows)| (&chunk.columns()[index], rows.clone()));
    let has_nulls = columns.clone().any(|(column, _)| column.has_nulls());
    let is_set = columns.flat_map(|(column, rows)| rows.map(|row| !column.is_null(row)));
    Some(ColumnData::new(has_nulls.then(|| bitmap(is_set)), values))
}

/// Packs bits, least significant first.
pub(crate) fn bitmap(bits: impl Iterator<Item = bool>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (at, bit) in bits.enumerate() {
        bytes.resize(at / 8 + 1, 0);
        bytes[at / 8] |= u8::from(bit) << (at % 8);
    }
    bytes
}
