//! The texts that a key column can have, so that `user:{id}` does not claim `user:7:sessions`.

use mz_sink_guest::ColumnType;
use mz_sink_guest::json::PlainText;
use serde::{Deserialize, Serialize};

/// A superset of the texts of a type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Shape {
    Integer,
    Number,
    Uuid,
    Boolean,
    Temporal,
    Any,
}

impl Shape {
    pub fn of(ty: &ColumnType) -> Self {
        match (PlainText::of(ty), ty) {
            (Some(PlainText::Integer), _) => Self::Integer,
            (Some(PlainText::Float | PlainText::Float32), _) | (_, ColumnType::Numeric(_)) => {
                Self::Number
            }
            (_, ColumnType::Uuid) => Self::Uuid,
            (Some(PlainText::Bool), _) => Self::Boolean,
            (Some(PlainText::Base64) | None, _) => Self::Any,
            (
                Some(
                    PlainText::Date
                    | PlainText::Time
                    | PlainText::Timestamp
                    | PlainText::TimestampTz,
                ),
                _,
            ) => Self::Temporal,
        }
    }

    pub fn matches(self, bytes: &[u8]) -> bool {
        let text = std::str::from_utf8(bytes).unwrap_or_default();
        match self {
            Self::Integer => text
                .parse::<i128>()
                .is_ok_and(|number| itoa::Buffer::new().format(number) == text),
            Self::Number => text.parse::<f64>().is_ok(),
            Self::Uuid => {
                text.len() == 36 && text.chars().all(|c| c.is_ascii_hexdigit() || c == '-')
            }
            Self::Boolean => matches!(text, "true" | "false"),
            Self::Temporal => {
                !text.is_empty()
                    && text
                        .chars()
                        .all(|c| c.is_ascii_digit() || "-:+. BC".contains(c))
            }
            Self::Any => true,
        }
    }

    /// Whether a value, perhaps percent-encoded, may be empty or have this byte at either end.
    pub fn may_border(self, byte: u8) -> bool {
        match self {
            Self::Integer => byte.is_ascii_digit() || b"-%".contains(&byte),
            Self::Uuid => byte.is_ascii_hexdigit() || b"-%".contains(&byte),
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typed_column_matches_its_own_texts_but_no_longer_key() {
        for (ty, texts) in [
            (ColumnType::Uint64, &["0", "18446744073709551615"][..]),
            (ColumnType::Numeric(None), &["-1.50", "NaN"]),
            (ColumnType::Float64, &["1e+300", "-Infinity"]),
            (ColumnType::Uuid, &["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"]),
            (ColumnType::Boolean, &["true"]),
            (ColumnType::TimestampTz, &["0044-03-15 12:00:00.25+00 BC"]),
        ] {
            for text in texts {
                let shape = Shape::of(&ty);
                assert!(
                    shape.matches(text.as_bytes())
                        && !shape.matches(format!("{text}:sessions").as_bytes()),
                    "{text}"
                );
            }
        }
    }
}
