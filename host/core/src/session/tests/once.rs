//! Tests of a run-once session, which ends when it has caught up.

use super::*;

/// Starts a run-once session against a server whose current timestamp is 200.
fn started(config: SessionConfig) -> Script {
    let setup = Setup {
        on_view_error: OnViewError::Wait,
        schema: crate::evolution::SchemaPolicy::following(),
        ..Setup::default()
    };
    let context = RunContext {
        is_once: true,
        prior: Some(PriorRun::ReadObjects),
        ..RunContext::default()
    };
    let mut script = Script::new(config.clone());
    script.session = Session::with_spec(setup.spec(&config), config, context, 7);
    script.session.start(Duration::ZERO);
    script.catalog.time = Ok("200");
    script
}

fn resumed(config: SessionConfig) -> Script {
    let mut script = started(config);
    assert_eq!(script.source(), ["open"]);
    script.on(Event::SinkOpened(Ok(text(&checkpoint(1, Some(100))))));
    script.on(Event::Written(Ok(())));
    assert_eq!(script.source(), ["declare AS OF 99", "fetch"]);
    script.rows(&[progress(99)]);
    script
}

fn poison() -> ServerError {
    server_error("XX000", "Evaluation error: division by zero")
}

#[test]
fn a_single_run_includes_the_current_timestamp_and_ignores_later_changes() {
    let mut script = resumed(config());
    script.rows(&[put(150, 1), progress(200)]);
    assert_eq!(script.on(Event::Written(Ok(()))), ["committed 200"]);
    script.rows(&[put(200, 1), progress(201)]);
    script.rows(&[put(250, 1), progress(300)]);
    let commands = script.on(Event::Written(Ok(())));
    assert_eq!(commands, ["committed 201", "disconnect", "stop: finished"]);
}

#[test]
fn an_idle_view_waits_for_no_interval_and_maintenance_comes_last() {
    let hour = Duration::from_secs(3600);
    let mut script = resumed(SessionConfig {
        commit_interval: Duration::from_secs(60),
        maintenance_interval: Some(hour),
        ..config()
    });
    assert_eq!(script.rows(&[progress(201)]), ["write 100..201"]);
    script.rows(&[progress(300)]);
    assert_eq!(
        script.on(Event::Written(Ok(()))),
        ["committed 201", "write 201..300"]
    );
    script.rows(&[progress(400)]);
    let commands = script.on(Event::Written(Ok(())));
    assert_eq!(commands, ["committed 300", "maintain 300", "disconnect"]);
    assert_eq!(script.on(Event::Maintained(Ok(()))), ["stop: finished"]);
}

#[test]
fn a_broken_or_missing_view_fails_before_the_claim() {
    let mut script = started(config());
    script.catalog.time = Err(poison());
    assert_eq!(script.source(), ["disconnect", "stop: stream-poisoned"]);
    let mut script = started(config());
    script.catalog.exists = false;
    assert_eq!(script.source(), ["disconnect", "stop: object-dropped"]);
}

#[test]
fn an_error_in_the_history_gets_one_read_at_the_present() {
    let mut script = resumed(config());
    let commands = script.on(fetched(Err(poison())));
    assert_eq!(commands, ["view failed", "disconnect", "connect"]);
    script.on(connected(Ok(())));
    assert_eq!(script.source(), ["raise generation to 2"]);
    script.on(Event::Written(Ok(())));
    assert_eq!(script.source(), ["declare AS OF 200", "fetch"]);
    let commands = script.on(fetched(Err(poison())));
    assert_eq!(commands, ["disconnect", "stop: stream-poisoned"]);
}
