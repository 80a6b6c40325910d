//! Parses the JSON rows that the host produces, and derives their keys.

use std::fmt;
use std::ops::Deref;

use serde::de::{Deserializer, Visitor};
use serde::{Deserialize, de};
use serde_json::value::RawValue;

use crate::chunk::Op;
use crate::error::PullError;
use crate::json_text::{members, plain_string, push_quoted};
use crate::view::View;

/// Enough bytes for most keys, such as a UUID.
const KEY_CAPACITY: usize = 48;

/// One row of [`Batch::next_json`](crate::Batch::next_json). Its values keep the exact text that
/// the host wrote.
#[derive(Clone, Copy, Deserialize)]
#[serde(from = "WireRow<'a>")]
pub struct JsonRow<'a> {
    /// The row's position in the batch, for [`Batch::reject`](crate::Batch::reject).
    pub position: u64,
    /// The index of the row's view.
    pub view: usize,
    /// The row's Materialize timestamp, in milliseconds.
    pub timestamp: u64,
    /// The row's position among the changes with the same timestamp.
    pub ordinal: u32,
    /// Whether the row is a put or a delete.
    pub op: Op,
    /// The row's multiplicity; always 1 with the upsert envelope.
    pub count: u64,
    /// The row's columns, as a JSON object.
    #[serde(borrow)]
    pub row: &'a RawValue,
}

/// A [`JsonRow`] whose values may be typed JSON (see `mz:typed-values`). The row's key is always in
/// Materialize's text form.
#[derive(Clone, Copy)]
pub struct TypedRow<'a> {
    inner: JsonRow<'a>,
    /// The key in text form. The host sends it only if it cannot be derived from the typed values.
    text_key: Option<&'a RawValue>,
}

#[derive(Deserialize)]
struct WireRow<'a> {
    i: u64,
    view: usize,
    #[serde(deserialize_with = "exact")]
    ts: u64,
    ord: u32,
    op: Op,
    #[serde(deserialize_with = "exact")]
    n: u64,
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow)]
    row: &'a RawValue,
}

impl<'a> From<WireRow<'a>> for JsonRow<'a> {
    fn from(wire: WireRow<'a>) -> Self {
        Self {
            position: wire.i,
            view: wire.view,
            timestamp: wire.ts,
            ordinal: wire.ord,
            op: wire.op,
            count: wire.n,
            row: wire.row,
        }
    }
}

/// Parses the JSON that [`Batch::next_json`](crate::Batch::next_json) returns into rows. A sink
/// that declares `mz:typed-values` uses [`typed_rows`] instead.
///
/// # Errors
/// Returns [`PullError::Malformed`] if `text` is not an array of rows, or has typed keys.
pub fn json_rows(text: &str) -> Result<Vec<JsonRow<'_>>, PullError> {
    let rows = wire_rows(text)?;
    if rows.iter().any(|row| row.key.is_some()) {
        let message = "the sink declares mz:typed-values: replace json_rows with typed_rows";
        return Err(PullError::Malformed(message.into()));
    }
    Ok(rows.into_iter().map(JsonRow::from).collect())
}

/// Like [`json_rows`], but accepts rows with typed values as well as rows in the text form.
///
/// # Errors
/// [`PullError::Malformed`] when the text is not an array of rows.
pub fn typed_rows(text: &str) -> Result<Vec<TypedRow<'_>>, PullError> {
    let rows = wire_rows(text)?.into_iter().map(|wire| TypedRow {
        text_key: wire.key,
        inner: wire.into(),
    });
    Ok(rows.collect())
}

fn wire_rows(text: &str) -> Result<Vec<WireRow<'_>>, PullError> {
    // Discard serde's error, because its message could quote row values.
    serde_json::from_str(text)
        .map_err(|_| PullError::Malformed("the rows are not in the contract's JSON format".into()))
}

impl JsonRow<'_> {
    /// Returns the values of the view's key columns in Materialize's own text form, as a JSON array
    /// such as `["1","a",null]`. The result is the same in every language's SDK.
    ///
    /// # Errors
    /// Returns [`PullError::Malformed`] if the row lacks a key column.
    pub fn key(&self, view: &View) -> Result<String, PullError> {
        let malformed = || PullError::Malformed("a row lacks a column of its view's key".into());
        let count = view.key.iter().max().map_or(0, |last| last + 1);
        let members = members(self.row.get()).ok_or_else(malformed)?;
        let values: Vec<_> = members.take(count).map(|(_, value)| value).collect();
        let mut key = String::with_capacity(KEY_CAPACITY);
        key.push('[');
        for (index, &column) in view.key.iter().enumerate() {
            if index > 0 {
                key.push(',');
            }
            let value = values.get(column).ok_or_else(malformed)?;
            push_text_form(value, &mut key).ok_or_else(malformed)?;
        }
        key.push(']');
        Ok(key)
    }

    /// Returns a digest that is the same each time this change is delivered, and in every
    /// language's SDK.
    ///
    /// # Errors
    /// Returns [`PullError::Malformed`] if the row lacks a key column.
    pub fn idempotency_key(
        &self,
        sink_id: &str,
        view: &View,
        is_snapshot: bool,
    ) -> Result<String, PullError> {
        TypedRow::from(*self).idempotency_key(sink_id, view, is_snapshot)
    }
}

impl<'a> From<JsonRow<'a>> for TypedRow<'a> {
    fn from(inner: JsonRow<'a>) -> Self {
        Self {
            inner,
            text_key: None,
        }
    }
}

impl<'a> Deref for TypedRow<'a> {
    type Target = JsonRow<'a>;

    fn deref(&self) -> &JsonRow<'a> {
        &self.inner
    }
}

impl TypedRow<'_> {
    /// Returns the key like [`JsonRow::key`]. The result is the same whether or not the values are
    /// typed.
    ///
    /// # Errors
    /// [`PullError::Malformed`] when the row does not have the key columns.
    pub fn key(&self, view: &View) -> Result<String, PullError> {
        self.text_key
            .map_or_else(|| self.inner.key(view), |key| Ok(key.get().into()))
    }

    /// Returns the digest of [`JsonRow::idempotency_key`], which is the same whether or not the
    /// values are typed.
    ///
    /// # Errors
    /// Returns [`PullError::Malformed`] if the row lacks a key column.
    pub fn idempotency_key(
        &self,
        sink_id: &str,
        view: &View,
        is_snapshot: bool,
    ) -> Result<String, PullError> {
        let key = self.key(view)?;
        Ok(IdempotencyKeys::new(sink_id, view).derive(self, &key, is_snapshot))
    }
}

/// Derives the keys of [`JsonRow::idempotency_key`] for many rows of one view.
pub struct IdempotencyKeys {
    /// The sink's id and the view's name as JSON strings, with a comma between them.
    names: String,
}

impl IdempotencyKeys {
    /// Encodes the inputs that all rows of `view` share.
    pub fn new(sink_id: &str, view: &View) -> Self {
        let mut names = String::new();
        push_quoted(sink_id, &mut names);
        names.push(',');
        push_quoted(&view.name, &mut names);
        Self { names }
    }

    /// Returns the idempotency key of a row. `key` is the result of [`TypedRow::key`].
    pub fn derive(&self, row: &JsonRow, key: &str, is_snapshot: bool) -> String {
        let start = if is_snapshot {
            r#"["snapshot","#
        } else {
            r#"["change","#
        };
        let mut time = itoa::Buffer::new();
        let time = time.format(row.timestamp);
        let mut ordinal = itoa::Buffer::new();
        let ordinal = ordinal.format(row.ordinal);
        let parts = [
            start,
            &self.names,
            ",\"",
            time,
            "\",",
            key,
            ",",
            ordinal,
            "]",
        ];
        crate::convergent::digest(&parts.concat())
    }
}

/// Appends a JSON value's text form in Materialize, as a JSON string or `null`. Returns `None` for an
/// invalid string.
fn push_text_form(json: &str, out: &mut String) -> Option<()> {
    match json {
        "null" => out.push_str(json),
        "true" => push_quoted("t", out),
        "false" => push_quoted("f", out),
        // The host writes negative zero as `-0.0`, because some JSON parsers would drop the sign of
        // `-0`.
        "-0.0" => push_quoted("-0", out),
        _ if plain_string(json).is_some() => out.push_str(json),
        _ if json.starts_with('"') => push_quoted(&serde_json::from_str::<String>(json).ok()?, out),
        number => push_quoted(number, out),
    }
    Some(())
}

// Written by hand so that row values never reach a log.
impl fmt::Debug for JsonRow<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "row {} of view {}", self.position, self.view)
    }
}

/// Deserializes a `u64` from a JSON number or string. The host writes numbers above 2^53 as
/// strings.
fn exact<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    struct Exact;

    impl Visitor<'_> for Exact {
        type Value = u64;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an unsigned integer")
        }

        fn visit_u64<E>(self, number: u64) -> Result<u64, E> {
            Ok(number)
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
            text.parse().map_err(E::custom)
        }
    }

    deserializer.deserialize_any(Exact)
}
