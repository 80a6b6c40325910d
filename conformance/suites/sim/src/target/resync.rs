//! Checks of targets whose sink has a ledger. They compare states, because a resync sends no history.

use super::change::Letter;
use super::documents::Doc;
use super::effects::Effects;
use super::expected::{Expected, rows_at};
use super::store::Target;
use crate::profile::Duplicates;
use crate::world::{Bag, Key, Text, Upsert, World, add};

/// Whether a document ahead of the frontier shows some object at its time. It may come from a resync
/// that has not committed, which also deletes keys that did not change then.
pub(super) fn is_some_state(world: &World, duplicates: Duplicates, key: &Key, doc: &Doc) -> bool {
    let Some(value) = &doc.value else {
        return true;
    };
    let row = Upsert::Put(value.clone());
    let mut shards = world.shards.iter();
    shards.any(|shard| rows_at(shard, doc.time, duplicates).get(key) == Some(&row))
}

impl Target {
    /// Whether the snapshot or resync of `view` at `time` has a dead letter for this very row. If that
    /// load was interrupted, its continuation does not send the row again.
    pub(crate) fn was_rejected_in_load(
        &self,
        world: &World,
        (view, time): (usize, u64),
        key: &Key,
        value: &Option<Text>,
    ) -> bool {
        let row = Upsert::Put(value.clone());
        let has_row = |&(shard, at): &(usize, u64)| {
            at == time && rows_at(&world.shards[shard], at, self.duplicates).get(key) == Some(&row)
        };
        let key = key.clone();
        self.letters.contains(&Letter { view, time, key }) && world.snapshots.iter().any(has_row)
    }
}

/// A receiver that ignores repeated idempotency keys and adds up the rest must have the view's rows.
/// It starts again with each snapshot.
pub(super) fn check_sums(
    effects: &Effects,
    view: usize,
    expected: &Expected,
) -> Result<(), String> {
    let mut sums = Bag::new();
    for subject in effects
        .by_key
        .values()
        .filter(|subject| subject.view == view)
    {
        let counts = if subject.of_snapshot {
            subject.time == expected.last_snapshot
        } else {
            (expected.last_snapshot + 1..expected.upto).contains(&subject.time)
        };
        if counts {
            add(&mut sums, &subject.row, subject.diff);
        }
    }
    let mut rows = expected.bag.clone();
    rows.retain(|row, _| !row.is_refused());
    super::judge::same(&sums, &rows)
}
