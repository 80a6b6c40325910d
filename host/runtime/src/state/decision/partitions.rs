//! Assigns a sink its partition of a configured ledger or dead-letter store. The first partition,
//! which is named by the plain sink id, stays with the sink that used it first.

use mz_sink_core::owner::{Owner, Stamp};

use super::Verdict;
use crate::state::facts::{Facts, NamedDeadLetters};
use crate::state::named::Partition;
use crate::state::record::Record;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::state) struct Partitions {
    /// The partition that the sink writes to.
    pub(in crate::state) own: Partition,
    /// A partition from the sink's previous checkpoint address. The sink reads from it until it is
    /// copied to `own`, which happens when the sink is claimed.
    pub(in crate::state) borrowed: Option<Partition>,
}

impl Partitions {
    fn new(own: Partition, current: Option<Partition>) -> Self {
        let borrowed = current.filter(|partition| *partition != own);
        Self { own, borrowed }
    }

    pub(in crate::state) fn readable(self) -> Partition {
        self.borrowed.unwrap_or(self.own)
    }
}

impl NamedDeadLetters {
    /// Returns the partition of this store that `record` uses, or `None` if it uses another store.
    fn partition_of(&self, record: &Record) -> Option<Partition> {
        let file = self.file.as_ref().map(|path| record.partition.file(path));
        (record.owner.is_some() && record.dead_letters == file).then_some(record.partition)
    }
}

impl Facts {
    pub(in crate::state) fn stamp(&self, owner: Owner) -> Stamp {
        Stamp {
            sink_id: self.sink.id.clone(),
            owner,
            target: self.sink.target,
            environment: self.origin.environment.clone(),
            component: self.sink.component.clone(),
        }
    }

    /// Returns whether the stamp `other` belongs to a separate deployment with the same sink id.
    /// Such a deployment may share a store with this sink.
    fn coexists_with(&self, other: &Stamp, owner: Owner) -> bool {
        let is_distinct = if self.sink.is_served {
            self.is_other_component(self.component_of(other))
        } else {
            owner.address != self.sink.address
        };
        other.sink_id == self.sink.id && (is_distinct || self.is_stamped_elsewhere(other))
    }

    /// Selects the sink's partitions in `ledger.store`, and returns whether the selected one holds
    /// another sink's ledger. Does not rely on a local record, because a sink with its ledger in
    /// PostgreSQL can move between machines.
    pub(super) fn ledger(&self, owner: Owner, is_known: bool) -> (Partitions, bool) {
        let stamp = self.stamp(owner);
        let tag = self.tag();
        let related = self.ledgers.iter().filter_map(|(partition, ledger)| {
            let other = ledger
                .stamp
                .as_ref()
                .filter(|other| other.is_same_sink(&stamp))?;
            Some((*partition, other.owner, ledger))
        });
        let first = self
            .ledgers
            .iter()
            .find(|(partition, _)| *partition == Partition::FIRST);
        let first = first.map(|(_, ledger)| ledger);
        let is_taken = first
            .and_then(|ledger| ledger.stamp.as_ref())
            .is_some_and(|other| {
                if other.is_same_sink(&stamp) {
                    other.owner != owner && self.claimed().is_some()
                } else {
                    self.coexists_with(other, owner)
                }
            });
        let mut own = Partition::of(owner);
        if !is_taken && related.clone().all(|(partition, ..)| partition != own) {
            own = Partition::FIRST;
        }
        let claimed = self.claimed().and_then(|claimed| claimed.owner);
        let best = related.min_by_key(|(partition, owner, ledger)| {
            (
                !ledger.belongs_to(tag),
                Some(*owner) != claimed,
                *partition != own,
            )
        });
        // Under `serve`, the ledger cannot be another sink's, because each sink has its own store.
        let shared = if own == Partition::FIRST && !self.sink.is_served {
            first
        } else {
            None
        };
        let is_foreign = shared.is_some_and(|ledger| match &ledger.stamp {
            // A known sink that has lost its checkpoint still owns its ledger. The session then
            // reports the lost checkpoint, not a foreign ledger.
            Some(other) if self.claimed().is_none() && is_known => !other.is_same_sink(&stamp),
            Some(_) => !stamp.may_use(ledger, tag),
            None => self.claimed().is_none() && self.is_legacy_ledger_of_other_sink,
        });
        (
            Partitions::new(own, best.map(|(partition, ..)| partition)),
            is_foreign,
        )
    }

    /// Selects the sink's partitions in the configured dead-letter store. `known` is the owner at
    /// the last claim.
    pub(super) fn dead_letters(
        &self,
        owner: Owner,
        known: Option<Owner>,
        record: &Record,
        verdict: Verdict,
    ) -> Partitions {
        let Some(store) = &self.named_dead_letters else {
            return Partitions::default();
        };
        let binding = self.claimed().and_then(|claimed| claimed.binding);
        let recorded = if record.owner == known {
            store.partition_of(record)
        } else {
            None
        };
        let current = match known.zip(binding) {
            // Take the partition from the local record rather than from the checkpoint. Only the
            // record shows that the dead-letter file has not been copied yet.
            _ if recorded.is_some() && record.is_borrowed && store.file.is_some() => recorded,
            Some((known, binding)) if binding.has_own_partition => Some(Partition::of(known)),
            Some(_) => Some(Partition::FIRST),
            None => recorded.or(self.claimed().map(|_| Partition::FIRST)),
        };
        let mut first_users = (self.records.iter())
            .filter(|user| !user.is_borrowed && store.partition_of(user) == Some(Partition::FIRST));
        let is_taken = match (&store.stamp, verdict) {
            (Some(other), _) if other.owner == owner => false,
            (Some(other), Verdict::Continues | Verdict::New) if self.sink.is_served => {
                self.coexists_with(other, owner)
            }
            (Some(_), _) => true,
            (None, Verdict::Continues) => false,
            (None, Verdict::New) => {
                store.has_unclaimed
                    || owner.address != self.sink.address
                    || first_users.next().is_some()
            }
            (None, Verdict::Copy) => !first_users.any(|user| user.owner == Some(owner)),
        };
        let own = Partition::of(owner);
        if !is_taken && current != Some(own) {
            return Partitions::new(Partition::FIRST, current);
        }
        // In older releases, all sinks with the same id shared the first partition.
        let has_used_first =
            verdict == Verdict::Copy || (self.claimed().is_some() && binding.is_none());
        let current = current.filter(|partition| *partition != Partition::FIRST || has_used_first);
        Partitions::new(own, current)
    }
}
