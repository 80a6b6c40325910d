//! The sinks that any pod can recover, whichever pod runs them.
//!
//! Checkpoints, ledgers and dead letters are in shared stores, and the recovery commands coordinate
//! with a worker through its checkpoint, so a request needs no forwarding. Each pod only has to know
//! the tenants that have a `recovery_token`, and their sinks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mz_sink_config::tenants::SinkName;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::admission;
use crate::cluster::Cluster;

/// The tenants with a recovery token, and the specs of their admitted sinks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Catalog {
    pub(crate) tenants: BTreeSet<String>,
    pub(crate) specs: BTreeMap<SinkName, Arc<str>>,
}

impl Catalog {
    pub(crate) fn of(cluster: &Cluster) -> Self {
        let tenants = cluster.tenants.iter();
        let tenants = tenants.filter(|(_, tenant)| has_recovery_token(&tenant.spec));
        let tenants: BTreeSet<_> = tenants.map(|(name, _)| name.clone()).collect();
        if tenants.is_empty() {
            return Self::default();
        }
        let namespaces = admission::namespaces(&cluster.tenants);
        let admitted = admission::admit(&cluster.tenants, &namespaces, &cluster.sinks);
        let specs = admitted.into_iter().filter_map(|(_, sink, name)| {
            let name = name.ok().filter(|name| tenants.contains(&name.tenant))?;
            Some((name, sink.spec.clone()))
        });
        let specs = specs.collect();
        Self { tenants, specs }
    }
}

#[derive(Deserialize)]
struct Tokens {
    status_token: Option<IgnoredAny>,
    recovery_token: Option<IgnoredAny>,
}

fn has_recovery_token(spec: &str) -> bool {
    serde_json::from_str(spec).is_ok_and(|spec: Tokens| spec.recovery_token.is_some())
}

/// Every pod must know such a tenant too, to notice if another tenant has the same token.
pub(crate) fn has_status_token(spec: &str) -> bool {
    serde_json::from_str(spec).is_ok_and(|spec: Tokens| spec.status_token.is_some())
}
