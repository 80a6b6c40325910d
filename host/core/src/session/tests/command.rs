//! Tests in which an operator's CLI command claims the sink from a worker and later releases it.

use super::*;
use crate::checkpoint::{CommandState, Nonce};

fn command_checkpoint(holds: bool, epoch: u64) -> Option<String> {
    let state = if holds {
        CommandState::Held
    } else {
        CommandState::Released
    };
    text(&Checkpoint {
        nonce: Nonce::default().for_command(state, 1, 1),
        ..checkpoint(epoch, Some(100))
    })
}

/// Returns a script whose worker (epoch 2) is reopening the sink after a failed commit. The commit
/// conflicted with `found`, the checkpoint of an operator's CLI command.
fn taken_by_command(found: Option<String>) -> Script {
    let mut script = Script::resumed(config(), 100);
    script.rows(&[put(100, 1), progress(101)]);
    assert!(script.write.is_some());
    let commands = script.on(Event::Written(Err(SinkError::Conflict(found))));
    assert_eq!(commands, ["taken by command 3", "disconnect", "connect"]);
    script.on(connected(Ok(())));
    assert_eq!(script.source(), ["open"]);
    script
}

#[test]
fn a_worker_waits_as_long_as_a_command_holds_the_sink_and_repeats_what_was_not_committed() {
    let held = command_checkpoint(true, 3);
    let mut script = taken_by_command(held.clone());
    let commands = script.on(Event::SinkOpened(Ok(held.clone())));
    assert_eq!(commands, ["standing by for 3"]);
    for _ in 0..5 {
        assert_eq!(script.later(), ["open"]);
        assert_eq!(script.on(Event::SinkOpened(Ok(held.clone()))), [""; 0]);
    }
    assert_eq!(script.later(), ["open"]);
    let released = command_checkpoint(false, 3);
    assert_eq!(script.on(Event::SinkOpened(Ok(released))), ["claim 4"]);
    script.on(Event::Written(Ok(())));
    assert_eq!(script.source(), ["declare AS OF 99", "fetch"]);
}

#[test]
fn a_sink_that_is_retired_before_the_worker_looks_again_stays_retired() {
    let mut script = taken_by_command(command_checkpoint(true, 3));
    let commands = script.on(Event::SinkOpened(Ok(None))).join("; ");
    assert!(
        commands.contains("checkpoint-lost") && !commands.contains("claim"),
        "{commands}"
    );
}

#[test]
fn a_command_that_was_interrupted_keeps_the_sink_for_a_minute() {
    let held = command_checkpoint(true, 3);
    let mut script = taken_by_command(held.clone());
    let since = script.now;
    script.on(Event::SinkOpened(Ok(held.clone())));
    loop {
        assert_eq!(script.later(), ["open"]);
        let commands = script.on(Event::SinkOpened(Ok(held.clone())));
        if commands == ["claim 4"] {
            break;
        }
    }
    assert_eq!(script.now - since, Duration::from_secs(60));
}

#[test]
fn a_snapshot_that_was_asked_for_is_taken_and_not_forgotten_in_a_crash() {
    let mut asked = Checkpoint {
        nonce: Nonce::default().for_command(CommandState::Released, 1, 1),
        ..checkpoint(3, Some(100))
    };
    asked.views[0].needs_snapshot = true;
    let mut script = taken_by_command(text(&asked));
    let commands = script.on(Event::SinkOpened(Ok(text(&asked))));
    assert_eq!(commands, ["snapshot asked", "claim 4"]);
    assert!(script.next_checkpoint().views[0].needs_snapshot);
    assert_eq!(script.on(Event::Written(Ok(()))), ["raise generation to 2"]);
    assert!(script.next_checkpoint().views[0].needs_snapshot);
}

#[test]
fn the_lookup_is_kept_only_if_the_checkpoint_and_the_environment_are_unchanged() {
    for (environment, needs_snapshot, looks_up) in
        [("a", false, false), ("b", false, true), ("a", true, true)]
    {
        let mut script = Script::new(config());
        script.catalog.environment = Some("a");
        script.catalog.frontiers = Some(["50", "100"]);
        script.source();
        script.on(Event::SinkOpened(Ok(text(&checkpoint(1, Some(100))))));
        let mut claim = script.next_checkpoint();
        script.on(Event::Written(Ok(())));
        script.source();
        script.session.reader.context.watches_names = true;
        script.rows(&[progress(99), put(100, 1), progress(101)]);

        claim.views[0].needs_snapshot = needs_snapshot;
        claim.epoch += 1;
        claim.nonce = claim.nonce.for_command(CommandState::Released, 1, 2);
        let repaired = claim.encode().unwrap();
        script.on(Event::Written(Err(SinkError::Conflict(Some(
            repaired.clone(),
        )))));
        script.session.reader.context.watches_names = false;
        script.catalog.environment = Some(environment);
        script.catalog.id = "u8";
        script.on(connected(Ok(())));
        if script.source() == ["disconnect", "connect"] {
            script.on(connected(Ok(())));
            script.source();
        }
        assert_eq!(script.session.objects()[0].object.id == "u8", looks_up);
        if !looks_up {
            assert_eq!(
                script.on(Event::SinkOpened(Ok(Some(repaired)))),
                ["claim 4"]
            );
            script.on(Event::Written(Ok(())));
            assert_eq!(script.source(), ["declare AS OF 99", "fetch"]);
        }
    }
}
