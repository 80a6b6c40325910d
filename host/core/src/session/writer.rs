//! The half of the session that talks to the sink: it opens it, claims the epoch, writes, and reads
//! the checkpoint back.

mod attempt;
mod defer;
mod ledger;
mod maintain;
mod results;
mod retry;
mod settle;
mod skip;
mod standby;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::command::Command;
use super::{Now, SessionConfig, SessionError};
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

/// A write that is not known to be done.
#[derive(Debug)]
struct InFlight {
    info: BatchInfo,
    segments: Vec<Segment>,
    next: Checkpoint,
    next_text: String,
    purpose: Purpose,
    /// The retry budget is spent: once it is known that the write was not applied, it is skipped.
    give_up: Option<SessionError>,
    /// What the sink reported, if the outcome of the last attempt is unknown.
    unknown: Option<Failure>,
    /// The ledger tag in the next checkpoint.
    tag: Option<String>,
    plan: Option<Plan>,
    /// The rows and bytes that the sink got, if the ledger has changed them.
    prepared: Option<(u64, u64)>,
    /// The gap that it closes.
    gap: Option<Gap>,
    deferral: Option<Deferral>,
    /// Whether an attempt has ended without a known outcome.
    may_land_late: bool,
}

/// What a write is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// To take the epoch.
    Claim,
    /// To store the generation of the snapshot that follows.
    Generation,
    /// To change annotations, to notice commands and successors, and to show a standby that this
    /// worker is alive.
    Heartbeat,
    Batch,
    /// To continue after a batch that was skipped.
    Skip,
}

#[derive(Debug)]
enum State {
    /// Waits for the view to be known.
    Unopened,
    Opening(Option<Box<InFlight>>),
    /// Open. The session checks the stored checkpoint.
    Opened,
    /// Open and claimed, nothing in flight.
    Ready,
    Writing(Box<InFlight>),
    ReadingBack(Box<InFlight>),
    Maintaining,
    Waiting {
        until: Now,
        then: Then,
    },
    Stopped,
}

#[derive(Debug)]
enum Then {
    Open(Option<Box<InFlight>>),
    Claim,
    Write(Box<InFlight>),
    /// The sink has asked to continue this write later.
    Deferred(Box<InFlight>),
    ReadBack(Box<InFlight>),
}

/// What the session needs to know after an event.
#[derive(Debug)]
pub(super) enum Outcome {
    Nothing,
    /// The sink is open, and holds this checkpoint.
    Opened(Option<Checkpoint>),
    /// An earlier attempt landed: read again from the committed frontier.
    Rewound {
        /// The views of which a snapshot was given up.
        snapshot_of: Vec<u32>,
    },
    /// A command has taken the sink, or a write was abandoned: begin again, as if just started.
    Taken,
    /// A command has written rows, and has given the sink back with an unchanged checkpoint.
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
    views: Option<Arc<[View]>>,
    /// The identities of the views, in the same order.
    identities: Vec<ViewIdentity>,
    /// The earlier identities of views whose contents in the target still have to be replaced by a
    /// snapshot. `None` for an added view.
    former: BTreeMap<u32, Option<ViewIdentity>>,
    /// Views whose snapshot may have begun. A sink that replaces rows in place needs it completed.
    announced: BTreeSet<usize>,
    annotations: Annotations,
    /// What this worker has claimed the sink for.
    pub(super) origin: Origin,
    pub(super) claim: Option<Claim>,
    ledger: LedgerState,
    epoch: u64,
    generation: u64,
    /// Whether the generation was raised for a snapshot that is not committed yet.
    has_raised_generation: bool,
    /// The text known to be stored.
    expected: Option<String>,
    /// The text of another worker or of a command, which this one watches, and since when.
    watched: Option<(String, Now)>,
    committed: Option<Frontier>,
    last_commit: Now,
    /// Whether this worker has committed a batch.
    has_committed: bool,
    /// Whether the next claim follows an abandoned write, and so must not displace a successor.
    has_abandoned: bool,
    /// Whether a command has taken the sink since the last claim.
    follows_command: bool,
    /// When maintenance last ended.
    last_maintenance: Option<Now>,
    done_segments: Vec<Segment>,
    /// How long after a commit an unavailable target is retried, even beyond the retry budget.
    pub(super) outage_limit: Duration,
    /// The same for a target that asks for a later retry.
    pub(super) throttle_limit: Duration,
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
            views: None,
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
            committed: None,
            last_commit: Duration::ZERO,
            has_committed: false,
            has_abandoned: false,
            follows_command: false,
            last_maintenance: None,
            done_segments: Vec::new(),
            outage_limit: Duration::ZERO,
            throttle_limit: Duration::ZERO,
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

    /// Whether the sink is being called, or will be after a backoff.
    pub(super) fn is_busy(&self) -> bool {
        use State::{Opened, Ready, Stopped, Unopened};
        !matches!(self.state, Unopened | Opened | Ready | Stopped)
    }

    /// Whether a call to the sink may have effects that are not known yet.
    pub(super) fn is_in_flight(&self) -> bool {
        matches!(
            self.state,
            State::Opening(_) | State::Writing(_) | State::ReadingBack(_) | State::Maintaining
        )
    }

    /// Whether the sink is writing a snapshot right now.
    pub(super) fn is_writing_snapshot(&self) -> bool {
        matches!(&self.state, State::Writing(write) if !write.info.snapshot_of.is_empty())
    }

    /// Whether every change that the writer was given is in the target.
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

    /// Bytes of the write in flight that are in memory.
    pub(super) fn memory_bytes(&self) -> usize {
        self.in_flight_segments()
            .filter(|s| s.chunk.is_some())
            .map(|s| s.bytes)
            .sum()
    }

    fn in_flight_segments(&self) -> impl Iterator<Item = &Segment> {
        let in_flight = match &self.state {
            State::Writing(f) | State::ReadingBack(f) | State::Opening(Some(f)) => Some(f),
            State::Waiting { then, .. } => match then {
                Then::Open(f) => f.as_ref(),
                Then::Write(f) | Then::Deferred(f) | Then::ReadBack(f) => Some(f),
                Then::Claim => None,
            },
            State::Unopened
            | State::Opening(None)
            | State::Opened
            | State::Ready
            | State::Maintaining
            | State::Stopped => None,
        };
        in_flight.into_iter().flat_map(|f| &f.segments)
    }

    /// Segments that were committed or given up since the last call.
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

    /// Sets the views, and the identities that the next checkpoints have for them. Returns whether
    /// the sink would see other columns than before.
    pub(super) fn identify(&mut self, now: Vec<Reconciled>) -> bool {
        let (views, identities): (Vec<_>, Vec<_>) =
            now.into_iter().map(|now| (now.view, now.identity)).unzip();
        let is_other = self.views.as_deref().is_some_and(|known| *known != *views);
        self.views = Some(views.into());
        self.identities = identities;
        is_other
    }

    /// The identities of the views; empty until they are known.
    pub(super) fn identities(&self) -> &[ViewIdentity] {
        &self.identities
    }

    /// The target still holds the contents of another object, until a snapshot replaces them.
    pub(super) fn keep_identity(&mut self, view: usize, then: Option<ViewIdentity>) {
        self.former.entry(view as u32).or_insert(then);
    }

    pub(super) fn views(&self) -> Option<Arc<[View]>> {
        self.views.clone()
    }

    /// Whether this worker's epoch is stored.
    #[cfg(test)]
    pub(super) fn has_claimed(&self) -> bool {
        self.expected
            .as_ref()
            .is_some_and(|text| text.contains(&self.worker))
    }

    pub(super) fn open(&mut self, out: &mut VecDeque<Command>) {
        self.reopen(None, out);
    }

    /// Ignores the checkpoint that was found. The sink is opened again after the next look-up.
    pub(super) fn forget_opened(&mut self) {
        self.state = State::Unopened;
    }

    /// The target holds all that is wanted, so no epoch is taken.
    pub(super) fn nothing_left(&mut self, committed: Frontier) {
        self.committed = Some(committed);
    }

    /// Whether the sink is opened for the first time, or to claim again. Then no write is in
    /// flight.
    pub(super) fn is_opening_to_claim(&self) -> bool {
        matches!(self.state, State::Opening(None))
    }

    fn reopen(&mut self, pending: Option<Box<InFlight>>, out: &mut VecDeque<Command>) {
        if let Some(views) = &self.views {
            out.push_back(Command::OpenSink {
                views: views.clone(),
            });
            self.state = State::Opening(pending);
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Now, out: &mut VecDeque<Command>) -> Outcome {
        if self.timeout().is_none_or(|until| now < until) {
            return Outcome::Nothing;
        }
        let State::Waiting { then, .. } = std::mem::replace(&mut self.state, State::Stopped) else {
            return Outcome::Nothing;
        };
        match then {
            Then::Open(pending) => self.reopen(pending, out),
            // This reads the checkpoint that the other worker has written.
            Then::Claim => self.reopen(None, out),
            Then::Write(in_flight) | Then::Deferred(in_flight) => {
                return self.send_again(in_flight, out);
            }
            Then::ReadBack(in_flight) => {
                out.push_back(Command::ReadCheckpoint);
                self.state = State::ReadingBack(in_flight);
            }
        }
        Outcome::Nothing
    }

    /// Whether everything that can ever come is committed.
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
