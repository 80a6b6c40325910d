//! Parses the JSON rows that the host produces, and derives their keys.

use std::fmt;
use std::ops::Deref;

use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, de};
use serde_json::value::RawValue;

use crate::chunk::Op;
use crate::error::PullError;
use crate::view::View;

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
        let values: Values = serde_json::from_str(self.row.get()).map_err(|_| malformed())?;
        let key = view.key.iter().map(|&column| text(values.0.get(column)?));
        let key: Option<Vec<Option<String>>> = key.collect();
        serde_json::to_string(&key.ok_or_else(malformed)?).map_err(|_| malformed())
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
        let kind = if is_snapshot { "snapshot" } else { "change" };
        let quoted = |text| serde_json::to_string::<str>(text).unwrap_or_default();
        let sink = quoted(sink_id);
        let name = quoted(&view.name);
        let time = self.timestamp;
        let key = self.key(view)?;
        let ordinal = self.ordinal;
        let text = format!(r#"["{kind}",{sink},{name},"{time}",{key},{ordinal}]"#);
        Ok(crate::convergent::digest(&text))
    }
}

/// Converts a JSON value to Materialize's own text form. Returns `Some(None)` for NULL, and `None`
/// for an invalid string.
fn text(value: &RawValue) -> Option<Option<String>> {
    Some(match value.get() {
        "null" => None,
        "true" => Some("t".into()),
        "false" => Some("f".into()),
        // The host writes negative zero as `-0.0`, because some JSON parsers would drop the sign of
        // `-0`.
        "-0.0" => Some("-0".into()),
        text if text.starts_with('"') => Some(serde_json::from_str(text).ok()?),
        number => Some(number.into()),
    })
}

// Written by hand so that row values never reach a log.
impl fmt::Debug for JsonRow<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "row {} of view {}", self.position, self.view)
    }
}

/// The values of a JSON object, in document order and without their names.
struct Values<'a>(Vec<&'a RawValue>);

impl<'de> Deserialize<'de> for Values<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Object;

        impl<'de> Visitor<'de> for Object {
            type Value = Values<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut values = Vec::new();
                while let Some((IgnoredAny, value)) = map.next_entry()? {
                    values.push(value);
                }
                Ok(Values(values))
            }
        }

        deserializer.deserialize_map(Object)
    }
}

/// Deserializes a `u64` from a JSON number or string. The host writes numbers above 2^53 as
/// strings.
fn exact<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Number<'a> {
        Plain(u64),
        Text(&'a str),
    }

    match Number::deserialize(deserializer)? {
        Number::Plain(number) => Ok(number),
        Number::Text(text) => text.parse().map_err(de::Error::custom),
    }
}
