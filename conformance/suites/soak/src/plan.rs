//! Plans the life of each worker from a seed.

use std::time::Duration;

use e2e::Random;
use turbopuffer_sim::{Fault, FaultRule, Match};

/// The moment at which a worker is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Moment {
    /// While it starts and takes its epoch.
    Start,
    /// While it reads the snapshot.
    Early,
    /// While it writes.
    Writes,
    /// After its own first commit.
    Commit,
}

/// What a second worker does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rival {
    /// There is no second worker.
    None,
    /// Another worker starts at the same time.
    Twin,
    /// The worker is paused, another one takes over, and the first one continues.
    Successor,
}

/// What happens to the connections to Materialize.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceFault {
    /// Nothing unusual.
    None,
    /// The connection of a subscription drops after this many bytes.
    Cut(u64),
    /// All connections drop once.
    Drop,
}

/// The plan for one worker.
#[derive(Debug)]
pub struct Life {
    /// The moment at which it ends.
    pub moment: Moment,
    /// The additional time after that moment.
    pub after: Duration,
    /// Whether it is ended with SIGTERM instead of SIGKILL.
    pub is_polite: bool,
    /// What a second worker does.
    pub rival: Rival,
    /// What happens to the connections to Materialize.
    pub source: SourceFault,
    /// The faults of the target.
    pub target: Vec<FaultRule>,
}

impl Life {
    /// Plans the next worker. `pace` makes the times longer for slow servers.
    pub fn new(random: &mut Random, pace: u64) -> Self {
        let (moment, longest) = match random.below(10) {
            0 | 1 => (Moment::Start, 60),
            2 | 3 => (Moment::Early, 200),
            4..=7 => (Moment::Writes, 700),
            _ => (Moment::Commit, 60),
        };
        Self {
            moment,
            after: Duration::from_millis(random.below(longest * pace)),
            is_polite: random.below(6) == 0,
            rival: match random.below(8) {
                0 => Rival::Twin,
                1 => Rival::Successor,
                _ => Rival::None,
            },
            source: match random.below(8) {
                0 => SourceFault::Cut(random.below(20_000)),
                1 => SourceFault::Drop,
                _ => SourceFault::None,
            },
            target: (0..random.below(3)).map(|_| target_fault(random)).collect(),
        }
    }
}

fn target_fault(random: &mut Random) -> FaultRule {
    let plain = Fault::default();
    let fault = match random.below(7) {
        0 => Fault {
            status: Some(500),
            ..plain
        },
        1 => Fault {
            status: Some(503),
            after_apply: true,
            ..plain
        },
        2 => Fault {
            status: Some(429),
            ..plain
        },
        3 | 4 => Fault {
            drop_after_apply: true,
            ..plain
        },
        5 => Fault {
            reset: true,
            ..plain
        },
        _ => Fault {
            delay_ms: 40,
            ..plain
        },
    };
    FaultRule {
        matches: Match {
            method: Some("POST".into()),
            path_prefix: Some("/v2/namespaces/".into()),
            ..Match::default()
        },
        skip: random.below(12),
        times: 1 + random.below(3),
        fault,
    }
}
