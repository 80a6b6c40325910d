//! Stores a worker's rejected rows in the table, and removes those that are superseded or resolved.

use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use mz_sink_core::dead_letter::index::{self, Index};
use mz_sink_core::dead_letter::{Entry, Refused};
use mz_sink_core::duplicates::ResolvedViolations;
use mz_sink_driver::spill_map::{pack_hex, unpack_hex};
use mz_sink_driver::{
    Amendment, DeadLetters, LogDeadLetters, Pending, RejectionLog, ViolationLines, new_index,
};

use super::{DeadLetterTable, Error, TIMEOUT};

/// Keeps an insert well within its time limit.
const LETTERS_PER_INSERT: usize = 2_000;

/// The pause between a worker's attempts to reach the database.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// What a worker knows of the table's rows.
struct Known {
    index: Index,
    /// The ids of the rows about duplicated keys.
    violations: ViolationLines<4>,
}

impl Known {
    fn new() -> Self {
        Self {
            index: new_index(),
            violations: ViolationLines::default(),
        }
    }

    fn add(&mut self, entry: &Entry) {
        if self.index.add(entry)
            && let Some(id) = pack_hex(&entry.id)
        {
            self.violations.add(entry, id);
        }
    }

    /// Reads the table, and deletes its superseded rows.
    fn read(table: &mut DeadLetterTable) -> Result<Self, Error> {
        let mut all = Self::new();
        table.scan(|row| {
            row.iter().for_each(|entry| all.add(entry));
            Ok(())
        })?;
        if !all.index.has_dead_lines() {
            return Ok(all);
        }
        let mut live = Self::new();
        let mut superseded = Vec::new();
        table.scan(|row| {
            match row {
                Ok(entry) if all.index.is_superseded(&entry) => superseded.push(entry.id),
                Ok(entry) => live.add(&entry),
                Err(_) => {}
            }
            Ok(())
        })?;
        table.delete(&superseded)?;
        Ok(live)
    }

    /// Inserts `entries`, and deletes the superseded rows if that is due.
    fn append(&mut self, table: &mut DeadLetterTable, entries: &[Entry]) -> Result<(), Error> {
        for some in entries.chunks(LETTERS_PER_INSERT) {
            let new = table.insert(some)?;
            for entry in some {
                // A row that is not new and not known is that of a fenced worker, or of a lost response.
                if new.contains(&entry.id) || !self.index.contains(entry) {
                    self.add(entry);
                }
            }
        }
        if self.index.needs_compaction() {
            *self = Self::read(table)?;
        }
        Ok(())
    }

    /// Deletes the `resolved` violations.
    fn clear(
        &mut self,
        table: &mut DeadLetterTable,
        resolved: &ResolvedViolations,
    ) -> Result<(), Error> {
        let keys = resolved.keys().map(Vec::from_iter);
        let lines = match &keys {
            Some(keys) => {
                let ids = keys.iter().flat_map(|key| self.violations.of(key));
                table.lines(&Vec::from_iter(ids.map(unpack_hex)))?
            }
            None => table.violations()?,
        };
        let mut deleted = Vec::new();
        let mut kept = Vec::new();
        for line in lines {
            match resolved.select(line.as_bytes()) {
                Some(entry) => deleted.push(entry),
                None => kept.extend(index::parse(line.as_bytes())),
            }
        }
        if !deleted.is_empty() {
            table.delete(&Vec::from_iter(
                deleted.iter().map(|entry| entry.id.clone()),
            ))?;
        }
        deleted.iter().for_each(|entry| self.index.remove(entry));
        if let Some(keys) = keys {
            keys.iter().for_each(|key| self.violations.remove(key));
            for entry in &kept {
                pack_hex(&entry.id)
                    .into_iter()
                    .for_each(|id| self.violations.add(entry, id));
            }
        }
        Ok(())
    }
}

/// Inserts the rows that a worker rejects.
pub struct TableDeadLetters {
    /// The table is read when that is first needed.
    table: Mutex<(DeadLetterTable, Option<Known>)>,
    max_bytes: u64,
    pending: Pending,
    rejections: RejectionLog,
}

impl TableDeadLetters {
    /// Keeps up to `max_bytes` of dead letters in `table`, and logs them.
    pub fn new(table: DeadLetterTable, max_bytes: u64, log: LogDeadLetters) -> Self {
        Self {
            table: Mutex::new((table, None)),
            max_bytes,
            pending: Pending::default(),
            rejections: RejectionLog::new(log),
        }
    }

    /// Inserts the dead letters with these complete lines.
    fn store(&self, lines: &[u8]) -> io::Result<()> {
        let lines = lines.split_inclusive(|byte| *byte == b'\n');
        let entries: Option<Vec<_>> = lines.map(index::parse).collect();
        let entries = entries.ok_or(io::ErrorKind::InvalidData)?;
        let started = Instant::now();
        loop {
            match self.insert(&entries) {
                // An error stops the worker, which a switchover should not.
                Err(Error::Unavailable(_)) if started.elapsed() < TIMEOUT => {
                    std::thread::sleep(RETRY_INTERVAL);
                }
                inserted => return inserted.map_err(io::Error::other),
            }
        }
    }

    fn with_known<T>(
        &self,
        action: impl FnOnce(&mut DeadLetterTable, &mut Known) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (table, known) = &mut *self.table.lock().unwrap_or_else(PoisonError::into_inner);
        let known = match known {
            Some(known) => known,
            None => known.insert(Known::read(table)?),
        };
        action(table, known)
    }

    fn insert(&self, entries: &[Entry]) -> Result<(), Error> {
        let max = self.max_bytes;
        self.with_known(|table, known| {
            // Commands delete rows meanwhile, so measure again before refusing.
            if known.index.live_bytes_with_all(entries) > max {
                *known = Known::read(table)?;
            }
            let size = known.index.live_bytes_with_all(entries);
            if size > max {
                return Err(Error::Full { size, max });
            }
            known.append(table, entries)
        })
    }
}

impl DeadLetters for TableDeadLetters {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        let line = refused.line(&self.rejections.log.sink_id);
        self.pending.push(&line);
        self.flush()?;
        self.rejections.stored(refused)?;
        Ok(line.len() as u64)
    }

    fn keep_until_flush(&self, refused: &Refused<'_>) -> io::Result<u64> {
        let line = refused.line(&self.rejections.log.sink_id);
        if self.pending.push(&line) {
            self.flush()?;
        }
        self.rejections.stored(refused)?;
        Ok(line.len() as u64)
    }

    fn flush(&self) -> io::Result<()> {
        self.pending.flush(|lines| self.store(lines))
    }

    fn keep_violations(&self, violations: &[Refused<'_>]) -> io::Result<()> {
        for some in violations.chunks(LETTERS_PER_INSERT) {
            let line = |refused: &Refused<'_>| refused.line(&self.rejections.log.sink_id);
            self.store(&Vec::from_iter(some.iter().flat_map(line)))?;
        }
        self.rejections.log.keep_violations(violations)
    }

    fn summarize(&self) {
        self.rejections.summarize();
    }

    fn clear_violations(&self, resolved: &ResolvedViolations) -> io::Result<()> {
        let cleared = self.with_known(|table, known| {
            if !known.index.has_duplicated_keys() {
                return Ok(());
            }
            known.clear(table, resolved)
        });
        cleared.map_err(io::Error::other)
    }

    fn has_withheld_rows(&self) -> io::Result<bool> {
        let has_rows = self.with_known(|_, known| Ok(known.index.has_withheld_rows()));
        has_rows.map_err(io::Error::other)
    }

    fn amend(&self, amendment: Amendment<'_>) -> io::Result<()> {
        let appended = self.with_known(|table, known| {
            let lines = amendment(&known.index, &self.rejections.log.sink_id);
            let entries = Vec::from_iter(lines.iter().filter_map(|line| index::parse(line)));
            known.append(table, &entries)
        });
        appended.map_err(io::Error::other)
    }
}
