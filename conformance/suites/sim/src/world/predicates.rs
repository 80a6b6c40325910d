//! Buckets and ranges: the queries that plan them, and the predicates that select them.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use materialize_model::statement::number_after;

use super::row::{Bag, Row, Text, value_of};

/// The name of the bucket column.
pub(super) const BUCKET: &str = "mz_wasm_sink_bucket";

/// The rows and columns that the query of a SUBSCRIBE selects from its object.
#[derive(Debug)]
pub(super) struct Selection {
    /// Whether it reads the duplicated keys instead of the rows.
    pub(super) duplicates: bool,
    /// The modulus of the extra bucket column.
    pub(super) buckets: Option<u64>,
    /// The index and modulus of a slice.
    slice: Option<(u64, u64)>,
    /// Whether the hash covers the value as well as the key.
    hashes_value: bool,
    /// The predicate of the WHERE clause.
    filter: Option<String>,
}

impl Selection {
    pub(super) fn parse(query: &str) -> Self {
        Self {
            duplicates: query.contains("HAVING count(*) > 1"),
            buckets: if query.contains(BUCKET) {
                number_after(query, " % ")
            } else {
                None
            },
            slice: query.split_once("WHERE crc32").and_then(|(_, filter)| {
                number_after(filter, " = ").zip(number_after(filter, " % "))
            }),
            hashes_value: query.contains("\"value\""),
            filter: query.split_once(" WHERE ").map(|(_, filter)| filter.into()),
        }
    }

    pub(super) fn has(&self, row: &Row) -> bool {
        let is_in_slice = |(index, modulus)| self.hash(row) % modulus == index;
        self.slice.is_none_or(is_in_slice) && self.filter.iter().all(|sql| matches(sql, row))
    }

    /// The value of the bucket column, if there is one.
    pub(super) fn bucket(&self, row: &Row) -> Option<Text> {
        let buckets = self.buckets?;
        Some((self.hash(row) % buckets).to_string().into())
    }

    fn hash(&self, row: &Row) -> u64 {
        let value = if self.hashes_value {
            row.value.as_ref()
        } else {
            None
        };
        BuildHasherDefault::<DefaultHasher>::new().hash_one((row.key.id, &row.key.tag, value))
    }
}

/// The names in the first `ROW(...)` of `sql`.
fn columns(sql: &str) -> impl Iterator<Item = &str> {
    let list = sql
        .split("ROW(")
        .nth(1)
        .and_then(|rest| rest.split(')').next());
    list.unwrap_or_default().split('"').skip(1).step_by(2)
}

/// The hash of the first `ROW(...)` in `sql`. No value has a quote or a backslash.
fn hash(salt: &str, sql: &str, row: &Row) -> u64 {
    let field = |name| match value_of(name, row) {
        Some(text) if text.is_empty() || text.contains([' ', ',', '(', ')']) => {
            format!("\"{text}\"")
        }
        text => text.unwrap_or_default().to_string(),
    };
    let fields: Vec<_> = columns(sql).map(field).collect();
    seahash::hash(format!("{salt}({})", fields.join(",")).as_bytes())
}

fn remainder(sql: &str, row: &Row) -> Option<u64> {
    Some(hash("", sql, row) % number_after(sql, " % ")?)
}

/// The rows of a query for sums or for a sample.
pub(super) fn select(sql: &str, bag: &Bag, row_bytes: u64) -> Option<Vec<Vec<String>>> {
    let rows = bag
        .iter()
        .flat_map(|(row, count)| std::iter::repeat_n(row, *count as usize));
    let Some((_, digest)) = sql.split_once("sum(seahash('") else {
        let column = sql.split('"').nth(1)?;
        let mut rows: Vec<_> = rows
            .filter(|row| remainder(sql, row) < Some(row_bytes))
            .collect();
        // They are in the order of their ids.
        rows.sort_by_key(|row| {
            if column == "tag" {
                row.key.tag.as_ref()
            } else {
                None
            }
        });
        let output = |row| {
            Some(vec![
                value_of(column, row)?.to_string(),
                row_bytes.to_string(),
            ])
        };
        return rows.into_iter().map(output).collect();
    };
    let (salt, _) = digest.split_once('\'')?;
    let mut buckets = BTreeMap::<_, (u64, u128)>::new();
    for row in rows {
        let (count, sum) = buckets.entry(remainder(sql, row)?).or_default();
        *count += 1;
        *sum += u128::from(hash(salt, digest, row));
    }
    let rows = buckets
        .iter()
        .map(|(bucket, (count, sum))| vec![bucket.to_string(), count.to_string(), sum.to_string()]);
    Some(rows.collect())
}

/// Whether a row is in the buckets and the range of a WHERE clause, if it has any.
pub(super) fn matches(filter: &str, row: &Row) -> bool {
    let after = |prefix: &str| filter.split_once(prefix).map(|(_, rest)| rest);
    let bit = |sql: &str| {
        let bucket = remainder(sql, row)? as usize;
        let byte = u8::from_str_radix(&sql[bucket / 8 * 2..][..2], 16).ok()?;
        Some((byte >> (bucket % 8)) & 1)
    };
    let id = row.key.id as u64;
    let tag = row.key.tag.as_deref();
    after("get_bit('\\x").is_none_or(|sql| bit(sql) == Some(1))
        && number_after(filter, "\"id\" >= ").is_none_or(|bound| id >= bound)
        && number_after(filter, "\"id\" < ").is_none_or(|bound| id < bound)
        && after("\"tag\" >= '").is_none_or(|rest| tag >= rest.split('\'').next())
        && after("\"tag\" < '").is_none_or(|rest| tag < rest.split('\'').next())
}
