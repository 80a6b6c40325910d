//! Converts a single value of the target to the text that Materialize prints for it.

use std::borrow::Cow;

use mz_sink_core::chunk::ColumnData;
use mz_sink_core::text;
use mz_sink_core::types::ColumnType;
use serde_json::Value as Json;

use crate::page;

/// Converts a JSON value to text, for a column that the sink reads back in text form.
#[inline]
pub(super) fn page_text<'a>(json: &'a str, ty: &ColumnType) -> Cow<'a, str> {
    match json.as_bytes() {
        b"true" => "t".into(),
        b"false" => "f".into(),
        [b'"', inner @ .., b'"'] if page::first_special(inner).is_none() => {
            json[1..json.len() - 1].into()
        }
        digits if digits.iter().all(u8::is_ascii_digit) => json.into(),
        // Keep the digits, so that the float is rounded only once, to the column's precision.
        [b'-' | b'0'..=b'9', ..] if matches!(ty, ColumnType::Float32 | ColumnType::Float64) => {
            json.into()
        }
        _ => match serde_json::from_str(json) {
            Ok(Json::String(text)) => text.into(),
            Ok(other) => other.to_string().into(),
            Err(_) => json.into(),
        },
    }
}

/// Appends a value as Materialize prints it. Text that is not a valid `ty` is appended unchanged,
/// so that the comparison reports it as different.
#[inline]
pub(super) fn write_canonical(
    text: &str,
    ty: &ColumnType,
    typed: &mut ColumnData,
    out: &mut Vec<u8>,
) {
    let is_canonical = match ty {
        ColumnType::Text | ColumnType::Boolean | ColumnType::Numeric(_) => true,
        ColumnType::Timestamp => is_plain_timestamp(text),
        ColumnType::TimestampTz => text.strip_suffix("+00").is_some_and(is_plain_timestamp),
        ColumnType::Int16 | ColumnType::Int32 | ColumnType::Int64 => {
            text.starts_with(|first| matches!(first, '1'..='9'))
        }
        _ => false,
    };
    if is_canonical {
        return out.extend_from_slice(text.as_bytes());
    }
    typed.truncate(0);
    match text::push(&mut typed.values, ty, text.as_bytes()) {
        Some(()) => text::write(typed.get(0), ty, out),
        None => out.extend_from_slice(text.as_bytes()),
    }
}

/// Returns whether `text` can skip parsing, because it is either a timestamp exactly as Materialize
/// prints it, or not a valid timestamp at all.
fn is_plain_timestamp(text: &str) -> bool {
    text.as_bytes()
        .split_first_chunk::<19>()
        .is_some_and(|(head, fraction)| {
            [head[4], head[7], head[10], head[13], head[16]] == *b"-- ::"
                && matches!(
                    [head[0], head[17], head[18]],
                    [b'1'..=b'9', b'0'..=b'5', b'0'..=b'9']
                )
                && matches!(fraction, [] | [b'.', .., b'1'..=b'9'])
        })
}

/// Removes the trailing zeros of the fraction in `out[from..]`. A target may use a different scale
/// than the view, and 1.50 must equal 1.5.
pub(super) fn drop_zeros(out: &mut Vec<u8>, from: usize) {
    if !out[from..].contains(&b'.') {
        return;
    }
    while out.last() == Some(&b'0') {
        out.pop();
    }
    if out.last() == Some(&b'.') {
        out.pop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_timestamp_is_unchanged_by_parsing_and_writing() {
        for text in ["2000-02-29 23:59:50", "2000-01-01 00:00:00.25"] {
            assert!(is_plain_timestamp(text));
            for at in 0..text.len() {
                for new in ["", "0", "00", "6", ".", "-", ":", " ", "1 BC"] {
                    let edited = [&text[..at], new, &text[at + 1..]].concat();
                    let written = text::map_time(&edited, &ColumnType::Timestamp, |micros| micros);
                    let is_changed = written.is_some_and(|written| written != edited);
                    assert!(!(is_changed && is_plain_timestamp(&edited)), "{edited}");
                }
            }
        }
    }
}
