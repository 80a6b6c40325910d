//! Tests with a volatile target, which can lose commits together with its checkpoint.

use super::*;

/// Returns a script whose worker (epoch 2, frontier 100) is reopening the sink after its commit
/// conflicted with the checkpoint `found`.
fn after_loss(found: Option<String>) -> Script {
    let setup = Setup {
        is_target_volatile: true,
        ..Setup::default()
    };
    let mut script = Script::with_setup(config(), setup);
    script.source();
    script.on(Event::SinkOpened(Ok(text(&checkpoint(1, Some(100))))));
    script.on(Event::Written(Ok(())));
    script.source();
    script.rows(&[progress(99), put(100, 1), progress(101)]);
    let commands = script.on(Event::Written(Err(SinkError::Conflict(found))));
    assert_eq!(commands, ["target lost data", "disconnect", "connect"]);
    script.on(connected(Ok(())));
    assert_eq!(script.source(), ["open"]);
    script
}

#[test]
fn an_emptied_target_gets_a_new_snapshot() {
    let mut script = after_loss(None);
    assert_eq!(script.on(Event::SinkOpened(Ok(None))), ["claim 1"]);
    script.on(Event::Written(Ok(())));
    assert_eq!(script.source(), ["declare snapshot", "fetch"]);
}

#[test]
fn a_lagging_replica_is_resumed_from_its_own_checkpoint() {
    let older = text(&checkpoint(1, Some(90)));
    let mut script = after_loss(older.clone());
    assert_eq!(script.on(Event::SinkOpened(Ok(older))), ["claim 2"]);
    script.on(Event::Written(Ok(())));
    assert_eq!(script.source(), ["declare AS OF 89", "fetch"]);
}
