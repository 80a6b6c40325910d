//! What a sink has done, as texts for people.

use std::time::Duration;

use indicatif::{HumanBytes, HumanCount};
use jiff::{Timestamp, ZonedDateTime};
use mz_sink_core::types::CLOSED;
use mz_sink_driver::{Snapshot, SnapshotProgress};
use mz_sink_health::{Activity, stuck};
use mz_sink_message::plural::counted;

use crate::format::duration;

/// Times further back than this are not a delay: the stream is a replayed one, or its source has
/// stopped long ago.
const OLD: Duration = Duration::from_secs(24 * 3600);

const MINUTE: Duration = Duration::from_secs(60);

/// The committed frontier as a readable time. The log has the frontier itself.
fn reached(committed: u64, now: &ZonedDateTime) -> String {
    let time = match committed {
        0 => return "nothing committed yet".into(),
        CLOSED => return "complete".into(),
        committed => i64::try_from(committed)
            .ok()
            .and_then(|ms| Timestamp::from_millisecond(ms).ok()),
    };
    let Some(time) = time else {
        return format!("committed up to {committed}");
    };
    let lag = Duration::try_from(now.timestamp().duration_since(time)).unwrap_or_default();
    let time = time.to_zoned_datetime(now.time_zone().clone());
    let day = match time.date() == now.date() {
        true => String::new(),
        false => time.strftime("%Y-%m-%d ").to_string(),
    };
    let time = time.strftime("%H:%M:%S");
    let lag = match lag {
        old if old >= OLD => "old or replayed".into(),
        short if short < MINUTE => format!("{:.1} s behind", short.as_secs_f64()),
        long => {
            let long = Duration::from_secs(long.as_secs());
            format!("{} behind", humantime::format_duration(long))
        }
    };
    format!("up to {day}{time}, {lag}")
}

/// The most important part comes first, because a terminal may show only 80 characters. `sent`
/// counts the rows of an unfinished write.
pub fn line(now: Snapshot, sent: u64, rate: u64) -> String {
    let reached = reached(now.committed, &ZonedDateTime::now());
    format!(
        "{}, {}/s, {reached}{}; {}, {} read, {} buffered{}",
        match sent {
            0 => counted(
                HumanCount(now.rows_committed),
                "row committed",
                "rows committed"
            ),
            sent => counted(HumanCount(sent), "row sent", "rows sent"),
        },
        HumanCount(rate),
        match now.seen.margin_ms {
            _ if !now.is_margin_low => String::new(),
            Some(margin @ 0..) => {
                let margin = Duration::from_secs(margin.unsigned_abs() / 1000);
                format!(", {} of history left", humantime::format_duration(margin))
            }
            Some(_) => ", history already lost".into(),
            None => String::new(),
        },
        counted(HumanCount(now.batches), "batch", "batches"),
        HumanCount(now.rows_read),
        HumanBytes(now.memory),
        match now.spilled {
            0 => String::new(),
            spilled => format!(", {} spilled", HumanBytes(spilled)),
        },
    )
}

/// Abbreviates a minute or more to whole minutes: `1h 5m`.
fn in_prose(time: Duration) -> String {
    match time.as_secs() / 60 {
        0 => duration(time),
        minutes => humantime::format_duration(Duration::from_secs(minutes * 60)).to_string(),
    }
}

/// The progress of a long write.
pub fn loading(now: SnapshotProgress, activity: Activity) -> String {
    let left = now
        .remaining()
        .map(|left| format!(", about {} left", in_prose(left)));
    format!(
        "{} {}% of {} rows{}",
        if activity == Activity::Snapshot {
            "snapshot"
        } else {
            "batch"
        },
        (now.ratio() * 100.0).floor(),
        HumanCount(now.total),
        left.unwrap_or_default()
    )
}

/// Several lines for a terminal, which change in place.
pub fn block(now: &Snapshot, sent: u64, rate: u64) -> String {
    let state = now.seen.activity.name();
    let commit = now.since_commit.map_or_else(
        || "no commit yet".into(),
        |ago| format!("last commit {} ago", in_prose(ago)),
    );
    // Before the first commit, what was read shows that the snapshot goes on.
    let rows = match now.rows_committed {
        _ if sent > 0 => counted(HumanCount(sent), "row sent", "rows sent"),
        0 => counted(HumanCount(now.rows_read), "change read", "changes read"),
        rows => counted(HumanCount(rows), "change committed", "changes committed"),
    };
    let mut text = format!(
        "{state}: {}\n  {rows}, {}/s; {commit}\n  buffered: {} in memory, {} on disk",
        reached(now.committed, &ZonedDateTime::now()),
        HumanCount(rate),
        HumanBytes(now.memory),
        HumanBytes(now.spilled),
    );
    if let Some(margin) = now.seen.margin_ms {
        let left = Duration::from_millis(margin.max(0).unsigned_abs());
        text += &format!("; {} of history left", in_prose(left));
    }
    if now.retries + now.dead_letters > 0 {
        text += &format!(
            "\n  {}, {}",
            counted(now.retries, "retry", "retries"),
            counted(now.dead_letters, "dead letter", "dead letters")
        );
    }
    if let Some(stuck) = stuck(&now.seen) {
        text += &format!("\n  stuck: {stuck}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_frontier_is_a_time_and_its_distance_from_now() {
        let now: ZonedDateTime = "2026-03-01T12:00:00+01:00[+01:00]".parse().expect("a time");
        let before = |ms| (now.timestamp().as_millisecond() - ms) as u64;
        for (committed, expected) in [
            (0, "nothing committed yet"),
            (CLOSED, "complete"),
            (before(1_200), "up to 11:59:58, 1.2 s behind"),
            (before(-300), "up to 12:00:00, 0.0 s behind"),
            (before(3_723_000), "up to 10:57:57, 1h 2m 3s behind"),
            (before(54_000_000), "up to 2026-02-28 21:00:00, 15h behind"),
            (
                before(86_400_000),
                "up to 2026-02-28 12:00:00, old or replayed",
            ),
            (u64::MAX - 1, "committed up to 18446744073709551614"),
        ] {
            assert_eq!(reached(committed, &now), expected);
        }
    }

    #[test]
    fn a_terminal_with_80_columns_shows_how_far_the_sink_is() {
        let now = Snapshot {
            rows_committed: 1_234_567,
            committed: 1_700_000_000_000,
            ..Snapshot::default()
        };
        let line = line(now, 0, 12_345);
        let (first, _) = line.split_once(';').expect("two parts");
        assert!(first.ends_with("old or replayed"), "{first}");
        // The spinner takes two columns.
        assert!(first.len() <= 78, "{first}");
    }

    #[test]
    fn the_lines_of_a_terminal_fit_80_columns() {
        let now = Snapshot {
            rows_committed: 999_999_999_999,
            committed: 1_700_000_000_000,
            memory: 999 << 20,
            spilled: 999 << 30,
            retries: 1000,
            since_commit: Some(Duration::from_secs(86_399)),
            ..Snapshot::default()
        };
        for line in block(&now, 0, 999_999).lines() {
            // The spinner takes two columns.
            assert!(line.chars().count() <= 78, "{line}");
        }
    }
}
