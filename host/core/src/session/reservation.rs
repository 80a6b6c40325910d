//! The part of the [memory budget](crate::budget) that one connection waits for or holds.
//!
//! ```text
//!   none ──request──> queued ──granted──> held ──result delivered──> none
//!                       └──history about to expire──> none     └──lease over──> none
//! ```

use std::collections::VecDeque;
use std::time::Duration;

use super::{Command, Notice, Now};
use crate::budget::{self, Demand};

/// The fixed part of a lease, which is how long a read may keep its reservation. The estimated time
/// to compute and transfer the result is added to this. Leases stop a stalled cluster or target
/// from blocking other sinks.
const MIN_LEASE: Duration = Duration::from_secs(60);

/// The transfer rate that is assumed when computing how long a read may keep its reservation.
const BYTES_PER_SECOND: u64 = 1 << 20;

/// The time that a lease allows for computing a read's result, as a multiple of the size query's
/// duration.
const SCANS_PER_LEASE: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    None,
    Queued {
        deadline: Option<Now>,
        lease: Duration,
    },
    Held {
        until: Now,
    },
}

/// A read that needs a reservation.
#[derive(Debug)]
pub(super) struct Read {
    pub(super) result_bytes: u64,
    /// How long the server took to scan the object.
    pub(super) scan_time: Duration,
    pub(super) is_continuation: bool,
    /// When the read stops waiting in the queue and starts without a reservation.
    pub(super) deadline: Option<Now>,
}

#[derive(Debug)]
pub(super) struct Reservation {
    connection: usize,
    state: State,
}

impl Reservation {
    pub(super) fn new(connection: usize) -> Self {
        Self {
            connection,
            state: State::None,
        }
    }

    pub(super) fn is_queued(&self) -> bool {
        matches!(self.state, State::Queued { .. })
    }

    pub(super) fn is_held(&self) -> bool {
        matches!(self.state, State::Held { .. })
    }

    pub(super) fn request(&mut self, read: &Read, out: &mut VecDeque<Command>) {
        let transfer = Duration::from_secs(read.result_bytes / BYTES_PER_SECOND);
        self.state = State::Queued {
            deadline: read.deadline,
            lease: MIN_LEASE + transfer + read.scan_time.saturating_mul(SCANS_PER_LEASE),
        };
        let demand = Demand {
            memory: budget::memory_of(read.result_bytes),
            is_continuation: read.is_continuation,
        };
        out.push_back(Command::Reserve(self.connection, demand));
    }

    /// Marks the reservation as granted and starts its lease. Returns false if no request was
    /// queued.
    pub(super) fn grant(&mut self, now: Now) -> bool {
        let State::Queued { lease, .. } = self.state else {
            return false;
        };
        let until = now.saturating_add(lease);
        self.state = State::Held { until };
        true
    }

    pub(super) fn release(&mut self, out: &mut VecDeque<Command>) {
        if std::mem::replace(&mut self.state, State::None) != State::None {
            out.push_back(Command::Release(self.connection));
        }
    }

    pub(super) fn timeout(&self) -> Option<Now> {
        match self.state {
            State::None => None,
            State::Queued { deadline, .. } => deadline,
            State::Held { until } => Some(until),
        }
    }

    /// Releases the reservation if its queue deadline or lease has passed. Returns true if the read
    /// was still queued, in which case it must start now.
    pub(super) fn expire(&mut self, now: Now, out: &mut VecDeque<Command>) -> bool {
        if self.timeout().is_none_or(|at| now < at) {
            return false;
        }
        let was_queued = self.is_queued();
        out.push_back(Command::Tell(if was_queued {
            Notice::QueueSkipped
        } else {
            Notice::ReservationExpired
        }));
        self.release(out);
        was_queued
    }
}
