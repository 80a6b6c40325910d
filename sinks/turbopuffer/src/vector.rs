//! Vectors: how they are declared, written, and read from a column's text.

#[cfg(target_feature = "simd128")]
mod simd;

use std::collections::HashMap;

use base64_simd::STANDARD;
use mz_sink_guest::Error;
use mz_sink_guest::text::Type;
use serde_json::{Value, json};

use crate::config::{Element, Vector, invalid};

/// turbopuffer's limits: numbers in a vector, vectors in a document.
const MAX_DIMENSIONS: u32 = 10_752;
pub(crate) const MAX_VECTORS: usize = 8;

/// The number of terms that turbopuffer accepts in every sparse vector. Its documentation also names a
/// higher limit, so a longer vector is sent, and blamed only if its row is refused.
pub(crate) const MAX_SPARSE_TERMS: usize = 1024;

const MAX_F16: f64 = 65_504.0;

/// The [`parsed`] vectors of a chunk, by column and row.
pub(crate) type ColumnVectors = HashMap<(usize, usize), Vec<[u8; 4]>>;

impl Vector {
    /// The attribute's entry in a schema; an error when the dimensions are out of range.
    pub(crate) fn schema(self, attribute: &str) -> Result<Value, Error> {
        if !(1..=MAX_DIMENSIONS).contains(&self.dimensions) {
            return Err(invalid(format!(
                "`dimensions` of vector `{attribute}` must be from 1 to {MAX_DIMENSIONS}"
            )));
        }
        let element = match self.element {
            Element::F32 => "f32",
            Element::F16 => "f16",
        };
        Ok(json!({ "type": format!("[{}]{element}", self.dimensions), "ann": true }))
    }

    /// The value for documents that have no vector, as it is written into a request. Every document
    /// must have a vector, and a zero vector has no direction.
    pub(crate) fn placeholder(self) -> String {
        let mut numbers = vec![0.0; self.dimensions as usize];
        if let Some(first) = numbers.first_mut() {
            *first = 1.0;
        }
        encoded(&numbers)
    }
}

/// Numbers as they are written into a request: little-endian in base64, which is half as long as
/// digits.
pub(crate) fn encoded(numbers: &[f32]) -> String {
    let words: Vec<_> = numbers.iter().map(|n| n.to_le_bytes()).collect();
    STANDARD.encode_to_string(words.as_flattened())
}

/// Appends the result of [`parsed`] as a JSON string, in the form of [`encoded`].
pub(crate) fn push_encoded(numbers: &[[u8; 4]], out: &mut Vec<u8>) {
    out.push(b'"');
    STANDARD.encode_append(numbers.as_flattened(), out);
    out.push(b'"');
}

/// The weights of a sparse vector in a `jsonb` object or a map. `None` unless all of them fit 16-bit floats.
pub(crate) fn sparse(ty: &Type, text: &str) -> Option<Value> {
    let mut json = Vec::new();
    match ty {
        Type::Map(_) => ty.write_json(text, &mut json),
        _ => json.extend_from_slice(text.as_bytes()),
    }
    let mut weights: Value = serde_json::from_slice(&json).ok()?;
    for weight in weights.as_object_mut()?.values_mut() {
        // Typed JSON has each numeric as a string.
        let number = weight.as_f64().or_else(|| weight.as_str()?.parse().ok())?;
        *weight = (number.abs() <= MAX_F16).then_some(number)?.into();
    }
    Some(weights)
}

/// The little-endian numbers of an array or list as Materialize writes it, such as `{0.25,-1e-3}`. `None` unless
/// all of them are finite. The shared decoder would scan each number once more, to find its end.
///
/// `dimensions` is the expected count, and does not affect the result.
#[inline(never)]
pub(crate) fn parsed(text: &str, dimensions: usize) -> Option<Vec<[u8; 4]>> {
    let mut rest = text.strip_prefix('{')?.strip_suffix('}')?.as_bytes();
    let mut numbers = vec![[0; 4]; dimensions];
    let mut count = 0;
    while !rest.is_empty() {
        #[cfg(target_feature = "simd128")]
        {
            count += simd::parse_fractions(&mut rest, &mut numbers[count..]);
        }
        let (number, len) = parse_f32(rest)?;
        match numbers.get_mut(count) {
            Some(slot) => *slot = number.to_le_bytes(),
            None => numbers.push(number.to_le_bytes()),
        }
        count += 1;
        rest = match &rest[len..] {
            [] => break,
            [b',', rest @ ..] if !rest.is_empty() => rest,
            _ => return None,
        };
    }
    numbers.truncate(count);
    Some(numbers)
}

/// Whether `wide` is halfway between two normal `f32` values.
#[inline(always)]
fn is_tie(wide: f64) -> bool {
    const DROPPED_BITS: u32 = f64::MANTISSA_DIGITS - f32::MANTISSA_DIGITS;
    (wide.to_bits() as u32) << (32 - DROPPED_BITS) == 1 << 31
}

/// The finite number at the start of `text`, and its length.
///
/// Parsing an `f32` usually takes a 128-bit multiplication, which is slow in WebAssembly, while an `f64`
/// with as many digits takes one division. Rounding twice can only differ at a tie.
#[inline]
fn parse_f32(text: &[u8]) -> Option<(f32, usize)> {
    let (wide, len): (f64, _) = fast_float2::parse_partial(text).ok()?;
    let number = if is_tie(wide) || wide.abs() < f64::from(f32::MIN_POSITIVE) {
        fast_float2::parse(&text[..len]).ok()?
    } else {
        wide as f32
    };
    number.is_finite().then_some((number, len))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrays_and_lists_of_finite_numbers_are_vectors() {
        assert_eq!(parsed("{}", 2), Some(vec![]));
        assert_eq!(
            parsed("{0.25,-1e-3,7}", 2),
            Some([0.25, -1e-3, 7.0].map(f32::to_le_bytes).to_vec())
        );
        for text in [
            "",
            "{",
            "1",
            "{1,}",
            "{NaN}",
            "{Infinity}",
            "{1,NULL}",
            "{{1},{2}}",
            "{1e99}",
        ] {
            assert_eq!(parsed(text, 2), None, "{text}");
        }
    }

    #[test]
    fn numbers_round_as_in_the_standard_library() {
        let spread = (0..f32::MAX.to_bits())
            .step_by(500_009)
            .map(|bits| f32::from_bits(bits).to_string());
        // The first is just above a tie, and an `f64` rounds it to the tie.
        let edges = [
            "1.00000005960464477539062501",
            "16777217",
            "7.038531e-26",
            "-0",
            "0.0",
            "1e-46",
            "0.",
            "0.99999999",
            "0.999999999999999",
            "0.9999999999999999",
            "0.12345678e-3",
        ];
        for text in spread.chain(edges.map(String::from)) {
            let ends = ["", ",1", ",0.123456789012345678"];
            for (sign, end) in ends.into_iter().flat_map(|end| [("", end), ("-", end)]) {
                let text = format!("{sign}{text}");
                let found = parse_f32(format!("{text}{end}").as_bytes());
                let expected = text
                    .parse()
                    .ok()
                    .map(|number: f32| (number.to_bits(), text.len()));
                assert_eq!(
                    found.map(|(number, len)| (number.to_bits(), len)),
                    expected,
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn numbers_are_little_endian_base64() {
        assert_eq!(encoded(&[1.0, -2.0]), "AACAPwAAAMA=");
    }
}
