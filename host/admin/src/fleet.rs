//! All sinks of a process.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use mz_sink_message::Form;

use crate::access::Scope;
use crate::record::{Name, Record};

/// All sinks of a process. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Fleet(
    Arc<RwLock<BTreeMap<Name, Arc<Record>>>>,
    Arc<OnceLock<Form>>,
);

impl Fleet {
    /// Says how the sinks that are added from now on are configured.
    pub fn set_form(&self, form: Form) {
        self.1.get_or_init(|| form);
    }

    /// Adds a sink, in place of an earlier one of this name.
    pub fn add(&self, record: Arc<Record>) {
        record.set_form(self.1.get().copied().unwrap_or_default());
        let mut sinks = self.0.write().unwrap_or_else(PoisonError::into_inner);
        sinks.insert(record.name.clone(), record);
    }

    /// Keeps only those for which this is true.
    pub fn retain(&self, keeps: impl Fn(&Name) -> bool) {
        let mut sinks = self.0.write().unwrap_or_else(PoisonError::into_inner);
        sinks.retain(|name, _| keeps(name));
    }

    /// A sink by its name.
    pub fn get(&self, name: &Name) -> Option<Arc<Record>> {
        let sinks = self.0.read().unwrap_or_else(PoisonError::into_inner);
        sinks.get(name).cloned()
    }

    /// The sinks that somebody may see, by name.
    pub fn seen_by(&self, scope: &Scope) -> Vec<Arc<Record>> {
        let sinks = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let sinks = sinks.values().filter(|sink| scope.has(&sink.name));
        sinks.cloned().collect()
    }
}
