//! Parses vectors.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::error::{Refusal, Result};

/// Decodes little-endian `f32` values from base64.
pub(crate) fn decode_vector(text: &str) -> Result<Vec<f32>> {
    let bytes = STANDARD
        .decode(text)
        .map_err(|_| Refusal::bad("vector is not valid base64"))?;
    let (numbers, rest) = bytes.as_chunks::<4>();
    if !rest.is_empty() {
        return Err(Refusal::bad(
            "base64 vector is not a sequence of 4-byte floats",
        ));
    }
    Ok(numbers
        .iter()
        .map(|number| f32::from_le_bytes(*number))
        .collect())
}

pub(crate) fn encode_vector(vector: &[f32]) -> String {
    let bytes: Vec<u8> = vector
        .iter()
        .flat_map(|number| number.to_le_bytes())
        .collect();
    STANDARD.encode(bytes)
}
