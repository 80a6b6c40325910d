//! Skips a batch: puts it into the dead-letter log, and continues after it.

use std::collections::VecDeque;

use super::{InFlight, Outcome, Purpose, Then, Writer};
use crate::session::command::{Command, DeadLetter, Notice};
use crate::session::{OnFailure, SessionError};

impl Writer {
    /// The retry budget is spent.
    pub(super) fn give_up(
        &mut self,
        error: SessionError,
        then: Then,
        out: &mut VecDeque<Command>,
    ) -> Outcome {
        if self.config.on_failure == OnFailure::Stall {
            return self.spent(error);
        }
        match then {
            Then::Write(mut in_flight) if in_flight.can_be_skipped() => {
                in_flight.give_up = Some(error);
                self.not_applied(in_flight, out)
            }
            // The instance is gone. A new one shows whether the write was applied.
            Then::Open(Some(mut in_flight))
                if in_flight.can_be_skipped() && in_flight.give_up.is_none() =>
            {
                in_flight.give_up = Some(error);
                self.reopen(Some(in_flight), out);
                Outcome::Nothing
            }
            _ => self.spent(error),
        }
    }

    pub(super) fn spent(&self, last: SessionError) -> Outcome {
        Outcome::Failed(SessionError::RetriesSpent {
            last: Box::new(last),
            tries: self.retries.failures().saturating_sub(1),
            committed: self.committed,
        })
    }

    /// The write in flight was certainly not applied: tries it again, or skips it.
    pub(super) fn not_applied(
        &mut self,
        mut in_flight: Box<InFlight>,
        out: &mut VecDeque<Command>,
    ) -> Outcome {
        let (Some(error), Some(views)) = (in_flight.give_up.take(), self.views()) else {
            return self.send_again(in_flight, out);
        };
        let segments = std::mem::take(&mut in_flight.segments);
        out.push_back(Command::DeadLetter(Box::new(DeadLetter {
            views,
            segments: segments.clone(),
            category: error.code().into(),
            message: error.to_string(),
        })));
        let info = &in_flight.info;
        out.push_back(Command::Tell(Notice::Skipped {
            rows: info.rows,
            lower: info.lower,
            upper: info.upper,
            error,
        }));
        self.done_segments.extend(segments);
        self.retries.reset();
        in_flight.info = self.nothing(info.lower, info.upper);
        in_flight.purpose = Purpose::Skip;
        // The batch is never confirmed in the ledger, so its keys stay in doubt.
        in_flight.tag.clone_from(&self.ledger.stored_tag);
        (in_flight.plan, in_flight.prepared) = (None, None);
        self.send_again(in_flight, out)
    }
}

impl InFlight {
    /// Whether this is progress: rows are written, or given up for good.
    pub(super) fn is_progress(&self) -> bool {
        self.info.rows > 0 || self.purpose == Purpose::Skip
    }

    /// An operator may allow that the target misses a batch, but not that it misses a snapshot. A
    /// write without rows has nothing to skip. A ledger must have recorded the batch, or the next
    /// resync would not know of the rows that a replay sends.
    fn can_be_skipped(&self) -> bool {
        let is_recorded = self.plan.is_none() || self.prepared.is_some();
        self.purpose == Purpose::Batch
            && self.info.snapshot_of.is_empty()
            && self.info.rows > 0
            && is_recorded
    }
}
