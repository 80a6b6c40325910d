//! Keeps the rows that a sink rejects. They are durable before the write may commit past them.

mod appender;
mod file;

use std::io::{self};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use mz_sink_core::dead_letter::Refused;
use mz_sink_core::duplicates::ResolvedViolations;
use mz_sink_core::keys;
use mz_sink_core::message::Message;

use appender::Appender;
pub use file::{LetterFile, LetterFileError};

use crate::progress::Progress;

/// Keeps refused rows. Each call may take its time.
pub trait DeadLetters: Send + Sync {
    /// Keeps one row. It is durable on return. Returns about how many bytes that takes.
    ///
    /// # Errors
    /// When it could not be kept: the batch must not be committed then.
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64>;

    /// Like [`Self::keep`], with the target's error message. That may quote row values: store it with
    /// the row, and never log it.
    ///
    /// # Errors
    /// As [`Self::keep`].
    fn keep_with_server_message(
        &self,
        refused: &Refused<'_>,
        server_message: Option<&str>,
    ) -> io::Result<u64> {
        let _ = server_message;
        self.keep(refused)
    }

    /// Like [`Self::keep`] for many duplicated keys of one view. Internal.
    #[doc(hidden)]
    fn keep_violations(&self, violations: &[Refused<'_>]) -> io::Result<()> {
        violations.iter().try_for_each(|it| self.keep(it).map(drop))
    }

    /// Durably removes the dead letters of key violations that have ended. Internal.
    #[doc(hidden)]
    fn clear_violations(&self, resolved: &ResolvedViolations) -> io::Result<()> {
        let _ = resolved;
        Ok(())
    }
}

/// About how many bytes a log line has in addition to its texts.
const FRAME: usize = 200;

/// More duplicated keys than this share one log line.
const MAX_LOGGED_VIOLATIONS: usize = 10;

/// Only says that a row was refused, without its values.
#[derive(Clone, Debug)]
pub struct LogDeadLetters {
    /// The deployment, for the log line.
    pub sink_id: String,
    /// Whether an operator wants to see the key in the log.
    pub log_key: bool,
}

impl DeadLetters for LogDeadLetters {
    #[allow(clippy::disallowed_methods, reason = "a guest's text")]
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        let key = self
            .log_key
            .then(|| keys::key_text(refused.view, refused.chunk, refused.row));
        // The sink's words can advise a command.
        let message =
            Message::from_guest(refused.message).after("a row was not delivered to the target: ");
        tracing::warn!(
            message = message.logged(),
            sink_id = %self.sink_id,
            view = %refused.view.name,
            mz_timestamp = refused.chunk.timestamps[refused.row],
            category = %refused.category,
            key
        );
        let key = key.map_or(0, |key| key.len());
        Ok((FRAME + key + refused.category.len() + refused.message.len()) as u64)
    }

    fn keep_violations(&self, violations: &[Refused<'_>]) -> io::Result<()> {
        if violations.len() <= MAX_LOGGED_VIOLATIONS {
            return violations.iter().try_for_each(|it| self.keep(it).map(drop));
        }
        let first = &violations[0];
        tracing::warn!(
            sink_id = %self.sink_id,
            view = %first.view.name,
            mz_timestamp = first.chunk.timestamps[first.row],
            category = %first.category,
            first_key = self.log_key.then(|| keys::key_text(first.view, first.chunk, first.row)),
            "{} keys have several rows: source.key must be unique",
            violations.len()
        );
        Ok(())
    }
}

/// A file of JSON lines, readable by its owner only.
#[derive(Debug)]
pub struct FileDeadLetters {
    file: Mutex<Appender>,
    /// The limit for the listed dead letters, in bytes.
    most: u64,
    log: LogDeadLetters,
}

impl FileDeadLetters {
    /// Appends to the file at `path`, creating it with mode 0600, until it has `most` bytes. While
    /// this lives, nobody can take lines out of the file; other workers may append to it.
    ///
    /// # Errors
    /// When it cannot be opened for appending, or somebody is taking lines out.
    pub fn open(path: &Path, most: u64, log: LogDeadLetters) -> Result<Self, LetterFileError> {
        Ok(Self {
            file: Mutex::new(Appender::open(path)?),
            most,
            log,
        })
    }
}

impl DeadLetters for FileDeadLetters {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        self.keep_with_server_message(refused, None)
    }

    fn keep_with_server_message(
        &self,
        refused: &Refused<'_>,
        server_message: Option<&str>,
    ) -> io::Result<u64> {
        let line = refused.line_with_server_message(&self.log.sink_id, server_message);
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        file.append(&line, self.most)?;
        self.log.keep(refused)?;
        Ok(line.len() as u64)
    }

    fn keep_violations(&self, violations: &[Refused<'_>]) -> io::Result<()> {
        let lines = violations.iter().flat_map(|it| it.line(&self.log.sink_id));
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        file.append(&lines.collect::<Vec<_>>(), self.most)?;
        self.log.keep_violations(violations)
    }

    fn clear_violations(&self, resolved: &ResolvedViolations) -> io::Result<()> {
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        file.clear_violations(resolved)
    }
}

/// Counts what is kept.
pub(crate) struct Counted {
    pub(crate) kept_by: Arc<dyn DeadLetters>,
    pub(crate) progress: Arc<Progress>,
}

impl DeadLetters for Counted {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        self.keep_with_server_message(refused, None)
    }

    fn keep_with_server_message(
        &self,
        refused: &Refused<'_>,
        server_message: Option<&str>,
    ) -> io::Result<u64> {
        let bytes = self
            .kept_by
            .keep_with_server_message(refused, server_message)?;
        self.progress.dead_lettered(refused.category);
        Ok(bytes)
    }

    fn keep_violations(&self, violations: &[Refused<'_>]) -> io::Result<()> {
        self.kept_by.keep_violations(violations)?;
        for refused in violations {
            self.progress.dead_lettered(refused.category);
        }
        Ok(())
    }

    fn clear_violations(&self, resolved: &ResolvedViolations) -> io::Result<()> {
        self.kept_by.clear_violations(resolved)
    }
}
