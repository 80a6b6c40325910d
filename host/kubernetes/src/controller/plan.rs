//! Computes this pod's assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use mz_sink_admin::Fleet;
use mz_sink_config::tenants::SinkName;

use super::{Controller, Handover, LocalSink, TenantSummary, record};
use crate::assignment::{AssignedSink, AssignedTenant, Assignment};
use crate::catalog::{Catalog, has_status_token};
use crate::events::EventRecorder;
use crate::placement::{Placement, Role};
use crate::status::{Reason, Rejection};
use crate::{admission, documents};

impl Controller {
    pub(super) fn plan(&mut self) {
        self.place();
        let mut assignment = Assignment {
            root: self.mirror.root().to_owned(),
            serve: self.serve.clone(),
            catalog: Catalog::of(&self.cluster),
            ..Assignment::default()
        };
        for sink in self.sinks.values() {
            if let Ok(name) = &sink.admission {
                assignment.sinks.insert(name.clone(), sink.assigned.clone());
            }
        }
        let of_sinks = assignment.sinks.keys().map(|name| &name.tenant);
        let of_sinks = of_sinks.chain(&assignment.catalog.tenants);
        let names: BTreeSet<_> = of_sinks.chain(self.tenants.keys()).collect();
        let secrets = &self.cluster.secrets;
        let mut secret_keys = BTreeSet::new();
        for (name, tenant) in self
            .cluster
            .tenants
            .iter()
            .filter(|entry| names.contains(entry.0) || has_status_token(&entry.1.spec))
        {
            let mut used = BTreeSet::new();
            let document = documents::tenant(&tenant.spec, &assignment.root, secrets, &mut used);
            let versions = used.iter().filter_map(|key| secrets.get(&key.name));
            let assigned = AssignedTenant {
                document,
                generation: tenant.metadata.generation,
                secret_versions: versions
                    .map(|metadata| metadata.resource_version.clone())
                    .collect(),
            };
            assignment.tenants.insert(name.clone(), assigned);
            secret_keys.append(&mut used);
        }
        // The assignment is published even so: revoked grants and deleted sinks must not wait.
        if let Err(error) = self.mirror.update(&assignment, secret_keys, secrets) {
            let root = assignment.root.display();
            self.reporter
                .warn(&format!("cannot write to {root}: {error}"));
            self.needs_plan = true;
        }
        if *self.assignment != assignment {
            self.validation = assignment.validate();
            self.assignment = Arc::new(assignment);
            self.published.send_replace(Some(self.assignment.clone()));
        }
    }

    /// Updates the sinks and tenants for which this pod has a role.
    fn place(&mut self) {
        let cluster = &self.cluster;
        let placement = Placement::new(cluster.members.active());
        let namespaces = admission::namespaces(&cluster.tenants);
        self.tenants.clear();
        for (name, tenant) in &cluster.tenants {
            if placement.preferred(tenant.metadata.hash) != Some(&self.pod) {
                continue;
            }
            let mut summary = TenantSummary::default();
            for namespace in &tenant.namespaces {
                match namespaces.get(namespace.as_str()) {
                    Some(other) if other != name => {
                        let message = format!(
                            "spec.namespaces: {namespace:?} belongs to the SinkTenant {other:?}; remove \
                             it from one of them"
                        );
                        summary.conflict = Some(Rejection::new(Reason::NamespaceConflict, message));
                    }
                    _ => summary.namespaces.push(namespace.clone()),
                }
            }
            self.tenants.insert(name.clone(), summary);
        }

        let mut before = std::mem::take(&mut self.sinks);
        let mut sinks = BTreeMap::new();
        let is_settling = cluster.members.is_settling(Instant::now());
        for (key, sink, admission) in
            admission::admit(&cluster.tenants, &namespaces, &cluster.sinks)
        {
            let tenant = admission.as_ref().ok().map(|name| &name.tenant);
            if let Some(summary) = tenant.and_then(|tenant| self.tenants.get_mut(tenant)) {
                summary.sinks += 1;
            }
            let known = before.remove(key);
            let known = known.filter(|known| known.admission == admission);
            let reported = sink.status.pod.as_deref();
            let is_elsewhere =
                reported.is_some_and(|pod| pod != self.pod && cluster.members.contains(pod));
            // A pod that is overtaken before it has claimed the sink has nothing to hand over, and its
            // claim would fence the new owner.
            let has_sink =
                known.is_some() && (!is_elsewhere || has_claimed(&self.fleet, &admission));
            let role = placement.role(&self.pod, sink.placeable(), has_sink);
            // The sink keeps running meanwhile, and then moves once instead of from pod to pod.
            if role == Role::Owner && known.is_none() && is_elsewhere && is_settling {
                self.needs_plan = true;
                continue;
            }
            if role == Role::Absent {
                if let (true, Ok(name), Some(pod)) = (has_sink, &admission, reported) {
                    tracing::info!(sink = %name, %pod, "another pod has taken over");
                }
                continue;
            }
            let mut local = known.unwrap_or_else(|| LocalSink {
                role,
                handover: Handover::default(),
                admission,
                spec: sink.spec.clone(),
                assigned: AssignedSink {
                    document: documents::sink(&sink.spec),
                    is_paused: sink.pause.is_some(),
                    takeovers: 0,
                },
                source: None,
                events: EventRecorder::default(),
                restart: sink.restart.clone(),
                reclaimed_after: None,
                failed: None,
            });
            if local.role != role {
                local.role = role;
                local.handover = Handover::default();
                local.reclaimed_after = None;
                local.events.forget_status();
            }
            if local.spec != sink.spec || local.source.is_none() {
                local.source = documents::source(&sink.spec);
            }
            // A pod that is handing over must not start a worker, which would fence the new owner.
            if role == Role::Owner {
                local.assigned.is_paused = sink.pause.is_some();
                if local.spec != sink.spec {
                    local.spec = sink.spec.clone();
                    local.assigned.document = documents::sink(&sink.spec);
                }
            }
            local.assigned.is_paused |= sink.pause.is_some();
            sinks.insert(key.clone(), local);
        }
        self.sinks = sinks;
    }
}

fn has_claimed(fleet: &Fleet, admission: &Result<SinkName, Rejection>) -> bool {
    let record = admission.as_ref().ok().and_then(|name| record(fleet, name));
    record.is_some_and(|record| record.progress.snapshot().epoch.is_some())
}
