//! A running SUBSCRIBE: its columns, its envelope, and how far it has read.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use mz_sink_core::decode::Fields;
use mz_sink_driver::RowBlock;

use crate::statement::Subscribe;

/// A value in Materialize's text form.
pub type Text = Arc<str>;

/// A row in text form; `None` for NULL.
pub type TextRow = Vec<Option<Text>>;

/// A cursor over a SUBSCRIBE.
///
/// Call [`Self::start`] at the first FETCH. For each batch, [`Self::push`] the rows at the times
/// that [`Self::take_snapshot_time`] and [`Self::advance`] return, and call
/// [`Self::push_progress`]. Then [`Self::take`] returns the rows to send.
#[derive(Debug)]
pub struct Cursor {
    /// The statement that the cursor was declared for.
    pub subscribe: Subscribe,
    names: Arc<Vec<String>>,
    /// For each data column of the stream, its position in the relation.
    positions: Vec<usize>,
    /// The time of a snapshot that is still to be sent.
    snapshot_time: Option<u64>,
    frontier: Option<u64>,
    pending: VecDeque<TextRow>,
}

impl Cursor {
    /// Declares a cursor over a relation with these columns.
    pub fn new(subscribe: Subscribe, columns: &[&str]) -> Self {
        // The key columns come first, in the order of KEY.
        let key = subscribe.key.as_deref().unwrap_or_default();
        let position = |name: &String| columns.iter().position(|column| column == name);
        let mut positions: Vec<_> = key.iter().filter_map(position).collect();
        positions.extend((0..columns.len()).filter(|at| !key.contains(&columns[*at].into())));
        let change = if key.is_empty() {
            "mz_diff"
        } else {
            "mz_state"
        };
        let names = ["mz_timestamp", "mz_progressed", change].into_iter();
        let names = names.chain(positions.iter().map(|at| columns[*at]));
        Self {
            names: Arc::new(names.map(String::from).collect()),
            subscribe,
            positions,
            snapshot_time: None,
            frontier: None,
            pending: VecDeque::new(),
        }
    }

    /// The earliest time whose changes are still to be sent; `None` before [`Self::start`].
    pub fn frontier(&self) -> Option<u64> {
        self.frontier
    }

    /// Whether the frontier has reached `UP TO`.
    pub fn is_at_bound(&self) -> bool {
        self.frontier >= Some(self.subscribe.up_to.unwrap_or(u64::MAX))
    }

    /// Sends the first progress row.
    pub fn start(&mut self, as_of: u64) {
        self.push_progress(as_of);
        self.snapshot_time = self.subscribe.has_snapshot.then_some(as_of);
        self.frontier = Some(as_of + 1);
    }

    /// Returns the time of the snapshot once, if the statement asks for a snapshot.
    pub fn take_snapshot_time(&mut self) -> Option<u64> {
        self.snapshot_time.take()
    }

    /// Advances the frontier to `upper`, and returns the times that it passed below `UP TO`.
    pub fn advance(&mut self, upper: u64) -> Range<u64> {
        let from = self.frontier.unwrap_or(upper);
        self.frontier = Some(upper.max(from));
        let up_to = self.subscribe.up_to.unwrap_or(u64::MAX);
        from..upper.min(up_to).max(from)
    }

    /// Sends a progress row.
    pub fn push_progress(&mut self, time: u64) {
        let mut row = vec![None; self.names.len()];
        row[0] = Some(time.to_string().into());
        row[1] = Some("t".into());
        self.pending.push_back(row);
    }

    /// Sends the consolidated changes of one time in their order, and returns the number of rows in
    /// the stream. A short row has NULL in the columns that were added after it.
    pub fn push(&mut self, time: u64, changes: &[(TextRow, i64)]) -> usize {
        let time = Some(Text::from(time.to_string()));
        let project = |row: &TextRow, positions: &[usize]| -> TextRow {
            positions.iter().map(|at| row.get(*at)?.clone()).collect()
        };
        let mut send = |change: &str, values: TextRow| {
            let mut row = vec![time.clone(), Some("f".into()), Some(change.into())];
            row.extend(values);
            row.resize(self.names.len(), None);
            self.pending.push_back(row);
        };
        let Some(key) = &self.subscribe.key else {
            for (row, diff) in changes {
                send(&diff.to_string(), project(row, &self.positions));
            }
            return changes.len();
        };
        let key_of = |row| project(row, &self.positions[..key.len()]);
        let mut by_key = BTreeMap::<_, Vec<_>>::new();
        for (row, diff) in changes {
            by_key.entry(key_of(row)).or_default().push((row, *diff));
        }
        let count = by_key.len();
        let keys = changes.iter().map(|(row, _)| key_of(row));
        for (key, changes) in keys.filter_map(|key| by_key.remove_entry(&key)) {
            match Upsert::of(&changes) {
                Upsert::Put(row) => send("upsert", project(row, &self.positions)),
                Upsert::Delete => send("delete", key),
                Upsert::Violation => send("key_violation", key),
            }
        }
        count
    }

    /// Removes and returns up to `max` of the rows that wait to be sent.
    pub fn take(&mut self, max: usize) -> Block {
        Block {
            names: self.names.clone(),
            rows: self.pending.drain(..max.min(self.pending.len())).collect(),
        }
    }
}

/// The change of one key at one timestamp, in the upsert envelope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Upsert<T> {
    /// The key has this row.
    Put(T),
    /// The key has no row.
    Delete,
    /// The changes do not describe a unique key.
    Violation,
}

impl<T: Clone> Upsert<T> {
    /// Computes the envelope as the server does: from the key's changes at that timestamp alone.
    pub fn of(changes: &[(T, i64)]) -> Self {
        match changes {
            [(new, 1)] | [(new, 1), (_, -1)] | [(_, -1), (new, 1)] => Self::Put(new.clone()),
            [(_, -1)] => Self::Delete,
            _ => Self::Violation,
        }
    }
}

/// Rows that were sent together.
#[derive(Default)]
pub struct Block {
    /// The names of the columns.
    pub names: Arc<Vec<String>>,
    /// The rows, in text form.
    pub rows: Vec<TextRow>,
}

/// A borrowed row of a [`Block`].
pub struct BlockRow<'a>(&'a TextRow);

impl Fields for BlockRow<'_> {
    fn len(&self) -> usize {
        self.0.len()
    }

    fn get(&self, index: usize) -> Option<&[u8]> {
        self.0[index].as_deref().map(str::as_bytes)
    }
}

impl RowBlock for Block {
    type Row<'a> = BlockRow<'a>;

    fn names(&self) -> &[String] {
        &self.names
    }

    fn rows(&self) -> impl Iterator<Item = BlockRow<'_>> {
        self.rows.iter().map(BlockRow)
    }
}
