//! Tests against a server with default settings: holds, proved keys, view errors, temporary errors
//! and refresh schedules.

use super::*;

fn holding() -> Setup {
    Setup {
        hold_limit: Some(Duration::from_secs(900)),
        takes_snapshots: true,

        retry_attempts: u32::MAX,

        ..Setup::default()
    }
}

fn awaiting_hold() -> Script {
    let mut script = Script::with_setup(config(), holding());
    script.catalog.retention = "1000";
    assert_eq!(script.source(), ["hold 1"]);
    script
}

/// Completes the opening of the sink with a checkpoint at frontier 100, and runs until the session
/// is fetching.
fn resume(mut script: Script) -> Script {
    script.on(Event::SinkOpened(Ok(text(&checkpoint(1, Some(100))))));
    script.on(Event::Written(Ok(())));
    assert_eq!(script.source(), ["declare AS OF 99", "fetch"]);
    script.rows(&[progress(99)]);
    script
}

fn held_from(time: u64) -> Script {
    let mut script = awaiting_hold();
    assert_eq!(script.on(Event::HistoryHeld(Some(time))), ["open"]);
    resume(script)
}

fn reconnect(script: &mut Script) -> Vec<String> {
    assert_eq!(script.later(), ["connect"]);
    script.on(connected(Ok(())));
    script.source()
}

#[test]
fn a_restarted_worker_retries_its_first_connection() {
    for has_connected in [false, true] {
        let mut script = Script::with_setup(
            config(),
            Setup {
                has_connected,
                ..holding()
            },
        );
        script.on(connected(Err(server_error(
            "53000",
            "too many connections",
        ))));
        assert_eq!(script.session.poll_timeout().is_some(), has_connected);
    }
}

#[test]
fn enough_retention_needs_no_hold_and_a_missing_hold_does_not_block_the_start() {
    assert_eq!(Script::with_setup(config(), holding()).source(), ["open"]);
    assert_eq!(awaiting_hold().later(), ["open"]);
}

#[test]
fn an_idle_sink_commits_as_soon_as_its_hold_would_protect_it() {
    let mut script = held_from(150);
    assert!(script.rows(&[progress(151)]).is_empty());
    assert_eq!(script.rows(&[progress(152)]), ["write 100..152"]);
    script.on(Event::Written(Ok(())));
    assert!(script.rows(&[progress(160)]).is_empty());
}

#[test]
fn lost_history_of_a_held_object_leads_to_a_snapshot_in_a_new_generation() {
    let mut script = held_from(150);
    let lost = server_error("22000", "could not find a valid timestamp for the query");
    assert_eq!(
        script.on(fetched(Err(lost))),
        ["history lost: Snapshot", "disconnect", "connect"]
    );
    script.on(connected(Ok(())));
    script.source();
    assert_eq!(
        script.on(Event::HistoryHeld(Some(150))),
        ["raise generation to 2"]
    );
}

#[test]
fn a_target_outage_is_retried_until_the_hold_limit() {
    let mut script = held_from(50);
    script.rows(&[put(100, 1), progress(101)]);
    let down = || Event::Written(Err(SinkError::Retryable(failure("down"))));
    while script.on(down()) == ["retry after sink-retryable"] {
        script.later();
    }
    assert!(
        (900..=960).contains(&script.now.as_secs()),
        "{:?}",
        script.now
    );
}

#[test]
fn a_target_that_asks_to_wait_is_retried_as_long_without_holds() {
    for (hold_limit, error, seconds) in [
        (Some(Duration::from_secs(7200)), throttled(1000), 7200..7260),
        (None, throttled(1000), 900..960),
        (None, failure("down"), 0..304),
    ] {
        let mut script = Script::with_setup(
            config(),
            Setup {
                hold_limit,
                ..holding()
            },
        );
        assert_eq!(script.source(), ["open"]);
        let mut script = resume(script);
        script.rows(&[put(100, 1), progress(101)]);
        let failed = || Event::Written(Err(SinkError::Retryable(error.clone())));
        while script.on(failed()) == ["retry after sink-retryable"] {
            script.later();
        }
        assert!(seconds.contains(&script.now.as_secs()), "{:?}", script.now);
    }
}

#[test]
fn a_key_is_inferred_or_reported_by_what_the_plan_proves() {
    let start = |key: &[&str], keys, key_check| {
        let mut config = config();
        config.views[0].key = key.iter().map(ToString::to_string).collect();
        let mut script = Script::with_setup(
            config,
            Setup {
                key_check,

                ..holding()
            },
        );
        script.catalog.keys = keys;
        script.source().join("; ")
    };
    for (key, keys, check, expected) in [
        (&[][..], "([1], [0])", KeyCheck::Warn, "inferred id; open"),
        (&[], "([0, 1])", KeyCheck::Trust, "inferred id, name; open"),
        (&[], "([])", KeyCheck::Warn, "inferred id; open"),
        (&[], "()", KeyCheck::Warn, "disconnect; stop: no-key"),
        (&[], "([2])", KeyCheck::Warn, "disconnect; stop: no-key"),
        (&["name", "id"], "([0])", KeyCheck::Warn, "open"),
        (
            &["id"],
            "([0, 1])",
            KeyCheck::Warn,
            "key not proved; proved id, name; open",
        ),
        (&["id"], "([#0])", KeyCheck::Warn, "key not proved; open"),
        (&["id"], "()", KeyCheck::Trust, "open"),
    ] {
        assert_eq!(start(key, keys, check), expected, "{key:?} {keys}");
    }
}

#[test]
fn an_inferred_key_cannot_change_silently() {
    let mut config = config();
    config.views[0].key.clear();
    let mut script = Script::new(config);
    script.catalog.keys = "([1])";
    script.source();
    let commands = script.on(Event::SinkOpened(Ok(text(&checkpoint(1, Some(100))))));
    assert_eq!(commands, ["disconnect", "stop: configuration-changed"]);
}

#[test]
fn waiting_for_a_healthy_view_outlasts_the_retry_budget() {
    let mut setup = holding();
    setup.on_view_error = OnViewError::Wait;
    let mut script = Script::with_setup(config(), setup);
    script.source();
    let mut script = resume(script);
    let error = server_error("XX000", "Evaluation error: division by zero");
    script.catalog.time = Err(error.clone());
    assert_eq!(script.on(fetched(Err(error)))[0], "view failed");
    assert_eq!(reconnect(&mut script), ["raise generation to 2"]);
    script.on(Event::Written(Ok(())));
    for _ in 0..30 {
        assert_eq!(
            reconnect(&mut script),
            ["disconnect", "retry after stream-poisoned"]
        );
    }
    script.catalog.time = Ok("200");
    assert_eq!(reconnect(&mut script), ["declare AS OF 200", "fetch"]);
}

#[test]
fn temporary_errors_are_retried_within_the_budget_once_a_connection_has_worked() {
    for (code, message) in [
        (
            "53000",
            "creating connection would violate max_connections limit",
        ),
        (
            "0A000",
            "CLUSTER \"c\" has no replicas available to service request",
        ),
        ("28P01", "invalid password"),
    ] {
        let retries = |script: &mut Script| {
            let commands = script.on(connected(Err(server_error(code, message))));
            commands.last().unwrap().starts_with("retry")
        };
        assert!(!retries(&mut Script::new(config())), "{code}");
        let mut script = Script::resumed(config(), 100);
        script.on(fetched(Err(broken())));
        for attempt in 2..=11 {
            script.later();
            assert_eq!(retries(&mut script), attempt <= 10, "{code}");
        }
    }
}

#[test]
fn an_object_whose_shard_is_not_listed_yet_is_looked_up_again() {
    let mut script = Script::new(config());
    script.catalog.shard = "";
    assert_eq!(script.source(), ["disconnect", "retry after catalog"]);
    script.catalog.shard = "s7";
    assert_eq!(reconnect(&mut script), ["open"]);
}

/// Returns a script that is reading a new snapshot of a scheduled view at time 100. The view is
/// already committed up to its next refresh at time 5000.
fn snapshot_before_refresh() -> Script {
    let mut script = Script::new(config());
    script.catalog.is_scheduled = true;
    script.source();
    let mut stored = checkpoint(1, Some(5000));
    stored.format = 2;
    stored.views[0].needs_snapshot = true;
    script.on(Event::SinkOpened(Ok(text(&stored))));
    script.on(Event::Written(Ok(())));
    script.on(Event::Written(Ok(())));
    assert_eq!(script.source(), ["declare AS OF 100", "fetch"]);
    script.rows(&[progress(100), put(100, 1)]);
    script
}

#[test]
fn a_snapshot_between_refreshes_keeps_the_committed_frontier() {
    let mut script = snapshot_before_refresh();
    assert!(script.rows(&[progress(200)]).is_empty());
    assert_eq!(
        script.rows(&[progress(5000)]),
        ["write 4999..5000 with 1 rows as snapshot"]
    );
    script.on(Event::Written(Ok(())));
    script.on(fetched(Ok(())));
    assert_eq!(script.session.memory_bytes(), 0);
    script.now += Duration::from_secs(5);
    assert_eq!(script.on(fetched(Ok(()))), ["fetch", "awaiting 5000"]);
}

#[test]
fn a_worker_between_refreshes_survives_a_lost_heartbeat_and_notices_its_successor() {
    let mut script = snapshot_before_refresh();
    script.rows(&[progress(5000)]);
    script.on(Event::Written(Ok(())));
    script.later();
    assert_eq!(script.now, Duration::from_secs(10));
    let next = script.next_checkpoint();
    assert_eq!((next.frontier, next.generation), (Some(5000), 2));
    script.on(Event::Written(Err(SinkError::Unknown(failure("lost")))));
    assert!(script.on(Event::CheckpointRead(Ok(text(&next)))).is_empty());
    script.later();
    let successor = SinkError::Conflict(text(&checkpoint(9, Some(5000))));
    assert_eq!(
        script.on(Event::Written(Err(successor))),
        ["disconnect", "stop: fenced"]
    );
}

#[test]
fn a_refresh_during_the_snapshot_of_a_scheduled_view_restarts_it() {
    let commands = snapshot_before_refresh().rows(&[put(150, 1), progress(5000)]);
    assert_eq!(commands, ["disconnect", "retry after refreshed"]);
}

#[test]
fn an_undecodable_value_names_its_view_column_and_timestamp() {
    let mut script = Script::resumed(config(), 100);
    let mut row = put(123, 1);
    row.0[3] = Some("secret".into());
    script.rows(&[row]);
    let Some(Outcome::Failed(error)) = &script.session.ending else {
        panic!("still running")
    };
    let message = error.to_string();
    assert!(
        message.contains("of t is invalid: at timestamp 123, column \"id\""),
        "{message}"
    );
    assert!(!message.contains("secret"));
}

#[test]
fn a_following_sink_that_has_run_before_waits_for_a_missing_view() {
    for (follows, prior, waits) in [
        (true, Some(PriorRun::ReadObjects), true),
        (true, None, false),
        (false, Some(PriorRun::ReadObjects), false),
    ] {
        let mut setup = Setup::default();
        if follows {
            setup.schema = crate::evolution::SchemaPolicy::following();
        }
        let context = RunContext {
            prior,
            ..RunContext::default()
        };
        let mut script = Script::new(config());
        script.session = Session::with_spec(setup.spec(&config()), config(), context, 7);
        script.session.start(Duration::ZERO);
        script.catalog.exists = false;
        let commands = script.source();
        if !waits {
            assert_eq!(commands, ["disconnect", "stop: unknown-object"]);
            continue;
        }
        for _ in 0..30 {
            assert_eq!(reconnect(&mut script), commands);
        }
        script.catalog.exists = true;
        assert_eq!(reconnect(&mut script), ["open"]);
        // The deployment has not granted the privileges yet.
        script.on(Event::SinkOpened(Ok(text(&checkpoint(1, Some(100))))));
        script.on(Event::Written(Ok(())));
        script.source();
        for _ in 0..2 {
            script.on(fetched(Err(server_error("42501", "permission denied"))));
            assert_eq!(reconnect(&mut script), ["declare AS OF 99", "fetch"]);
        }
    }
}
