//! Queries the current rows of duplicated keys. The key watch withholds the changes of such a key,
//! and delivers one of its rows instead: the one whose values sort first as strings.
//!
//! ```text
//!   collect the keys of time t ──> scan at t - 1 (if needed) ──> scan at t ──> return each key's row
//!                                        ^──── the keys whose rows exceeded the memory limit ────┘
//! ```
//!
//! One scan serves any number of keys, because it selects their hash buckets. If there are only a
//! few keys and a SQL literal can express each of them without rounding, the scan compares them
//! with literals instead, so that the server can use an index.
//!
//! Every requested key has several rows at `t - 1` or at `t`. If neither scan finds a key, the
//! filter must have missed it, so the lookup reads all buckets instead of treating the key as
//! deleted.

use std::cmp::Ordering;
use std::collections::{HashMap, HashSet, VecDeque};
use std::ops::Range;

use mz_sink_message::{command, fill};

use super::row::{KeyColumns, KeyId, OwnedRow, hash, values};
use crate::catalog::Object;
use crate::classify::{ErrorClass, Phase, classify};
use crate::decode::Fields;
use crate::duplicates::{Key, is_exact};
use crate::ledger::key_bitmap;
use crate::session::command::SourceEvent;
use crate::session::connection::{Connection, SourceError, Step};
use crate::session::{Context, SessionError};
use crate::statements;
use crate::types::{Timestamp, View};

/// The most keys that a scan matches with SQL literals instead of hash buckets.
const MAX_LITERALS: usize = 100;

/// The size limit of a statement with literals. Materialize rejects statements of more than
/// 1,000,000 bytes.
const MAX_STATEMENT_BYTES: usize = 500_000;

/// The minimum memory limit for the rows that a lookup finds. It applies if `buffer.memory` is
/// smaller.
const MIN_BYTES: usize = 8 << 20;

/// The size of the bitmap with which a [`Filter::Range`] scan selects its hash buckets. Each range
/// needs at least one byte of the bitmap, so this is also the maximum number of ranges.
const RANGE_BITMAP_BYTES: usize = 512;

/// The rows of a key that the sink does not get. The lookup reports those that the key did not have
/// just before the lookup's timestamp, because the earlier ones were sent or reported then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Withholds {
    #[default]
    Nothing,
    /// All rows but the first.
    OtherRows,
    AllRows,
}

/// A key to look up, and its rows once they are found.
#[derive(Default)]
pub(super) struct KeyRequest {
    pub(super) id: KeyId,
    pub(super) key: Key,
    /// The ordinal of the key's withheld change. The replacement row inherits this ordinal.
    pub(super) ordinal: Option<u32>,
    pub(super) needs_letter: bool,
    pub(super) needs_before: bool,
    pub(super) withholds: Withholds,
    /// Whether the key is known to have a row at the lookup's timestamp.
    pub(super) remains: bool,
    /// The key's first row just before the lookup's timestamp, in the object's column order.
    pub(super) before: Option<OwnedRow>,
    /// The key's first row at the lookup's timestamp, in the object's column order.
    pub(super) after: Option<OwnedRow>,
    /// Whether the row `before` is still in the view at the lookup's timestamp.
    pub(super) before_remains: bool,
}

impl KeyRequest {
    fn is_found(&self) -> bool {
        self.after.is_some() || (self.before.is_some() && !self.remains)
    }

    /// Drops the found rows, and returns the number of bytes freed.
    fn clear(&mut self) -> usize {
        let rows = [self.before.take(), self.after.take()];
        rows.iter().flatten().map(OwnedRow::memory_bytes).sum()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Idle,
    ScanningBefore,
    ScanningAfter,
    Found,
}

/// Which rows a scan selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Filter {
    Keys,
    /// One of `count` ranges of hash buckets, which together cover all rows.
    Range {
        index: usize,
        count: usize,
    },
}

pub(super) struct Lookup {
    pub(super) connection: Connection,
    name: String,
    relation: String,
    view: View,
    key_columns: KeyColumns,
    width: usize,
    max_bytes: usize,
    state: State,
    time: Timestamp,
    filter: Filter,
    requests: Vec<KeyRequest>,
    positions: HashMap<KeyId, usize>,
    /// The index range of the requests in the current pass, that is, the group of keys being read
    /// or returned together. Earlier requests are complete.
    pass: Range<usize>,
    max_keys: usize,
    /// The total size of the rows that the current pass has found.
    bytes: usize,
    /// The withheld rows that were found and not yet returned.
    withheld: VecDeque<OwnedRow>,
    /// The hashes of the rows that need no report, because they are older or were reported already.
    known: HashSet<u128>,
}

impl Lookup {
    pub(super) fn new(
        connection: usize,
        object: &Object,
        view: &View,
        key_columns: KeyColumns,
        memory_bytes: usize,
    ) -> Self {
        Self {
            connection: Connection::new(connection),
            name: object.name(),
            relation: object.relation(&view.key_names()),
            view: view.clone(),
            key_columns,
            width: object.with_key_column(&view.key_names()).columns.len(),
            max_bytes: memory_bytes.max(MIN_BYTES),
            state: State::Idle,
            time: 0,
            filter: Filter::Keys,
            requests: Vec::new(),
            positions: HashMap::new(),
            pass: 0..0,
            max_keys: usize::MAX,
            bytes: 0,
            withheld: VecDeque::new(),
            known: HashSet::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn is_scanning(&self) -> bool {
        matches!(self.state, State::ScanningBefore | State::ScanningAfter)
    }

    pub(super) fn get_mut(&mut self, id: KeyId) -> Option<&mut KeyRequest> {
        self.requests.get_mut(*self.positions.get(&id)?)
    }

    pub(super) fn last_mut(&mut self) -> Option<&mut KeyRequest> {
        self.requests.last_mut()
    }

    /// Adds a request for a key that has no request yet.
    pub(super) fn add(&mut self, request: KeyRequest) {
        self.positions.insert(request.id, self.requests.len());
        self.requests.push(request);
    }

    /// Sorts the requests by key text, unless some results have already been returned.
    pub(super) fn sort(&mut self) {
        if self.pass.start == 0 {
            self.requests.sort_unstable_by(|a, b| a.key.cmp(&b.key));
            self.positions
                .extend(self.requests.iter().map(|request| request.id).zip(0..));
        }
    }

    /// Starts a pass, which reads the rows at `time` for the next group of up to `max_keys` keys.
    pub(super) fn start(&mut self, time: Timestamp, cx: &mut Context) {
        let end = self.pass.start.saturating_add(self.max_keys);
        self.time = time;
        self.pass.end = end.min(self.requests.len());
        self.bytes = 0;
        let mut state = State::ScanningAfter;
        for request in &mut self.requests[self.pass.clone()] {
            request.clear();
            if request.needs_before {
                state = State::ScanningBefore;
            }
        }
        self.begin_scan(state, cx);
    }

    fn begin_scan(&mut self, state: State, cx: &mut Context) {
        self.state = state;
        if let Filter::Range { index, .. } = &mut self.filter {
            *index = 0;
        }
        self.select(cx);
    }

    fn select(&mut self, cx: &mut Context) {
        let is_before = self.state == State::ScanningBefore;
        let time = self.time.saturating_sub(is_before.into());
        let requests = self.requests[self.pass.clone()].iter();
        let requests = requests.filter(|request| request.needs_before || !is_before);
        let keys: Vec<_> = requests.map(|request| &request.key).collect();
        let relation = &self.relation;
        let view = &self.view;
        let has_exact_key = view.key.iter().all(|at| is_exact(&view.columns[*at].ty));
        let sql = match self.filter {
            Filter::Keys => {
                let by_literals = (has_exact_key && keys.len() <= MAX_LITERALS).then(|| {
                    let keys: Vec<_> = keys.iter().copied().cloned().collect();
                    statements::rows_by_key(relation, &view.key_names(), &keys, time)
                });
                by_literals
                    .filter(|sql| sql.len() <= MAX_STATEMENT_BYTES)
                    .unwrap_or_else(|| {
                        statements::rows_by_bucket(relation, view, &key_bitmap(view, &keys), time)
                    })
            }
            Filter::Range { index, count } => {
                let mut bitmap = [0; RANGE_BITMAP_BYTES];
                let width = RANGE_BITMAP_BYTES / count;
                bitmap[index * width..][..width].fill(u8::MAX);
                statements::rows_by_bucket(relation, view, &bitmap, time)
            }
        };
        self.connection.select(sql, cx);
    }

    /// Handles a row of the running scan. A malformed row is ignored, so its key counts as not
    /// found.
    pub(super) fn push(&mut self, row: &(impl Fields + ?Sized)) {
        if !self.connection.accepts_row() || row.len() < self.width {
            return;
        }
        let position = self.positions.get(&self.key_columns.id(row));
        let Some(&position) = position.filter(|index| self.pass.contains(index)) else {
            return;
        };
        let request = &mut self.requests[position];
        let found = values(row, self.width);
        if self.state == State::ScanningAfter
            && let Some(before) = &request.before
        {
            request.before_remains |= values(row, self.width).eq(values(before, self.width));
        }
        let first = match self.state {
            State::ScanningBefore if request.needs_before => &mut request.before,
            State::ScanningAfter => &mut request.after,
            _ => return,
        };
        let order = first
            .as_ref()
            .map(|first| found.clone().cmp(values(first, self.width)));
        let withheld = match (request.withholds, order) {
            (Withholds::Nothing, _) => None,
            _ if self.state == State::ScanningBefore => {
                self.known.insert(hash(found.clone()));
                None
            }
            (Withholds::AllRows, _) | (Withholds::OtherRows, Some(Ordering::Greater)) => {
                Some(OwnedRow::new(found.clone()))
            }
            (Withholds::OtherRows, Some(Ordering::Less)) => first.clone(),
            (Withholds::OtherRows, _) => None,
        };
        if let Some(row) = withheld
            && self.known.insert(hash(values(&row, self.width)))
        {
            self.withheld.push_back(row);
        }
        if order.is_some_and(Ordering::is_ge) {
            return;
        }
        let found = OwnedRow::new(found);
        self.bytes += found.memory_bytes();
        self.bytes -= first
            .replace(found)
            .map_or(0, |replaced| replaced.memory_bytes());
        // If the rows exceed the memory limit, postpone the last keys to the next pass.
        while self.bytes > self.max_bytes && self.pass.len() > 1 {
            self.pass.end -= 1;
            self.bytes -= self.requests[self.pass.end].clear();
            self.max_keys = self.pass.len();
        }
    }

    /// Handles an event on the lookup connection.
    pub(super) fn handle(
        &mut self,
        event: SourceEvent,
        cluster: Option<&str>,
        cx: &mut Context,
    ) -> Result<(), SourceError> {
        match self.connection.handle(event, cluster, cx) {
            Ok(Step::Selected) => self.finish_select(cx),
            Ok(_) => Ok(()),
            Err(error) if super::is_too_large(&error) => self.narrow(cx),
            Err(error) => Err(redact(error)),
        }
    }

    fn finish_select(&mut self, cx: &mut Context) -> Result<(), SourceError> {
        if let Filter::Range { index, count } = &mut self.filter
            && *index + 1 < *count
        {
            *index += 1;
            self.select(cx);
        } else if self.state == State::ScanningBefore {
            self.begin_scan(State::ScanningAfter, cx);
        } else if self.requests[self.pass.clone()]
            .iter()
            .all(KeyRequest::is_found)
        {
            self.state = State::Found;
        } else if self.filter == Filter::Keys {
            self.filter = Filter::Range { index: 0, count: 1 };
            self.start(self.time, cx);
        } else {
            let error = SessionError::DuplicateNotFound {
                object: self.name.clone(),
                view: self.view.name.clone(),
            };
            return Err(SourceError::Temporary(error));
        }
        Ok(())
    }

    /// Reads the current keys again with a smaller scan: fewer keys at once, or narrower bucket
    /// ranges. Called after the server has rejected a result as too large.
    fn narrow(&mut self, cx: &mut Context) -> Result<(), SourceError> {
        match &mut self.filter {
            Filter::Keys if self.pass.len() > 1 => self.max_keys = self.pass.len().div_ceil(2),
            Filter::Range { count, .. } if *count < RANGE_BITMAP_BYTES => *count *= 2,
            _ => {
                let error = SessionError::TooManyDuplicates {
                    object: self.name.clone(),
                    view: self.view.name.clone(),
                };
                return Err(error.into());
            }
        }
        self.start(self.time, cx);
        Ok(())
    }

    /// Returns the next withheld row. These are available during a scan, so that a key with very many
    /// rows does not fill the memory.
    pub(super) fn pop_withheld(&mut self) -> Option<OwnedRow> {
        self.withheld.pop_front()
    }

    /// Returns the next key with its rows. After `None`, call [`Self::start`] to read any remaining
    /// keys.
    pub(super) fn pop(&mut self) -> Option<KeyRequest> {
        if self.state != State::Found {
            return None;
        }
        let found = std::mem::take(&mut self.requests[self.pass.next()?]);
        if self.pass.is_empty() {
            self.state = State::Idle;
        }
        if self.pass.start == self.requests.len() {
            (self.requests, self.positions) = Default::default();
            self.known = HashSet::new();
            self.pass = 0..0;
            self.max_keys = usize::MAX;
            self.filter = Filter::Keys;
        }
        Some(found)
    }
}

/// Replaces the message of a fatal server error. The original message may quote the statement's
/// literals, which are row values.
fn redact(mut failure: SourceError) -> SourceError {
    if let SourceError::Server(Phase::Declare, error) = &mut failure
        && let Some(code) = &error.code
        && classify(Phase::Declare, Some(code), &error.message) == ErrorClass::Fatal
    {
        error.message = format!("the query for the rows of duplicated keys failed with {code}");
        error.detail = None;
        error.remedy = fill("{} reads the view again", [command("resnapshot")]);
    }
    failure
}
