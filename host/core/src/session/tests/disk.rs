//! Tests of spilling rows to disk and of storing dead letters.

use super::*;

#[test]
fn changes_beyond_the_memory_limit_are_spilled_and_deleted_once_committed() {
    let config = SessionConfig {
        memory_bytes: 2 << 20,
        ..config()
    };
    let mut script = Script::resumed(config, 100);
    let large = "x".repeat(1 << 20);
    for time in 101..105 {
        script.rows(&[change(time, "upsert", 1, Some(&large))]);
    }
    assert!(script.session.spilled_bytes() > 1 << 20);
    assert!(script.session.memory_bytes() < 3 << 20);
    let commands = script.rows(&[progress(110)]);
    assert_eq!(commands.last().unwrap(), "write 100..110 with 4 rows");
    let commands = script.on(Event::Written(Ok(())));
    assert_eq!(commands, ["committed 110", "forget 3"]);
    assert_eq!(script.session.spilled_bytes(), 0);
}

#[test]
fn reading_pauses_at_the_spill_limit_while_a_write_is_in_flight() {
    let config = SessionConfig {
        memory_bytes: 0,
        spill_bytes: 3 << 20,
        ..config()
    };
    let mut script = Script::resumed(config, 100);
    script.rows(&[put(101, 1), progress(102)]);
    let large = "x".repeat(1 << 20);
    for time in 103..106 {
        assert!(script.session.wants_rows(0));
        script.rows(&[change(time, "upsert", 1, Some(&large)), progress(time + 1)]);
    }
    assert!(!script.session.wants_rows(0));
    let commands = script.on(Event::Written(Ok(())));
    assert_eq!(commands[0], "committed 102");
    assert!(commands.contains(&"write 102..106 with 3 rows".to_string()));
    script.on(Event::Written(Ok(())));
    assert!(script.session.wants_rows(0));
}

#[test]
fn a_timestamp_beyond_the_spill_limit_is_an_error_that_names_the_setting() {
    let config = SessionConfig {
        memory_bytes: 0,
        spill_bytes: 3 << 20,
        ..config()
    };
    let mut script = Script::resumed(config, 100);
    let large = "x".repeat(1 << 20);
    let mut commands = Vec::new();
    for _ in 0..3 {
        commands = script.rows(&[change(103, "upsert", 1, Some(&large))]);
    }
    assert_eq!(commands[1..], ["disconnect", "stop: timestamp-too-large"]);
    let error = SessionError::TimestampTooLarge { limit: 1 };
    assert!(error.to_string().contains("buffer.spill"));
}

#[test]
fn a_key_violation_is_dead_lettered_and_deletes_any_existing_row() {
    let mut script = Script::resumed(config(), 100);
    let commands = script.rows(&[
        put(110, 1),
        change(110, "key_violation", 2, None),
        put(110, 3),
        progress(120),
    ]);
    assert_eq!(
        commands,
        [
            "dead letter key-violation: 1 rows from 110",
            "write 100..120 with 3 rows"
        ]
    );

    let mut script = Script::snapshot(config());
    script.rows(&[progress(10)]);
    let commands = script.rows(&[
        put(10, 1),
        change(10, "key_violation", 2, None),
        put(10, 3),
        progress(20),
    ]);
    assert_eq!(commands[0], "dead letter key-violation: 1 rows from 10");
    assert_eq!(commands[1], "write 10..11 with 2 rows as snapshot");
}

/// Returns a script with a pending dead-letter write, and a complete batch that waits for it.
fn with_pending_dead_letter() -> Script {
    let mut script = Script::resumed(config(), 100);
    script.is_disk_slow = true;
    let commands = script.rows(&[change(110, "key_violation", 2, None), progress(120)]);
    assert_eq!(commands, ["dead letter key-violation: 1 rows from 110"]);
    script
}

#[test]
fn no_write_starts_before_the_dead_letters_before_it_are_durable() {
    let mut script = with_pending_dead_letter();
    assert!(script.session.wants_rows(0));
    assert!(script.rows(&[put(130, 3), progress(140)]).is_empty());
    let commands = script.on(Event::DeadLettered(Ok(())));
    assert_eq!(commands, ["write 100..120 with 1 rows"]);
}

#[test]
fn a_write_that_waits_for_dead_letters_that_cannot_be_kept_never_starts() {
    let mut script = with_pending_dead_letter();
    let commands = script.on(Event::DeadLettered(Err("no space".into())));
    assert_eq!(commands, ["disconnect", "stop: dead-letter"]);
}

#[test]
fn a_retry_after_a_dead_letter_has_failed_ends_the_session() {
    let mut script = Script::resumed(config(), 100);
    script.is_disk_slow = true;
    script.rows(&[put(100, 1), progress(101)]);
    let expected = script.write.as_ref().unwrap().expected.clone();
    script.on(Event::Written(Err(SinkError::Trapped(failure("trap")))));
    assert_eq!(script.later(), ["open"]);
    script.rows(&[change(110, "key_violation", 2, None), progress(120)]);
    let commands = script.on(Event::DeadLettered(Err("no space".into())));
    assert_eq!(commands, ["disconnect"]);
    let commands = script.on(Event::SinkOpened(Ok(expected)));
    assert_eq!(commands, ["stop: dead-letter"]);
}

#[test]
fn a_shutdown_times_out_if_the_disk_never_responds() {
    let mut script = with_pending_dead_letter();
    assert_eq!(script.on(Event::Shutdown), ["disconnect"]);
    assert_eq!(script.later(), ["not awaited", "stop: shut down"]);
}
