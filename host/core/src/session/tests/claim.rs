//! Tests of opening the sink and claiming an epoch.

use super::*;

#[test]
fn a_first_start_claims_epoch_one_before_it_reads_anything() {
    let mut script = Script::opening(config());
    assert_eq!(script.on(Event::SinkOpened(Ok(None))), ["claim 1"]);
    let write = script.write.as_ref().unwrap();
    assert_eq!(write.expected, None);
    assert_eq!((write.info.lower, write.info.upper), (0, 0));
    assert_eq!(script.next_checkpoint().frontier, None);
    script.on(Event::Written(Ok(())));
    assert_eq!(script.source(), ["declare snapshot", "fetch"]);
}

#[test]
fn a_restart_takes_the_next_epoch_and_keeps_frontier_and_generation() {
    let mut script = Script::opening(config());
    let stored = text(&checkpoint(4, Some(100)));
    assert_eq!(
        script.on(Event::SinkOpened(Ok(stored.clone()))),
        ["claim 5"]
    );
    assert_eq!(script.write.as_ref().unwrap().expected, stored);
    let next = script.next_checkpoint();
    assert_eq!((next.frontier, next.generation), (Some(100), 1));
    script.on(Event::Written(Ok(())));
    assert_eq!(script.source(), ["declare AS OF 99", "fetch"]);
}

#[test]
fn the_generation_of_a_snapshot_is_stored_before_its_first_row() {
    let mut script = Script::opening(config());
    script.on(Event::SinkOpened(Ok(None)));
    assert_eq!(script.next_checkpoint().generation, 1);
    script.on(Event::Written(Ok(())));
    script.source();
    script.rows(&[progress(10), put(10, 1), progress(11)]);
    assert_eq!(script.write.as_ref().unwrap().info.generation, 1);
    // A crash during the snapshot leaves a checkpoint with generation 1 and no frontier. The next
    // worker needs a higher generation to distinguish its rows from the crashed worker's rows.
    let left = Checkpoint {
        generation: 1,
        ..checkpoint(1, None)
    };
    let mut script = Script::opening(config());
    script.on(Event::SinkOpened(Ok(text(&left))));
    assert_eq!(script.next_checkpoint().generation, 2);
}

#[test]
fn losing_the_race_to_another_claim_looks_again_and_takes_the_next_epoch() {
    let mut script = Script::opening(config());
    script.on(Event::SinkOpened(Ok(None)));
    let other = text(&checkpoint(1, None));
    let commands = script.on(Event::Written(Err(SinkError::Conflict(other.clone()))));
    assert_eq!(commands, ["claim lost to 1"]);
    assert_eq!(script.later(), ["open"]);
    assert_eq!(script.on(Event::SinkOpened(Ok(other))), ["claim 2"]);
}

#[test]
fn a_busy_worker_is_fenced_without_a_backoff_and_its_last_commit_is_adopted() {
    let mut script = Script::opening(config());
    script.on(Event::SinkOpened(Ok(text(&checkpoint(3, Some(100))))));
    for frontier in 101..=200 {
        let moved = text(&checkpoint(3, Some(frontier)));
        let commands = script.on(Event::Written(Err(SinkError::Conflict(moved.clone()))));
        assert_eq!(commands, ["claim 4"]);
        assert_eq!(script.write.as_ref().unwrap().expected, moved);
        assert_eq!(script.next_checkpoint().frontier, Some(frontier));
    }
    let fence = Some(script.next());
    let commands = script.on(Event::Written(Ok(())));
    assert_eq!(commands, ["disconnect", "connect"]);
    script.on(connected(Ok(())));
    assert_eq!(script.source(), ["open"]);
    script.on(Event::SinkOpened(Ok(fence)));
    assert_eq!(script.next_checkpoint().epoch, 5);
    script.on(Event::Written(Ok(())));
    assert_eq!(script.source(), ["declare AS OF 199", "fetch"]);
}

#[test]
fn a_claim_looks_again_if_the_previous_worker_has_changed_more_than_its_frontier() {
    let mut script = Script::opening(config());
    let mut stored = checkpoint(3, Some(100));
    // More losses than the retry budget has.
    for _ in 0..20 {
        assert_eq!(script.on(Event::SinkOpened(Ok(text(&stored)))), ["claim 4"]);
        stored.generation += 1;
        let commands = script.on(Event::Written(Err(SinkError::Conflict(text(&stored)))));
        assert_eq!(commands, ["claim lost to 3"]);
        assert_eq!(script.later(), ["open"]);
    }
}

#[test]
fn a_race_for_the_epoch_that_is_lost_for_good_ends_fenced() {
    let mut script = Script::opening(config());
    let mut commands = Vec::new();
    for epoch in 1..20 {
        script.on(Event::SinkOpened(Ok(text(&checkpoint(epoch, None)))));
        let other = text(&checkpoint(epoch + 1, None));
        commands = script.on(Event::Written(Err(SinkError::Conflict(other))));
        if commands.len() > 1 {
            break;
        }
        assert_eq!(script.later(), ["open"]);
    }
    assert_eq!(commands[1..], ["disconnect", "stop: fenced"]);
}

fn standing_by(after: u64) -> SessionConfig {
    SessionConfig {
        take_over_after: Some(Duration::from_secs(after)),
        ..config()
    }
}

#[test]
fn a_standby_takes_over_only_from_a_worker_that_commits_no_more() {
    let mut script = Script::opening(standing_by(60));
    let commands = script.on(Event::SinkOpened(Ok(text(&checkpoint(3, Some(100))))));
    assert_eq!(commands, ["standing by for 3"]);
    for frontier in [200, 300] {
        let before = script.now;
        assert_eq!(script.later(), ["open"]);
        assert_eq!(script.now - before, Duration::from_secs(60));
        let moved = text(&checkpoint(3, Some(frontier)));
        assert_eq!(script.on(Event::SinkOpened(Ok(moved))), [""; 0]);
    }
    assert_eq!(script.later(), ["open"]);
    let same = text(&checkpoint(3, Some(300)));
    assert_eq!(script.on(Event::SinkOpened(Ok(same))), ["claim 4"]);
}

#[test]
fn a_standby_that_loses_the_claim_keeps_waiting() {
    let mut script = Script::opening(standing_by(60));
    script.on(Event::SinkOpened(Ok(text(&checkpoint(3, Some(100))))));
    script.later();
    script.on(Event::SinkOpened(Ok(text(&checkpoint(3, Some(100))))));
    let other = text(&checkpoint(4, Some(100)));
    let commands = script.on(Event::Written(Err(SinkError::Conflict(other.clone()))));
    assert_eq!(commands, ["claim lost to 4"]);
    assert_eq!(script.later(), ["open"]);
    assert_eq!(script.on(Event::SinkOpened(Ok(other.clone()))), [""; 0]);
    assert_eq!(script.later(), ["open"]);
    assert_eq!(script.on(Event::SinkOpened(Ok(other))), ["claim 5"]);
}

#[test]
fn a_standby_waits_longer_than_a_worker_without_changes_and_never_for_an_empty_target() {
    let mut script = Script::opening(standing_by(1));
    script.on(Event::SinkOpened(Ok(text(&checkpoint(3, Some(100))))));
    script.later();
    assert!(script.now >= 3 * config().idle_commit_interval);
    let mut script = Script::opening(standing_by(60));
    assert_eq!(script.on(Event::SinkOpened(Ok(None))), ["claim 1"]);
}

#[test]
fn a_target_that_is_emptied_between_two_claims_starts_from_nothing() {
    let mut script = Script::opening(config());
    script.on(Event::SinkOpened(Ok(text(&checkpoint(3, Some(100))))));
    let other = text(&checkpoint(4, Some(100)));
    script.on(Event::Written(Err(SinkError::Conflict(other))));
    script.later();
    assert_eq!(script.on(Event::SinkOpened(Ok(None))), ["claim 1"]);
    assert_eq!(script.next_checkpoint().frontier, None);
    script.on(Event::Written(Ok(())));
    assert_eq!(script.source(), ["declare snapshot", "fetch"]);
}

#[test]
fn a_trap_during_the_claim_opens_again_and_claims_the_same_epoch() {
    let mut script = Script::opening(config());
    script.on(Event::SinkOpened(Ok(None)));
    let first = script.next();
    let trapped = SinkError::Trapped(failure("trap"));
    let commands = script.on(Event::Written(Err(trapped)));
    assert_eq!(commands, ["retry after sink-trapped"]);
    assert_eq!(script.later(), ["open"]);
    assert_eq!(script.on(Event::SinkOpened(Ok(None))), ["claim 1"]);
    assert_ne!(script.next(), first, "every attempt has its own text");
}

#[test]
fn a_claim_that_landed_before_its_trap_counts() {
    let mut script = Script::opening(config());
    script.on(Event::SinkOpened(Ok(None)));
    let landed = Some(script.next());
    script.on(Event::Written(Err(SinkError::Trapped(failure("trap")))));
    script.later();
    script.on(Event::SinkOpened(Ok(landed)));
    assert_eq!(script.source(), ["declare snapshot", "fetch"]);
}

#[test]
fn a_late_claim_of_ours_is_recognised_by_the_next_attempt() {
    let mut script = Script::opening(config());
    script.on(Event::SinkOpened(Ok(None)));
    let first = Some(script.next());
    script.on(Event::Written(Err(SinkError::Unknown(failure("timeout")))));
    assert_eq!(
        script.on(Event::CheckpointRead(Ok(None))),
        ["retry after sink-unknown"]
    );
    assert_eq!(script.later(), ["claim 1"]);
    script.on(Event::Written(Err(SinkError::Conflict(first.clone()))));
    assert_eq!(script.source(), ["declare snapshot", "fetch"]);
    script.rows(&[progress(10), put(10, 1), progress(11)]);
    assert_eq!(script.write.as_ref().unwrap().expected, first);
}

#[test]
fn an_invalid_or_foreign_checkpoint_stops_the_start() {
    let foreign = Checkpoint {
        sink_id: "other".into(),
        ..checkpoint(1, None)
    };
    let good = checkpoint(1, Some(100)).encode().unwrap();
    for stored in [
        String::new(),
        "{}".into(),
        "null".into(),
        good[..good.len() / 2].into(),
        good.replace("\"format\":1", "\"format\":3"),
        good.replace("\"format\":1", "\"format\":0"),
        // Checkpoints that were corrupted by manual edits.
        good.replace("\"epoch\":1", "\"epoch\":-1"),
        good.replace("\"epoch\":1", "\"epoch\":9007199254740992"),
        good.replace("\"frontier\":\"100\"", "\"frontier\":\"soon\""),
        good.replace("\"frontier\"", "\"fronteer\""),
        format!("{good}{}", " ".repeat(70 << 10)),
        text(&foreign).unwrap(),
    ] {
        assert_ne!(stored, good);
        let mut script = Script::opening(config());
        assert_eq!(
            script.on(Event::SinkOpened(Ok(Some(stored.clone())))),
            ["disconnect", "stop: checkpoint-unusable"],
            "{stored}"
        );
    }
}

#[test]
fn a_checkpoint_of_another_object_stops_the_start() {
    let mut stored = checkpoint(1, Some(100));
    stored.views[0].shard = Some("another".into());
    let mut script = Script::opening(config());
    assert_eq!(
        script.on(Event::SinkOpened(Ok(text(&stored)))),
        ["disconnect", "stop: object-replaced"]
    );
}

#[test]
fn a_replacement_and_a_new_component_are_reported_and_accepted() {
    let mut stored = checkpoint(1, Some(100));
    stored.views[0].id = "u3".into();
    stored.component = "d0".into();
    let mut script = Script::opening(config());
    assert_eq!(
        script.on(Event::SinkOpened(Ok(text(&stored)))),
        ["replaced u3 by u7", "component d0 now d1", "claim 2"]
    );
    assert_eq!(script.next_checkpoint().views[0].id, "u7");
}

#[test]
fn open_is_retried_within_the_budget_and_then_fails_with_the_sinks_error() {
    let mut script = Script::opening(config());
    for _ in 0..10 {
        let refused = SinkError::Retryable(failure("unavailable"));
        let commands = script.on(Event::SinkOpened(Err(refused)));
        assert_eq!(commands, ["retry after sink-retryable"]);
        assert_eq!(script.later(), ["open"]);
    }
    let refused = SinkError::Retryable(failure("unavailable"));
    assert_eq!(
        script.on(Event::SinkOpened(Err(refused))),
        ["disconnect", "stop: sink-retryable"]
    );
}

#[test]
fn a_conflict_from_open_is_a_broken_contract() {
    let mut script = Script::opening(config());
    assert_eq!(
        script.on(Event::SinkOpened(Err(SinkError::Conflict(None)))),
        ["disconnect", "stop: sink-contract"]
    );
}

#[test]
fn a_checkpoint_ahead_of_the_object_is_looked_at_again_and_refused_without_an_epoch() {
    let mut script = Script::new(config());
    script.catalog.frontiers = Some(["10", "100"]);
    let stored = || text(&checkpoint(1, Some(1_000_000)));
    assert_eq!(script.source(), ["open"]);
    let commands = script.on(Event::SinkOpened(Ok(stored())));
    assert_eq!(commands, ["disconnect", "connect"]);
    script.on(connected(Ok(())));
    assert_eq!(script.source(), ["open"]);
    let commands = script.on(Event::SinkOpened(Ok(stored())));
    assert_eq!(commands, ["disconnect", "stop: checkpoint-ahead"]);
}

#[test]
fn a_checkpoint_that_keeps_moving_ahead_belongs_to_a_live_worker() {
    let mut script = Script::new(config());
    script.catalog.frontiers = Some(["10", "100"]);
    for frontier in [1_000_000, 2_000_000, 3_000_000] {
        assert_eq!(script.source(), ["open"]);
        let moved = text(&checkpoint(1, Some(frontier)));
        assert_eq!(
            script.on(Event::SinkOpened(Ok(moved))),
            ["disconnect", "connect"]
        );
        script.on(connected(Ok(())));
    }
}

#[test]
fn a_target_that_has_reached_up_to_is_not_claimed() {
    for frontier in [200, 300] {
        let mut script = Script::opening(SessionConfig {
            up_to: Some(200),
            ..config()
        });
        let stored = text(&checkpoint(1, Some(frontier)));
        let commands = script.on(Event::SinkOpened(Ok(stored)));
        assert_eq!(commands, ["disconnect", "stop: finished"]);
        assert_eq!(script.session.committed(), Some(frontier));
    }
}

#[test]
fn an_end_before_the_beginning_is_refused_without_an_epoch() {
    let mut script = Script::new(SessionConfig {
        up_to: Some(50),
        ..config()
    });
    script.catalog.frontiers = Some(["10", "100"]);
    assert_eq!(script.source(), ["open"]);
    let commands = script.on(Event::SinkOpened(Ok(None)));
    assert_eq!(commands, ["disconnect", "stop: up-to-passed"]);
}
