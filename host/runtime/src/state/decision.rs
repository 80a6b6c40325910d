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

mod binding;
mod command_line;
mod deployments;
mod last_owner;
mod owner_address;
mod partitions;
mod records;
#[cfg(test)]
mod tests;

use mz_sink_core::owner::{Binding, Claimed, Owner};
use mz_sink_driver::state::Intent;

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
    let superseded_by = if sink.is_leased { successor } else { None };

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
        superseded_by.cloned().map(Conflict::Superseded),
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
}
