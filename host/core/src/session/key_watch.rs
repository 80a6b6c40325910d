//! Corrects a stream whose key is not always unique.
//!
//! ```text
//!   the view's rows ──> queue ──withhold, substitute──> release
//!                                  ^           ^
//!   SUBSCRIBE duplicated keys ─────┘           └── SELECT their rows AS OF t
//! ```
//!
//! The server's upsert envelope sees one timestamp at a time: it reports a key's second row as an
//! update, and that row's removal as a delete. Each row therefore waits until the duplicated keys
//! at its timestamp are known. The changes of a key that has or had several rows are withheld. Once
//! their timestamp is complete, a single [`lookup`] finds the rows that replace them.
//!
//! ```text
//!   the view     rows of key 1    Withhold    Replace     FirstRow
//!   +(1, a)      a, b                                     -(1, b) +(1, a)
//!   +(1, c)      a, b, c                      put a
//!   -(1, a)      b, c                         put b       -(1, a) +(1, b)
//!   -(1, b)      c                put c       put c       -(1, b) +(1, c)
//! ```
//!
//! An event sink would lose a row that leaves the view before it is sent, so each row that is withheld
//! from such a sink becomes a dead letter. The stream has the values of a single new row. If several
//! rows change at once, and in a snapshot, the lookup finds them. A snapshot also finds `b` above, which
//! was sent before `a` displaced it, so each displacement is recorded too.
//!
//! If a column chooses the destination, all of this applies to each destination. Rows that share the
//! view's own key in different destinations are all delivered, and their key gets a dead letter.
//!
//! The host does not remember across a restart which row it delivered. It always picks the row that
//! sorts first by text, which depends only on the view, so that snapshots, resyncs and repeated
//! events all agree. The subscription could compute that row too, but a minimum would keep every
//! row in the cluster's memory, whereas a count keeps only the keys.

mod correct;
mod duplicates;
mod lookup;
mod row;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;

use super::command::SourceEvent;
use super::connection::{Connection, SourceError, Step};
use super::{Context, SessionError};
use crate::catalog::Object;
use crate::classify::{ErrorClass, classify};
use crate::decode::{DecodeError, Fields};
use crate::duplicates::{DuplicateKeys, Key, decoded, may_be_rounded};
use crate::release::Role;
use crate::statements;
use crate::types::{CLOSED, Frontier, Timestamp, View};
use duplicates::{DuplicatedKey, Duplicates, Overflow};
use lookup::{KeyRequest, Lookup, Withholds};
use row::{KeyColumns, KeyId, OwnedRow, values};

/// The position of the timestamp column. This and the following positions apply to both the view's
/// subscription and the duplicates subscription. The data columns start at [`DATA`].
const TIMESTAMP: usize = 0;
const PROGRESSED: usize = 1;
const CHANGE: usize = 2;
const DATA: usize = 3;

/// The idle timeout of the connection that looks up the rows of duplicated keys. It is measured in
/// milliseconds of frontier progress since the last lookup.
const LOOKUP_IDLE_MS: u64 = 10_000;

/// What the sink gets while a key has several rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatchMode {
    /// The sink gets a delete for the key. In all other modes, the key watch decides which of the
    /// key's rows a snapshot has.
    Delete,
    /// The event sink gets no changes for the key.
    Withhold,
    /// Whenever a change may have removed the key's row in the target, the sink gets the key's
    /// first row (in text order) as a replacement.
    Replace,
    /// The sink gets the changes of the key's first row (in text order). Used with the diff
    /// envelope.
    FirstRow,
}

pub(super) enum Output {
    Row(OwnedRow, Role),
    /// A row that is withheld from the sink, and that a substitute row will replace later. The
    /// substitute inherits this row's ordinal, which the caller must pass to
    /// [`KeyWatch::set_ordinal`].
    Replaced(OwnedRow),
    /// A duplicated key that needs a dead letter, but has no `key_violation` row in the stream.
    Violation(Timestamp, Key),
    /// A duplicate of a routed view's own key, which needs a dead letter and withholds no row.
    OwnKey(Timestamp, Key),
    /// A put of a row that an event sink does not get, and that needs a dead letter. It is reported
    /// in addition to the row of the stream, and consumes no ordinal.
    Withheld(OwnedRow),
    /// A put of a row that an event sink has had, and that stays in the view behind its key's new
    /// first row. Like a withheld row, it consumes no ordinal.
    Displaced(OwnedRow),
}

pub(super) struct KeyWatch {
    object: Object,
    view: View,
    mode: WatchMode,
    /// Whether the rows that the sink does not get become dead letters.
    pub(super) keeps_withheld_rows: bool,
    as_of: Timestamp,
    subscription: Connection,
    /// The positions of the key columns in the rows of the duplicates subscription.
    watched_key: KeyColumns,
    /// The positions of the key columns in the rows of the view's stream.
    stream_key: KeyColumns,
    duplicates: Duplicates,
    lookup: Lookup,
    queried_at: Frontier,
    /// The keys that were upserted at the current timestamp. Tracked only if distinct keys can
    /// print as the same text.
    puts: Option<HashSet<KeyId>>,
    /// Maps each data column of the view's stream to its position among the catalog object's
    /// columns. Empty until a row lookup needs the mapping.
    sources: Vec<Option<usize>>,
    queue: VecDeque<(Timestamp, OwnedRow)>,
    ready: VecDeque<Output>,
    /// The snapshot that waits to start until the initial duplicates are known.
    deferred: Option<Snapshot>,
}

/// Why a view is read in full.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Snapshot {
    /// The rows are for the sink, in a snapshot or a resync.
    ForSink,
    /// The rows only rebuild the ledger, so none of them is withheld.
    ForLedger,
}

/// Omits row values, which must not appear in logs.
impl std::fmt::Debug for KeyWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyWatch")
            .field("frontier", &self.duplicates.frontier)
            .finish_non_exhaustive()
    }
}

impl KeyWatch {
    /// Subscribes to the duplicated keys.
    ///
    /// `connection` is the index of the watch's first connection. Its second one has the next index.
    pub(super) fn start(
        object: &Object,
        view: &View,
        mode: WatchMode,
        as_of: Timestamp,
        connection: usize,
        memory_bytes: usize,
        cx: &mut Context,
    ) -> Self {
        let mut subscription = Connection::new(connection);
        let names = view.key_names();
        let read = object.with_key_column(&names);
        let statements = statements::subscribe_duplicated_texts(object, view, as_of);
        subscription.subscribe(statements, cx);

        let in_object = |offset: usize| {
            let positions = names.iter().filter_map(|name| position(&read, name));
            KeyColumns(positions.map(|at| offset + at).collect())
        };
        let leading = || KeyColumns((DATA..DATA + names.len()).collect());
        let is_diff = mode == WatchMode::FirstRow;
        let is_rounded = view
            .key
            .iter()
            .any(|at| may_be_rounded(&view.columns[*at].ty));
        Self {
            object: read.as_ref().clone(),
            view: view.clone(),
            mode,
            keeps_withheld_rows: false,
            as_of,
            subscription,
            watched_key: leading(),
            stream_key: if is_diff { in_object(DATA) } else { leading() },
            duplicates: Duplicates::new(as_of),
            lookup: Lookup::new(connection + 1, object, view, in_object(0), memory_bytes),
            queried_at: 0,
            puts: (is_rounded && !is_diff).then(HashSet::new),
            sources: Vec::new(),
            queue: VecDeque::new(),
            ready: VecDeque::new(),
            deferred: None,
        }
    }

    pub(super) fn stop(mut self, cx: &mut Context) {
        self.subscription.disconnect(cx);
        self.lookup.connection.disconnect(cx);
    }

    pub(super) fn connections(&self) -> [&Connection; 2] {
        [&self.subscription, &self.lookup.connection]
    }

    /// Delays the view's snapshot until the watch knows the initial duplicates. Otherwise the
    /// server would have to buffer the whole snapshot in the meantime.
    pub(super) fn defer(&mut self, snapshot: Snapshot) {
        self.deferred = Some(snapshot);
    }

    /// Returns whether a subscription that was delayed by [`Self::defer`] may start now. Returns
    /// true at most once.
    pub(super) fn take_deferred(&mut self) -> bool {
        if self.duplicates.frontier <= self.as_of {
            return false;
        }
        let Some(snapshot) = self.deferred.take() else {
            return false;
        };
        let withholds = match snapshot {
            Snapshot::ForSink => self.withholds(),
            Snapshot::ForLedger => Withholds::Nothing,
        };
        let supplies_rows = matches!(self.mode, WatchMode::Replace | WatchMode::FirstRow);
        // The rows of a streamed snapshot bypass the watch, so look up the rows of all duplicated
        // keys up front.
        if supplies_rows || withholds != Withholds::Nothing {
            let keys = self.duplicates.keys().map(|(key, id)| (key.clone(), id));
            for (key, id) in keys.collect::<BTreeMap<_, _>>() {
                self.lookup.add(KeyRequest {
                    id,
                    key,
                    needs_letter: supplies_rows && self.duplicates.change(id).needs_letter,
                    withholds,
                    remains: true,
                    ..KeyRequest::default()
                });
            }
        }
        true
    }

    /// Returns which rows of a duplicated key a lookup must report.
    fn withholds(&self) -> Withholds {
        match self.mode {
            WatchMode::Withhold => Withholds::AllRows,
            WatchMode::FirstRow if self.keeps_withheld_rows => Withholds::OtherRows,
            _ => Withholds::Nothing,
        }
    }

    /// Returns the currently duplicated keys, or `None` if the mode deletes them from the target.
    pub(super) fn duplicates(&self) -> Option<DuplicateKeys> {
        let keys = self.duplicates.keys();
        let keys = keys.map(|(key, _)| decoded(&self.view, key.clone()));
        (self.mode != WatchMode::Delete).then(|| DuplicateKeys(Arc::new(keys.collect())))
    }

    /// Returns the keys that have dead letters and have become unique since the last call. Each key
    /// maps to the timestamp at which it became unique.
    pub(super) fn take_resolved(&mut self) -> BTreeMap<Key, Timestamp> {
        let keys = std::mem::take(&mut self.duplicates.resolved).into_iter();
        keys.map(|(key, time)| (decoded(&self.view, key), time))
            .collect()
    }

    /// Returns how many changes of duplicated keys got no dead letter since the last call.
    pub(super) fn take_unlisted(&mut self) -> u64 {
        std::mem::take(&mut self.duplicates.unlisted)
    }

    /// Returns whether rows are waiting in the watch, so that the view's stream must pause.
    pub(super) fn is_blocked(&self) -> bool {
        !self.queue.is_empty() || self.lookup.is_scanning()
    }

    /// Returns whether `connection` is the duplicates subscription and must pause, because it is
    /// too far ahead of the view's stream.
    pub(super) fn pauses(&self, connection: usize) -> bool {
        connection == self.subscription.index() && self.duplicates.is_far_ahead()
    }

    /// Handles an event on the duplicates subscription or the lookup connection.
    pub(super) fn handle(
        &mut self,
        connection: usize,
        event: SourceEvent,
        cluster: Option<&str>,
        cx: &mut Context,
    ) -> Result<(), SourceError> {
        if connection == self.subscription.index() {
            let closed = match self.subscription.handle(event, cluster, cx) {
                Ok(Step::Ended) => self.duplicates.close(CLOSED),
                Ok(_) => Ok(()),
                Err(error) if is_too_large(&error) => Err(Overflow),
                Err(error) => return Err(error),
            };
            closed.map_err(|Overflow| self.overflow())?;
        } else {
            self.lookup.handle(event, cluster, cx)?;
            self.queried_at = self.duplicates.frontier;
        }
        let idle_ms = self.duplicates.frontier.saturating_sub(self.queried_at);
        if !self.is_blocked() && self.lookup.is_empty() && idle_ms > LOOKUP_IDLE_MS {
            self.lookup.connection.disconnect(cx);
        }
        Ok(())
    }

    /// Handles a row from the duplicates subscription or the lookup connection.
    pub(super) fn handle_row(
        &mut self,
        connection: usize,
        row: &(impl Fields + ?Sized),
    ) -> Result<(), SessionError> {
        if connection != self.subscription.index() {
            self.lookup.push(row);
            return Ok(());
        }
        if !self.subscription.accepts_row() {
            return Ok(());
        }
        let time = self.time_of(row, &self.watched_key)?;
        let accepted = match row.get(CHANGE) {
            _ if is_progress(row) => self.duplicates.close(time),
            Some(diff @ (b"1" | b"-1")) => {
                let key = self.watched_key.key(row);
                let is_own_key = self.view.joined > 0 && row.get(row.len() - 1) == Some(b"1");
                // Such a key must not match a row that has NULL in place of a destination.
                let id = self.watched_key.id(row) ^ KeyId::from(is_own_key);
                let key = DuplicatedKey { key, is_own_key };
                self.duplicates.push(time, id, key, diff == b"1")
            }
            _ => return Err(self.invalid("mz_diff", "change of one row")),
        };
        accepted.map_err(|Overflow| self.overflow())
    }

    /// Checks a row of the view's stream, and returns true if the caller can use the row unchanged.
    /// Otherwise the row is queued, and [`Self::pop`] returns it later.
    pub(super) fn passes(&mut self, row: &(impl Fields + ?Sized)) -> Result<bool, SessionError> {
        let time = self.time_of(row, &self.stream_key)?;
        let is_clean = time < self.duplicates.frontier
            && self.duplicates.is_empty()
            && (self.puts.is_none() || time == self.as_of);
        let is_next = self.queue.is_empty() && self.lookup.is_empty();
        if is_next && (is_clean || is_progress(row)) {
            return Ok(true);
        }
        let row = OwnedRow::new(values(row, row.len()));
        self.queue.push_back((time, row));
        Ok(false)
    }

    /// Returns the next corrected row, if it is ready. `names` are the column names of the view's
    /// stream.
    pub(super) fn pop(
        &mut self,
        names: &[String],
        is_ended: bool,
        cx: &mut Context,
    ) -> Option<Output> {
        if let Some((time, key)) = self.duplicates.own_keys.pop() {
            return Some(Output::OwnKey(time, key));
        }
        if let Some(row) = self.lookup.pop_withheld() {
            return Some(self.withheld(&row, names));
        }
        while self.ready.is_empty()
            && let Some(found) = self.lookup.pop()
        {
            self.substitute(found, names);
        }
        if !self.ready.is_empty() || self.lookup.is_scanning() {
            return self.ready.pop_front();
        }
        let time = self.duplicates.time;
        let is_complete = self.queue.front().map_or(is_ended, |next| next.0 > time);
        if is_complete && !self.lookup.is_empty() {
            if self.mode == WatchMode::FirstRow {
                self.lookup.sort();
            }
            self.sources.clear();
            self.lookup.start(time, cx);
            return None;
        }
        let frontier = self.duplicates.frontier;
        let is_known =
            |(time, row): &mut (Timestamp, OwnedRow)| *time < frontier || is_progress(row);
        let (next, row) = self.queue.pop_front_if(is_known)?;
        if is_progress(&row) {
            return Some(Output::Row(row, Role::Change));
        }
        if let Some(puts) = self.puts.as_mut()
            && next != time
        {
            *puts = HashSet::new();
        }
        self.duplicates.advance(next);
        Some(if self.mode == WatchMode::FirstRow {
            self.correct_diff(row)
        } else {
            self.correct_upsert(row)
        })
    }

    /// Sets the ordinal of the substitute row that will replace the most recent
    /// [`Output::Replaced`] row.
    pub(super) fn set_ordinal(&mut self, ordinal: u32) {
        if let Some(request) = self.lookup.last_mut() {
            request.ordinal = Some(ordinal);
        }
    }

    /// Parses a row's timestamp, and checks that the row has all key columns.
    fn time_of(
        &self,
        row: &(impl Fields + ?Sized),
        key: &KeyColumns,
    ) -> Result<Timestamp, SessionError> {
        let parse = || std::str::from_utf8(row.get(TIMESTAMP)?).ok()?.parse().ok();
        let time = (row.len() >= DATA && key.fit(row)).then(parse).flatten();
        // A non-materialized view of constants ignores `AS OF` and reports the maximum timestamp.
        let time = time.map(|time| if time == CLOSED { self.as_of } else { time });
        time.ok_or_else(|| self.invalid("mz_timestamp", "time in milliseconds"))
    }

    fn overflow(&self) -> SessionError {
        SessionError::TooManyDuplicates {
            object: self.object.name(),
            view: self.view.name.clone(),
        }
    }

    fn invalid(&self, column: &str, ty: &str) -> SessionError {
        let column = column.into();
        let ty = ty.into();
        SessionError::Stream {
            object: self.object.name(),
            error: DecodeError::BadValue { column, ty }.into(),
        }
    }
}

fn position(object: &Object, name: &str) -> Option<usize> {
    let mut columns = object.columns.iter();
    columns.position(|(column, _)| column.name == name)
}

fn is_progress(row: &(impl Fields + ?Sized)) -> bool {
    row.get(PROGRESSED) == Some(b"t")
}

fn is_too_large(failure: &SourceError) -> bool {
    matches!(failure, SourceError::Server(phase, error)
        if classify(*phase, error.code.as_deref(), &error.message) == ErrorClass::ResultTooLarge)
}
