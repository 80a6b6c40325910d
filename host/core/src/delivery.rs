//! The rules by which rows reach a sink, whether they come from a batch, a snapshot, a resync, a
//! replay or a repair.
//!
//! | question | answer |
//! | --- | --- |
//! | How does this sink take its rows? | [`DeliveryMode`] |
//! | Must the sink get this row? | [`DeliveryMode::judge`] |
//! | In which order? | [`DeliveryMode::rank`] |
//! | How many rows go into the next piece? | [`PieceSize`] |
//! | What does the ledger record after a piece? | [`PieceOutcome::state`] |
//! | Which rows does the next attempt get? | [`Settled`] |
//! | Which refused rows are sent again after the others? | [`RetryQueue`] |
//! | Which puts may a late delete undo? | [`KeyRecord::refused_at`] and [`Pass`] |

mod order;
mod piece_size;
mod retry_queue;
mod settled;
#[cfg(test)]
mod tests;
mod verdicts;

use crate::batch::SinkError;
use crate::ledger::{Entries, State, Version};
use crate::types::{Guarantee, Op, Timestamp};
pub use order::{Order, OrderBuilder, Selection};
pub use piece_size::{Allowance, PieceSize, Traffic};
pub use retry_queue::{Refusal, Rejection, Retry, RetryQueue, RowKey};
pub use settled::{BatchKey, Pass, Settled};
pub use verdicts::Verdicts;

/// The error codes and dead-letter categories with which a sink reports that a row conflicts with
/// another record. The contract lists them.
pub const CONFLICTS: [&str; 3] = ["conflict", "http-409", "status-409"];

/// The dead-letter category with which a leased sink sets a row aside until the target has a record
/// for it.
pub const AWAITS_RECORD: &str = "awaits-record";

/// The category of the dead letter for an [unproved](Verdict::Unproved) delete. Only an operator can
/// settle it.
pub const POSSIBLE_LEFTOVER: &str = "possible-leftover";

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

/// Why rows are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A worker writes changes, a snapshot or a resync.
    Batch {
        /// The ledger's time at the first attempt, which an earlier worker may have made.
        since: Timestamp,
    },
    /// An operator replays dead letters.
    Replay,
    /// A comparison has found that the target is not what the ledger says.
    Repair,
}

/// The ledger entries, dead letter and conflict status of one key.
#[derive(Clone, Debug, Default)]
pub struct KeyRecord {
    pub entries: Entries,
    pub letter: Option<Letter>,
    /// When the same operation on the key last met a conflict, if this batch owes it another attempt.
    pub conflict: Option<Timestamp>,
    /// When the target first refused a delete of the key that has no dead letter yet.
    pub queued_delete: Option<Timestamp>,
    /// Whether the key's last put is [overtaken](crate::ledger::Overtaken).
    pub is_overtaken: bool,
    /// Whether the key may be another writer's unless a put of it may have arrived. In a shared target,
    /// that holds regardless.
    pub needs_put: bool,
}

impl KeyRecord {
    /// Returns when the target first refused a delete of this key, or `None` if it has not. Such a
    /// delete is *late*, and overtakes the puts since then. `start` is the time at which the batch or
    /// the command began.
    pub fn refused_at(&self, origin: Origin, start: Timestamp) -> Option<Timestamp> {
        let has_letter =
            origin == Origin::Replay || self.letter.is_some_and(|letter| letter.has_row);
        if self.queued_delete.is_some() || !(has_letter || self.conflict.is_some()) {
            return self.queued_delete;
        }
        match self.entries.confirmed() {
            Some(last) if last.state == State::Rejected => Some(last.time),
            // A repair has put the key again, or the delete was skipped without an attempt.
            _ => Some(start),
        }
    }
}

/// The open dead letter of a key.
#[derive(Clone, Copy, Debug)]
pub struct Letter {
    pub time: Timestamp,
    /// Whether the dead letter has the same row that is being judged.
    pub has_row: bool,
    /// Whether no other row of this batch can help the row, because it [awaits a record](AWAITS_RECORD).
    pub is_final: bool,
}

/// Whether the sink gets a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The sink gets the row in this stage. The time is that of the key's last attempt.
    Send(Stage, Option<Timestamp>),
    /// The row is delivered already, or deletes a key that the target does not have from this sink.
    Skip,
    /// An earlier attempt at the batch has made the row a dead letter.
    Rejected,
    /// The row deletes a key of a shared target whose only put had no known outcome.
    Unproved,
}

/// The parts of a batch, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    #[default]
    First,
    /// The row has met a conflict in this batch, so another row may have to go first.
    Conflict,
    /// The row is a put that a late delete may have undone. It waits for the other late deletes, so
    /// that it is not repeated for each of them.
    Overtaken,
    /// The row has a dead letter. Sending it again is optional.
    DeadLetter,
}

/// The properties of a row that determine its place in a batch.
#[derive(Clone, Copy, Debug)]
pub struct Change {
    pub view: u32,
    pub op: Op,
    /// The timestamp, if the view's rows may include several changes of one key.
    pub time: Option<Timestamp>,
    pub stage: Stage,
    /// Lower cohorts have waited longer. See [`Verdicts::places`].
    pub cohort: u8,
}

/// A sort key. Rows of equal rank keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// The later stages ignore the order of views, so that each of their rows gets its turn under a quota.
    late: Option<(Stage, u8)>,
    follows_all_deletes: bool,
    view: u32,
    time: Option<Timestamp>,
    follows_deletes: bool,
    cohort: u8,
}

impl DeliveryMode {
    /// Returns the mode of a sink with this guarantee that declares no keyword.
    pub fn of(guarantee: Guarantee) -> Self {
        match guarantee {
            Guarantee::Transactional => Self::Transactional,
            Guarantee::Convergent => Self::Convergent,
            Guarantee::AtLeastOnce => Self::Events {
                tracks_progress: false,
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

    /// Decides whether the sink gets a row, which the ledger would record as `change`. A leased sink's
    /// rows must have distinct keys.
    pub fn judge(self, origin: Origin, op: Op, change: Version, record: &KeyRecord) -> Verdict {
        let entries = &record.entries;
        let letter = &record.letter;
        let (since, is_batch) = match origin {
            Origin::Batch { since } => (since, true),
            Origin::Replay | Origin::Repair => (0, false),
        };
        if self.sends_events() {
            let last_attempt = entries
                .last_delivery()
                .max(letter.map(|letter| letter.time));
            return match letter {
                Some(letter) if letter.has_row && letter.time == change.time => Verdict::Rejected,
                _ if entries.has_delivered(change) => Verdict::Skip,
                _ => Verdict::Send(Stage::First, last_attempt.filter(|time| *time >= since)),
            };
        }
        let is_shared = self.shares_target();
        let confirmed = entries.confirmed();
        let is_own = entries.is_own(is_shared);
        if op == Op::Delete && !is_own && (is_shared || origin != Origin::Repair) {
            return if entries.may_be_present() {
                Verdict::Unproved
            } else {
                Verdict::Skip
            };
        }
        if op == Op::Put && record.is_overtaken {
            return Verdict::Send(Stage::Overtaken, None);
        }
        // An older entry proves nothing: one of this batch's deletes may have removed its record,
        // if the target treats two keys as one.
        let attempt = entries.newest().filter(|newest| newest.time >= since);
        let attempt = attempt.filter(|attempt| attempt.state != State::InFlight);
        let is_last = |state| attempt.is_some_and(|attempt| attempt.state == state);
        if op == Op::Put && origin != Origin::Repair && is_last(change.state) {
            return Verdict::Skip;
        }
        // The refusal of a key that another writer may own is recorded as its absence.
        let is_foreign = (is_shared || record.needs_put) && !is_own;
        let lacks_put = record.needs_put && !entries.is_own(true);
        let is_refused =
            is_foreign || lacks_put || confirmed.is_some_and(|last| last.state == State::Rejected);
        let conflict = if is_batch && is_refused {
            record.conflict
        } else {
            None
        };
        let time = |entry: Version| entry.time;
        let is_unchanged = is_refused && entries.has_only_marks_of(change.state);
        // No rejection removes a foreign key's mark of another row, so that key would go first for ever.
        match letter.filter(|letter| letter.has_row && (is_unchanged || is_foreign)) {
            Some(letter) if letter.is_final && is_unchanged => Verdict::Rejected,
            _ if conflict.is_some() => Verdict::Send(Stage::Conflict, conflict),
            // The entry of a delete keeps the time of its first refusal.
            Some(_) if op == Op::Delete => Verdict::Send(Stage::DeadLetter, None),
            Some(_) => Verdict::Send(Stage::DeadLetter, confirmed.map(time)),
            None => Verdict::Send(Stage::First, attempt.map(time)),
        }
    }

    /// Returns the place of a row in its batch. Deletes precede puts, because a put can need what a
    /// delete frees: a value of a unique column, or a record whose key the target spells in one way.
    /// For a leased sink that holds across views, because several views can be in one collection.
    pub fn rank(self, change: Change) -> Rank {
        let is_put = change.op == Op::Put;
        let keeps_order = self.sends_events() && change.time.is_some();
        Rank {
            late: (change.stage != Stage::First).then_some((change.stage, change.cohort)),
            follows_all_deletes: is_put && self.is_leased() && change.time.is_none(),
            view: change.view,
            time: if keeps_order { None } else { change.time },
            follows_deletes: is_put && !keeps_order,
            cohort: if change.time.is_none() {
                change.cohort
            } else {
                0
            },
        }
    }
}

/// Whether a write has failed because a row conflicts with another record. Only such a row lets later
/// ones go first. After any other failure, such as an outage, they may depend on it.
pub fn is_conflict(error: &SinkError) -> bool {
    use SinkError::{Permanent, Retryable, Unknown};
    matches!(error, Retryable(failure) | Permanent(failure) | Unknown(failure)
        if CONFLICTS.contains(&&*failure.code))
}

/// How a leased sink's write of one piece has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PieceOutcome {
    Delivered,
    /// A quota refused every request that could have changed the target.
    Throttled,
    /// The piece was a single row, and has met a conflict.
    Conflict,
    /// The piece was a single put, and has failed for good.
    Refused,
    /// Any of the rows may have reached the target.
    Failed,
}

impl PieceOutcome {
    /// Classifies the result of a piece. `only_op` is the operation of its row, if it has only one.
    pub fn of(sent: &Result<(), SinkError>, only_op: Option<Op>, was_throttled: bool) -> Self {
        match (sent, only_op) {
            (Ok(()), _) => Self::Delivered,
            _ if was_throttled => Self::Throttled,
            (Err(error), Some(_)) if is_conflict(error) => Self::Conflict,
            (Err(SinkError::Permanent(_)), Some(Op::Put)) => Self::Refused,
            _ => Self::Failed,
        }
    }

    /// Whether a row of the piece may have changed the target.
    pub fn may_have_applied(self, is_rejected: bool) -> bool {
        !is_rejected && matches!(self, Self::Delivered | Self::Failed)
    }

    /// Returns the confirmed entry for a row that was `sent` in the piece, if it gets one. `is_own`
    /// says whether the sink could delete the key before this piece. Only a put that is known to have
    /// arrived gives it that right.
    pub fn state(self, sent: State, is_rejected: bool, is_own: bool) -> Option<State> {
        match self {
            _ if is_rejected || matches!(self, Self::Conflict | Self::Refused) => Some(if is_own {
                State::Rejected
            } else {
                State::Deleted
            }),
            Self::Delivered => Some(sent),
            _ => None,
        }
    }
}
