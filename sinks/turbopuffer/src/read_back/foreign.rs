//! Finds what another writer has changed in a document, apart from its columns and its id.

use serde_json::{Map, Value};

use super::documents::{Document, DocumentTable};
use crate::schema::EXACT_KEY;
use crate::transform::{EMPTY_TEXTS, SOURCE_HASH};

/// How far a timestamp may be ahead. It allows for clock skew, and for a worker that writes meanwhile.
const MAX_LEAD_MS: u64 = 3_600_000;

/// The most attributes of other writers that a row names.
const MAX_EXTRA: usize = 8;

/// No write lowers a timestamp, because that is what keeps late writes harmless. So a repair cannot help.
const FUTURE_TIMESTAMP: &str = "mz_timestamp (in the future, which only `resnapshot` corrects)";

/// The latest timestamp that a worker can have written. The frontier covers a local clock that is behind.
pub(super) fn max_timestamp(checkpoint: Option<&str>, now_ms: u64) -> u64 {
    let frontier = checkpoint.and_then(|text| {
        let checkpoint: Value = serde_json::from_str(text).ok()?;
        checkpoint.get("frontier")?.as_str()?.parse::<u64>().ok()
    });
    let latest = now_ms.max(frontier.unwrap_or(0));
    latest.saturating_add(MAX_LEAD_MS)
}

/// Finds the entries of `mz:extra` for the documents of one page.
pub(super) struct Marker {
    /// The names and positions of the attributes that are not in the sink's schema, by name.
    foreign: Vec<(String, usize)>,
    timestamp: Option<usize>,
    max_timestamp: u64,
}

impl Marker {
    pub fn new(found: &DocumentTable, schema: &Map<String, Value>, max_timestamp: u64) -> Self {
        // Names with `$` are turbopuffer's. The sink may have written the others with earlier settings.
        let is_known = |name: &str| {
            schema.contains_key(name)
                || name.starts_with('$')
                || [EXACT_KEY, EMPTY_TEXTS, SOURCE_HASH].contains(&name)
        };
        let names = found.names.iter().cloned().zip(0..);
        let mut foreign = Vec::from_iter(names.filter(|(name, _)| !is_known(name)));
        foreign.sort_unstable();
        Self {
            foreign,
            timestamp: found.position("mz_timestamp"),
            max_timestamp,
        }
    }

    /// Names the foreign attributes of a document, and a timestamp in the future.
    pub fn marks(&self, document: &Document) -> Vec<String> {
        let mut marks: Vec<String> = self
            .foreign
            .iter()
            .filter(|(_, at)| {
                document
                    .get(Some(*at))
                    .is_some_and(|value| !value.is_null())
            })
            .map(|(name, _)| name.clone())
            .take(MAX_EXTRA)
            .collect();
        let timestamp = document.get(self.timestamp).and_then(Value::as_u64);
        if timestamp.is_some_and(|timestamp| timestamp > self.max_timestamp) {
            marks.push(FUTURE_TIMESTAMP.to_owned());
        }
        marks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_of_the_clock_and_the_frontier_bounds_timestamps() {
        let checkpoint = Some(r#"{"frontier":"50"}"#);
        assert_eq!(max_timestamp(checkpoint, 7), 50 + MAX_LEAD_MS);
        assert_eq!(max_timestamp(checkpoint, 70), 70 + MAX_LEAD_MS);
        assert_eq!(max_timestamp(None, 7), 7 + MAX_LEAD_MS);
    }
}
