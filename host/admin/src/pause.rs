//! An operator's pause of a sink, with its reason and its end.

use std::time::{Duration, UNIX_EPOCH};

use mz_sink_core::checkpoint::StoredPause;
use mz_sink_message::{Message, command};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::status::millis;

/// The number of characters that are kept of a reason.
const MAX_REASON: usize = 200;

/// The last millisecond of the year 9999, after which a time has no RFC 3339 form.
const MAX_TIME_MS: u64 = 253_402_300_799_999;

/// A pause of a sink. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Pause {
    /// Why the operator has paused the sink.
    pub reason: Option<String>,
    /// When the pause began, if that is known.
    pub since: Option<u64>,
    /// When the sink resumes by itself. `null` if only an operator resumes it.
    pub until: Option<u64>,
    /// Whether the state folder lacks the pause. It then ends with the process if it is local.
    pub is_volatile: bool,
    /// Whether the checkpoint lacks the pause so far, so that a worker on another machine would deliver.
    pub is_local: bool,
    /// Why the last attempt to add a local pause to the checkpoint has failed.
    pub checkpoint_error: Option<String>,
}

/// The details of a new pause.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PauseOptions {
    /// Why the sink is paused. The first 200 characters are kept.
    pub reason: Option<String>,
    /// Resume after this many milliseconds. By default, the pause lasts until `resume`.
    pub for_ms: Option<u64>,
}

fn now_ms() -> u64 {
    millis(UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Formats milliseconds since the Unix epoch for a sentence.
pub(crate) fn timestamp(ms: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(ms.min(MAX_TIME_MS));
    humantime::format_rfc3339_millis(time).to_string()
}

impl Pause {
    /// Creates a pause whose beginning is unknown. The reason is reduced to one short line.
    pub fn new(reason: Option<&str>, until: Option<u64>) -> Self {
        let line = |reason: &str| {
            let line = reason.trim().replace(char::is_control, " ");
            String::from_iter(line.chars().take(MAX_REASON))
        };
        Self {
            reason: reason.map(line).filter(|reason| !reason.is_empty()),
            until,
            ..Self::default()
        }
    }

    /// Returns the pause in the form of a checkpoint, unless its beginning is unknown.
    pub fn stored(&self) -> Option<StoredPause> {
        Some(StoredPause {
            reason: self.reason.clone(),
            since: self.since?,
            until: self.until,
        })
    }

    /// Returns the time of a `resume` that ends the `current` pause, whichever clock has dated that.
    pub fn resume_time(current: Option<&Self>) -> u64 {
        now_ms().max(current.and_then(|pause| pause.since).unwrap_or(0))
    }

    /// Returns whether the pause has a time limit, and that time has come.
    pub fn has_ended(&self) -> bool {
        self.until.is_some_and(|until| until <= now_ms())
    }

    /// Describes the pause, and says how to end it.
    pub fn message(&self) -> Message {
        let mut text = String::from("an operator paused it");
        if let Some(until) = self.until {
            text += &format!(" until {}", timestamp(until));
        }
        if self.is_volatile && self.is_local {
            text += ", but a restart ends the pause, because the state folder cannot be written";
        }
        if let Some(reason) = &self.reason {
            text += &format!(" (reason: {reason})");
        }
        if self.is_local {
            text += ". Workers on other machines do not know that yet";
        }
        Message::new(text).advise_with("run {} to continue", [command("resume")])
    }
}

impl From<StoredPause> for Pause {
    fn from(stored: StoredPause) -> Self {
        Self {
            since: Some(stored.since),
            ..Self::new(stored.reason.as_deref(), stored.until)
        }
    }
}

impl PauseOptions {
    /// Returns the pause that begins now, or that continues the `current` one. That never ends earlier
    /// than it would have.
    pub fn start(&self, current: Option<Pause>) -> Pause {
        let now = now_ms();
        let mut until = self
            .for_ms
            .map(|ms| now.saturating_add(ms).min(MAX_TIME_MS));
        if let Some(current) = &current {
            until = until.zip(current.until).map(|(new, old)| new.max(old));
        }
        let current = current.unwrap_or_default();
        let reason = self.reason.as_ref().or(current.reason.as_ref());
        Pause {
            since: current.since.or(Some(now)),
            is_local: true,
            ..Pause::new(reason.map(String::as_str), until)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_pause_keeps_the_beginning_and_the_reason_and_never_ends_earlier() {
        let options = PauseOptions {
            reason: Some(" new\ndisk ".into()),
            for_ms: Some(u64::MAX),
        };
        let first = options.start(None);
        assert_eq!(first.reason.as_deref(), Some("new disk"));
        assert_eq!(timestamp(first.until.unwrap()), "9999-12-31T23:59:59.999Z");
        assert!(!first.has_ended() && Pause::new(None, Some(1)).has_ended());
        let second = PauseOptions::default().start(Some(first.clone()));
        let short = PauseOptions {
            reason: None,
            for_ms: Some(1),
        };
        assert_eq!(short.start(Some(first.clone())), first);
        assert_eq!(short.start(Some(second.clone())), second);
        let until = None;
        assert_eq!(second, Pause { until, ..first });
    }
}
