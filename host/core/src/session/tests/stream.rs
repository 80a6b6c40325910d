//! Tests of reading: snapshots, batch boundaries, commit pacing and reconnects.

use super::*;

/// Makes the mock server close the connection, and lets the session reconnect.
pub(super) fn lose_connection(script: &mut Script) {
    let commands = script.on(fetched(Err(broken())));
    assert_eq!(commands, ["disconnect", "retry after connection"]);
    assert_eq!(script.later(), ["connect"]);
    script.on(connected(Ok(())));
}

#[test]
fn the_first_progress_row_commits_nothing() {
    let mut script = Script::snapshot(config());
    assert!(script.rows(&[progress(10), put(10, 1)]).is_empty());
    assert_eq!(script.session.read_frontier(), None);
    let commands = script.rows(&[progress(11)]);
    assert_eq!(commands, ["write 10..11 with 1 rows as snapshot"]);
}

#[test]
fn an_empty_snapshot_is_committed_at_once() {
    let mut script = Script::snapshot(config());
    let commands = script.rows(&[progress(10), progress(11)]);
    assert_eq!(commands, ["write 10..11 as snapshot"]);
}

#[test]
fn changes_after_the_snapshot_form_a_separate_batch() {
    let mut script = Script::snapshot(config());
    let commands = script.rows(&[progress(10), put(10, 1), put(12, 2), progress(20)]);
    assert_eq!(commands, ["write 10..11 with 1 rows as snapshot"]);
    let commands = script.on(Event::Written(Ok(())));
    assert_eq!(commands, ["committed 11", "write 11..20 with 1 rows"]);
}

#[test]
fn a_snapshot_that_is_cut_off_starts_again_from_nothing() {
    let mut script = Script::snapshot(config());
    script.rows(&[progress(10), put(10, 1)]);
    lose_connection(&mut script);
    assert_eq!(script.source(), ["declare snapshot", "fetch"]);
    let commands = script.rows(&[progress(20), put(20, 2), progress(21)]);
    assert_eq!(commands, ["write 20..21 with 1 rows as snapshot"]);
    // No row of the first attempt was written, so the claimed generation can still be used.
    assert_eq!(script.write.as_ref().unwrap().info.generation, 1);
}

#[test]
fn a_stream_that_breaks_a_rule_ends_it_and_nothing_of_it_is_committed() {
    let row = |values: [Option<&str>; 5]| Row(values.map(|value| value.map(Into::into)));
    let change = |time, state, key| row([Some(time), Some("f"), Some(state), key, Some("v")]);
    for bad in [
        put(99, 1),
        progress(98),
        change("110", "unheard-of", Some("1")),
        change("soon", "upsert", Some("1")),
        change("110", "upsert", None),
        change("110", "upsert", Some("one")),
        row([None, Some("f"), Some("upsert"), Some("1"), Some("v")]),
        row([Some("110"), None, Some("upsert"), Some("1"), Some("v")]),
        row([Some("110"), Some("f"), None, Some("1"), Some("v")]),
    ] {
        let mut script = Script::resumed(config(), 100);
        script.rows(&[put(110, 1)]);
        let commands = script.rows(&[bad.clone(), progress(120)]);
        assert_eq!(commands, ["disconnect", "stop: stream-broken"], "{bad:?}");
        assert_eq!(script.session.committed(), Some(100));
    }
    // A result without the `mz_state` column is a protocol violation too.
    let mut script = Script::resumed(config(), 100);
    let names = ["mz_timestamp", "mz_progressed", "other", "id", "name"].map(String::from);
    let rows = [put(110, 1)];
    let now = script.now;
    script.session.handle_rows(now, 0, &names, rows);
    assert_eq!(script.drain(), ["disconnect", "stop: stream-broken"]);
}

#[test]
fn rows_after_the_last_progress_row_are_not_committed_when_the_fetch_fails() {
    let mut script = Script::resumed(config(), 100);
    let commands = script.rows(&[put(110, 1), progress(120), put(130, 2)]);
    assert_eq!(commands, ["write 100..120 with 1 rows"]);
    script.on(Event::Written(Ok(())));
    lose_connection(&mut script);
    assert_eq!(script.source(), ["declare AS OF 119", "fetch"]);
    let commands = script.rows(&[progress(119), put(130, 2), progress(140)]);
    assert_eq!(commands, ["write 120..140 with 1 rows"]);
}

#[test]
fn a_reconnect_during_a_write_resumes_after_the_batch_in_flight() {
    let mut script = Script::resumed(config(), 100);
    script.rows(&[put(110, 1), progress(120)]);
    lose_connection(&mut script);
    assert_eq!(script.source(), ["declare AS OF 119", "fetch"]);
    assert!(
        script
            .rows(&[progress(119), put(125, 2), progress(130)])
            .is_empty()
    );
    let commands = script.on(Event::Written(Ok(())));
    assert_eq!(commands, ["committed 120", "write 120..130 with 1 rows"]);
}

#[test]
fn a_reconnect_during_the_snapshots_write_does_not_read_it_again() {
    let mut script = Script::snapshot(config());
    script.rows(&[progress(10), put(10, 1), progress(11)]);
    lose_connection(&mut script);
    assert_eq!(script.source(), ["declare AS OF 10", "fetch"]);
    script.on(Event::Written(Err(SinkError::Retryable(failure("503")))));
    assert_eq!(script.later(), ["write 10..11 with 1 rows as snapshot"]);
}

#[test]
fn quiet_hours_move_the_checkpoint_at_the_idle_interval() {
    let mut script = Script::resumed(config(), 100);
    assert!(script.rows(&[progress(200)]).is_empty());
    assert_eq!(script.session.poll_timeout(), Some(Duration::from_secs(10)));
    assert_eq!(script.later(), ["write 100..200"]);
    assert_eq!(script.on(Event::Written(Ok(()))), ["committed 200"]);
    let next_catalog_poll = Some(Duration::from_secs(60));
    assert_eq!(script.session.poll_timeout(), next_catalog_poll);
    assert!(script.rows(&[progress(300)]).is_empty());
    assert_eq!(script.session.poll_timeout(), Some(Duration::from_secs(20)));
}

#[test]
fn a_change_in_a_quiet_hour_does_not_wait_for_the_idle_interval() {
    let mut script = Script::resumed(config(), 100);
    script.rows(&[progress(200)]);
    let commands = script.rows(&[put(210, 1), progress(220)]);
    assert_eq!(commands, ["write 100..220 with 1 rows"]);
}

#[test]
fn idle_commits_of_neighbours_are_spread_over_a_second_and_keep_their_interval() {
    for seconds in [1, 10] {
        let interval = Duration::from_secs(seconds);
        let mut tenths = [0; 10];
        for seed in 0..200 {
            let config = SessionConfig {
                idle_commit_interval: interval,
                ..config()
            };
            let mut script = Script::resumed(config, 100);
            script.session.spread_idle_commits(seed);
            assert!(script.rows(&[progress(200)]).is_empty());
            assert_eq!(script.later(), ["write 100..200"]);
            let first = script.now;
            assert!(first <= interval);
            tenths[first.subsec_millis() as usize / 100] += 1;
            script.on(Event::Written(Ok(())));

            script.now = interval;
            assert!(script.rows(&[progress(300)]).is_empty());
            assert_eq!(script.later(), ["write 200..300"]);
            assert_eq!(script.now, first + interval);
        }
        assert!(
            tenths.iter().all(|count| (5..40).contains(count)),
            "{tenths:?}"
        );
    }
}

#[test]
fn an_overdue_idle_commit_waits_for_its_slot_but_rows_do_not() {
    let mut script = Script::resumed(config(), 100);
    script.session.spread_idle_commits(1);
    script.now = Duration::from_secs(30);
    assert!(script.rows(&[progress(200)]).is_empty());
    assert!(script.session.poll_timeout().unwrap() <= Duration::from_secs(31));
    let commands = script.rows(&[put(210, 1), progress(220)]);
    assert_eq!(commands, ["write 100..220 with 1 rows"]);
}

#[test]
fn commits_respect_the_commit_interval() {
    let config = SessionConfig {
        commit_interval: Duration::from_secs(60),
        ..config()
    };
    let mut script = Script::resumed(config, 100);
    assert!(script.rows(&[put(110, 1), progress(120)]).is_empty());
    script.now = Duration::from_secs(30);
    assert!(script.rows(&[put(125, 1), progress(130)]).is_empty());
    assert_eq!(script.session.poll_timeout(), Some(Duration::from_secs(60)));
    assert_eq!(script.later(), ["write 100..130 with 2 rows"]);
    script.on(Event::Written(Ok(())));
    // The commit interval also applies to commits without rows.
    script.rows(&[progress(140)]);
    assert_eq!(
        script.session.poll_timeout(),
        Some(Duration::from_secs(120))
    );
}

#[test]
fn a_large_range_is_split_between_timestamps_and_each_part_committed() {
    let config = SessionConfig {
        max_commit_bytes: 2 << 20,
        ..config()
    };
    let mut script = Script::resumed(config, 100);
    let large = "x".repeat(1 << 20);
    let large = |time| change(time, "upsert", 1, Some(&large));
    let rows = [
        large(101),
        large(102),
        large(102),
        large(102),
        large(103),
        progress(110),
    ];
    let commands = script.rows(&rows);
    assert_eq!(commands, ["write 100..102 with 1 rows"]);
    let commands = script.on(Event::Written(Ok(())));
    assert_eq!(commands, ["committed 102", "write 102..103 with 3 rows"]);
    let commands = script.on(Event::Written(Ok(())));
    assert_eq!(commands, ["committed 103", "write 103..110 with 1 rows"]);
}

#[test]
fn an_early_empty_fetch_ends_the_stream_only_after_a_confirming_fetch() {
    let mut script = Script::snapshot(config());
    script.rows(&[progress(10), put(10, 1)]);
    assert_eq!(script.on(fetched(Ok(()))), ["fetch"]);
    assert_eq!(script.on(fetched(Ok(()))), ["fetch to the end"]);
    let commands = script.on(fetched(Ok(())));
    assert_eq!(
        commands,
        ["disconnect", "write 10..11 with 1 rows as snapshot"]
    );
    let commands = script.on(Event::Written(Ok(())));
    assert_eq!(
        commands,
        ["committed 11", format!("write 11..{}", u64::MAX).as_str()]
    );
    let commands = script.on(Event::Written(Ok(())));
    assert_eq!(
        commands,
        [format!("committed {}", u64::MAX).as_str(), "stop: finished"]
    );
}

#[test]
fn a_quiet_stream_is_not_taken_for_an_ended_one() {
    let mut script = Script::resumed(config(), 100);
    script.now = Duration::from_secs(1);
    script.on(fetched(Ok(())));
    script.now = Duration::from_secs(6);
    assert_eq!(script.on(fetched(Ok(()))), ["fetch"]);
    // An empty FETCH that returns early makes the session check whether the subscription has ended.
    // A row then arrives, so normal fetching resumes.
    assert_eq!(script.on(fetched(Ok(()))), ["fetch to the end"]);
    script.rows(&[progress(200)]);
    assert_eq!(script.on(fetched(Ok(()))), ["fetch"]);
}

#[test]
fn a_stream_that_ends_before_it_started_is_an_error_and_not_silence() {
    let mut script = Script::snapshot(config());
    script.on(fetched(Ok(())));
    assert_eq!(
        script.on(fetched(Ok(()))),
        ["disconnect", "stop: stream-broken"],
        "and one Disconnect is enough"
    );
}

#[test]
fn a_finished_checkpoint_has_nothing_to_do() {
    let mut script = Script::opening(config());
    let done = text(&checkpoint(1, Some(u64::MAX)));
    let commands = script.on(Event::SinkOpened(Ok(done)));
    assert_eq!(commands, ["disconnect", "stop: finished"]);
}

#[test]
fn broken_rules_stop_the_stream() {
    for rows in [
        vec![put(99, 1)],
        vec![progress(200), put(150, 1)],
        vec![progress(200), progress(150)],
        vec![put(120, 1), put(110, 1)],
        vec![change(120, "insert", 1, Some("x"))],
    ] {
        let mut script = Script::resumed(config(), 100);
        let commands = script.rows(&rows);
        assert_eq!(commands, ["disconnect", "stop: stream-broken"], "{rows:?}");
    }
}

#[test]
fn a_resume_that_starts_elsewhere_stops() {
    let mut script = Script::resumed(config(), 100);
    lose_connection(&mut script);
    script.source();
    let commands = script.rows(&[progress(100)]);
    assert_eq!(commands, ["disconnect", "stop: stream-broken"]);
}

#[test]
fn a_reconnect_has_a_budget_that_only_progress_gives_back() {
    let mut script = Script::resumed(config(), 100);
    for _ in 0..10 {
        lose_connection(&mut script);
        script.source();
        script.rows(&[progress(99)]);
    }
    let commands = script.on(fetched(Err(broken())));
    assert_eq!(commands, ["disconnect", "stop: connection"]);

    let config = SessionConfig {
        idle_commit_interval: Duration::from_secs(3600),
        allow_short_retention: true,
        ..config()
    };
    let mut script = Script::resumed(config, 100);
    for time in 0..30 {
        lose_connection(&mut script);
        script.source();
        script.rows(&[progress(99), progress(101 + time)]);
    }
}

#[test]
fn a_failure_of_the_first_connection_is_reported_immediately() {
    let mut script = Script::new(config());
    script.drain();
    let commands = script.on(connected(Err(broken())));
    assert_eq!(commands, ["disconnect", "stop: connection"]);
}

#[test]
fn credentials_are_renewed_once() {
    let expired = || server_error("28000", "authentication expired");
    let mut script = Script::resumed(config(), 100);
    let commands = script.on(fetched(Err(expired())));
    assert_eq!(commands, ["disconnect", "retry after credentials-expired"]);
    script.later();
    let commands = script.on(connected(Err(expired())));
    assert_eq!(commands, ["disconnect", "stop: credentials-expired"]);
}

#[test]
fn lost_history_is_looked_into_once_and_then_stops() {
    let gone = || server_error("22000", "could not find a valid timestamp for the query");
    let mut script = Script::resumed(config(), 100);
    let commands = script.on(fetched(Err(gone())));
    assert_eq!(commands, ["disconnect", "retry after history-lost"]);
    script.later();
    script.on(connected(Ok(())));
    assert_eq!(script.source(), ["declare AS OF 99", "fetch"]);
    let commands = script.on(fetched(Err(gone())));
    assert_eq!(commands, ["disconnect", "stop: history-lost"]);
}

#[test]
fn a_first_snapshot_that_loses_its_time_is_retried_within_the_budget() {
    let gone = || server_error("22000", "could not find a valid timestamp for the query");
    let mut script = Script::snapshot(config());
    for _ in 0..config().retry.attempts {
        let commands = script.on(fetched(Err(gone())));
        assert_eq!(commands, ["disconnect", "retry after history-lost"]);
        script.later();
        script.on(connected(Ok(())));
        assert_eq!(script.source(), ["declare snapshot", "fetch"]);
    }
    let commands = script.on(fetched(Err(gone())));
    assert_eq!(commands, ["disconnect", "stop: history-lost"]);
}

#[test]
fn a_new_index_is_reported_instead_of_lost_history() {
    let mut script = Script::resumed(config(), 100);
    let gone = server_error("22000", "could not find a valid timestamp for the query");
    script.on(fetched(Err(gone)));
    script.later();
    script.catalog.index = Some("t_idx");
    script.on(connected(Ok(())));
    assert_eq!(script.source(), ["disconnect", "stop: indexed-target"]);
}

#[test]
fn a_failed_declare_goes_back_to_the_look_up_once() {
    let unknown = || server_error("XX000", "unknown catalog item 'u7'");
    let mut script = Script::opening(config());
    script.on(Event::SinkOpened(Ok(None)));
    script.on(Event::Written(Ok(())));
    script.sql = None;
    script.on(ran(Ok(Table::default())));
    let commands = script.on(ran(Err(unknown())));
    assert_eq!(commands, ["disconnect", "retry after server-error"]);
    assert_eq!(script.later(), ["connect"]);
    script.catalog.exists = false;
    script.on(connected(Ok(())));
    assert_eq!(script.source(), ["disconnect", "stop: object-dropped"]);
}

#[test]
fn errors_that_a_retry_repeats_stop_at_once() {
    for (code, message, name) in [
        (
            "57014",
            "canceling statement due to user request",
            "canceled",
        ),
        (
            "XX000",
            "Evaluation error: division by zero",
            "stream-poisoned",
        ),
    ] {
        let mut script = Script::resumed(config(), 100);
        let commands = script.on(fetched(Err(server_error(code, message))));
        assert_eq!(
            commands,
            ["disconnect".to_string(), format!("stop: {name}")]
        );
    }
}

#[test]
fn an_unknown_error_is_retried_until_the_budget_is_spent() {
    for code in ["99999", "XX000", "28000"] {
        let unseen = || server_error(code, "an error nobody has seen before");
        let mut script = Script::resumed(config(), 100);
        let mut commands = script.on(fetched(Err(unseen())));
        for _ in 0..config().retry.attempts {
            assert_eq!(commands, ["disconnect", "retry after server-error"]);
            script.later();
            commands = script.on(connected(Err(unseen())));
        }
        assert_eq!(commands, ["disconnect", "stop: server-error"]);
    }
}

#[test]
fn a_permanent_error_stops_after_one_more_lookup() {
    let denied = || server_error("42501", "permission denied");
    let mut script = Script::resumed(config(), 100);
    let commands = script.on(fetched(Err(denied())));
    assert_eq!(commands, ["disconnect", "retry after server-error"]);
    script.later();
    script.on(connected(Ok(())));
    assert_eq!(script.source(), ["declare AS OF 99", "fetch"]);
    let commands = script.on(fetched(Err(denied())));
    assert_eq!(commands, ["disconnect", "stop: server-error"]);
}
