//! The session's inputs (events) and outputs (commands and notices).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::SessionError;
use crate::batch::{BatchInfo, SinkError};
use crate::budget::Demand;
use crate::catalog::{Change, Frontiers, LookUpResult, Names, ObjectName, Table};
use crate::checkpoint::StoredPause;
use crate::chunk::Chunk;
use crate::duplicates::ResolvedViolations;
use crate::hold::HoldTarget;
use crate::ledger::{self, Gap};
use crate::recovery::Recovery;
use crate::release::{Segment, SegmentId, Start};
use crate::server_error::ServerError;
use crate::types::{Frontier, Timestamp, View};

/// An input to the session: the result of a command, a timeout or a request.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event {
    /// The response to [`Command::Source`].
    Source {
        /// The index of the connection that ran the command.
        connection: usize,
        /// The result of the command.
        event: SourceEvent,
    },
    /// The response to [`Command::Catalog`].
    Catalog {
        /// The id of the request.
        id: u64,
        /// The result of the lookup or poll.
        response: CatalogResponse,
    },
    /// The response to [`Command::HoldHistory`]. It is sent again whenever a lost hold is replaced.
    /// Contains the timestamp from which the history of all objects is held, or `None` if holding
    /// failed.
    HistoryHeld(Option<Timestamp>),
    /// The response to [`Command::OpenSink`], with the stored checkpoint text if there is any.
    SinkOpened(Result<Option<String>, SinkError>),
    /// The response to [`Command::Write`].
    Written(Result<(), SinkError>),
    /// The response to [`Command::ReadCheckpoint`], with the stored checkpoint text if there is
    /// any.
    CheckpointRead(Result<Option<String>, SinkError>),
    /// The response to [`Command::Maintain`].
    Maintained(Result<(), SinkError>),
    /// The sink needs rows of a streamed snapshot. This replaces any earlier request.
    RowsWanted {
        /// The position of the first requested row, counted across all streamed segments of the
        /// current write.
        row: u64,
        /// The approximate size limit of the response, in bytes.
        max_bytes: usize,
    },
    /// [`Command::Spill`] failed, for example because the disk is full.
    SpillFailed(String),
    /// The response to [`Command::DeadLetter`]. After an error, no later frontier may be committed.
    DeadLettered(Result<(), String>),
    /// A report from the driver about the state of the ledger.
    Ledger(ledger::Report),
    /// The response to the [`Command::SumLedger`] with this id: the ledger's sums per hash bucket,
    /// or the reason why they are unavailable.
    LedgerSummed(u64, Result<ledger::BucketSums, String>),
    /// The owner and binding to record in the checkpoint when the session next claims an epoch.
    /// `Ok` is sent just before a successful [`Self::SinkOpened`]. `Err` can replace the result of
    /// any sink call, and ends the session.
    State(Result<crate::owner::Claim, SessionError>),
    /// The response to [`Command::WatchNames`], sent again after each change. Lists the objects
    /// that currently have the watched names, omitting tables that have gained a column.
    Names(Arc<Names>),
    /// The writer for which this worker stands by is at work, although its checkpoint is unchanged.
    /// Sent just before [`Self::SinkOpened`].
    ClaimRenewed,
    /// Another writer has replaced the checkpoint while a write waits for its retry.
    ClaimReplaced,
    /// The time returned by `Session::poll_timeout` has been reached.
    Timeout,
    /// An operator has requested a graceful shutdown.
    Shutdown,
}

/// The result of a [`SourceCommand`].
#[derive(Debug)]
pub enum SourceEvent {
    /// The response to [`SourceCommand::Connect`].
    Connected(Result<(), ServerError>),
    /// The response to [`SourceCommand::Run`].
    Ran(Result<Table, ServerError>),
    /// The response to [`SourceCommand::Fetch`], sent after all its rows were passed to
    /// `Session::handle_rows`.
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

/// A command for the driver to execute. The driver has one queue per connection, one for the sink
/// and one for the disk. Commands within a queue run one at a time and in order, and the queues run
/// concurrently. The session emits a [`Command::Write`] only when all earlier dead letters are
/// durable.
#[derive(Debug)]
#[non_exhaustive]
pub enum Command {
    /// Run a command on a connection to Materialize.
    Source {
        /// The index of the connection. Each view's connection has the index of that view. The next
        /// index after the last view is the connection for history holds and catalog polls.
        connection: usize,
        /// The command to run on the connection.
        command: SourceCommand,
    },
    /// Read the catalog, in a batch with other sessions. This replaces any earlier request.
    Catalog {
        /// The request id, which [`Event::Catalog`] echoes.
        id: u64,
        /// The lookup or poll to perform.
        request: CatalogRequest,
    },
    /// Keep the history of exactly these objects readable, starting at `Session::resume_point`.
    HoldHistory(Vec<HoldTarget>),
    /// Open or reopen the sink for these views.
    OpenSink {
        /// The views, with their columns and keys.
        views: Arc<[View]>,
    },
    /// Have the sink write a batch and replace the checkpoint.
    Write(Box<Write>),
    /// Like [`Command::Write`], but also record the batch in the ledger.
    WriteWithLedger(Box<Write>, ledger::Plan),
    /// Sum the ledger's row digests per hash bucket, for comparison with the server's sums. The
    /// driver may run this in the same queue as the sink's calls.
    SumLedger(ledger::SumRequest),
    /// Watch exactly these object names for changes, and report them with [`Event::Names`].
    WatchNames(WatchedNames),
    /// Reserve a part of the memory budget for a connection, and then call
    /// `Session::handle_reserved`.
    Reserve(usize, Demand),
    /// Release the reservation of a connection, or stop waiting for it.
    Release(usize),
    /// The response to [`Event::RowsWanted`].
    Rows(StreamedRows),
    /// Have the sink read the stored checkpoint, to learn the outcome of a write.
    ReadCheckpoint,
    /// Have the sink run its periodic maintenance.
    Maintain {
        /// The committed frontier.
        committed: Frontier,
    },
    /// Store these rows on disk until [`Command::Forget`] names them.
    Spill {
        /// The id of the segment that the rows belong to.
        id: SegmentId,
        /// The rows to store.
        chunk: Arc<Chunk>,
    },
    /// Delete spilled rows from disk.
    Forget {
        /// The ids of the spilled segments to delete.
        ids: Vec<SegmentId>,
    },
    /// Write rows durably to the dead-letter log. This must finish before the next disk command,
    /// which may delete the spilled segments that contain the rows.
    DeadLetter(Box<DeadLetter>),
    /// Remove the dead letters of these resolved key violations, and respond with
    /// [`Event::DeadLettered`]. Runs in the disk's queue.
    ClearViolations(ResolvedViolations),
    /// Report a notice in logs and metrics.
    Tell(Notice),
    /// End the session, and close the sink if it is open. This is always the last command.
    Stop(Outcome),
}

/// The response to a request for rows of a streamed snapshot: consecutive segments, each with the
/// position of its first row, or an error message. Spilled segments stay readable until the next
/// request.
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
    /// One lookup result for each requested name, in order.
    LookedUp(Result<Vec<LookUpResult>, ServerError>),
    /// The objects' frontiers and names, by catalog id. An id that has no name belongs to a dropped
    /// object.
    Polled(Arc<BTreeMap<String, Frontiers>>, Arc<Names>),
}

/// The catalog entries whose changes the driver reports to a session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchedNames {
    /// The database, the schema and the name of each entry.
    pub names: Vec<[String; 3]>,
    /// The number of columns of each object that `ALTER TABLE` could extend, by catalog id.
    pub tables: BTreeMap<String, usize>,
}

/// An operation on one connection to Materialize.
#[derive(Debug)]
pub enum SourceCommand {
    /// Open the connection.
    Connect,
    /// Run one statement and collect its rows.
    Run {
        /// The SQL text.
        sql: String,
    },
    /// Run a FETCH, and pass its rows to `Session::handle_rows` as they arrive.
    Fetch {
        /// The SQL text.
        sql: String,
        /// The read timeout: the connection counts as dead if the server neither sends a row nor
        /// completes the statement for this long.
        silence: Duration,
    },
    /// Close the connection, and discard any responses that are still outstanding.
    Disconnect,
}

/// Rows that go to the dead-letter log instead of the target.
#[derive(Debug)]
pub struct DeadLetter {
    /// The views that the segments' view indexes refer to.
    pub views: Arc<[View]>,
    /// The rows to store in the dead-letter log.
    pub segments: Vec<Segment>,
    /// A short code for the reason: `key-violation`, or the code of the write failure.
    pub category: String,
    /// The reason as a sentence. Never contains row values.
    pub message: String,
}

/// One attempt to write a batch and to compare-and-set the checkpoint.
#[derive(Debug)]
pub struct Write {
    /// The batch metadata that the sink receives. `rows` is counted before [`Self::net`] removes
    /// superseded changes.
    pub info: BatchInfo,
    /// The views that the segments' view indexes refer to.
    pub views: Arc<[View]>,
    /// The rows, grouped by view and in timestamp order within each view.
    pub segments: Vec<Segment>,
    /// Whether to keep only the last change per key, in the views that [keep no history](View::keeps_history).
    pub net: bool,
    /// The views in `info.snapshot_of` whose snapshots must spare the rows of other writers, and so
    /// may delete only the keys in the ledger.
    pub spared: Vec<u32>,
    /// The checkpoint text that the target must currently hold for the write to apply. `None` means
    /// that it must have no checkpoint.
    pub expected: Option<String>,
    /// The checkpoint text to store with the batch.
    pub next: String,
}

/// How a session ended.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The stream ended and everything is committed.
    Finished,
    /// The session stopped because of [`Event::Shutdown`].
    ShutDown,
    /// An error that the session cannot handle itself.
    Failed(SessionError),
}

/// A report for logs and metrics. Never contains row values.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Notice {
    /// A configured object was found in the catalog.
    Resolved {
        /// The object's fully qualified name.
        object: String,
        /// The object's catalog id.
        id: String,
    },
    /// No key is configured, so the session uses a key that Materialize has proved unique.
    KeyInferred {
        /// The name of the Materialize object.
        object: String,
        /// The names of the inferred key columns.
        key: Vec<String>,
    },
    /// Materialize has not proved the configured key unique, and the session does not check it for
    /// duplicates.
    KeyNotProved {
        /// The name of the Materialize object.
        object: String,
        /// The names of the configured key columns.
        key: Vec<String>,
    },
    /// Materialize has not proved the configured key unique, so the session watches it for
    /// duplicates.
    KeyWatched {
        /// The object's name.
        object: String,
        /// The configured key columns.
        key: Vec<String>,
    },
    /// The configured key has or may have duplicates, and Materialize has proved another.
    OtherKeyProved {
        /// The object's name.
        object: String,
        /// The configured key columns.
        key: Vec<String>,
        /// The columns of the key that Materialize has proved.
        proved: Vec<String>,
    },
    /// A warning that some columns are delivered as text, or might be NULL although the sink
    /// declares them non-null.
    TextValues {
        /// The object's name.
        object: String,
        /// The text of the warning.
        warning: mz_sink_message::Message,
    },
    /// The object retains too little history, so the host keeps its history readable with an open
    /// transaction (a hold) while it runs.
    HoldingHistory {
        /// The name of the Materialize object.
        object: String,
        /// How the view continues once its history is gone.
        recovery: Recovery,
    },
    /// The subscription is alive, and nothing can change before the next scheduled refresh.
    AwaitingRefresh {
        /// The time of the next refresh.
        frontier: Frontier,
    },
    /// Everything is committed and the objects can never change. The session now only watches for
    /// other objects to take their names.
    AwaitingReplacement,
    /// Some duplicated keys got no dead letter, because the limit on such dead letters was reached.
    UnlistedDuplicates {
        /// The object's name.
        object: String,
        /// The number of those keys.
        keys: u64,
    },
    /// Evaluating the object produced an error. The object is read again once it is healthy.
    ViewFailed {
        /// The name of the Materialize object.
        object: String,
    },
    /// The object differs from its description in the checkpoint, in a way that the settings allow.
    ObjectChanged {
        /// The name of the Materialize object.
        object: String,
        /// The difference from the checkpoint.
        change: Change,
    },
    /// The history since the last commit is gone, and the session continues as `policy` specifies.
    HistoryLost {
        /// The name of the Materialize object.
        object: String,
        /// How the view continues once its history is gone.
        recovery: Recovery,
    },
    /// The history since the last commit is gone, so the sink gets a resync: the difference between
    /// the view and the ledger.
    Resyncing {
        /// The name of the Materialize object.
        object: String,
    },
    /// A resync is impossible, so the object gets a snapshot.
    SnapshotInstead {
        /// The name of the Materialize object.
        object: String,
    },
    /// The session has chosen how to split or filter the read of a large view.
    ReadPlanned {
        /// The object's name.
        object: String,
        /// The chosen plan.
        plan: ReadPlan,
    },
    /// A resync or snapshot has closed a gap in the delivered changes.
    GapClosed(Gap),
    /// The most recent delivery gap from before this worker took over, as recorded in the
    /// checkpoint.
    EarlierGap(Gap),
    /// The ledger is missing, unavailable or out of step with the target.
    LedgerInvalid(ledger::Status),
    /// All views are read to rebuild the ledger.
    RebuildingLedger,
    /// A snapshot replaces the lost ledger of a shared target, because a put may have been refused.
    PuttingRowsAgain,
    /// The ledger was rebuilt and matches the target again.
    LedgerRebuilt,
    /// An event sink has found no checkpoint.
    StartingAfresh,
    /// An event sink that omits first snapshots has committed nothing yet.
    StartingWithoutSnapshot,
    /// An earlier worker has announced the first snapshot, but there is no ledger.
    FirstSnapshotForgotten,
    /// A read starts without a memory reservation, because its history could expire while it waits
    /// in the queue.
    QueueSkipped,
    /// A read has kept its memory reservation beyond the time limit, and no longer counts against
    /// the memory budget.
    ReservationExpired,
    /// How long the sink could be stopped and still resume from its last commit.
    Margin {
        /// The name of the Materialize object.
        object: String,
        /// The remaining time in milliseconds. A negative value means that resuming is impossible.
        margin_ms: i64,
        /// Whether the margin is too short to cover all retries and a restart.
        is_low: bool,
    },
    /// The query for the extent of the retained history failed.
    MarginUnknown {
        /// The error of the query.
        error: ServerError,
    },
    /// A batch failed after all retries, and was moved to the dead-letter log.
    Skipped {
        /// The number of rows in the batch.
        rows: u64,
        /// The batch's lower frontier. All changes below it were already committed.
        lower: Frontier,
        /// The batch's upper frontier, from which the session continues.
        upper: Frontier,
        /// The error of the last attempt.
        error: SessionError,
    },
    /// The sink component differs from the component that wrote the checkpoint.
    ComponentChanged {
        /// The component digest in the checkpoint.
        from: String,
        /// The digest of the running component.
        to: String,
    },
    /// This worker has stored a new epoch in the checkpoint, which fences earlier workers.
    Claimed {
        /// The epoch that this worker has claimed.
        epoch: u64,
        /// The committed frontier, or `None` before the first commit.
        frontier: Option<Frontier>,
    },
    /// A SUBSCRIBE was declared.
    Subscribing {
        /// The name of the Materialize object.
        object: String,
        /// The point at which the subscription starts.
        start: Start,
    },
    /// A batch is committed.
    Committed {
        /// The number of rows, counted before superseded changes of a key are removed.
        rows: u64,
        /// The size of the rows in memory, in bytes.
        bytes: u64,
        /// The committed frontier.
        frontier: Frontier,
    },
    /// An operation failed and will be retried.
    Retrying {
        /// The error that caused the retry.
        error: SessionError,
        /// The delay before the retry.
        wait: Duration,
        /// The number of consecutive failures so far.
        failures: u32,
        /// Whether the error is from a sink call before this worker's first commit. If so, the same
        /// batch may also have failed for an earlier worker.
        is_first: bool,
    },
    /// The sink's maintenance failed, and will run again after the usual interval.
    MaintenanceFailed {
        /// The error that the maintenance call returned.
        error: SessionError,
    },
    /// The sink did not respond before the shutdown deadline, so the session stops without the
    /// result of the pending sink call.
    NotAwaited,
    /// Another worker is writing to the target, so this worker waits as a standby.
    StandingBy {
        /// The epoch of the other worker.
        epoch: u64,
        /// How long the other worker must go without a commit before this worker takes over.
        patience: Duration,
    },
    /// The checkpoint has a pause, so the worker waits. This is repeated for each read of the checkpoint.
    Paused(StoredPause),
    /// An operator command, such as `resnapshot`, has claimed the sink. The worker resumes when the
    /// command has finished.
    TakenByCommand {
        /// The epoch that the operator command has claimed.
        epoch: u64,
    },
    /// A volatile target has lost commits. The worker continues from the target's current
    /// checkpoint.
    TargetLostData,
    /// This worker's claim failed, because another worker changed the checkpoint after it was read.
    ClaimLost {
        /// The epoch of the other worker.
        epoch: u64,
    },
}

/// How a large view is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadPlan {
    /// A resync reads only the hash buckets in which the view differs from the ledger. `differing`
    /// is the number of those buckets, and `rows` is the number of rows in them.
    Buckets {
        /// The number of buckets that differ.
        differing: usize,
        /// The number of rows in those buckets.
        rows: u64,
    },
    /// A resync reads all rows, for the given reason.
    Whole(String),
    /// The view is split into this many slices by key range.
    Ranges(u64),
    /// The view is split by key hash, although its key would allow splitting by range. Contains the
    /// reason.
    Hash(String),
}
