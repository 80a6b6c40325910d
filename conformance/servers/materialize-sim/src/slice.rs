//! What a client needs to read a large object in parts: its size, and a filter by hash.

use std::sync::Arc;

use crate::error::{SqlError, quoted};
use crate::object::Content;
use crate::record;
use crate::row::{Row, SharedChange};
use crate::session::Session;
use crate::statement::Relation;
use crate::types::{Column, INT8};
use crate::wire::Stop;

/// `WHERE crc32(ROW(columns)::text) % modulus = index`. Columns are names or positions.
#[derive(Debug, Clone)]
pub(crate) struct Slice<C> {
    pub(crate) columns: Vec<C>,
    pub(crate) modulus: u32,
    pub(crate) index: u32,
    /// The modulus and name of an extra output column with the same hash.
    pub(crate) output: Option<(u32, String)>,
}

impl Slice<String> {
    /// Resolves the names, and adds the extra column.
    pub(crate) fn resolve(&self, columns: &mut Vec<Column>) -> Result<Slice<usize>, SqlError> {
        const UINT4: u32 = 16_462;
        let position = |name: &String| {
            let found = columns.iter().position(|column| column.name == *name);
            found.ok_or_else(|| {
                SqlError::new("42703", format!("column {} does not exist", quoted(name)))
            })
        };
        let positions = self
            .columns
            .iter()
            .map(position)
            .collect::<Result<_, _>>()?;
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
        })
    }
}

impl Slice<usize> {
    pub(crate) fn contains(&self, hash: u32) -> bool {
        hash % self.modulus == self.index
    }

    pub(crate) fn hash(&self, row: &Row) -> u32 {
        let field = |at: &usize| record::field(row[*at].as_deref());
        hash_record(&self.columns.iter().map(field).collect::<Vec<_>>().join(","))
    }

    pub(crate) fn apply(&self, changes: &mut Vec<SharedChange>) {
        changes.retain_mut(|(row, _)| {
            let hash = self.hash(row);
            if let Some((modulus, _)) = self.output {
                Arc::make_mut(row).push(Some((hash % modulus).to_string()));
            }
            self.contains(hash)
        });
    }
}

/// The CRC-32 of a record with this text between its parentheses.
pub(crate) fn hash_record(fields: &str) -> u32 {
    let mut crc = flate2::Crc::new();
    for part in ["(", fields, ")"] {
        crc.update(part.as_bytes());
    }
    crc.sum()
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
        let (mut rows, mut bytes) = (0, 0);
        match &object.content {
            Content::Bench(bench) => (rows, bytes) = (bench.rows, bench.rows * bench.row_size()),
            _ => object.for_each_row(crate::select::read_time(&object, as_of), |row, count| {
                rows += count.unsigned_abs();
                bytes += count.unsigned_abs() * row_size(row);
            }),
        }
        self.answer(&[vec![
            Some(rows.to_string()),
            (rows > 0).then(|| bytes.to_string()),
        ]])
        .await?;
        self.wire.complete("SELECT 1");
        Ok(())
    }
}
