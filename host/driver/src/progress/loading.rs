//! The progress of a streamed snapshot or of a long write.

use std::time::Duration;

use tokio::time::Instant;

use super::{Progress, lock};

/// How long a write must have run for its progress to be shown.
const MIN_SHOWN: Duration = Duration::from_secs(1);

/// The progress of a write.
#[derive(Debug)]
pub(super) struct Delivery {
    rows: u64,
    total: u64,
    /// The rows that were already delivered at `since`.
    initial: u64,
    since: Instant,
}

impl Delivery {
    pub(super) fn shown(&self) -> Option<SnapshotProgress> {
        let elapsed = self.since.elapsed();
        // Extrapolate to the rows of earlier workers, so that the rate stays this worker's own.
        let share = self.rows.max(1) as f64 / self.rows.saturating_sub(self.initial).max(1) as f64;
        (elapsed >= MIN_SHOWN).then(|| SnapshotProgress {
            rows: self.rows,
            total: self.total,
            elapsed: Duration::try_from_secs_f64(elapsed.as_secs_f64() * share).unwrap_or(elapsed),
        })
    }
}

impl Progress {
    /// Like [`Self::loading`], but also covers a long write whose rows a failure would send again.
    pub fn sending(&self) -> Option<SnapshotProgress> {
        (self.loading()).or_else(|| lock(&self.pulled).as_ref()?.shown())
    }

    /// Records how many rows of the current write the sink has pulled, and how many it has.
    pub(crate) fn set_pulled(&self, now: Option<(u64, u64)>) {
        let mut pulled = lock(&self.pulled);
        let since = pulled
            .as_ref()
            .map_or_else(Instant::now, |before| before.since);
        *pulled = now.map(|(rows, total)| Delivery {
            rows,
            total,
            initial: 0,
            since,
        });
    }

    /// Returns how many rows of the current write are delivered, and how many it has.
    pub(crate) fn delivery(&self) -> Option<(u64, u64)> {
        let delivery = lock(&self.delivery);
        delivery
            .as_ref()
            .map(|delivery| (delivery.rows, delivery.total))
    }

    pub(crate) fn set_delivery(&self, now: Option<(u64, u64)>) {
        let mut delivery = lock(&self.delivery);
        let before = delivery.take();
        let Some((rows, total)) = now else {
            return;
        };
        let before = before.filter(|before| before.rows <= rows);
        if before.as_ref().is_some_and(|before| before.rows < rows) {
            // Count progress as recovery, because the commit may be days away.
            lock(&self.state).forget_failures();
        }
        let (initial, since) =
            before.map_or((rows, Instant::now()), |old| (old.initial, old.since));
        *delivery = Some(Delivery {
            rows,
            total,
            initial,
            since,
        });
    }
}

/// How much of a streamed snapshot the sink has pulled, or how much of a long write it has delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// The number of rows that the sink has pulled.
    pub rows: u64,
    /// The total number of rows in the snapshot.
    pub total: u64,
    /// The time since the sink requested the first row.
    pub elapsed: Duration,
}

impl SnapshotProgress {
    /// Returns the completed fraction, from 0 to 1.
    pub fn ratio(&self) -> f64 {
        self.rows as f64 / self.total.max(1) as f64
    }

    /// Estimates the remaining time from the average rate so far. Returns `None` before the first
    /// row.
    pub fn remaining(&self) -> Option<Duration> {
        let left = self.total.saturating_sub(self.rows) as f64 / self.rows as f64;
        Duration::try_from_secs_f64(self.elapsed.as_secs_f64() * left).ok()
    }
}
