//! Decides which sink a starting worker or a CLI command acts on. [`decide`] is pure, and its tests
//! list every case.
//!
//! The sink's identity depends on what its checkpoint says:
//!
//! - If the checkpoint names an owner, the sink is that owner. A worker copies the owner's state if
//!   the state belongs to a different environment or checkpoint address.
//! - If the checkpoint names no owner, because an older release wrote it, the sink is the one whose
//!   ledger lists the checkpoint's tag, or else the one recorded at this address.
//! - If the checkpoint is missing, the sink is the one with the same target or checkpoint store,
//!   environment, credentials and component. If there is none, the sink is new.
//! - If the checkpoint has not been read, the sink is presumed to be the last one that ran with
//!   this configuration.

mod command_line;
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
    /// The sink has moved or was cloned, and continues with a copy of its state.
    Copy,
}

/// A reason why a sink cannot simply continue from its checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Conflict {
    /// Another component has run under this sink id. Holds that component's name, or `None` if an
    /// older release did not record it.
    Component(Option<String>),
    /// `ledger.store` holds another sink's ledger.
    Ledger,
    /// A command-line flag redirects the events of a configuration file to a receiver other than
    /// the one recorded in the checkpoint.
    Receiver,
    /// The flags select other rows or another destination than the checkpoint records. Holds a
    /// description of the difference.
    CommandLine(String),
    /// The sink is new only because the query of its URL differs from that of the recorded sink.
    UrlQuery(Box<Record>),
    /// The query text is unchanged, but the names in it resolve to different objects.
    Inputs,
    /// Another sink has written to the target since this leased sink last ran. Holds the other
    /// sink's id.
    Superseded(String),
}

impl Conflict {
    pub(super) fn stops(&self, intent: Intent) -> bool {
        match self {
            Self::Ledger => true,
            Self::Receiver => intent != Intent::Read,
            Self::UrlQuery(_) => intent == Intent::Run,
            Self::Component(_) | Self::Inputs | Self::CommandLine(_) => {
                !matches!(intent, Intent::Read | Intent::Steer)
            }
            // Only a repair is forbidden. A superseded worker may run, because it takes a new
            // snapshot.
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
    /// The record that says where the sink's state was last stored. Empty for a new sink.
    pub(super) record: Record,
    /// The sink's partitions in `ledger.store`.
    pub(super) ledger: Partitions,
    /// Whether the selected partition holds another sink's ledger. This is a conflict only if this
    /// sink keeps a ledger.
    pub(super) has_foreign_ledger: bool,
    /// The sink's partitions in the configured dead-letter store.
    pub(super) dead_letters: Partitions,
    /// The records of other sink ids that write the same views to the same target.
    pub(super) other_writers: Vec<Record>,
    /// Whether future events go to a different receiver than earlier ones did.
    pub(super) has_new_receiver: bool,
}

impl Decision {
    /// Returns whether the ledger and dead-letter files in `self.record` belong to another
    /// checkpoint address, and so must be copied.
    pub(super) fn borrows_record(&self) -> bool {
        let is_elsewhere = |owner: Owner| owner.address != self.owner.address;
        self.record.is_borrowed || self.record.owner.is_some_and(is_elsewhere)
    }

    pub(super) fn superseded_by(&self) -> Option<&String> {
        self.conflicts.iter().find_map(|conflict| match conflict {
            Conflict::Superseded(id) => Some(id),
            _ => None,
        })
    }
}

pub(super) fn decide(facts: &Facts) -> Decision {
    let sink = &facts.sink;
    let claimed = facts.claimed();
    let record = facts.record();
    let known = (claimed.and_then(|claimed| claimed.owner)).or_else(|| facts.last_owner(&record));
    let former = if known.is_none() {
        facts.former_component()
    } else {
        None
    };
    let owner = Owner {
        identity: known.map_or(sink.fresh_identity, |known| known.identity),
        address: facts.address(known, &record, former.is_some()),
    };
    let verdict = if record.is_borrowed || known.is_some_and(|known| known != owner) {
        Verdict::Copy
    } else if known.is_some() || claimed.is_some() || record.files().next().is_some() {
        Verdict::Continues
    } else {
        Verdict::New
    };
    let (ledger, has_foreign_ledger) = facts.ledger(owner, known.is_some());
    let dead_letters = facts.dead_letters(owner, known, &record, verdict);

    let recorded = claimed
        .and_then(|claimed| claimed.binding)
        .unwrap_or_default();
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
    let mut other_writers = facts.possible_other_writers();
    // A sink with other numeric settings or another API key may write to a different table, so do
    // not count it.
    other_writers.retain(|other| {
        !differ(other.numbers.as_ref(), sink.numbers.as_ref())
            && !differ(other.credentials, sink.credentials)
    });
    // If this sink's record does not name the current target location, it is unknown which sink
    // wrote there last. Assume that the first of `other_writers` did.
    let unordered = if record.location == Some(sink.location) {
        None
    } else {
        other_writers.first()
    };
    let successor = (record.superseded_by.as_ref()).or(unordered.map(|writer| &writer.sink_id));

    let overrides_receiver = facts.overrides_receiver(recorded.receiver, &record);
    let change = facts.command_line_change(has_new_receiver || overrides_receiver);
    // A file's receiver stays the sink's own, so even `resnapshot` may not replace it by a flag's.
    let diverts_file = overrides_receiver && !facts.is_derived();
    let conflicts = [
        former.map(Conflict::Component),
        (has_foreign_ledger && sink.keeps_ledger).then_some(Conflict::Ledger),
        diverts_file.then_some(Conflict::Receiver),
        change.map(Conflict::CommandLine),
        (facts.predecessor.clone()).map(|record| Conflict::UrlQuery(record.into())),
        has_other_inputs.then_some(Conflict::Inputs),
        (successor.filter(|_| sink.is_leased).cloned()).map(Conflict::Superseded),
    ];
    Decision {
        conflicts: conflicts.into_iter().flatten().collect(),
        has_new_receiver: has_new_receiver
            && !facts.only_adds_views()
            && claimed.is_some_and(|claimed| !claimed.awaits_snapshot),
        verdict,
        owner,
        binding,
        record,
        ledger,
        has_foreign_ledger,
        dead_letters,
        other_writers,
    }
}

/// Returns whether both values are known and unequal. State from older releases lacks some values,
/// which must not count as a difference.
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

    /// Returns whether the checkpoint may be missing because the credentials select another account
    /// at the same URL. Ignoring the existing ledger and dead letters is then safe, because a keyed
    /// sink starts with a snapshot.
    fn may_be_other_account(&self) -> bool {
        let sink = &self.sink;
        self.checkpoint == Stored::Missing
            && sink.credentials.is_some()
            && !(sink.has_store || sink.sends_events)
    }

    /// Returns whether `record` belongs to another deployment of the same configuration: one in
    /// another Materialize environment, or possibly with another account.
    fn is_other_deployment(&self, record: &Record) -> bool {
        self.is_other_environment(record.environment.as_ref())
            || (self.may_be_other_account() && record.credentials != self.sink.credentials)
    }

    fn record_of(&self, stamp: &Stamp) -> Option<&Record> {
        self.records
            .iter()
            .find(|record| record.owner == Some(stamp.owner))
    }

    /// Returns whether `stamp` was written by a separate `serve` deployment. Both the state
    /// directory and the target must differ. A different target alone may be a configuration edit,
    /// and a different directory alone may be a standby.
    fn is_of_other_server(&self, stamp: &Stamp) -> bool {
        self.sink.is_served
            && stamp.sink_id == self.sink.id
            && stamp.target != self.sink.target
            && !self.is_derived_address(stamp.owner.address)
            && self.record_of(stamp).is_none()
    }

    /// Like [`Self::is_other_deployment`], but for a stamp.
    fn is_stamped_elsewhere(&self, stamp: &Stamp) -> bool {
        self.is_other_environment(stamp.environment.as_ref())
            || (self.may_be_other_account() && stamp.environment.is_none())
            || self.is_of_other_server(stamp)
            || (self.record_of(stamp)).is_some_and(|record| self.is_other_deployment(record))
    }

    fn component_of<'a>(&'a self, stamp: &'a Stamp) -> Option<&'a String> {
        let recorded = || self.record_of(stamp).map(|record| &record.component);
        stamp.component.as_ref().or_else(recorded)
    }

    /// Returns whether `record` has this sink's checkpoint address. Always true under `serve`,
    /// which has one sink per name whatever its address.
    fn is_here(&self, record: &Record) -> bool {
        self.sink.is_served || record.address() == Some(self.sink.address)
    }

    /// Returns the records with this sink's target or checkpoint address, the best match first.
    fn records_at_address(&self) -> Vec<&Record> {
        let sink = &self.sink;
        // Decide whether a record may match by checkpoint address alone. It may not if the target
        // stores the checkpoint and none was found, because this may be a new sink on the same
        // server.
        let is_exact = self.checkpoint != Stored::Missing || sink.has_store;
        let has_target = |record: &Record| record.target == Some(sink.target);
        let mut records: Vec<_> = self.records.iter().collect();
        records.retain(|record| has_target(record) || (is_exact && self.is_here(record)));
        records.retain(|record| !self.is_other_deployment(record));
        records.sort_by_key(|record| {
            (
                !self.is_here(record),
                differ(record.server, Some(sink.server)),
                differ(record.credentials, sink.credentials),
                !has_target(record),
            )
        });
        records
    }

    fn record(&self) -> Record {
        let mut legacy = self.legacy.clone();
        let mut nearby = self.records_at_address().into_iter();
        let claimed = match &self.checkpoint {
            Stored::Found(claimed) => claimed,
            Stored::Missing => {
                // The name of a legacy dead-letter file does not depend on the Materialize
                // environment, so adopt the file only together with a legacy record or ledger.
                if legacy.ledger.is_none() && legacy.objects.is_empty() {
                    legacy.dead_letters = None;
                }
                let own = nearby.find(|record| !self.is_other_component(Some(&record.component)));
                return own.cloned().unwrap_or(legacy);
            }
            Stored::Unread => {
                let is_only = |last: &&Record| {
                    let mut records = self.records.iter();
                    legacy.files().next().is_none()
                        && records.all(|record| record.identity() == last.identity())
                };
                let own = nearby.next().or(self.records.first().filter(is_only));
                return own.cloned().unwrap_or(legacy);
            }
        };
        let own = match claimed.owner {
            Some(owner) => (self.records.iter())
                .filter(|record| record.identity() == Some(owner.identity))
                .filter(|record| {
                    record.owner == Some(owner)
                        || !differ(record.environment.as_ref(), claimed.environment.as_ref())
                })
                .min_by_key(|record| (record.owner != Some(owner), !self.is_here(record))),
            None => nearby.next(),
        };
        let mut found = own.cloned().unwrap_or(legacy);
        if let Some(tagged) = self
            .tagged
            .iter()
            .min_by_key(|record| record.ledger != found.ledger)
            && tagged.ledger != found.ledger
        {
            if tagged.owner.is_some() {
                return tagged.clone();
            }
            found.ledger.clone_from(&tagged.ledger);
        }
        found
    }

    /// Returns the owner stamps with this sink id. Each is paired with whether it matches this
    /// sink, by its target, its ledger's checkpoint tag or its default location. Under `serve`,
    /// every stamp matches.
    fn stamps(&self) -> impl Iterator<Item = (&Stamp, bool)> {
        let ledgers = self.ledgers.iter().map(|(_, ledger)| ledger);
        let ledgers = ledgers
            .filter_map(|ledger| Some((ledger.stamp.as_ref()?, ledger.belongs_to(self.tag()))));
        let letters = self
            .named_dead_letters
            .iter()
            .flat_map(|store| &store.stamp);
        let default = self.default_stamp.iter().map(|stamp| (stamp, true));
        (ledgers
            .chain(default)
            .chain(letters.map(|stamp| (stamp, false))))
        .filter(|(stamp, _)| stamp.sink_id == self.sink.id)
        .map(|(stamp, is_sure)| {
            let has_target = self.sink.is_served || stamp.target == self.sink.target;
            (stamp, is_sure || has_target)
        })
    }

    fn stamps_at_address(&self) -> impl Iterator<Item = &Stamp> {
        let stamps = self.stamps();
        stamps.filter_map(|(stamp, is_near)| {
            (is_near && !self.is_stamped_elsewhere(stamp)).then_some(stamp)
        })
    }

    /// Returns the owner that the stamps in the ledger and dead-letter stores name, if any. This
    /// identifies a sink that has moved to another machine or has lost its local record.
    fn stamped_owner(&self) -> Option<Owner> {
        let is_own = |stamp: &&Stamp| {
            self.claimed().is_some() || !self.is_other_component(self.component_of(stamp))
        };
        let owners = self
            .stamps_at_address()
            .filter(is_own)
            .map(|stamp| stamp.owner);
        owners.min_by_key(|owner| !self.is_own_address(owner.address))
    }

    /// Infers the sink's owner if the checkpoint names none. Uses this machine's `record`, unless
    /// the stamps in the ledger and dead-letter stores show that it is outdated.
    fn last_owner(&self, record: &Record) -> Option<Owner> {
        let stamped = self.stamped_owner();
        // A record is outdated if another machine has since stamped a new sink at its address.
        let is_current = |owner: &Owner| {
            stamped.is_none_or(|stamped| stamped.address != owner.address)
                || self.stamps().any(|(stamp, _)| stamp.owner == *owner)
        };
        let owner = record.owner.filter(is_current).or(stamped)?;
        // If the database has several copies of this sink's ledger, pick the newest. Only that copy
        // is in use, because a database holds one checkpoint per sink id.
        let copies = self.ledgers.iter().filter_map(|(_, ledger)| {
            let stamp = ledger.stamp.as_ref()?;
            let is_copy =
                stamp.owner.identity == owner.identity && !self.is_stamped_elsewhere(stamp);
            (is_copy && self.has_same_dead_letters() && self.sink.has_one_database)
                .then_some((ledger.latest, stamp.owner))
        });
        let newest = copies.max_by_key(|(latest, copy)| (*latest, *copy == owner));
        Some(newest.map_or(owner, |(_, copy)| copy))
    }

    /// Returns `Some` if the checkpoint is missing because a different component ran under this
    /// sink id. The inner value is that component's name, or `None` if the name was not recorded.
    fn former_component(&self) -> Option<Option<String>> {
        if self.checkpoint != Stored::Missing {
            return None;
        }
        let records = self.records_at_address().into_iter();
        let stamps = self
            .stamps_at_address()
            .map(|stamp| self.component_of(stamp));
        let mut names = records.map(|record| Some(&record.component)).chain(stamps);
        let named = names.find(|name| self.is_other_component(*name));
        let unused = self.unused_checkpoint.as_ref();
        let unused =
            unused.filter(|claimed| !self.is_other_environment(claimed.environment.as_ref()));
        let former = named.or(unused.map(|claimed| claimed.component.as_ref()))?;
        Some(former.cloned())
    }

    /// Returns a digest of the checkpoint address, the Materialize environment and, under `serve`,
    /// the component's name. It distinguishes deployments that have the same checkpoint address.
    fn distinct_address(&self) -> AddressDigest {
        let sink = &self.sink;
        let component = if sink.is_served {
            sink.component.as_ref()
        } else {
            None
        };
        typed_digest(&json!([sink.address, self.origin.environment, component]).to_string())
    }

    fn is_derived_address(&self, address: AddressDigest) -> bool {
        address == self.sink.address || address == self.distinct_address()
    }

    fn is_own_address(&self, address: AddressDigest) -> bool {
        let is_cloned =
            |stamp: &Stamp| stamp.owner.address == address && self.is_of_other_server(stamp);
        self.is_derived_address(address)
            || (self.sink.is_served && !self.stamps().any(|(stamp, _)| is_cloned(stamp)))
    }

    /// Returns whether the dead-letter table has moved or been cloned together with the checkpoint.
    /// This is assumed if the checkpoint's location is the same as at the last claim, ignoring the
    /// URL of the dead-letter database.
    pub(super) fn has_same_dead_letters(&self) -> bool {
        let recorded = self
            .claimed()
            .and_then(|claimed| claimed.binding?.relative_address);
        self.sink.relative_address == Some(recorded.unwrap_or_else(same_database))
    }

    /// Returns whether the sink keeps using its ledger and dead letters under the address of
    /// `owner`, its last known owner. If not, they are copied to a new address.
    fn stays_with(&self, owner: Owner, record: &Record) -> bool {
        let sink = &self.sink;
        let has_same_state =
            self.has_same_dead_letters() && (sink.has_one_database || !sink.keeps_ledger);
        self.is_own_address(owner.address)
            || match &self.checkpoint {
                Stored::Unread => self.is_here(record),
                Stored::Missing => {
                    has_same_state && self.stamps().any(|(stamp, _)| stamp.owner == owner)
                }
                Stored::Found(_) => has_same_state || self.keeps_owner,
            }
    }

    /// Returns the owner address to record with the next claim.
    fn address(&self, known: Option<Owner>, record: &Record, replaces: bool) -> AddressDigest {
        let environment = self
            .claimed()
            .and_then(|claimed| claimed.environment.as_ref());
        if self.is_other_environment(environment) || (replaces && self.sink.is_served) {
            return self.distinct_address();
        }
        if let Some(known) = known.filter(|owner| self.stays_with(*owner, record)) {
            return known.address;
        }
        let mut records = self.records.iter();
        let is_taken = records.any(|other| self.is_here(other) && self.is_other_deployment(other))
            || self
                .stamps()
                .any(|(stamp, _)| self.is_stamped_elsewhere(stamp));
        if is_taken {
            self.distinct_address()
        } else {
            self.sink.address
        }
    }

    fn receiver(&self) -> Option<Receiver> {
        let sink = &self.sink;
        if !sink.sends_events {
            return None;
        }
        Some(Receiver {
            digest: sink.receiver?,
            is_from_flag: sink
                .overrides
                .is_some_and(|overrides| overrides.receiver != sink.receiver),
        })
    }

    fn overrides_receiver(&self, recorded: Option<Receiver>, record: &Record) -> bool {
        let now = self.receiver().filter(|receiver| receiver.is_from_flag);
        let Some((now, file)) = now.zip(
            self.sink
                .overrides
                .filter(|overrides| !overrides.has_sink_id),
        ) else {
            return false;
        };
        match recorded {
            Some(then) => {
                then.digest != now.digest
                    && (!then.is_from_flag || Some(then.digest) == file.receiver)
            }
            // A checkpoint from an older release records no receiver. Compare the configuration
            // file's target with the one in this machine's record instead.
            None => self.claimed().is_some() && record.target == Some(file.target),
        }
    }

    fn query_names(&self, recorded: Option<QueryNames>) -> Option<QueryNames> {
        let text = self.sink.query?;
        // `inputs` is empty while an object that the query reads is missing. Keep the recorded
        // digests in that case.
        if self.origin.inputs.is_empty() {
            return recorded;
        }
        let inputs = digest(&json!(self.origin.inputs).to_string());
        Some(QueryNames { text, inputs })
    }

    /// Returns the records of other sinks that may write the same rows as this sink. Such a sink
    /// has the same component, URLs and string settings, and at least one view in common.
    pub(super) fn possible_other_writers(&self) -> Vec<Record> {
        let sink = &self.sink;
        let is_other_writer = |other: &&Record| {
            Some(&other.component) == sink.component.as_ref()
                && (other.location == Some(sink.location) || other.target == Some(sink.target))
                && other
                    .views
                    .iter()
                    .any(|view| self.views.contains(&view.name))
        };
        self.neighbors
            .iter()
            .filter(is_other_writer)
            .cloned()
            .collect()
    }
}
