//! Writes numbers and times as turbopuffer reads them.

use std::ops::Range;

use mz_sink_guest::text;

pub(crate) const MICROS_PER_DAY: i64 = 86_400_000_000;

/// Years 1 to 9999, in microseconds since 1970-01-01. ISO 8601 writes these with four digits.
pub(crate) const DATETIME_MICROS: Range<i64> = -62_135_596_800_000_000..253_402_300_800_000_000;

pub(crate) fn push_datetime(micros: i64, out: &mut Vec<u8>) {
    out.push(b'"');
    text::write_iso_timestamp(micros, true, out);
    out.push(b'"');
}

#[inline]
pub(crate) fn push_integer(value: impl itoa::Integer, out: &mut Vec<u8>) {
    text::append(itoa::Buffer::new().format(value).as_bytes(), out);
}

/// Rows with a value that is not finite were rejected before, because JSON cannot represent it.
pub(crate) fn push_float(value: impl ryu::Float + Into<f64>, out: &mut Vec<u8>) {
    if value.into().is_finite() {
        text::append(ryu::Buffer::new().format_finite(value).as_bytes(), out);
    } else {
        out.extend_from_slice(b"null");
    }
}

/// Whether a number in Materialize's text form fits a float. A numeric is below 10^39.
pub(crate) fn is_finite(number: &str) -> bool {
    number.as_bytes().last().is_some_and(u8::is_ascii_digit)
}

/// Writes a number in Materialize's text form as the nearest float.
pub(crate) fn push_decimal(number: &str, out: &mut Vec<u8>) {
    // So few digits need no rounding, and parsing and printing a float is slow.
    if number.len() <= f64::DIGITS as usize && number.bytes().rev().any(|byte| byte == b'.') {
        text::append(number.as_bytes(), out);
    } else {
        push_float(number.parse().unwrap_or(f64::NAN), out);
    }
}
