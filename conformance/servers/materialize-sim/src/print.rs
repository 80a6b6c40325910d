//! Converts a stored value to the text that the server prints (recording `printed_values`).

use std::borrow::Cow;

use crate::row::Row;
use crate::types::Column;

/// Whether a stored value of this type and length can be printed in another way.
pub(crate) fn may_differ(oid: u32, length: usize) -> bool {
    matches!((oid, length), (1083, 16..) | (1114, 27..) | (1184, 30..))
}

/// The printed text of a stored value of type `oid`.
pub(crate) fn print(oid: u32, stored: &str) -> Cow<'_, str> {
    let printed = may_differ(oid, stored.len()).then(|| round_to_microseconds(stored));
    printed.flatten().map_or(stored.into(), Cow::Owned)
}

/// Replaces the stored values of a result with their printed texts.
pub(crate) fn print_rows(rows: &mut [Row], columns: &[Column]) {
    for (value, column) in rows.iter_mut().flat_map(|row| row.iter_mut().zip(columns)) {
        if let Some(stored) = value
            && let Cow::Owned(printed) = print(column.oid, stored)
        {
            *stored = printed;
        }
    }
}

/// A carry into the next second is not simulated.
fn round_to_microseconds(stored: &str) -> Option<String> {
    let (seconds, rest) = stored.split_once('.').filter(|it| !it.0.ends_with(":60"))?;
    let suffix = rest.trim_start_matches(|c: char| c.is_ascii_digit());
    let nanoseconds: u64 = format!("{:0<9}", rest.strip_suffix(suffix)?).parse().ok()?;
    let fraction = format!(".{:06}", ((nanoseconds + 500) / 1000).min(999_999));
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    Some(format!("{seconds}{fraction}{suffix}"))
}
