//! What goes into the session and what comes out of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{OnHistoryLoss, SessionError};
use crate::batch::{BatchInfo, SinkError};
use crate::budget::Demand;
use crate::catalog::{Change, Frontiers, LookUpResult, Names, ObjectName, Table};
use crate::chunk::Chunk;
use crate::duplicates::ResolvedViolations;
use crate::hold::HoldTarget;
use crate::ledger::{self, Gap};
use crate::release::{Segment, SegmentId, Start};
use crate::server_error::ServerError;
use crate::types::{Frontier, Timestamp, View};

/// What happened.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event {
    /// Answers [`Command::Source`].
    Source {
        /// Which connection.
        connection: usize,
        /// The result.
        event: SourceEvent,
    },
    /// The response to [`Command::Catalog`].
    Catalog {
        /// The id of the request.
        id: u64,
        /// The result.
        response: CatalogResponse,
    },
    /// The response to [`Command::HoldHistory`], repeated when a lost hold is replaced: the time from
    /// which all objects are held, or `None` if they could not be.
    HistoryHeld(Option<Timestamp>),
    /// Answers [`Command::OpenSink`].
    SinkOpened(Result<Option<String>, SinkError>),
    /// Answers [`Command::Write`].
    Written(Result<(), SinkError>),
    /// Answers [`Command::ReadCheckpoint`].
    CheckpointRead(Result<Option<String>, SinkError>),
    /// Answers [`Command::Maintain`].
    Maintained(Result<(), SinkError>),
    /// The sink needs rows of a streamed snapshot. This replaces any earlier request.
    RowsWanted {
        /// The position of the first, counted over the write's streamed segments.
        row: u64,
        /// About how many bytes.
        max_bytes: usize,
    },
    /// [`Command::Spill`] failed: the disk is full or gone.
    SpillFailed(String),
    /// Answers [`Command::DeadLetter`]. After an error, no later frontier may be committed.
    DeadLettered(Result<(), String>),
    /// The first release's form of [`Self::DeadLettered`] with an error.
    DeadLetterFailed(String),
    /// What the driver has found in the ledger. Internal.
    #[doc(hidden)]
    Ledger(ledger::Report),
    /// The response to [`Command::SumLedger`] with this id, or why the ledger has no sums. Internal.
    #[doc(hidden)]
    LedgerSummed(u64, Result<ledger::BucketSums, String>),
    /// Precedes a successful [`Self::SinkOpened`]: what the next claim records. An error
    /// replaces the result of any call to the sink, and ends the session. Internal.
    #[doc(hidden)]
    State(Result<crate::owner::Claim, SessionError>),
    /// The response to [`Command::WatchNames`], repeated after each change: the objects that have the
    /// names now, except for tables that have gained a column. Internal.
    #[doc(hidden)]
    Names(Arc<Names>),
    /// The time given by `Session::poll_timeout` has come.
    Timeout,
    /// An operator asks for a clean end.
    Shutdown,
}

/// The result of a [`SourceCommand`].
#[derive(Debug)]
pub enum SourceEvent {
    /// Answers [`SourceCommand::Connect`].
    Connected(Result<(), ServerError>),
    /// Answers [`SourceCommand::Run`].
    Ran(Result<Table, ServerError>),
    /// Answers [`SourceCommand::Fetch`], after its rows went to `Session::handle_rows`.
    Fetched(Result<(), ServerError>),
}

impl SourceEvent {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Connected(_) => "Connected",
            Self::Ran(_) => "Ran",
            Self::Fetched(_) => "Fetched",
        }
    }
}

/// A command for the driver. Each connection, the sink and the disk run their own commands one at a
/// time and in order, and all of them run concurrently. A [`Command::Write`] is returned only when
/// all earlier dead letters are durable.
#[derive(Debug)]
#[non_exhaustive]
pub enum Command {
    /// For a connection to Materialize.
    Source {
        /// Which one: the index of the view, or the number of views for the side connection.
        connection: usize,
        /// What.
        command: SourceCommand,
    },
    /// Read the catalog together with other sessions. This replaces any earlier request.
    Catalog {
        /// Comes back in the response.
        id: u64,
        /// What to read.
        request: CatalogRequest,
    },
    /// Hold the history of exactly these objects from `Session::resume_point` on.
    HoldHistory(Vec<HoldTarget>),
    /// Sink: (re-)open it for these views.
    OpenSink {
        /// Columns and keys.
        views: Arc<[View]>,
    },
    /// Sink: write a batch and replace the checkpoint.
    Write(Box<Write>),
    /// [`Command::Write`] of a batch that the ledger records. Internal.
    #[doc(hidden)]
    WriteWithLedger(Box<Write>, ledger::Plan),
    /// Add up the ledger's digests. This may be queued with a call to the sink. Internal.
    #[doc(hidden)]
    SumLedger(ledger::SumRequest),
    /// Watch exactly these names. Internal.
    #[doc(hidden)]
    WatchNames(WatchedNames),
    /// Reserve a part of the memory budget for a connection, and then call
    /// `Session::handle_reserved`. Internal.
    #[doc(hidden)]
    Reserve(usize, Demand),
    /// Release the reservation of a connection, or stop waiting for it. Internal.
    #[doc(hidden)]
    Release(usize),
    /// The response to [`Event::RowsWanted`].
    Rows(StreamedRows),
    /// Sink: read the checkpoint back.
    ReadCheckpoint,
    /// Sink: run its maintenance.
    Maintain {
        /// The committed frontier.
        committed: Frontier,
    },
    /// Disk: store these rows until [`Command::Forget`].
    Spill {
        /// Their id.
        id: SegmentId,
        /// The rows.
        chunk: Arc<Chunk>,
    },
    /// Disk: these rows are no longer needed.
    Forget {
        /// Ids of spilled rows.
        ids: Vec<SegmentId>,
    },
    /// Disk: write rows durably to the dead-letter log. This must finish before the next disk
    /// command, which may delete those of the rows that were spilled.
    DeadLetter(Box<DeadLetter>),
    /// Disk: remove these dead letters, and respond with [`Event::DeadLettered`]. Internal.
    #[doc(hidden)]
    ClearViolations(ResolvedViolations),
    /// Report something to people and metrics.
    Tell(Notice),
    /// The end: close the sink if it is open. Nothing follows.
    Stop(Outcome),
}

impl Command {
    pub(super) fn is_write(&self) -> bool {
        matches!(self, Self::Write(_) | Self::WriteWithLedger(..))
    }
}

/// Consecutive segments, each with the position of its first row, or why they cannot be read.
/// Spilled ones stay readable until the next request.
pub type StreamedRows = Result<Vec<(u64, Segment)>, String>;

/// A catalog read that can be batched with those of other sessions.
#[derive(Debug)]
pub enum CatalogRequest {
    /// Look these objects up now.
    LookUp(Vec<ObjectName>),
    /// Include these catalog ids in the next periodic poll that succeeds.
    Poll(Vec<String>),
}

/// The result of a [`CatalogRequest`].
#[derive(Debug)]
pub enum CatalogResponse {
    /// A result for each name, in order.
    LookedUp(Result<Vec<LookUpResult>, ServerError>),
    /// Frontiers and names by catalog id. An id without a name was dropped.
    Polled(Arc<BTreeMap<String, Frontiers>>, Arc<Names>),
}

/// What a session needs to notice in the catalog. Internal.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchedNames {
    pub names: Vec<[String; 3]>,
    /// The number of columns of each object that `ALTER TABLE` could extend, by catalog id.
    pub tables: BTreeMap<String, usize>,
}

/// What is to be done with a connection.
#[derive(Debug)]
pub enum SourceCommand {
    /// Open it.
    Connect,
    /// Run one statement and collect its rows.
    Run {
        /// The SQL text.
        sql: String,
    },
    /// Run a FETCH, handing rows on as they come.
    Fetch {
        /// The SQL text.
        sql: String,
        /// The server counts as dead if it sends neither a row nor an end for this long.
        silence: Duration,
    },
    /// Close it, and ignore what it still sends.
    Disconnect,
}

/// Rows that never reach the target.
#[derive(Debug)]
pub struct DeadLetter {
    /// The views that the rows are of.
    pub views: Arc<[View]>,
    /// The rows.
    pub segments: Vec<Segment>,
    /// Why, in a word: `key-violation`, or the code of the failure.
    pub category: String,
    /// Why, in a sentence. Never contains values.
    pub message: String,
}

/// One write.
#[derive(Debug)]
pub struct Write {
    /// What the sink gets to know about the batch. `rows` is counted before netting.
    pub info: BatchInfo,
    /// The views that the rows are of.
    pub views: Arc<[View]>,
    /// The rows: view by view, each in time order.
    pub segments: Vec<Segment>,
    /// Whether to keep only the last change per key.
    pub net: bool,
    /// The text that must be stored.
    pub expected: Option<String>,
    /// The text to store.
    pub next: String,
}

/// How a session ended.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The stream ended and everything is committed.
    Finished,
    /// On request; what was in flight is committed.
    ShutDown,
    /// An error that the session cannot handle itself.
    Failed(SessionError),
}

/// A report to people and metrics. Never contains values.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Notice {
    /// The object was found.
    Resolved {
        /// Its full name.
        object: String,
        /// Its catalog id.
        id: String,
    },
    /// No key is configured, so the one that Materialize has proved is used.
    KeyInferred {
        /// The object.
        object: String,
        /// The columns.
        key: Vec<String>,
    },
    /// Materialize has not proved the configured key unique, and it is not watched.
    KeyNotProved {
        /// The object.
        object: String,
        /// The columns.
        key: Vec<String>,
    },
    /// Materialize has not proved the configured key unique, so it is watched. Internal.
    #[doc(hidden)]
    KeyWatched { object: String, key: Vec<String> },
    /// Some columns stay in text form, or might be NULL although the sink declares otherwise. Internal.
    #[doc(hidden)]
    TextValues { object: String, warning: String },
    /// The object retains too little history, so the host holds it while it runs.
    HoldingHistory {
        /// The object.
        object: String,
        /// What happens after a stop.
        policy: OnHistoryLoss,
    },
    /// The subscription is alive, and nothing can change before the next scheduled refresh.
    AwaitingRefresh {
        /// The time of that refresh.
        frontier: Frontier,
    },
    /// Everything is committed and the objects can never change, so only their names are watched.
    #[doc(hidden)]
    AwaitingReplacement,
    /// Keys are duplicated, and get no dead letters because too many others have one. Internal.
    #[doc(hidden)]
    UnlistedDuplicates { object: String, keys: u64 },
    /// The object computes an error. It is read again once it is healthy.
    ViewFailed {
        /// The object.
        object: String,
    },
    /// Something about the object is not as it was in the checkpoint, within what is allowed.
    ObjectChanged {
        /// The object.
        object: String,
        /// What.
        change: Change,
    },
    /// The history since the last commit is gone, and the policy says how to continue.
    HistoryLost {
        /// The object.
        object: String,
        /// What is done about it.
        policy: OnHistoryLoss,
    },
    /// The history since the last commit is gone, and the sink gets the difference. Internal.
    #[doc(hidden)]
    Resyncing {
        /// The object.
        object: String,
    },
    /// A resync is impossible, so the object gets a snapshot. Internal.
    #[doc(hidden)]
    SnapshotInstead {
        /// The object.
        object: String,
    },
    /// The predicates for a large view were chosen. Internal.
    #[doc(hidden)]
    ReadPlanned { object: String, plan: ReadPlan },
    /// A gap was closed. Internal.
    #[doc(hidden)]
    GapClosed(Gap),
    /// The last gap, as the claimed checkpoint records it. Internal.
    #[doc(hidden)]
    EarlierGap(Gap),
    /// The ledger does not describe the target. Internal.
    #[doc(hidden)]
    LedgerInvalid(ledger::Status),
    /// All views are read to rebuild the ledger. Internal.
    #[doc(hidden)]
    RebuildingLedger,
    /// The ledger describes the target again. Internal.
    #[doc(hidden)]
    LedgerRebuilt,
    /// An event sink has found no checkpoint. Internal.
    #[doc(hidden)]
    StartingAfresh,
    /// A read starts although the memory budget has no room, before its history expires. Internal.
    #[doc(hidden)]
    QueueSkipped,
    /// A read is so slow that it no longer counts against the memory budget. Internal.
    #[doc(hidden)]
    ReservationExpired,
    /// How long the sink could stop now and still go on from its last commit.
    Margin {
        /// The object.
        object: String,
        /// In milliseconds; a resume is not possible once it is negative.
        margin_ms: i64,
        /// Whether a failure may last longer than this.
        is_low: bool,
    },
    /// It was not possible to find out how far the history reaches back.
    MarginUnknown {
        /// Why.
        error: ServerError,
    },
    /// A batch was given up and is in the dead-letter log.
    Skipped {
        /// Its rows.
        rows: u64,
        /// Everything below it was committed before.
        lower: Frontier,
        /// The frontier after it.
        upper: Frontier,
        /// Why.
        error: SessionError,
    },
    /// The component is not the one that wrote the checkpoint.
    ComponentChanged {
        /// Digest in the checkpoint.
        from: String,
        /// Digest now.
        to: String,
    },
    /// This worker has its epoch.
    Claimed {
        /// The epoch.
        epoch: u64,
        /// Committed so far.
        frontier: Option<Frontier>,
    },
    /// A SUBSCRIBE was declared.
    Subscribing {
        /// The object.
        object: String,
        /// From where.
        start: Start,
    },
    /// A batch is committed.
    Committed {
        /// Rows before netting.
        rows: u64,
        /// Their size in memory.
        bytes: u64,
        /// The committed frontier.
        frontier: Frontier,
    },
    /// Something failed and is tried again.
    Retrying {
        /// What went wrong, with the next step.
        error: SessionError,
        /// After how long.
        wait: Duration,
        /// Failures in a row so far.
        failures: u32,
        /// Whether this worker has not committed anything yet: the same batch may have failed
        /// before it started.
        is_first: bool,
    },
    /// The sink's maintenance failed. It runs again after the usual interval.
    MaintenanceFailed {
        /// Why.
        error: SessionError,
    },
    /// The sink did not answer within the time limit for a request to stop.
    NotAwaited,
    /// Another worker writes to the target, so this one waits.
    StandingBy {
        /// The epoch of the other worker.
        epoch: u64,
        /// This worker takes over when the other one has committed nothing for so long.
        patience: Duration,
    },
    /// A command has taken the sink. The worker goes on after it.
    TakenByCommand {
        /// The epoch of the command.
        epoch: u64,
    },
    /// A volatile target has lost commits. The worker continues from what it holds now.
    TargetLostData,
    /// Another worker has written between our look at the checkpoint and our claim.
    ClaimLost {
        /// The epoch of that worker.
        epoch: u64,
    },
}

/// How a large view is read. Internal.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadPlan {
    /// Only the buckets that differ from the ledger, which have this many rows.
    Buckets { differing: usize, rows: u64 },
    /// All rows although it is a resync, for this reason.
    Whole(String),
    /// In this many slices by range.
    Ranges(u64),
    /// In slices by hash although the key allows ranges, for this reason.
    Hash(String),
}
