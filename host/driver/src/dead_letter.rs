//! Stores the rows that a sink rejects, as *dead letters*. They are durable before their batch
//! commits.

mod appender;
mod file;
mod pending;
mod summary;
mod tally;
mod violations;
mod withheld;

use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasher as _;
use std::io::{self};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use mz_sink_core::batch::BatchInfo;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::index::Index;
use mz_sink_core::dead_letter::{Entry, Refused};
use mz_sink_core::delivery::AWAITS_RECORD;
use mz_sink_core::duplicates::ResolvedViolations;
use mz_sink_core::keys;
use mz_sink_core::types::{Timestamp, View};
use mz_sink_message::Message;

use appender::Appender;
pub use file::{LetterFile, LetterFileError};
pub use pending::Pending;
pub use summary::RejectionLog;
pub use tally::Tally;
pub use violations::ViolationLines;
pub(crate) use withheld::WithheldRows;

use crate::disk::blocking;
use crate::mutex::lock;
use crate::progress::Progress;
use crate::spill_map::SpillMap;

/// Creates an empty index whose memory does not follow the number of dead letters.
pub fn new_index() -> Index {
    Index::new(SpillMap::default())
}

/// Derives tombstones and displacements, which are not dead letters themselves, from a store's index
/// and sink id.
pub type Amendment<'a> = &'a dyn Fn(&Index, &str) -> Vec<Vec<u8>>;

/// A store for rejected rows. Every method may block.
pub trait DeadLetters: Send + Sync {
    /// Durably stores one rejected row, and returns the approximate number of bytes that it takes.
    ///
    /// # Errors
    /// Returns an error if the row could not be stored. The batch must not be committed then.
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64>;

    /// Like [`Self::keep`], but the row may be durable only after [`Self::flush`].
    ///
    /// # Errors
    /// Returns an error if this row or an earlier one could not be stored.
    fn keep_until_flush(&self, refused: &Refused<'_>) -> io::Result<u64> {
        self.keep(refused)
    }

    /// Makes all accepted rows durable.
    ///
    /// # Errors
    /// Returns an error if a row could not be stored. The batch must not be committed then.
    fn flush(&self) -> io::Result<()> {
        Ok(())
    }

    /// Whether [`Self::keep`] leaves the durability to [`Self::flush`]. That is safe only if the host
    /// flushes before each call with which the sink can commit.
    fn needs_flush(&self) -> bool {
        false
    }

    /// Like [`Self::keep`] for a list of key violations, which are the duplicated keys or the
    /// withheld rows of one view.
    fn keep_violations(&self, violations: &[Refused<'_>]) -> io::Result<()> {
        violations
            .iter()
            .try_for_each(|refused| self.keep(refused).map(drop))
    }

    /// Durably removes the dead letters of duplicated keys that have become unique again.
    fn clear_violations(&self, resolved: &ResolvedViolations) -> io::Result<()> {
        let _ = resolved;
        Ok(())
    }

    /// Returns whether any dead letter [holds a withheld row](Entry::is_withheld).
    ///
    /// # Errors
    /// Returns an error if the store cannot be read.
    fn has_withheld_rows(&self) -> io::Result<bool> {
        Ok(false)
    }

    /// Durably appends the lines of an [`Amendment`], whatever the size limit is. The time that this
    /// takes must not depend on the number of dead letters.
    ///
    /// # Errors
    /// Returns an error if the store cannot be written.
    fn amend(&self, amendment: Amendment<'_>) -> io::Result<()> {
        let _ = amendment;
        Ok(())
    }

    /// Logs a summary of the rejected rows that had no log line of their own.
    fn summarize(&self) {}
}

/// Knows which dead letters are *open*, because no later change has delivered their key.
pub trait OpenLetters: Send + Sync {
    /// Returns a test for whether a dead letter is open now. May block.
    fn filter(&self) -> Box<dyn Fn(&Entry) -> bool + '_>;

    /// Begins an attempt at a batch that has rows or snapshots.
    fn begin(self: Arc<Self>, views: &[View], info: &BatchInfo) -> BoxFuture<'static, ()>;

    /// Whether no dead letter is open, so that no delivery needs to be reported.
    fn is_empty(&self) -> bool;

    /// Closes the dead letters of a row's key that are older than `time`.
    fn close(&self, view: &View, chunk: &Chunk, row: usize, time: Timestamp);

    /// Stores what has changed. If the batch `has_committed`, its snapshots close the dead letters that
    /// they have not renewed.
    fn store(self: Arc<Self>, has_committed: bool) -> BoxFuture<'static, ()>;
}

/// The approximate size of a log line in bytes, excluding the key, the category and the message.
const LOG_LINE_OVERHEAD: usize = 200;

/// If more keys than this are duplicated at once, one summary is logged instead of a line for each.
const MAX_LOGGED_VIOLATIONS: usize = 10;

/// Logs a warning for each rejected row, without storing the row or logging its values.
#[derive(Clone, Debug)]
pub struct LogDeadLetters {
    /// The id of the sink, which each log line includes.
    pub sink_id: String,
    /// Whether log lines include the key of the rejected row.
    pub log_key: bool,
}

impl DeadLetters for LogDeadLetters {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        let key = self
            .log_key
            .then(|| keys::key_text(refused.view, refused.chunk, refused.row));
        let message =
            Message::new(refused.message).after("a row was not delivered to the target: ");
        tracing::warn!(
            message = message.logged(),
            sink_id = %self.sink_id,
            view = %refused.view.name,
            mz_timestamp = refused.chunk.timestamps[refused.row],
            category = %refused.category,
            key
        );
        let key = key.map_or(0, |key| key.len());
        Ok((LOG_LINE_OVERHEAD + key + refused.category.len() + refused.message.len()) as u64)
    }

    fn keep_violations(&self, violations: &[Refused<'_>]) -> io::Result<()> {
        if violations.len() <= MAX_LOGGED_VIOLATIONS {
            return violations
                .iter()
                .try_for_each(|refused| self.keep(refused).map(drop));
        }
        let first = &violations[0];
        let problem = if first.is_withheld() {
            "rows were not sent, because other rows have their keys"
        } else {
            "keys have several rows"
        };
        tracing::warn!(
            sink_id = %self.sink_id,
            view = %first.view.name,
            mz_timestamp = first.chunk.timestamps[first.row],
            category = %first.category,
            first_key = self.log_key.then(|| keys::key_text(first.view, first.chunk, first.row)),
            "{} {problem}: source.key must be unique",
            violations.len()
        );
        Ok(())
    }
}

/// Appends dead letters to a file of JSON lines that only its owner can read.
#[derive(Debug)]
pub struct FileDeadLetters {
    file: Mutex<Appender>,
    /// The maximum total size of the live (not superseded) dead letters, in bytes.
    max_bytes: u64,
    pending: Pending,
    rejections: RejectionLog,
}

impl FileDeadLetters {
    /// Opens the file at `path` for appending, and creates it with mode 0600 if needed. Appends
    /// fail once the dead letters would exceed `max_bytes`. While the file is open, other workers
    /// may append to it, but no command can remove lines.
    ///
    /// # Errors
    /// Returns an error if the file cannot be opened for appending, or a command is removing lines.
    pub fn open(path: &Path, max_bytes: u64, log: LogDeadLetters) -> Result<Self, LetterFileError> {
        Ok(Self {
            file: Mutex::new(Appender::open(path)?),
            max_bytes,
            pending: Pending::default(),
            rejections: RejectionLog::new(log),
        })
    }
}

impl DeadLetters for FileDeadLetters {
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
        (self.pending).flush(|lines| lock(&self.file).append(lines, self.max_bytes))
    }

    fn keep_violations(&self, violations: &[Refused<'_>]) -> io::Result<()> {
        let lines = violations
            .iter()
            .flat_map(|refused| refused.line(&self.rejections.log.sink_id));
        let mut file = lock(&self.file);
        file.append(&lines.collect::<Vec<_>>(), self.max_bytes)?;
        self.rejections.log.keep_violations(violations)
    }

    fn summarize(&self) {
        self.rejections.summarize();
    }

    fn clear_violations(&self, resolved: &ResolvedViolations) -> io::Result<()> {
        let mut file = lock(&self.file);
        file.clear_violations(resolved)
    }

    fn has_withheld_rows(&self) -> io::Result<bool> {
        Ok(lock(&self.file).index()?.has_withheld_rows())
    }

    fn amend(&self, amendment: Amendment<'_>) -> io::Result<()> {
        let mut file = lock(&self.file);
        let lines = amendment(file.index()?, &self.rejections.log.sink_id);
        file.write(&lines.concat())
    }
}

/// Wraps a dead-letter store, and counts each stored row in the sink's [`Progress`].
pub(crate) struct Counted {
    pub(crate) kept_by: Arc<dyn DeadLetters>,
    pub(crate) progress: Arc<Progress>,
    /// The hashes of the keys that have waited for a record, if the sink is leased. The dead letter
    /// of such a key replaces its earlier one, and takes no further space.
    pub(crate) waiting: Option<Mutex<HashSet<u64>>>,
    /// False once the store has no withheld row or has failed to tell, so that the writes of a sink
    /// without duplicated keys do not depend on the store.
    pub(crate) may_have_withheld_rows: AtomicBool,
    /// The rows of each category that count only once they are flushed, because a changed count makes
    /// the monitor read the store.
    pub(crate) unflushed: Mutex<BTreeMap<String, u64>>,
}

impl DeadLetters for Counted {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        let waiting = if refused.category == AWAITS_RECORD {
            self.waiting.as_ref()
        } else {
            None
        };
        let refused = &Refused {
            // The stores replace a key's dead letter if it is that of a snapshot.
            is_snapshot: refused.is_snapshot || waiting.is_some(),
            ..*refused
        };
        let bytes = self.kept_by.keep(refused)?;
        if let Some(waiting) = waiting {
            let key = keys::key(refused.view, refused.chunk, refused.row);
            let mut waiting = lock(waiting);
            let hash = waiting.hasher().hash_one((&refused.view.name, key));
            if !waiting.insert(hash) {
                return Ok(0);
            }
        }
        if self.needs_flush() {
            *lock(&self.unflushed)
                .entry(refused.category.into())
                .or_default() += 1;
        } else {
            self.progress.dead_lettered(refused.category);
        }
        Ok(bytes)
    }

    fn flush(&self) -> io::Result<()> {
        let counts = std::mem::take(&mut *lock(&self.unflushed));
        self.kept_by.flush()?;
        for (category, count) in counts {
            (0..count).for_each(|_| self.progress.dead_lettered(&category));
        }
        Ok(())
    }

    fn needs_flush(&self) -> bool {
        self.kept_by.needs_flush()
    }

    fn keep_violations(&self, violations: &[Refused<'_>]) -> io::Result<()> {
        self.kept_by.keep_violations(violations)?;
        let has_withheld_rows = violations.iter().any(Refused::is_withheld);
        (self.may_have_withheld_rows).fetch_or(has_withheld_rows, SeqCst);
        for refused in violations {
            self.progress.dead_lettered(refused.category);
        }
        Ok(())
    }

    fn clear_violations(&self, resolved: &ResolvedViolations) -> io::Result<()> {
        self.kept_by.clear_violations(resolved)
    }

    fn has_withheld_rows(&self) -> io::Result<bool> {
        // The flag is reset before the store is read, because rows can be withheld meanwhile.
        let may_have_rows = self.may_have_withheld_rows.swap(false, SeqCst);
        let has_rows = may_have_rows && blocking(|| self.kept_by.has_withheld_rows())?;
        self.may_have_withheld_rows.fetch_or(has_rows, SeqCst);
        Ok(has_rows)
    }

    fn amend(&self, amendment: Amendment<'_>) -> io::Result<()> {
        blocking(|| self.kept_by.amend(amendment))
    }
}
