//! Which configuration of a sink started or failed last, for whoever waits for a change.

use mz_sink_message::Message;

use crate::problem::Problem;

/// A configuration is identified by a hash of its content.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Rollout {
    /// The latest worker.
    pub started: Option<Started>,
    /// The configuration that failed last, and why.
    pub failed: Option<(u64, Problem)>,
    /// The failure as a typed message, which is empty if there was none.
    pub failure: Message,
    /// The rows that were committed before the latest worker.
    pub rows: u64,
}

/// A worker, with the sink's counters from before it ran.
#[derive(Clone, Copy, Debug)]
pub struct Started {
    /// Its configuration.
    pub content: u64,
    /// The commits of earlier workers.
    pub commits: u64,
    /// Their retries.
    pub retries: u64,
    /// The epoch of the last of them.
    pub epoch: Option<u64>,
}
