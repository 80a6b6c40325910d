//! Tests of when the sink's maintenance runs, and that its failures do not affect writes.

use super::*;

const INTERVAL: Duration = Duration::from_secs(600);

/// Returns a script whose sink supports maintenance and has just committed its first batch. Also
/// returns the commands that followed the commit.
fn committed() -> (Script, Vec<String>) {
    let mut script = Script::resumed(
        SessionConfig {
            maintenance_interval: Some(INTERVAL),
            ..config()
        },
        100,
    );
    script.rows(&[put(150, 1), progress(200)]);
    let commands = script.on(Event::Written(Ok(())));
    (script, commands)
}

#[test]
fn maintenance_follows_the_first_commit_and_then_runs_once_per_interval() {
    let (mut script, commands) = committed();
    assert_eq!(commands, ["committed 200", "maintain 200"]);
    // Rows that arrive during maintenance are written only after it has finished.
    assert!(script.rows(&[put(250, 1), progress(300)]).is_empty());
    let commands = script.on(Event::Maintained(Ok(())));
    assert_eq!(commands, ["write 200..300 with 1 rows"]);
    assert_eq!(script.on(Event::Written(Ok(()))), ["committed 300"]);
    script.now += INTERVAL;
    let commands = script.on(Event::Timeout);
    assert!(commands.contains(&"maintain 300".into()), "{commands:?}");
}

#[test]
fn maintenance_does_not_run_without_an_interval_or_before_a_commit() {
    let mut script = Script::resumed(config(), 100);
    script.rows(&[put(150, 1), progress(200)]);
    assert_eq!(script.on(Event::Written(Ok(()))), ["committed 200"]);
    let maintained = SessionConfig {
        maintenance_interval: Some(INTERVAL),
        ..config()
    };
    let mut script = Script::resumed(maintained, 100);
    script.now += INTERVAL;
    let commands = script.on(Event::Timeout);
    assert!(
        !commands.iter().any(|t| t.starts_with("maintain")),
        "{commands:?}"
    );
}

#[test]
fn a_maintenance_failure_is_reported_and_writing_continues() {
    for error in [
        SinkError::Retryable(failure("busy")),
        SinkError::Permanent(failure("broken")),
        SinkError::Unknown(failure("timeout")),
        SinkError::Trapped(failure("trap")),
        SinkError::Conflict(None),
    ] {
        let (mut script, _) = committed();
        let commands = script.on(Event::Maintained(Err(error)));
        assert_eq!(commands, ["maintenance failed"]);
        let commands = script.rows(&[put(250, 1), progress(300)]);
        assert_eq!(commands, ["write 200..300 with 1 rows"]);
    }
}

#[test]
fn after_a_trap_the_next_write_opens_the_sink_again() {
    let (mut script, _) = committed();
    script.on(Event::Maintained(Err(SinkError::Trapped(failure("trap")))));
    script.rows(&[put(250, 1), progress(300)]);
    let expected = script.write.as_ref().unwrap().expected.clone();
    let closed = SinkError::Trapped(failure("not-open"));
    let commands = script.on(Event::Written(Err(closed)));
    assert_eq!(commands, ["retry after sink-trapped"]);
    assert_eq!(script.later(), ["open"]);
    let commands = script.on(Event::SinkOpened(Ok(expected)));
    assert_eq!(commands, ["write 200..300 with 1 rows"]);
}

#[test]
fn a_shutdown_waits_for_maintenance() {
    let (mut script, _) = committed();
    let commands = script.on(Event::Shutdown);
    assert!(
        !commands.iter().any(|t| t.starts_with("stop")),
        "{commands:?}"
    );
    let commands = script.on(Event::Maintained(Ok(())));
    assert_eq!(commands, ["stop: shut down"]);
}
