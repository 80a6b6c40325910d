//! Converts a value from Materialize's text form to typed JSON. Pinned by
//! `conformance/fixtures/vectors/typed_values.json`.

use crate::container::Decoder;
use crate::datetime::{
    parse_date, parse_time, parse_timestamp, write_iso_date, write_iso_timestamp, write_time,
};
use crate::scalar::{parse_bytes, write_base64};
use crate::types::Type;

/// The largest integer that every JSON parser keeps exact.
const MAX_EXACT: u64 = 1 << 53;

impl Type {
    /// Appends the typed JSON of a value in text form. A value that is not of this type becomes a
    /// string, except that `jsonb` is copied unchecked.
    pub fn write_json(&self, text: &str, out: &mut Vec<u8>) {
        if self.write_json_with(text, out, &mut write_scalar).is_none() {
            write_json_string(text.as_bytes(), out);
        }
    }

    /// Like [`Self::write_json`], but `scalar` writes each value that is neither NULL nor a container.
    /// Appends nothing and returns `None` if `scalar` does, or if the text is malformed.
    pub fn write_json_with(
        &self,
        text: &str,
        out: &mut Vec<u8>,
        scalar: &mut impl FnMut(&Type, &str, &mut Vec<u8>) -> Option<()>,
    ) -> Option<()> {
        let start = out.len();
        let written = Decoder { out, scalar }.value(self, text);
        if written.is_none() {
            out.truncate(start);
        }
        written
    }
}

fn write_scalar(ty: &Type, text: &str, out: &mut Vec<u8>) -> Option<()> {
    let bytes = text.as_bytes();
    match ty {
        Type::Boolean => out.extend_from_slice(match text {
            "t" => b"true",
            "f" => b"false",
            _ => return None,
        }),
        Type::Int16
        | Type::Int32
        | Type::Int64
        | Type::Uint16
        | Type::Uint32
        | Type::Uint64
        | Type::MzTimestamp
            if is_number(bytes)
                && text
                    .parse::<i64>()
                    .is_ok_and(|n| n.unsigned_abs() <= MAX_EXACT) =>
        {
            out.extend_from_slice(bytes);
        }
        // JSON parsers drop the sign of the integer -0.
        Type::Float32 | Type::Float64 if text == "-0" => out.extend_from_slice(b"-0.0"),
        Type::Float32 | Type::Float64 if is_number(bytes) => out.extend_from_slice(bytes),
        Type::Json => out.extend_from_slice(bytes),
        Type::Bytes => {
            let mut decoded = Vec::new();
            parse_bytes(bytes, &mut decoded)?;
            quoted(decoded.as_slice(), write_base64, out);
        }
        Type::Date => quoted(parse_date(bytes)?, write_iso_date, out),
        Type::Time => quoted(parse_time(bytes)?, write_time, out),
        Type::Timestamp | Type::TimestampTz => {
            let utc = *ty == Type::TimestampTz;
            quoted(
                parse_timestamp(bytes, utc)?,
                |micros, out| write_iso_timestamp(micros, utc, out),
                out,
            );
        }
        _ => write_json_string(bytes, out),
    }
    Some(())
}

fn quoted<T>(value: T, write: impl FnOnce(T, &mut Vec<u8>), out: &mut Vec<u8>) {
    out.push(b'"');
    write(value, out);
    out.push(b'"');
}

/// Whether the text is a JSON number. This is much faster than parsing and printing a float.
fn is_number(text: &[u8]) -> bool {
    fn after_digits(text: &[u8]) -> Option<&[u8]> {
        let digits = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
        (digits > 0).then(|| &text[digits..])
    }
    let text = text.strip_prefix(b"-").unwrap_or(text);
    let mut rest = text.strip_prefix(b"0").or_else(|| after_digits(text));
    if let Some([b'.', fraction @ ..]) = rest {
        rest = after_digits(fraction);
    }
    if let Some([b'e' | b'E', b'+' | b'-', exponent @ ..] | [b'e' | b'E', exponent @ ..]) = rest {
        rest = after_digits(exponent);
    }
    rest.is_some_and(<[u8]>::is_empty)
}

/// Appends UTF-8 text as a JSON string.
pub fn write_json_string(text: &[u8], out: &mut Vec<u8>) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    out.push(b'"');
    if !needs_escapes(text) {
        append(text, out);
        out.push(b'"');
        return;
    }
    let mut copied = 0;
    for (index, &byte) in text.iter().enumerate() {
        if byte >= b' ' && byte != b'"' && byte != b'\\' {
            continue;
        }
        out.extend_from_slice(&text[copied..index]);
        copied = index + 1;
        match byte {
            b'"' => out.extend_from_slice(b"\\\""),
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            control => {
                out.extend_from_slice(b"\\u00");
                out.push(HEX[usize::from(control >> 4)]);
                out.push(HEX[usize::from(control & 15)]);
            }
        }
    }
    out.extend_from_slice(&text[copied..]);
    out.push(b'"');
}

/// Marks the high bit of each quote, backslash and control character in a little-endian word. A borrow can
/// also mark later bytes, but the first mark is always a true match.
#[inline(always)]
pub fn escape_marks(word: &[u8; 8]) -> u64 {
    let each = |byte: u8| u64::from_le_bytes([byte; 8]);
    let below = |word: u64, limit| word.wrapping_sub(each(limit)) & !word & each(0x80);
    let word = u64::from_le_bytes(*word);
    below(word, b' ') | below(word ^ each(b'"'), 1) | below(word ^ each(b'\\'), 1)
}

/// Returns whether the text has a quote, a backslash or a control character. Checks words instead of bytes,
/// because the loops of a sink that is optimised for size are not vectorised.
pub fn needs_escapes(text: &[u8]) -> bool {
    let Some(last) = text.last_chunk() else {
        return text
            .iter()
            .any(|byte| matches!(byte, b'"' | b'\\' | ..b' '));
    };
    let words = text.as_chunks().0.iter();
    words.fold(escape_marks(last), |all, word| all | escape_marks(word)) != 0
}

/// Like `extend_from_slice`, but faster for short slices in WebAssembly, where a copy of variable length is
/// a call into the host. It is not `#[inline]`, because a sink that is optimised for size would make that call.
pub fn append(bytes: &[u8], out: &mut Vec<u8>) {
    #[inline(always)]
    fn both_ends<const N: usize>(bytes: &[u8], out: &mut Vec<u8>) {
        if let (Some(first), Some(last)) = (bytes.first_chunk::<N>(), bytes.last_chunk::<N>()) {
            let end = out.len() + bytes.len();
            out.extend_from_slice(first);
            out.truncate(end - N);
            out.extend_from_slice(last);
        }
    }
    match bytes.len() {
        0 => {}
        1 => out.push(bytes[0]),
        2..4 => both_ends::<2>(bytes, out),
        4..8 => both_ends::<4>(bytes, out),
        8..16 => both_ends::<8>(bytes, out),
        16..=32 => both_ends::<16>(bytes, out),
        _ => out.extend_from_slice(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_of_any_length_are_copied_and_escaped_at_any_position() {
        for len in 0..50 {
            for quote_at in 0..=len {
                let letter = |at| {
                    if at == quote_at {
                        '"'
                    } else {
                        char::from(b'(' + at)
                    }
                };
                let text: String = (0..len).map(letter).collect();
                let mut out = b"[".to_vec();
                write_json_string(text.as_bytes(), &mut out);
                assert_eq!(out, format!("[{text:?}").as_bytes());
            }
        }
    }

    #[test]
    fn exactly_the_quote_the_backslash_and_control_characters_need_escapes() {
        for byte in 0..=u8::MAX {
            let expected = byte < b' ' || byte == b'"' || byte == b'\\';
            for other in [b' ', b'#', 0x80, 0xff] {
                for len in 1..26 {
                    for at in 0..len {
                        let mut text = vec![other; len];
                        text[at] = byte;
                        assert_eq!(needs_escapes(&text), expected, "{text:?}");
                    }
                }
            }
        }
    }
}
