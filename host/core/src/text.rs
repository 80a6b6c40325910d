//! Converts single values between Materialize's text form and their in-memory form in a column.

use crate::chunk::{Value, Values};
use crate::types::ColumnType;

/// `0x0101…01`. Multiplying a byte by this repeats it in all eight bytes of a word.
const EACH_BYTE: u64 = u64::MAX / 0xff;

/// Parses `text` and appends the value to `values`. Returns `None`, and appends nothing, if `text`
/// is not a valid `ty`.
#[inline(always)]
pub fn push(values: &mut Values, ty: &ColumnType, text: &[u8]) -> Option<()> {
    // Handle the most common types inline, because a function call would cost as much as the
    // parsing.
    match (values, ty) {
        (Values::Ints(v), ColumnType::Int32 | ColumnType::Int64) => v.push(parse_signed(text)?),
        (Values::Texts(p), ColumnType::Text | ColumnType::Numeric(_)) if is_ascii(text) => {
            p.push(text)
        }
        (values, _) => push_any(values, ty, text)?,
    }
    Some(())
}

/// Returns whether `text` is ASCII. Checks a short value as overlapping 8-byte words, because the
/// standard library would check it byte by byte.
#[inline(always)]
fn is_ascii(text: &[u8]) -> bool {
    if text.len() >= 64 {
        return text.is_ascii();
    }
    let Some(last) = text.last_chunk() else {
        return text.is_ascii();
    };
    let words = text.as_chunks().0.iter().chain([last]);
    words.fold(0, |bits, word| bits | u64::from_ne_bytes(*word)) & (EACH_BYTE * 0x80) == 0
}

#[inline(never)]
fn push_any(values: &mut Values, ty: &ColumnType, text: &[u8]) -> Option<()> {
    match values {
        Values::Booleans(v) => v.push(parse_boolean(text)?.into()),
        Values::Ints(v) => v.push(match ty {
            ColumnType::Date => mz_sink_text::parse_date(text)?,
            ColumnType::Time => mz_sink_text::parse_time(text)?,
            ColumnType::Timestamp => mz_sink_text::parse_timestamp(text, false)?,
            ColumnType::TimestampTz => mz_sink_text::parse_timestamp(text, true)?,
            _ => parse_signed(text)?,
        }),
        Values::Uints(v) => v.push(parse_unsigned(text)?),
        Values::Floats(v) => {
            let text = std::str::from_utf8(text).ok()?;
            v.push(match ty {
                // Parse as `f32`, because the `f64` nearest to a short decimal differs from the
                // `real` that the server holds.
                ColumnType::Float32 => f64::from(text.parse::<f32>().ok()?),
                _ => text.parse().ok()?,
            });
        }
        // For short values, the ASCII check is several times faster than UTF-8 validation.
        Values::Texts(p) if !matches!(ty, ColumnType::Other(_)) && is_ascii(text) => p.push(text),
        Values::Texts(p) => {
            let string = std::str::from_utf8(text).ok()?;
            match temporal_element(ty) {
                Some(element) if string.contains(":60") => {
                    p.push(&roll_over_leap_seconds(string, &element))
                }
                _ => p.push(text),
            }
        }
        Values::Bytes(p) => {
            mz_sink_text::parse_bytes(text, &mut p.data)?;
            p.offsets.push(p.data.len() as u32);
        }
    }
    Some(())
}

/// Parses `t` or `f` without branching on the value, because that branch would often be
/// mispredicted.
fn parse_boolean(text: &[u8]) -> Option<bool> {
    let &[byte] = text else { return None };
    let value = byte == b't';
    (byte == b"ft"[usize::from(value)]).then_some(value)
}

/// Like `str::parse`, but the usual case needs neither UTF-8 validation nor overflow checks.
#[inline]
pub(crate) fn parse_unsigned(text: &[u8]) -> Option<u64> {
    parse_digits(text).or_else(|| parse_checked(text))
}

/// Like [`parse_unsigned`], for signed integers.
#[inline(always)]
pub(crate) fn parse_signed(text: &[u8]) -> Option<i64> {
    parse_digits(text).map_or_else(|| parse_checked(text), |number| number.try_into().ok())
}

#[inline(never)]
fn parse_checked<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Parses 1 to 19 decimal digits. Reads overlapping words instead of looping, because a loop over a
/// varying number of digits causes branch mispredictions.
#[inline(always)]
fn parse_digits(text: &[u8]) -> Option<u64> {
    const E8: u64 = 100_000_000;
    let word = |at: usize| Some(u64::from_le_bytes(*text.get(at..)?.first_chunk()?));
    let half = |bytes: &[u8; 4]| u64::from(u32::from_le_bytes(*bytes));
    match text.len() {
        1..=3 => text.iter().try_fold(0, |number, byte| {
            let digit = byte.wrapping_sub(b'0');
            (digit < 10).then(|| number * 10 + u64::from(digit))
        }),
        len @ 4..=8 => {
            let last = half(text.last_chunk()?) << (8 * (len - 4));
            parse_word(half(text.first_chunk()?) | last, len)
        }
        len @ 9..=16 => Some(parse_word(word(0)?, len - 8)? * E8 + parse_word(word(len - 8)?, 8)?),
        len @ 17..=19 => {
            let high = parse_word(word(0)?, len - 16)? * E8 + parse_word(word(len - 16)?, 8)?;
            Some(high * E8 + parse_word(word(len - 8)?, 8)?)
        }
        _ => None,
    }
}

/// Parses the first `len` (1 to 8) bytes of a little-endian word as decimal digits, all at once
/// (SWAR). Returns `None` if one of them is not a digit.
#[inline(always)]
fn parse_word(word: u64, len: usize) -> Option<u64> {
    let digits = (word ^ (EACH_BYTE * u64::from(b'0'))) << (8 * (8 - len));
    if (digits | digits.wrapping_add(EACH_BYTE * 0x76)) & (EACH_BYTE * 0x80) != 0 {
        return None;
    }
    let pairs = (digits * 10 + (digits >> 8)) & 0x00ff_00ff_00ff_00ff;
    let fours = (pairs * 100 + (pairs >> 16)) & 0x0000_ffff_0000_ffff;
    Some((fours.wrapping_mul(10_000) + (fours >> 32)) & 0xffff_ffff)
}

/// Returns the element type of an array or range that can contain a leap second. Lists, maps and
/// records return `None`: the catalog does not name their element types, so they may hold strings.
fn temporal_element(ty: &ColumnType) -> Option<ColumnType> {
    let ColumnType::Other(name) = ty else {
        return None;
    };
    match name.trim_end_matches("[]") {
        "time" => Some(ColumnType::Time),
        "timestamp without time zone" | "tsrange" => Some(ColumnType::Timestamp),
        "timestamp with time zone" | "tstzrange" => Some(ColumnType::TimestampTz),
        _ => None,
    }
}

/// Rolls over the leap seconds (`:60`) in an array or range, as parsing does for a scalar column of
/// type `element`.
fn roll_over_leap_seconds(text: &str, element: &ColumnType) -> Vec<u8> {
    const DELIMITERS: [char; 9] = ['{', '}', '[', ']', '(', ')', ',', '"', '\\'];
    let mut out = Vec::with_capacity(text.len());
    for piece in text.split_inclusive(DELIMITERS) {
        let value = piece.trim_end_matches(DELIMITERS);
        let rolled = map_time(value, element, |micros| micros);
        out.extend_from_slice(rolled.as_deref().unwrap_or(value).as_bytes());
        out.extend_from_slice(&piece.as_bytes()[value.len()..]);
    }
    out
}

/// Writes a value in Materialize's own text form. NULL writes nothing.
pub fn write(value: Value<'_>, ty: &ColumnType, out: &mut Vec<u8>) {
    match value {
        Value::Null => {}
        Value::Boolean(b) => out.push(if b { b't' } else { b'f' }),
        Value::Int(n) => match ty {
            ColumnType::Date => mz_sink_text::write_date(n, out),
            ColumnType::Time => mz_sink_text::write_time(n, out),
            ColumnType::Timestamp => mz_sink_text::write_timestamp(n, false, out),
            ColumnType::TimestampTz => mz_sink_text::write_timestamp(n, true, out),
            _ => out.extend_from_slice(itoa::Buffer::new().format(n).as_bytes()),
        },
        Value::Uint(n) => out.extend_from_slice(itoa::Buffer::new().format(n).as_bytes()),
        Value::Float(x) if *ty == ColumnType::Float32 => mz_sink_text::write_float32(x, out),
        Value::Float(x) => mz_sink_text::write_float64(x, out),
        Value::Text(t) => out.extend_from_slice(t),
        Value::Bytes(b) => mz_sink_text::write_bytes(b, out),
    }
}

/// Returns a value in Materialize's text form, as a new string.
pub fn to_string(value: Value<'_>, ty: &ColumnType) -> String {
    let mut text = Vec::new();
    write(value, ty, &mut text);
    String::from_utf8_lossy(&text).into_owned()
}

/// Parses a time or timestamp, applies `map` to its microseconds, and formats the result. Returns
/// `None` for other types and for invalid text.
pub fn map_time(text: &str, ty: &ColumnType, map: fn(i64) -> i64) -> Option<String> {
    let micros = match ty {
        ColumnType::Time => mz_sink_text::parse_time(text.as_bytes()),
        ColumnType::Timestamp => mz_sink_text::parse_timestamp(text.as_bytes(), false),
        ColumnType::TimestampTz => mz_sink_text::parse_timestamp(text.as_bytes(), true),
        _ => None,
    };
    Some(to_string(Value::Int(map(micros?)), ty))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_byte_is_refused_at_any_position_of_a_text() {
        let mut values = Values::for_type(&ColumnType::Text);
        for (len, at) in (1..70).flat_map(|len| (0..len).map(move |at| (len, at))) {
            let mut text = vec![b'a'; len];
            text[at] = 0x80;
            assert_eq!(push(&mut values, &ColumnType::Text, &text), None);
        }
    }

    #[test]
    fn integers_parse_as_in_the_standard_library() {
        let digits = b"98765432109876543210";
        for (len, at) in (1..=digits.len()).flat_map(|len| (0..len).map(move |at| (len, at))) {
            for byte in 0..=u8::MAX {
                let mut text = digits[..len].to_vec();
                text[at] = byte;
                let string = String::from_utf8_lossy(&text);
                assert_eq!(parse_signed(&text), string.parse().ok(), "{string}");
                assert_eq!(parse_unsigned(&text), string.parse().ok(), "{string}");
            }
        }
    }
}
