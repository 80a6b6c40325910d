//! Stores the rows that a worker's sink rejects.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use mz_sink_checkpoints::TableDeadLetters;
use mz_sink_config::Config;
use mz_sink_core::dead_letter::Refused;
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::duplicates::ResolvedViolations;
use mz_sink_core::types::Guarantee;
use mz_sink_driver::{Amendment, DeadLetters, FileDeadLetters, LogDeadLetters};

use super::delivered::open::OpenKeys;
use super::store::table;
use super::{InFlight, no_store};
use crate::failure::Failure;
use crate::state::State;

/// A worker's dead-letter writer. It locks the dead-letter file only once the worker has claimed
/// the sink, so a standby does not hold the lock.
pub(crate) struct WorkerDeadLetters {
    state: State,
    limit: u64,
    log: LogDeadLetters,
    /// `None` if a later change to a key cannot make up for a rejected one.
    pub(crate) open_keys: Option<Arc<OpenKeys>>,
    /// See [`DeadLetters::needs_flush`].
    needs_flush: bool,
    store: Mutex<(Option<Location>, Arc<dyn DeadLetters>)>,
}

/// Identifies a dead-letter store: the path of the file, if any, and the sink's key in the table.
type Location = (Option<PathBuf>, String);

impl WorkerDeadLetters {
    pub(crate) fn new(config: &Config, state: State) -> Result<Self, Failure> {
        let limit = config.limits.dead_letter_file;
        let log = LogDeadLetters {
            sink_id: config.sink_id.clone(),
            log_key: config.dead_letter.log_key,
        };
        // Check that the dead-letter file can be opened before claiming the sink. If it cannot,
        // this worker fails without fencing a worker that is already running.
        let own = state.config().dead_letter.path.filter(|path| path.exists());
        let named = config.dead_letter.path.clone();
        let file = if config.has_default_dead_letters() {
            own
        } else {
            own.or(named)
        };
        if let Some(path) = file
            && !state.is_borrowed()
        {
            FileDeadLetters::open(&path, limit, log.clone())
                .map_err(|error| config.wrong("dead_letter.path", error.message()))?;
        }
        table(config)?;
        Ok(Self {
            store: Mutex::new((None, Arc::new(NoStore(log.clone())))),
            open_keys: None,
            needs_flush: false,
            state,
            limit,
            log,
        })
    }

    /// Tracks which rejected rows are delivered later.
    pub(crate) fn track_deliveries(&mut self, guarantee: Guarantee) {
        let repeats_snapshots = guarantee != Guarantee::AtLeastOnce && !self.state.is_leased();
        self.open_keys = Some(Arc::new(OpenKeys::new(
            self.state.clone(),
            repeats_snapshots,
        )));
    }

    /// Lets the rows that a write rejects become durable together, if the sink can commit only through
    /// the PostgreSQL capability, which flushes them first.
    pub(crate) fn defer_flushes(&mut self, config: &Config, mode: DeliveryMode) {
        self.needs_flush = mode == DeliveryMode::Transactional
            && config.grants.http.is_empty()
            && config.capability_names().next().is_none();
    }

    /// Stores the events that a killed resend has left. The worker must have claimed the sink.
    pub(crate) fn adopt_resent_events(&self) {
        if let Err(error) = InFlight::adopt(&self.state.config(), self) {
            tracing::warn!(%error, "the events of an interrupted resend cannot become dead letters yet");
        }
    }

    /// Opens the dead-letter store, or returns the one that is already open. The worker must have
    /// claimed the sink.
    pub(crate) fn open(&self) -> io::Result<Arc<dyn DeadLetters>> {
        self.state.take_files().map_err(io::Error::other)?;
        let (open, store) = &mut *self.store.lock().unwrap_or_else(PoisonError::into_inner);
        let location = (self.state.dead_letter_file(), self.state.dead_letter_key());
        if open.as_ref() != Some(&location) {
            store.flush()?;
            let log = self.log.clone();
            if let Some(table) = table(&self.state.config()).map_err(io::Error::other)? {
                *store = Arc::new(TableDeadLetters::new(table, self.limit, log));
            } else if let Some(path) = &location.0 {
                let file = FileDeadLetters::open(path, self.limit, log);
                *store = Arc::new(file.map_err(io::Error::other)?);
            }
            *open = Some(location);
        }
        Ok(store.clone())
    }
}

/// Fails the write of a row that a sink without a writable store would lose.
struct NoStore(LogDeadLetters);

impl DeadLetters for NoStore {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        self.0.keep(refused)?;
        Err(io::Error::other(no_store().after("dead_letter.path ")))
    }

    /// Only logs a duplicated key, because its dead letter would hold no row.
    fn keep_violations(&self, violations: &[Refused<'_>]) -> io::Result<()> {
        match violations.iter().find(|refused| refused.is_withheld()) {
            Some(withheld) => self.keep(withheld).map(drop),
            None => self.0.keep_violations(violations),
        }
    }
}

impl DeadLetters for WorkerDeadLetters {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        if let Some(open_keys) = &self.open_keys {
            open_keys.rejected(&self.log.sink_id, refused);
        }
        let store = self.open()?;
        if self.needs_flush {
            store.keep_until_flush(refused)
        } else {
            store.keep(refused)
        }
    }

    fn flush(&self) -> io::Result<()> {
        if !self.needs_flush {
            return Ok(());
        }
        let store = (self.store.lock().unwrap_or_else(PoisonError::into_inner).1).clone();
        store.flush()
    }

    fn needs_flush(&self) -> bool {
        self.needs_flush
    }

    fn summarize(&self) {
        // A store that is being opened has nothing to report.
        if let Ok(store) = self.store.try_lock() {
            store.1.summarize();
        }
    }

    fn keep_violations(&self, violations: &[Refused<'_>]) -> io::Result<()> {
        self.open()?.keep_violations(violations)
    }

    fn clear_violations(&self, resolved: &ResolvedViolations) -> io::Result<()> {
        self.open()?.clear_violations(resolved)
    }

    fn has_withheld_rows(&self) -> io::Result<bool> {
        self.open()?.has_withheld_rows()
    }

    fn amend(&self, amendment: Amendment<'_>) -> io::Result<()> {
        self.open()?.amend(amendment)
    }
}
