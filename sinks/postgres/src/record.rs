//! Decodes the result of `record_send`. The server sends integers and timestamps in half the time that it needs
//! to format them.

use crate::binary::{EPOCH_DAYS, MICROS_PER_DAY};

/// A field of a record.
#[derive(Clone, Copy)]
pub(crate) enum Field<'a> {
    Null,
    Text(&'a str),
    Bool(bool),
    Int(i64),
    /// Microseconds since 1970, and whether the type has a time zone.
    Timestamp(i64, bool),
}

const BOOL: u32 = 16;
const BIGINT: u32 = 20;
const TEXT: u32 = 25;
const TIMESTAMP: u32 = 1114;
const TIMESTAMPTZ: u32 = 1184;

impl<'a> Field<'a> {
    pub fn text(self) -> Option<&'a str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    fn decode(oid: u32, bytes: &'a [u8]) -> Option<Self> {
        let int = || bytes.try_into().ok().map(i64::from_be_bytes);
        Some(match oid {
            TEXT => Self::Text(std::str::from_utf8(bytes).ok()?),
            BOOL => Self::Bool(*bytes.first()? != 0),
            BIGINT => Self::Int(int()?),
            TIMESTAMP | TIMESTAMPTZ => match int()? {
                i64::MIN => Self::Text("-infinity"),
                i64::MAX => Self::Text("infinity"),
                // This saturates only far beyond the range of Materialize.
                micros => Self::Timestamp(
                    micros.saturating_add(EPOCH_DAYS * MICROS_PER_DAY),
                    oid == TIMESTAMPTZ,
                ),
            },
            _ => return None,
        })
    }
}

/// Replaces `fields` by those of the first record, and returns the following records. Returns `None` if
/// the record is malformed.
pub(crate) fn decode<'a>(records: &'a [u8], fields: &mut Vec<Field<'a>>) -> Option<&'a [u8]> {
    fields.clear();
    let (count, mut rest) = records.split_first_chunk()?;
    for _ in 0..u32::from_be_bytes(*count) {
        let (oid, after) = rest.split_first_chunk()?;
        let (len, after) = after.split_first_chunk()?;
        rest = after;
        // NULL has the length -1.
        let Ok(len) = usize::try_from(i32::from_be_bytes(*len)) else {
            fields.push(Field::Null);
            continue;
        };
        let value;
        (value, rest) = rest.split_at_checked(len)?;
        fields.push(Field::decode(u32::from_be_bytes(*oid), value)?);
    }
    Some(rest)
}
