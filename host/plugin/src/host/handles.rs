//! Accounts for the guest's resource handles, which are entries in a table of the engine.

use crate::budget::Permit;
use crate::limits::Exceeded;

/// About how many bytes a handle takes in the engine's table.
const ENTRY: usize = 32;

/// Allocates handles, and counts those that the guest has not dropped.
pub(crate) struct Handles {
    last: u32,
    live: usize,
    /// Covers the memory of the engine's handle table, which never shrinks.
    table: Permit,
    most: usize,
}

impl Handles {
    pub(crate) fn new(table: Permit) -> Self {
        Self {
            last: 0,
            live: 0,
            table,
            most: 0,
        }
    }

    /// Returns the number of handles that the guest has not dropped.
    pub(crate) fn live(&self) -> usize {
        self.live
    }

    /// Allocates the next handle. Fails if the memory budget cannot cover a larger table.
    pub(crate) fn give(&mut self) -> Result<u32, Exceeded> {
        if self.live == self.most {
            // The permit grows in steps, because this function runs for every request.
            let most = self.most + 64;
            self.table.resize(most * ENTRY)?;
            self.most = most;
        }
        self.live += 1;
        self.last = self.last.wrapping_add(1);
        Ok(self.last)
    }

    /// Records that the guest has dropped a handle.
    pub(crate) fn dropped(&mut self) {
        self.live = self.live.saturating_sub(1);
    }
}
