//! Keeps the keys of a worker's open dead letters, and records the deliveries that close them.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mz_sink_core::batch::BatchInfo;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::index::digest;
use mz_sink_core::dead_letter::{Entry, KEY_VIOLATION, Refused};
use mz_sink_core::keys::{correlation_key, key_text};
use mz_sink_core::types::{Frontier, Timestamp, View};
use mz_sink_driver::OpenLetters;
use mz_sink_driver::spill_map::{SpillMap, pack_hex, unpack_hex};
use serde::Deserialize;
use serde_json::json;
use tokio::task::spawn_blocking;

use super::file::{self, Deliveries, SNAPSHOT_PREFIX, VIEW_PREFIX};
use super::{is_delivered, path, read};
use crate::state::State;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A row of a view, as digests.
#[derive(Clone, Copy)]
struct RowKey {
    view: u64,
    /// Covers the view too.
    row: u128,
}

impl RowKey {
    fn new(view: &str, key_text: &str) -> Self {
        Self {
            view: view_digest(view),
            row: digest(view).rotate_left(1) ^ digest(key_text),
        }
    }

    /// Returns `None` if the entry has no key, or predates `key_columns`.
    fn of(entry: &Entry) -> Option<Self> {
        #[derive(Deserialize)]
        struct Line {
            key_columns: Vec<String>,
        }
        let line: Line = serde_json::from_str(&entry.line).ok()?;
        let value = |column| entry.text.as_ref()?.get(column);
        let values: Option<Vec<_>> = line.key_columns.iter().map(value).collect();
        Some(Self::new(&entry.view, &json!(values?).to_string()))
    }
}

fn view_digest(view: &str) -> u64 {
    digest(view) as u64
}

/// A row's last rejected change: its timestamp, its view's digest, and its packed correlation key.
type Rejected = [u64; 6];

fn correlation_key_of([_, _, key @ ..]: Rejected) -> String {
    unpack_hex(key)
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
    /// The undelivered rows.
    rejected: SpillMap<6>,
    /// All entries of the file but those of comparisons, which other processes write too.
    deliveries: Deliveries,
    /// Whether `deliveries` differs from the file.
    is_changed: bool,
    /// The views that the current batch replaces, each with the frontier that was committed before.
    snapshots: BTreeMap<String, Frontier>,
    /// The rows that only an uncommitted snapshot has rejected, each with its time and its view's digest.
    uncommitted: SpillMap<2>,
    /// The frontier that the current batch commits.
    upper: Frontier,
}

impl Rows {
    fn reject(&mut self, row: RowKey, correlation_key: &str, time: Timestamp) {
        self.uncommitted.remove(row.row);
        // A delivery can have a later time than this rejection after an older checkpoint was imported.
        if (self.deliveries.get(correlation_key)).is_some_and(|at| at > time) {
            self.record(correlation_key, time);
        }
        match (self.rejected.get(row.row), pack_hex(correlation_key)) {
            (Some(mut last), _) if time > last[0] => {
                last[0] = time;
                self.rejected.insert(row.row, last);
                self.record(&correlation_key_of(last), time);
            }
            (None, Some([a, b, c, d])) => {
                self.rejected.insert(row.row, [time, row.view, a, b, c, d]);
            }
            _ => {}
        }
    }

    fn record(&mut self, key: &str, time: Timestamp) {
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
            let digest = view_digest(view);
            self.uncommitted
                .retain(|_, [time, view]| *view != digest || *time < info.lower);
            let Some(committed) = info.committed else {
                continue;
            };
            self.snapshots.insert(view.clone(), committed);
            if info.lower < committed {
                let key = format!("{SNAPSHOT_PREFIX}{view}");
                self.deliveries.views.entry(key).or_insert(info.lower);
                self.deliveries.limit(info.lower);
                self.is_changed = true;
            }
        }
    }

    /// Settles the rows of a snapshot that was given up, once a commit has passed it.
    fn settle_abandoned(&mut self) {
        let mut uncommitted = std::mem::take(&mut self.uncommitted);
        uncommitted.retain(|row, [time, _]| {
            let is_passed = *time < self.upper;
            if is_passed && let Some(rejected) = self.rejected.remove(row) {
                self.record(&correlation_key_of(rejected), *time + 1);
            }
            !is_passed
        });
        self.uncommitted = uncommitted;
    }

    /// Settles the rows of the batch's snapshots that no uncommitted write has rejected: each of them
    /// is either delivered or has left its view.
    fn commit_snapshots(&mut self) {
        for (view, committed) in std::mem::take(&mut self.snapshots) {
            let taken = self.deliveries.remove(&format!("{SNAPSHOT_PREFIX}{view}"));
            self.is_changed |= taken.is_some();
            let before = taken.map_or(committed, |taken| taken.min(committed));
            let digest = view_digest(&view);
            let mut rejected = std::mem::take(&mut self.rejected);
            rejected.retain(|_, last| {
                let [time, view, ..] = *last;
                let is_settled = view == digest && time < before;
                if is_settled {
                    self.record(&correlation_key_of(*last), before);
                }
                !is_settled
            });
            self.rejected = rejected;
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
            RowKey::new(&view.name, &key_text(view, chunk, row)),
            &correlation_key(sink_id, view, chunk, row),
            chunk.timestamps[row],
        );
    }

    /// Reads the stored dead letters for a worker that resumes from `committed`. Does blocking I/O.
    fn load(&self, epoch: u64, committed: Option<Frontier>) {
        let config = self.state.config();
        let mut stored = read(&config);
        let mut rows = Rows {
            epoch: Some(epoch),
            ..Rows::default()
        };
        // After the import of an older checkpoint, the changes from there on are written again and can be
        // rejected this time, whatever a comparison has found.
        for (key, frontier) in &mut stored.views {
            match committed {
                _ if key.starts_with(SNAPSHOT_PREFIX) => {
                    rows.deliveries.insert(key, *frontier);
                }
                Some(committed) if key.starts_with(VIEW_PREFIX) && committed < *frontier => {
                    *frontier = committed;
                    rows.is_changed = true;
                }
                _ => {}
            }
        }
        let is_uncommitted = |entry: &Entry| {
            self.repeats_snapshots
                && entry.snapshot
                && committed.is_some_and(|committed| entry.change.time >= committed)
        };
        let mut uncommitted = SpillMap::<2>::default();
        // The next claim reads an unreadable store again.
        let _ = crate::dead_letters::for_each(&config, &mut |entry| {
            // Only the deliveries of stored dead letters are kept.
            if let Some(time) = stored.get(&entry.key)
                && rows.deliveries.get(&entry.key).is_none()
            {
                rows.deliveries.insert(&entry.key, time);
            }
            let Some(row) = RowKey::of(&entry) else {
                return;
            };
            let time = entry.change.time;
            // The dead letter of a duplicated key is removed once the key is unique again.
            if entry.category != KEY_VIOLATION && !is_delivered(&stored, &entry) {
                // A table lists the dead letters of a row in any order.
                let newer = rows.rejected.get(row.row).filter(|last| last[0] > time);
                rows.reject(row, &entry.key, newer.map_or(time, |last| last[0]));
                if let Some(last) = newer {
                    rows.record(&entry.key, last[0]);
                }
            }
            if is_uncommitted(&entry) {
                let last = uncommitted
                    .get(row.row)
                    .map_or(time, |[last, _]| last.max(time));
                uncommitted.insert(row.row, [last, row.view]);
            }
        });
        if !uncommitted.is_empty() {
            let _ = crate::dead_letters::for_each(&config, &mut |entry| {
                if !is_uncommitted(&entry)
                    && let Some(row) = RowKey::of(&entry)
                {
                    uncommitted.remove(row.row);
                }
            });
        }
        rows.uncommitted = uncommitted;
        let stored_len = stored.len();
        stored.views.retain(|key, _| key.starts_with(VIEW_PREFIX));
        if rows.is_changed || rows.deliveries.len() + stored.views.len() != stored_len {
            file::write(&path(&config), rows.deliveries.iter().chain(stored.views));
        }
        rows.is_changed = false;
        *self.rows() = rows;
    }
}

// Tokio reports a panic of the blocking tasks here, and no write depends on their results.
impl OpenLetters for OpenKeys {
    fn filter(&self) -> Box<dyn Fn(&Entry) -> bool + '_> {
        let deliveries = read(&self.state.config());
        Box::new(move |letter| !is_delivered(&deliveries, letter))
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
        let row = RowKey::new(&view.name, &key_text(view, chunk, row)).row;
        if let Some(last) = rows.rejected.get(row)
            && time > last[0]
            && !view.key.is_empty()
        {
            rows.rejected.remove(row);
            rows.record(&correlation_key_of(last), time);
        }
    }

    fn store(self: Arc<Self>, has_committed: bool) -> Task {
        if has_committed {
            self.rows().commit_snapshots();
            self.rows().settle_abandoned();
        }
        let is_changed = std::mem::take(&mut self.rows().is_changed);
        let store = move || {
            let path = path(&self.state.config());
            let is_of_view = |key: &str| key.starts_with(VIEW_PREFIX);
            // The snapshots' entries limit those of the views.
            let keeps = |key: &str| is_of_view(key) || key.starts_with(SNAPSHOT_PREFIX);
            let mut views = Deliveries::read(&path, keeps).views;
            views.retain(|key, _| is_of_view(key));
            file::write(&path, self.rows().deliveries.iter().chain(views));
        };
        Box::pin(async move {
            if is_changed {
                let _ = spawn_blocking(store).await;
            }
        })
    }
}
