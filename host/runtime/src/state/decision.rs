//! Decides which sink a start or a command acts on. [`decide`] is pure, and its tests list every case.
//!
//! | the checkpoint | the sink |
//! | --- | --- |
//! | names an owner | is that owner; a worker in another environment, or at another address than its state, makes a copy |
//! | names none, because an older worker wrote it | is the one whose ledger lists its tag, or that of its address |
//! | is missing | is the one with the same target or checkpoint store, environment, credentials and component, or else new |
//! | has not been read | is presumed to be the last one that ran with this configuration |

mod partitions;
#[cfg(test)]
mod tests;

use mz_sink_core::owner::{AddressDigest, Binding, Claimed, Owner, QueryNames, Receiver, Stamp};
use mz_sink_driver::state::Intent;
use serde_json::json;

use super::address::{digest, same_database, typed_digest};
use super::facts::{Facts, Stored};
use super::record::Record;
pub(super) use partitions::Partitions;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Continues,
    New,
    /// It has moved or was cloned, and continues with a copy of its state.
    Copy,
}

/// Why a sink must not simply continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Conflict {
    /// Another component, whose name older releases do not record, has run under this id.
    Component(Option<String>),
    /// `ledger.store` holds another sink's ledger.
    Ledger,
    /// A flag overrides the recorded receiver.
    Receiver,
    /// The names in an unchanged query resolve to other objects.
    Inputs,
    /// The sink with this id has written to a leased sink's target since.
    Superseded(String),
}

impl Conflict {
    pub(super) fn stops(&self, intent: Intent) -> bool {
        match self {
            Self::Ledger => true,
            Self::Receiver => intent != Intent::Read,
            Self::Component(_) | Self::Inputs => !matches!(intent, Intent::Read | Intent::Steer),
            // A worker takes a snapshot instead.
            Self::Superseded(_) => intent == Intent::Repair,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Decision {
    pub(super) verdict: Verdict,
    pub(super) conflicts: Vec<Conflict>,
    pub(super) owner: Owner,
    pub(super) binding: Binding,
    /// Where its state was last; empty for a new sink.
    pub(super) record: Record,
    /// Its part of `ledger.store`.
    pub(super) ledger: Partitions,
    /// Whether that holds another sink's ledger, which matters only to a sink that keeps one.
    pub(super) has_foreign_ledger: bool,
    /// Its part of a named store of dead letters.
    pub(super) dead_letters: Partitions,
    /// The other ids that write the same views to the same place.
    pub(super) rivals: Vec<Record>,
    /// Whether the changes from now on go to another receiver than those before.
    pub(super) has_new_receiver: bool,
}

impl Decision {
    /// Whether the files of the record are those of another address.
    pub(super) fn borrows_record(&self) -> bool {
        let is_elsewhere = |it: Owner| it.address != self.owner.address;
        self.record.is_borrowed || self.record.owner.is_some_and(is_elsewhere)
    }

    pub(super) fn superseded_by(&self) -> Option<&String> {
        self.conflicts.iter().find_map(|it| match it {
            Conflict::Superseded(id) => Some(id),
            _ => None,
        })
    }
}

pub(super) fn decide(facts: &Facts) -> Decision {
    let (sink, claimed) = (&facts.sink, facts.claimed());
    let record = facts.record();
    let known = (claimed.and_then(|claimed| claimed.owner)).or_else(|| facts.last_owner(&record));
    let former = facts.former_component().filter(|_| known.is_none());
    let owner = Owner {
        identity: known.map_or(sink.drawn, |it| it.identity),
        address: facts.address(known, &record, former.is_some()),
    };
    let verdict = if record.is_borrowed || known.is_some_and(|it| it != owner) {
        Verdict::Copy
    } else if known.is_some() || claimed.is_some() || record.files().next().is_some() {
        Verdict::Continues
    } else {
        Verdict::New
    };
    let (ledger, has_foreign_ledger) = facts.ledger(owner, known.is_some());
    let dead_letters = facts.dead_letters(owner, known, &record, verdict);

    let recorded = claimed.and_then(|it| it.binding).unwrap_or_default();
    let binding = Binding {
        receiver: facts.receiver(),
        query: facts.query_names(recorded.query),
        has_own_partition: dead_letters.own.is_own(),
        relative_address: if facts.keeps_owner
            && known == Some(owner)
            && !facts.is_own_address(owner.address)
        {
            recorded.relative_address
        } else {
            sink.relative_address
        },
        has_typed_values: sink.has_typed_values,
        ..Binding::default()
    };
    let has_new_receiver = (recorded.receiver.zip(binding.receiver))
        .is_some_and(|(then, now)| then.digest != now.digest);
    let has_other_inputs = (recorded.query.zip(binding.query))
        .is_some_and(|(then, now)| then.text == now.text && then.inputs != now.inputs);
    let mut rivals = facts.possible_rivals();
    // Another number or API key may select another table.
    rivals.retain(|other| {
        !differ(other.numbers.as_ref(), sink.numbers.as_ref())
            && !differ(other.credentials, sink.credentials)
    });
    // A record without this location does not say which of the two has written last.
    let unordered = rivals
        .first()
        .filter(|_| record.location != Some(sink.location));
    let successor = (record.superseded_by.as_ref()).or(unordered.map(|it| &it.sink_id));

    let conflicts = [
        former.map(Conflict::Component),
        (has_foreign_ledger && sink.keeps_ledger).then_some(Conflict::Ledger),
        (facts.overrides_receiver(recorded.receiver, &record)).then_some(Conflict::Receiver),
        has_other_inputs.then_some(Conflict::Inputs),
        (successor.filter(|_| sink.is_leased).cloned()).map(Conflict::Superseded),
    ];
    Decision {
        conflicts: conflicts.into_iter().flatten().collect(),
        has_new_receiver: has_new_receiver && claimed.is_some_and(|it| !it.awaits_snapshot),
        verdict,
        owner,
        binding,
        record,
        ledger,
        has_foreign_ledger,
        dead_letters,
        rivals,
    }
}

/// A fact that is unknown, as in the state of older releases, differs from nothing.
fn differ<T: PartialEq>(one: Option<T>, other: Option<T>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}

impl Facts {
    pub(super) fn claimed(&self) -> Option<&Claimed> {
        match &self.checkpoint {
            Stored::Found(claimed) => Some(claimed),
            Stored::Unread | Stored::Missing => None,
        }
    }

    fn tag(&self) -> Option<&str> {
        self.claimed()?.tag.as_deref()
    }

    fn is_other_environment(&self, environment: Option<&String>) -> bool {
        differ(environment, self.origin.environment.as_ref())
    }

    fn is_other_component(&self, component: Option<&String>) -> bool {
        differ(component, self.sink.component.as_ref())
    }

    /// Whether an empty target may be that of another account at the same URL. A keyed sink starts with
    /// a snapshot then, so it loses nothing by leaving state alone.
    fn may_be_other_account(&self) -> bool {
        let sink = &self.sink;
        self.checkpoint == Stored::Missing
            && sink.credentials.is_some()
            && !(sink.has_store || sink.sends_events)
    }

    /// Whether a record is that of another deployment of the same configuration.
    fn is_other_deployment(&self, record: &Record) -> bool {
        self.is_other_environment(record.environment.as_ref())
            || (self.may_be_other_account() && record.credentials != self.sink.credentials)
    }

    fn record_of(&self, stamp: &Stamp) -> Option<&Record> {
        self.records.iter().find(|it| it.owner == Some(stamp.owner))
    }

    /// Whether another `serve`, with its own directory and another target, has left a stamp. An edit of
    /// the target changes only the latter, and a standby only the former.
    fn is_of_other_server(&self, stamp: &Stamp) -> bool {
        self.sink.is_served
            && stamp.sink_id == self.sink.id
            && stamp.target != self.sink.target
            && !self.is_derived_address(stamp.owner.address)
            && self.record_of(stamp).is_none()
    }

    /// [`Self::is_other_deployment`] for a stamp.
    fn is_stamped_elsewhere(&self, stamp: &Stamp) -> bool {
        self.is_other_environment(stamp.environment.as_ref())
            || (self.may_be_other_account() && stamp.environment.is_none())
            || self.is_of_other_server(stamp)
            || (self.record_of(stamp)).is_some_and(|it| self.is_other_deployment(it))
    }

    fn component_of<'a>(&'a self, stamp: &'a Stamp) -> Option<&'a String> {
        let recorded = || self.record_of(stamp).map(|it| &it.component);
        stamp.component.as_ref().or_else(recorded)
    }

    /// `serve` has one sink for each name, whatever its address.
    fn is_here(&self, record: &Record) -> bool {
        self.sink.is_served || record.address() == Some(self.sink.address)
    }

    /// The records with this target or checkpoint store, the likeliest first.
    fn records_at_address(&self) -> Vec<&Record> {
        let sink = &self.sink;
        // Without a checkpoint, this may be a new sink on the same server.
        let is_exact = self.checkpoint != Stored::Missing || sink.has_store;
        let has_target = |it: &Record| it.target == Some(sink.target);
        let mut records: Vec<_> = self.records.iter().collect();
        records.retain(|it| has_target(it) || (is_exact && self.is_here(it)));
        records.retain(|it| !self.is_other_deployment(it));
        records.sort_by_key(|it| {
            (
                !self.is_here(it),
                differ(it.server, Some(sink.server)),
                differ(it.credentials, sink.credentials),
                !has_target(it),
            )
        });
        records
    }

    fn record(&self) -> Record {
        let mut released = self.released.clone();
        let mut nearby = self.records_at_address().into_iter();
        let claimed = match &self.checkpoint {
            Stored::Found(claimed) => claimed,
            Stored::Missing => {
                // Their name does not depend on the environment, as that of the entry does.
                if released.ledger.is_none() && released.objects.is_empty() {
                    released.dead_letters = None;
                }
                let own = nearby.find(|it| !self.is_other_component(Some(&it.component)));
                return own.cloned().unwrap_or(released);
            }
            Stored::Unread => {
                let is_only = |last: &&Record| {
                    let mut records = self.records.iter();
                    released.files().next().is_none()
                        && records.all(|it| it.identity() == last.identity())
                };
                let own = nearby.next().or(self.records.first().filter(is_only));
                return own.cloned().unwrap_or(released);
            }
        };
        let own = match claimed.owner {
            Some(owner) => (self.records.iter())
                .filter(|it| it.identity() == Some(owner.identity))
                .filter(|it| {
                    it.owner == Some(owner)
                        || !differ(it.environment.as_ref(), claimed.environment.as_ref())
                })
                .min_by_key(|it| (it.owner != Some(owner), !self.is_here(it))),
            None => nearby.next(),
        };
        let mut found = own.cloned().unwrap_or(released);
        if let Some(tagged) = self
            .tagged
            .iter()
            .min_by_key(|it| it.ledger != found.ledger)
            && tagged.ledger != found.ledger
        {
            if tagged.owner.is_some() {
                return tagged.clone();
            }
            found.ledger.clone_from(&tagged.ledger);
        }
        found
    }

    /// The stamps of this id, each with whether it is about this target.
    fn stamps(&self) -> impl Iterator<Item = (&Stamp, bool)> {
        let ledgers = self.ledgers.iter().map(|(_, it)| it);
        let ledgers =
            ledgers.filter_map(|it| Some((it.stamp.as_ref()?, it.belongs_to(self.tag()))));
        let letters = self.named_letters.iter().flat_map(|it| &it.stamp);
        let default = self.default_stamp.iter().map(|it| (it, true));
        (ledgers.chain(default).chain(letters.map(|it| (it, false))))
            .filter(|(it, _)| it.sink_id == self.sink.id)
            .map(|(it, is_sure)| {
                let has_target = self.sink.is_served || it.target == self.sink.target;
                (it, is_sure || has_target)
            })
    }

    fn stamps_at_address(&self) -> impl Iterator<Item = &Stamp> {
        let stamps = self.stamps();
        stamps.filter_map(|(it, is_near)| (is_near && !self.is_stamped_elsewhere(it)).then_some(it))
    }

    /// The owner of a sink that has moved between machines, or whose record is gone.
    fn stamped_owner(&self) -> Option<Owner> {
        let is_own = |it: &&Stamp| {
            self.claimed().is_some() || !self.is_other_component(self.component_of(it))
        };
        let owners = self.stamps_at_address().filter(is_own).map(|it| it.owner);
        owners.min_by_key(|it| !self.is_own_address(it.address))
    }

    /// The owner of a sink whose checkpoint names none. The stores outrank this machine's record.
    fn last_owner(&self, record: &Record) -> Option<Owner> {
        let stamped = self.stamped_owner();
        // A record is outdated if another machine has since stamped a new sink at its address.
        let is_current = |owner: &Owner| {
            stamped.is_none_or(|stamped| stamped.address != owner.address)
                || self.stamps().any(|(stamp, _)| stamp.owner == *owner)
        };
        let owner = record.owner.filter(is_current).or(stamped)?;
        // A database has one checkpoint for an id, so the newest ledger beside it is the live one.
        let copies = self.ledgers.iter().filter_map(|(_, ledger)| {
            let stamp = ledger.stamp.as_ref()?;
            let is_copy =
                stamp.owner.identity == owner.identity && !self.is_stamped_elsewhere(stamp);
            (is_copy && self.has_same_letters() && self.sink.has_one_database)
                .then_some((ledger.latest, stamp.owner))
        });
        let newest = copies.max_by_key(|(latest, copy)| (*latest, *copy == owner));
        Some(newest.map_or(owner, |(_, copy)| copy))
    }

    /// Another component that has run here, and whose checkpoint this one does not see.
    fn former_component(&self) -> Option<Option<String>> {
        if self.checkpoint != Stored::Missing {
            return None;
        }
        let records = self.records_at_address().into_iter();
        let stamps = self.stamps_at_address().map(|it| self.component_of(it));
        let mut names = records.map(|it| Some(&it.component)).chain(stamps);
        let named = names.find(|it| self.is_other_component(*it));
        let unused = self.unused_checkpoint.as_ref();
        let unused = unused.filter(|it| !self.is_other_environment(it.environment.as_ref()));
        let former = named.or(unused.map(|it| it.component.as_ref()))?;
        Some(former.cloned())
    }

    /// What tells this deployment from another one with the same address.
    fn distinct_address(&self) -> AddressDigest {
        let sink = &self.sink;
        let component = sink.component.as_ref().filter(|_| sink.is_served);
        typed_digest(&json!([sink.address, self.origin.environment, component]).to_string())
    }

    fn is_derived_address(&self, address: AddressDigest) -> bool {
        address == self.sink.address || address == self.distinct_address()
    }

    fn is_own_address(&self, address: AddressDigest) -> bool {
        let is_cloned = |it: &Stamp| it.owner.address == address && self.is_of_other_server(it);
        self.is_derived_address(address)
            || (self.sink.is_served && !self.stamps().any(|(it, _)| is_cloned(it)))
    }

    /// Whether only the URL of the dead letters' database can have changed since the last claim. They have
    /// then moved or been cloned together with the checkpoint.
    pub(super) fn has_same_letters(&self) -> bool {
        let recorded = self
            .claimed()
            .and_then(|claimed| claimed.binding?.relative_address);
        self.sink.relative_address == Some(recorded.unwrap_or_else(same_database))
    }

    /// Whether the state stays under the address of its last owner, instead of being copied.
    fn stays_with(&self, owner: Owner, record: &Record) -> bool {
        let sink = &self.sink;
        let has_same_state =
            self.has_same_letters() && (sink.has_one_database || !sink.keeps_ledger);
        self.is_own_address(owner.address)
            || match &self.checkpoint {
                Stored::Unread => self.is_here(record),
                Stored::Missing => {
                    has_same_state && self.stamps().any(|(stamp, _)| stamp.owner == owner)
                }
                Stored::Found(_) => has_same_state || self.keeps_owner,
            }
    }

    /// The address in the next claim.
    fn address(&self, known: Option<Owner>, record: &Record, replaces: bool) -> AddressDigest {
        let environment = self.claimed().and_then(|it| it.environment.as_ref());
        if self.is_other_environment(environment) || (replaces && self.sink.is_served) {
            return self.distinct_address();
        }
        if let Some(known) = known.filter(|owner| self.stays_with(*owner, record)) {
            return known.address;
        }
        let mut records = self.records.iter();
        let is_taken = records.any(|it| self.is_here(it) && self.is_other_deployment(it))
            || self.stamps().any(|(it, _)| self.is_stamped_elsewhere(it));
        if is_taken {
            self.distinct_address()
        } else {
            self.sink.address
        }
    }

    fn receiver(&self) -> Option<Receiver> {
        let sink = &self.sink;
        Some(Receiver {
            digest: sink.receiver.filter(|_| sink.sends_events)?,
            is_from_flag: sink
                .overrides
                .is_some_and(|it| it.receiver != sink.receiver),
        })
    }

    fn overrides_receiver(&self, recorded: Option<Receiver>, record: &Record) -> bool {
        let now = self.receiver().filter(|it| it.is_from_flag);
        let Some((now, file)) = now.zip(self.sink.overrides.filter(|it| !it.has_sink_id)) else {
            return false;
        };
        match recorded {
            Some(then) => {
                then.digest != now.digest
                    && (!then.is_from_flag || Some(then.digest) == file.receiver)
            }
            // A release has recorded its target only on this machine.
            None => self.claimed().is_some() && record.target == Some(file.target),
        }
    }

    fn query_names(&self, recorded: Option<QueryNames>) -> Option<QueryNames> {
        let text = self.sink.query?;
        // An input is missing.
        if self.origin.inputs.is_empty() {
            return recorded;
        }
        let inputs = digest(&json!(self.origin.inputs).to_string());
        Some(QueryNames { text, inputs })
    }

    /// The other ids that write the same views with the same component, URLs and strings.
    pub(super) fn possible_rivals(&self) -> Vec<Record> {
        let sink = &self.sink;
        let is_rival = |it: &&Record| {
            Some(&it.component) == sink.component.as_ref()
                && (it.location == Some(sink.location) || it.target == Some(sink.target))
                && it.views.iter().any(|view| self.views.contains(&view.name))
        };
        self.neighbors.iter().filter(is_rival).cloned().collect()
    }
}
