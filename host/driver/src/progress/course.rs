//! Tracks a sink's current activity, failures and history margin from the notices of its session.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mz_sink_compare::verification::Verification;
use mz_sink_core::catalog::ResolvedObject;
use mz_sink_core::checkpoint::StoredPause;
use mz_sink_core::ledger::Gap;
use mz_sink_core::release::Start;
use mz_sink_core::session::{Notice, SessionError};
use mz_sink_core::types::CLOSED;
use mz_sink_health::Activity;
use mz_sink_message::Message;
use mz_sink_message::excerpt::MAX_MESSAGE;
use tokio::time::Instant;

/// How long a service may go on throttling every request after the wait that it first asked for,
/// before that counts as a failure. Not every service says when its quota is renewed.
const THROTTLING_GRACE: Duration = Duration::from_secs(5 * 60);

/// Whether the target has refused a call because of a rate limit or a quota.
fn is_throttling(error: &SessionError) -> bool {
    let (SessionError::SinkRetryable(call) | SessionError::SinkUnknown(call)) = error else {
        return false;
    };
    let code = &*call.failure.code;
    code.ends_with("-429") || matches!(code, "rate-limited" | "throttled" | "http-limit")
}

/// The most recent error of a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastError {
    /// The stable error code, such as `history-lost`.
    pub code: String,
    /// The error message, without row values.
    pub text: String,
    /// The time since the error occurred.
    pub ago: Duration,
}

/// A measurement of an object's *history margin*: how far its readable history extends before the
/// committed frontier.
#[derive(Debug)]
struct Margin {
    ms: i64,
    is_low: bool,
    at: Instant,
    committed: u64,
}

#[derive(Debug)]
struct Failed {
    code: String,
    message: Message,
    at: Instant,
}

/// The part of [`Progress`](super::Progress) that changes rarely enough to be kept behind a lock.
#[derive(Debug, Default)]
pub(super) struct ProgressState {
    /// The current activity, and when it began. `None` means starting, ever since the creation.
    pub(super) activity: Option<(Activity, Instant)>,
    pub(super) epoch: Option<u64>,
    /// The number of reads that are waiting for the memory budget.
    pub(super) queued_reads: usize,
    pub(super) queued_since: Option<Instant>,
    /// The number of consecutive failures.
    pub(super) failures: u32,
    /// When the first of the consecutive failures occurred.
    pub(super) failing_since: Option<Instant>,
    /// When the catalog subscription that detects swapped views started failing. A commit does not
    /// reset this.
    pub(super) names_unchecked_since: Option<Instant>,
    /// Whether a worker was restarted after a failure, and has not recovered yet.
    pub(super) is_crash_looping: bool,
    /// Whether the failure before an automatic restart was permanent. `None` if the next start is
    /// not an automatic restart.
    pub(super) follows_permanent_error: Option<bool>,
    pub(super) has_checkpoint: bool,
    /// The last pause that a worker has found in the checkpoint.
    pub(super) stored_pause: Option<StoredPause>,
    pub(super) resumed_at: u64,
    /// Whether the last worker stopped because history was lost, and no later worker has recovered
    /// yet.
    pub(super) is_history_lost: bool,
    /// Whether the sink recovers from lost history automatically, with a snapshot or a resync.
    pub(super) closes_gaps: bool,
    pub(super) last_gap: Option<Gap>,
    pub(super) gaps: u64,
    pub(super) staleness: Option<super::Staleness>,
    /// Whether the current worker has delivered anything since it started.
    pub(super) has_delivered: bool,
    /// When the sink last committed, or delivered rows of an uncommitted batch.
    pub(super) advanced_at: Option<Instant>,
    /// Until when the sink is merely waiting for a quota, if it has met no other failure since it
    /// last advanced.
    pub(super) throttled_until: Option<Instant>,
    /// When the worker retries its last failure, or is restarted.
    pub(super) retry_at: Option<Instant>,
    /// How often the worker reads the checkpoint while it stands by.
    pub(super) standby_interval: Duration,
    /// How far this machine's clock is ahead of Materialize's, or 0 if they agree.
    pub(super) clock_skew_ms: i64,
    pub(super) verification: Option<Arc<Verification>>,
    pub(super) is_verification_disabled: bool,
    pub(super) verification_file: Option<super::verification::ResultFile>,
    pub(super) subscribed_objects: Vec<ResolvedObject>,
    last_error: Option<Failed>,
    margins: BTreeMap<String, Margin>,
}

impl ProgressState {
    pub(super) fn activity(&self) -> Activity {
        self.activity.map_or(Activity::Starting, |(kind, _)| kind)
    }

    fn set_activity(&mut self, activity: Activity, now: Instant) {
        if self.activity() != activity {
            self.activity = Some((activity, now));
        }
    }

    /// Records a commit, which marks the sink as running and clears all failure state.
    pub(super) fn committed(&mut self, now: Instant) {
        self.set_activity(Activity::Running, now);
        self.forget_failures();
        self.caught_up();
    }

    pub(super) fn forget_failures(&mut self) {
        self.failures = 0;
        self.failing_since = None;
        self.is_crash_looping = false;
        self.has_delivered = true;
        self.retry_at = None;
        self.throttled_until = None;
        self.advanced_at = Some(Instant::now());
    }

    /// Clears the crash-loop and lost-history flags. Called once the current worker has recovered
    /// from the previous worker's failure.
    pub(super) fn caught_up(&mut self) {
        self.is_crash_looping = false;
        self.is_history_lost = false;
    }

    pub(super) fn failed(&mut self, code: &str, message: Message, now: Instant) {
        self.failing_since.get_or_insert(now);
        // Stop showing the sink as queued, which would hide the failure.
        self.queued_since = None;
        self.set_last_error(code, message, now);
    }

    /// Sets the last error, without marking the worker as failing.
    pub(super) fn set_last_error(&mut self, code: &str, message: Message, now: Instant) {
        self.last_error = Some(Failed {
            code: code.to_owned(),
            message: message.bounded(MAX_MESSAGE),
            at: now,
        });
    }

    pub(super) fn last_error(&self, now: Instant) -> Option<(LastError, Message)> {
        let failed = self.last_error.as_ref()?;
        let error = LastError {
            code: failed.code.clone(),
            text: failed.message.to_string(),
            ago: now.saturating_duration_since(failed.at),
        };
        Some((error, failed.message.clone()))
    }

    /// Updates the state for a session notice. `committed` is the current committed frontier.
    pub(super) fn handle_notice(&mut self, notice: &Notice, committed: u64, now: Instant) {
        match notice {
            // A takeover does not end an outage, so failures count until the checkpoint advances.
            Notice::StandingBy { patience, .. } => {
                self.set_activity(Activity::StandingBy, now);
                self.failures = 0;
                self.retry_at = None;
                self.standby_interval = *patience;
                self.is_history_lost = false;
            }
            Notice::Paused(pause) => {
                self.set_activity(Activity::Paused, now);
                self.stored_pause = Some(pause.clone());
                self.failures = 0;
                self.failing_since = None;
                self.retry_at = None;
            }
            Notice::Claimed { epoch, .. } => {
                self.set_activity(Activity::Starting, now);
                self.epoch = Some(*epoch);
            }
            Notice::Subscribing {
                start: Start::Resume(_),
                ..
            } if self.activity() != Activity::Snapshot => self.set_activity(Activity::Running, now),
            Notice::Subscribing { .. } => {
                self.set_activity(Activity::Snapshot, now);
                self.is_history_lost = false;
            }
            Notice::Retrying {
                error,
                failures,
                wait,
                ..
            } => {
                self.failures = *failures;
                self.retry_at = now.checked_add(*wait);
                if !is_throttling(error) {
                    self.throttled_until = None;
                } else if self.failing_since.is_none() {
                    self.throttled_until = now.checked_add(wait.saturating_add(THROTTLING_GRACE));
                }
                self.failed(error.code(), error.message(), now);
            }
            Notice::GapClosed(gap) => {
                self.last_gap = Some(gap.clone());
                self.gaps += 1;
            }
            Notice::EarlierGap(gap) => self.last_gap = Some(gap.clone()),
            Notice::HoldingHistory { object, .. } => drop(self.margins.remove(object)),
            Notice::Margin {
                object,
                margin_ms,
                is_low,
            } => {
                let margin = Margin {
                    ms: *margin_ms,
                    is_low: *is_low,
                    at: now,
                    committed,
                };
                self.margins.insert(object.clone(), margin);
            }
            _ => {}
        }
    }

    /// Estimates the smallest history margin of all objects in milliseconds, and returns whether
    /// any margin is low. A margin shrinks as time passes, and grows with each commit.
    pub(super) fn margin(&self, committed: u64, now: Instant) -> (Option<i64>, bool) {
        let of = |margin: &Margin| {
            let since = now.saturating_duration_since(margin.at).as_millis() as i64;
            let ahead = committed.saturating_sub(margin.committed);
            // Before the first commit and after the stream has ended, the frontier is not a real
            // timestamp, so assume that the margin has not changed.
            let ahead = match (margin.committed, committed) {
                (0, _) | (_, CLOSED) => since,
                _ => i64::try_from(ahead).unwrap_or(since),
            };
            margin.ms.saturating_add(ahead).saturating_sub(since)
        };
        (
            self.margins.values().map(of).min(),
            self.margins.values().any(|margin| margin.is_low),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn margin(object: &str, margin_ms: i64, is_low: bool) -> Notice {
        Notice::Margin {
            object: object.into(),
            margin_ms,
            is_low,
        }
    }

    #[test]
    fn the_history_shrinks_while_nothing_is_committed() {
        let now = Instant::now();
        let mut state = ProgressState::default();
        assert_eq!(state.margin(1000, now), (None, false));
        state.handle_notice(&margin("a", 10_000, false), 1000, now);
        state.handle_notice(&margin("b", 60_000, false), 1000, now);
        let later = now + Duration::from_secs(4);
        assert_eq!(state.margin(1000, later), (Some(6000), false));
        assert_eq!(state.margin(4000, later), (Some(9000), false));
        assert_eq!(state.margin(CLOSED, later), (Some(10_000), false));
        state.handle_notice(&margin("b", 5000, true), 4000, later);
        assert_eq!(state.margin(4000, later), (Some(5000), true));
        state.handle_notice(&margin("b", 9000, false), 4000, later);
        assert!(!state.margin(4000, later).1);
    }

    #[test]
    fn notices_determine_the_activity() {
        let now = Instant::now();
        let mut state = ProgressState::default();
        let subscribing = |start| Notice::Subscribing {
            object: "a".into(),
            start,
        };
        let mut after = |notice: Option<Notice>| {
            match notice {
                Some(notice) => state.handle_notice(&notice, 0, now),
                None => state.committed(now),
            }
            state.activity()
        };
        let claimed = || Notice::Claimed {
            epoch: 1,
            frontier: None,
        };
        assert_eq!(after(Some(claimed())), Activity::Starting);
        assert_eq!(
            after(Some(subscribing(Start::Snapshot))),
            Activity::Snapshot
        );
        // The sink stays in the snapshot state when a second object resumes.
        let resumes = || subscribing(Start::Resume(5));
        assert_eq!(after(Some(resumes())), Activity::Snapshot);
        assert_eq!(after(None), Activity::Running);
        assert_eq!(after(Some(claimed())), Activity::Starting);
        assert_eq!(after(Some(resumes())), Activity::Running);
    }
}
