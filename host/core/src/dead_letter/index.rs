//! Tracks which stored dead letters are live, as opposed to duplicated or superseded. Internal to
//! the host; not a stable API.
//!
//! A retried write rejects the same rows again under the same ids. A repeated snapshot, or another
//! read of a duplicated key, rejects them under new ids. Each row is listed, and counts towards the
//! size limit, only once.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_128;

use super::{Entry, KEY_VIOLATION};
use crate::types::Timestamp;

/// The message of a [`tombstone`].
const RESOLVED: &str = "the key is unique again";

/// An in-memory summary of a dead-letter store: ids and sizes, but no row values.
#[derive(Debug, Default)]
pub struct Index {
    ids: BTreeSet<u128>,
    /// The timestamp and total size of the latest dead letters in each [`series`].
    latest: BTreeMap<(u128, bool), (Timestamp, u64)>,
    live_bytes: u64,
    stored_bytes: u64,
}

/// Parses one stored line. Returns `None` if this version cannot read the line, in which case the
/// caller must preserve it.
pub fn parse(line: &[u8]) -> Option<Entry> {
    super::entry(str::from_utf8(line).ok()?.trim_end(), 0).ok()
}

/// Returns a tombstone: a line that marks the key violation `entry` as resolved. Appending it
/// deletes the entry without rewriting the file, to which other workers may be appending. The
/// tombstone is never listed as a dead letter. Older releases ignore it, because it repeats the
/// entry's id.
pub fn tombstone(entry: &Entry) -> Option<String> {
    let mut members: serde_json::Map<_, _> = serde_json::from_str(&entry.line).ok()?;
    members.insert("message".into(), RESOLVED.into());
    Some(format!("{}\n", serde_json::Value::Object(members)))
}

fn hash(text: &str) -> u128 {
    xxh3_128(text.as_bytes())
}

/// Returns the series of `entry`. A series is a group of dead letters in which newer ones supersede
/// older ones. Each key has two series: its rejected snapshot rows, and its key violations. Returns
/// `None` for an ordinary rejected change, which is never superseded.
fn series(entry: &Entry) -> Option<(u128, bool)> {
    let is_violation = entry.category == KEY_VIOLATION;
    (entry.snapshot || is_violation).then(|| (hash(&entry.key), is_violation))
}

fn size(entry: &Entry) -> u64 {
    entry.line.len() as u64 + 1
}

impl Index {
    /// Adds a stored entry to the index. Returns whether its id is new.
    pub fn add(&mut self, entry: &Entry) -> bool {
        self.stored_bytes += size(entry);
        if let Some(series @ (_, true)) = series(entry)
            && entry.message == RESOLVED
        {
            if !self.is_superseded(entry) {
                let after = (entry.change.time.saturating_add(1), 0);
                self.live_bytes -= self
                    .latest
                    .insert(series, after)
                    .map_or(0, |(_, bytes)| bytes);
            }
            return false;
        }
        self.live_bytes = self.live_bytes_with(entry);
        let is_new = self.ids.insert(hash(&entry.id));
        if let Some(series) = series(entry).filter(|_| is_new && !self.is_superseded(entry)) {
            let time = entry.change.time;
            let latest = self.latest.entry(series).or_default();
            let earlier = if latest.0 == time { latest.1 } else { 0 };
            *latest = (time, earlier + size(entry));
        }
        is_new
    }

    /// Returns whether an entry with this id is stored.
    pub fn contains(&self, entry: &Entry) -> bool {
        self.ids.contains(&hash(&entry.id))
    }

    /// Returns whether a later dead letter or a tombstone supersedes `entry`.
    pub fn is_superseded(&self, entry: &Entry) -> bool {
        self.latest(entry)
            .is_some_and(|(time, _)| time > entry.change.time)
    }

    /// Returns the total size that the live dead letters would have after storing `entry`.
    pub fn live_bytes_with(&self, entry: &Entry) -> u64 {
        if self.contains(entry) || self.is_superseded(entry) {
            return self.live_bytes;
        }
        let replaced = self
            .latest(entry)
            .filter(|(time, _)| *time < entry.change.time);
        self.live_bytes + size(entry) - replaced.map_or(0, |(_, bytes)| bytes)
    }

    /// Like [`Self::live_bytes_with`], for several entries. Overestimates if they supersede each
    /// other.
    pub fn live_bytes_with_all(&self, entries: &[Entry]) -> u64 {
        entries.iter().fold(self.live_bytes, |bytes, entry| {
            (bytes + self.live_bytes_with(entry)).saturating_sub(self.live_bytes)
        })
    }

    /// Returns whether about half of the stored bytes belong to duplicated or superseded entries.
    /// Waiting for this threshold keeps the amortised cost of compaction constant per entry.
    pub fn needs_compaction(&self) -> bool {
        self.stored_bytes * 10 > self.live_bytes * 19
    }

    fn latest(&self, entry: &Entry) -> Option<(Timestamp, u64)> {
        self.latest.get(&series(entry)?).copied()
    }
}
