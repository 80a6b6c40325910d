//! Rows as JSON text, as the host writes them.

use std::fmt;

use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, de};
use serde_json::value::RawValue;

use crate::chunk::Op;
use crate::error::PullError;
use crate::view::View;

/// One row of [`Batch::next_json`](crate::Batch::next_json). Its values keep the exact text that
/// the host wrote.
#[derive(Clone, Copy, Deserialize)]
pub struct JsonRow<'a> {
    /// Its position in the batch, for [`Batch::reject`](crate::Batch::reject).
    #[serde(rename = "i")]
    pub position: u64,
    /// Index of its view.
    pub view: usize,
    /// Its Materialize time, in milliseconds.
    #[serde(rename = "ts", deserialize_with = "exact")]
    pub timestamp: u64,
    /// Its position within its timestamp.
    #[serde(rename = "ord")]
    pub ordinal: u32,
    /// What happened to it.
    pub op: Op,
    /// Its multiplicity; always 1 with the upsert envelope.
    #[serde(rename = "n", deserialize_with = "exact")]
    pub count: u64,
    /// Its columns, as a JSON object.
    #[serde(borrow)]
    pub row: &'a RawValue,
}

/// Parses a text of [`Batch::next_json`](crate::Batch::next_json) into its rows.
///
/// # Errors
/// [`PullError::Malformed`] when the text is not such an array.
pub fn json_rows(text: &str) -> Result<Vec<JsonRow<'_>>, PullError> {
    // The JSON error would quote the text, and with it row values.
    serde_json::from_str(text)
        .map_err(|_| PullError::Malformed("the rows are not in the contract's JSON format".into()))
}

impl JsonRow<'_> {
    /// The values of the view's key columns in Materialize's own text form, as a JSON array such as
    /// `["1","a",null]`. The text is the same in every language's SDK.
    ///
    /// # Errors
    /// [`PullError::Malformed`] when the row does not have these columns.
    pub fn key(&self, view: &View) -> Result<String, PullError> {
        let malformed = || PullError::Malformed("a row lacks a column of its view's key".into());
        let values: Values = serde_json::from_str(self.row.get()).map_err(|_| malformed())?;
        let key = view.key.iter().map(|&column| text(values.0.get(column)?));
        let key: Option<Vec<Option<String>>> = key.collect();
        serde_json::to_string(&key.ok_or_else(malformed)?).map_err(|_| malformed())
    }

    /// A digest that is the same each time this change is delivered, in every language's SDK.
    ///
    /// # Errors
    /// As [`Self::key`].
    pub fn idempotency_key(
        &self,
        sink_id: &str,
        view: &View,
        is_snapshot: bool,
    ) -> Result<String, PullError> {
        let kind = if is_snapshot { "snapshot" } else { "change" };
        let quoted = |text| serde_json::to_string::<str>(text).unwrap_or_default();
        let (sink, name) = (quoted(sink_id), quoted(&view.name));
        let (time, key, ordinal) = (self.timestamp, self.key(view)?, self.ordinal);
        let text = format!(r#"["{kind}",{sink},{name},"{time}",{key},{ordinal}]"#);
        Ok(crate::convergent::digest(&text))
    }
}

/// A value in Materialize's own text form. The inner `None` is NULL.
fn text(value: &RawValue) -> Option<Option<String>> {
    Some(match value.get() {
        "null" => None,
        "true" => Some("t".into()),
        "false" => Some("f".into()),
        // The host writes the fraction because some JSON parsers would drop the sign of `-0`.
        "-0.0" => Some("-0".into()),
        text if text.starts_with('"') => Some(serde_json::from_str(text).ok()?),
        number => Some(number.into()),
    })
}

// Never shows row values.
impl fmt::Debug for JsonRow<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "row {} of view {}", self.position, self.view)
    }
}

/// The values of an object, in the order in which the text has them.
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

/// Parses a number. Numbers above 2^53 are written as text.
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
