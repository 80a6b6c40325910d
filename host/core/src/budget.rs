//! Sizes reads so that they fit into a budget for the memory of Materialize's `environmentd`.
//!
//! ```text
//!   budget ──1/4──> small reads: small snapshots, ordinary catch-up windows
//!          └─3/4──> large reads: slices, windows of a heavy backlog
//! ```
//!
//! The server collects a whole SUBSCRIBE result before it sends the first row. Small reads have
//! their own pool, so that a reconnect never waits for a large snapshot.

use crate::ordinals::BUCKETS;
use crate::session::SessionConfig;
use crate::slice::{MAX_SLICES, Size};
use crate::types::Guarantee;

/// The ratio of server memory to result size. Measured on v26.39: `environmentd` grew by 1,365 MiB
/// for a result of 684 MiB.
const AMPLIFICATION: u64 = 2;

/// The maximum memory, in bytes, that one host process's reads may occupy on the Materialize server
/// at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryBudget(u64);

impl Default for MemoryBudget {
    fn default() -> Self {
        Self(512 << 20)
    }
}

impl MemoryBudget {
    /// Creates a budget of `bytes` bytes.
    pub fn new(bytes: u64) -> Self {
        Self(bytes)
    }

    /// Returns the size of the budget in bytes.
    pub fn bytes(self) -> u64 {
        self.0
    }

    /// Returns the sizes in bytes of the pool for small reads and the pool for large reads.
    pub fn pools(self) -> [u64; 2] {
        [self.0 / 4, self.0 - self.0 / 4]
    }

    /// Returns the index into [`Self::pools`] for a read that occupies `memory` bytes.
    pub fn pool_of(self, memory: u64) -> usize {
        usize::from(memory > self.0 / 8)
    }

    /// Returns the size in bytes of the largest result that fits into the pool for large reads.
    pub(crate) fn max_result(self) -> u64 {
        (self.pools()[1] / AMPLIFICATION).max(1)
    }

    /// Returns the minimum size, in bytes, to assume when reserving memory to read a backlog of
    /// changes. A budget above the default does not raise this size, and so lets more sinks catch
    /// up at once.
    pub(crate) fn min_backlog(self) -> u64 {
        self.0.min(Self::default().0) / 64 / AMPLIFICATION
    }

    /// Returns the number of slices that a snapshot needs so that each slice fits into the budget.
    pub fn slices(self, size: Size) -> u64 {
        size.bytes.div_ceil(self.max_result()).min(size.rows)
    }
}

/// Estimates how many bytes of server memory a result of `result_bytes` occupies.
pub fn memory_of(result_bytes: u64) -> u64 {
    result_bytes.saturating_mul(AMPLIFICATION)
}

/// A request to reserve part of the memory budget for one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Demand {
    /// The bytes of server memory to reserve. A request larger than its pool reserves the whole
    /// pool.
    pub memory: u64,
    /// Whether the read continues a snapshot that has already begun. The sink may then be in the
    /// middle of a write, which cannot wait for long.
    pub is_continuation: bool,
}

/// How the streamed snapshot of one view is divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotPlan {
    /// The initial number of slices, a power of two.
    pub slices: u64,
    /// The bytes of server memory that an average slice occupies.
    pub memory: u64,
    /// The number of slices to fall back to if the server refuses to send the snapshot in one
    /// piece.
    pub(crate) parts: u64,
}

impl SnapshotPlan {
    /// Plans as few slices as the limits allow, because each slice scans the whole object.
    pub fn new(
        size: Size,
        result_limit: u64,
        budget: Option<MemoryBudget>,
        config: &SessionConfig,
    ) -> Self {
        let parts = size.slices(result_limit.min(config.spill_bytes.div_ceil(2) / 2));
        let parts = parts.max(budget.map_or(0, |budget| budget.slices(size)));
        let slices = if config.guarantee == Guarantee::AtLeastOnce {
            // Slicing a snapshot changes the idempotency keys of its events. So decide whether to
            // slice from the default budget, which keeps the keys independent of the configured
            // budget size. The number of slices does not affect the keys.
            let is_sliced = budget.is_some() && MemoryBudget::default().slices(size) > 1;
            if is_sliced {
                parts.clamp(2, BUCKETS.into())
            } else {
                1
            }
        } else {
            parts.clamp(1, MAX_SLICES.into())
        };
        let slices = slices.next_power_of_two();
        Self {
            slices,
            memory: memory_of(size.bytes / slices.min(size.rows).max(1)),
            parts,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Envelope;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_snapshot_has_as_few_slices_as_fit_and_settings_do_not_decide_whether_events_are_sliced() {
        use Guarantee::{AtLeastOnce, Convergent};
        for (guarantee, rows, size, budget, expected) in [
            (Convergent, 0, 0, 512, (1, 0)),
            (Convergent, 14_000, 192, 512, (1, 384)),
            (Convergent, 14_000, 684, 512, (4, 342)),
            (Convergent, 14_000, 684, 2048, (1, 1368)),
            (Convergent, 14_000, 4096, 1 << 20, (8, 1024)),
            (Convergent, 1, 400, 512, (1, 800)),
            (AtLeastOnce, 14_000, 192, 8, (1, 384)),
            (AtLeastOnce, 14_000, 684, 512, (4, 342)),
            (AtLeastOnce, 14_000, 684, 2048, (2, 684)),
        ] {
            let mut config = SessionConfig::new("s".into(), "d".into(), vec![], Envelope::Upsert);
            config.guarantee = guarantee;
            let bytes = size * MIB;
            let budget = Some(MemoryBudget::new(budget * MIB));
            let plan = SnapshotPlan::new(Size { rows, bytes }, 1 << 30, budget, &config);
            assert_eq!((plan.slices, plan.memory / MIB), expected, "{size} MiB");
        }
    }
}
