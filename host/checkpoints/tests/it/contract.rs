//! What every store of checkpoints must do.

use mz_sink_core::batch::SinkError;
use mz_sink_core::checkpoint::{Checkpoint, FORMAT, MAX_BYTES, ViewIdentity};
use mz_sink_core::types::Envelope;
use mz_sink_driver::CheckpointStore;

pub const SINK: &str = "orders";

/// A checkpoint with this epoch, written by `worker`.
pub fn text(epoch: u64, worker: &str) -> String {
    let checkpoint = Checkpoint {
        format: FORMAT,
        sink_id: SINK.into(),
        epoch,
        nonce: worker.into(),
        generation: 1,
        frontier: (epoch > 1).then_some(1000 + epoch),
        component: "sha256:0".into(),
        views: vec![ViewIdentity {
            needs_snapshot: false,
            name: "ä'\"\\\n".into(),
            object: "db.s.t".into(),
            id: "u1".into(),
            shard: None,
            envelope: Envelope::Diff,
            key: Vec::new(),
            columns: Vec::new(),
            joined: 0,
        }],
    };
    checkpoint.encode().unwrap()
}

fn conflict(found: Option<&str>) -> Result<(), SinkError> {
    Err(SinkError::Conflict(found.map(Into::into)))
}

/// Compares, replaces, and shows every store the same. `open` gives another store for the same
/// place, as in another process.
pub async fn compares_and_replaces<S: CheckpointStore>(open: impl Fn() -> S) {
    let mut one = open();
    let mut other = open();
    let [a, b, c] = ["a", "b", "c"].map(|worker| text(1, worker));
    assert_eq!(one.read().await, Ok(None));
    assert_eq!(one.replace(Some(&a), &b).await, conflict(None));
    assert_eq!(one.prepare(None, &a).await, Ok(()));
    assert_eq!(other.read().await, Ok(None), "nothing is stored yet");
    assert_eq!(one.replace(None, &a).await, Ok(()));
    assert_eq!(other.read().await, Ok(Some(a.clone())));
    assert_eq!(other.prepare(None, &b).await, conflict(Some(&a)));
    assert_eq!(other.replace(None, &b).await, conflict(Some(&a)));
    assert_eq!(other.replace(Some(&b), &c).await, conflict(Some(&a)));

    // Another worker may prepare something in between.
    assert_eq!(one.prepare(Some(&a), &b).await, Ok(()));
    assert_eq!(other.prepare(Some(&a), &c).await, Ok(()));
    assert_eq!(one.replace(Some(&a), &b).await, Ok(()));
    assert_eq!(other.replace(Some(&a), &c).await, conflict(Some(&b)));
    assert_eq!(open().read().await, Ok(Some(b.clone())));

    // The longest one that the core writes.
    let longest = text(2, &"x".repeat(MAX_BYTES - text(2, "").len()));
    assert_eq!(one.replace(Some(&b), &longest).await, Ok(()));
    assert_eq!(other.read().await, Ok(Some(longest)));
}

/// Several workers raise the epoch, and none of their changes is lost.
pub async fn loses_no_change_of_several_workers<S: CheckpointStore>(open: impl Fn() -> S) {
    const WORKERS: u64 = 4;
    const CHANGES: u64 = 15;
    let workers = (0..WORKERS).map(|worker| {
        let mut store = open();
        tokio::spawn(async move {
            let mut changes = 0;
            let mut found = store.read().await.unwrap();
            while changes < CHANGES {
                let epoch = found.as_ref().map_or(0, |text| epoch_of(text));
                let next = text(epoch + 1, &format!("{worker}-{changes}"));
                match store.replace(found.as_deref(), &next).await {
                    Ok(()) => {
                        changes += 1;
                        found = Some(next);
                    }
                    Err(SinkError::Conflict(now)) => found = now,
                    Err(error) => panic!("{error:?}"),
                }
            }
        })
    });
    for worker in workers.collect::<Vec<_>>() {
        worker.await.unwrap();
    }
    let last = open().read().await.unwrap().unwrap();
    assert_eq!(epoch_of(&last), WORKERS * CHANGES);
}

fn epoch_of(text: &str) -> u64 {
    Checkpoint::parse(text, SINK).unwrap().epoch
}

/// What a store says about a change in which something failed, and what is there afterwards, must
/// fit. Then the next worker can go on.
pub async fn is_whole_after(
    said: &Result<(), SinkError>,
    [before, next]: [Option<&str>; 2],
    after: &mut impl CheckpointStore,
    what: &str,
) {
    let found = after.read().await;
    let found = found.unwrap_or_else(|error| panic!("{what}: {said:?}, then {error:?}"));
    let is_next = found.as_deref() == next;
    assert!(is_next || found.as_deref() == before, "{what}: {found:?}");
    match said {
        Ok(()) => assert!(is_next, "{what}: done, and not there"),
        Err(SinkError::Retryable(_)) => assert!(!is_next, "{what}: failed, and there"),
        Err(SinkError::Unknown(_)) => {}
        other => panic!("{what}: {other:?}"),
    }
    let last = text(9, "last");
    assert_eq!(
        after.prepare(found.as_deref(), &last).await,
        Ok(()),
        "{what}"
    );
    assert_eq!(
        after.replace(found.as_deref(), &last).await,
        Ok(()),
        "{what}"
    );
    assert_eq!(after.read().await, Ok(Some(last)), "{what}");
}
