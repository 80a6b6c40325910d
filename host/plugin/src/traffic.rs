//! Request and byte counters of a sink, for metrics.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestOutcome {
    /// A status below 400.
    Accepted,
    /// A status from 400 to 499.
    Rejected,
    /// A status from 500 on.
    ServerError,
    /// No response, or an incomplete one.
    NoAnswer,
    /// The host refused to send the request, because it was denied, exceeded a limit or was
    /// invalid.
    NotSent,
}

impl RequestOutcome {
    /// Every outcome.
    pub const ALL: [Self; 5] = [
        Self::Accepted,
        Self::Rejected,
        Self::ServerError,
        Self::NoAnswer,
        Self::NotSent,
    ];

    /// The name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Rejected => "rejected",
            Self::ServerError => "server-error",
            Self::NoAnswer => "no-answer",
            Self::NotSent => "not-sent",
        }
    }
}

/// The requests of a sink since it was made.
#[derive(Debug, Default)]
pub struct Traffic {
    outcomes: [AtomicU64; RequestOutcome::ALL.len()],
    sent: AtomicU64,
    received: AtomicU64,
    unconfirmed_commits: AtomicU64,
    repeated: AtomicU64,
    refusals: AtomicU64,
    mutations: AtomicU64,
    reads: AtomicU64,
}

impl Traffic {
    /// Returns how many requests ended with `outcome`.
    pub fn requests(&self, outcome: RequestOutcome) -> u64 {
        self.outcomes[outcome as usize].load(Relaxed)
    }

    /// Bytes of request bodies.
    pub fn sent(&self) -> u64 {
        self.sent.load(Relaxed)
    }

    /// Bytes of response bodies, as the server sent them.
    pub fn received(&self) -> u64 {
        self.received.load(Relaxed)
    }

    /// Commits with a request that was still open, or had failed and was not retried.
    pub fn unconfirmed_commits(&self) -> u64 {
        self.unconfirmed_commits.load(Relaxed)
    }

    pub(crate) fn record_unconfirmed_commit(&self) {
        self.unconfirmed_commits.fetch_add(1, Relaxed);
    }

    /// Returns how many requests got a 429 and were repeated by the host.
    pub fn repeated(&self) -> u64 {
        self.repeated.load(Relaxed)
    }

    /// Counts one repeated request.
    pub fn record_repeated(&self) {
        self.repeated.fetch_add(1, Relaxed);
    }

    /// Returns how many requests a quota has refused, at the target or in the host.
    pub fn refusals(&self) -> u64 {
        self.refusals.load(Relaxed)
    }

    /// Returns how many requests may have changed a target, including unfinished ones.
    pub fn mutations(&self) -> u64 {
        self.mutations.load(Relaxed)
    }

    /// Counts a request, statement or command that may change a target.
    pub fn record_mutation(&self) {
        self.mutations.fetch_add(1, Relaxed);
    }

    /// Returns how many requests with a safe method, such as `GET`, have succeeded.
    pub fn reads(&self) -> u64 {
        self.reads.load(Relaxed)
    }

    /// Counts a request with a safe method that has succeeded.
    pub fn record_read(&self) {
        self.reads.fetch_add(1, Relaxed);
    }

    /// Counts a request that a quota has refused, which therefore is no mutation.
    pub fn record_refusal(&self, was_mutation: bool) {
        self.refusals.fetch_add(1, Relaxed);
        self.mutations.fetch_sub(was_mutation.into(), Relaxed);
    }

    /// Counts a finished request.
    pub fn record(&self, outcome: RequestOutcome) {
        self.outcomes[outcome as usize].fetch_add(1, Relaxed);
    }

    /// Counts request body bytes.
    pub fn record_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Relaxed);
    }

    /// Counts response body bytes.
    pub fn record_received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_outcomes_are_in_their_place() {
        for (place, outcome) in RequestOutcome::ALL.into_iter().enumerate() {
            assert_eq!(outcome as usize, place);
        }
    }
}
