//! Handles that the guest holds: numbers in a table of the engine.

use crate::budget::Permit;
use crate::limits::Exceeded;

/// About how many bytes a handle takes in the engine's table.
const ENTRY: usize = 32;

/// Gives out numbers, and counts those that the guest has not dropped.
pub(crate) struct Handles {
    last: u32,
    live: usize,
    /// For the engine's table, which never shrinks.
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

    /// How many the guest has not dropped.
    pub(crate) fn live(&self) -> usize {
        self.live
    }

    /// The next one.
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

    /// The guest has dropped one.
    pub(crate) fn dropped(&mut self) {
        self.live = self.live.saturating_sub(1);
    }
}
