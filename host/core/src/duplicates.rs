//! Types for reporting duplicated keys to the ledger and the dead-letter store. The reports come
//! from the key watch, a second subscription that detects such keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::chunk::ColumnData;
use crate::dead_letter::{Entry, KEY_VIOLATION, WITHHELD, index};
use crate::types::{ColumnType, Timestamp, View};
use crate::{keys, text};

/// The values of a view's key columns, in Materialize's text form.
pub type Key = Vec<Option<String>>;

/// Returns whether values of `ty` round-trip through text: an SQL literal with a value's printed
/// text equals that value and no other.
pub fn is_exact(ty: &ColumnType) -> bool {
    use ColumnType as T;
    let is_inexact = matches!(
        ty,
        T::Float32 | T::Float64 | T::Json | T::Interval | T::Other(_)
    );
    !is_inexact && !may_be_rounded(ty)
}

/// Returns whether different values of `ty` can print as the same text. The server stores
/// nanoseconds but prints microseconds (recording `printed_values`).
pub(crate) fn may_be_rounded(ty: &ColumnType) -> bool {
    match ty {
        ColumnType::Time | ColumnType::Timestamp | ColumnType::TimestampTz => true,
        ColumnType::Other(name) => {
            let has_times = ["time", "tsrange", "tstzrange"]
                .iter()
                .any(|time_type| name.contains(time_type));
            has_times || matches!(name.as_str(), "list" | "map" | "record")
        }
        _ => false,
    }
}

/// Converts `key` from the server's text form to the host's, by decoding and printing each value.
/// Ledgers and dead letters store the host's form, which differs from the server's for floats and
/// leap seconds.
pub(crate) fn decoded(view: &View, mut key: Key) -> Key {
    for (at, value) in view.key.iter().zip(&mut key) {
        let ty = &view.columns[*at].ty;
        if let Some(value) = value.as_mut()
            && !is_exact(ty)
        {
            let mut column = ColumnData::for_type(ty);
            if text::push(&mut column.values, ty, value.as_bytes()).is_some() {
                *value = text::to_string(column.get(0), ty);
            }
        }
    }
    key
}

/// The keys that have several rows at the time of a snapshot.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct DuplicateKeys(pub Arc<BTreeSet<Key>>);

/// Prints only the number of keys, because keys are row values.
impl std::fmt::Debug for DuplicateKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} keys", self.0.len())
    }
}

/// Selects the resolved key violations among a view's dead letters, so that they can be removed.
/// The letter of a withheld row is never selected, because only the row's delivery resolves it.
#[derive(Debug)]
pub struct ResolvedViolations {
    sink_id: String,
    view: String,
    all_before: Timestamp,
    /// The time at which each key became unique again, by correlation key.
    unique_since: BTreeMap<String, Timestamp>,
    /// The correlation keys that a snapshot still finds duplicated. Their displacements stay, because
    /// the snapshot cannot report those again.
    still_duplicated: BTreeSet<String>,
}

impl ResolvedViolations {
    /// Selects all violations before a snapshot at `time`. The snapshot reports any remaining
    /// duplicates again.
    pub fn before_snapshot(sink_id: &str, view: &View, time: Timestamp) -> Self {
        Self {
            sink_id: sink_id.into(),
            view: view.name.clone(),
            all_before: time,
            unique_since: BTreeMap::new(),
            still_duplicated: BTreeSet::new(),
        }
    }

    /// Excepts the displacements of `keys`, which are still duplicated.
    pub(crate) fn keep_displacements(&mut self, view: &View, keys: &DuplicateKeys) {
        let hashed = |key: &Key| keys::correlation_key_of(&self.sink_id, view, key);
        self.still_duplicated = keys.0.iter().map(hashed).collect();
    }

    /// Selects the past violations of `keys`, which maps each key to the time at which it became
    /// unique again.
    pub(crate) fn of_keys(sink_id: &str, view: &View, keys: BTreeMap<Key, Timestamp>) -> Self {
        let hashed = |(key, time): (Key, _)| (keys::correlation_key_of(sink_id, view, &key), time);
        Self {
            unique_since: keys.into_iter().map(hashed).collect(),
            ..Self::before_snapshot(sink_id, view, 0)
        }
    }

    /// Returns the correlation keys of all selected violations, or `None` if they can have any key.
    pub fn keys(&self) -> Option<impl Iterator<Item = &str>> {
        (self.all_before == 0).then(|| self.unique_since.keys().map(String::as_str))
    }

    /// Returns the parsed entry if the stored `line` is one of the resolved violations.
    pub fn select(&self, line: &[u8]) -> Option<Entry> {
        // Filter by substring first, which is much cheaper than parsing every line of a large
        // store.
        let text = str::from_utf8(line).ok()?;
        if !text.contains(KEY_VIOLATION) || text.contains(WITHHELD) {
            return None;
        }
        index::parse(line).filter(|entry| {
            let end = self.unique_since.get(&entry.key);
            let is_ended = if entry.displaced {
                !self.still_duplicated.contains(&entry.key)
            } else {
                entry.is_duplicated_key()
            };
            is_ended
                && entry.sink_id == self.sink_id
                && entry.view == self.view
                && entry.change.time < *end.unwrap_or(&self.all_before)
        })
    }
}
