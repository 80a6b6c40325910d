//! Skips a batch: puts it into the dead-letter log, and continues after it.

use super::{InFlight, NextCall, Outcome, Purpose, Writer};
use crate::session::command::{Command, DeadLetter, Notice};
use crate::session::{Context, OnFailure, SessionError};

impl Writer {
    /// Handles exhausted retries: skips the batch if the policy and the batch allow it, and
    /// otherwise fails.
    pub(super) fn give_up(
        &mut self,
        error: SessionError,
        then: NextCall,
        cx: &mut Context,
    ) -> Outcome {
        if self.config.on_failure == OnFailure::Stall {
            return self.retries_exhausted(error);
        }
        match then {
            NextCall::Write(mut in_flight) if in_flight.can_be_skipped() => {
                in_flight.give_up = Some(error);
                self.not_applied(in_flight, cx)
            }
            // The sink instance has trapped. Open a new instance to learn whether the write was
            // applied.
            NextCall::Open(Some(mut in_flight))
                if in_flight.can_be_skipped() && in_flight.give_up.is_none() =>
            {
                in_flight.give_up = Some(error);
                self.reopen(Some(in_flight), cx);
                Outcome::Nothing
            }
            _ => self.retries_exhausted(error),
        }
    }

    pub(super) fn retries_exhausted(&self, last: SessionError) -> Outcome {
        Outcome::Failed(SessionError::RetriesSpent {
            last: Box::new(last),
            tries: self.retries.failures().saturating_sub(1),
            committed: self.committed,
        })
    }

    /// Handles a write that is known not to have been applied: resends it, or skips it if its
    /// retries are exhausted.
    pub(super) fn not_applied(
        &mut self,
        mut in_flight: Box<InFlight>,
        cx: &mut Context,
    ) -> Outcome {
        let Some(error) = in_flight.give_up.take() else {
            return self.send_again(in_flight, cx);
        };
        let segments = std::mem::take(&mut in_flight.segments);
        cx.push(Command::DeadLetter(Box::new(DeadLetter {
            views: self.views(),
            segments: segments.clone(),
            category: error.code().into(),
            message: error.to_string(),
        })));
        let info = &in_flight.info;
        cx.tell(Notice::Skipped {
            rows: info.rows,
            lower: info.lower,
            upper: info.upper,
            error,
        });
        self.done_segments.extend(segments);
        self.retries.reset();
        in_flight.info = self.empty_batch(info.lower, info.upper);
        in_flight.purpose = Purpose::Skip;
        in_flight.has_put_all_keys = false;
        // Keep the previous ledger tag. The skipped batch then stays unconfirmed in the ledger,
        // which treats the state of its keys as unknown.
        in_flight.tag.clone_from(&self.ledger.stored_tag);
        in_flight.plan = None;
        in_flight.prepared = None;
        self.send_again(in_flight, cx)
    }
}

impl InFlight {
    /// Returns whether committing this write counts as progress, because it delivers or skips rows.
    pub(super) fn is_progress(&self) -> bool {
        self.info.rows > 0 || self.purpose == Purpose::Skip
    }

    /// Returns whether the skip policy applies to this write. Snapshots and writes without rows are
    /// never skipped. With a ledger, a batch can be skipped only after the ledger has recorded it.
    /// Otherwise the next resync would not know about rows that are later replayed from the dead
    /// letters.
    fn can_be_skipped(&self) -> bool {
        let is_recorded = self.plan.is_none() || self.prepared.is_some();
        self.purpose == Purpose::Batch
            && self.info.snapshot_of.is_empty()
            && self.info.rows > 0
            && is_recorded
    }
}
