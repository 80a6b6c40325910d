//! Chooses the address in a sink's owner. A new address makes the worker copy the sink's state.

use mz_sink_core::owner::{AddressDigest, Owner, Stamp};
use serde_json::json;

use crate::state::address::{same_database, typed_digest};
use crate::state::facts::{Facts, Stored};
use crate::state::record::Record;

impl Facts {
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

    pub(super) fn is_derived_address(&self, address: AddressDigest) -> bool {
        address == self.sink.address || address == self.distinct_address()
    }

    pub(super) fn is_own_address(&self, address: AddressDigest) -> bool {
        let is_cloned =
            |stamp: &Stamp| stamp.owner.address == address && self.is_of_other_server(stamp);
        self.is_derived_address(address)
            || (self.sink.is_served && !self.stamps().any(|(stamp, _)| is_cloned(stamp)))
    }

    /// Returns whether the dead-letter table has moved or been cloned together with the checkpoint.
    /// This is assumed if the checkpoint's location is the same as at the last claim, ignoring the
    /// URL of the dead-letter database.
    pub(in crate::state) fn has_same_dead_letters(&self) -> bool {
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
    pub(super) fn address(
        &self,
        known: Option<Owner>,
        record: &Record,
        replaces: bool,
    ) -> AddressDigest {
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
}
