//! A small Materialize in memory: the views of one run with all their history.
//!
//! ```text
//!   scenario ── changes ──> World ── Feed (Source) ──> driver
//! ```
//!
//! It answers exactly the statements that the core sends, and a step of the scenario is one
//! timestamp, so that every run is the same. There is no SQL: `dev` has a server for that.
//!
//! The statements, the catalog and the cursors are those of [`materialize_model`].

mod answer;
mod cursor;
mod feed;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

/// The time of a run's first step, in milliseconds since the epoch. It is the same in every run, so
/// that a run can be repeated exactly.
const START: u64 = 1_788_220_800_000;

/// The time between two steps.
const STEP: u64 = 1_000;

/// A row in Materialize's own text form; `None` for NULL.
pub(crate) type Row = Arc<[Option<String>]>;

/// A column of a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// As the catalog has it, such as `timestamp with time zone`.
    pub(crate) ty: String,
    pub(crate) type_mod: i64,
    pub(crate) nullable: bool,
}

/// What happens to a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    /// The row is inserted.
    Insert,
    /// The row replaces any rows with its key.
    Replace,
    /// The rows with this key are deleted. If all values are given, only one identical row is.
    Delete,
}

/// A change of a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) view: String,
    pub(crate) op: Op,
    /// The values of all columns, or of the key columns for [`Op::Delete`].
    pub(crate) row: Row,
}

/// The values of a row in the key columns.
pub(crate) type Key = Vec<Option<String>>;

/// The change of one key at one timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) view: String,
    pub(crate) key: Key,
    /// The row that has the key now; `None` if there is none any more.
    pub(crate) row: Option<Row>,
    /// Whether the key changes again in the same batch.
    pub(crate) is_passing: bool,
}

/// A view, as Materialize has it now.
#[derive(Clone, Debug)]
struct Object {
    /// `u<id>` in the catalog.
    id: u64,
    /// A replaced view has another shard.
    shard: u64,
    name: String,
    columns: Vec<Column>,
    /// The places of the key columns.
    key: Vec<usize>,
    /// The rows now, by their key.
    rows: HashMap<Vec<Option<String>>, Vec<Row>>,
    /// The changed rows at each time, with their diffs.
    changes: BTreeMap<u64, Vec<(Row, i64)>>,
    /// The earliest time that can still be read.
    since: u64,
}

#[derive(Debug, Default)]
struct State {
    /// The latest closed time.
    clock: u64,
    objects: Vec<Object>,
    next_id: u64,
}

/// The server of one run. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct World {
    state: Arc<Mutex<State>>,
    changed: watch::Sender<()>,
}

impl World {
    pub(crate) fn new() -> Self {
        Self {
            state: Arc::new(Mutex::new(State {
                clock: START,
                objects: Vec::new(),
                next_id: 1,
            })),
            changed: watch::Sender::new(()),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a view without rows, in the place of any with this name.
    pub(crate) fn create(&self, name: &str, columns: &[Column], key: &[usize]) {
        let mut state = self.state();
        let id = state.next_id;
        let clock = state.clock;
        state.next_id += 1;
        state.objects.retain(|object| object.name != name);
        state.objects.push(Object {
            id,
            shard: id,
            name: name.into(),
            columns: columns.to_vec(),
            key: key.to_vec(),
            rows: HashMap::new(),
            changes: BTreeMap::new(),
            since: clock,
        });
    }

    /// Puts another view in the place of this one. Its rows come with the next changes.
    pub(crate) fn replace(&self, name: &str) {
        let replaced = {
            let mut state = self.state();
            let at = state.objects.iter().position(|object| object.name == name);
            at.map(|at| state.objects.remove(at))
        };
        if let Some(replaced) = replaced {
            self.create(name, &replaced.columns, &replaced.key);
        }
    }

    /// Adds a column, which has no values yet.
    pub(crate) fn add_column(&self, name: &str, column: Column) {
        if let Some(object) = self.state().object_mut(name) {
            object.columns.push(column);
        }
    }

    /// Forgets the history of a view before now.
    pub(crate) fn lose_history(&self, name: &str) {
        let mut state = self.state();
        let clock = state.clock;
        if let Some(object) = state.object_mut(name) {
            object.since = clock;
        }
    }

    /// Applies each list of changes at its own timestamp, and closes them together as one batch.
    pub(crate) fn advance(&self, times: &[Vec<Change>]) {
        let mut state = self.state();
        for changes in times {
            state.clock += STEP;
            let clock = state.clock;
            for change in changes {
                if let Some(object) = state.object_mut(&change.view) {
                    object.change(clock, change);
                }
            }
        }
        drop(state);
        self.changed.send_replace(());
    }

    /// The changes after the time `after`, by key. Omits changes that cancel out within a
    /// timestamp, which no sink can see, and times at which several rows have the same key.
    pub(crate) fn moves(&self, after: u64) -> Vec<Move> {
        let state = self.state();
        let moves = state.objects.iter().map(|object| object.moves(after));
        moves.collect::<Vec<_>>().concat()
    }

    /// The frontier: everything before it is closed.
    pub(crate) fn frontier(&self) -> u64 {
        self.state().clock + 1
    }
}

impl State {
    fn object_mut(&mut self, name: &str) -> Option<&mut Object> {
        self.objects.iter_mut().find(|object| object.name == name)
    }

    fn by_id(&self, id: u64) -> Option<&Object> {
        self.objects.iter().find(|object| object.id == id)
    }
}

impl Object {
    fn change(&mut self, time: u64, change: &Change) {
        let row = &change.row;
        let is_whole = change.row.len() == self.columns.len();
        let place = |(at, column): (usize, &usize)| match change.op {
            Op::Delete if !is_whole => row.get(at),
            _ => row.get(*column),
        };
        let key = self.key.iter().enumerate().map(place);
        let key: Vec<_> = key.map(|value| value.cloned().flatten()).collect();
        let rows = self.rows.entry(key).or_default();
        let gone = match change.op {
            Op::Insert => Vec::new(),
            Op::Delete if is_whole => {
                let place = rows.iter().position(|found| found == row);
                place.map(|place| rows.remove(place)).into_iter().collect()
            }
            Op::Replace | Op::Delete => std::mem::take(rows),
        };
        let at = self.changes.entry(time).or_default();
        at.extend(gone.into_iter().map(|row| (row, -1)));
        if change.op != Op::Delete {
            rows.push(row.clone());
            at.push((row.clone(), 1));
        }
    }

    /// See [`World::moves`].
    fn moves(&self, after: u64) -> Vec<Move> {
        let key_of = |row: &Row| -> Key { self.key.iter().map(|at| row[*at].clone()).collect() };
        let before = self.at(after);
        let before: HashSet<Key> = before.iter().map(|(row, _)| key_of(row)).collect();
        let mut moves: Vec<Move> = Vec::new();
        // Where the last change of each key is.
        let mut last: HashMap<Key, usize> = HashMap::new();
        for changes in self.changes.range(after + 1..).map(|(_, changes)| changes) {
            let mut now: BTreeMap<Key, Vec<Row>> = BTreeMap::new();
            for (row, count) in summed(changes.iter()) {
                let rows = now.entry(key_of(&row)).or_default();
                rows.extend(std::iter::repeat_n(row, count.max(0) as usize));
            }
            now.retain(|_, rows| rows.len() < 2);
            for (key, mut rows) in now {
                if let Some(earlier) = last.insert(key.clone(), moves.len()) {
                    moves[earlier].is_passing = true;
                }
                moves.push(Move {
                    view: self.name.clone(),
                    key,
                    row: rows.pop(),
                    is_passing: false,
                });
            }
        }
        moves.retain(|change| {
            change.row.is_some() || change.is_passing || before.contains(&change.key)
        });
        moves
    }

    /// The rows at a time, in the order in which they came.
    fn at(&self, time: u64) -> Vec<(Row, i64)> {
        let changes = self.changes.range(..=time).flat_map(|(_, changes)| changes);
        summed(changes)
    }
}

/// Consolidates changes: sums the diffs of each row, and drops rows whose sum is zero.
fn summed<'a>(changes: impl Iterator<Item = &'a (Row, i64)>) -> Vec<(Row, i64)> {
    let mut places = HashMap::new();
    let mut rows: Vec<(Row, i64)> = Vec::new();
    for (row, count) in changes {
        let place = *places.entry(row.clone()).or_insert(rows.len());
        match rows.get_mut(place) {
            Some((_, sum)) => *sum += count,
            None => rows.push((row.clone(), *count)),
        }
    }
    rows.retain(|(_, count)| *count != 0);
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_has_the_sum_of_its_changes() {
        let row = |values: &[&str]| -> Row { values.iter().map(|v| Some((*v).into())).collect() };
        let change = |op, values: &[&str]| Change {
            view: "v".into(),
            op,
            row: row(values),
        };
        let world = World::new();
        let column = |name: &str| Column {
            name: name.into(),
            ty: "text".into(),
            type_mod: -1,
            nullable: true,
        };
        world.create("v", &[column("a"), column("b")], &[0]);
        world.advance(&[
            vec![
                change(Op::Insert, &["1", "a"]),
                change(Op::Insert, &["2", "b"]),
            ],
            vec![change(Op::Delete, &["2"]), change(Op::Replace, &["1", "c"])],
        ]);
        let object = world.state().objects[0].clone();
        assert_eq!(object.at(START + STEP).len(), 2);
        assert_eq!(object.at(START + 2 * STEP), [(row(&["1", "c"]), 1)]);
        assert_eq!(world.frontier(), START + 2 * STEP + 1);
        let moves = world.moves(START + STEP);
        let shown = moves
            .iter()
            .map(|change| (change.key[0].as_deref(), change.row.clone()));
        let expected = [(Some("1"), Some(row(&["1", "c"]))), (Some("2"), None)];
        assert_eq!(shown.collect::<Vec<_>>(), expected);
        // Of a key that came and went within a batch, only the first change can be seen.
        let moves = world.moves(START);
        let passing = moves.iter().filter(|change| change.is_passing).count();
        assert_eq!((moves.len(), passing), (3, 2), "{moves:?}");
    }
}
