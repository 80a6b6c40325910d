//! The rules by which rows reach a sink, whether they come from a batch, a snapshot, a resync, a
//! replay or a repair. Internal to the host; not a stable API.
//!
//! | question | answer |
//! | --- | --- |
//! | How does this sink take its rows? | [`DeliveryMode`] |
//! | Must the sink get this row? | [`DeliveryMode::judge`] |
//! | In which order? | [`DeliveryMode::rank`], with [`Cohorts`] |
//! | How many rows go into the next piece? | [`PieceSize`] |
//! | What does the ledger record after a piece? | [`PieceOutcome::state`] |
//! | Which rows does a retry get, and is a rejection final? | [`Settled`] |

mod order;
mod piece_size;
mod settled;
#[cfg(test)]
mod tests;
mod verdicts;

use serde_json::Value;

use crate::batch::SinkError;
use crate::ledger::{Entries, State, Version};
use crate::types::{Guarantee, Op, Timestamp};
pub use order::{Order, OrderBuilder, Selection};
pub use piece_size::{PieceSize, Traffic};
pub use settled::{BatchKey, NextPiece, Settled};
pub use verdicts::Verdicts;

/// The state of a rejection in the ledger that was not final. See [`Settled`].
pub const HELD: State = State::InFlight;

/// The SDKs' error codes for HTTP status 409. Only such a row lets later ones go first. After any
/// other failure, such as an outage, they may depend on it.
const CONFLICT: [&str; 2] = ["http-409", "status-409"];

/// The dead-letter category with which a leased sink sets a row aside until the target has a record
/// for it.
pub const AWAITS_RECORD: &str = "awaits-record";

/// How a sink takes its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryMode {
    /// The sink commits a whole batch atomically with its checkpoint.
    Transactional,
    /// The sink takes a whole batch, and its target ignores outdated writes.
    Convergent,
    /// The target keeps the last write. The host fences the sink with a lease, and cuts each batch
    /// into pieces.
    Leased {
        /// Whether other writers have rows in the target.
        shares_target: bool,
    },
    /// The sink sends events in order, and acknowledges them.
    Events {
        /// Whether the sink skips its delivered rows in a retry, and handles throttling itself.
        tracks_progress: bool,
    },
}

/// How the rows of a view relate to earlier attempts at delivering them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    /// No earlier worker has delivered any of the rows.
    First,
    /// The rows are changes that an earlier worker may have delivered.
    Repeated {
        /// The ledger's time at the first attempt.
        since: Timestamp,
    },
    /// The rows are what an interrupted snapshot or resync has left.
    Continued {
        /// The ledger's time at the first attempt.
        since: Timestamp,
    },
    /// An operator's command writes the rows, whatever the target is believed to hold.
    Command,
}

/// What the ledger knows about one key.
#[derive(Clone, Debug, Default)]
pub struct History {
    pub entries: Entries,
    /// The last row that the sink has rejected since the last commit.
    pub rejection: Option<Version>,
    /// When a leased sink last delivered a row of any key.
    pub last_progress: Option<Timestamp>,
}

/// Whether the sink gets a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The sink gets the row.
    Send {
        /// When the row's key last had its turn in this batch, if it had one.
        last_turn: Option<Timestamp>,
    },
    /// The row is delivered already, or deletes a key that the sink has not put.
    Skip,
    /// An earlier attempt has made the same row a dead letter.
    Rejected,
}

/// The properties of a row that determine its place in a batch.
#[derive(Clone, Copy, Debug)]
pub struct Change {
    pub view: u32,
    pub op: Op,
    /// The timestamp, if the view's rows may include several changes of one key.
    pub time: Option<Timestamp>,
    /// See [`Cohorts`].
    pub cohort: u8,
}

/// A sort key. Rows of equal rank keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    follows_all_deletes: bool,
    /// The view, if the sink gets all rows in one call, in which the views must not alternate.
    section: Option<u32>,
    cohort: u8,
    view: u32,
    time: Option<Timestamp>,
    follows_deletes: bool,
}

impl DeliveryMode {
    /// Returns the mode that a component declares with its guarantee and its configuration schema.
    pub fn declared(guarantee: Guarantee, schema: &Value) -> Self {
        match guarantee {
            Guarantee::Transactional => Self::Transactional,
            Guarantee::Convergent if schema["mz:leased"] == true => Self::Leased {
                shares_target: schema["mz:never-deletes"] == true,
            },
            Guarantee::Convergent => Self::Convergent,
            Guarantee::AtLeastOnce => Self::Events {
                tracks_progress: schema["mz:tracks-progress"] == true,
            },
        }
    }

    pub fn is_leased(self) -> bool {
        matches!(self, Self::Leased { .. })
    }

    pub fn sends_events(self) -> bool {
        matches!(self, Self::Events { .. })
    }

    pub fn shares_target(self) -> bool {
        matches!(self, Self::Leased { shares_target } if shares_target)
    }

    pub fn tracks_progress(self) -> bool {
        matches!(self, Self::Events { tracks_progress } if tracks_progress)
    }

    /// Whether the host waits after a 429 and repeats the request. A sink that only saw the 429 would
    /// fail its write, and its retry would repeat the requests that had succeeded.
    pub fn waits_out_throttling(self) -> bool {
        match self {
            Self::Leased { .. } => true,
            Self::Events { tracks_progress } => !tracks_progress,
            Self::Transactional | Self::Convergent => false,
        }
    }

    /// Whether [`Self::judge`] can do anything but send a row with this operation.
    pub fn needs_history(self, pass: Pass, op: Op) -> bool {
        match (self, pass) {
            (Self::Leased { shares_target }, Pass::First) => shares_target && op == Op::Delete,
            (Self::Leased { .. }, _) => true,
            (Self::Events { .. }, Pass::Repeated { .. } | Pass::Continued { .. }) => true,
            _ => false,
        }
    }

    /// Decides whether the sink gets a row, which the ledger would record as `change`.
    pub fn judge(self, pass: Pass, op: Op, change: Version, history: &History) -> Verdict {
        if self.sends_events() {
            return judge_event(pass, change, history);
        }
        let newest = history.entries.newest();
        let since = match pass {
            Pass::Repeated { since } | Pass::Continued { since } => Some(since),
            Pass::Command => Some(0),
            Pass::First => None,
        };
        // An older entry proves nothing: one of this batch's deletes may have removed its record,
        // if the target treats two keys as one.
        let attempt = newest.filter(|newest| since.is_some_and(|since| newest.time >= since));
        let is_repeated = matches!(pass, Pass::Repeated { .. });
        let is_needless = match op {
            Op::Delete => {
                (self.shares_target() || is_repeated) && !history.entries.may_be_present()
            }
            Op::Put => is_repeated && attempt.is_some_and(|last| last.state == change.state),
        };
        let is_rejected = matches!(pass, Pass::Repeated { .. } | Pass::Continued { .. })
            && (history.rejection.zip(newest))
                .is_some_and(|(row, newest)| row.state == change.state && row.time >= newest.time);
        if is_needless {
            Verdict::Skip
        } else if is_rejected {
            Verdict::Rejected
        } else {
            let settled = attempt.filter(|last| last.state != State::InFlight);
            let last_turn = settled.map(|last| last.time);
            Verdict::Send { last_turn }
        }
    }

    /// Returns the place of a row in its batch. Deletes precede puts, because a put can need what a
    /// delete frees: a value of a unique column, or a record whose key the target spells in one way.
    /// In a shared target that holds across views, which can be in one collection.
    pub fn rank(self, change: Change) -> Rank {
        let is_put = change.op == Op::Put;
        let keeps_order = self.sends_events() && change.time.is_some();
        Rank {
            follows_all_deletes: is_put && self.shares_target(),
            section: self.sends_events().then_some(change.view),
            cohort: if is_put && change.time.is_none() {
                change.cohort
            } else {
                0
            },
            view: change.view,
            time: change.time.filter(|_| !keeps_order),
            follows_deletes: is_put && !keeps_order,
        }
    }
}

/// An event sink's whole batch is marked before it is written, so only confirmed entries count.
fn judge_event(pass: Pass, change: Version, history: &History) -> Verdict {
    let send = |last_turn| Verdict::Send { last_turn };
    match pass {
        Pass::Repeated { .. } if history.rejection == Some(change) => Verdict::Rejected,
        Pass::Repeated { .. } if history.entries.has_delivered(change) => Verdict::Skip,
        Pass::Continued { since } => {
            let delivered = history.entries.last_delivery();
            match history.rejection {
                Some(row) if row.state == change.state && Some(row.time) > delivered => {
                    Verdict::Rejected
                }
                rejection => {
                    let last = rejection.map(|row| row.time).max(delivered);
                    send(last.filter(|time| *time >= since))
                }
            }
        }
        _ => send(None),
    }
}

/// Groups keys by their last turn, so that a scarce quota goes to those that have waited longest.
/// There are few groups, because each one costs a pass over a batch that may be on disk.
#[derive(Clone, Copy, Debug)]
pub struct Cohorts {
    oldest: Timestamp,
    width: u64,
}

impl Cohorts {
    const COUNT: u64 = 16;

    pub fn new(last_turns: impl Iterator<Item = Timestamp> + Clone) -> Self {
        let oldest = last_turns.clone().min().unwrap_or(0);
        let span = last_turns.max().unwrap_or(0) - oldest;
        let width = span / Self::COUNT + 1;
        Self { oldest, width }
    }

    /// Returns the cohort of a key. Lower ones go first, and 0 has the keys that had no turn.
    pub fn of(self, last_turn: Option<Timestamp>) -> u8 {
        last_turn.map_or(0, |time| 1 + ((time - self.oldest) / self.width) as u8)
    }
}

/// Whether a write has failed because the target responded with 409.
pub fn is_conflict(error: &SinkError) -> bool {
    matches!(error, SinkError::Retryable(failure) | SinkError::Permanent(failure)
        if CONFLICT.contains(&&*failure.code))
}

/// How a leased sink's write of one piece has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PieceOutcome {
    Delivered,
    /// A quota refused every request that could have changed the target.
    Throttled,
    /// The piece was a single put, and failed for good. Another writer may have its key.
    PutRefused,
    /// The piece was a single row, and met a conflict: with a row that comes after it, or with the
    /// record of another writer.
    RowFailed,
    /// Any of the rows may have reached the target.
    Failed,
}

impl PieceOutcome {
    /// Classifies the result of a piece. `only_op` is the operation of its row, if it has only one.
    pub fn of(sent: &Result<(), SinkError>, only_op: Option<Op>, was_refused: bool) -> Self {
        match (sent, only_op) {
            (Ok(()), _) => Self::Delivered,
            _ if was_refused => Self::Throttled,
            (Err(SinkError::Permanent(_)), Some(Op::Put)) => Self::PutRefused,
            (Err(error @ SinkError::Retryable(_)), Some(_)) if is_conflict(error) => {
                Self::RowFailed
            }
            _ => Self::Failed,
        }
    }

    /// Whether every row that the sink has not rejected stays in doubt, as after a crash.
    pub fn leaves_in_doubt(self, shares_target: bool) -> bool {
        self == Self::Failed || (self == Self::Throttled && !shares_target)
    }

    /// Returns the ledger's entry for a row that was `sent` in the piece, if it gets one. `is_own`
    /// says whether the sink could delete the key before this piece. A row that has not reached the
    /// target does not give it that right.
    pub fn state(self, sent: State, is_rejected: bool, is_own: bool) -> Option<State> {
        let refused = if is_own {
            State::Rejected
        } else {
            State::Deleted
        };
        match self {
            _ if is_rejected => Some(refused),
            Self::Delivered => Some(sent),
            Self::Throttled => is_own.then_some(State::InFlight),
            Self::PutRefused | Self::RowFailed => Some(refused),
            Self::Failed => Some(State::InFlight),
        }
    }
}
