//! Format-preserving masking of values, so that a recorded stream can be shared.
//!
//! With the same key, a value always gets the same replacement, in every column. So keys still
//! identify rows, and joins still match. Masking preserves NULL, booleans, lengths, signs,
//! punctuation, the names in JSON objects, and the time between two dates.

use hmac::{Hmac, KeyInit as _, Mac as _};
use mz_sink_core::chunk::{ColumnData, Value, Values};
use mz_sink_core::text;
use mz_sink_core::typed::map_elements;
use mz_sink_core::types::ColumnType;
use sha2::Sha256;

/// Rounds of the permutation.
const ROUNDS: u8 = 10;

/// Dates move by at most so many days into the past.
const DAYS: u64 = 3_000;

const MICROS_PER_DAY: i64 = 86_400_000_000;

/// Masks values deterministically with a secret key.
pub struct Mask {
    key: Hmac<Sha256>,
}

/// The character classes that are permuted within themselves: first character and size.
const GROUPS: [(u8, u8); 3] = [(b'0', 10), (b'a', 26), (b'A', 26)];

impl Mask {
    /// Creates a mask. Anyone who knows `key` can recover the original values.
    #[must_use]
    pub fn new(key: &[u8]) -> Self {
        let digest = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
        Self { key: digest }
    }

    /// Another value of the type, in Materialize's own text form.
    #[must_use]
    pub fn value(&self, ty: &ColumnType, value: &str) -> String {
        match ty {
            ColumnType::Boolean | ColumnType::MzTimestamp => value.into(),
            ColumnType::Date => self.moved(ty, value, -self.days()),
            ColumnType::Timestamp | ColumnType::TimestampTz => {
                self.moved(ty, value, -self.days() * MICROS_PER_DAY)
            }
            ColumnType::Time => value.into(),
            ColumnType::Uuid | ColumnType::Bytes => self.hexadecimal(value),
            ColumnType::Json => match serde_json::from_str(value) {
                Ok(json) => self.json(json).to_string(),
                Err(_) => self.text(value),
            },
            ColumnType::Other(_) => {
                let element = |ty: &ColumnType, text: &str| Some(self.value(ty, text));
                map_elements(&ty.value_type(), value, element).unwrap_or_else(|| self.text(value))
            }
            ColumnType::Text | ColumnType::Interval => self.text(value),
            _ => self.number(ty, value),
        }
    }

    fn days(&self) -> i64 {
        let bytes = self.random(0, &[b"days"]);
        1 + (u64::from_le_bytes(bytes[..8].try_into().unwrap_or_default()) % DAYS) as i64
    }

    fn moved(&self, ty: &ColumnType, value: &str, by: i64) -> String {
        let mut typed = ColumnData::for_type(ty);
        let parsed = text::push(&mut typed.values, ty, value.as_bytes());
        let (Some(()), Values::Ints(numbers)) = (parsed, &typed.values) else {
            // Infinity cannot be shifted, so it stays as it is.
            return value.into();
        };
        let moved = numbers.first().and_then(|number| number.checked_add(by));
        let mut out = Vec::new();
        text::write(Value::Int(moved.unwrap_or_default()), ty, &mut out);
        String::from_utf8_lossy(&out).into_owned()
    }

    /// Masks a number, keeping its length and as many leading digits as it needs to fit its type.
    fn number(&self, ty: &ColumnType, value: &str) -> String {
        let digits = value.find(['e', 'E']).unwrap_or(value.len());
        let is_digit = |(_, byte): &(usize, u8)| byte.is_ascii_digit();
        let places = value[..digits].bytes().enumerate().filter(is_digit);
        let places = places.skip_while(|(_, digit)| *digit == b'0');
        let places: Vec<_> = places.map(|(place, _)| place).collect();
        for kept in 1..places.len() {
            let masked = self.permuted(value, &places[kept..], GROUPS[0]);
            let mut typed = ColumnData::for_type(ty);
            if text::push(&mut typed.values, ty, masked.as_bytes()).is_some() {
                return masked;
            }
        }
        value.into()
    }

    fn hexadecimal(&self, value: &str) -> String {
        // `\x` begins a byte string.
        let from = if value.starts_with("\\x") { 2 } else { 0 };
        let letters = value.bytes().enumerate().skip(from);
        let places = letters.filter(|(_, byte)| byte.is_ascii_hexdigit());
        let places: Vec<_> = places.map(|(place, _)| place).collect();
        let digit = |place: &usize| (value.as_bytes()[*place] as char).to_digit(16).unwrap_or(0);
        let mut digits: Vec<_> = places.iter().map(|place| digit(place) as u8).collect();
        self.permute(&mut digits, 16);
        let mut masked = value.as_bytes().to_vec();
        for (place, digit) in places.into_iter().zip(digits) {
            masked[place] = b"0123456789abcdef"[usize::from(digit)];
        }
        String::from_utf8_lossy(&masked).into_owned()
    }

    fn text(&self, value: &str) -> String {
        let mut masked = value.to_owned();
        for group in GROUPS {
            let (first, count) = group;
            let places = value.bytes().enumerate();
            let places = places.filter(|(_, byte)| (first..first + count).contains(byte));
            let places: Vec<_> = places.map(|(place, _)| place).collect();
            masked = self.permuted(&masked, &places, group);
        }
        if masked.is_ascii() {
            return masked;
        }
        // Other letters have no group of a known size, so they become random ones.
        let random = self.random(1, &[value.as_bytes()]);
        let mut random = random.iter().cycle().zip(0_u8..=u8::MAX).cycle();
        let other = |letter: char| match letter.is_ascii() || !letter.is_alphanumeric() {
            true => letter,
            false => {
                let (byte, at) = random.next().unwrap_or((&0, 0));
                char::from(b'a' + byte.wrapping_add(at) % 26)
            }
        };
        masked.chars().map(other).collect()
    }

    fn json(&self, value: serde_json::Value) -> serde_json::Value {
        use serde_json::Value as Json;
        match value {
            Json::String(text) => self.text(&text).into(),
            Json::Number(number) => {
                let masked = self.number(&ColumnType::Float64, &number.to_string());
                serde_json::from_str(&masked).unwrap_or(Json::Number(number))
            }
            Json::Array(values) => values.into_iter().map(|value| self.json(value)).collect(),
            Json::Object(values) => {
                let values = values.into_iter();
                Json::Object(
                    values
                        .map(|(name, value)| (name, self.json(value)))
                        .collect(),
                )
            }
            other => other,
        }
    }

    /// The text with the characters at these places permuted within their group.
    fn permuted(&self, text: &str, places: &[usize], (first, count): (u8, u8)) -> String {
        let mut bytes = text.as_bytes().to_vec();
        let mut digits: Vec<_> = places.iter().map(|place| bytes[*place] - first).collect();
        self.permute(&mut digits, count);
        for (place, digit) in places.iter().zip(digits) {
            bytes[*place] = first + digit;
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Permutes `digits` with a Feistel network, so that distinct inputs stay distinct.
    fn permute(&self, digits: &mut [u8], radix: u8) {
        let (left, right) = digits.split_at_mut(digits.len() / 2);
        for round in 0..ROUNDS {
            let (changed, other) = match round % 2 {
                0 => (&mut *right, &*left),
                _ => (&mut *left, &*right),
            };
            let size = [radix, round, changed.len() as u8];
            let mut block = 0;
            let mut random = Vec::new();
            for digit in changed.iter_mut() {
                if random.is_empty() {
                    random = self.random(2, &[&size, &[block], other]).to_vec();
                    block = block.wrapping_add(1);
                }
                let added = random.pop().unwrap_or_default() % radix;
                *digit = (*digit + added) % radix;
            }
        }
    }

    fn random(&self, purpose: u8, parts: &[&[u8]]) -> [u8; 32] {
        let mut digest = self.key.clone();
        digest.update(&[purpose]);
        parts.iter().for_each(|part| digest.update(part));
        digest.finalize().into_bytes().into()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn masked_values_have_the_form_of_their_type() {
        let mask = Mask::new(b"key");
        for (ty, value) in [
            (ColumnType::Int16, "32767"),
            (ColumnType::Int32, "-2147483648"),
            (ColumnType::Int64, "9223372036854775807"),
            (ColumnType::Uint64, "18446744073709551615"),
            (ColumnType::Float64, "1.25e-300"),
            (ColumnType::Date, "2026-01-31"),
            (ColumnType::TimestampTz, "2026-01-31 12:34:56.789+00"),
            (ColumnType::Bytes, "\\x00ff"),
        ] {
            let masked = mask.value(&ty, value);
            let mut typed = ColumnData::for_type(&ty);
            let read = text::push(&mut typed.values, &ty, masked.as_bytes());
            assert!(read.is_some(), "{value} became {masked}");
            assert_eq!(masked, mask.value(&ty, value));
        }
        let text = mask.value(&ColumnType::Text, "Jörg Smith, 12 Oak St");
        assert!(
            !text.contains("Smith") && !text.contains('ö') && text.contains(", "),
            "{text}"
        );
        let json = mask.value(&ColumnType::Json, r#"{"name":["Ann",12345,null]}"#);
        assert!(
            json.starts_with(r#"{"name":[""#) && !json.contains("Ann"),
            "{json}"
        );
    }

    #[test]
    fn different_values_stay_different() {
        let mask = Mask::new(b"key");
        for (ty, count) in [(ColumnType::Int64, 10_000), (ColumnType::Text, 10_000)] {
            let masked = (0..count).map(|n: u32| mask.value(&ty, &n.to_string()));
            assert_eq!(masked.collect::<BTreeSet<_>>().len(), count as usize);
        }
        let other = Mask::new(b"other").value(&ColumnType::Text, "secret text");
        assert_ne!(other, mask.value(&ColumnType::Text, "secret text"));
    }
}
