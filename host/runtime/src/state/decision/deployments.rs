//! Tells whether a record or a stamp belongs to another deployment or component than this sink.

use mz_sink_core::owner::Stamp;

use super::differ;
use crate::state::facts::{Facts, Stored};
use crate::state::record::Record;

impl Facts {
    pub(super) fn is_other_environment(&self, environment: Option<&String>) -> bool {
        differ(environment, self.origin.environment.as_ref())
    }

    pub(super) fn is_other_component(&self, component: Option<&String>) -> bool {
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
    pub(super) fn is_other_deployment(&self, record: &Record) -> bool {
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
    pub(super) fn is_of_other_server(&self, stamp: &Stamp) -> bool {
        self.sink.is_served
            && stamp.sink_id == self.sink.id
            && stamp.target != self.sink.target
            && !self.is_derived_address(stamp.owner.address)
            && self.record_of(stamp).is_none()
    }

    /// Like [`Self::is_other_deployment`], but for a stamp.
    pub(super) fn is_stamped_elsewhere(&self, stamp: &Stamp) -> bool {
        self.is_other_environment(stamp.environment.as_ref())
            || (self.may_be_other_account() && stamp.environment.is_none())
            || self.is_of_other_server(stamp)
            || (self.record_of(stamp)).is_some_and(|record| self.is_other_deployment(record))
    }

    pub(super) fn component_of<'a>(&'a self, stamp: &'a Stamp) -> Option<&'a String> {
        let recorded = || self.record_of(stamp).map(|record| &record.component);
        stamp.component.as_ref().or_else(recorded)
    }
}
