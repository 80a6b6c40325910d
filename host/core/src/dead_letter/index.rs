//! Tracks which stored dead letters are live, as opposed to duplicated or superseded.
//!
//! A retried write rejects the same rows again under the same ids. A repeated snapshot, or another
//! read of a duplicated key, rejects them under new ids. Each row is listed, and counts towards the
//! size limit, only once.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_128;

use super::{DISPLACED, Entry, KEY_VIOLATION, Refused, texts, to_line};
use crate::chunk::Chunk;
use crate::types::{Frontier, Op, Timestamp, View};

/// The message of a tombstone, which is a line that removes the key violations of its series up to
/// its own timestamp.
pub(super) const RESOLVED: &str = "the key is unique again";

/// For an id, the position of its first line. For a series, the timestamp of its latest lines, and their
/// bytes and [`Counts`].
pub type Record = [u64; 4];

/// The numbers of live dead letters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// All of them.
    pub stored: u64,
    /// Those that are still open.
    pub open: u64,
}

/// The map in which an [`Index`] has up to two records for each line. A store can keep it on disk.
pub trait Records: std::fmt::Debug + Send {
    /// Returns the record of a [`digest`].
    fn get(&self, digest: u128) -> Option<Record>;

    /// Adds or replaces a record.
    fn insert(&mut self, digest: u128, record: Record);
}

impl Records for BTreeMap<u128, Record> {
    fn get(&self, digest: u128) -> Option<Record> {
        self.get(&digest).copied()
    }

    fn insert(&mut self, digest: u128, record: Record) {
        self.insert(digest, record);
    }
}

/// A summary of a dead-letter store: ids and sizes, but no row values.
#[derive(Debug)]
pub struct Index {
    records: Box<dyn Records>,
    /// The number of live series that end when their key is unique again.
    duplicated_keys: usize,
    /// The number of live series of withheld rows.
    withheld_rows: usize,
    counts: Counts,
    live_bytes: u64,
    stored_bytes: u64,
}

impl Default for Index {
    fn default() -> Self {
        Self::new(BTreeMap::new())
    }
}

/// Parses one stored line. Returns `None` if this version cannot read the line, in which case the
/// caller must preserve it.
pub fn parse(line: &[u8]) -> Option<Entry> {
    super::entry(str::from_utf8(line).ok()?.trim_end(), 0).ok()
}

/// Returns a tombstone: a line that marks the key violation `entry` as resolved. Appending it
/// deletes the entry without rewriting the file, to which other workers may be appending. The
/// tombstone is never listed as a dead letter.
pub fn tombstone(entry: &Entry) -> Option<String> {
    let mut members: serde_json::Map<_, _> = serde_json::from_str(&entry.line).ok()?;
    members.insert("message".into(), RESOLVED.into());
    Some(format!("{}\n", serde_json::Value::Object(members)))
}

/// Returns a hash that is wide enough to stand for `text`.
pub fn digest(text: &str) -> u128 {
    xxh3_128(text.as_bytes())
}

/// A group of dead letters in which newer ones supersede older ones.
#[derive(Clone, Copy, Debug)]
enum Series {
    /// The rejected snapshot rows of one key, or the copies of one rejected snapshot event.
    Snapshot(u128),
    /// The reports that one key is duplicated.
    DuplicatedKey(u128),
    /// The copies of one withheld row.
    WithheldRow(u128),
    /// The [displacements](DISPLACED) of one row.
    DisplacedRow(u128),
}

impl Series {
    /// Returns the key of the series' record, which differs for each kind and from that of an id.
    fn digest(self) -> u128 {
        match self {
            Self::Snapshot(hash) => hash ^ 1,
            Self::DuplicatedKey(hash) => hash ^ 2,
            Self::WithheldRow(hash) => hash ^ 3,
            Self::DisplacedRow(hash) => hash ^ 4,
        }
    }
}

/// Returns `None` for an ordinary rejected change or a version, which is never superseded.
fn series(entry: &Entry) -> Option<Series> {
    let row = || Some(hash_row(&entry.sink_id, &entry.view, entry.text.as_ref()?));
    if entry.displaced {
        row().map(Series::DisplacedRow)
    } else if entry.is_withheld() {
        row().map(Series::WithheldRow)
    } else if entry.is_duplicated_key() {
        Some(Series::DuplicatedKey(digest(&entry.key)))
    } else if entry.version {
        None
    } else if entry.event {
        row().map(Series::Snapshot)
    } else {
        entry.snapshot.then(|| Series::Snapshot(digest(&entry.key)))
    }
}

fn hash_row(sink_id: &str, view: &str, values: &BTreeMap<String, Option<String>>) -> u128 {
    let text = serde_json::to_string(&(sink_id, view, values));
    digest(&text.expect("strings and maps of them have a JSON form"))
}

/// Describes the put of a row as a key violation with this `message`.
fn violation<'a>(view: &'a View, chunk: &'a Chunk, row: usize, message: &'a str) -> Refused<'a> {
    Refused {
        view,
        chunk,
        row,
        is_snapshot: false,
        is_event: true,
        category: KEY_VIOLATION,
        message,
        server_message: None,
    }
}

/// Encodes a line in the series of a row's displacements.
fn displacement_line(sink_id: &str, row: Refused<'_>) -> Vec<u8> {
    let mut members = row.members(sink_id);
    members["displaced"] = true.into();
    to_line(&members)
}

/// Returns a [displacement](DISPLACED) for each of `rows`.
pub fn displacements(sink_id: &str, view: &View, rows: &Chunk) -> Vec<Vec<u8>> {
    (0..rows.rows())
        .map(|row| displacement_line(sink_id, violation(view, rows, row, DISPLACED)))
        .collect()
}

fn is_tombstone(entry: &Entry) -> bool {
    entry.category == KEY_VIOLATION && entry.message == RESOLVED
}

fn size(entry: &Entry) -> u64 {
    entry.line.len() as u64 + 1
}

impl Index {
    /// Creates an empty index in an empty map.
    pub fn new(records: impl Records + 'static) -> Self {
        Self {
            records: Box::new(records),
            duplicated_keys: 0,
            withheld_rows: 0,
            counts: Counts::default(),
            live_bytes: 0,
            stored_bytes: 0,
        }
    }

    /// Adds a stored entry to the index. Returns whether its id is new.
    pub fn add(&mut self, entry: &Entry) -> bool {
        self.add_counted(entry, Counts::default())
    }

    /// Like [`Self::add`], and includes `counts` in [`Self::counts`] for as long as the entry is live.
    pub fn add_counted(&mut self, entry: &Entry, counts: Counts) -> bool {
        self.stored_bytes += size(entry);
        if is_tombstone(entry) {
            self.remove(entry);
            return false;
        }
        if self.contains(entry) {
            return false;
        }
        self.records
            .insert(digest(&entry.id), [entry.position, 0, 0, 0]);
        let time = entry.change.time;
        let mut new = [time, size(entry), counts.stored, counts.open];
        let Some(series) = series(entry) else {
            self.replace_totals([0; 4], new);
            return true;
        };
        let old = self.records.get(series.digest()).unwrap_or([time, 0, 0, 0]);
        if old[0] == time {
            (1..4).for_each(|at| new[at] += old[at]);
        }
        if old[0] <= time {
            self.replace_latest(series, old, new);
        }
        true
    }

    /// Returns the sum of the counts of all live entries.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// Ends the series of `entry` up to its timestamp, as a tombstone does.
    pub fn remove(&mut self, entry: &Entry) {
        let Some(series) = series(entry) else {
            return;
        };
        let time = entry.change.time;
        let old = self.records.get(series.digest()).unwrap_or_default();
        if old[0] <= time {
            self.replace_latest(series, old, [time.saturating_add(1), 0, 0, 0]);
        }
    }

    fn replace_totals(&mut self, old: Record, new: Record) {
        let totals = [
            &mut self.live_bytes,
            &mut self.counts.stored,
            &mut self.counts.open,
        ];
        for (total, at) in totals.into_iter().zip(1..) {
            *total = (*total + new[at]).saturating_sub(old[at]);
        }
    }

    fn replace_latest(&mut self, series: Series, old: Record, new: Record) {
        self.records.insert(series.digest(), new);
        self.replace_totals(old, new);
        let count = match series {
            Series::Snapshot(_) => return,
            Series::DuplicatedKey(_) | Series::DisplacedRow(_) => &mut self.duplicated_keys,
            Series::WithheldRow(_) => &mut self.withheld_rows,
        };
        let is_live = |[_, bytes, ..]: Record| usize::from(bytes > 0);
        *count = *count + is_live(new) - is_live(old);
    }

    /// Returns whether any live line ends when its key is unique again.
    pub fn has_duplicated_keys(&self) -> bool {
        self.duplicated_keys > 0
    }

    /// Returns whether any live dead letter [holds a withheld row](Entry::is_withheld).
    pub fn has_withheld_rows(&self) -> bool {
        self.withheld_rows > 0
    }

    /// Returns a tombstone for each withheld row that `delivered` puts, unless the row was withheld
    /// again after that put.
    pub fn tombstones(&self, sink_id: &str, view: &View, delivered: &Chunk) -> Vec<Vec<u8>> {
        let is_withheld = |row: &usize| {
            let hash = hash_row(sink_id, &view.name, &texts(view, delivered, *row));
            self.live_since(Series::WithheldRow(hash))
                .is_some_and(|time| time <= delivered.timestamps[*row])
        };
        (0..delivered.rows())
            .filter(|row| delivered.op(*row) == Op::Put)
            .filter(is_withheld)
            .map(|row| violation(view, delivered, row, RESOLVED).line(sink_id))
            .collect()
    }

    /// Returns a tombstone for each of a snapshot's `withheld` rows that has a displacement.
    ///
    /// A displacement before the `committed` frontier proves that the row was sent, so the tombstone
    /// removes the row's dead letter. A later one describes events that the snapshot now skips, so the
    /// tombstone removes the displacement.
    pub fn displaced_tombstones(
        &self,
        sink_id: &str,
        view: &View,
        withheld: &Chunk,
        committed: Frontier,
    ) -> Vec<Vec<u8>> {
        let mut lines = Vec::new();
        for row in 0..withheld.rows() {
            // An earlier dead letter is that of a row which had left the view and has returned.
            if withheld.timestamps[row] < committed {
                continue;
            }
            let hash = hash_row(sink_id, &view.name, &texts(view, withheld, row));
            let tombstone = violation(view, withheld, row, RESOLVED);
            match self.live_since(Series::DisplacedRow(hash)) {
                Some(time) if time < committed => lines.push(tombstone.line(sink_id)),
                Some(_) => lines.push(displacement_line(sink_id, tombstone)),
                None => {}
            }
        }
        lines
    }

    /// Returns the timestamp of the latest lines in `series`, unless a tombstone has removed them.
    fn live_since(&self, series: Series) -> Option<Timestamp> {
        let (time, bytes) = self.latest_of(series)?;
        (bytes > 0).then_some(time)
    }

    /// Returns whether an entry with this id is stored.
    pub fn contains(&self, entry: &Entry) -> bool {
        self.records.get(digest(&entry.id)).is_some()
    }

    /// Returns whether `entry` was added at its position, and is neither a tombstone, nor a repetition
    /// of an earlier line, nor superseded.
    pub fn is_live(&self, entry: &Entry) -> bool {
        let first = self.records.get(digest(&entry.id));
        first == Some([entry.position, 0, 0, 0])
            && !is_tombstone(entry)
            && !self.is_superseded(entry)
    }

    /// Returns whether any added entry is not [live](Self::is_live).
    pub fn has_dead_lines(&self) -> bool {
        self.stored_bytes > self.live_bytes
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
        self.latest_of(series(entry)?)
    }

    fn latest_of(&self, series: Series) -> Option<(Timestamp, u64)> {
        self.records
            .get(series.digest())
            .map(|[time, bytes, ..]| (time, bytes))
    }
}
