//! Updates the [ledger](mz_sink_protocol::ledger), the record of delivered rows, before and after each
//! of the sink's writes. Internal to the host; not a stable API.
//!
//! ```text
//!   fence ──> record the batch ──> read the checkpoint again ──> sink.write ──> confirm, merge
//!             (a resync compares here)
//! ```
//!
//! Rows are confirmed earlier if the host stores the sink's checkpoint: see `leased` for a leased
//! sink, and `progress` for an event sink.

mod buckets;
mod compare;
mod convert;
mod doubt;
mod duplicates;
mod evolve;
mod leased;
mod log;
mod lookup;
mod memory;
mod options;
mod own_keys;
mod pending;
mod progress;
mod record;
mod rejections;
mod removed;
mod respell;
mod scan;
mod spool;
mod store;
mod tee;
mod withhold;

use std::collections::BTreeMap;
use std::sync::Arc;

use mz_sink_protocol::batch::{Failure, SinkError};
use mz_sink_protocol::ledger::{
    self, Corrupt, LedgerBug, Manifest, Mode, Plan, Report, Status, Table, has_ledger_bug,
};
use mz_sink_protocol::owner::Stamp;
use mz_sink_protocol::session::{SessionConfig, Write};
use mz_sink_protocol::types::{Envelope, Guarantee};
use tracing::Instrument as _;

pub use memory::MemoryLedger;
pub use options::{LedgerOptions, ReadDeadLetters};
pub(crate) use spool::is_spooled;
pub use store::{LedgerStore, StoreError, StoreFuture, StoredManifest, Update};
pub(crate) use tee::Tee;
pub(crate) use withhold::withhold_all_deletes;

use crate::batch::Prepare;
use crate::pieces;
use crate::sink::Sink;
use log::Log;
use pending::Pending;
use rejections::Rejections;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the sink failed")]
    Sink(SinkError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("another worker has taken over the ledger")]
    Displaced,
    #[error("the ledger would exceed ledger.max_size ({0} bytes); raise that setting")]
    Full(u64),
    /// The ledger is not in the state that the session assumed, so the session must inspect it
    /// again.
    #[error("{0}")]
    Outdated(&'static str),
    #[error("cannot resync, because {0}")]
    CannotResync(String),
    #[error("the difference could not be spilled to disk: {0}")]
    Spill(String),
    #[error("the ledger cannot be updated, because the dead letters cannot be read: {0}")]
    DeadLetters(String),
}

impl From<SinkError> for Error {
    fn from(error: SinkError) -> Self {
        Self::Sink(error)
    }
}

impl From<Corrupt> for Error {
    fn from(_: Corrupt) -> Self {
        Self::Store(StoreError::Corrupt)
    }
}

pub(crate) struct Ledger {
    log: Log,
    /// Whether the ledger matches the checkpoint, but its stamp does not yet name this sink as the
    /// owner.
    lacks_stamp: bool,
    /// The ledger tag in the checkpoint that the sink returned when it was last opened.
    inspected_tag: Option<String>,
    /// The ledger's tables as of the last inspection that found the ledger valid.
    inspected_tables: BTreeMap<String, Table>,
    /// The id of the unfinished load that the ledger described at the last inspection.
    inspected_load: Option<String>,
    dead_letters: ReadDeadLetters,
    pub(crate) sink_id: String,
    envelope: Envelope,
    sends_events: bool,
    /// Whether the sink is written in pieces.
    is_leased: bool,
    /// Whether other writers have rows in the target.
    shares_target: bool,
    /// Whether the stored ledger marked the target as shared when the sink was last opened.
    pub(crate) was_shared: bool,
    /// Identifies the target of a leased sink.
    leased_target: Option<String>,
    pairs_rows: bool,
    is_transactional: bool,
    memory: usize,
    spill: u64,
    pending: Option<Pending>,
    rejections: Option<Arc<Rejections>>,
    /// The reason why the ledger was disabled for this worker, if it was.
    unavailable: Option<String>,
}

impl Ledger {
    pub(crate) fn new(
        options: LedgerOptions,
        config: &SessionConfig,
        pairs_rows: bool,
        seed: u64,
    ) -> Self {
        let mut log = Log::new(options.store, seed, options.max_bytes);
        log.may_be_shared = options.may_be_shared;
        Self {
            log,
            lacks_stamp: false,
            inspected_tag: None,
            inspected_tables: BTreeMap::new(),
            inspected_load: None,
            dead_letters: options.dead_letters,
            sink_id: config.sink_id.clone(),
            envelope: config.envelope,
            sends_events: config.guarantee == Guarantee::AtLeastOnce,
            pairs_rows,
            is_leased: false,
            shares_target: false,
            was_shared: false,
            leased_target: None,
            is_transactional: config.guarantee == Guarantee::Transactional,
            memory: config.memory_bytes,
            spill: config.spill_bytes,
            pending: None,
            rejections: None,
            unavailable: None,
        }
    }

    pub(crate) fn set_stamp(&mut self, stamp: Stamp) {
        self.log.stamp = Some(stamp);
    }

    /// Loads the manifest for [`Self::restamp`], if the ledger does not name this sink as its owner.
    pub(crate) async fn load_unstamped(&mut self) -> Option<StoredManifest> {
        if !self.lacks_stamp || self.log.is_fenced_in() {
            return None;
        }
        self.log.store.load().await.ok().flatten()
    }

    /// Records this sink as the ledger's owner. The caller must have stored a checkpoint since the
    /// manifest was `loaded`, which proves that it was no successor's. After an error, the next write
    /// tries again.
    pub(crate) async fn restamp(&mut self, loaded: StoredManifest) {
        if self.log.is_fenced_in() || self.log.fence(Some(loaded)).await.is_ok() {
            self.lacks_stamp = false;
        }
    }

    /// Compares the ledger with the checkpoint of a sink that was just opened. This changes
    /// nothing, so a standby does not disturb the active worker.
    pub(crate) async fn inspect(
        &mut self,
        sink: &mut impl Sink,
        stored: &mut Option<String>,
    ) -> Result<Status, SinkError> {
        self.observe(stored.as_deref()).await;
        if self.pending.is_none() {
            // Force a reload, because an operator's command may have updated the ledger meanwhile.
            self.log.release();
        }
        if let Some(why) = &self.unavailable {
            return Ok(Status::Unavailable(why.clone()));
        }
        let status = self.compare(stored.as_deref()).await?;
        if status != Status::Mismatched || stored.is_some() {
            return Ok(status);
        }
        // Read the checkpoint again: another worker may have started and written the ledger since
        // it was read.
        *stored = sink.checkpoint().await?;
        self.compare(stored.as_deref()).await
    }

    async fn compare(&mut self, stored: Option<&str>) -> Result<Status, SinkError> {
        let tag = stored.and_then(ledger::tag);
        self.inspected_tag.clone_from(&tag);
        let manifest = match self.log.store.load().await {
            Ok(loaded) => loaded.and_then(|loaded| Manifest::parse(&loaded.json).ok()),
            Err(StoreError::Corrupt) => None,
            Err(StoreError::Transient(why)) => return Err(retryable(why)),
            Err(StoreError::Unusable(why)) => return Ok(Status::Unavailable(why)),
        };
        self.was_shared = manifest.as_ref().is_some_and(|manifest| manifest.is_shared);
        let load = manifest
            .as_ref()
            .and_then(|manifest| manifest.load.as_ref());
        self.inspected_load = load.map(|load| load.id.clone());
        let Some(manifest) = manifest.filter(|manifest| !manifest.tables.is_empty()) else {
            return Ok(Status::Missing);
        };
        if manifest.belongs_to(tag.as_deref()) {
            self.lacks_stamp = manifest.stamp != self.log.stamp;
            let latest = manifest.latest;
            self.inspected_tables = manifest.tables;
            return Ok(Status::Valid { latest });
        }
        Ok(Status::Mismatched)
    }

    /// Confirms the pending batch in the ledger if the checkpoint `stored` shows that it was
    /// committed. If that fails, the batch's keys stay in doubt.
    pub(crate) async fn observe(&mut self, stored: Option<&str>) {
        let is_committed = |pending: &mut Pending| {
            stored.and_then(ledger::tag).as_ref() == Some(&pending.plan.tag)
        };
        if let Some(pending) = self.pending.take_if(is_committed)
            && let Err(error) = self.confirm(pending).await
        {
            self.log.release();
            if !matches!(error, Error::Displaced) {
                tracing::warn!(sink_id = %self.sink_id, "the ledger was not updated after a commit: {error}");
            }
        }
    }

    /// Records a batch in the ledger, and then writes it to the sink. Returns the sink's result, or
    /// a [`Report`] if a ledger error prevented the write.
    pub(crate) async fn write(
        &mut self,
        sink: &mut impl Sink,
        prepare: &Prepare,
        write: &Write,
        plan: &Plan,
        report: impl FnOnce(Report),
    ) -> Result<Result<(), SinkError>, Report> {
        // Without the box, the futures of callers would exceed the compiler's default depth limit.
        match Box::pin(self.try_write(sink, prepare, write, plan, report)).await {
            Ok(()) => Ok(Ok(())),
            Err(Error::Sink(error)) => Ok(Err(error)),
            Err(error) => self.recover(sink, write, plan, error).await,
        }
    }

    async fn try_write(
        &mut self,
        sink: &mut impl Sink,
        prepare: &Prepare,
        write: &Write,
        plan: &Plan,
        report: impl FnOnce(Report),
    ) -> Result<(), Error> {
        if self.unavailable.is_some() {
            return Err(Error::Outdated("the ledger is no longer maintained"));
        }
        let expected = write.expected.as_deref();
        let kept = self
            .pending
            .take()
            .filter(|pending| pending.plan.tag == plan.tag);
        let pending = match kept {
            Some(pending) => self.extend(pending, prepare, write, plan).await?,
            None => {
                let tag = expected.and_then(ledger::tag);
                self.fence(sink, expected).await?;
                if !write.info.snapshot_of.is_empty() {
                    // A new comparison with the ledger can give the batch other rows.
                    prepare.acknowledged.reset();
                    self.rejections = None;
                }
                let recorded = self.record(prepare, write, plan, tag);
                recorded.instrument(tracing::debug_span!("ledger")).await?
            }
        };
        let plan = &pending.plan.clone();
        let rejections = self
            .rejections
            .take()
            .filter(|rejections| rejections.tag == plan.tag);
        let rejections = self.rejections.insert(rejections.unwrap_or_else(|| {
            // Dead letters of a resync replace earlier ones only with the upsert envelope. With the
            // diff envelope, each one is a separate change.
            Arc::new(Rejections {
                tag: plan.tag.clone(),
                resync_of: plan.resync_of.clone(),
                are_repeated: self.envelope == Envelope::Upsert,
                log: prepare.dead_letters.clone(),
                keys: Default::default(),
            })
        }));
        let prepare = Prepare {
            dead_letters: rejections.clone(),
            ..prepare.clone()
        };
        let pending = self.pending.insert(pending);
        let (reader, prepared) = pending.batch(&prepare, write)?;
        let (is_teed, resends_until) = (!pending.teed.is_empty(), pending.resends_until);
        report(prepared);
        let mut reader = reader.for_target()?;
        reader.begin_attempt(write.info.rows);
        let resumes_events = self.sends_events && sink.checks_checkpoint_first();
        if self.is_leased || resumes_events {
            self.withhold(&mut reader, write, resends_until).await?;
        }

        self.check_ownership(sink, expected).await?;
        if self.is_leased {
            let written = pieces::write(sink, reader, Some(self), write);
            return written.instrument(tracing::info_span!("write")).await;
        }
        let hides_rows = resumes_events && reader.resume_events();
        if is_teed && !hides_rows {
            let (expected, next) = (write.expected.clone(), write.next.clone());
            let writing = |rows| sink.write(rows, expected, next);
            return Ok(self.tee(reader, write, writing).await?);
        }
        if let Some(pending) = self.pending.as_ref().filter(|_| is_teed) {
            // The sink will not pull every row of the snapshot, so the ledger reads it separately.
            let whole = pending.batch(&prepare, write)?.0;
            self.tee(whole, write, tee::drain).await?;
        }
        if resumes_events && self.envelope == Envelope::Upsert {
            return Ok(self.write_events(sink, reader, &prepare, write).await?);
        }
        let written = sink.write(Box::new(reader), write.expected.clone(), write.next.clone());
        Ok(written.instrument(tracing::info_span!("write")).await?)
    }

    /// Fails if another worker has replaced the checkpoint. Call this before every batch with rows,
    /// even if the ledger does not record the batch. A successor may have its own ledger, and
    /// assumes that older workers send no rows that they read after it took over.
    pub(crate) async fn check_ownership(
        &mut self,
        sink: &mut impl Sink,
        expected: Option<&str>,
    ) -> Result<(), SinkError> {
        let is_checked = self.is_transactional || sink.checks_checkpoint_first();
        let skips = has_ledger_bug(LedgerBug::NoSecondRead) || has_ledger_bug(LedgerBug::NoFence);
        if is_checked || skips {
            return Ok(());
        }
        check_checkpoint(sink, expected).await
    }

    /// Takes over the ledger from any earlier worker. Fails if this worker no longer owns the
    /// checkpoint, or if a newer worker updates the ledger concurrently.
    async fn fence(&mut self, sink: &mut impl Sink, expected: Option<&str>) -> Result<(), Error> {
        let is_unchecked = has_ledger_bug(LedgerBug::NoFence);
        if self.log.is_fenced_in() && !is_unchecked {
            return Ok(());
        }
        let loaded = self.log.store.load().await;
        if !is_unchecked {
            check_checkpoint(sink, expected).await?;
        }
        if loaded == Err(StoreError::Corrupt) {
            self.log.store.remove().await?;
            return self.log.fence(None).await;
        }
        self.log.fence(loaded?).await
    }

    /// Maps a ledger error, which occurred before the batch could commit, to a retry, a restart or a
    /// failure.
    async fn recover(
        &mut self,
        sink: &mut impl Sink,
        write: &Write,
        plan: &Plan,
        error: Error,
    ) -> Result<Result<(), SinkError>, Report> {
        self.pending = None;
        let message = error.to_string();
        // An event sink, or a sink with a shared target, needs its ledger to recover when the
        // view's history has a gap. Such a sink fails instead of dropping the ledger.
        let must_keep = self.shares_target || (self.sends_events && plan.mode == Mode::Append);
        let (clears, report) = match error {
            Error::Displaced => {
                let checked = check_checkpoint(sink, write.expected.as_deref()).await;
                return Ok(checked.and(Err(retryable(message))));
            }
            Error::Sink(error) => return Ok(Err(error)),
            Error::Store(StoreError::Transient(_)) => {
                self.log.release();
                return Ok(Err(retryable(message)));
            }
            Error::Spill(why) => (false, Report::SpillFailed(why)),
            Error::Outdated(_) => (false, Report::Restart(message)),
            Error::CannotResync(_) if must_keep => {
                let advice =
                    "To continue by resending every row instead, run `mz-wasm-sink resnapshot`";
                (false, Report::Failed(format!("{message}. {advice}")))
            }
            Error::Store(StoreError::Corrupt) | Error::CannotResync(_) => {
                (true, Report::Restart(message))
            }
            _ if must_keep => (false, Report::Failed(message)),
            _ => {
                self.unavailable = Some(message.clone());
                (true, Report::Restart(message))
            }
        };
        if clears {
            self.clear(sink, write.expected.as_deref()).await;
        }
        self.log.release();
        Err(report)
    }

    /// Empties the ledger, unless a newer worker has taken it over. In that case, pages that seem
    /// lost may just have been merged by that worker. Errors are ignored: if clearing fails, the
    /// error that prompted it occurs again.
    async fn clear(&mut self, sink: &mut impl Sink, expected: Option<&str>) {
        if self.fence(sink, expected).await.is_ok()
            && let Err(Error::Store(StoreError::Corrupt)) = self.log.clear(|_| false).await
        {
            drop(self.log.store.remove().await);
        }
    }
}

/// Fails with a conflict if a checkpoint other than `expected` is stored. A missing checkpoint
/// passes: it does not indicate a successor, and a sink that never stores one must keep working.
pub(crate) async fn check_checkpoint(
    sink: &mut impl Sink,
    expected: Option<&str>,
) -> Result<(), SinkError> {
    let found = sink.checkpoint().await?;
    if found.is_none() || found.as_deref() == expected {
        Ok(())
    } else {
        Err(SinkError::Conflict(found))
    }
}

fn retryable(message: String) -> SinkError {
    SinkError::Retryable(Failure {
        code: "ledger".into(),
        message,
        retry_after_ms: None,
    })
}
