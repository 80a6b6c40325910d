//! The slow path, for a batch in which the database has refused a row.
//!
//! First, all changed rows of the batch release their unique values, so that any two rows can swap
//! them. Deletes and upserts then alternate, because an upsert may need the unique value of a row
//! that can only be deleted after its children have moved. Rows that cannot release their values
//! are retried in the same rounds. Any refusal that remains is independent of order, and bisection
//! finds its row.
//!
//! A trigger would take a released value for a change of its row. In such a table, only the rows that
//! still collide after those rounds release their values.
//!
//! A stale or marked row that is kept must be intact. If it may have released a value, the transaction is
//! rolled back and restarted without touching that row.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::postgres::{Refusal, Transaction};
use mz_sink_guest::{Batch, Chunk};

use crate::bisect::{Bisector, Cause, bisect};
use crate::changes::{Change, Changes, equal_puts};
use crate::config::{OnViolation, Settings};
use crate::culprit::RowKey;
use crate::deferred::Deferred;
use crate::deletes::{Blocked, Deletes};
use crate::history::HistoryWriter;
use crate::key_set::KeySet;
use crate::pull::CHUNK_BYTES;
use crate::rejected::{reject, with_stale_note};
use crate::room::Room;
use crate::snapshot;
use crate::table::Table;
use crate::work::{Stop, Work};
use crate::{refusal, validate};

/// The category of rows that the database refuses.
pub(crate) const REFUSED: &str = "refused-by-database";

/// A stale row keeps its unique value, which can make one more row stale in each transaction. After
/// this many restarts, rows that could become stale release nothing, and all that collide are
/// rejected.
const MAX_RESTARTS: usize = 4;

/// How often rows that cannot give up their unique values are retried after others have moved. The
/// limit keeps the time linear.
const MAX_RETRIES: usize = 8;

/// Writes all rows but those that the database refuses. Returns the transaction to commit.
pub(crate) fn write<T: Transaction, B: Batch>(
    begin: impl Fn() -> Result<Work<T>, Stop>,
    tables: &[Table],
    batch: &mut B,
    config: &Settings,
) -> Result<(Work<T>, Blocked), Stop> {
    let mut history = History::default();
    loop {
        let mut attempt = Attempt {
            work: begin()?,
            deletes: Deletes::new(tables),
            bisector: Bisector::default(),
            tables,
            batch,
            config,
            history: &mut history,
            empty: BTreeSet::new(),
            retries: 0,
            has_released: false,
            must_restart: false,
        };
        let blocked = attempt.write()?;
        if !attempt.must_restart {
            attempt.write_histories()?;
            blocked.reject(attempt.batch, tables)?;
            return Ok((attempt.work, blocked));
        }
        attempt.work.rollback()?;
        history.restarts += 1;
    }
}

/// The results of earlier transactions for this batch.
#[derive(Default)]
struct History {
    /// The positions of the rows that the database has refused.
    refused: BTreeSet<u64>,
    has_blocked_deletes: bool,
    restarts: usize,
}

/// One transaction.
struct Attempt<'a, T, B> {
    work: Work<T>,
    deletes: Deletes<'a>,
    bisector: Bisector,
    tables: &'a [Table],
    batch: &'a mut B,
    config: &'a Settings,
    history: &'a mut History,
    /// The views whose snapshot goes into an empty table.
    empty: BTreeSet<usize>,
    /// The number of rounds over postponed rows.
    retries: usize,
    /// Whether the postponed rows have released their unique values.
    has_released: bool,
    must_restart: bool,
}

impl<T: Transaction, B: Batch> Attempt<'_, T, B> {
    fn write(&mut self) -> Result<Blocked, Stop> {
        for ddl in self.tables.iter().filter_map(|table| table.ddl.as_ref()) {
            self.work.alter(ddl)?;
        }
        if self.history.restarts >= MAX_RESTARTS {
            let constraints = self.tables.iter().flat_map(|table| &table.deferred);
            self.work.extend(constraints.map(Deferred::enforce))?;
        }
        self.make_room()?;
        let mut blocked = self.deletes.run(&mut self.work)?;
        let has_changed_blocked = blocked.rows > 0
            && !self.history.has_blocked_deletes
            && self.deletes.make_room(&mut self.work)?;
        let mut postponed = self.put_all(None, true)?;
        // The first round postpones whole chunks, so a second one is due even without progress.
        let mut before = (u64::MAX, usize::MAX);
        loop {
            if blocked.rows > 0 {
                blocked = self.deletes.run(&mut self.work)?;
            }
            if postponed.is_empty() {
                break;
            }
            self.retries += 1;
            let has_progress = blocked.rows < before.0
                || postponed.len() < before.1 && self.retries < MAX_RETRIES
                || self.release(&postponed)?;
            if !has_progress && self.config.on_violation == OnViolation::Stop {
                // A blocked delete is the likely cause of the collisions, and needs other advice.
                blocked.reject(self.batch, self.tables)?;
            }
            before = (blocked.rows, postponed.len());
            postponed = self.put_all(Some(&postponed), has_progress)?;
        }
        if blocked.rows > 0 && has_changed_blocked {
            self.history.has_blocked_deletes = true;
            self.must_restart = true;
        }
        if !self.must_restart && self.config.on_violation == OnViolation::Reject {
            self.reject_deferred()?;
        }
        Ok(blocked)
    }

    /// Writes the histories, which the other passes leave out. Versions never need each other's values.
    fn write_histories(&mut self) -> Result<(), Stop> {
        if self.tables.iter().all(|table| table.history.is_none()) {
            return Ok(());
        }
        let mut histories = HistoryWriter::new(self.tables, self.config, true);
        self.batch.rewind();
        while let Some(chunk) = self.batch.next(CHUNK_BYTES)? {
            histories.write(&mut self.work, self.batch, &chunk)?;
        }
        histories.finish(&mut self.work, self.batch)
    }

    /// Rejects the rows with which a deferred unique constraint would fail the commit.
    fn reject_deferred(&mut self) -> Result<(), Stop> {
        let known = self.history.refused.len();
        for (view, table) in self.tables.iter().enumerate() {
            for constraint in &table.deferred {
                let Some(refusal) = self.work.attempt(|work| work.push(constraint.enforce()))?
                else {
                    continue;
                };
                if self.history.restarts >= MAX_RESTARTS {
                    return Err(Stop::Refused(refusal));
                }
                self.must_restart = true;
                let message =
                    with_stale_note(table, format!("refused by {}", refusal::reason(&refusal)));
                self.batch.rewind();
                while let Some(chunk) = self.batch.next(CHUNK_BYTES)? {
                    if chunk.view() != view || self.empty.contains(&view) {
                        continue;
                    }
                    let puts = self.changes(&chunk)?.puts;
                    for position in constraint.collisions(&mut self.work, table, &chunk, &puts)? {
                        self.batch.reject(position, REFUSED, &message)?;
                        self.history.refused.insert(position);
                    }
                }
            }
        }
        if self.must_restart && self.history.refused.len() == known {
            // Only bisection under immediate constraints can find the rows.
            self.history.restarts = MAX_RESTARTS;
        }
        Ok(())
    }

    /// Deletes the rows that have left their views, and releases the unique values of changed rows.
    fn make_room(&mut self) -> Result<(), Stop> {
        let info = self.batch.info();
        let is_first = info.committed.is_none();
        let mut snapshots = BTreeMap::new();
        for view in info.snapshot_of.iter().map(|view| *view as usize) {
            let table = &self.tables[view];
            if table.history.is_some() {
                continue;
            }
            if snapshot::is_empty(&mut self.work, table, is_first)? {
                self.empty.insert(view);
            } else if !self.batch.is_resync(view) {
                // In a resync, the host names the rows to delete.
                snapshots.insert(view, KeySet::new(table, view));
            }
        }
        if self.empty.len() == self.tables.len() {
            return Ok(());
        }
        self.batch.rewind();
        while let Some(chunk) = self.batch.next(CHUNK_BYTES)? {
            let view = chunk.view();
            let table = &self.tables[chunk.view()];
            self.work.changed.insert(view, 0);
            // Counted rows are counted down when they are written.
            if table.is_counted || table.history.is_some() || self.empty.contains(&view) {
                continue;
            }
            let changes = self.changes(&chunk)?;
            if let Some(keys) = snapshots.get_mut(&view) {
                keys.extend(&chunk, &changes.puts);
                keys.extend(&chunk, &changes.stale);
                keys.spill(&mut self.work)?;
            } else {
                self.in_parts(&chunk, &changes.gone, |deletes, work, rows| {
                    deletes.remove(work, &chunk, rows)
                })?;
            }
            if self.makes_room(view) && !table.makes_room_on_demand {
                self.in_parts(&chunk, &changes.puts, |_, work, rows| {
                    work.extend(table.make_room(&chunk, rows))
                })?;
            }
        }
        for (view, keys) in snapshots {
            self.deletes.retain(&mut self.work, view, keys, None)?;
            match self.work.send() {
                Err(Stop::Refused(refusal)) if refusal::is_about_rows(&refusal) => {
                    return Err(stop_at(&self.tables[view], refusal));
                }
                sent => drop(sent?),
            }
        }
        Ok(())
    }

    /// Releases the unique values of the `postponed` rows, once, in the tables that do so on demand.
    /// Returns whether that may have resolved a collision.
    fn release(&mut self, postponed: &BTreeSet<u64>) -> Result<bool, Stop> {
        let is_needed = self.tables.iter().any(|table| table.makes_room_on_demand);
        if !is_needed || std::mem::replace(&mut self.has_released, true) {
            return Ok(false);
        }
        let mut has_room = false;
        self.batch.rewind();
        while let Some(chunk) = self.batch.next(CHUNK_BYTES)? {
            let table = &self.tables[chunk.view()];
            if !table.makes_room_on_demand || !self.makes_room(chunk.view()) {
                continue;
            }
            let mut puts = self.changes(&chunk)?.puts;
            puts.retain(|put| postponed.contains(&chunk.position(put.row)));
            for rows in table.by_pattern(&chunk, &puts).values() {
                // If the NULL is refused, `on_violation` applies to the rows that collide.
                let release = |work: &mut Work<T>| work.extend(table.make_room(&chunk, rows));
                has_room |= self.work.attempt(release)?.is_none();
            }
        }
        Ok(has_room)
    }

    /// Applies `change` to rows of a chunk, in smaller parts if a trigger changes one of them first. Any
    /// other refusal stops the sink.
    fn in_parts(
        &mut self,
        chunk: &Chunk,
        rows: &[Change],
        change: impl Fn(&mut Deletes<'_>, &mut Work<T>, &[Change]) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let table = &self.tables[chunk.view()];
        let deletes = &mut self.deletes;
        let stop = |refusal| stop_at(table, refusal);
        let attempt = |work: &mut Work<T>, part: &[Change]| match work
            .attempt(|work| change(deletes, work, part))?
        {
            Some(refusal) if refusal.code != refusal::CHANGED_BY_TRIGGER => Err(stop(refusal)),
            refusal => Ok(refusal),
        };
        bisect(&mut self.work, rows, attempt, |_, last| Err(stop(last)))
    }

    fn makes_room(&self, view: usize) -> bool {
        let table = &self.tables[view];
        matches!(table.room, Room::SetNull(_) | Room::Delete)
            && !self.empty.contains(&view)
            && (!table.keeps_old_values() || self.history.restarts < MAX_RESTARTS)
    }

    /// The changes of a chunk, without the rows that are known to be refused.
    fn changes(&mut self, chunk: &Chunk) -> Result<Changes, Stop> {
        let table = &self.tables[chunk.view()];
        let refused = &self.history.refused;
        let mut changes = validate::changes(&mut self.work, table, chunk, 0..chunk.len(), true)?;
        changes.withdraw(table, |put| refused.contains(&chunk.position(put.row)));
        Ok(changes)
    }

    /// Writes all rows, or those at the positions `only`. With `may_postpone`, it returns the
    /// positions of those that may collide with a row that is not deleted or updated yet.
    fn put_all(
        &mut self,
        only: Option<&BTreeSet<u64>>,
        may_postpone: bool,
    ) -> Result<BTreeSet<u64>, Stop> {
        let mut postponed = BTreeSet::new();
        self.work.send()?;
        self.batch.rewind();
        while let Some(chunk) = self.batch.next(CHUNK_BYTES)? {
            let table = &self.tables[chunk.view()];
            if table.history.is_some() {
                continue;
            }
            let mut changes = self.changes(&chunk)?;
            if let Some(only) = only {
                (changes.puts).retain(|put| only.contains(&chunk.position(put.row)));
                // Alternate the order, because values that shift along the keys resolve in only one
                // direction.
                if self.retries.is_multiple_of(2) {
                    changes.puts.reverse();
                }
            } else {
                reject(self.batch, table, &chunk, &changes.refused)?;
                if table.is_counted {
                    self.deletes.remove(&mut self.work, &chunk, &changes.gone)?;
                }
            }
            let may_postpone = may_postpone
                && !self.empty.contains(&chunk.view())
                && (!table.children.is_empty()
                    || table.has_dependent_data
                    || table.makes_room_on_demand);
            if may_postpone && only.is_none() {
                // Usually other chunks unblock the deletes, and no bisection is needed.
                let put = |work: &mut Work<T>| table.put(work, &chunk, &changes.puts);
                if self.work.attempt(put)?.is_some() {
                    postponed.extend(changes.puts.iter().map(|put| chunk.position(put.row)));
                }
            } else {
                postponed.extend(self.put(&chunk, &changes.puts, may_postpone)?);
            }
        }
        Ok(postponed)
    }

    /// Writes rows, and rejects or postpones those that the database refuses.
    fn put(
        &mut self,
        chunk: &Chunk,
        rows: &[Change],
        may_postpone: bool,
    ) -> Result<Vec<u64>, Stop> {
        let view = chunk.view();
        let table = &self.tables[chunk.view()];
        // A collision may be transient here, because the other row may be about to release the
        // value.
        let is_undecidable = table.room == Room::None && table.is_counted;
        let equal = LazyCell::new(|| equal_puts(chunk, 0..chunk.len()));
        let mut postponed = Vec::new();
        let mut rejected = Vec::new();
        let refused = |change: Change, cause: &Cause| {
            let Cause { refusal, column } = cause;
            let position = chunk.position(change.row);
            let collides = refusal::is_collision(refusal);
            if collides && may_postpone {
                postponed.push(position);
                return Ok(());
            }
            if collides && is_undecidable || table.on_violation == OnViolation::Stop {
                let place = Some((table, *column));
                let error = refusal::of_write(refusal.clone(), table.on_violation, place);
                let key = RowKey::of_row(table, chunk, change.row);
                return Err(Stop::Row(error, Some(key)));
            }
            let message = format!("refused by {}", refusal::reason_in(refusal, table, *column));
            if table.is_counted {
                for put in equal.get(&change.id).into_iter().flatten() {
                    self.batch
                        .reject(chunk.position(put.row), REFUSED, &message)?;
                }
            } else {
                self.batch
                    .reject(position, REFUSED, &with_stale_note(table, message))?;
                rejected.push(change);
            }
            self.history.refused.insert(position);
            Ok(())
        };
        let may_stop = is_undecidable || table.on_violation == OnViolation::Stop;
        self.bisector
            .put(&mut self.work, table, (chunk, rows), may_stop, refused)?;
        self.must_restart |=
            table.keeps_old_values() && !rejected.is_empty() && self.makes_room(view);
        if !table.keeps_stale_rows {
            self.deletes.remove(&mut self.work, chunk, &rejected)?;
        }
        Ok(postponed)
    }
}

/// Stops at a refusal that cannot become a dead letter, and names its table.
fn stop_at(table: &Table, refusal: Refusal) -> Stop {
    let error = refusal::of_write(refusal, table.on_violation, Some((table, None)));
    Stop::Row(error, None)
}
