//! Encodes rows of the view and of the target so that equal values have equal bytes.

use std::collections::BTreeMap;

use mz_sink_core::chunk::{Chunk, ColumnData, Value};
use mz_sink_core::spelling::Spelling;
use mz_sink_core::text;
use mz_sink_core::typed::Type;
use mz_sink_core::types::{Column, ColumnType};

use super::canonical::{drop_zeros, page_text, write_canonical};
use super::{Form, NULL, Row};
use crate::normalize::float_array;
use crate::page::{self, PageError, PageRow};
use crate::typed;

/// The name of the JSON member that lists a target row's extra fields, which are not columns of the
/// view. It must be the row's first member.
const EXTRA: &str = "mz:extra";

impl Form {
    /// Encodes the view's row at index `row` of `chunk`.
    pub fn of_chunk(&self, chunk: &Chunk, row: usize) -> Row {
        let mut out = Row::default();
        self.write_chunk_row(chunk, row, &mut out);
        out
    }

    /// Like [`Self::of_chunk`], but reuses the buffers of `out`.
    pub fn write_chunk_row(&self, chunk: &Chunk, row: usize, out: &mut Row) {
        self.write(out, |_, index, column, out| {
            let value = chunk.columns[index].get(row);
            text::write(value, &column.ty, out);
            !matches!(value, Value::Null)
        });
    }

    /// Encodes the rows in a page of the target.
    ///
    /// # Errors
    /// Returns [`PageError::NoRows`] if `page` is not a JSON array of rows.
    pub fn of_page(&self, page: &str) -> Result<Vec<Row>, PageError> {
        let mut rows = Vec::new();
        self.for_each_row(page, |row| rows.push(row.clone()))?;
        Ok(rows)
    }

    /// Like [`Self::of_page`], but passes each row to `each`, which avoids an allocation per row.
    ///
    /// # Errors
    /// Returns [`PageError::NoRows`] if `page` is malformed, possibly after some calls of `each`.
    pub fn for_each_row(&self, page: &str, mut each: impl FnMut(&Row)) -> Result<(), PageError> {
        self.for_each_row_with_members(page, |row, _| each(row))
    }

    /// Like [`Self::for_each_row`], but `each` also receives a function that tests whether the JSON
    /// row has a member, given the member's name and likely position.
    pub fn for_each_row_with_members(
        &self,
        page: &str,
        mut each: impl FnMut(&Row, &dyn Fn(&str, usize) -> bool),
    ) -> Result<(), PageError> {
        let mut parsed: Vec<_> = self
            .columns
            .iter()
            .map(|(_, column)| ColumnData::for_type(&column.ty))
            .collect();
        let mut scratch = Row::default();
        let of_json = |row: &PageRow<'_>| {
            self.write(&mut scratch, |slot, index, column, out| {
                match row.get(&column.name, index) {
                    None | Some("null") => false,
                    Some(json) => {
                        let text = match &self.types[slot] {
                            Some(ty) => typed::page_text(ty, json).into(),
                            None => page_text(json, &column.ty),
                        };
                        write_canonical(&text, &column.ty, &mut parsed[slot], out);
                        true
                    }
                }
            });
            if let Some(json) = row.first(EXTRA)
                && self.columns.iter().all(|(_, column)| column.name != EXTRA)
            {
                for name in serde_json::from_str::<Vec<String>>(json).unwrap_or_default() {
                    scratch.rest.extend((name.len() as u32).to_le_bytes());
                    scratch.rest.extend_from_slice(name.as_bytes());
                }
            }
            each(&scratch, &|name, position| {
                row.get(name, position).is_some()
            });
        };
        page::for_each_row(page, of_json).map(drop)
    }

    /// Encodes a key from text values by column name. Returns `None` if a key column is missing.
    pub fn key_of(&self, texts: &BTreeMap<String, Option<String>>) -> Option<Vec<u8>> {
        self.of_texts(texts, self.key).map(|row| row.key)
    }

    /// Encodes a row from text values by column name. Returns `None` if a compared column is
    /// missing.
    pub(crate) fn row_of(&self, texts: &BTreeMap<String, Option<String>>) -> Option<Row> {
        self.of_texts(texts, self.columns.len())
    }

    /// Encodes a row from `texts`. Returns `None` if one of the first `required` columns is
    /// missing.
    fn of_texts(&self, texts: &BTreeMap<String, Option<String>>, required: usize) -> Option<Row> {
        let mut required = self.columns.iter().take(required);
        if !required.all(|(_, column)| texts.contains_key(&column.name)) {
            return None;
        }
        let mut row = Row::default();
        self.write(&mut row, |_, _, column, out| {
            match texts.get(&column.name) {
                Some(Some(text)) => {
                    out.extend_from_slice(text.as_bytes());
                    true
                }
                _ => false,
            }
        });
        Some(row)
    }

    /// Normalizes the value in `out[from..]` in place.
    fn normalize(&self, column: &Column, out: &mut Vec<u8>, from: usize) {
        let value = out.get(from..).unwrap_or_default();
        if let Some(normal) = float_array(value, &column.ty) {
            out.truncate(from);
            out.extend_from_slice(normal.as_bytes());
        }
        for normalization in self.normalizations.get(&column.name).into_iter().flatten() {
            let text = std::str::from_utf8(&out[from..]).ok();
            if let Some(normal) = text.and_then(|text| normalization.apply(text, &column.ty)) {
                out.truncate(from);
                out.extend_from_slice(normal.as_bytes());
            }
        }
    }

    /// Overwrites `row` with the normalized values that the callback `write` appends. The callback
    /// gets a column's index in `self.columns` and its index in the view, and returns `false` for
    /// NULL.
    fn write(
        &self,
        row: &mut Row,
        mut write: impl FnMut(usize, usize, &Column, &mut Vec<u8>) -> bool,
    ) {
        row.key.clear();
        row.rest.clear();
        for (slot, (index, column)) in self.columns.iter().enumerate() {
            let out = match slot < self.key {
                true => &mut row.key,
                false => &mut row.rest,
            };
            let at = out.len();
            out.extend_from_slice(&[0; 4]);
            let nested = self.types[slot]
                .as_ref()
                .filter(|ty| ty.is_container() || **ty == Type::Json);
            let has_value = write(slot, *index, column, out);
            if matches!(column.ty, ColumnType::Interval | ColumnType::Other(_))
                && let Some(respelled) = Spelling::New.apply(&column.ty, &out[at + 4..])
            {
                out.truncate(at + 4);
                out.extend_from_slice(respelled.as_bytes());
            }
            let len = match (has_value, nested) {
                (true, Some(ty)) => {
                    let declared = self
                        .normalizations
                        .get(&column.name)
                        .map_or(&[][..], Vec::as_slice);
                    let normal =
                        typed::normalize(ty, &String::from_utf8_lossy(&out[at + 4..]), declared);
                    out.truncate(at + 4);
                    out.extend_from_slice(normal.as_deref().unwrap_or_default().as_bytes());
                    normal.map_or(NULL, |text| text.len() as u32)
                }
                (true, None) => {
                    if let ColumnType::Numeric(_) = column.ty {
                        drop_zeros(out, at + 4);
                    }
                    if matches!(column.ty, ColumnType::Other(_)) || !self.normalizations.is_empty()
                    {
                        self.normalize(column, out, at + 4);
                    }
                    (out.len() - at - 4) as u32
                }
                (false, _) => NULL,
            };
            out[at..at + 4].copy_from_slice(&len.to_le_bytes());
        }
    }
}
