//! Keeps a list of a sink's recent events. To keep the list small, events name an error only by its
//! code, and leave the details to the log.

use std::borrow::Cow;
use std::time::UNIX_EPOCH;

use mz_sink_core::catalog::Change;
use mz_sink_core::release::Start;
use mz_sink_core::session::Notice;
use mz_sink_health::Activity;
use mz_sink_message::plural::counted;

use super::{Progress, lock};

/// The maximum number of events per sink. Together with `MAX_MESSAGE_BYTES`, it limits a sink's
/// events to 5 KiB.
const MAX_EVENTS: usize = 20;
const MAX_MESSAGE_BYTES: usize = 160;

/// An entry in a sink's list of recent events, such as a start, a snapshot or a retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkEvent {
    /// When the event last occurred, in milliseconds since the Unix epoch.
    pub time: u64,
    /// A stable name for the kind of event.
    pub kind: &'static str,
    /// Whether the event reports a problem.
    pub is_warning: bool,
    /// What happened, for display.
    pub message: Cow<'static, str>,
    /// How many times the event has occurred.
    pub count: u32,
}

impl Progress {
    /// Adds an event to the bounded list. A repeated event is counted and moved to the end, so that
    /// a crash loop does not evict the other events.
    fn add_event(&self, kind: &'static str, is_warning: bool, mut message: Cow<'static, str>) {
        if message.len() > MAX_MESSAGE_BYTES {
            let end = message.floor_char_boundary(MAX_MESSAGE_BYTES);
            message = format!("{}…", &message[..end]).into();
        }
        let mut events = lock(&self.events);
        let repeated = events.iter().rposition(|event| event.message == message);
        let repeated = repeated.and_then(|index| events.remove(index));
        if events.len() == MAX_EVENTS {
            events.pop_front();
        }
        events.push_back(SinkEvent {
            time: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
            kind,
            is_warning,
            message,
            count: repeated.map_or(1, |event| event.count.saturating_add(1)),
        });
    }

    /// Returns the recent events, oldest first.
    pub fn events(&self) -> Vec<SinkEvent> {
        lock(&self.events).iter().cloned().collect()
    }

    /// Adds an event. Everybody who can see the sink can read the message.
    pub fn record_event(&self, kind: &'static str, message: impl Into<Cow<'static, str>>) {
        self.add_event(kind, false, message.into());
    }

    /// Adds an event that may need attention.
    pub fn record_warning(&self, kind: &'static str, message: impl Into<Cow<'static, str>>) {
        self.add_event(kind, true, message.into());
    }

    /// Adds an event for an activity in which no worker runs, such as paused or failed.
    pub fn record_activity(&self, activity: Activity) {
        let kind = activity.name();
        let code = self.last_error().map(|error| format!(" ({})", error.code));
        let code = code.unwrap_or_default();
        match activity {
            Activity::Waiting => self.record_event(kind, "Waited for capacity"),
            Activity::Paused => self.record_event(kind, "Paused"),
            Activity::Finished => self.record_event(kind, "Reached the end of its stream"),
            Activity::Restarting => self.record_warning(kind, format!("Stopped to restart{code}")),
            Activity::Failed => self.record_warning(kind, format!("Failed{code}")),
            _ => {}
        }
    }

    /// Adds the event that corresponds to `notice`, if any. Must be called before the notice is
    /// applied, because the event depends on the previous state.
    pub(super) fn record_notice(&self, notice: &Notice) {
        let rows = |rows: u64| counted(rows, "row", "rows");
        match notice {
            Notice::Claimed { .. } => self.record_event("started", "Started"),
            Notice::Subscribing {
                object,
                start: Start::Snapshot | Start::SnapshotAt(_),
            } => self.record_event("snapshot", format!("Began a snapshot of {object}")),
            Notice::Committed { rows: count, .. } => {
                let state = lock(&self.state);
                let activity = state.activity();
                let was_failing = state.failing_since.is_some();
                drop(state);
                if activity == Activity::Snapshot {
                    let message = format!("Committed the snapshot, with {}", rows(*count));
                    self.record_event("snapshot", message);
                } else if was_failing {
                    self.record_event("recovered", "Recovered");
                }
            }
            Notice::Retrying { error, .. } => {
                self.record_warning("retry", format!("Retried ({})", error.code()));
            }
            Notice::HistoryLost { object, .. } | Notice::Resyncing { object } => {
                self.record_warning("gap", format!("Lost the history of {object}"));
            }
            Notice::GapClosed(gap) => {
                let means = if gap.resync { "resync" } else { "snapshot" };
                let message = format!("Closed a gap ({}) with a {means}", gap.cause);
                self.record_event("gap", message);
            }
            Notice::ViewFailed { object } => {
                self.record_warning("view-error", format!("{object} produced an error"));
            }
            // The checkpoint does not record whether a command or a worker has marked the view.
            Notice::ObjectChanged {
                object,
                change: Change::SnapshotAsked,
            } => {
                let message = format!("Found an interrupted or requested snapshot of {object}");
                self.record_event("snapshot", message);
            }
            Notice::ObjectChanged { object, change } => {
                let action = match change {
                    Change::Added | Change::AddedWithoutSnapshot { .. } => "Added",
                    Change::Removed => "Removed",
                    Change::NewColumns { .. } => "Ignored new columns of",
                    _ => "Followed a change of",
                };
                self.record_event("source-changed", format!("{action} {object}"));
            }
            Notice::ComponentChanged { .. } => {
                self.record_event("component-changed", "Switched to another component");
            }
            Notice::StandingBy { .. } => {
                self.record_event("standing-by", "Stood by for another worker or a command");
            }
            Notice::Skipped { rows: count, .. } => {
                self.record_warning("skipped", format!("Skipped a batch of {}", rows(*count)));
            }
            Notice::TargetLostData => {
                self.record_warning("target-lost-data", "The target lost data")
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_loop_does_not_push_out_earlier_events() {
        let progress = Progress::default();
        progress.record_activity(Activity::Paused);
        progress.mention("connection", "a message".into());
        for _ in 0..100 {
            progress.record_event("started", "Started");
            progress.record_activity(Activity::Restarting);
        }
        let events = progress.events();
        let events: Vec<_> = events
            .iter()
            .map(|event| (&*event.message, event.count))
            .collect();
        let restarts = ("Stopped to restart (connection)", 100);
        assert_eq!(events, [("Paused", 1), ("Started", 100), restarts]);
    }

    #[test]
    fn the_number_and_the_size_of_events_are_limited() {
        let progress = Progress::default();
        for index in 0..100 {
            progress.record_event("test", format!("{index}{}", "é".repeat(1000)));
        }
        let events = progress.events();
        assert_eq!(events.len(), MAX_EVENTS);
        assert!(events[0].message.starts_with("80é"));
        assert_eq!(events[0].message.len(), MAX_MESSAGE_BYTES + '…'.len_utf8());
    }
}
