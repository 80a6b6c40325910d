//! Converts a stored value to the text that the server prints (recordings `printed_values` and
//! `type_formats`).

use std::borrow::Cow;

use crate::row::Row;
use crate::types::{Column, is_array};

const INTERVAL: u32 = 1186;
const INTERVAL_ARRAY: u32 = 1187;

/// How a release prints values. They are stored as v26.23 prints them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Printer {
    /// As v26.40 does: `mons`, and quotes around an array's element that spells null.
    pub(crate) has_new_spellings: bool,
}

impl Printer {
    /// Whether a stored value of this type and length can be printed in another way.
    pub(crate) fn may_change(self, oid: u32, length: usize) -> bool {
        has_nanoseconds(oid, length)
            || (self.has_new_spellings && (oid == INTERVAL || is_array(oid)))
    }

    /// The printed text of a stored value of type `oid`.
    pub(crate) fn print(self, oid: u32, stored: &str) -> Cow<'_, str> {
        let printed = match oid {
            _ if !self.may_change(oid, stored.len()) => None,
            INTERVAL | INTERVAL_ARRAY => Some(stored.replace("month", "mon")),
            _ if is_array(oid) => Some(quote_nulls(stored)),
            _ => round_to_microseconds(stored),
        };
        printed.map_or(stored.into(), Cow::Owned)
    }

    /// Replaces the stored values of a result with their printed texts.
    pub(crate) fn print_rows(self, rows: &mut [Row], columns: &[Column]) {
        for (value, column) in rows.iter_mut().flat_map(|row| row.iter_mut().zip(columns)) {
            if let Some(stored) = value
                && let Cow::Owned(printed) = self.print(column.oid, stored)
            {
                *stored = printed;
            }
        }
    }
}

fn has_nanoseconds(oid: u32, length: usize) -> bool {
    matches!((oid, length), (1083, 16..) | (1114, 27..) | (1184, 30..))
}

fn quote_nulls(stored: &str) -> String {
    const DELIMITERS: [char; 3] = ['{', '}', ','];
    let mut printed = String::new();
    let mut is_quoted = false;
    let mut is_escaped = false;
    for piece in stored.split_inclusive(DELIMITERS) {
        let (word, delimiter) = piece.split_at(piece.trim_end_matches(DELIMITERS).len());
        let quote = !is_quoted && word != "NULL" && word.eq_ignore_ascii_case("null");
        let quote = if quote { "\"" } else { "" };
        printed.extend([quote, word, quote, delimiter]);
        for character in piece.chars() {
            is_quoted ^= character == '"' && !is_escaped;
            is_escaped = character == '\\' && !is_escaped;
        }
    }
    printed
}

/// A carry into the next second is not simulated.
fn round_to_microseconds(stored: &str) -> Option<String> {
    let (seconds, rest) = stored
        .split_once('.')
        .filter(|parts| !parts.0.ends_with(":60"))?;
    let suffix = rest.trim_start_matches(|c: char| c.is_ascii_digit());
    let nanoseconds: u64 = format!("{:0<9}", rest.strip_suffix(suffix)?).parse().ok()?;
    let fraction = format!(".{:06}", ((nanoseconds + 500) / 1000).min(999_999));
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    Some(format!("{seconds}{fraction}{suffix}"))
}
