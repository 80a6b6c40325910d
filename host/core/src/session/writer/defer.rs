//! Adds new rows to a batch while an event sink waits to retry some of its rows, so that the
//! failing rows do not delay later changes.

use std::time::Duration;

use super::{InFlight, NextCall, Outcome, Purpose, State, Writer};
use crate::batch::{Failure, SinkError};
use crate::cut::Taken;
use crate::ledger::Mode;
use crate::session::{Context, Now, SessionError};
use crate::types::Frontier;

/// How long a deferred batch may grow. Without a limit, a steady trickle of failing rows would
/// prevent every commit.
const GROWTH_TIME: Duration = Duration::from_secs(60);
/// The maximum size to which a deferred batch may grow. The limit is needed because the sink pulls
/// the whole batch in each attempt.
const GROWTH_BYTES: usize = 16 << 20;
/// How long a write may be deferred before further deferrals count as ordinary failures, which are
/// reported to operators.
const DEFERRAL_TIME: Duration = Duration::from_secs(600);
const MIN_WAIT: Duration = Duration::from_millis(10);
const MAX_WAIT: Duration = Duration::from_secs(60);

/// The times at which a write was first and most recently deferred.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deferral {
    first: Now,
    last: Now,
}

impl Writer {
    /// Handles a retryable error of a write.
    pub(super) fn defer_or_retry(
        &mut self,
        failure: Failure,
        mut in_flight: Box<InFlight>,
        cx: &mut Context,
    ) -> Outcome {
        let first = in_flight.deferral.map_or(cx.now, |deferral| deferral.first);
        if !failure.is_deferral() || cx.now.saturating_sub(first) >= DEFERRAL_TIME {
            let error = SinkError::Retryable(failure);
            return self.retry("write", error, NextCall::Write(in_flight), cx);
        }
        in_flight.deferral = Some(Deferral {
            first,
            last: cx.now,
        });
        let wait = Duration::from_millis(failure.retry_after_ms.unwrap_or(0).into());
        let wait = wait.clamp(MIN_WAIT, MAX_WAIT);
        self.wait(cx.now, wait, NextCall::Deferred(in_flight));
        Outcome::Nothing
    }

    pub(in crate::session) fn is_deferred(&self) -> bool {
        matches!(
            self.state,
            State::Waiting {
                then: NextCall::Deferred(_),
                ..
            }
        )
    }

    /// Returns when the rows from `lower` onwards may be added to the deferred batch, and the
    /// maximum number of bytes to add. Returns `None` if no deferred batch can grow.
    pub(in crate::session) fn next_extension(&self, lower: Frontier) -> Option<(Now, usize)> {
        let State::Waiting {
            then: NextCall::Deferred(in_flight),
            ..
        } = &self.state
        else {
            return None;
        };
        let info = &in_flight.info;
        let deferral = in_flight.deferral?;
        let limit = self.config.max_commit_bytes.min(GROWTH_BYTES);
        let room = limit.saturating_sub(info.bytes as usize);
        let can_grow = self.spec.sends_events()
            && !self.config.netted
            && in_flight.purpose == Purpose::Batch
            && info.rows > 0
            && info.upper == lower
            && info.snapshot_of.is_empty()
            && in_flight.plan.iter().all(|plan| plan.mode == Mode::Append)
            // Do not grow the batch if an earlier attempt could still be applied. That attempt
            // would commit fewer rows under the same ledger tag.
            && !in_flight.may_land_late
            && deferral.last.saturating_sub(deferral.first) < GROWTH_TIME
            && room > 0;
        let at = deferral.last.saturating_add(self.config.commit_interval);
        can_grow.then_some((at, room))
    }

    /// Appends `taken` to the deferred batch, and sends the batch again.
    pub(in crate::session) fn extend(
        &mut self,
        taken: Taken,
        cx: &mut Context,
    ) -> Result<(), SessionError> {
        let State::Waiting {
            then: NextCall::Deferred(mut in_flight),
            ..
        } = std::mem::replace(&mut self.state, State::Stopped)
        else {
            let event = "an extension";
            let state = "no write is deferred";
            return Err(SessionError::Unexpected { event, state });
        };
        for segment in &taken.segments {
            in_flight.info.rows += segment.rows as u64;
            in_flight.info.bytes += segment.bytes as u64;
        }
        in_flight.segments.extend(taken.segments);
        in_flight.segments.sort_by_key(|segment| segment.view);
        in_flight.info.upper = taken.upper;
        in_flight.next.frontier = Some(taken.upper);
        in_flight.next.views = self.next_views(&in_flight.info);
        in_flight.prepared = None;
        self.advance_ledger(taken.upper);
        self.send(in_flight, cx)
    }
}
