//! A substitute for OpenAI's embeddings endpoint, so that vector search can be tried without any account.
//! turbopuffer has no such path. A vector counts the words of its text, so only shared words make two
//! texts similar.

use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::error::{Refusal, Result};
use crate::schema::MAX_DIMENSIONS;
use crate::vector::encode_vector;

const DEFAULT_DIMENSIONS: usize = 1536;
const MAX_TEXTS: usize = 2048;

#[derive(Deserialize)]
struct Request {
    model: String,
    input: Input,
    dimensions: Option<usize>,
    encoding_format: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Input {
    One(String),
    Several(Vec<String>),
}

pub(crate) fn embed(body: &[u8]) -> Result<Json> {
    let request: Request = serde_json::from_slice(body)?;
    let texts = match request.input {
        Input::One(text) => vec![text],
        Input::Several(texts) => texts,
    };
    if !(1..=MAX_TEXTS).contains(&texts.len()) || texts.iter().any(String::is_empty) {
        return Err(Refusal::bad(format_args!(
            "input must have 1 to {MAX_TEXTS} strings that are not empty"
        )));
    }
    let dimensions = request.dimensions.unwrap_or(DEFAULT_DIMENSIONS);
    if !(1..=MAX_DIMENSIONS).contains(&dimensions) {
        return Err(Refusal::bad(format_args!(
            "dimensions must be 1 to {MAX_DIMENSIONS}"
        )));
    }
    let data = texts.iter().enumerate().map(|(index, text)| {
        let vector = word_counts(text, dimensions);
        let vector = match request.encoding_format.as_deref() {
            Some("base64") => json!(encode_vector(&vector)),
            _ => json!(vector),
        };
        json!({ "object": "embedding", "index": index, "embedding": vector })
    });
    Ok(json!({ "object": "list", "model": request.model, "data": Json::from_iter(data) }))
}

fn word_counts(text: &str, dimensions: usize) -> Vec<f32> {
    let mut counts = vec![0.0; dimensions];
    let text = text.to_lowercase();
    let words = text.split(|c: char| !c.is_alphanumeric());
    for word in words.filter(|word| !word.is_empty()) {
        let mix = |hash: u32, byte| hash.wrapping_mul(31).wrapping_add(u32::from(byte));
        counts[word.bytes().fold(0, mix) as usize % dimensions] += 1.0;
    }
    counts
}
