//! JSON Schemas of values that cannot derive one.

use std::borrow::Cow;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned};

/// A table whose settings another crate or a component defines.
pub(crate) type AnyTable = serde_json::Map<String, serde_json::Value>;

/// The schema of [`crate::values::columns`].
pub(crate) struct Columns;

impl JsonSchema for Columns {
    fn schema_name() -> Cow<'static, str> {
        "Columns".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "The column, or the list of columns, that identifies a row.",
            "type": ["string", "array"],
        })
    }
}

/// The schema of an enum of `mz-sink-core`, which does not depend on schemars. Serde lists the
/// variants when it is given an unknown one.
pub(crate) fn variants<T: DeserializeOwned>(_: &mut SchemaGenerator) -> Schema {
    let unknown = T::deserialize(StrDeserializer::<Variants>::new(""));
    json_schema!({ "type": "string", "enum": unknown.err().unwrap_or_default().0 })
}

#[derive(Debug, Default, thiserror::Error)]
#[error("expected one of {0:?}")]
struct Variants(&'static [&'static str]);

impl de::Error for Variants {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::default()
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        Self(expected)
    }
}
