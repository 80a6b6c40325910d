//! The queries with `seahash`, as in the recordings `bucket_digests` and `key_ranges`. They scan an
//! object without copying it into SQLite.

use std::cmp::Ordering;
use std::collections::HashMap;

use crate::error::{SqlError, quoted};
use crate::filter::value_order;
use crate::object::{Content, Object};
use crate::print::Printer;
use crate::record::RecordFormat;
use crate::row::Row;
use crate::select::read_time;
use crate::session::Session;
use crate::slice::row_size;
use crate::statement::Relation;
use crate::types::{Column, INT4, INT8, NUMERIC};
use crate::wire::Stop;

/// The type modifier of `numeric(39, 0)`.
const INTEGRAL: i32 = 2_555_908;

pub(crate) type Values<'a> = [Option<&'a [u8]>];

/// What a query reads, at which time, and how its values are printed.
type Input<'a> = (&'a Object, u64, Printer);

/// `get_bit(bits, (seahash(ROW(columns)::text) % modulus)::int) = 1`.
#[derive(Debug, Clone)]
pub(crate) struct Bitmap<C> {
    pub(crate) bits: Vec<u8>,
    pub(crate) columns: Vec<C>,
    pub(crate) modulus: u64,
}

impl Bitmap<String> {
    pub(crate) fn resolve(&self, columns: &[Column]) -> Result<Bitmap<usize>, SqlError> {
        if self.modulus > self.bits.len() as u64 * 8 {
            return Err(SqlError::unsupported(
                "a bitmap with fewer bits than buckets",
            ));
        }
        Ok(Bitmap {
            bits: self.bits.clone(),
            columns: positions(&self.columns, columns)?,
            modulus: self.modulus,
        })
    }
}

impl Bitmap<usize> {
    pub(crate) fn contains(&self, record: &[u8]) -> bool {
        self.has_bit(seahash::hash(record) % self.modulus)
    }

    fn has_bit(&self, bit: u64) -> bool {
        (self.bits[bit as usize / 8] >> (bit % 8)) & 1 == 1
    }

    pub(crate) fn share(&self, rows: u64) -> u64 {
        let set: u32 = self.bits.iter().map(|byte| byte.count_ones()).sum();
        rows * u64::from(set) / self.modulus
    }
}

/// A query that depends on `seahash(ROW(key)::text) % modulus`.
#[derive(Debug)]
pub(crate) struct HashQuery {
    pub(crate) from: Relation,
    pub(crate) key: Vec<String>,
    pub(crate) modulus: u64,
    pub(crate) output: HashOutput,
    pub(crate) as_of: Option<u64>,
}

#[derive(Debug)]
pub(crate) enum HashOutput {
    /// For each remainder, `count(*)` and `sum(seahash(salt || ROW(columns)::text))`.
    Sums { salt: String, columns: Vec<String> },
    /// A column in order, of the rows whose remainder is 0. With `by_size`, of those whose remainder is
    /// below their size, which is a second output.
    Sample { column: String, by_size: bool },
    /// The rows whose remainder is in the bitmap.
    Rows(Bitmap<String>),
}

pub(crate) fn positions(names: &[String], columns: &[Column]) -> Result<Vec<usize>, SqlError> {
    let position = |name: &String| {
        let found = columns.iter().position(|column| column.name == *name);
        found.ok_or_else(|| {
            SqlError::new("42703", format!("column {} does not exist", quoted(name)))
        })
    };
    names.iter().map(position).collect()
}

impl HashQuery {
    /// Calls `each` with the values, the remainder and the size of each copy of a row.
    fn scan(
        &self,
        (object, time, printer): Input<'_>,
        needed: &[usize],
        mut each: impl FnMut(&Values<'_>, u64, u64),
    ) -> Result<(), SqlError> {
        let key = positions(&self.key, &object.columns)?;
        let mut format = RecordFormat::new(&object.columns);
        let mut text = Vec::new();
        format.printer = printer;
        let mut visit = |values: &Values<'_>, size| {
            text.clear();
            format.write(key.iter().copied(), |at| values[at], &mut text);
            each(values, seahash::hash(&text) % self.modulus, size);
        };
        if let Content::Bench(bench) = &object.content {
            let size = bench.row_size();
            bench.scan(time, &[needed, &key].concat(), |values| visit(values, size));
        } else {
            object.for_each_row(time, |row, count| {
                let values: Vec<_> = row
                    .iter()
                    .map(|value| value.as_deref().map(str::as_bytes))
                    .collect();
                (0..count).for_each(|_| visit(&values, row_size(row)));
            });
        }
        Ok(())
    }

    fn sums(
        &self,
        input: Input<'_>,
        salt: &str,
        columns: &[String],
    ) -> Result<(Vec<Column>, Vec<Row>), SqlError> {
        let columns = positions(columns, &input.0.columns)?;
        let mut format = RecordFormat::new(&input.0.columns);
        let mut text = Vec::from(salt);
        format.printer = input.2;
        let mut buckets = HashMap::<u64, (u128, u128)>::new();
        self.scan(input, &columns, |values, bucket, _| {
            text.truncate(salt.len());
            format.write(columns.iter().copied(), |at| values[at], &mut text);
            let (count, sum) = buckets.entry(bucket).or_default();
            *count += 1;
            *sum += u128::from(seahash::hash(&text));
        })?;
        let rows = buckets.into_iter().map(|(bucket, (count, sum))| {
            [bucket.into(), count, sum]
                .map(|value| Some(value.to_string()))
                .into()
        });
        let outputs = vec![
            Column::exact("int4", "integer", INT4, -1),
            Column::exact("count", "bigint", INT8, -1),
            Column::exact("sum", "numeric", NUMERIC, INTEGRAL),
        ];
        Ok((outputs, rows.collect()))
    }

    fn sample(
        &self,
        input: Input<'_>,
        column: &str,
        by_size: bool,
    ) -> Result<(Vec<Column>, Vec<Row>), SqlError> {
        let at = positions(&[column.into()], &input.0.columns)?[0];
        let mut outputs = vec![input.0.columns[at].clone()];
        outputs.extend(by_size.then(|| Column::exact("mz_row_size", "integer", INT4, -1)));
        let order = value_order(outputs[0].oid)?;
        let mut rows = Vec::<Row>::new();
        self.scan(input, &[at], |values, remainder, size| {
            if remainder == 0 || (by_size && remainder < size) {
                let value = values[at].map(|value| String::from_utf8_lossy(value).into_owned());
                rows.push([value, Some(size.to_string())][..outputs.len()].into());
            }
        })?;
        rows.sort_by(|a, b| match (&a[0], &b[0]) {
            (Some(a), Some(b)) => order(a, b).unwrap_or(Ordering::Equal),
            (a, b) => a.is_none().cmp(&b.is_none()),
        });
        Ok((outputs, rows))
    }

    fn rows(
        &self,
        input: Input<'_>,
        bitmap: &Bitmap<String>,
    ) -> Result<(Vec<Column>, Vec<Row>), SqlError> {
        let columns = &input.0.columns;
        let bitmap = bitmap.resolve(columns)?;
        let mut rows = Vec::<Row>::new();
        let all: Vec<_> = (0..columns.len()).collect();
        self.scan(input, &all, |values, remainder, _| {
            if bitmap.has_bit(remainder) {
                let text =
                    |value: &Option<&[u8]>| Some(String::from_utf8_lossy((*value)?).into_owned());
                rows.push(values.iter().map(text).collect());
            }
        })?;
        // The server promises no order, so a client must not rely on the sorted one.
        rows.reverse();
        Ok((columns.clone(), rows))
    }
}

impl Session {
    pub(crate) async fn hash_query(&mut self, query: &HashQuery) -> Result<(), Stop> {
        let object = self.relation(&query.from)?;
        self.may_read()?;
        let as_of = self
            .readable_at(std::slice::from_ref(&object), query.as_of)
            .await?;
        let printer = self.world.inner().printer;
        let input = (&*object, read_time(&object, as_of), printer);
        let (columns, mut rows) = match &query.output {
            HashOutput::Sums { salt, columns } => query.sums(input, salt, columns)?,
            HashOutput::Sample { column, by_size } => query.sample(input, column, *by_size)?,
            HashOutput::Rows(bitmap) => query.rows(input, bitmap)?,
        };
        printer.print_rows(&mut rows, &columns);
        self.wire.describe(&columns);
        self.send_result(&rows).await
    }
}
