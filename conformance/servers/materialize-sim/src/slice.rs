//! What a client needs to read a large object in parts: its size, and a filter by hash.

use std::sync::Arc;

use crate::digests::{Bitmap, positions};
use crate::error::SqlError;
use crate::object::Content;
use crate::record::RecordFormat;
use crate::row::{Row, SharedChange};
use crate::session::Session;
use crate::statement::Relation;
use crate::types::{Column, INT8};
use crate::wire::Stop;

/// `WHERE crc32(ROW(columns)::text) % modulus = index`. Columns are names or positions.
#[derive(Debug, Clone, Default)]
pub(crate) struct Slice<C> {
    pub(crate) columns: Vec<C>,
    pub(crate) modulus: u32,
    pub(crate) index: u32,
    /// The modulus and name of an extra output column with the same hash.
    pub(crate) output: Option<(u32, String)>,
    /// A further condition.
    pub(crate) bitmap: Option<Bitmap<C>>,
    /// Known once the names are resolved.
    pub(crate) format: RecordFormat,
}

impl Slice<String> {
    /// Resolves the names, and adds the extra column.
    pub(crate) fn resolve(&self, columns: &mut Vec<Column>) -> Result<Slice<usize>, SqlError> {
        const UINT4: u32 = 16_462;
        let positions = positions(&self.columns, columns)?;
        let bitmap = self
            .bitmap
            .as_ref()
            .map(|bitmap| bitmap.resolve(columns))
            .transpose()?;
        columns.extend(
            self.output
                .iter()
                .map(|(_, name)| Column::exact(name, "uint4", UINT4, -1)),
        );
        Ok(Slice {
            columns: positions,
            modulus: self.modulus,
            index: self.index,
            output: self.output.clone(),
            bitmap,
            format: RecordFormat::new(columns),
        })
    }
}

impl Slice<usize> {
    /// The row's CRC-32, if it is in the slice. `text` is a buffer.
    pub(crate) fn select<'a>(
        &self,
        value: impl Fn(usize) -> Option<&'a [u8]>,
        text: &mut Vec<u8>,
    ) -> Option<u32> {
        if let Some(bitmap) = &self.bitmap {
            text.clear();
            self.format
                .write(bitmap.columns.iter().copied(), &value, text);
            bitmap.contains(text).then_some(())?;
        }
        text.clear();
        self.format.write(self.columns.iter().copied(), value, text);
        let mut crc = flate2::Crc::new();
        crc.update(text);
        Some(crc.sum()).filter(|hash| hash % self.modulus == self.index)
    }

    pub(crate) fn select_row(&self, row: &Row) -> Option<u32> {
        self.select(|at| row[at].as_deref().map(str::as_bytes), &mut Vec::new())
    }

    /// The columns that it reads.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = usize> {
        let of_bitmap = self.bitmap.iter().flat_map(|bitmap| &bitmap.columns);
        self.columns.iter().chain(of_bitmap).copied()
    }

    /// About how many of so many rows it has.
    pub(crate) fn share(&self, rows: u64) -> u64 {
        self.bitmap
            .as_ref()
            .map_or(rows, |bitmap| bitmap.share(rows))
            .div_ceil(self.modulus.into())
    }

    pub(crate) fn apply(&self, changes: &mut Vec<SharedChange>) {
        changes.retain_mut(|(row, _)| {
            let hash = self.select_row(row);
            if let Some((hash, (modulus, _))) = hash.zip(self.output.as_ref()) {
                Arc::make_mut(row).push(Some((hash % modulus).to_string()));
            }
            hash.is_some()
        });
    }
}

/// `mz_row_size`. Values other than integers count as strings.
pub(crate) fn row_size(row: &Row) -> u64 {
    const HEADER: u64 = 24;
    let width = |number: u64| u64::from(71 - number.leading_zeros()) / 8;
    let size = |text: &String| match text.parse::<i64>() {
        Ok(number) => width(number.unsigned_abs()),
        Err(_) => width(text.len() as u64).next_power_of_two() + text.len() as u64,
    };
    HEADER + row.len() as u64 + row.iter().flatten().map(size).sum::<u64>()
}

impl Session {
    /// `SELECT count(*), sum(mz_row_size(t.*))`, without copying the object into SQLite.
    pub(crate) async fn size(&mut self, from: &Relation, as_of: Option<u64>) -> Result<(), Stop> {
        let object = self.relation(from)?;
        self.may_read()?;
        self.wire
            .describe(&["count", "sum"].map(|name| Column::exact(name, "bigint", INT8, -1)));
        let as_of = self
            .readable_at(std::slice::from_ref(&object), as_of)
            .await?;
        let mut rows = 0;
        let mut bytes = 0;
        match &object.content {
            Content::Bench(bench) => (rows, bytes) = (bench.rows, bench.rows * bench.row_size()),
            _ => object.for_each_row(crate::select::read_time(&object, as_of), |row, count| {
                rows += count.unsigned_abs();
                bytes += count.unsigned_abs() * row_size(row);
            }),
        }
        bytes += self.world.inner().extra_size;
        self.answer(&[vec![
            Some(rows.to_string()),
            (rows > 0).then(|| bytes.to_string()),
        ]])
        .await?;
        self.wire.complete("SELECT 1");
        Ok(())
    }
}
