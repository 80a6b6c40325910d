//! Copies a range of a chunk's rows into a new chunk.

use std::ops::Range;

use super::{Chunk, ChunkParts, ColumnData, PackedBytes, Values};

impl Chunk {
    pub(crate) fn parts(&self) -> &ChunkParts {
        &self.parts
    }

    /// Copies `rows` into a new chunk, in which they keep their positions in the batch.
    pub(crate) fn slice(&self, rows: Range<usize>) -> Chunk {
        let all = &self.parts;
        let column = |column: &ColumnData| {
            let is_set = rows.clone().map(|row| !column.is_null(row));
            let validity = column.has_nulls().then(|| bitmap(is_set));
            ColumnData::new(validity, column.values.slice(rows.clone()))
        };
        let parts = ChunkParts {
            view: all.view,
            rows: rows.len() as u32,
            first_row: self.position(rows.start),
            timestamps: all.timestamps[rows.clone()].to_vec(),
            ops: all.ops[rows.clone()].to_vec(),
            counts: all.counts.get(rows.clone()).unwrap_or_default().to_vec(),
            ordinals: all.ordinals[rows.clone()].to_vec(),
            columns: all.columns.iter().map(column).collect(),
        };
        Chunk { parts }
    }
}

impl Values {
    fn slice(&self, rows: Range<usize>) -> Values {
        match self {
            Values::Booleans(values) => Values::Booleans(values[rows].to_vec()),
            Values::Ints(values) => Values::Ints(values[rows].to_vec()),
            Values::Uints(values) => Values::Uints(values[rows].to_vec()),
            Values::Floats(values) => Values::Floats(values[rows].to_vec()),
            Values::Texts(packed) => Values::texts(rows.map(|row| packed.get(row))),
            Values::Bytes(packed) => {
                let (mut offsets, mut data) = (vec![0], Vec::new());
                for row in rows {
                    data.extend_from_slice(packed.get(row));
                    offsets.push(data.len() as u32);
                }
                Values::Bytes(PackedBytes { offsets, data })
            }
        }
    }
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
