//! Compares the calls and keys that a component gets with their record, which `wit/README.md` explains.

use e2e::PATIENCE;

use crate::relay::{Relay, SLOW};

const RECORD: &str = include_str!("../../../../../../fixtures/compat/calls.txt");

/// Describes the instances that were opened since the last call. Each has its calls in the order of their
/// first use, because the number of writes depends on timing.
fn instances(relay: &Relay, situation: &str) -> String {
    let mut lines = format!("{situation}\n");
    for calls in std::mem::take(&mut relay.target().calls) {
        let firsts = calls.iter().enumerate();
        let firsts = firsts.filter(|(at, call)| !calls[..*at].contains(call));
        let firsts = Vec::from_iter(firsts.map(|(_, call)| call.as_str()));
        lines += &format!("  {}\n", firsts.join(" "));
    }
    lines
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_component_gets_only_the_recorded_calls_and_keys() {
    let relay = Relay::start().await;
    relay.target().row_time = SLOW;
    relay.run("run --once").await;
    let mut seen = instances(&relay, "a long write");
    relay.target().row_time = Default::default();

    let update = "UPDATE items SET v = 'b'";
    relay.world.sql(&[update]).await.unwrap();
    relay.target().held = Some(0);
    let mut old = relay.spawn("run");
    old.until("a write of rows", async |_| relay.target().is_holding)
        .await;
    relay.run("run --once").await;
    relay.target().held = None;
    let ended = old.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(3), "{}", ended.output);
    // The old worker has run its maintenance only if its first batch happened to be empty.
    relay.target().calls[0].retain(|call| call != "maintain");
    seen += &instances(&relay, "a takeover");

    relay.target().rejects_rows = true;
    let update = "UPDATE items SET v = 'c' WHERE id = 1";
    relay.world.sql(&[update]).await.unwrap();
    let rejected = relay.spawn("run --once").end(PATIENCE).await.unwrap();
    rejected.assert(4, &[]);
    relay.target().rejects_rows = false;
    seen += &instances(&relay, "a rejected row");
    relay.target().records.remove(&(0, 2));
    for command in [
        "check",
        "status",
        "dlq list",
        "dlq replay --all --yes",
        "dlq discard --all --yes",
        "verify --repair --yes",
        "verify",
        "checkpoint show",
        "checkpoint export",
        "checkpoint import --from exported --yes",
        "checkpoint accept-component --yes",
        "checkpoint accept-endpoint --yes",
        "resnapshot --yes",
        "checkpoint reset --yes",
        "retire --yes",
    ] {
        let ended = relay.run(command).await;
        std::fs::write(relay.world.file("exported"), ended.stdout).unwrap();
        seen += &instances(&relay, command);
    }
    assert!(
        seen == RECORD,
        "a new call or key needs a schema keyword with which a component asks for it:\n{seen}"
    );
}
