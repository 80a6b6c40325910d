//! Writes the rows of a batch to its histories.
//!
//! | the rows are | their times are | a put is stored |
//! | --- | --- | --- |
//! | changes | exact | always |
//! | a snapshot, a resync or a repair | uncertain | if it differs from the current version |
//! | a replay | those of their [holes](super::holes) | if its hole is still there |

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::postgres::{Refusal, Transaction};
use mz_sink_guest::{Batch, Chunk, Error, text};

use super::holes::Holes;
use super::statements::{self, Puts, Statements};
use super::version::{self, Fit, Moment, Version};
use crate::bisect::bisect;
use crate::careful::REFUSED;
use crate::config::{History, OnViolation, Settings};
use crate::culprit::RowKey;
use crate::key_set::KeySet;
use crate::rejected::reject;
use crate::table::Table;
use crate::work::{Stop, Work};
use crate::{refusal, snapshot, validate};

/// The latest time whose microseconds the server computes exactly, which is in the year 2255.
const MAX_TIME: u64 = (1 << 53) / 1000;

/// The histories of one transaction.
pub(crate) struct HistoryWriter<'t> {
    tables: &'t [Table],
    config: &'t Settings,
    /// Whether the rows that the database refuses are searched for, instead of failing the transaction.
    is_careful: bool,
    /// By the index of the view.
    opened: BTreeMap<usize, OpenHistory<'t>>,
}

/// One history that the transaction has begun to write.
struct OpenHistory<'t> {
    table: &'t Table,
    kind: History,
    holes: Holes,
    may_have_holes: bool,
    /// The time of the last change before this transaction.
    committed: Option<u64>,
    /// The time of the last change in this transaction.
    written: Option<u64>,
    /// Whether a snapshot goes into an empty table.
    is_empty: bool,
    /// The keys of a snapshot into a table that has rows.
    snapshot_keys: Option<KeySet<'t>>,
}

impl<'t> HistoryWriter<'t> {
    pub fn new(tables: &'t [Table], config: &'t Settings, is_careful: bool) -> Self {
        Self {
            tables,
            config,
            is_careful,
            opened: BTreeMap::new(),
        }
    }

    /// Writes a chunk if its table is a history, and returns whether it is.
    pub fn write<T: Transaction, B: Batch>(
        &mut self,
        work: &mut Work<T>,
        batch: &mut B,
        chunk: &Chunk,
    ) -> Result<bool, Stop> {
        let is_careful = self.is_careful;
        let Some(history) = self.open(work, batch, chunk.view())? else {
            return Ok(false);
        };
        let statements = Statements {
            table: history.table,
            kind: history.kind,
            chunk,
        };
        let mut writer = ChunkWriter {
            history,
            statements,
            work,
            batch,
            is_careful,
        };
        writer.write().map(|()| true)
    }

    /// Ends the versions that the snapshots lack, and records the time of each history's last change.
    pub fn finish<T: Transaction>(
        mut self,
        work: &mut Work<T>,
        batch: &impl Batch,
    ) -> Result<(), Stop> {
        let info = batch.info();
        for view in &info.snapshot_of {
            let Some(history) = self.open(work, batch, *view as usize)? else {
                continue;
            };
            let end = Moment {
                time: info.upper.saturating_sub(1),
                is_uncertain: true,
            };
            history.advance_to(end.time)?;
            if let Some(keys) = &history.snapshot_keys {
                work.extend(statements::end_absent(history.kind, keys, end.time))?;
            }
            if history.may_have_holes {
                work.push(history.holes.end_absent(end)?)?;
            }
        }
        for history in self.opened.values() {
            let written = history.written;
            work.extend(written.map(|time| history.holes.set_last_change(time)))?;
        }
        Ok(())
    }

    /// Returns `None` if the table of the view is no history.
    fn open<T: Transaction>(
        &mut self,
        work: &mut Work<T>,
        batch: &impl Batch,
        view: usize,
    ) -> Result<Option<&mut OpenHistory<'t>>, Stop> {
        let table = &self.tables[view];
        if let Some(kind) = table.history
            && !self.opened.contains_key(&view)
        {
            let info = batch.info();
            let is_snapshot = info.snapshot_of.contains(&(view as u32));
            let is_empty =
                is_snapshot && snapshot::is_empty(work, table, info.committed.is_none())?;
            let holes = Holes::new(self.config, &table.name);
            let (last_change, may_have_holes) = holes.read_state(work)?;
            let history = OpenHistory {
                table,
                kind,
                holes,
                may_have_holes,
                // An earlier table of this name may have left the time.
                committed: if is_empty { None } else { last_change },
                written: None,
                is_empty,
                snapshot_keys: (is_snapshot && !is_empty).then(|| KeySet::new(table, view)),
            };
            work.changed.entry(view).or_default();
            self.opened.insert(view, history);
        }
        Ok(self.opened.get_mut(&view))
    }
}

impl OpenHistory<'_> {
    /// Notes a change at `time`. Fails if the history cannot have one then.
    fn advance_to(&mut self, time: u64) -> Result<(), Stop> {
        let table = &self.table.sql;
        let view = &self.table.view;
        if time > MAX_TIME {
            let message = format!("the view {view:?} has a timestamp that is no time of a history");
            let remedy = format!("remove `history` in [sink.tables.{view:?}]");
            return Err(Error::permanent("history-time", message)
                .advise(remedy)
                .into());
        }
        if let Some(last) = self.committed.filter(|last| time < *last) {
            let mut shown = Vec::new();
            text::write_timestamp(last as i64 * 1000, true, &mut shown);
            let message = format!(
                "the history {table} has changes up to {}, and the rows of its view are from before that",
                String::from_utf8_lossy(&shown)
            );
            let remedy = format!(
                "start the sink again after that time, or set another `name` in [sink.tables.{view:?}]"
            );
            return Err(Error::permanent("history-time", message)
                .advise(remedy)
                .into());
        }
        self.written = self.written.max(Some(time));
        Ok(())
    }
}

/// Writes one chunk to a history.
struct ChunkWriter<'a, 't, T, B> {
    history: &'a mut OpenHistory<'t>,
    statements: Statements<'a>,
    work: &'a mut Work<T>,
    batch: &'a mut B,
    is_careful: bool,
}

impl<T: Transaction, B: Batch> ChunkWriter<'_, '_, T, B> {
    fn write(&mut self) -> Result<(), Stop> {
        let Statements { table, chunk, .. } = self.statements;
        let info = self.batch.info();
        let view = chunk.view();
        let are_states = info.snapshot_of.contains(&(view as u32)) || self.batch.is_resync(view);
        let are_changes = !are_states && !info.is_repair();

        let mut changes =
            validate::changes(self.work, table, chunk, 0..chunk.len(), self.is_careful)?;
        let mut versions = Version::all(table, chunk, &changes);
        if are_changes {
            // After the import of an older checkpoint, the history has some of the changes already.
            let is_new = |row: usize| Some(chunk.timestamps()[row]) > self.history.committed;
            versions.retain(|version| is_new(version.row));
            changes.refused.retain(|refused| is_new(refused.row));
        }
        if !changes.refused.is_empty() {
            // A dead letter cannot be taken back if the table turns out to be altered.
            self.work.send()?;
        }
        reject(self.batch, table, chunk, &changes.refused)?;

        if are_changes {
            return self.append(versions, Puts::All);
        }
        if !are_states {
            versions = self.replay(versions)?;
        }
        if let Some(keys) = &mut self.history.snapshot_keys {
            let present = selected(&versions, |version| {
                version.is_put && version.fit != Fit::Nothing
            });
            keys.extend(chunk, &version::rows(&present));
            keys.spill(self.work)?;
        }
        for version in &mut versions {
            version.period.start.is_uncertain = true;
        }
        let puts = if self.history.is_empty {
            Puts::All
        } else {
            Puts::Differing
        };
        self.append(versions, puts)
    }

    /// Adds `versions` after the current ones of their keys.
    fn append(&mut self, versions: Vec<Version>, puts: Puts) -> Result<(), Stop> {
        for version in &versions {
            self.history.advance_to(version.time())?;
        }
        let mut versions = version::link(versions);
        if self.history.may_have_holes {
            self.history.holes.end(self.work, &mut versions)?;
        }
        let statements = self.statements;
        let is_scd2 = statements.kind == History::Scd2;
        // Only the first change of a key can follow a stored version.
        let may_close = |version: &Version| {
            is_scd2 && version.period.had_row.is_none() && version.fit != Fit::Nothing
        };
        let is_compared = |version: &Version| puts == Puts::Differing && version.fit == Fit::Row;

        if !self.history.is_empty {
            let closing = selected(&versions, |version| {
                may_close(version) && !is_compared(version)
            });
            statements.close(self.work, &closing, Puts::All)?;
        }
        self.log_deletes(&selected(&versions, |version| {
            !version.is_put && version.fit == Fit::Key
        }))?;
        let whole = selected(&versions, |version| version.fit == Fit::Row);
        let refused = self.attempt(&whole, |work, part| {
            let closing = selected(part, |version| may_close(version) && is_compared(version));
            statements.close(work, &closing, puts)?;
            statements.insert(work, part, puts)
        })?;
        let mut missing = self.reject_refused(refused)?;
        let closing = selected(&missing, |version| {
            may_close(version) && is_compared(version)
        });
        statements.close(self.work, &closing, Puts::All)?;
        self.work
            .count_puts(statements.chunk.view(), whole.len() - missing.len());

        missing.extend(selected(&versions, |version| {
            version.is_put && version.fit != Fit::Row
        }));
        self.history.may_have_holes |= !missing.is_empty();
        self.history.holes.add(self.work, &missing)
    }

    /// Stores the rejected versions among the rows of a command in their holes. Returns the other rows,
    /// which are the current ones of their keys.
    fn replay(&mut self, versions: Vec<Version>) -> Result<Vec<Version>, Stop> {
        let holes = self.history.holes.of_versions(self.work, &versions)?;
        let mut filling = Vec::new();
        let mut current = Vec::new();
        let mut unplaced = Vec::new();
        for version in versions {
            let fits = version.fit == Fit::Row;
            match holes.get(&(version.key, version.time())) {
                Some(&period) if version.is_put => {
                    filling.extend(fits.then_some(Version { period, ..version }))
                }
                _ if Some(version.time()) >= self.history.committed => current.push(version),
                _ => unplaced.extend(fits.then_some(version)),
            }
        }

        let statements = self.statements;
        let refused = self.attempt(&filling, |work, part| {
            statements.insert(work, part, Puts::All)
        })?;
        let refused = self.reject_refused(refused)?;
        let refused = BTreeSet::from_iter(refused.iter().map(|version| version.row));
        filling.retain(|version| !refused.contains(&version.row));
        self.log_deletes(&Vec::from_iter(filling.iter().filter_map(Version::ending)))?;
        for version in &filling {
            (self.history.holes).remove(self.work, version.key, &version.period)?;
        }
        self.work.count_puts(statements.chunk.view(), filling.len());

        self.reject_unless_stored(&unplaced)?;
        Ok(current)
    }

    /// Handles old versions that have no hole. An earlier replay may have stored them, and a write that
    /// was rolled back may have rejected them.
    fn reject_unless_stored(&mut self, versions: &[Version]) -> Result<(), Stop> {
        let statements = self.statements;
        let mut stored = BTreeSet::new();
        self.attempt(versions, |work, part| {
            stored.extend(statements.stored(work, part)?);
            Ok(())
        })?;
        for version in versions
            .iter()
            .filter(|version| !stored.contains(&version.row))
        {
            let position = statements.chunk.position(version.row);
            let message = "the history has no place for this version, because a gap or a dropped \
                           partition covers its time: discard it";
            self.batch.reject(position, "no-place", message)?;
        }
        Ok(())
    }

    fn log_deletes(&mut self, deletes: &[Version]) -> Result<(), Stop> {
        let statements = self.statements;
        if statements.kind != History::Log {
            return Ok(());
        }
        let refused = self.attempt(deletes, |work, part| statements.log_deletes(work, part))?;
        // A key that is too long for the index has only holes, and a replay logs their ends.
        let mut refusals = refused.into_iter().map(|(_, refusal)| refusal);
        match refusals.find(|refusal| !refusal.code.starts_with("54")) {
            Some(refusal) => Err(Stop::Refused(refusal)),
            None => Ok(()),
        }
    }

    /// Calls `write` for all `versions`. A careful writer returns those that the database refuses.
    fn attempt(
        &mut self,
        versions: &[Version],
        mut write: impl FnMut(&mut Work<T>, &[Version]) -> Result<(), Stop>,
    ) -> Result<Vec<(Version, Refusal)>, Stop> {
        let mut refused = Vec::new();
        if !self.is_careful && !versions.is_empty() {
            return write(self.work, versions).map(|()| refused);
        }
        let stops = self.statements.table.on_violation == OnViolation::Stop;
        let Statements { table, chunk, .. } = self.statements;
        bisect(
            self.work,
            versions,
            |work, part| work.attempt(|work| write(work, part)),
            |version, refusal| {
                if stops {
                    let error = refusal::of_write(refusal, table.on_violation, Some((table, None)));
                    let key = RowKey::of_row(table, chunk, version.row);
                    return Err(Stop::Row(error, Some(key)));
                }
                refused.push((version, refusal));
                Ok(())
            },
        )?;
        Ok(refused)
    }

    /// Makes dead letters of versions, and returns them.
    fn reject_refused(&mut self, refused: Vec<(Version, Refusal)>) -> Result<Vec<Version>, Stop> {
        for (version, refusal) in &refused {
            let position = self.statements.chunk.position(version.row);
            let message = format!("refused by {}", refusal::reason(refusal));
            self.batch.reject(position, REFUSED, &message)?;
        }
        Ok(Vec::from_iter(
            refused.into_iter().map(|(version, _)| version),
        ))
    }
}

fn selected(versions: &[Version], selects: impl Fn(&Version) -> bool) -> Vec<Version> {
    versions.iter().copied().filter(selects).collect()
}
