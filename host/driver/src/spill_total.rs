//! A limit on the temporary files of the whole process.
//!
//! The files are unlinked, so a quota that walks a directory, as the kubelet does, never sees them.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Counts the bytes of temporary files against a limit.
#[derive(Debug)]
pub struct SpillTotal {
    limit: AtomicU64,
    used: AtomicU64,
}

impl SpillTotal {
    /// Creates a counter with a limit of `limit` bytes.
    pub const fn new(limit: u64) -> Self {
        Self {
            limit: AtomicU64::new(limit),
            used: AtomicU64::new(0),
        }
    }

    /// Returns the process-wide counter, which is unlimited until [`Self::set_limit`] is called.
    pub fn of_process() -> &'static Self {
        static TOTAL: SpillTotal = SpillTotal::new(u64::MAX);
        &TOTAL
    }

    /// Sets the limit in bytes.
    pub fn set_limit(&self, limit: u64) {
        self.limit.store(limit, Relaxed);
    }

    /// Returns the bytes that temporary files currently use.
    pub fn used(&self) -> u64 {
        self.used.load(Relaxed)
    }

    /// Whether three quarters of the limit are used. The rest is reserved for sinks that must spill
    /// in order to commit, so that an outage of one target does not stop the sinks of another.
    pub(crate) fn is_scarce(&self) -> bool {
        self.used() >= self.limit.load(Relaxed) / 4 * 3
    }

    /// Starts counting a new file.
    pub(crate) fn charge(&'static self) -> Charge {
        Charge {
            total: self,
            bytes: AtomicU64::new(0),
        }
    }
}

/// The bytes that one file has added to a [`SpillTotal`]. They are subtracted again on drop.
#[derive(Debug)]
pub(crate) struct Charge {
    total: &'static SpillTotal,
    bytes: AtomicU64,
}

impl Charge {
    /// Counts bytes that are about to be written, unless they would exceed the limit.
    pub(crate) fn add(&self, bytes: u64) -> io::Result<()> {
        let limit = self.total.limit.load(Relaxed);
        let fits = |used: u64| used.checked_add(bytes).filter(|sum| *sum <= limit);
        let added = self.total.used.fetch_update(Relaxed, Relaxed, fits);
        if added.is_err() {
            let message = format!(
                "the sinks of this process have used all {limit} bytes of `spill_total` in \
                 serve.toml (`scratchSize` in the chart), which the operator can raise"
            );
            return Err(io::Error::new(io::ErrorKind::QuotaExceeded, message));
        }
        self.bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.total.used.fetch_sub(*self.bytes.get_mut(), Relaxed);
    }
}
