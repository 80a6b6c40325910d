//! The columns that hold a point in time, as milliseconds since 1970. A time without a zone is in UTC.

use mz_sink_guest::{ColumnType, ValueRef, text};

pub(crate) const DAY_MS: i64 = 86_400_000;

pub(crate) fn is_time(ty: &ColumnType) -> bool {
    use ColumnType::{Date, MzTimestamp, Timestamp, TimestampTz};
    matches!(ty, TimestampTz | Timestamp | Date | MzTimestamp)
}

/// Rounds down. `None` if the type is no time.
pub(crate) fn unix_ms(value: ValueRef<'_>, ty: &ColumnType) -> Option<i128> {
    match (value, ty) {
        (ValueRef::Int(days), ColumnType::Date) => Some(i128::from(days) * i128::from(DAY_MS)),
        (ValueRef::Int(micros), ColumnType::Timestamp | ColumnType::TimestampTz) => {
            Some(micros.div_euclid(1000).into())
        }
        (ValueRef::Uint(milliseconds), ColumnType::MzTimestamp) => Some(milliseconds.into()),
        _ => None,
    }
}

/// Parses the text form or the typed form of a time. `None` if the type is no time.
pub(crate) fn parse(time: &[u8], ty: &ColumnType) -> Option<ValueRef<'static>> {
    match ty {
        ColumnType::Date => {
            let days = text::parse_date(time).or_else(|| text::parse_iso_date(time));
            days.map(ValueRef::Int)
        }
        ColumnType::Timestamp | ColumnType::TimestampTz => {
            let micros = text::parse_timestamp(time, *ty == ColumnType::TimestampTz);
            let micros = micros.or_else(|| text::parse_iso_timestamp(time));
            micros.map(ValueRef::Int)
        }
        ColumnType::MzTimestamp => Some(ValueRef::Uint(
            std::str::from_utf8(time).ok()?.parse().ok()?,
        )),
        _ => None,
    }
}
