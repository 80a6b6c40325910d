//! Keeps the keys of a worker's open dead letters, and records the deliveries that close them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mz_sink_core::batch::BatchInfo;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::{Entry, KEY_VIOLATION, Refused};
use mz_sink_core::keys::{correlation_key, key_text};
use mz_sink_core::types::{Frontier, Timestamp, View};
use mz_sink_driver::OpenLetters;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use super::{Deliveries, SNAPSHOT_PREFIX, VIEW_PREFIX, is_delivered, read, rewind, write};
use crate::state::State;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The name of a view, and the [`key_text`] of a row.
type RowKey = (String, String);

/// Returns `None` if the entry has no key, or predates `key_columns`.
fn row_key(entry: &Entry) -> Option<RowKey> {
    let line = serde_json::from_str::<Value>(&entry.line);
    let text = &entry.text;
    let columns = line.as_ref().ok()?["key_columns"].as_array()?.iter();
    let values: Option<Vec<_>> = columns
        .map(|column| text.as_ref()?.get(column.as_str()?))
        .collect();
    Some((entry.view.clone(), json!(values?).to_string()))
}

/// Returns the rows whose dead letters are all from snapshots at or after `committed`, each with the time
/// of its last one.
fn of_uncommitted_snapshots(entries: &[Entry], committed: Frontier) -> HashMap<RowKey, Timestamp> {
    let is_uncommitted = |entry: &&Entry| entry.snapshot && entry.change.time >= committed;
    let (uncommitted, others): (Vec<_>, Vec<_>) = entries.iter().partition(is_uncommitted);
    let other_keys = HashSet::<&String>::from_iter(others.iter().map(|entry| &entry.key));
    let mut rows = HashMap::new();
    for entry in uncommitted {
        if !other_keys.contains(&entry.key)
            && let Some(row) = row_key(entry)
        {
            let last = rows.entry(row).or_default();
            *last = entry.change.time.max(*last);
        }
    }
    rows
}

/// The keys of one worker's open dead letters.
pub(crate) struct OpenKeys {
    state: State,
    /// Whether a new snapshot sends every row again, whatever an earlier attempt has rejected.
    repeats_snapshots: bool,
    rows: Mutex<Rows>,
}

#[derive(Default)]
struct Rows {
    /// The epoch in which the stored dead letters were read. A command can change them in between.
    epoch: Option<u64>,
    /// The correlation key of each undelivered row, and the time of its last rejected change.
    rejected: HashMap<RowKey, (String, Timestamp)>,
    /// All entries of the file but those of comparisons, which other processes write too.
    deliveries: Deliveries,
    /// Whether `deliveries` differs from the file.
    is_changed: bool,
    /// The views that the current batch replaces, each with the frontier that was committed before.
    snapshots: BTreeMap<String, Frontier>,
    /// The rows that only an uncommitted snapshot has rejected, each with its time.
    uncommitted: HashMap<RowKey, Timestamp>,
    /// The frontier that the current batch commits.
    upper: Frontier,
}

impl Rows {
    fn reject(&mut self, row: RowKey, correlation_key: String, time: Timestamp) {
        self.uncommitted.remove(&row);
        // A delivery can have a later time than this rejection after an older checkpoint was imported.
        if (self.deliveries.get(&correlation_key)).is_some_and(|at| *at > time) {
            self.record(correlation_key.clone(), time);
        }
        let (key, last) = self.rejected.entry(row).or_insert((correlation_key, time));
        if time > *last {
            *last = time;
            let key = key.clone();
            self.record(key, time);
        }
    }

    fn record(&mut self, key: String, time: Timestamp) {
        self.is_changed |= self.deliveries.insert(key, time) != Some(time);
    }

    /// Begins a write. The deliveries must be stored before it continues: a write that is dated before
    /// them can reject their rows, and the worker can die as soon as that is committed.
    fn begin(&mut self, views: &[String], info: &BatchInfo) {
        self.snapshots.clear();
        self.upper = info.upper;
        for view in &info.snapshot_of {
            let Some(view) = views.get(*view as usize) else {
                continue;
            };
            // A snapshot that is resumed can skip the rows that it has rejected.
            self.uncommitted
                .retain(|row, time| row.0 != *view || *time < info.lower);
            let Some(committed) = info.committed else {
                continue;
            };
            self.snapshots.insert(view.clone(), committed);
            if info.lower < committed {
                let key = format!("{SNAPSHOT_PREFIX}{view}");
                self.deliveries.entry(key).or_insert(info.lower);
                for time in self.deliveries.values_mut() {
                    *time = info.lower.min(*time);
                }
                self.is_changed = true;
            }
        }
    }

    /// Settles the rows of a snapshot that was given up, once a commit has passed it.
    fn settle_abandoned(&mut self) {
        let upper = self.upper;
        let passed = Vec::from_iter(self.uncommitted.extract_if(|_, time| *time < upper));
        for (row, time) in passed {
            if let Some((key, _)) = self.rejected.remove(&row) {
                self.record(key, time + 1);
            }
        }
    }

    /// Settles the rows of the batch's snapshots that no uncommitted write has rejected: each of them
    /// is either delivered or has left its view.
    fn commit_snapshots(&mut self) {
        for (view, committed) in std::mem::take(&mut self.snapshots) {
            let taken = self.deliveries.remove(&format!("{SNAPSHOT_PREFIX}{view}"));
            self.is_changed |= taken.is_some();
            let before = taken.map_or(committed, |taken| taken.min(committed));
            let is_settled =
                |row: &RowKey, (_, time): &mut (String, Timestamp)| row.0 == view && *time < before;
            for (_, (key, _)) in self.rejected.extract_if(is_settled).collect::<Vec<_>>() {
                self.record(key, before);
            }
        }
    }
}

impl OpenKeys {
    pub(crate) fn new(state: State, repeats_snapshots: bool) -> Self {
        let rows = Mutex::default();
        Self {
            state,
            repeats_snapshots,
            rows,
        }
    }

    fn rows(&self) -> MutexGuard<'_, Rows> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts to watch for a later change to a row that the sink has just rejected.
    pub(crate) fn rejected(&self, sink_id: &str, refused: &Refused<'_>) {
        let Refused {
            view, chunk, row, ..
        } = *refused;
        self.rows().reject(
            (view.name.clone(), key_text(view, chunk, row)),
            correlation_key(sink_id, view, chunk, row),
            chunk.timestamps[row],
        );
    }

    /// Reads the stored dead letters for a worker that resumes from `committed`. Does blocking I/O.
    fn load(&self, epoch: u64, committed: Option<Frontier>) {
        let config = self.state.config();
        // The next claim reads an unreadable store again.
        let entries = crate::dead_letters::list(&config)
            .ok()
            .flatten()
            .unwrap_or_default();
        let mut deliveries = read(&config);
        let stored = deliveries.clone();
        if let Some(committed) = committed {
            rewind(&mut deliveries, committed);
        }
        let keys: HashSet<_> = entries.iter().map(|entry| &entry.key).collect();
        let is_of_view = |key: &str| key.starts_with(VIEW_PREFIX);
        deliveries.retain(|key, _| {
            keys.contains(key) || is_of_view(key) || key.starts_with(SNAPSHOT_PREFIX)
        });
        if deliveries != stored {
            write(&config, &deliveries);
        }
        let mut rows = self.rows();
        rows.epoch = Some(epoch);
        rows.rejected = [].into();
        rows.deliveries = deliveries.clone();
        rows.deliveries.retain(|key, _| !is_of_view(key));
        // The dead letter of a duplicated key is removed once the key is unique again.
        for entry in &entries {
            if entry.category != KEY_VIOLATION
                && !is_delivered(&deliveries, entry)
                && let Some(row) = row_key(entry)
            {
                rows.reject(row, entry.key.clone(), entry.change.time);
            }
        }
        rows.uncommitted.clear();
        if self.repeats_snapshots
            && let Some(committed) = committed
        {
            rows.uncommitted = of_uncommitted_snapshots(&entries, committed);
        }
    }
}

// Tokio reports a panic of the blocking tasks here, and no write depends on their results.
impl OpenLetters for OpenKeys {
    fn retain_open(&self, letters: &mut Vec<Entry>) {
        let deliveries = read(&self.state.config());
        letters.retain(|letter| !is_delivered(&deliveries, letter));
    }

    fn begin(self: Arc<Self>, views: &[View], info: &BatchInfo) -> Task {
        let names = Vec::from_iter(views.iter().map(|view| view.name.clone()));
        let info = info.clone();
        Box::pin(async move {
            if self.rows().epoch != Some(info.epoch) {
                let keys = self.clone();
                let _ = spawn_blocking(move || keys.load(info.epoch, info.committed)).await;
            }
            self.rows().begin(&names, &info);
            self.store(false).await;
        })
    }

    fn is_empty(&self) -> bool {
        self.rows().rejected.is_empty()
    }

    fn close(&self, view: &View, chunk: &Chunk, row: usize, time: Timestamp) {
        let mut rows = self.rows();
        let row = (view.name.clone(), key_text(view, chunk, row));
        if (rows.rejected.get(&row)).is_some_and(|(_, rejected)| time > *rejected)
            && !view.key.is_empty()
            && let Some((key, _)) = rows.rejected.remove(&row)
        {
            rows.record(key, time);
        }
    }

    fn store(self: Arc<Self>, has_committed: bool) -> Task {
        if has_committed {
            self.rows().commit_snapshots();
            self.rows().settle_abandoned();
        }
        let is_changed = std::mem::take(&mut self.rows().is_changed);
        let store = move || {
            let config = self.state.config();
            let mut deliveries = read(&config);
            deliveries.retain(|key, _| key.starts_with(VIEW_PREFIX));
            deliveries.extend(self.rows().deliveries.clone());
            write(&config, &deliveries);
        };
        Box::pin(async move {
            if is_changed {
                let _ = spawn_blocking(store).await;
            }
        })
    }
}
