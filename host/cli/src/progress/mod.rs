//! Live progress: lines that change in place on a terminal, plain lines elsewhere, and events with the same
//! facts in a JSON log. Lines and events become rare once the sink has caught up.

mod text;

use std::io::IsTerminal;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use clap::ValueEnum;
use indicatif::ProgressBar;
use mz_sink_core::types::CLOSED;
use mz_sink_driver::{Progress, Snapshot, SnapshotProgress};

use crate::output::{self, LiveLine};

/// How often the counters are read.
const LOOK: Duration = Duration::from_millis(200);

/// The shortest time between two lines, and the time between two while nothing happens.
type Pace = (Duration, Duration);

const LINES: Pace = (Duration::from_secs(1), Duration::from_secs(10));

const EVENTS: Pace = (Duration::from_secs(10), Duration::from_secs(60));

const CAUGHT_UP: Pace = (Duration::from_secs(300), Duration::from_secs(3600));

/// A sink with more lag than this is catching up, if it has changes to write.
const MAX_LAG: Duration = Duration::from_secs(60);

/// How progress is shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Style {
    /// A live display on a terminal, plain lines elsewhere, and events in a JSON log. Once the sink has
    /// caught up, at most one every five minutes.
    #[default]
    Auto,
    /// One line per second while there is activity, otherwise one every ten seconds.
    Plain,
    /// No progress output.
    None,
    /// Log events.
    #[value(skip)]
    Events,
}

/// Shows progress until the task is aborted, or nobody reads it any more.
pub async fn show(progress: Arc<Progress>, style: Style) {
    if style == Style::None {
        return;
    }
    let live = style == Style::Auto && std::io::stderr().is_terminal();
    let live = live.then(|| LiveLine::new(spinner()));
    let mut shown = Shown {
        snapshot: progress.snapshot(),
        sent: 0,
        at: Instant::now(),
    };
    let mut has_caught_up = false;
    loop {
        tokio::time::sleep(LOOK).await;
        let mut snapshot = progress.snapshot();
        let at = Instant::now();
        let clock = UNIX_EPOCH.elapsed().unwrap_or_default();
        let lag = clock.saturating_sub(Duration::from_millis(progress.current_frontier()));
        let is_current = snapshot.seen.activity.delivers()
            && (lag <= MAX_LAG || snapshot.seen.unwritten.is_none());
        has_caught_up |= is_current;
        let pace = pace(style, is_current, has_caught_up);
        let loading = progress.sending();
        let sent = loading.map_or(0, |loading| loading.rows);
        let next = Shown { snapshot, sent, at };
        if live.is_none() && !shown.is_over(&next, pace) {
            continue;
        }
        // A sink pulls the rows of a long write in bursts, so only their average rate is meaningful.
        let rate = match loading {
            Some(loading) => rate(loading.rows, loading.elapsed),
            None => rate(next.rows().saturating_sub(shown.rows()), at - shown.at),
        };
        shown = next;
        if style != Style::Events {
            // The checkpoint of an idle sink trails the clock although its target is current.
            snapshot.committed = progress.current_frontier();
        }
        let prefixed = |separator, rest: String| match loading {
            Some(loading) => text::loading(loading, snapshot.seen.activity) + separator + &rest,
            None => rest,
        };
        match &live {
            Some(live) => live.set(prefixed("\n  ", text::block(&snapshot, sent, rate))),
            None if style == Style::Events => report(&snapshot, rate, loading),
            None if output::try_tell(&prefixed("; ", text::line(snapshot, sent, rate)))
                .is_err() =>
            {
                return;
            }
            None => {}
        }
    }
}

fn pace(style: Style, is_current: bool, has_caught_up: bool) -> Pace {
    match style {
        Style::Plain => LINES,
        _ if is_current => CAUGHT_UP,
        Style::Auto if !has_caught_up => LINES,
        _ => EVENTS,
    }
}

/// The same facts for a log that programs read.
fn report(now: &Snapshot, rate: u64, loading: Option<SnapshotProgress>) {
    let millis = |time: Duration| time.as_millis() as u64;
    tracing::info!(
        state = now.seen.activity.name(),
        frontier = now.committed,
        changes = now.rows_committed,
        changes_per_second = rate,
        rows_sent = loading.map(|loading| loading.rows),
        rows_total = loading.map(|loading| loading.total),
        snapshot_ratio = loading.map(|loading| loading.ratio()),
        snapshot_left_ms = loading.and_then(|loading| loading.remaining()).map(millis),
        last_commit_ago_ms = now.since_commit.map(millis),
        memory_bytes = now.memory,
        disk_bytes = now.spilled,
        history_left_ms = now.seen.margin_ms,
        retries = now.retries,
        dead_letters = now.dead_letters,
        "progress"
    );
}

/// What the last line said, and when.
struct Shown {
    snapshot: Snapshot,
    /// The rows that were sent, but not committed.
    sent: u64,
    at: Instant,
}

impl Shown {
    fn rows(&self) -> u64 {
        self.snapshot.rows_committed + self.sent
    }

    /// Whether it is time for another line. A new frontier alone is no reason: the server sends
    /// progress rows even when an object does not change.
    fn is_over(&self, next: &Self, (busy, idle): Pace) -> bool {
        let news = |s: Snapshot| {
            (
                (s.rows_committed, s.batches, s.retries),
                (s.memory, s.spilled),
                (s.committed == 0, s.committed == CLOSED),
            )
        };
        let wait = if (news(self.snapshot), self.sent) == (news(next.snapshot), next.sent) {
            idle
        } else {
            busy
        };
        next.at.duration_since(self.at) >= wait
    }
}

fn spinner() -> ProgressBar {
    let bar = ProgressBar::new_spinner();
    bar.enable_steady_tick(LOOK);
    bar
}

fn rate(rows: u64, elapsed: Duration) -> u64 {
    (rows as f64 / elapsed.as_secs_f64().max(0.001)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether there is a line after so many milliseconds in which this changed.
    fn line_after(millis: u64, change: impl FnOnce(&mut Snapshot)) -> bool {
        let at = Instant::now();
        let snapshot = Snapshot {
            committed: 1,
            ..Snapshot::default()
        };
        let mut now = snapshot;
        change(&mut now);
        let shown = |snapshot, at| Shown {
            snapshot,
            sent: 0,
            at,
        };
        shown(snapshot, at).is_over(&shown(now, at + Duration::from_millis(millis)), LINES)
    }

    #[test]
    fn progress_is_rare_after_catching_up_unless_it_was_asked_for() {
        assert_eq!(pace(Style::Auto, false, false), LINES);
        assert_eq!(pace(Style::Auto, true, true), CAUGHT_UP);
        assert_eq!(pace(Style::Auto, false, true), EVENTS);
        assert_eq!(pace(Style::Plain, true, true), LINES);
    }

    #[test]
    fn work_is_shown_every_second() {
        let changes: [fn(&mut Snapshot); 6] = [
            |s| s.rows_committed += 1,
            |s| s.batches += 1,
            |s| s.retries += 1,
            |s| s.memory += 1,
            |s| s.spilled += 1,
            |s| s.committed = CLOSED,
        ];
        for change in changes {
            assert!(line_after(1000, change) && !line_after(999, change));
        }
    }

    #[test]
    fn a_quiet_object_is_shown_every_ten_seconds() {
        let clock = |s: &mut Snapshot| {
            s.rows_read += 1;
            s.read += 1000;
            s.committed += 1000;
        };
        assert!(line_after(10_000, clock) && !line_after(9_999, clock));
    }
}
