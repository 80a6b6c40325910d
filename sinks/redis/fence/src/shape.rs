//! The texts that a key column can have, so that `user:{id}` does not claim `user:7:sessions`.

use mz_sink_guest::ColumnType;
use mz_sink_guest::json::PlainText;
use serde::{Deserialize, Serialize};

use crate::overlap::Step;

/// With the letters of exponents, `Infinity` and `NaN`.
const NUMBER: &[u8] = b"0123456789-+.aefintyAEFINTY";
const TEMPORAL: &[u8] = b"0123456789-:+. BC";
const HEX: &[u8] = b"0123456789abcdefABCDEF";
const UUID_GROUPS: [usize; 5] = [8, 4, 4, 4, 12];

/// A superset of the texts of a type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Shape {
    /// An integer of any width.
    Integer,
    /// A float or a `numeric`.
    Number,
    /// A UUID.
    Uuid,
    /// `true` or `false`.
    Boolean,
    /// A date, a time or a timestamp.
    Temporal,
    /// Any bytes.
    Any,
}

impl Shape {
    /// The shape of a column.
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

    /// Whether `bytes` can be the text of a value of this shape.
    pub fn matches(self, bytes: &[u8]) -> bool {
        let text = std::str::from_utf8(bytes).unwrap_or_default();
        match self {
            Self::Integer => text
                .parse::<i128>()
                .is_ok_and(|number| itoa::Buffer::new().format(number) == text),
            Self::Number => text.parse::<f64>().is_ok(),
            Self::Uuid => {
                text.split('-').map(str::len).eq(UUID_GROUPS)
                    && text.chars().all(|c| c.is_ascii_hexdigit() || c == '-')
            }
            Self::Boolean => matches!(text, "true" | "false"),
            Self::Temporal => !bytes.is_empty() && bytes.iter().all(|byte| TEMPORAL.contains(byte)),
            Self::Any => true,
        }
    }

    /// A superset of its texts in a key, where `separator` is percent-encoded.
    pub(crate) fn steps(self, separator: Option<u8>) -> Vec<Step> {
        let alphabet = match self {
            Self::Integer if separator == Some(b'-') => {
                return vec![Step::OneOf(b"%0123456789"), Step::Many(b"0123456789D")];
            }
            Self::Integer => return vec![Step::OneOf(b"-0123456789"), Step::Many(b"0123456789")],
            Self::Number => NUMBER,
            Self::Temporal => TEMPORAL,
            Self::Boolean => b"truefals",
            Self::Any => return vec![Step::Until(separator)],
            Self::Uuid => {
                let dash = if separator == Some(b'-') { "%2D" } else { "-" };
                let groups = UUID_GROUPS.map(|digits| vec![Step::OneOf(HEX); digits]);
                return groups.join(Vec::from_iter(Step::literal(dash)).as_slice());
            }
        };
        if separator.is_some_and(|byte| alphabet.contains(&byte)) {
            vec![Step::Until(separator)]
        } else {
            vec![Step::OneOf(alphabet), Step::Many(alphabet)]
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
