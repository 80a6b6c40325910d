//! Decides, for the whole cluster, which tenant a namespace belongs to and which sinks may run.
//!
//! Where resources compete for a namespace, a sink id or a quota, the one whose status already has it
//! wins, and then the oldest. A new resource therefore never displaces a running one.

use std::collections::BTreeMap;

use mz_sink_config::tenants::SinkName;

use crate::cluster::{Key, SinkResource, TenantResource};
use crate::status::{Reason, Rejection};

/// The id of a sink in its target and its stores.
pub fn sink_id(name: &SinkName) -> String {
    format!("{}.{}", name.tenant, name.sink)
}

/// Returns the tenant of each namespace that has one.
pub fn namespaces(tenants: &BTreeMap<String, TenantResource>) -> BTreeMap<&str, &str> {
    let mut claims = Vec::new();
    for (name, tenant) in tenants {
        for namespace in &tenant.namespaces {
            let is_new = !tenant.status.namespaces.contains(namespace);
            claims.push((is_new, tenant.metadata.created, name, namespace));
        }
    }
    claims.sort();
    let mut owners = BTreeMap::new();
    for (.., name, namespace) in claims {
        owners.entry(namespace.as_str()).or_insert(name.as_str());
    }
    owners
}

/// Returns each sink with its name in the supervisor, or with the reason why it may not run.
pub fn admit<'a>(
    tenants: &BTreeMap<String, TenantResource>,
    namespaces: &BTreeMap<&str, &str>,
    sinks: &'a BTreeMap<Key, SinkResource>,
) -> Vec<(&'a Key, &'a SinkResource, Result<SinkName, Rejection>)> {
    let mut candidates: Vec<_> = sinks.iter().collect();
    candidates.sort_by_cached_key(|(key, sink)| {
        let admitted_by = sink.status.sink_id.as_ref().and_then(|id| {
            let tenant = id.strip_suffix(key.1.as_str())?;
            tenant.strip_suffix('.')
        });
        let is_new = admitted_by != namespaces.get(key.0.as_str()).copied();
        (is_new, sink.metadata.created)
    });
    // For each tenant, the names of its admitted sinks and their namespaces.
    let mut admitted: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
    let mut decide = |(namespace, name): &'a Key| {
        let Some(&tenant) = namespaces.get(namespace.as_str()) else {
            let message = format!(
                "no SinkTenant has the namespace {namespace:?}; ask the operator to add it to a \
                 tenant's spec.namespaces"
            );
            return Err(Rejection::new(Reason::NoTenant, message));
        };
        let siblings = admitted.entry(tenant).or_default();
        if let Some(other) = siblings.get(name.as_str()) {
            let message = format!(
                "the Sink {other}/{name} already has the id {tenant}.{name}; choose another name"
            );
            return Err(Rejection::new(Reason::DuplicateId, message));
        }
        let max = tenants.get(tenant).map_or(0, |tenant| tenant.max_sinks);
        if siblings.len() >= max {
            let message = format!(
                "the SinkTenant {tenant:?} has reached its limit of sinks ({max}); delete one, or ask \
                 the operator to raise spec.sinks"
            );
            return Err(Rejection::new(Reason::QuotaExceeded, message));
        }
        siblings.insert(name, namespace);
        Ok(SinkName {
            tenant: tenant.into(),
            sink: name.clone(),
        })
    };
    let candidates = candidates.into_iter();
    candidates
        .map(|(key, sink)| (key, sink, decide(key)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(created: i64, namespaces: &[&str], granted: &[&str]) -> TenantResource {
        let mut tenant = TenantResource {
            namespaces: namespaces
                .iter()
                .map(|namespace| namespace.to_string())
                .collect(),
            max_sinks: 2,
            ..TenantResource::default()
        };
        tenant.metadata.created = created;
        tenant.status.namespaces = granted
            .iter()
            .map(|namespace| namespace.to_string())
            .collect();
        tenant
    }

    /// Admits sinks, each with its namespace, name, time of creation and reported id.
    fn outcomes(sinks: &[(&str, &str, i64, Option<&str>)]) -> Vec<Result<String, Reason>> {
        let tenants = [("acme".into(), tenant(0, &["one", "two"], &[]))].into();
        let resources = sinks.iter().map(|(namespace, name, created, id)| {
            let mut sink = SinkResource::default();
            sink.metadata.created = *created;
            sink.status.sink_id = id.map(String::from);
            ((namespace.to_string(), name.to_string()), sink)
        });
        let resources = resources.collect();
        let mut found = admit(&tenants, &namespaces(&tenants), &resources);
        found.sort_by_key(|(key, ..)| *key);
        let outcomes = found.into_iter().map(|(.., outcome)| outcome);
        outcomes
            .map(|outcome| {
                outcome
                    .map(|name| sink_id(&name))
                    .map_err(|rejection| rejection.reason)
            })
            .collect()
    }

    #[test]
    fn a_namespace_stays_with_its_tenant_or_goes_to_the_oldest() {
        let tenants = [
            ("new".into(), tenant(2, &["kept", "open"], &["kept"])),
            ("old".into(), tenant(1, &["kept", "open"], &[])),
        ];
        let tenants = tenants.into();
        assert_eq!(
            namespaces(&tenants),
            [("kept", "new"), ("open", "old")].into()
        );
    }

    #[test]
    fn a_sink_needs_a_tenant_a_free_id_and_room_in_the_quota() {
        let found = outcomes(&[
            ("none", "a", 1, None),
            ("one", "a", 2, None),
            ("one", "b", 4, None),
            ("two", "a", 1, None),
            ("two", "c", 3, None),
        ]);
        let expected = [
            Err(Reason::NoTenant),
            Err(Reason::DuplicateId),
            Err(Reason::QuotaExceeded),
            Ok("acme.a".into()),
            Ok("acme.c".into()),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn an_older_sink_does_not_displace_an_admitted_one() {
        let found = outcomes(&[
            ("one", "a", 1, Some("former.a")),
            ("one", "c", 1, None),
            ("two", "a", 2, Some("acme.a")),
            ("two", "b", 2, Some("acme.b")),
        ]);
        let expected = [
            Err(Reason::DuplicateId),
            Err(Reason::QuotaExceeded),
            Ok("acme.a".into()),
            Ok("acme.b".into()),
        ];
        assert_eq!(found, expected);
    }
}
