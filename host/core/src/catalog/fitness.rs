//! Checks whether an object's indexes, retention and frontiers allow a sink to read it.

use std::time::Duration;

use super::{CatalogError, Frontiers, Object};
use crate::types::{CLOSED, Frontier};
use crate::view_identity::ViewIdentity;

/// The maximum amount, in milliseconds, by which a checkpoint may be ahead of the write frontier in
/// the catalog. The catalog normally lags by a second or two.
const CATALOG_LAG_MS: u64 = 60_000;

impl Object {
    /// Refuses a stored object that has an index. SUBSCRIBE would read the index instead of
    /// storage, and an index has almost no history.
    ///
    /// # Errors
    /// Returns [`CatalogError::Indexed`] if the check fails.
    pub fn check_index(&self) -> Result<(), CatalogError> {
        // An index on a plain view is harmless, because the view has no stored history to hide.
        match &self.index {
            Some(index) if !self.is_computed() => Err(CatalogError::Indexed {
                object: self.name(),
                index: index.clone(),
            }),
            _ => Ok(()),
        }
    }

    /// Refuses an object with its own timeline if the sink has several views, because their
    /// timestamps could not be compared.
    ///
    /// # Errors
    /// Returns [`CatalogError::OwnTimeline`] if the check fails.
    pub fn check_timeline(&self, views: usize) -> Result<(), CatalogError> {
        match self.has_own_timeline && views > 1 {
            true => Err(CatalogError::OwnTimeline(self.name())),
            false => Ok(()),
        }
    }

    /// Refuses an object that retains less history than `needed`, the total time that the sink may
    /// spend on retries. `kind` is the object's kind as SQL spells it.
    ///
    /// # Errors
    /// Returns [`CatalogError::ShortRetention`] if the check fails.
    pub fn check_retention(&self, kind: &str, needed: Duration) -> Result<(), CatalogError> {
        match self.retention < needed {
            true if self.is_computed() => Err(CatalogError::NotHeld(self.name())),
            true => Err(CatalogError::ShortRetention {
                object: self.sql_name(),
                kind: kind.into(),
                kept: self.retention,
                needed,
                advice: needed.as_secs().div_ceil(3600).max(1),
            }),
            false => Ok(()),
        }
    }

    /// Refuses a committed frontier that the object has not reached yet, because such a checkpoint
    /// cannot come from this server.
    ///
    /// # Errors
    /// Returns [`CatalogError::CheckpointAhead`] or [`CatalogError::GoesOn`] if the check fails.
    pub fn check_reached(&self, from: Frontier) -> Result<(), CatalogError> {
        match self.frontiers {
            Some(found) if from > found.write.saturating_add(CATALOG_LAG_MS) => Err(match from {
                CLOSED => CatalogError::GoesOn(self.name()),
                frontier => CatalogError::CheckpointAhead {
                    object: self.name(),
                    frontier,
                    write: found.write,
                },
            }),
            _ => Ok(()),
        }
    }

    /// Like [`Self::check_reached`], but also accepts a closed frontier (end of stream) if this
    /// object is a plain view or query listed in `committed`. The stream of such an object can end
    /// while its inputs still change, for example with `WHERE false`.
    pub(crate) fn check_resumable(
        &self,
        from: Frontier,
        committed: &[ViewIdentity],
    ) -> Result<(), CatalogError> {
        if from == CLOSED
            && self.is_computed()
            && committed.iter().any(|view| view.shard == self.shard)
        {
            return Ok(());
        }
        self.check_reached(from)
    }

    /// Refuses an `up_to` that is already in the past. A sink's first run starts with a snapshot at
    /// the current time, so it cannot end at an earlier time.
    ///
    /// # Errors
    /// Returns [`CatalogError::Over`] if the check fails.
    pub fn check_not_over(&self, up_to: Frontier) -> Result<(), CatalogError> {
        match self.frontiers {
            Some(found) if found.write != CLOSED && up_to < found.write => {
                Err(CatalogError::Over {
                    object: self.name(),
                    up_to,
                    write: found.write,
                })
            }
            _ => Ok(()),
        }
    }

    /// Returns how many milliseconds a sink could stay stopped and still resume from `committed`,
    /// given the current frontiers `found`. A negative result means that the history is already
    /// gone.
    ///
    /// A new object gets its full retention as the margin. Its history is still short, but nothing
    /// is compacted until the history is as long as the retention.
    pub fn history_left(&self, found: Frontiers, committed: Frontier) -> i128 {
        let as_of = i128::from(committed) - 1;
        let read = i128::from(found.read);
        let write = i128::from(found.write);
        let oldest = read.min(write - self.retention.as_millis() as i128);
        match as_of < read {
            true => as_of - read,
            false => as_of - oldest,
        }
    }
}
