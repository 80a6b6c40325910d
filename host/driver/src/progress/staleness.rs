//! Why the data of a sink is old although the sink has caught up.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use super::{Progress, lock};

/// A source in Materialize that is not running.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoppedSource {
    /// Its full name; `None` if the tenant may not see it.
    pub name: Option<String>,
    /// Such as `paused` or `stalled`.
    pub status: String,
}

/// An object whose frontier stands still. Everybody who can see the sink can read this.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Staleness {
    /// The object's name.
    pub object: String,
    /// Its write frontier.
    pub frontier: u64,
    /// Empty if Materialize names none.
    pub sources: Vec<StoppedSource>,
}

impl Staleness {
    /// How old the data is now.
    pub fn age(&self) -> Duration {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        now.saturating_sub(Duration::from_millis(self.frontier))
    }
}

impl fmt::Display for Staleness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let age = match self.age().as_secs() {
            seconds @ ..120 => format!("{seconds} seconds"),
            seconds @ 120..7200 => format!("{} minutes", seconds / 60),
            seconds => format!("{} hours", seconds / 3600),
        };
        write!(f, "the data in {} is {age} old", self.object)?;
        if self.sources.is_empty() {
            return f.write_str("; check its sources, and that its cluster has a replica");
        }
        for (index, StoppedSource { name, status }) in self.sources.iter().enumerate() {
            f.write_str(if index == 0 { ", because " } else { " and " })?;
            match name {
                Some(name) => write!(f, "the source {name} is {status}")?,
                None => write!(f, "a source outside the tenant's objects is {status}")?,
            }
        }
        Ok(())
    }
}

impl Progress {
    /// Why the sink's data is old, if the cause is in Materialize.
    #[doc(hidden)]
    pub fn staleness(&self) -> Option<Staleness> {
        lock(&self.course).staleness.clone()
    }

    /// Replaces [`Self::staleness`], and returns the previous value.
    #[doc(hidden)]
    pub fn set_staleness(&self, staleness: Option<Staleness>) -> Option<Staleness> {
        std::mem::replace(&mut lock(&self.course).staleness, staleness)
    }
}
