//! Tests of reads that wait for the memory budget.

use super::*;
use crate::budget::MemoryBudget;

const MINUTE: Duration = Duration::from_secs(60);

pub(super) fn describe(command: &Command) -> String {
    match command {
        Command::Reserve(_, demand) => format!("reserve {} KiB", demand.memory >> 10),
        _ => "release".into(),
    }
}

fn setup() -> Setup {
    Setup {
        memory_budget: Some(MemoryBudget::new(1 << 20)),
        ..Setup::default()
    }
}

/// Claims a sink that is committed up to 1,000,000, and returns the commands that follow the claim.
fn claim(script: &mut Script) -> Vec<String> {
    script.on(Event::SinkOpened(Ok(text(&checkpoint(1, Some(1_000_000))))));
    script.on(Event::Written(Ok(())))
}

/// Claims a sink as [`claim`] does, on an object with an hour of retention and the write frontier
/// `write`.
fn resuming(write: &'static str) -> (Script, Vec<String>) {
    let mut script = Script::with_setup(config(), setup());
    script.catalog.frontiers = Some(["0", write]);
    assert_eq!(script.source(), ["open"]);
    let commands = claim(&mut script);
    (script, commands)
}

fn grant(script: &mut Script) -> String {
    script.session.handle_reserved(script.now, 0);
    script.source().remove(0)
}

fn end_piece(script: &mut Script) -> Vec<String> {
    (0..3).flat_map(|_| script.on(fetched(Ok(())))).collect()
}

#[test]
fn a_resume_reserves_only_for_a_backlog_and_only_until_it_has_caught_up() {
    assert!(resuming("1001000").1.is_empty());
    let (mut script, commands) = resuming("1020000");
    assert_eq!(commands, ["reserve 16 KiB"]);
    assert_eq!(grant(&mut script), "declare AS OF 999999");
    let commands = script.rows(&[progress(999_999), progress(1_010_000)]);
    assert!(commands.is_empty());
    assert_eq!(script.rows(&[progress(1_020_000)]), ["release"]);
}

#[test]
fn the_windows_of_a_long_backlog_follow_the_rate_of_changes() {
    let (mut script, _) = resuming("3000000");
    assert_eq!(grant(&mut script), "declare AS OF 999999 UP TO 1030000");
    script.rows(&[progress(999_999)]);
    let commands = end_piece(&mut script);
    assert_eq!(
        commands,
        [
            "fetch",
            "fetch to the end",
            "disconnect",
            "release",
            "reserve 16 KiB"
        ]
    );
    assert_eq!(grant(&mut script), "declare AS OF 1029999 UP TO 1270000");

    // This row is twice the target size of a window, so the next window is half as long.
    let large = change(1_030_000, "upsert", 1, Some(&"x".repeat((384 << 10) - 15)));
    script.rows(&[progress(1_029_999), large]);
    assert_eq!(end_piece(&mut script).last().unwrap(), "reserve 768 KiB");
    assert_eq!(grant(&mut script), "declare AS OF 1269999 UP TO 1390000");
}

#[test]
fn a_queued_resume_starts_before_its_retention_runs_out() {
    let (mut script, _) = resuming("4000000");
    assert_eq!(script.later(), ["QueueSkipped", "release"]);
    assert_eq!(script.now.as_secs(), 299);
    assert_eq!(script.source()[0], "declare AS OF 999999 UP TO 1030000");
}

#[test]
fn history_that_only_a_predecessor_holds_is_read_at_once_and_in_one_piece() {
    let (mut script, commands) = resuming("9000000");
    assert!(commands[0].starts_with("reserve "), "{commands:?}");
    assert_eq!(script.source()[0], "declare AS OF 999999");
    assert!(script.on(Event::Timeout).is_empty());
    // A grant that arrives later does not start the read again.
    script.session.handle_reserved(script.now, 0);
    assert!(script.source().is_empty());
}

#[test]
fn a_queued_resume_keeps_its_hold_and_its_backlog_grows() {
    let holding = Setup {
        hold_limit: Some(15 * MINUTE),
        ..setup()
    };
    let mut script = Script::with_setup(config(), holding);
    script.catalog.retention = "1000";
    script.catalog.frontiers = Some(["900000", "1020000"]);
    script.source();
    script.on(Event::HistoryHeld(Some(900_000)));
    assert_eq!(claim(&mut script), ["reserve 16 KiB"]);
    script.now = 60 * MINUTE;
    assert!(script.on(Event::Timeout).is_empty());
    assert!(script.session.resume_point().is_loading);
    assert_eq!(grant(&mut script), "declare AS OF 999999 UP TO 1030000");
}

#[test]
fn a_stalled_read_gives_up_its_reservation() {
    let (mut script, _) = resuming("1020000");
    grant(&mut script);
    assert_eq!(script.later(), ["ReservationExpired", "release"]);
    assert_eq!(script.now, MINUTE);
    assert!(!script.session.resume_point().is_loading);
}

#[test]
fn a_stop_or_a_lost_connection_releases_the_reservation() {
    let (mut script, _) = resuming("1020000");
    let commands = script.on(Event::Shutdown);
    assert_eq!(commands, ["disconnect", "release", "stop: shut down"]);
    let (mut script, _) = resuming("1020000");
    grant(&mut script);
    assert_eq!(
        script.on(fetched(Err(broken())))[..2],
        ["disconnect", "release"]
    );
}

#[test]
fn a_snapshot_of_unknown_size_reserves_the_whole_pool() {
    let mut script = Script::with_setup(config(), setup());
    script.source();
    script.on(Event::SinkOpened(Ok(None)));
    assert_eq!(script.on(Event::Written(Ok(()))), ["reserve 768 KiB"]);
    assert_eq!(grant(&mut script), "declare snapshot");
    let commands = script.rows(&[progress(100), put(100, 1), progress(101)]);
    assert_eq!(
        commands,
        ["write 100..101 with 1 rows as snapshot", "release"]
    );
}
