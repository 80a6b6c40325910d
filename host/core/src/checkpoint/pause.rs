//! An operator's pause in the checkpoint, where the workers of other machines find it.
//!
//! A worker claims the sink only once the pause has ended for it, and its claim drops the pause. Resuming
//! therefore needs no write, and works while the target is down.

use mz_sink_message::{Message, command};
use serde::{Deserialize, Serialize};

use super::{Checkpoint, CommandState};
use crate::steer::Operator;

/// A pause. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredPause {
    /// Why the operator has paused the sink.
    pub reason: Option<String>,
    /// When the pause began.
    pub since: u64,
    /// When the pause ends by itself.
    pub until: Option<u64>,
}

/// The times that decide whether a [`StoredPause`] has ended for one worker.
#[derive(Clone, Copy, Debug, Default)]
pub struct PauseClock {
    /// The present.
    pub now: u64,
    /// When an operator last resumed the sink on this worker's machine.
    pub resumed_at: u64,
}

impl StoredPause {
    /// Returns whether the pause still holds a worker back.
    pub fn lasts(&self, clock: PauseClock) -> bool {
        self.since > clock.resumed_at && self.until.is_none_or(|until| until > clock.now)
    }

    /// Says why a run that is meant to end has delivered nothing.
    pub(crate) fn refusal(&self) -> Message {
        let mut text = String::from(
            "the sink has not caught up, because an operator paused it in another process",
        );
        if let Some(reason) = &self.reason {
            text += &format!(" (reason: {})", reason.replace(char::is_control, " "));
        }
        Message::new(text).advise_with("run {} to continue", [command("resume")])
    }
}

impl Checkpoint {
    /// Returns the checkpoint's pause, which may have ended.
    pub fn pause(&self) -> Option<&StoredPause> {
        self.annotations().pause.as_ref()
    }

    /// Returns the checkpoint with or without a pause. It stops a running worker at its next write.
    #[must_use]
    pub fn with_pause(self, pause: Option<StoredPause>, operator: Operator) -> Self {
        // A repair lifts the stop of a damaged target only while its mark is in the checkpoint.
        let is_repaired = self.nonce.command() == Some(CommandState::Repaired);
        let mut next = operator.reclaim(self);
        if is_repaired {
            next.nonce = (next.nonce).for_command(CommandState::Repaired, operator.command, 1);
        }
        next.annotate(|annotations| annotations.pause = pause);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_ends_at_its_time_or_with_a_later_resume() {
        let pause = StoredPause {
            reason: None,
            since: 10,
            until: Some(20),
        };
        let lasts = |now, resumed_at| pause.lasts(PauseClock { now, resumed_at });
        assert!(lasts(5, 0) && lasts(19, 9));
        assert!(!lasts(20, 0) && !lasts(15, 10));
    }
}
