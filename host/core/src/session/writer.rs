//! The half of the session that talks to the sink. It opens the sink, claims an epoch, writes
//! batches, and reads the checkpoint back when the outcome of a write is unknown.

mod additions;
mod attempt;
mod defer;
mod ledger;
mod maintain;
mod results;
mod retry;
mod settle;
mod skip;
mod standby;
mod takeover;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::command::Command;
use super::{Context, Now, SessionConfig, SessionError};
use crate::batch::{BatchInfo, Failure};
use crate::catalog::Reconciled;
use crate::checkpoint::{Annotations, Checkpoint, ViewIdentity};
use crate::ledger::{Gap, Plan};
use crate::owner::{Claim, Origin};
use crate::recovery::SinkSpec;
use crate::release::Segment;
use crate::retry::{Entropy, Retries};
use crate::types::{Frontier, View};
use defer::Deferral;
use ledger::LedgerState;
pub(super) use ledger::Reload;
use takeover::BusyPeriod;

/// A write that is not yet known to have committed.
#[derive(Debug)]
struct InFlight {
    info: BatchInfo,
    segments: Vec<Segment>,
    next: Checkpoint,
    next_text: String,
    purpose: Purpose,
    /// The last error, set when the retries are exhausted. The batch is skipped as soon as the
    /// write is known not to have been applied.
    give_up: Option<SessionError>,
    /// The failure that the sink reported, if the outcome of the last attempt is unknown.
    unknown: Option<Failure>,
    /// The ledger tag that this write stores in the checkpoint.
    tag: Option<String>,
    plan: Option<Plan>,
    /// The value of [`Annotations::has_put_all_keys`] that this write stores.
    has_put_all_keys: bool,
    /// The numbers of rows and bytes that the sink actually received, after the ledger prepared the
    /// batch.
    prepared: Option<(u64, u64)>,
    /// The gap (a period of missed changes) that this write repairs, if the write is a resync or a
    /// recovery snapshot.
    gap: Option<Gap>,
    deferral: Option<Deferral>,
    /// Whether an earlier attempt ended with an unknown outcome, and so could still be applied.
    may_land_late: bool,
    /// How often this claim was moved on to a newer commit of the previous worker.
    rebases: u32,
}

/// What a write is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// An empty write that stores this worker's new epoch.
    Claim,
    /// An empty write that stores the generation number of an upcoming snapshot.
    Generation,
    /// An empty write that updates the checkpoint's annotations. It also detects a takeover by
    /// another worker or an operator's CLI command, and shows a standby that this worker is alive.
    Heartbeat,
    Batch,
    /// An empty write that advances the frontier past a skipped batch.
    Skip,
}

#[derive(Debug)]
enum State {
    /// The sink is not open, because the views are not resolved yet.
    Unopened,
    Opening(Option<Box<InFlight>>),
    /// The sink is open, and the session is checking the stored checkpoint.
    Opened,
    /// The sink is open, the epoch is claimed, and no call is in flight.
    Ready,
    Writing(Box<InFlight>),
    ReadingBack(Box<InFlight>),
    Maintaining,
    Waiting {
        until: Now,
        then: NextCall,
    },
    Stopped,
}

#[derive(Debug)]
enum NextCall {
    /// Opening the sink reads the checkpoint, which settles the write, if there is one. It also
    /// retries a claim, from the checkpoint that a competing worker has written.
    Open(Option<Box<InFlight>>),
    Write(Box<InFlight>),
    /// The sink has asked to continue this write later.
    Deferred(Box<InFlight>),
    ReadBack(Box<InFlight>),
}

/// The result of an event, for the session to act on.
#[derive(Debug)]
pub(super) enum Outcome {
    Nothing,
    /// The sink has opened and returned this stored checkpoint.
    Opened(Option<Checkpoint>),
    /// An earlier attempt was applied late, so the reader must restart from the committed frontier.
    Rewound {
        /// The views whose snapshots were in the abandoned write.
        snapshot_of: Vec<u32>,
    },
    /// The session must restart from the catalog lookup. Either an operator's CLI command has
    /// claimed the sink, a write was abandoned, or the target has lost data.
    Taken,
    /// An operator's CLI command has written rows and released the sink, but has not changed the
    /// state that this worker committed.
    Returned,
    Failed(SessionError),
}

#[derive(Debug)]
pub(super) struct Writer {
    state: State,
    retries: Retries,
    entropy: Entropy,
    worker: String,
    attempt: u64,
    /// The sink's views, which are empty until the first lookup.
    views: Arc<[View]>,
    /// The identity of each view, in the same order as `views`.
    identities: Vec<ViewIdentity>,
    /// The previous identity of each view that awaits a snapshot to replace its rows in the target.
    /// The value is `None` for a newly added view.
    former: BTreeMap<u32, Option<ViewIdentity>>,
    /// The views whose snapshot may have begun. The checkpoint marks them as needing a snapshot
    /// until the snapshot commits, because a sink that replaces rows in place is inconsistent in
    /// the meantime.
    announced: BTreeSet<usize>,
    annotations: Annotations,
    /// The Materialize environment and objects that the views resolved to when this worker claimed
    /// the sink.
    pub(super) origin: Origin,
    pub(super) claim: Option<Claim>,
    ledger: LedgerState,
    epoch: u64,
    generation: u64,
    /// Whether the generation was raised for a snapshot that is not committed yet.
    has_raised_generation: bool,
    /// The checkpoint text that the target is known to hold. The next write uses it as the expected
    /// value of its compare-and-set.
    expected: Option<String>,
    /// The checkpoint text that this worker is watching as a standby, and when it first saw that
    /// text. The text was written by another worker or an operator's CLI command.
    watched: Option<(String, Now)>,
    /// Whether another writer's renewals have reached this worker through their state directory.
    sees_renewals: bool,
    committed: Option<Frontier>,
    last_commit: Now,
    busy: BusyPeriod,
    /// Whether this worker has committed a batch.
    has_committed: bool,
    /// Whether this worker has abandoned a write and must claim the sink again. That claim must not
    /// displace another worker that has taken over in the meantime.
    has_abandoned: bool,
    /// Whether an operator command has claimed the sink since this worker's last claim.
    follows_command: bool,
    pub(super) pause_clock: crate::checkpoint::PauseClock,
    /// When maintenance last ended.
    last_maintenance: Option<Now>,
    done_segments: Vec<Segment>,
    /// How long after a commit an unavailable target is retried, even beyond the retry budget.
    pub(super) outage_limit: Duration,
    /// Whether the session ends when it has caught up.
    pub(super) is_once: bool,
    spec: Arc<SinkSpec>,
    config: Arc<SessionConfig>,
}

impl Writer {
    pub(super) fn new(seed: u64, spec: Arc<SinkSpec>, config: Arc<SessionConfig>) -> Self {
        let mut entropy = Entropy::new(seed);
        Self {
            state: State::Unopened,
            retries: Retries::default(),
            worker: format!("{:016x}", entropy.next()),
            entropy,
            attempt: 0,
            views: Arc::from([]),
            identities: Vec::new(),
            former: BTreeMap::new(),
            announced: BTreeSet::new(),
            annotations: Annotations::default(),
            origin: Origin::default(),
            claim: None,
            ledger: LedgerState::default(),
            epoch: 0,
            generation: 0,
            has_raised_generation: false,
            expected: None,
            watched: None,
            sees_renewals: false,
            committed: None,
            last_commit: Duration::ZERO,
            busy: BusyPeriod::default(),
            has_committed: false,
            has_abandoned: false,
            follows_command: false,
            pause_clock: Default::default(),
            last_maintenance: None,
            done_segments: Vec::new(),
            outage_limit: Duration::ZERO,
            is_once: false,
            spec,
            config,
        }
    }

    pub(super) fn is_unopened(&self) -> bool {
        matches!(self.state, State::Unopened)
    }

    pub(super) fn is_ready(&self) -> bool {
        matches!(self.state, State::Ready)
    }

    /// Returns whether a sink call is running or is waiting to be retried.
    pub(super) fn is_busy(&self) -> bool {
        use State::{Opened, Ready, Stopped, Unopened};
        !matches!(self.state, Unopened | Opened | Ready | Stopped)
    }

    /// Returns whether a sink call is running or a write's outcome is being read back.
    pub(super) fn is_in_flight(&self) -> bool {
        matches!(
            self.state,
            State::Opening(_) | State::Writing(_) | State::ReadingBack(_) | State::Maintaining
        )
    }

    pub(super) fn is_writing_snapshot(&self) -> bool {
        matches!(&self.state, State::Writing(write) if !write.info.snapshot_of.is_empty())
    }

    /// Returns whether every change that was passed to the writer is in the target.
    pub(super) fn has_delivered_all(&self) -> bool {
        match &self.state {
            State::Ready | State::Maintaining => true,
            State::Writing(write) => {
                write.purpose != Purpose::Claim
                    && write.segments.is_empty()
                    && write.info.snapshot_of.is_empty()
                    && write.gap.is_none()
            }
            _ => false,
        }
    }

    pub(super) fn committed(&self) -> Option<Frontier> {
        self.committed
    }

    pub(super) fn last_commit(&self) -> Now {
        self.last_commit
    }

    /// Returns the in-memory size of the write in flight, excluding spilled segments.
    pub(super) fn memory_bytes(&self) -> usize {
        let in_flight = match &self.state {
            State::Writing(f) | State::ReadingBack(f) | State::Opening(Some(f)) => Some(f),
            State::Waiting { then, .. } => match then {
                NextCall::Open(f) => f.as_ref(),
                NextCall::Write(f) | NextCall::Deferred(f) | NextCall::ReadBack(f) => Some(f),
            },
            State::Unopened
            | State::Opening(None)
            | State::Opened
            | State::Ready
            | State::Maintaining
            | State::Stopped => None,
        };
        let segments = in_flight.into_iter().flat_map(|f| &f.segments);
        let in_memory = segments.filter(|segment| segment.chunk.is_some());
        in_memory.map(|segment| segment.bytes).sum()
    }

    /// Returns the segments that were committed or abandoned since the last call.
    pub(super) fn take_done(&mut self) -> Vec<Segment> {
        std::mem::take(&mut self.done_segments)
    }

    pub(super) fn timeout(&self) -> Option<Now> {
        match &self.state {
            State::Waiting { until, .. } => Some(*until),
            _ => None,
        }
    }

    pub(super) fn stop(&mut self) {
        self.state = State::Stopped;
    }

    /// Sets the views, and the identities that later checkpoints record for them. Returns whether
    /// the views differ from the previous ones, in which case the sink must be reopened.
    pub(super) fn identify(&mut self, current: Vec<Reconciled>) -> bool {
        let entries = current
            .into_iter()
            .map(|entry| (entry.view, entry.identity));
        let (views, identities): (Vec<_>, Vec<_>) = entries.unzip();
        let has_changed = *self.views != *views;
        self.views = views.into();
        self.identities = identities;
        has_changed
    }

    /// Returns the identities of the views, which are empty until the first lookup.
    pub(super) fn identities(&self) -> &[ViewIdentity] {
        &self.identities
    }

    /// Keeps a view's previous identity in the checkpoint until a snapshot has replaced the
    /// previous object's rows in the target.
    pub(super) fn keep_identity(&mut self, view: usize, name: &str, previous: &[ViewIdentity]) {
        let previous = previous.iter().find(|previous| previous.name == name);
        self.former.entry(view as u32).or_insert(previous.cloned());
    }

    pub(super) fn views(&self) -> Arc<[View]> {
        self.views.clone()
    }

    /// Returns whether the stored checkpoint was written by this worker.
    #[cfg(test)]
    pub(super) fn has_claimed(&self) -> bool {
        self.expected
            .as_ref()
            .is_some_and(|text| text.contains(&self.worker))
    }

    pub(super) fn open(&mut self, cx: &mut Context) {
        self.reopen(None, cx);
    }

    /// Discards the result of opening the sink, so that it is opened again after the next lookup.
    pub(super) fn forget_opened(&mut self) {
        self.state = State::Unopened;
    }

    /// Records the committed frontier of a target that is already complete, without claiming an
    /// epoch.
    pub(super) fn mark_complete(&mut self, committed: Frontier) {
        self.committed = Some(committed);
    }

    /// Returns whether the sink is being opened for a claim, as opposed to being reopened to
    /// resolve a write in flight.
    pub(super) fn is_opening_to_claim(&self) -> bool {
        matches!(self.state, State::Opening(None))
    }

    fn reopen(&mut self, pending: Option<Box<InFlight>>, cx: &mut Context) {
        let views = self.views();
        cx.push(Command::OpenSink { views });
        self.state = State::Opening(pending);
    }

    pub(super) fn handle_timeout(&mut self, cx: &mut Context) -> Outcome {
        if self.timeout().is_none_or(|until| cx.now < until) {
            return Outcome::Nothing;
        }
        let State::Waiting { then, .. } = std::mem::replace(&mut self.state, State::Stopped) else {
            return Outcome::Nothing;
        };
        match then {
            NextCall::Open(pending) => self.reopen(pending, cx),
            NextCall::Write(in_flight) | NextCall::Deferred(in_flight) => {
                return self.send_again(in_flight, cx);
            }
            NextCall::ReadBack(in_flight) => {
                cx.push(Command::ReadCheckpoint);
                self.state = State::ReadingBack(in_flight);
            }
        }
        Outcome::Nothing
    }

    /// Returns whether all changes below `end` are committed.
    pub(super) fn is_complete(&self, end: Frontier) -> bool {
        self.committed.is_some_and(|committed| committed >= end)
    }

    fn unexpected(&mut self, event: &'static str, state: State) -> Outcome {
        let name = state.name();
        self.state = state;
        Outcome::Failed(SessionError::Unexpected { event, state: name })
    }
}

impl State {
    fn name(&self) -> &'static str {
        match self {
            Self::Unopened => "the sink is not open",
            Self::Opening(_) => "the sink is opening",
            Self::Opened => "the stored checkpoint is being checked",
            Self::Ready => "nothing is in flight",
            Self::Writing(_) => "a write is in flight",
            Self::ReadingBack(_) => "the checkpoint is being read back",
            Self::Maintaining => "maintenance is running",
            Self::Waiting { .. } => "waiting to retry",
            Self::Stopped => "stopped",
        }
    }
}
