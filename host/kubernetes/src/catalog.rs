//! The sinks that any pod can recover, whichever pod runs them.
//!
//! Checkpoints, ledgers and dead letters are in shared stores, and the recovery commands coordinate
//! with a worker through its checkpoint, so a request needs no forwarding. Each pod only has to know
//! the tenants that have a `recovery_token`, and their sinks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mz_sink_config::tenants::{SinkName, TenantSink};
use mz_sink_supervisor::SinkCatalog;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::assignment::{AssignedSink, Assignment, AssignmentSource};
use crate::cluster::Cluster;
use crate::{admission, documents};

/// The tenants with a recovery token, and the specs of their admitted sinks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Catalog {
    pub(crate) tenants: BTreeSet<String>,
    specs: BTreeMap<SinkName, Arc<str>>,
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

fn has_recovery_token(spec: &str) -> bool {
    #[derive(Deserialize)]
    struct Spec {
        recovery_token: Option<IgnoredAny>,
    }
    serde_json::from_str(spec).is_ok_and(|spec: Spec| spec.recovery_token.is_some())
}

impl SinkCatalog for AssignmentSource {
    fn contains(&self, name: &SinkName) -> bool {
        let assignment = self.0.borrow();
        (assignment.as_ref()).is_some_and(|it| it.catalog.specs.contains_key(name))
    }

    fn get(&self, name: &SinkName) -> Option<TenantSink> {
        let all = self.0.borrow().clone()?;
        let sink = AssignedSink {
            document: documents::sink(all.catalog.specs.get(name)?),
            is_paused: false,
            takeovers: 0,
        };
        let tenant = all.tenants.get(&name.tenant)?.clone();
        let one = Assignment {
            root: all.root.clone(),
            serve: all.serve.clone(),
            tenants: [(name.tenant.clone(), tenant)].into(),
            sinks: [(name.clone(), sink)].into(),
            ..Assignment::default()
        };
        one.listing().sinks.remove(name)?.ok()
    }
}
