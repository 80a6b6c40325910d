//! Which stored dead letters count. Internal to the host; not a stable API.
//!
//! A retried write rejects the same rows under the same ids, and a repeated snapshot under other ids.
//! So does each read of a duplicated key. Each row is listed, and counts towards the limit, only once.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_128;

use super::{Entry, KEY_VIOLATION};
use crate::types::Timestamp;

/// The message of a [`tombstone`].
const RESOLVED: &str = "the key is unique again";

/// A summary of a store, without its rows.
#[derive(Debug, Default)]
pub struct Index {
    ids: BTreeSet<u128>,
    /// The time and the bytes of the latest dead letters of each [`series`].
    latest: BTreeMap<(u128, bool), (Timestamp, u64)>,
    live_bytes: u64,
    stored_bytes: u64,
}

/// Parses one line. Returns `None` if this version cannot, and must therefore preserve it.
pub fn parse(line: &[u8]) -> Option<Entry> {
    super::entry(str::from_utf8(line).ok()?.trim_end(), 0).ok()
}

/// A line that supersedes a key violation and does not count itself, for a file that cannot be rewritten
/// while other workers append to it. Older releases ignore it, because it repeats an id.
pub fn tombstone(entry: &Entry) -> Option<String> {
    let mut members: serde_json::Map<_, _> = serde_json::from_str(&entry.line).ok()?;
    members.insert("message".into(), RESOLVED.into());
    Some(format!("{}\n", serde_json::Value::Object(members)))
}

fn hash(text: &str) -> u128 {
    xxh3_128(text.as_bytes())
}

/// Names the dead letters of which only the latest count. A rejected change is never replaced.
fn series(entry: &Entry) -> Option<(u128, bool)> {
    let is_violation = entry.category == KEY_VIOLATION;
    (entry.snapshot || is_violation).then(|| (hash(&entry.key), is_violation))
}

fn size(entry: &Entry) -> u64 {
    entry.line.len() as u64 + 1
}

impl Index {
    /// Counts a stored entry. Returns whether its id is new.
    pub fn add(&mut self, entry: &Entry) -> bool {
        self.stored_bytes += size(entry);
        if let Some(series @ (_, true)) = series(entry)
            && entry.message == RESOLVED
        {
            if !self.is_superseded(entry) {
                let after = (entry.change.time.saturating_add(1), 0);
                self.live_bytes -= self.latest.insert(series, after).map_or(0, |it| it.1);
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

    /// Whether an entry with this id is stored.
    pub fn contains(&self, entry: &Entry) -> bool {
        self.ids.contains(&hash(&entry.id))
    }

    /// Whether a later dead letter has replaced it.
    pub fn is_superseded(&self, entry: &Entry) -> bool {
        self.latest(entry)
            .is_some_and(|(time, _)| time > entry.change.time)
    }

    /// The size of the listed dead letters once `entry` is stored.
    pub fn live_bytes_with(&self, entry: &Entry) -> u64 {
        if self.contains(entry) || self.is_superseded(entry) {
            return self.live_bytes;
        }
        let replaced = self.latest(entry).filter(|it| it.0 < entry.change.time);
        self.live_bytes + size(entry) - replaced.map_or(0, |it| it.1)
    }

    /// The same for several entries. It is too high if they replace each other.
    pub fn live_bytes_with_all(&self, entries: &[Entry]) -> u64 {
        entries.iter().fold(self.live_bytes, |bytes, entry| {
            (bytes + self.live_bytes_with(entry)).saturating_sub(self.live_bytes)
        })
    }

    /// Whether about half of the store no longer counts, so that compaction costs amortised constant time.
    pub fn needs_compaction(&self) -> bool {
        self.stored_bytes * 10 > self.live_bytes * 19
    }

    fn latest(&self, entry: &Entry) -> Option<(Timestamp, u64)> {
        self.latest.get(&series(entry)?).copied()
    }
}
