//! Texts that identify documents: equal for equal keys, different for different ones, and never too
//! long.
//!
//! | key | text |
//! | --- | --- |
//! | one column | its text |
//! | several columns | `3:abc2:42`: each text behind its length |
//! | the same, when empty, too long, or like the next line | `sha256:` and the digest in base64url |
//!
//! The rule depends on the types of the key columns, never on a row.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};

use crate::chunk::{Chunk, ValueRef};
use crate::json::{PlainText, push_plain, push_text};
use crate::view::View;

const HASHED: &[u8] = b"sha256:";

/// How the key of a view becomes a text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TextKey {
    /// The columns of the key.
    parts: Vec<(usize, Option<PlainText>)>,
    max_len: usize,
}

impl TextKey {
    /// For the given columns, usually those of the key, and for texts of at most `max_len` bytes, which
    /// must be at least 50. `None` when there are no columns.
    #[must_use]
    pub fn new(view: &View, columns: &[usize], max_len: usize) -> Option<Self> {
        let part = |&column: &usize| Some((column, PlainText::of(&view.columns.get(column)?.ty)));
        let parts: Vec<_> = columns.iter().map(part).collect::<Option<_>>()?;
        (!parts.is_empty()).then_some(TextKey { parts, max_len })
    }

    /// Appends the text of a row as a JSON string. `scratch` is overwritten. Returns false when a value
    /// is null or does not have the type of the key.
    pub fn push(
        &self,
        chunk: &Chunk,
        row: usize,
        scratch: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) -> bool {
        scratch.clear();
        let value = |column: usize| chunk.columns().get(column)?.get(row);
        if let &[(column, plain)] = self.parts.as_slice() {
            if !push_part(value(column), plain, scratch) {
                return false;
            }
        } else {
            for &(column, plain) in &self.parts {
                // The length is known only when the text is complete. It usually has one digit.
                let start = scratch.len();
                scratch.extend_from_slice(b"0:");
                if !push_part(value(column), plain, scratch) {
                    return false;
                }
                let length = scratch.len() - start - 2;
                if length < 10 {
                    scratch[start] += length as u8;
                } else {
                    scratch.splice(start..=start, itoa::Buffer::new().format(length).bytes());
                }
            }
        }
        if fits(scratch, self.max_len) {
            push_text(scratch, out);
        } else {
            push_text(&hashed(scratch), out);
        }
        true
    }

    /// The text for something that is not a row, such as a sink id.
    #[must_use]
    pub fn bounded(text: &str, max_len: usize) -> String {
        match fits(text.as_bytes(), max_len) {
            true => text.to_owned(),
            false => String::from_utf8_lossy(&hashed(text.as_bytes())).into_owned(),
        }
    }
}

/// Unlike [`push_plain`], keeps the sign of a zero: `0` and `-0` are two keys in Materialize.
fn push_part(value: Option<ValueRef<'_>>, plain: Option<PlainText>, out: &mut Vec<u8>) -> bool {
    match (value, plain) {
        (Some(value @ ValueRef::Float(_)), Some(plain)) => plain.push(value, out),
        _ => push_plain(value, plain, out),
    }
}

fn fits(text: &[u8], max_len: usize) -> bool {
    !text.is_empty() && text.len() <= max_len && !text.starts_with(HASHED)
}

fn hashed(text: &[u8]) -> Vec<u8> {
    let digest = URL_SAFE_NO_PAD.encode(Sha256::digest(text));
    [HASHED, digest.as_bytes()].concat()
}
