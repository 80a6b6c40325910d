//! Tests with objects that are replaced, dropped or unknown.

use super::stream::lose_connection;
use super::*;

/// Returns a configuration that follows a replacement object with the same name.
fn refollows(guarantee: Guarantee) -> SessionConfig {
    SessionConfig {
        guarantee,
        identity: IdentityPolicy {
            refollow: true,
            ..IdentityPolicy::default()
        },
        ..config()
    }
}

#[test]
fn a_reconnect_accepts_a_replacement_and_stops_at_a_swap() {
    let mut script = Script::resumed(config(), 100);
    lose_connection(&mut script);
    script.catalog.id = "u9";
    assert_eq!(
        script.source(),
        ["replaced u7 by u9", "declare AS OF 99", "fetch"]
    );
    lose_connection(&mut script);
    script.catalog.shard = "s9";
    assert_eq!(script.source(), ["disconnect", "stop: object-replaced"]);
}

#[test]
fn a_swap_under_a_running_stream_is_detected_at_the_next_poll() {
    let mut script = Script::resumed(config(), 100);
    script.catalog.id = "u9";
    script.catalog.shard = "s9";
    script.now = script.session.poll_timeout().unwrap();
    assert_eq!(script.on(Event::Timeout), ["disconnect", "connect"]);
    script.on(connected(Ok(())));
    assert_eq!(script.source(), ["disconnect", "stop: object-replaced"]);
}

#[test]
fn a_running_stream_switches_to_another_object_if_allowed() {
    let mut script = Script::resumed(refollows(Guarantee::Convergent), 100);
    script.catalog.id = "u9";
    script.catalog.shard = "s9";
    let dropped = server_error("42704", "relation 'materialize.public.t' was dropped");
    let commands = script.on(fetched(Err(dropped)));
    assert_eq!(commands, ["disconnect", "retry after object-dropped"]);
    assert_eq!(script.later(), ["connect"]);
    script.on(connected(Ok(())));
    assert_eq!(
        script.source(),
        ["refollowed u7 to u9", "raise generation to 2"]
    );
}

/// Replaces the view's object while a session is running. `time` is the server's timestamp for the
/// new snapshot. Returns the commands that the session issues after storing the new generation.
fn replaced(guarantee: Guarantee, time: Result<&'static str, ServerError>) -> Vec<String> {
    let mut script = Script::resumed(refollows(guarantee), 100);
    script.catalog.id = "u9";
    script.catalog.shard = "s9";
    script.catalog.time = time;
    let dropped = server_error("42704", "relation 'materialize.public.t' was dropped");
    script.on(fetched(Err(dropped)));
    script.later();
    script.on(connected(Ok(())));
    script.source();
    let mut commands = script.on(Event::Written(Ok(())));
    commands.extend(script.source());
    commands
}

#[test]
fn events_of_another_snapshot_have_a_later_time_than_the_last_commit() {
    let convergent = replaced(Guarantee::Convergent, Ok("99"));
    assert_eq!(convergent, ["declare AS OF 99", "fetch"]);
    let same = replaced(Guarantee::AtLeastOnce, Ok("99"));
    assert_eq!(same, ["disconnect", "retry after stands-still"]);
}

#[test]
fn without_a_ledger_a_repeated_snapshot_of_events_is_later_than_any_interrupted_one() {
    let mut script = Script::new(refollows(Guarantee::AtLeastOnce));
    script.catalog.id = "u9";
    script.catalog.shard = "s9";
    script.catalog.time = Ok("200");
    script.source();
    // Another worker may be sending a snapshot of the previous object at time 200.
    script.on(Event::SinkOpened(Ok(text(&checkpoint(1, Some(100))))));
    script.on(Event::Written(Ok(())));
    let mut commands = script.on(Event::Written(Ok(())));
    commands.extend(script.source());
    assert_eq!(commands, ["disconnect", "retry after stands-still"]);
    script.later();
    script.catalog.time = Ok("201");
    script.on(connected(Ok(())));
    assert_eq!(script.source(), ["declare AS OF 201", "fetch"]);
}

#[test]
fn events_of_a_snapshot_have_a_later_time_than_those_of_an_earlier_worker() {
    let mut script = Script::new(refollows(Guarantee::AtLeastOnce));
    script.catalog.id = "u9";
    script.catalog.shard = "s9";
    script.source();
    // The earlier worker committed nothing, but may have sent events of the previous object.
    script.on(Event::SinkOpened(Ok(text(&checkpoint(1, None)))));
    let mut commands = script.on(Event::Written(Ok(())));
    commands.extend(script.source());
    assert_eq!(commands, ["disconnect", "retry after stands-still"]);
    script.later();
    script.catalog.time = Ok("101");
    script.on(connected(Ok(())));
    assert_eq!(script.source(), ["declare AS OF 101", "fetch"]);
}

#[test]
fn an_expired_snapshot_timestamp_does_not_count_as_lost_history() {
    let over = server_error("22000", "could not find a valid timestamp for the query");
    let commands = replaced(Guarantee::Convergent, Err(over));
    assert_eq!(commands, ["disconnect", "retry after connection"]);
}

#[test]
fn a_dropped_object_stops_the_session_at_the_next_lookup() {
    let mut script = Script::resumed(config(), 100);
    script.catalog.exists = false;
    let dropped = server_error("42704", "relation 'materialize.public.t' was dropped");
    script.on(fetched(Err(dropped)));
    script.later();
    script.on(connected(Ok(())));
    assert_eq!(script.source(), ["disconnect", "stop: object-dropped"]);
}

#[test]
fn an_object_that_was_never_there_is_unknown_rather_than_dropped() {
    let mut script = Script::new(config());
    script.catalog.exists = false;
    assert_eq!(script.source(), ["disconnect", "stop: unknown-object"]);
}

#[test]
fn an_object_with_short_history_is_refused_unless_allowed() {
    let mut script = Script::new(config());
    script.catalog.retention = "1000";
    assert_eq!(script.source(), ["disconnect", "stop: short-retention"]);
    let mut script = Script::new(SessionConfig {
        allow_short_retention: true,
        ..config()
    });
    script.catalog.retention = "1000";
    assert_eq!(script.source(), ["open"]);
}
