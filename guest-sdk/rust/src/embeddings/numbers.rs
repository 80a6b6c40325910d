//! Parses a vector in an embeddings response: a JSON array, or little-endian floats in base64.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserializer;
use serde::de::{Error, SeqAccess, Visitor};

/// Deserializes a vector from a JSON array or from base64. Both are always accepted, because a
/// service may ignore `encoding_format`.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<f32>, D::Error> {
    from.deserialize_any(Numbers)
}

/// The serde visitor for both encodings of a vector.
struct Numbers;

impl<'de> Visitor<'de> for Numbers {
    type Value = Vec<f32>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an array of numbers, or floats in base64")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Vec<f32>, E> {
        let bytes = STANDARD.decode(text).map_err(E::custom)?;
        match bytes.as_chunks() {
            (words, []) => Ok(words.iter().copied().map(f32::from_le_bytes).collect()),
            _ => Err(E::custom("the last float is incomplete")),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<f32>, A::Error> {
        let mut numbers = Vec::new();
        while let Some(number) = items.next_element()? {
            numbers.push(number);
        }
        Ok(numbers)
    }
}
