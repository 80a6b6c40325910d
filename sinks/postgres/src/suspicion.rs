//! Asks the host for a comparison when a table may no longer match its view; see "Suspicions" in
//! `wit/README.md`.

use mz_sink_guest::Level;

use crate::catalog::Relation;
use crate::sink::{Host, TableSink};

const FIELD: &str = "mz:suspicion";

impl<H: Host> TableSink<H> {
    /// Asks for one comparison. Must precede the commit that ends the evidence for it.
    pub(crate) fn report_suspicion(&self) {
        let message = "a table may have lost rows or changes";
        self.host.log(Level::Debug, message, &[(FIELD, "once")]);
    }

    /// Asks for regular comparisons if a table can lose rows without a trace.
    pub(crate) fn report_standing_suspicion(&self) {
        let mut relations = self.relations.iter();
        let has_cascade = relations.any(|found| self.has_foreign_parent(found));
        if has_cascade || self.lacks_occupancy().unwrap_or(true) {
            let message = "a table can lose rows unnoticed";
            self.host.log(Level::Debug, message, &[(FIELD, "standing")]);
        }
    }

    /// Whether a table that this sink does not write can change rows of `found` through a foreign key.
    pub(crate) fn has_foreign_parent(&self, found: &Relation) -> bool {
        let is_written = |oid| self.relations.iter().any(|own| own.family.contains(oid));
        !found.acting_parents.iter().all(is_written)
    }
}
