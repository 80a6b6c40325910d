//! Finds this sink's record in the state directory, and those of other sinks with the same target.

use super::differ;
use crate::state::facts::{Facts, Stored};
use crate::state::record::Record;

impl Facts {
    /// Returns whether `record` has this sink's checkpoint address. Always true under `serve`,
    /// which has one sink per name whatever its address.
    pub(super) fn is_here(&self, record: &Record) -> bool {
        self.sink.is_served || record.address() == Some(self.sink.address)
    }

    /// Returns the records with this sink's target or checkpoint address, the best match first.
    pub(super) fn records_at_address(&self) -> Vec<&Record> {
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

    pub(super) fn record(&self) -> Record {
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

    /// Returns the records of other sinks that may write the same rows as this sink. Such a sink
    /// has the same component, URLs and string settings, and at least one view in common.
    pub(in crate::state) fn possible_other_writers(&self) -> Vec<Record> {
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
