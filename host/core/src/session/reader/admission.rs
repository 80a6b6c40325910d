//! Admits reads under the memory budget. A view is read as a series of subscriptions, called
//! *pieces*, and each piece starts when the budget has room for its result.

use std::time::Duration;

use super::stream::{Readable, ViewStream};
use super::{Phase, Reader};
use crate::scan::Scan;
use crate::session::{Context, Now};
use crate::types::Timestamp;

/// A read whose history expires within this time cannot wait for the budget. That is usual after an
/// overlapping restart, where only the previous worker has held the history.
const MIN_TIME_TO_QUEUE: Duration = Duration::from_secs(1);

/// The measurements from which the size and duration of reads are estimated.
#[derive(Debug, Default)]
pub(super) struct Estimates {
    /// When the frontiers of the objects were looked up.
    pub(super) looked_up: Now,
    /// How long the last size queries took.
    pub(super) scan_time: Duration,
    /// The size of each view's snapshot, or `None` if it was not queried.
    pub(super) snapshot_bytes: Vec<Option<u64>>,
}

impl ViewStream {
    fn open(&mut self, cx: &mut Context) {
        if let Some(scan) = &mut self.scan {
            // If the history is about to expire, read all of it with a single subscription. Only a
            // running subscription keeps the history readable.
            let is_expiring = matches!(
                self.readable,
                Readable::Lost | Readable::For(Duration::ZERO)
            );
            scan.open_piece(!is_expiring, &mut self.connection, cx);
        }
    }

    /// Requests a memory reservation for the view's next subscription, or starts the subscription if
    /// no reservation is needed.
    fn reserve_or_open(&mut self, scan_time: Duration, cx: &mut Context) {
        let deadline = match self.readable {
            Readable::Held => None,
            // Wait for memory for at most half of the time until the history expires. Losing the
            // history would cost the server a full snapshot, and the sink would miss changes.
            Readable::For(left) => Some(cx.now.saturating_add(left / 2)),
            // The history has expired, so the server will reject the subscription and no memory is
            // needed.
            Readable::Lost => return self.open(cx),
        };
        let scan = self.scan.as_ref();
        let Some(bytes) = scan.and_then(|scan| scan.expected_bytes(cx.now)) else {
            return self.open(cx);
        };
        self.reservation
            .request(bytes, scan_time, false, deadline, cx);
        if matches!(self.readable, Readable::For(left) if left <= MIN_TIME_TO_QUEUE) {
            // The request stays, so that later reads wait for this one.
            self.reservation.grant(cx.now);
            self.open(cx);
        }
    }

    /// Returns whether a subscription that has not started yet will read the object's history.
    pub(super) fn needs_history(&self) -> bool {
        self.is_due
            || self.reservation.is_queued()
            || self.scan.as_ref().is_some_and(Scan::needs_history)
    }
}

impl Reader {
    /// Opens the next subscription (piece) of a view's scan. With a memory budget, the subscription
    /// is only marked as due, and starts after it has requested a reservation.
    pub(super) fn open_piece(&mut self, view: usize, cx: &mut Context) {
        let stream = &mut self.streams[view];
        stream.reservation.release(cx);
        if self.spec.memory_budget.is_some() {
            stream.is_due = true;
        } else {
            stream.open(cx);
        }
    }

    /// Starts the reads that are due. `held_from` is the timestamp from which the driver holds
    /// history.
    pub(in crate::session) fn pump_reads(
        &mut self,
        held_from: Option<Timestamp>,
        cx: &mut Context,
    ) {
        if self.spec.memory_budget.is_some() {
            self.pump_pieces(held_from, cx);
        }
        if let Some(load) = &mut self.loads.current {
            load.pump(cx);
        }
    }

    /// Requests memory reservations for the subscriptions that are due to start. Also releases
    /// reservations that have expired or are no longer needed.
    fn pump_pieces(&mut self, held_from: Option<Timestamp>, cx: &mut Context) {
        for view in 0..self.streams.len() {
            let stream = &mut self.streams[view];
            if stream.reservation.is_held() && stream.scan.as_ref().is_some_and(Scan::has_caught_up)
            {
                stream.reservation.release(cx);
            }
            if stream.reservation.expire(cx) {
                stream.open(cx);
            }
            if std::mem::take(&mut stream.is_due) {
                let readable = self.readable(cx.now, view, held_from);
                let stream = &mut self.streams[view];
                stream.readable = readable;
                stream.reserve_or_open(self.estimates.scan_time, cx);
            }
        }
        self.release_common_time(cx);
    }

    fn readable(&self, now: Now, view: usize, held_from: Option<Timestamp>) -> Readable {
        // A scan without `AS OF` is a snapshot at a time that the server chooses, so it needs no
        // history.
        let Some(as_of) = self.streams[view].scan.as_ref().and_then(Scan::as_of) else {
            return Readable::Held;
        };
        let found = &self.objects[view];
        let by_driver = if self.spec.holds(found, &self.config) {
            held_from
        } else {
            None
        };
        let by_side = match self.phase {
            Phase::Streaming { as_of, .. } if self.side.is_holding() => {
                self.rebuild.held.or(Some(as_of))
            }
            _ => None,
        };
        if by_driver.into_iter().chain(by_side).any(|at| at <= as_of) {
            return Readable::Held;
        }
        let Some(frontiers) = found.object.frontiers else {
            return Readable::For(Duration::ZERO);
        };
        if as_of < frontiers.read {
            return Readable::Lost;
        }
        // Rely only on the object's retention. Any older history exists only because another
        // process holds it, and that hold may end at any time.
        let age = Duration::from_millis(frontiers.write.saturating_sub(as_of))
            .saturating_add(now.saturating_sub(self.estimates.looked_up));
        Readable::For(found.object.retention.saturating_sub(age))
    }

    pub(in crate::session) fn handle_reserved(&mut self, connection: usize, cx: &mut Context) {
        if connection == self.spec.connections(&self.config) {
            if let Some(load) = &mut self.loads.current {
                load.handle_reserved(cx);
            }
        } else if let Some(stream) = self.streams.get_mut(connection)
            && stream.reservation.grant(cx.now)
        {
            stream.open(cx);
        }
    }

    /// Returns whether any view holds or awaits a memory reservation.
    pub(super) fn has_reservation(&self) -> bool {
        let mut reservations = self.streams.iter().map(|stream| &stream.reservation);
        reservations.any(|reservation| reservation.is_queued() || reservation.is_held())
    }

    /// Returns the next time at which a reservation expires or the load's backoff ends.
    pub(in crate::session) fn read_timeout(&self) -> Option<Now> {
        let reservations = self
            .streams
            .iter()
            .map(|stream| stream.reservation.timeout());
        let load = self.loads.current.as_ref().map(|load| load.timeout());
        reservations.chain(load).flatten().min()
    }

    /// Closes the side connection's transaction once no view needs the common timestamp that the
    /// transaction keeps readable.
    pub(super) fn release_common_time(&mut self, cx: &mut Context) {
        if !self.side.is_holding() || !matches!(self.phase, Phase::Streaming { .. }) {
            return;
        }
        let is_needed = self.loads.current.is_some()
            || self.rebuild.held.is_some()
            || self.streams.iter().any(ViewStream::needs_history);
        if !is_needed && self.closed().is_some() {
            self.side.disconnect(cx);
        }
    }
}
