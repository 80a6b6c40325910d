//! What a sink does at present, as the notices of its session tell it.

use std::collections::BTreeMap;
use std::time::Duration;

use mz_sink_core::excerpt::MAX_MESSAGE;
use mz_sink_core::ledger::Gap;
use mz_sink_core::message::Message;
use mz_sink_core::release::Start;
use mz_sink_core::session::Notice;
use mz_sink_core::types::CLOSED;
use mz_sink_health::Activity;
use tokio::time::Instant;

/// The last thing that went wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastError {
    /// Its stable code.
    pub code: String,
    /// What happened, without row values.
    pub text: String,
    /// How long ago.
    pub ago: Duration,
}

/// How far the history of an object reached back before the last commit when it was checked.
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

/// What changes rarely, and is behind a lock for that reason.
#[derive(Debug)]
pub(super) struct Course {
    pub(super) activity: Activity,
    /// Since when.
    pub(super) since: Instant,
    pub(super) epoch: Option<u64>,
    /// How many reads wait for the memory budget, and since when the sink counts as queued.
    pub(super) queued_reads: usize,
    pub(super) queued_since: Option<Instant>,
    /// Failures in a row.
    pub(super) failures: u32,
    /// The first of them.
    pub(super) failing_since: Option<Instant>,
    /// Since when the names of the views cannot be watched. Commits do not end that.
    pub(super) names_unchecked_since: Option<Instant>,
    /// Whether a worker was restarted after a failure, and has not recovered yet.
    pub(super) is_crash_looping: bool,
    /// Whether the last worker stopped for lack of history, and no later one has got past that.
    pub(super) is_history_lost: bool,
    /// Whether the sink continues after lost history without an operator.
    pub(super) closes_gaps: bool,
    pub(super) last_gap: Option<Gap>,
    pub(super) gaps: u64,
    pub(super) staleness: Option<super::Staleness>,
    last_error: Option<Failed>,
    margins: BTreeMap<String, Margin>,
}

impl Course {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            activity: Activity::Starting,
            since: now,
            epoch: None,
            queued_reads: 0,
            queued_since: None,
            failures: 0,
            failing_since: None,
            names_unchecked_since: None,
            is_crash_looping: false,
            is_history_lost: false,
            closes_gaps: false,
            last_gap: None,
            gaps: 0,
            staleness: None,
            last_error: None,
            margins: BTreeMap::new(),
        }
    }

    pub(super) fn is(&mut self, activity: Activity, now: Instant) {
        if self.activity != activity {
            self.activity = activity;
            self.since = now;
        }
    }

    /// After a commit, all is well.
    pub(super) fn committed(&mut self, now: Instant) {
        self.is(Activity::Running, now);
        self.forget_failures();
        self.caught_up();
    }

    pub(super) fn forget_failures(&mut self) {
        self.failures = 0;
        self.failing_since = None;
        self.is_crash_looping = false;
    }

    /// Whatever stopped the previous worker does not stop this one.
    pub(super) fn caught_up(&mut self) {
        self.is_crash_looping = false;
        self.is_history_lost = false;
    }

    pub(super) fn failed(&mut self, code: &str, message: Message, now: Instant) {
        self.failing_since.get_or_insert(now);
        // A wait must not hide a failing target.
        self.queued_since = None;
        self.tell(code, message, now);
    }

    /// Notes something that went wrong beside the worker.
    pub(super) fn tell(&mut self, code: &str, message: Message, now: Instant) {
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

    /// Takes a notice, when `committed` is the committed frontier.
    pub(super) fn told(&mut self, notice: &Notice, committed: u64, now: Instant) {
        match notice {
            Notice::StandingBy { .. } => {
                self.is(Activity::StandingBy, now);
                self.forget_failures();
                self.caught_up();
            }
            Notice::Claimed { epoch, .. } => {
                self.is(Activity::Starting, now);
                self.epoch = Some(*epoch);
            }
            Notice::Subscribing {
                start: Start::Resume(_),
                ..
            } if self.activity != Activity::Snapshot => self.is(Activity::Running, now),
            Notice::Subscribing { .. } => {
                self.is(Activity::Snapshot, now);
                self.is_history_lost = false;
            }
            Notice::Retrying {
                error, failures, ..
            } => {
                self.failures = *failures;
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

    /// How far the history reaches back before the last commit now, and whether that is short. It
    /// shrinks as time passes, and grows with each commit. With several objects, it is the smallest.
    pub(super) fn margin(&self, committed: u64, now: Instant) -> (Option<i64>, bool) {
        let of = |margin: &Margin| {
            let since = now.saturating_duration_since(margin.at).as_millis() as i64;
            let ahead = committed.saturating_sub(margin.committed);
            // Before the first commit and at the end of a stream, the committed frontier is no time.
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
        let mut course = Course::new(now);
        assert_eq!(course.margin(1000, now), (None, false));
        course.told(&margin("a", 10_000, false), 1000, now);
        course.told(&margin("b", 60_000, false), 1000, now);
        let later = now + Duration::from_secs(4);
        assert_eq!(course.margin(1000, later), (Some(6000), false));
        assert_eq!(course.margin(4000, later), (Some(9000), false));
        assert_eq!(course.margin(CLOSED, later), (Some(10_000), false));
        course.told(&margin("b", 5000, true), 4000, later);
        assert_eq!(course.margin(4000, later), (Some(5000), true));
        course.told(&margin("b", 9000, false), 4000, later);
        assert!(!course.margin(4000, later).1);
    }

    #[test]
    fn the_notices_say_what_a_sink_does() {
        let now = Instant::now();
        let mut course = Course::new(now);
        let subscribing = |start| Notice::Subscribing {
            object: "a".into(),
            start,
        };
        let mut after = |notice: Option<Notice>| {
            match notice {
                Some(notice) => course.told(&notice, 0, now),
                None => course.committed(now),
            }
            course.activity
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
        // Another object that resumes does not end the snapshot of the first.
        let resumes = || subscribing(Start::Resume(5));
        assert_eq!(after(Some(resumes())), Activity::Snapshot);
        assert_eq!(after(None), Activity::Running);
        assert_eq!(after(Some(claimed())), Activity::Starting);
        assert_eq!(after(Some(resumes())), Activity::Running);
    }
}
