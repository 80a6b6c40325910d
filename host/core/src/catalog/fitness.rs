//! Whether an object can be read by a sink as it is.

use std::time::Duration;

use super::{CatalogError, Frontiers, Object};
use crate::types::{CLOSED, Frontier};
use crate::view_identity::ViewIdentity;

/// A checkpoint may be this much ahead of what the catalog says of an object, in milliseconds:
/// the catalog lags by a second or two.
const CATALOG_LAG_MS: u64 = 60_000;

impl Object {
    /// Refuses an object with an index. The index would be read instead, and it has almost no
    /// history.
    ///
    /// # Errors
    /// [`CatalogError::Indexed`].
    pub fn check_index(&self) -> Result<(), CatalogError> {
        // A plain view has no longer history that the index could hide.
        match self.index.clone().filter(|_| !self.is_computed()) {
            None => Ok(()),
            Some(index) => Err(CatalogError::Indexed {
                object: self.name(),
                index,
            }),
        }
    }

    /// Refuses an object whose timestamps cannot be compared with those of the other objects.
    ///
    /// # Errors
    /// [`CatalogError::OwnTimeline`].
    pub fn check_timeline(&self, views: usize) -> Result<(), CatalogError> {
        match self.has_own_timeline && views > 1 {
            true => Err(CatalogError::OwnTimeline(self.name())),
            false => Ok(()),
        }
    }

    /// Refuses an object whose history is shorter than `needed`, the time that all retries can
    /// take. `kind` is the object's kind in SQL.
    ///
    /// # Errors
    /// [`CatalogError::ShortRetention`].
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

    /// Refuses a frontier that the object has not reached: it was not committed on this server.
    ///
    /// # Errors
    /// [`CatalogError::CheckpointAhead`]; [`CatalogError::GoesOn`].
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

    /// [`Self::check_reached`] for a frontier that was committed for these views. The stream of a
    /// plain view can end although its inputs continue, as with `WHERE false`.
    pub(crate) fn check_resumable(
        &self,
        from: Frontier,
        committed: &[ViewIdentity],
    ) -> Result<(), CatalogError> {
        if from == CLOSED && self.is_computed() && committed.iter().any(|it| it.shard == self.shard)
        {
            return Ok(());
        }
        self.check_reached(from)
    }

    /// Refuses an `up_to` that has passed: a first run begins with a current snapshot.
    ///
    /// # Errors
    /// [`CatalogError::Over`].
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

    /// How long a sink could stop now and still go on from `committed`, in milliseconds. If this is
    /// negative, it could not. `found` are the current frontiers.
    ///
    /// The history of a new object is short, but that is no problem: nothing is removed from it
    /// until it is as long as the retention.
    pub fn history_left(&self, found: Frontiers, committed: Frontier) -> i128 {
        let as_of = i128::from(committed) - 1;
        let (read, write) = (i128::from(found.read), i128::from(found.write));
        let oldest = read.min(write - self.retention.as_millis() as i128);
        match as_of < read {
            true => as_of - read,
            false => as_of - oldest,
        }
    }
}
