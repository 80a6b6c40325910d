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

/// Defines the schema of a string with a syntax. The pattern must match everything that the parser
/// accepts, because Kubernetes refuses the rest. `expected` completes "must be".
macro_rules! string_schema {
    ($(#[$doc:meta])* $name:ident, $pattern:expr, $expected:expr) => {
        $(#[$doc])*
        pub(crate) struct $name;

        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({ "type": "string", "pattern": $pattern, "x-expected": $expected })
            }
        }
    };
}

string_schema!(
    /// The schema of [`crate::values::duration`].
    Duration,
    concat!(
        r"^[\pZ\pC]*(0|([0-9][0-9.\pZ\pC]*",
        r"(m|(?i:nanos|millis|[nuµm]s(ec)?|s|sec(ond)?s?|min(ute)?s?|h|h(ou)?rs?|d|days?|w|w(ee)?ks?",
        r"|months?|y|y(ea)?rs?))[\pZ\pC]*)+)[\pZ\pC]*$",
    ),
    "a duration with a unit (ms, s, min, h or days), such as 10s"
);

string_schema!(
    /// The schema of [`crate::values::bytes`].
    Size,
    r"^[0-9.]+[\pZ\pC]*(?i:b|[kmgtpe]i?b?)$",
    "a size with a unit, such as 64MiB"
);

string_schema!(
    /// The schema of a component's digest.
    Digest,
    "^sha256:[0-9a-f]{64}$",
    "sha256: followed by 64 lowercase hex digits"
);

string_schema!(
    /// The schema of [`crate::Image`].
    Image,
    "^oci://[^@]+/[^@]+@sha256:[0-9a-f]{64}$",
    "oci://REGISTRY/NAME@sha256:DIGEST, with 64 lowercase hex digits"
);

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
