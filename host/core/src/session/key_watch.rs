//! Corrects a stream whose key is not always unique.
//!
//! ```text
//!   upsert rows ──> queue ──rewrite──> release
//!                              ^  ^
//!   SUBSCRIBE duplicated keys ─┘  └─ SELECT the surviving row AS OF t
//! ```
//!
//! The server's envelope sees one timestamp at a time: it reports a second row of a key as an
//! update, and that row's removal as a delete. Every change in the number of rows of a key produces
//! exactly one row in the upsert stream, so rewriting those rows is enough, and keeps their
//! ordinals. A row waits until the duplicates are known for its time. [`first_row`] corrects the diff
//! stream of a sink with previous rows.

mod first_row;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::command::{Command, SourceEvent};
use super::connection::{Connection, SourceError, Step};
use super::{Now, SessionConfig, SessionError};
use crate::catalog::{Object, Table};
use crate::classify::{ErrorClass, Phase, classify};
use crate::decode::{DecodeError, Fields};
use crate::duplicates::{DuplicateKeys, Key};
use crate::release::Role;
use crate::statements;
use crate::types::{CLOSED, Frontier, Timestamp};
use first_row::FirstRows;

/// Positions in both streams. The key columns follow the protocol's, in the order of the key.
const TIMESTAMP: usize = 0;
const PROGRESSED: usize = 1;
const CHANGE: usize = 2;
const KEY: usize = 3;

/// The most memory for the duplicated keys of one view.
const MAX_BYTES: usize = 64 << 20;

/// The most keys in one query for surviving rows.
const KEYS_PER_QUERY: usize = 100;

/// Bounds the memory for the response to a query for the rows of duplicated keys.
const MAX_ROWS: usize = 100_000;

/// The lookup connection is closed once the stream is this far past its last query.
const LOOKUP_IDLE_MS: u64 = 10_000;

/// A row in the object's column order.
type Values = Vec<Option<String>>;

/// What the sink gets while a key has several rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatchMode {
    Delete,
    /// Nothing, so that the target keeps its row.
    Withhold,
    /// The changes of the key's [first row](first_row).
    FirstRow,
}

pub(super) enum Output {
    Row(OwnedRow, Role),
    /// A key of a diff stream has changed, and has several rows.
    Violation(Timestamp, Key),
}

/// A row that outlives its block.
pub(super) struct OwnedRow(Vec<Option<Vec<u8>>>);

impl Fields for OwnedRow {
    fn len(&self) -> usize {
        self.0.len()
    }

    fn get(&self, index: usize) -> Option<&[u8]> {
        self.0.get(index)?.as_deref()
    }
}

pub(super) struct KeyWatch {
    object: Object,
    key: Vec<String>,
    mode: WatchMode,
    pub(super) subscription: Connection,
    pub(super) lookup: Connection,
    queried_at: Timestamp,
    as_of: Timestamp,
    /// Duplicates are known for all times below this.
    frontier: Frontier,
    /// Keys that become duplicated (true) or stop being so, ahead of the upsert stream.
    transitions: VecDeque<(Timestamp, Key, bool)>,
    /// The time that the upsert stream has reached.
    time: Timestamp,
    /// The keys that have several rows at `time`.
    duplicated: BTreeSet<Key>,
    /// The keys that had several rows until just before `time`.
    recovered: BTreeSet<Key>,
    /// The only row of a recovered key, if it has one.
    survivors: BTreeMap<Key, Option<Values>>,
    /// When keys became unique, until [`Self::take_resolved`].
    resolved: BTreeMap<Key, Timestamp>,
    first_rows: FirstRows,
    /// The number of lookups without a response.
    queries: usize,
    key_bytes: usize,
    queue: VecDeque<(Timestamp, OwnedRow)>,
    /// Whether the upsert stream waits for the first duplicates.
    is_deferred: bool,
}

/// Leaves out row values.
impl std::fmt::Debug for KeyWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyWatch")
            .field("frontier", &self.frontier)
            .finish_non_exhaustive()
    }
}

impl KeyWatch {
    /// Subscribes to the duplicated keys from `as_of` on. Uses the connections `first` and
    /// `first + 1`.
    pub(super) fn start(
        object: &Object,
        key: Vec<String>,
        mode: WatchMode,
        as_of: Timestamp,
        first: usize,
        out: &mut VecDeque<Command>,
    ) -> Self {
        let mut subscription = Connection::new(first);
        let relation = statements::by_id(&object.id, &object.full_name);
        subscription.subscribe(
            statements::subscribe_duplicates(&relation, &key, as_of),
            out,
        );
        Self {
            object: object.clone(),
            key,
            mode,
            subscription,
            lookup: Connection::new(first + 1),
            queried_at: 0,
            as_of,
            frontier: 0,
            transitions: VecDeque::new(),
            time: 0,
            duplicated: BTreeSet::new(),
            recovered: BTreeSet::new(),
            survivors: BTreeMap::new(),
            resolved: BTreeMap::new(),
            first_rows: FirstRows::default(),
            queries: 0,
            key_bytes: 0,
            queue: VecDeque::new(),
            is_deferred: false,
        }
    }

    pub(super) fn stop(mut self, out: &mut VecDeque<Command>) {
        self.subscription.disconnect(out);
        self.lookup.disconnect(out);
    }

    /// Delays the upsert stream until the watch has hydrated. Otherwise the server would have to
    /// buffer the whole snapshot meanwhile.
    pub(super) fn defer(&mut self) {
        self.is_deferred = true;
    }

    /// Returns true once, when the deferred stream may start.
    pub(super) fn take_deferred(&mut self) -> bool {
        let may_start = self.frontier > self.as_of && std::mem::take(&mut self.is_deferred);
        if may_start {
            self.advance(self.as_of);
            if self.mode == WatchMode::FirstRow {
                // The rows of a streamed snapshot do not pass through the watch.
                self.first_rows.changed.clone_from(&self.duplicated);
            }
        }
        may_start
    }

    /// The duplicated keys, unless they are deleted from the target.
    pub(super) fn duplicates(&self) -> Option<DuplicateKeys> {
        (self.mode != WatchMode::Delete).then(|| DuplicateKeys(Arc::new(self.duplicated.clone())))
    }

    /// The keys that have become unique since the last call, and when.
    pub(super) fn take_resolved(&mut self) -> BTreeMap<Key, Timestamp> {
        std::mem::take(&mut self.resolved)
    }

    /// Whether rows are waiting, so that the upsert stream must pause.
    pub(super) fn is_blocked(&self) -> bool {
        !self.queue.is_empty() || self.queries > 0
    }

    /// Takes an event of one of the two connections.
    pub(super) fn handle(
        &mut self,
        now: Now,
        connection: usize,
        event: SourceEvent,
        config: &SessionConfig,
        out: &mut VecDeque<Command>,
    ) -> Result<(), SourceError> {
        let step = if connection == self.subscription.index() {
            self.subscription.handle(now, event, config, out)?
        } else {
            self.lookup
                .handle(now, event, config, out)
                .map_err(redact)?
        };
        match step {
            Step::Ended => self.frontier = CLOSED,
            Step::Response(table) if table.rows.len() >= MAX_ROWS => {
                return Err(SessionError::TooManyDuplicates(self.object.name()).into());
            }
            Step::Response(table) => {
                self.queries = self.queries.saturating_sub(1);
                if self.mode == WatchMode::FirstRow {
                    self.store_first_rows(table);
                } else {
                    self.store_survivors(table)?;
                }
            }
            Step::Pending | Step::Idle | Step::Quiet | Step::Sized(_) | Step::Selected => {}
        }
        if !self.is_blocked() && self.frontier.saturating_sub(self.queried_at) > LOOKUP_IDLE_MS {
            self.lookup.disconnect(out);
        }
        Ok(())
    }

    /// Takes a row of the stream of duplicated keys.
    pub(super) fn push_duplicate(
        &mut self,
        row: &(impl Fields + ?Sized),
    ) -> Result<(), SessionError> {
        if !self.subscription.accepts_row(row) {
            return Ok(());
        }
        let time = self.time_of(row)?;
        if is_progress(row) {
            self.frontier = time;
            return Ok(());
        }
        let is_duplicated = match row.get(CHANGE) {
            Some(b"1") => true,
            Some(b"-1") => false,
            _ => return Err(self.invalid("mz_diff", "change of one row")),
        };
        let key = self.key_of(row);
        self.key_bytes += size(&key);
        if self.key_bytes > MAX_BYTES {
            return Err(SessionError::TooManyDuplicates(self.object.name()));
        }
        self.transitions.push_back((time, key, is_duplicated));
        Ok(())
    }

    /// Takes a row of the upsert stream. Returns true if it can be used as it is. Otherwise
    /// [`Self::pop`] returns it.
    pub(super) fn passes(&mut self, row: &(impl Fields + ?Sized)) -> Result<bool, SessionError> {
        let time = self.time_of(row)?;
        let is_clean =
            self.transitions.is_empty() && self.duplicated.is_empty() && self.recovered.is_empty();
        let is_next = self.queue.is_empty() && self.first_rows.changed.is_empty();
        if is_next && (is_progress(row) || (is_clean && time < self.frontier)) {
            return Ok(true);
        }
        let values = (0..row.len()).map(|at| row.get(at).map(<[u8]>::to_vec));
        self.queue.push_back((time, OwnedRow(values.collect())));
        Ok(false)
    }

    /// The next corrected row, if it is known. `names` are the columns of the stream.
    pub(super) fn pop(
        &mut self,
        names: &[String],
        is_ended: bool,
        out: &mut VecDeque<Command>,
    ) -> Option<Output> {
        if let Some(output) = self.pop_substitute(names, is_ended, out) {
            return Some(output);
        }
        if self.queries > 0 {
            return None;
        }
        let (time, row) = self.queue.front()?;
        if is_progress(row) {
            return self
                .queue
                .pop_front()
                .map(|(_, row)| Output::Row(row, Role::Change));
        }
        if *time >= self.frontier {
            return None;
        }
        if self.mode == WatchMode::FirstRow {
            return self.pop_diff();
        }
        let key = self.key_of(row);
        self.advance(*time);
        if self.recovered.contains(&key) {
            self.query_survivors(out);
            return None;
        }
        let (_, mut row) = self.queue.pop_front()?;
        let mut role = Role::Change;
        let state = match self.survivors.remove(&key) {
            Some(Some(values)) => {
                self.fill(&mut row, &values, names);
                "upsert"
            }
            Some(None) => "delete",
            None if self.duplicated.contains(&key) => {
                // A snapshot omits or marks the key in every mode.
                if self.mode == WatchMode::Withhold && self.time > self.as_of {
                    role = Role::Withheld;
                }
                "key_violation"
            }
            None => return Some(Output::Row(row, role)),
        };
        row.0[CHANGE] = Some(state.into());
        Some(Output::Row(row, role))
    }

    fn fill(&self, row: &mut OwnedRow, values: &[Option<String>], names: &[String]) {
        for (slot, name) in row.0.iter_mut().zip(names).skip(KEY) {
            *slot = self.value(values, name).map(String::into_bytes);
        }
    }

    fn query(&mut self, keys: &[Key], as_of: Timestamp, out: &mut VecDeque<Command>) {
        let relation = statements::by_id(&self.object.id, &self.object.full_name);
        let sql = if self.mode == WatchMode::FirstRow {
            statements::limited_rows_by_key(&relation, &self.key, keys, as_of, MAX_ROWS)
        } else {
            statements::rows_by_key(&relation, &self.key, keys, as_of)
        };
        self.lookup.query(sql, Phase::Declare, out);
        self.queries += 1;
        self.queried_at = self.frontier;
    }

    fn advance(&mut self, time: Timestamp) {
        if time != self.time {
            self.recovered.clear();
            self.time = time;
        }
        while let Some((at, key, is_duplicated)) =
            self.transitions.pop_front_if(|next| next.0 <= time)
        {
            if is_duplicated {
                self.duplicated.insert(key);
                continue;
            }
            // Both of the key's transitions were counted.
            self.key_bytes = self.key_bytes.saturating_sub(2 * size(&key));
            self.duplicated.remove(&key);
            self.resolved.insert(key.clone(), at);
            if at == time {
                self.recovered.insert(key);
            }
        }
    }

    fn query_survivors(&mut self, out: &mut VecDeque<Command>) {
        let rows = self.queue.iter().take_while(|(time, _)| *time == self.time);
        let keys = rows.map(|(_, row)| self.key_of(row));
        let keys: Vec<_> = keys
            .filter(|key| self.recovered.contains(key))
            .take(KEYS_PER_QUERY)
            .collect();
        self.query(&keys, self.time, out);
        for key in keys {
            self.recovered.remove(&key);
            self.survivors.insert(key, None);
        }
    }

    fn store_survivors(&mut self, table: Table) -> Result<(), SessionError> {
        for row in table.rows {
            let key = self.key_in(&row);
            match self.survivors.get_mut(&key) {
                Some(slot @ None) => *slot = Some(row),
                _ => return Err(self.invalid(&self.key.join(", "), "unique key")),
            }
        }
        Ok(())
    }

    /// A column of a row that is in the object's column order.
    fn value(&self, row: &[Option<String>], name: &str) -> Option<String> {
        let at = self
            .object
            .columns
            .iter()
            .position(|(column, _)| column.name == name)?;
        row.get(at)?.clone()
    }

    fn key_in(&self, values: &[Option<String>]) -> Key {
        self.key
            .iter()
            .map(|name| self.value(values, name))
            .collect()
    }

    fn key_of(&self, row: &(impl Fields + ?Sized)) -> Key {
        let value = |at| {
            row.get(at)
                .map(|bytes| String::from_utf8_lossy(bytes).into_owned())
        };
        (KEY..KEY + self.key.len()).map(value).collect()
    }

    /// Also checks that the row has all key columns.
    fn time_of(&self, row: &(impl Fields + ?Sized)) -> Result<Timestamp, SessionError> {
        let parse = || std::str::from_utf8(row.get(TIMESTAMP)?).ok()?.parse().ok();
        let time = (row.len() >= KEY + self.key.len()).then(parse).flatten();
        // A plain view of constants ignores AS OF.
        let time = time.map(|time| if time == CLOSED { self.as_of } else { time });
        time.ok_or_else(|| self.invalid("mz_timestamp", "time in milliseconds"))
    }

    fn invalid(&self, column: &str, ty: &str) -> SessionError {
        let (column, ty) = (column.into(), ty.into());
        SessionError::Stream {
            object: self.object.name(),
            error: DecodeError::BadValue { column, ty }.into(),
        }
    }
}

fn is_progress(row: &(impl Fields + ?Sized)) -> bool {
    row.get(PROGRESSED) == Some(b"t")
}

fn size(key: &Key) -> usize {
    let values: usize = key.iter().flatten().map(String::len).sum();
    size_of::<Key>() + size_of_val(key.as_slice()) + values
}

/// The server may quote the statement's literals, which are row values.
fn redact(mut failure: SourceError) -> SourceError {
    if let SourceError::Server(Phase::Declare, error) = &mut failure
        && let Some(code) = &error.code
        && classify(Phase::Declare, Some(code), &error.message) == ErrorClass::Fatal
    {
        error.message =
            format!("the query for the row of a formerly duplicated key failed with {code}");
        error.detail = None;
        error.hint = Some("`mz-wasm-sink resnapshot` reads the view again".into());
    }
    failure
}
