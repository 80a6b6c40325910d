//! Tests of writes that an event sink defers.

use super::*;

fn deferral() -> Event {
    deferral_for(500)
}

fn deferral_for(ms: u32) -> Event {
    Event::Written(Err(SinkError::Retryable(Failure {
        retry_after_ms: Some(ms),
        ..failure("mz-deferred")
    })))
}

/// Returns a script whose sink is writing a batch with one row.
fn writing(guarantee: Guarantee) -> Script {
    let config = SessionConfig {
        guarantee,
        netted: false,
        ..config()
    };
    let mut script = Script::resumed(config, 100);
    let commands = script.rows(&[put(150, 1), progress(200)]);
    assert_eq!(commands, ["write 100..200 with 1 rows"]);
    script
}

#[test]
fn the_batch_grows_and_is_committed_as_one() {
    let mut script = writing(Guarantee::AtLeastOnce);
    assert!(script.on(deferral()).is_empty());
    assert!(script.rows(&[progress(240)]).is_empty());
    let commands = script.rows(&[put(250, 2), progress(300)]);
    assert_eq!(commands, ["write 100..300 with 2 rows"]);
    assert_eq!(script.next_checkpoint().frontier, Some(300));
    script.on(deferral());
    assert_eq!(script.later(), ["write 100..300 with 2 rows"]);
    assert_eq!(script.on(Event::Written(Ok(()))), ["committed 300"]);
}

#[test]
fn a_deferred_batch_stops_growing_after_a_minute_and_fails_after_ten() {
    let mut script = writing(Guarantee::AtLeastOnce);
    script.on(deferral());
    script.later();
    script.now += Duration::from_secs(60);
    script.on(deferral());
    assert!(script.rows(&[put(250, 2), progress(300)]).is_empty());
    assert_eq!(script.later(), ["write 100..200 with 1 rows"]);
    script.now += Duration::from_secs(540);
    let commands = script.on(deferral());
    assert!(commands[0].starts_with("retry"), "{commands:?}");
}

#[test]
fn a_deferred_batch_does_not_grow_for_keyed_sinks_or_if_an_attempt_can_still_land() {
    let mut unsure = writing(Guarantee::AtLeastOnce);
    unsure.on(Event::Written(Err(SinkError::Unknown(failure("timeout")))));
    let stored = unsure.write.as_ref().unwrap().expected.clone();
    unsure.on(Event::CheckpointRead(Ok(stored)));
    unsure.later();
    for mut script in [unsure, writing(Guarantee::Convergent)] {
        assert!(script.on(deferral()).is_empty());
        assert!(script.rows(&[put(250, 2), progress(300)]).is_empty());
        assert_eq!(script.later(), ["write 100..200 with 1 rows"]);
    }
}

#[test]
fn a_shutdown_waits_for_a_deferred_write() {
    let mut script = writing(Guarantee::AtLeastOnce);
    script.on(deferral());
    script.on(Event::Shutdown);
    assert_eq!(script.later(), ["write 100..200 with 1 rows"]);
    assert_eq!(script.on(Event::Written(Ok(())))[0], "committed 200");
}

#[test]
fn a_shutdown_does_not_wait_for_a_retry_after_its_deadline() {
    let mut script = writing(Guarantee::AtLeastOnce);
    script.on(deferral_for(60_000));
    let commands = script.on(Event::Shutdown);
    assert!(commands.last().unwrap().starts_with("stop"), "{commands:?}");
}

#[test]
fn a_failure_ends_the_session_at_once() {
    let mut script = writing(Guarantee::AtLeastOnce);
    script.on(deferral());
    let commands = script.on(Event::DeadLettered(Err("the disk is full".into())));
    assert!(commands.last().unwrap().starts_with("stop"), "{commands:?}");
}
