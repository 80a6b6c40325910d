//! Keeps the failure of a sink that was removed because its first deployment failed.
//!
//! A failure can quote a row. It is therefore forgotten when a sink of that name appears, and when the
//! tenant's file changes or disappears, which covers revoked objects and a new tenant of the same name.

use std::collections::BTreeMap;
use std::sync::Mutex;

use mz_sink_admin::Name;
use mz_sink_config::tenants::Listing;
use mz_sink_runtime::last_failure::LastFailure;
use serde_json::{Value, json};

use crate::names::sink_name;
use crate::resources::lock;

#[derive(Default)]
struct State {
    /// The last failure of each tenant, with the name of its sink.
    entries: BTreeMap<String, (Name, LastFailure)>,
    /// The digests of the tenants' current files.
    grants: BTreeMap<String, Option<u64>>,
}

#[derive(Default)]
pub(super) struct UndeployedFailures(Mutex<State>);

impl UndeployedFailures {
    /// Keeps a failure, unless the grants have changed since `listing`, with which the sink ran.
    pub(super) fn insert(&self, name: &Name, listing: &Listing, failure: LastFailure) {
        let mut state = lock(&self.0);
        let grants = listing.grants().remove(&name.tenant).flatten();
        if grants.is_some() && state.grants.get(&name.tenant) == Some(&grants) {
            let entry = (name.clone(), failure);
            state.entries.insert(name.tenant.clone(), entry);
        }
    }

    pub(super) fn update(&self, listing: &Listing) {
        let state = &mut *lock(&self.0);
        let before = std::mem::replace(&mut state.grants, listing.grants());
        state.entries.retain(|tenant, (name, _)| {
            state.grants.get(tenant) == before.get(tenant)
                && !listing.sinks.contains_key(&sink_name(name))
        });
    }

    pub(super) fn remove(&self, name: &Name) {
        lock(&self.0).entries.retain(|_, (sink, _)| sink != name);
    }

    pub(super) fn get(&self, name: &Name) -> Option<Value> {
        let state = lock(&self.0);
        let (sink, failure) = state.entries.get(&name.tenant)?;
        (sink == name).then(|| json!(failure))
    }
}
