//! Explains why a sink's data is stale although the sink has caught up with Materialize.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use mz_sink_message::Message;

use super::{Progress, lock};

/// A source in Materialize that is not running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoppedSource {
    /// The source's full name, or `None` if the tenant may not see it.
    pub name: Option<String>,
    /// The source's status in Materialize, such as `paused` or `stalled`.
    pub status: String,
}

/// Describes an object whose frontier has stopped advancing. Visible to everyone who can see the
/// sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Staleness {
    /// The object's name.
    pub object: String,
    /// The object's write frontier, in milliseconds since the Unix epoch by this machine's clock.
    pub frontier: u64,
    /// The stopped sources that the object depends on. Empty if Materialize reports none.
    pub sources: Vec<StoppedSource>,
}

impl Staleness {
    /// Returns how far the object's frontier is behind the wall clock.
    pub fn age(&self) -> Duration {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        now.saturating_sub(Duration::from_millis(self.frontier))
    }
}

fn rounded(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..120 => format!("{seconds} seconds"),
        seconds @ 120..7200 => format!("{} minutes", seconds / 60),
        seconds => format!("{} hours", seconds / 3600),
    }
}

/// Says that this machine's clock is `skew_ms` ahead of Materialize's.
pub fn clock_skew(skew_ms: i64) -> Message {
    let time = rounded(Duration::from_millis(skew_ms.unsigned_abs()));
    let direction = if skew_ms > 0 { "ahead of" } else { "behind" };
    Message::new(format!(
        "this machine's clock is {time} {direction} Materialize's"
    ))
    .advise("synchronize the clock, for example with NTP")
}

impl fmt::Display for Staleness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let age = rounded(self.age());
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
    /// Returns why the sink's data is stale, if the cause is in Materialize.
    pub fn staleness(&self) -> Option<Staleness> {
        lock(&self.state).staleness.clone()
    }

    /// Replaces [`Self::staleness`], and returns the previous value.
    pub fn set_staleness(&self, staleness: Option<Staleness>) -> Option<Staleness> {
        std::mem::replace(&mut lock(&self.state).staleness, staleness)
    }
}
