//! Encodes rows of the view and of the target so that equal values have equal bytes.

use std::borrow::Cow;
use std::collections::BTreeMap;

use mz_sink_core::chunk::{Chunk, ColumnData, Value};
use mz_sink_core::spelling::Spelling;
use mz_sink_core::text;
use mz_sink_core::typed::{Type, ValueForm};
use mz_sink_core::types::{Column, ColumnType, Envelope, View};
use serde_json::Value as Json;

use super::Counts;
use super::expiry::{EXPIRY, Expiry};
use super::influences::Influences;
use super::normalize::{Normalization, float_array};
use super::notes::Notes;
use super::page::{self, INFLUENCES, PageError, PageRow, TRIGGERS};
use super::typed;

/// The length prefix that marks a NULL value.
const NULL: u32 = u32::MAX;

/// The name of the JSON member in which a sink lists each column's normalizations. It appears in
/// the first row of a page.
const NORMALIZE: &str = "mz:normalize";

/// The name of the JSON member that declares what happens to a key's older row when the sink
/// rejects a new row. The value `"absent"` in a page's first row means that the sink deletes the
/// older row.
const REJECTED: &str = "mz:rejected";

/// The name of the JSON member that lists a target row's extra fields, which are not columns of the
/// view. It must be the row's first member.
const EXTRA: &str = "mz:extra";

/// The name of the JSON member that is `true` if other data depends on the target's rows. It
/// appears in the first row of a page.
const REFERENCED: &str = "mz:referenced";

/// A row encoded for comparison. Each value is in text form, after a 4-byte length prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Row {
    /// The values of the key columns. Under the diff envelope, the values of all columns.
    pub key: Vec<u8>,
    /// The values of the non-key columns, followed by the names of any extra fields in the target.
    pub rest: Vec<u8>,
}

/// Selects the columns of a view that are compared, and encodes both sides' values as [`Row`]s.
#[derive(Clone, Debug)]
pub struct Form {
    /// The compared columns, each with its index in the view. Key columns come first.
    columns: Vec<(usize, Column)>,
    /// The number of leading `columns` that are encoded in [`Row::key`].
    key: usize,
    has_key: bool,
    left_out: Vec<String>,
    /// Additional results, which the caller sets after a comparison.
    pub notes: Notes,
    /// The normalizations that the sink declares, by column name.
    normalizations: BTreeMap<String, Vec<Normalization>>,
    expiry: Option<Expiry>,
    is_referenced: bool,
    triggers: Vec<String>,
    influences: Influences,
    /// For each entry of `columns`, its type if the sink reads it back as typed JSON, or `None` if
    /// the sink reads it back in text form.
    types: Vec<Option<Type>>,
    /// Whether the sink deletes the older row of a key when it rejects the new one.
    pub(super) deletes_rejected: bool,
}

impl Form {
    /// Creates the form for a view, given a page of its target's rows. Only columns that appear in
    /// the page are compared. If the page is empty, all columns are compared.
    ///
    /// # Errors
    /// Returns an error if `page` is not a JSON array of rows, or if the rows lack a key column.
    pub fn new(view: &View, envelope: Envelope, page: &str) -> Result<Self, PageError> {
        Self::with_values(view, envelope, ValueForm::Text, page)
    }

    /// Like [`Self::new`], for a target that stores its values in the form `values`.
    pub fn with_values(
        view: &View,
        envelope: Envelope,
        values: ValueForm,
        page: &str,
    ) -> Result<Self, PageError> {
        let (_, rows) = elements(page)?;
        let is_there =
            |name: &str| rows.is_empty() || rows.iter().any(|row| row.get(name, 0).is_some());
        Self::with_columns(view, envelope, values, page, is_there)
    }

    /// Like [`Self::with_values`], but compares the columns that `is_there` selects. `page` only
    /// supplies the sink's declarations.
    pub fn with_columns(
        view: &View,
        envelope: Envelope,
        values: ValueForm,
        page: &str,
        is_there: impl Fn(&str) -> bool,
    ) -> Result<Self, PageError> {
        let (declaration, rows) = elements(page)?;
        let expiry = declaration.as_ref().and_then(|only| only.first(EXPIRY));
        let has_key = envelope == Envelope::Upsert;
        let key: &[usize] = if has_key { &view.key } else { &[] };
        let others = (0..view.columns.len()).filter(|column| !key.contains(column));
        let mut columns = Vec::new();
        let mut left_out = Vec::new();
        for index in key.iter().copied().chain(others) {
            let column = &view.columns[index];
            match is_there(&column.name) {
                true => columns.push((index, column.clone())),
                false if key.contains(&index) => {
                    return Err(PageError::NoKey(column.name.clone()));
                }
                false => left_out.push(column.name.clone()),
            }
        }
        let declared = rows.first().and_then(|row| row.get(NORMALIZE, 0));
        let mut normalizations: BTreeMap<String, Vec<Normalization>> = declared
            .and_then(|declared| serde_json::from_str(declared).ok())
            .unwrap_or_default();
        let types = columns.iter().map(|(_, column)| {
            let declared = normalizations.get(&column.name);
            let is_text = column.ty == ColumnType::Text
                || declared.is_some_and(|list| list.contains(&Normalization::Text));
            (values.is_typed() && !is_text).then(|| column.ty.value_type())
        });
        let types = types.collect();
        // Key columns are never normalized, because a repair looks rows up by their exact keys.
        for index in key {
            normalizations.remove(&view.columns[*index].name);
        }
        Ok(Self {
            types,
            deletes_rejected: rows.first().and_then(|row| row.get(REJECTED, 0))
                == Some("\"absent\""),
            triggers: (rows.first().or(declaration.as_ref()))
                .and_then(|row| row.get(TRIGGERS, 0))
                .and_then(|names| serde_json::from_str(names).ok())
                .unwrap_or_default(),
            influences: (rows.first().or(declaration.as_ref()))
                .and_then(|row| row.get(INFLUENCES, 0))
                .and_then(|declared| serde_json::from_str(declared).ok())
                .unwrap_or_default(),
            is_referenced: rows.first().and_then(|row| row.get(REFERENCED, 0)) == Some("true"),
            normalizations,
            expiry: expiry.and_then(|json| Expiry::parse(view, json)),
            key: if has_key { key.len() } else { columns.len() },
            has_key,
            columns,
            left_out,
            notes: Notes::default(),
        })
    }

    /// Returns the names of the columns that are not compared, because the target does not return
    /// them.
    pub fn left_out(&self) -> &[String] {
        &self.left_out
    }

    /// Returns the sink's expiry declaration, if rows expire in the target.
    pub fn expiry(&self) -> Option<&Expiry> {
        self.expiry.as_ref()
    }

    /// Returns whether deleting a row could change data that the sink has not written, for example
    /// through a foreign key.
    pub fn is_referenced(&self) -> bool {
        self.is_referenced
    }

    /// Returns how the target itself changes rows, according to the sink.
    pub fn influences(&self) -> &Influences {
        &self.influences
    }

    /// Returns the names of the target's triggers if they can explain `counts`, by having changed or
    /// skipped a row. Without a key, a changed row also counts as missing.
    pub fn suspected_triggers(&self, counts: &Counts) -> &[String] {
        if counts.different + counts.missing > 0 {
            &self.triggers
        } else {
            &[]
        }
    }

    /// Returns whether rows are identified by a key (upsert envelope) rather than by all their
    /// values.
    pub fn has_key(&self) -> bool {
        self.has_key
    }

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
    pub(super) fn row_of(&self, texts: &BTreeMap<String, Option<String>>) -> Option<Row> {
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

    /// Decodes a [`Row::key`] into column names and text values.
    pub fn key<'a>(&'a self, key: &'a [u8]) -> Vec<(&'a str, Option<&'a str>)> {
        self.values(&self.columns[..self.key], key)
    }

    /// Decodes a [`Row::rest`] into column names and text values.
    pub fn rest<'a>(&'a self, rest: &'a [u8]) -> Vec<(&'a str, Option<&'a str>)> {
        self.values(&self.columns[self.key..], rest)
    }

    /// Returns the names of the columns in which two rows differ, given the [`Row::rest`] of each.
    pub fn differing<'a>(&'a self, view: &'a [u8], target: &'a [u8]) -> Vec<&'a str> {
        let view = self.rest(view);
        let target = self.rest(target).into_iter().enumerate();
        let differing = target.filter(|(at, value)| view.get(*at) != Some(value));
        differing.map(|(_, (name, _))| name).collect()
    }

    fn values<'a>(
        &self,
        columns: &'a [(usize, Column)],
        mut bytes: &'a [u8],
    ) -> Vec<(&'a str, Option<&'a str>)> {
        let mut next = || {
            let (len, after) = bytes.split_first_chunk()?;
            bytes = after;
            let len = Some(u32::from_le_bytes(*len)).filter(|len| *len != NULL)?;
            let (value, after) = bytes.split_at_checked(len as usize)?;
            bytes = after;
            std::str::from_utf8(value).ok()
        };
        let named = columns
            .iter()
            .map(|(_, column)| (column.name.as_str(), next()));
        let mut values: Vec<_> = named.collect();
        values.extend(std::iter::from_fn(next).map(|name| (name, Some("(not in the view)"))));
        values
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

/// Returns the number of rows in a page. A declaration does not count as a row.
///
/// # Errors
/// Returns [`PageError::NoRows`] if `page` is not a JSON array of rows.
pub fn count(page: &str) -> Result<u64, PageError> {
    if page.contains(EXPIRY) || page.contains(TRIGGERS) || page.contains(INFLUENCES) {
        return Ok(elements(page)?.1.len() as u64);
    }
    let rows: Result<Vec<serde::de::IgnoredAny>, _> = serde_json::from_str(page);
    Ok(rows.map_err(|_| PageError::NoRows)?.len() as u64)
}

/// Parses a page into its declaration and its rows.
fn elements(page: &str) -> Result<(Option<PageRow<'_>>, Vec<PageRow<'_>>), PageError> {
    let mut rows = Vec::new();
    let declaration = page::for_each_row(page, |row| rows.push(row.clone()))?;
    Ok((declaration, rows))
}

/// Converts a JSON value to text, for a column that the sink reads back in text form.
#[inline]
fn page_text<'a>(json: &'a str, ty: &ColumnType) -> Cow<'a, str> {
    match json.as_bytes() {
        b"true" => "t".into(),
        b"false" => "f".into(),
        [b'"', inner @ .., b'"'] if page::first_special(inner).is_none() => {
            json[1..json.len() - 1].into()
        }
        digits if digits.iter().all(u8::is_ascii_digit) => json.into(),
        // Keep the digits, so that the float is rounded only once, to the column's precision.
        [b'-' | b'0'..=b'9', ..] if matches!(ty, ColumnType::Float32 | ColumnType::Float64) => {
            json.into()
        }
        _ => match serde_json::from_str(json) {
            Ok(Json::String(text)) => text.into(),
            Ok(other) => other.to_string().into(),
            Err(_) => json.into(),
        },
    }
}

/// Appends a value as Materialize prints it. Text that is not a valid `ty` is appended unchanged,
/// so that the comparison reports it as different.
#[inline]
fn write_canonical(text: &str, ty: &ColumnType, typed: &mut ColumnData, out: &mut Vec<u8>) {
    let is_canonical = match ty {
        ColumnType::Text | ColumnType::Boolean | ColumnType::Numeric(_) => true,
        ColumnType::Timestamp => is_plain_timestamp(text),
        ColumnType::TimestampTz => text.strip_suffix("+00").is_some_and(is_plain_timestamp),
        ColumnType::Int16 | ColumnType::Int32 | ColumnType::Int64 => {
            text.starts_with(|first| matches!(first, '1'..='9'))
        }
        _ => false,
    };
    if is_canonical {
        return out.extend_from_slice(text.as_bytes());
    }
    typed.truncate(0);
    match text::push(&mut typed.values, ty, text.as_bytes()) {
        Some(()) => text::write(typed.get(0), ty, out),
        None => out.extend_from_slice(text.as_bytes()),
    }
}

/// Returns whether `text` can skip parsing, because it is either a timestamp exactly as Materialize
/// prints it, or not a valid timestamp at all.
fn is_plain_timestamp(text: &str) -> bool {
    text.as_bytes()
        .split_first_chunk::<19>()
        .is_some_and(|(head, fraction)| {
            [head[4], head[7], head[10], head[13], head[16]] == *b"-- ::"
                && matches!(
                    [head[0], head[17], head[18]],
                    [b'1'..=b'9', b'0'..=b'5', b'0'..=b'9']
                )
                && matches!(fraction, [] | [b'.', .., b'1'..=b'9'])
        })
}

/// Removes the trailing zeros of the fraction in `out[from..]`. A target may use a different scale
/// than the view, and 1.50 must equal 1.5.
fn drop_zeros(out: &mut Vec<u8>, from: usize) {
    if !out[from..].contains(&b'.') {
        return;
    }
    while out.last() == Some(&b'0') {
        out.pop();
    }
    if out.last() == Some(&b'.') {
        out.pop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_timestamp_is_unchanged_by_parsing_and_writing() {
        for text in ["2000-02-29 23:59:50", "2000-01-01 00:00:00.25"] {
            assert!(is_plain_timestamp(text));
            for at in 0..text.len() {
                for new in ["", "0", "00", "6", ".", "-", ":", " ", "1 BC"] {
                    let edited = [&text[..at], new, &text[at + 1..]].concat();
                    let written = text::map_time(&edited, &ColumnType::Timestamp, |micros| micros);
                    let is_changed = written.is_some_and(|written| written != edited);
                    assert!(!(is_changed && is_plain_timestamp(&edited)), "{edited}");
                }
            }
        }
    }
}
