//! Writes the rows of a batch to its histories.
//!
//! | the rows are | their times are | a put is stored |
//! | --- | --- | --- |
//! | changes | exact | always |
//! | a snapshot, a resync or a repair | uncertain | if it differs from the current version |
//! | a replay | those of their [holes](super::holes) | if its hole is still there |

use std::collections::{BTreeMap, BTreeSet, HashMap};

use mz_sink_guest::postgres::{Refusal, Transaction};
use mz_sink_guest::{Batch, Chunk, Error, text};

use super::holes::{Hole, Holes};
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
        let mut open = HashMap::new();
        if self.history.may_have_holes {
            open = self.history.holes.open(self.work, &versions)?;
            self.fill_unchanged(&mut versions, &mut open)?;
        }
        // The first change of a key follows its open hole.
        let mut followed = BTreeMap::new();
        for version in &mut versions {
            if let Some(hole) = open.remove(&version.key) {
                version.period.had_row = Some(true);
                followed.insert(version.row, (*version, hole));
            }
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
        self.update_holes(followed, &missing)
    }

    fn values(&self, version: &Version) -> u64 {
        version.values(self.statements.table, self.statements.chunk)
    }

    /// Stores the puts that have the row of their key's `open` hole in that hole, if the table takes
    /// them now. Removes those from `versions`, and their holes from `open`.
    fn fill_unchanged(
        &mut self,
        versions: &mut Vec<Version>,
        open: &mut HashMap<u128, Hole>,
    ) -> Result<(), Stop> {
        let mut filling = Vec::new();
        for version in versions.iter() {
            let is_only_state = version.period.start.is_uncertain
                && version.period.had_row.is_none()
                && version.period.end.is_none();
            if let Some(hole) = open.get(&version.key)
                && is_only_state
                && version.fit == Fit::Row
                && hole.values == self.values(version)
            {
                let period = version.period.continuing(hole.period);
                filling.push(Version { period, ..*version });
            }
        }
        // A row that is refused at its first time gets another attempt now, which may have a partition.
        self.fill(&mut filling)?;
        let filled = BTreeSet::from_iter(filling.iter().map(|version| version.key));
        versions.retain(|version| !filled.contains(&version.key));
        open.retain(|key, _| !filled.contains(key));
        Ok(())
    }

    /// Stores `versions`, which have the periods of holes, and removes those holes. Returns the versions
    /// that the table refuses, and leaves the others.
    fn fill(&mut self, versions: &mut Vec<Version>) -> Result<Vec<(Version, Refusal)>, Stop> {
        let statements = self.statements;
        let refused = self.attempt(versions, |work, part| {
            statements.insert(work, part, Puts::All)
        })?;
        let rows = BTreeSet::from_iter(refused.iter().map(|(version, _)| version.row));
        versions.retain(|version| !rows.contains(&version.row));
        self.log_deletes(&Vec::from_iter(versions.iter().filter_map(Version::ending)))?;
        for version in versions.iter() {
            (self.history.holes).remove(self.work, version.key, &version.period)?;
        }
        self.work
            .count_puts(statements.chunk.view(), versions.len());
        Ok(refused)
    }

    /// Adds the holes of the `rejected` versions. `followed` has, by row, the changes that follow an open
    /// hole. Each of them ends its hole, unless it is the same row and was rejected again.
    fn update_holes(
        &mut self,
        mut followed: BTreeMap<usize, (Version, Hole)>,
        rejected: &[Version],
    ) -> Result<(), Stop> {
        for (version, hole) in followed.values() {
            (self.history.holes).remove(self.work, version.key, &hole.period)?;
        }
        for version in rejected {
            let values = self.values(version);
            let mut period = version.period;
            if let Some((_, earlier)) = followed.get(&version.row)
                && earlier.values == values
            {
                period = period.continuing(earlier.period);
                followed.remove(&version.row);
            }
            (self.history.holes).add(self.work, version.key, &Hole { period, values })?;
            self.history.may_have_holes = true;
        }
        for (version, mut hole) in followed.into_values() {
            // A snapshot or a repair can state a key again at the time of its hole, and then replaces that.
            if hole.period.start.time < version.time() {
                hole.period.end_with(&version);
                self.history.holes.add(self.work, version.key, &hole)?;
            }
        }
        Ok(())
    }

    /// Stores the rejected versions among the rows of a command in their holes. Returns the other rows,
    /// which are the current ones of their keys.
    fn replay(&mut self, versions: Vec<Version>) -> Result<Vec<Version>, Stop> {
        let holes = self.history.holes.of_versions(self.work, &versions)?;
        // Several dead letters can stand for the version of one hole.
        let mut of_holes = BTreeMap::<_, Vec<Version>>::new();
        let mut current = Vec::new();
        let mut unplaced = Vec::new();
        for version in versions {
            let fits = version.fit == Fit::Row;
            let mut earlier = holes.range((version.key, 0)..=(version.key, version.time()));
            match earlier.next_back() {
                Some((id, hole))
                    if version.is_put && hole.is_of(version.time(), self.values(&version)) =>
                {
                    let period = hole.period;
                    let placed = fits.then_some(Version { period, ..version });
                    of_holes.entry(*id).or_default().extend(placed);
                }
                _ if Some(version.time()) >= self.history.committed => current.push(version),
                _ => unplaced.extend(fits.then_some(version)),
            }
        }

        let mut filling =
            Vec::from_iter(of_holes.values().filter_map(|equal| equal.first().copied()));
        for (version, refusal) in self.fill(&mut filling)? {
            let equal = of_holes[&(version.key, version.time())].iter();
            self.reject_refused(Vec::from_iter(
                equal.map(|version| (*version, refusal.clone())),
            ))?;
        }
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
