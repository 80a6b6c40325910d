//! Stores the [ledger](mz_sink_core::ledger), the record of delivered rows. The module `delivery`
//! updates it before and after each of the sink's writes.
//!
//! ```text
//!   take over ──> record the batch ──> (the sink writes) ──> confirm, merge
//!                 (a resync compares here)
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
mod leftovers;
mod letters;
mod log;
mod lookup;
mod memory;
mod migration;
mod options;
mod overtaken;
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
mod withheld;

use std::collections::BTreeMap;
use std::sync::Arc;

use mz_sink_core::batch::{Failure, SinkError};
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::ledger::{self, Corrupt, Manifest, Mode, Plan, Report, Status, Table};
use mz_sink_core::owner::Stamp;
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::{SessionConfig, Write};
use mz_sink_core::types::{Envelope, Timestamp};
use mz_sink_message::{Message, command};

pub use memory::MemoryLedger;
pub use options::{LedgerOptions, ReadDeadLetters};
pub(crate) use overtaken::LateDeletes;
pub(crate) use spool::is_spooled;
pub use store::{LedgerStore, StoreError, StoreFuture, StoredManifest, Update};
pub(crate) use tee::Tee;
pub(crate) use withheld::Withheld;

use crate::batch::{BatchReader, PulledChunks};
use doubt::Replayed;
use log::Log;
use pending::Pending;
use rejections::Rejections;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the sink failed")]
    Sink(SinkError),
    #[error("{}", self.message())]
    Store(#[from] StoreError),
    #[error("another worker has taken over the ledger")]
    Displaced,
    #[error("{}", self.message())]
    Full(u64),
    /// The ledger is not in the state that the session assumed, so the session must inspect it
    /// again.
    #[error("{0}")]
    Outdated(&'static str),
    /// A command must record its rows in a ledger that it cannot open.
    #[error("{}", self.message())]
    Unavailable,
    #[error("{}", self.message())]
    CannotResync(Message),
    #[error("the difference could not be spilled to disk: {0}")]
    Spill(String),
    #[error("the ledger cannot be updated, because the dead letters cannot be read: {0}")]
    DeadLetters(String),
    #[error("the next checkpoint must record that a put was refused")]
    PutRefused,
}

impl Error {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::Store(error) => error.message(),
            Self::Full(value) => Message::new(format!(
                "the ledger would exceed ledger.max_size ({value} bytes)"
            ))
            .advise("raise that setting"),
            Self::CannotResync(why) => why.clone().after("cannot resync, because "),
            Self::Unavailable => crate::writer::no_ledger(),
            other => Message::new(other),
        }
    }
}

const MISMATCHED: Error = Error::Outdated("the ledger no longer matches the checkpoint");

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

/// What a writer does after a ledger error.
pub(crate) enum Recovery {
    Retry,
    /// Retries, unless the checkpoint shows that another worker has taken over.
    RetryIfOwner,
    Report(Report),
    /// Calls [`Ledger::give_up`] first.
    ClearAndReport(Report),
}

/// Sees the rows that a sink pulls during a write, so that the ledger can record them meanwhile.
pub(crate) enum Follower {
    Tee(Tee),
    Acknowledgements(PulledChunks),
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
    /// Whether the last inspection found a valid ledger whose overtaken puts need a resync.
    needs_resync: bool,
    /// The ledger's time at the first write of an operator's command.
    command_start: Option<Timestamp>,
    dead_letters: ReadDeadLetters,
    pub(crate) sink_id: String,
    envelope: Envelope,
    mode: DeliveryMode,
    /// Whether the stored ledger marked the target as shared when the sink was last opened.
    pub(crate) was_shared: bool,
    /// Whether a leased sink's automatic snapshots delete only the keys in this ledger.
    pub(crate) spares_other_rows: bool,
    /// Whether the sink needs this ledger only if it reports a shared table.
    pub(crate) is_for_shared_tables: bool,
    /// The views whose snapshots cannot delete all rows that have left them.
    leftovers: Vec<String>,
    /// Identifies the target of a leased sink.
    leased_target: Option<String>,
    pairs_rows: bool,
    /// Whether the sink leaves its records in the target.
    pub(crate) never_deletes: bool,
    memory: usize,
    spill: u64,
    pending: Option<Pending>,
    rejections: Option<Arc<Rejections>>,
    /// The events of the current replay that are the last changes of their keys.
    replayed: Vec<Replayed>,
    /// The reason why the ledger was disabled for this worker, if it was.
    unavailable: Option<Message>,
}

impl Ledger {
    pub(crate) fn new(
        options: LedgerOptions,
        config: &SessionConfig,
        spec: &SinkSpec,
        seed: u64,
    ) -> Self {
        let mode = spec.mode;
        let mut log = Log::new(options.store, seed, options.max_bytes);
        log.may_be_shared = options.may_be_shared;
        Self {
            log,
            lacks_stamp: false,
            inspected_tag: None,
            inspected_tables: BTreeMap::new(),
            inspected_load: None,
            needs_resync: false,
            command_start: None,
            dead_letters: options.dead_letters,
            sink_id: config.sink_id.clone(),
            envelope: config.envelope,
            mode,
            pairs_rows: spec.pairs_rows,
            never_deletes: spec.never_deletes,
            was_shared: false,
            spares_other_rows: spec.schema.spares_other_rows()
                && config.envelope == Envelope::Upsert,
            is_for_shared_tables: !spec.keeps_ledger(),
            leftovers: Vec::new(),
            leased_target: spec.schema.leased_target().map(str::to_owned),
            memory: config.memory_bytes,
            spill: config.spill_bytes,
            pending: None,
            rejections: None,
            replayed: Vec::new(),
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

    /// Stores an empty ledger if there is none, and returns whether that was so. `had_one` says whether
    /// the sink had a ledger before. After an error, the first batch creates the ledger.
    pub(crate) async fn create(&mut self, had_one: bool) -> bool {
        let is_absent = matches!(self.load().await, Ok(None));
        if is_absent && self.log.fence(None).await.is_ok() {
            if had_one {
                self.log.manifest.may_lack_keys = true;
                drop(self.log.publish(0, true).await);
            }
            self.log.release();
        }
        is_absent
    }

    /// Compares the ledger with the checkpoint of a sink that was just opened. This changes
    /// nothing, so a standby does not disturb the active worker.
    pub(crate) async fn inspect(&mut self, stored: Option<&str>) -> Result<Status, SinkError> {
        self.observe(stored).await;
        self.needs_resync = false;
        if self.pending.is_none() {
            // Force a reload, because an operator's command may have updated the ledger meanwhile.
            self.log.release();
        }
        if let Some(why) = &self.unavailable {
            return Ok(Status::Unavailable(why.clone()));
        }
        let tag = stored.and_then(ledger::tag);
        self.inspected_tag.clone_from(&tag);
        let manifest = match self.log.store.load().await {
            Ok(loaded) => loaded.and_then(|loaded| Manifest::parse(&loaded.json).ok()),
            Err(StoreError::Corrupt) => None,
            Err(StoreError::Transient(why)) => return Err(retryable(why)),
            Err(StoreError::Unusable(why)) => return Ok(Status::Unavailable(why)),
        };
        self.was_shared = manifest.as_ref().is_some_and(|manifest| manifest.is_shared);
        let load_id = |manifest: &Manifest| Some(manifest.load.as_ref()?.id.clone());
        self.inspected_load = manifest.as_ref().and_then(load_id);
        let Some(manifest) = manifest.filter(|manifest| !manifest.tables.is_empty()) else {
            return Ok(Status::Missing);
        };
        if manifest.belongs_to(tag.as_deref()) {
            self.lacks_stamp = manifest.stamp != self.log.stamp;
            let latest = manifest.latest;
            self.needs_resync = manifest.overtaken.is_some_and(|puts| puts.needs_resync);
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

    /// Whether the sink's rows are marked piece by piece, and not as a whole batch.
    pub(crate) fn marks_pieces(&self) -> bool {
        self.mode.is_leased() && self.envelope == Envelope::Upsert
    }

    /// Whether this writer has taken over the ledger.
    pub(crate) fn is_owned(&self) -> bool {
        self.log.is_fenced_in()
    }

    /// Loads the manifest for [`Self::take_over`].
    pub(crate) async fn load(&mut self) -> Result<Option<StoredManifest>, StoreError> {
        self.log.store.load().await
    }

    /// Fences earlier workers. The caller must have found its checkpoint still stored after the
    /// manifest was `loaded`.
    pub(crate) async fn take_over(
        &mut self,
        loaded: Result<Option<StoredManifest>, StoreError>,
    ) -> Result<(), Error> {
        if loaded == Err(StoreError::Corrupt) {
            self.log.store.remove().await?;
            return self.log.fence(None).await;
        }
        self.log.fence(loaded?).await
    }

    /// Attaches a follower to the `rows` of the pending batch, if it needs one.
    pub(crate) fn attach(
        &self,
        rows: &mut BatchReader,
        write: &Write,
        keeps_progress: bool,
    ) -> Option<Follower> {
        if !self.pending.as_ref()?.teed.is_empty() {
            return Some(Follower::Tee(self.tee(rows, write)));
        }
        let confirms = keeps_progress && self.mode.sends_events();
        (confirms && self.envelope == Envelope::Upsert)
            .then(|| Follower::Acknowledgements(rows.keep_pulled()))
    }

    /// Forgets the pending batch after `error`, and decides how to continue.
    pub(crate) fn recover(&mut self, plan: &Plan, error: Error) -> Recovery {
        self.pending = None;
        let message = error.message();
        // An event sink, or a sink with a shared target, needs its ledger to recover when the
        // view's history has a gap. Such a sink fails instead of dropping the ledger.
        let must_keep =
            self.mode.shares_target() || (self.mode.sends_events() && plan.mode == Mode::Append);
        let recovery = match error {
            Error::Displaced => return Recovery::RetryIfOwner,
            Error::Sink(_) | Error::Store(StoreError::Transient(_)) => Recovery::Retry,
            Error::Spill(why) => Recovery::Report(Report::SpillFailed(why)),
            Error::Outdated(_) | Error::Unavailable => Recovery::Report(Report::Restart(message)),
            Error::CannotResync(_) if must_keep => {
                Recovery::Report(Report::Failed(message.advise_with(
                    "To continue by resending every row instead, run {}",
                    [command("resnapshot")],
                )))
            }
            Error::Store(StoreError::Corrupt) | Error::CannotResync(_) => {
                return Recovery::ClearAndReport(Report::Restart(message));
            }
            _ if must_keep => Recovery::Report(Report::Failed(message)),
            _ => {
                self.unavailable = Some(message.clone());
                return Recovery::ClearAndReport(Report::Restart(message));
            }
        };
        self.log.release();
        recovery
    }

    /// Releases the ledger, and first empties it if this writer `is_owner`. Errors are ignored: if
    /// clearing fails, the error that prompted it occurs again.
    pub(crate) async fn give_up(&mut self, is_owner: bool) {
        if is_owner && let Err(Error::Store(StoreError::Corrupt)) = self.log.clear(|_| false).await
        {
            drop(self.log.store.remove().await);
        }
        self.log.release();
    }
}

pub(crate) fn retryable(message: Message) -> SinkError {
    SinkError::Retryable(Failure {
        code: "ledger".into(),
        message,
        retry_after_ms: None,
    })
}
