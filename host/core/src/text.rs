//! One value between Materialize's text form and its place in a column.

use crate::chunk::{Value, Values};
use crate::types::ColumnType;

/// Appends the value that `text` stands for; `None` when it is not of type `ty`.
/// Nothing is appended then.
pub fn push(values: &mut Values, ty: &ColumnType, text: &[u8]) -> Option<()> {
    match values {
        Values::Booleans(v) => v.push(match text {
            b"t" => 1,
            b"f" => 0,
            _ => return None,
        }),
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
                // Parsed at its own width: the double nearest to a short decimal is not the
                // real that the server holds.
                ColumnType::Float32 => f64::from(text.parse::<f32>().ok()?),
                _ => text.parse().ok()?,
            });
        }
        // For short values, this is several times faster than UTF-8 validation.
        Values::Texts(p) if !matches!(ty, ColumnType::Other(_)) && text.is_ascii() => p.push(text),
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

/// Like `str::parse`, but the usual case needs neither UTF-8 validation nor overflow checks.
pub(crate) fn parse_unsigned(text: &[u8]) -> Option<u64> {
    parse_digits(text).or_else(|| std::str::from_utf8(text).ok()?.parse().ok())
}

/// See [`parse_unsigned`].
pub(crate) fn parse_signed(text: &[u8]) -> Option<i64> {
    match parse_digits(text) {
        Some(number) => number.try_into().ok(),
        None => std::str::from_utf8(text).ok()?.parse().ok(),
    }
}

fn parse_digits(text: &[u8]) -> Option<u64> {
    if !(1..=19).contains(&text.len()) {
        return None;
    }
    let (start, rest) = match text.split_first_chunk() {
        Some((eight, rest)) => (parse_eight_digits(*eight)?, rest),
        None => (0, text),
    };
    rest.iter().try_fold(start, |number, byte| {
        let digit = byte.wrapping_sub(b'0');
        (digit < 10).then(|| number * 10 + u64::from(digit))
    })
}

/// Converts all eight in one register. Every row has a timestamp of 13 digits.
fn parse_eight_digits(bytes: [u8; 8]) -> Option<u64> {
    const EACH_BYTE: u64 = u64::MAX / 0xff;
    let digits = u64::from_le_bytes(bytes) ^ (EACH_BYTE * u64::from(b'0'));
    if (digits | digits.wrapping_add(EACH_BYTE * 0x76)) & (EACH_BYTE * 0x80) != 0 {
        return None;
    }
    let pairs = (digits * 10 + (digits >> 8)) & 0x00ff_00ff_00ff_00ff;
    let fours = (pairs * 100 + (pairs >> 16)) & 0x0000_ffff_0000_ffff;
    Some((fours.wrapping_mul(10_000) + (fours >> 32)) & 0xffff_ffff)
}

/// The element type of an array or range that can contain a leap second. The catalog does not name
/// the element types of lists, maps and records, so these stay as they are: they may hold strings.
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

/// Rewrites each element of an array or range as a column of type `element` would have it.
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

/// [`write`] into a new string.
pub(crate) fn to_string(value: Value<'_>, ty: &ColumnType) -> String {
    let mut text = Vec::new();
    write(value, ty, &mut text);
    String::from_utf8_lossy(&text).into_owned()
}

/// Changes the microseconds of a time or a timestamp. `None` for anything else.
pub(crate) fn map_time(text: &str, ty: &ColumnType, map: fn(i64) -> i64) -> Option<String> {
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
