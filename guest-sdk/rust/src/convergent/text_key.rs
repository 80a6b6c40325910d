//! Derives document ids from keys. Equal keys get equal ids, different keys get different ids, and
//! no id exceeds the target's length limit.
//!
//! | key | id |
//! | --- | --- |
//! | one column | the value's text form |
//! | several columns | `3:abc2:42`: each value's text form, prefixed by its length |
//! | id is empty, too long or starts with `sha256:` | `sha256:` and the id's digest in base64url |
//!
//! The encoding depends on the types of the key columns, never on a particular row.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};

use crate::chunk::{Chunk, ValueRef};
use crate::json::{PlainText, push_plain, push_text};
use crate::key_lookup::KeyLookup;
use crate::view::View;

const HASH_PREFIX: &[u8] = b"sha256:";

/// Encodes the key of a view's rows as a string that can serve as a document id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TextKey {
    /// The index of each key column, and how to format its values (`None` if they are already
    /// strings).
    parts: Vec<(usize, Option<PlainText>)>,
    max_len: usize,
}

impl TextKey {
    /// Creates an encoder for `columns`, usually the view's key. Ids have at most `max_len` bytes,
    /// which must be at least 50. Returns `None` if `columns` is empty or has an invalid index.
    #[must_use]
    pub fn new(view: &View, columns: &[usize], max_len: usize) -> Option<Self> {
        let part = |&column: &usize| Some((column, PlainText::of(&view.columns.get(column)?.ty)));
        let parts: Vec<_> = columns.iter().map(part).collect::<Option<_>>()?;
        (!parts.is_empty()).then_some(TextKey { parts, max_len })
    }

    /// Appends the id of a row to `out` as a JSON string. `scratch` is overwritten. Returns false
    /// if a key value is null or does not have its column's type.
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
                // Reserve one digit for the length prefix, which is known only after the value is
                // written. A longer prefix is spliced in below.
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

    /// Returns the id of the key in `lookup`, or `None` if it cannot be derived. `name` returns the name
    /// of the view's column at an index.
    pub fn id_of<'a>(&self, lookup: &KeyLookup, name: impl Fn(usize) -> &'a str) -> Option<String> {
        let mut id = String::new();
        for &(column, plain) in &self.parts {
            let part = lookup.plain(name(column), plain)?;
            if self.parts.len() > 1 {
                id.push_str(itoa::Buffer::new().format(part.len()));
                id.push(':');
            }
            id.push_str(part);
        }
        Some(Self::bounded(&id, self.max_len))
    }

    /// Returns a valid document id for an arbitrary string, such as a sink id. The id is `text`
    /// itself, or a hash if `text` is empty, is longer than `max_len` or starts with `sha256:`.
    #[must_use]
    pub fn bounded(text: &str, max_len: usize) -> String {
        match fits(text.as_bytes(), max_len) {
            true => text.to_owned(),
            false => String::from_utf8_lossy(&hashed(text.as_bytes())).into_owned(),
        }
    }
}

/// Appends one key value. Unlike [`push_plain`], this keeps the sign of a zero, because `0` and
/// `-0` are different keys in Materialize.
fn push_part(value: Option<ValueRef<'_>>, plain: Option<PlainText>, out: &mut Vec<u8>) -> bool {
    match (value, plain) {
        (Some(value @ ValueRef::Float(_)), Some(plain)) => plain.push(value, out),
        _ => push_plain(value, plain, out),
    }
}

fn fits(text: &[u8], max_len: usize) -> bool {
    !text.is_empty() && text.len() <= max_len && !text.starts_with(HASH_PREFIX)
}

fn hashed(text: &[u8]) -> Vec<u8> {
    let digest = URL_SAFE_NO_PAD.encode(Sha256::digest(text));
    [HASH_PREFIX, digest.as_bytes()].concat()
}
