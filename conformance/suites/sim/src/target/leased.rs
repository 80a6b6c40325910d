//! Checks the target of a leased sink. It can be ahead of the checkpoint, or partly cleared, so it is
//! compared only when the checkpoint has caught up with everything that was written.

use std::collections::BTreeMap;

use mz_sink_core::checkpoint::Checkpoint;

use super::documents::Doc;
use super::expected::rows_at;
use super::store::{Store, Target};
use crate::world::{Key, Upsert, World, is_refused};

impl Target {
    /// Returns the records of a leased sink's view, for a request that changes them.
    pub(crate) fn write_records(&mut self, view: usize) -> &mut BTreeMap<Key, Doc> {
        self.written_views.insert(view);
        self.records(view)
    }

    /// Clears the views for which the checkpoint `next` is the first to announce a snapshot.
    pub(crate) fn clear_announced(&mut self, next: &str) {
        let parse = |text: &str| Checkpoint::parse(text, &self.sink_id).ok();
        let Some((stored, next)) = self.checkpoint.as_deref().and_then(parse).zip(parse(next))
        else {
            return;
        };
        for (view, (then, now)) in stored.views.iter().zip(&next.views).enumerate() {
            if now.needs_snapshot && !then.needs_snapshot {
                self.records(view).clear();
            }
        }
    }

    fn records(&mut self, view: usize) -> &mut BTreeMap<Key, Doc> {
        let Store::Documents(documents) = &mut self.store else {
            unreachable!("a leased sink has documents");
        };
        let namespace = documents.namespaces.entry((view, String::new()));
        namespace.or_default()
    }

    pub(super) fn check_records(
        &mut self,
        world: &World,
        stored: &Checkpoint,
        frontier: u64,
    ) -> Result<(), String> {
        if frontier < self.written_until {
            return Ok(());
        }
        for (view, identity) in stored.views.iter().enumerate() {
            // A claim can be renewed in the middle of a snapshot at the committed frontier. Until the
            // sink has begun that snapshot, the earlier rows must still be there.
            if identity.needs_snapshot && self.written_views.contains(&view) {
                continue;
            }
            self.written_views.remove(&view);
            let shard = identity.shard.as_ref();
            let shard = shard.and_then(|name| world.shard_named(name));
            let shard = &world.shards[shard.ok_or("the checkpoint names no shard")?];
            let mut rows = rows_at(shard, frontier - 1, self.duplicates);
            let records = self.records(view).clone().into_iter();
            for (key, value) in records.filter_map(|(key, doc)| Some((key, doc.value?))) {
                // A shared target keeps a record whose put had no known outcome. The delete that the
                // host has withheld is a dead letter then.
                match rows.remove(&key) {
                    None if self.leftovers.contains(&(view, key.clone())) => {}
                    Some(Upsert::Put(must)) if must == value => {}
                    Some(rejected @ Upsert::Put(_)) if is_rejected(&rejected) => {
                        rows.insert(key, rejected);
                    }
                    must => return Err(format!("view {view}: {key:?} is {value:?}, not {must:?}")),
                }
            }
            for (key, row) in rows {
                let mut letters = self.letters.iter();
                let has_letter = letters.any(|letter| letter.view == view && letter.key == key);
                if !(is_rejected(&row) && has_letter) {
                    return Err(format!("view {view}: {key:?} is missing below {frontier}"));
                }
            }
        }
        Ok(())
    }
}

fn is_rejected(row: &Upsert) -> bool {
    matches!(row, Upsert::Put(value) if is_refused(value.as_ref()))
}
