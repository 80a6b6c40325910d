//! The file of deliveries: one JSON object, whose members are timestamps.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, BufWriter, Write as _};
use std::path::Path;

use mz_sink_core::types::Timestamp;
use mz_sink_driver::spill_map::{SpillMap, pack_hex, unpack_hex};
use serde::de::{MapAccess, Visitor};
use serde::{Deserializer as _, Serializer as _};

use crate::state::failure_file;

/// Begins the key of the frontier below which the target had every row of a view.
pub(super) const VIEW_PREFIX: &str = "view:";

/// Begins the key of the earliest time at which an uncommitted snapshot of a view was taken, if that is
/// before the committed frontier, as for a scheduled view. The next attempt may skip the rows that it rejected.
pub(super) const SNAPSHOT_PREFIX: &str = "snapshot:";

/// The timestamp below which the dead letters of a row are closed, by its correlation key.
#[derive(Default)]
pub(super) struct Deliveries {
    /// By the first half of the correlation key, its second half and the timestamp.
    rows: SpillMap<3>,
    /// The keys that begin with [`VIEW_PREFIX`] or [`SNAPSHOT_PREFIX`].
    pub(super) views: BTreeMap<String, Timestamp>,
}

fn split(key: &str) -> Option<(u128, [u64; 2])> {
    let [a, b, c, d] = pack_hex(key)?;
    Some((u128::from(a) << 64 | u128::from(b), [c, d]))
}

impl Deliveries {
    pub(super) fn len(&self) -> usize {
        self.rows.len() + self.views.len()
    }

    pub(super) fn get(&self, key: &str) -> Option<Timestamp> {
        match split(key) {
            Some((head, _)) => self.rows.get(head).map(|[.., time]| time),
            None => self.views.get(key).copied(),
        }
    }

    /// Returns the key's previous timestamp.
    pub(super) fn insert(&mut self, key: &str, time: Timestamp) -> Option<Timestamp> {
        match split(key) {
            Some((head, [c, d])) => self.rows.insert(head, [c, d, time]).map(|[.., time]| time),
            None => self.views.insert(key.into(), time),
        }
    }

    pub(super) fn remove(&mut self, key: &str) -> Option<Timestamp> {
        match split(key) {
            Some((head, _)) => self.rows.remove(head).map(|[.., time]| time),
            None => self.views.remove(key),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (String, Timestamp)> {
        let rows = self.rows.iter().map(|(head, [c, d, time])| {
            (unpack_hex([(head >> 64) as u64, head as u64, c, d]), time)
        });
        rows.chain(self.views.clone())
    }

    /// Lowers every timestamp to at most `max`.
    pub(super) fn limit(&mut self, max: Timestamp) {
        self.rows.retain(|_, [.., time]| {
            *time = max.min(*time);
            true
        });
        self.views
            .values_mut()
            .for_each(|time| *time = max.min(*time));
    }

    /// Reads the entries for which `keeps` is true. A missing or damaged file has none.
    pub(super) fn read(path: &Path, keeps: impl Fn(&str) -> bool) -> Self {
        let Ok(file) = File::open(path) else {
            return Self::default();
        };
        let mut json = serde_json::Deserializer::from_reader(BufReader::new(file));
        let mut deliveries = json.deserialize_map(Reader(keeps)).unwrap_or_default();
        // An uncommitted snapshot can still reject rows that a later comparison of its view has found.
        for (key, taken) in deliveries.views.clone() {
            if let Some(view) = key.strip_prefix(SNAPSHOT_PREFIX)
                && let Some(frontier) = deliveries.views.get_mut(&format!("{VIEW_PREFIX}{view}"))
            {
                *frontier = taken.min(*frontier);
            }
        }
        deliveries
    }
}

/// Replaces the file. A failure only leaves dead letters open.
pub(super) fn write(path: &Path, entries: impl Iterator<Item = (String, Timestamp)>) {
    let written = failure_file::write_with(path, |file| {
        let mut out = BufWriter::new(file);
        serde_json::Serializer::new(&mut out).collect_map(entries)?;
        out.flush()
    });
    if let Err(error) = written {
        tracing::debug!(%error, "the delivered rows of dead letters cannot be recorded");
    }
}

/// Deserializes the entries whose keys the function accepts, one at a time.
struct Reader<F>(F);

impl<'de, F: Fn(&str) -> bool> Visitor<'de> for Reader<F> {
    type Value = Deliveries;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object of timestamps")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Deliveries, A::Error> {
        let mut deliveries = Deliveries::default();
        while let Some((key, time)) = map.next_entry::<String, Timestamp>()? {
            if self.0(&key) {
                deliveries.insert(&key, time);
            }
        }
        Ok(deliveries)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_uncommitted_snapshot_limits_only_a_later_comparison_of_its_view() {
        let stored = json!({
            "snapshot:a": 5, "view:a": 6, "snapshot:b": 5, "view:b": 4, "view:c": 9, "row": 7,
            "0f".repeat(32): 8,
        });
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("deliveries");
        std::fs::write(&path, stored.to_string()).expect("a file");
        write(&path, Deliveries::read(&path, |_| true).iter());
        let mut expected = stored;
        expected["view:a"] = json!(5);
        let written = std::fs::read(&path).expect("a file");
        assert_eq!(serde_json::from_slice(&written).ok(), Some(expected));
    }
}
