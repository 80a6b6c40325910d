//! Shares the stores that a configuration names. The id alone stays with the sink that had it first.

use mz_sink_core::owner::{Owner, Stamp};

use super::Verdict;
use crate::state::facts::{Facts, NamedLetters};
use crate::state::named::Partition;
use crate::state::record::Record;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::state) struct Partitions {
    /// What the sink writes.
    pub(in crate::state) own: Partition,
    /// What it reads until its claim, after which it is copied.
    pub(in crate::state) borrowed: Option<Partition>,
}

impl Partitions {
    fn new(own: Partition, current: Option<Partition>) -> Self {
        let borrowed = current.filter(|it| *it != own);
        Self { own, borrowed }
    }

    pub(in crate::state) fn readable(self) -> Partition {
        self.borrowed.unwrap_or(self.own)
    }
}

impl NamedLetters {
    /// The partition of this store that a record names, if it names one.
    fn partition_of(&self, record: &Record) -> Option<Partition> {
        let file = self.file.as_ref().map(|it| record.partition.file(it));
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

    /// Whether another identity is a deployment of the same sink, beside which this one may run.
    fn coexists_with(&self, other: &Stamp, owner: Owner) -> bool {
        let is_distinct = if self.sink.is_served {
            self.is_other_component(self.component_of(other))
        } else {
            owner.address != self.sink.address
        };
        other.sink_id == self.sink.id && (is_distinct || self.is_stamped_elsewhere(other))
    }

    /// Also returns whether the partition holds another sink's ledger. No record is needed, because a
    /// sink with its ledger in PostgreSQL can move between machines.
    pub(super) fn ledger(&self, owner: Owner, is_known: bool) -> (Partitions, bool) {
        let (stamp, tag) = (self.stamp(owner), self.tag());
        let related = self.ledgers.iter().filter_map(|(partition, ledger)| {
            let other = ledger.stamp.as_ref().filter(|it| it.is_same_sink(&stamp))?;
            Some((*partition, other.owner, ledger))
        });
        let first = self.ledgers.iter().find(|it| it.0 == Partition::FIRST);
        let first = first.map(|it| &it.1);
        let is_taken = first.and_then(|it| it.stamp.as_ref()).is_some_and(|other| {
            if other.is_same_sink(&stamp) {
                other.owner != owner && self.claimed().is_some()
            } else {
                self.coexists_with(other, owner)
            }
        });
        let mut own = Partition::of(owner);
        if !is_taken && related.clone().all(|it| it.0 != own) {
            own = Partition::FIRST;
        }
        let claimed = self.claimed().and_then(|it| it.owner);
        let best = related.min_by_key(|(partition, owner, ledger)| {
            (
                !ledger.belongs_to(tag),
                Some(*owner) != claimed,
                *partition != own,
            )
        });
        // `serve` gives each sink its own store.
        let shared = first.filter(|_| own == Partition::FIRST && !self.sink.is_served);
        let is_foreign = shared.is_some_and(|ledger| match &ledger.stamp {
            // Without a checkpoint, the session reports that it is lost.
            Some(other) if self.claimed().is_none() && is_known => !other.is_same_sink(&stamp),
            Some(_) => !stamp.may_use(ledger, tag),
            None => self.claimed().is_none() && self.is_ledger_of_released_other,
        });
        (Partitions::new(own, best.map(|it| it.0)), is_foreign)
    }

    /// `known` is the owner at the last claim.
    pub(super) fn dead_letters(
        &self,
        owner: Owner,
        known: Option<Owner>,
        record: &Record,
        verdict: Verdict,
    ) -> Partitions {
        let Some(store) = &self.named_letters else {
            return Partitions::default();
        };
        let binding = self.claimed().and_then(|it| it.binding);
        let recorded = store.partition_of(record).filter(|_| record.owner == known);
        let current = match known.zip(binding) {
            // Only the record knows that a file has yet to be copied.
            _ if recorded.is_some() && record.is_borrowed && store.file.is_some() => recorded,
            Some((known, binding)) if binding.has_own_partition => Some(Partition::of(known)),
            Some(_) => Some(Partition::FIRST),
            None => recorded.or(self.claimed().map(|_| Partition::FIRST)),
        };
        let mut first_users = (self.records.iter())
            .filter(|it| !it.is_borrowed && store.partition_of(it) == Some(Partition::FIRST));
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
            (None, Verdict::Copy) => !first_users.any(|it| it.owner == Some(owner)),
        };
        let own = Partition::of(owner);
        if !is_taken && current != Some(own) {
            return Partitions::new(Partition::FIRST, current);
        }
        // Under older releases, all sinks with one id have shared the first partition.
        let has_used_first =
            verdict == Verdict::Copy || (self.claimed().is_some() && binding.is_none());
        let current = current.filter(|it| *it != Partition::FIRST || has_used_first);
        Partitions::new(own, current)
    }
}
