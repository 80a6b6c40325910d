//! The token with which the host asks `read-back` for the rows of one key.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::json::PlainText;

/// The key that `mz-wasm-sink explain` asks about. Only a sink that declares `"mz:reads-by-key": true`
/// gets one, in place of a page's token.
///
/// The sink may return further rows. If it cannot look the key up, it returns its first page.
#[derive(Debug, Deserialize)]
pub struct KeyLookup {
    #[serde(rename = "mz:key")]
    key: BTreeMap<String, Option<String>>,
}

impl KeyLookup {
    /// Parses the argument `after` of [`ReadBack::rows`](crate::ReadBack::rows). Returns `None` for
    /// the token of a page.
    #[must_use]
    pub fn parse(after: Option<&[u8]>) -> Option<Self> {
        serde_json::from_slice(after?).ok()
    }

    /// Returns the value of a key column in Materialize's text form, or `None` for NULL.
    #[must_use]
    pub fn text(&self, column: &str) -> Option<&str> {
        self.key.get(column)?.as_deref()
    }

    /// Returns the value as [`PlainText`] writes it, or `None` for NULL and for bytes.
    #[must_use]
    pub fn plain(&self, column: &str, plain: Option<PlainText>) -> Option<&str> {
        match (plain, self.text(column)?) {
            (Some(PlainText::Base64), _) => None,
            (Some(PlainText::Bool), "t") => Some("true"),
            (Some(PlainText::Bool), "f") => Some("false"),
            (_, text) => Some(text),
        }
    }
}
