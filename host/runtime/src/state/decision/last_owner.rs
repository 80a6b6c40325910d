//! Infers the last owner and component of a sink whose checkpoint does not name them, from the
//! stamps in its stores and from its records.

use mz_sink_core::owner::{Owner, Stamp};

use crate::state::facts::{Facts, Stored};
use crate::state::record::Record;

impl Facts {
    /// Returns the owner stamps with this sink id. Each is paired with whether it matches this
    /// sink, by its target, its ledger's checkpoint tag or its default location. Under `serve`,
    /// every stamp matches.
    pub(super) fn stamps(&self) -> impl Iterator<Item = (&Stamp, bool)> {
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
    pub(super) fn last_owner(&self, record: &Record) -> Option<Owner> {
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
    pub(super) fn former_component(&self) -> Option<Option<String>> {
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
}
