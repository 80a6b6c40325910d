//! Creates the namespaces of new tenants, in batches:
//!
//! 1. Register them, so that cleanup finds them after a crash, even without the list permission.
//! 2. Confirm the epoch. A worker that takes over later sees the registrations, and one that has already
//!    taken over may have finished its cleanup.
//! 3. Create them, with what an operator has added to the namespaces that they replace.
//! 4. Mark them as created. From now on, a missing namespace means lost documents.

use std::collections::BTreeSet;

use mz_sink_guest::convergent::retry;
use mz_sink_guest::{Clock, Error, Http, Log};

use super::registry::PAGE;
use super::template;
use crate::client::Trouble;
use crate::schema::Table;
use crate::sink::Turbopuffer;

/// The limit for one incarnation. It bounds the memory of an instance, and the cost of a wrong column.
const MAX_NAMESPACES: u64 = 100_000;

/// Tenants whose namespaces are not known to exist.
pub(crate) struct MissingTenants<'t> {
    tenants: BTreeSet<&'t str>,
    /// Those for which another request to create the namespace may still arrive.
    pending: BTreeSet<String>,
}

impl MissingTenants<'_> {
    pub(crate) fn contains(&self, tenant: &str) -> bool {
        self.tenants.contains(tenant)
    }
}

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// Records a new incarnation, which has no namespaces yet.
    pub(crate) fn register_incarnation(
        &self,
        table: &Table,
        incarnation: &str,
    ) -> Result<(), Error> {
        self.registry_state.created.take();
        let registry = self.registry();
        let progress = self.schemas.of_new(table, incarnation)?;
        registry.register(incarnation, table, Some(&progress), &[], 0)
    }

    /// Finds those of these distinct tenants that need a namespace, and fails if they are too many. Known
    /// tenants cost no request.
    pub(crate) fn missing_tenants<'t>(
        &self,
        table: &Table,
        incarnation: &str,
        mut tenants: Vec<&'t str>,
    ) -> Result<MissingTenants<'t>, Error> {
        let registry = self.registry();
        let name = |tenant: &str| template::namespace(incarnation, tenant);
        let mut created = self.registry_state.created.borrow_mut();
        tenants.retain(|tenant| !created.contains(&name(tenant)));
        let mut pending = BTreeSet::new();
        for part in tenants.chunks(PAGE) {
            for found in self.retried(|| registry.find(incarnation, part))? {
                if found.created {
                    created.insert(name(found.tenant()));
                } else {
                    pending.insert(found.tenant().to_owned());
                }
            }
        }
        tenants.retain(|tenant| !created.contains(&name(tenant)));
        if !tenants.is_empty() {
            let added = tenants.len().saturating_sub(pending.len()) as u64;
            if self.retried(|| registry.count(incarnation))? + added > MAX_NAMESPACES {
                return Err(too_many(table));
            }
        }
        let tenants = tenants.into_iter().collect();
        Ok(MissingTenants { tenants, pending })
    }

    /// Creates the namespaces of at most [`PAGE`] missing tenants.
    pub(crate) fn create_namespaces(
        &self,
        table: &Table,
        incarnation: &str,
        tenants: &[&str],
        MissingTenants { pending, .. }: &mut MissingTenants<'_>,
    ) -> Result<(), Error> {
        // Without this, a worker that outlives `retire` would leave registrations that nobody removes.
        self.retried(|| self.confirm_epoch())?;
        let registry = self.registry();
        let client = &self.client;
        let now_ms = self.client.host().now_ms();
        self.retried(|| registry.register(incarnation, table, None, tenants, now_ms))?;
        self.retried(|| self.confirm_epoch())?;
        let name = |tenant: &str| template::namespace(incarnation, tenant);
        let start = |tenant: &&str| client.start_create(&name(tenant), table, &self.config);
        let created = client.pipeline(tenants, true, start, |tenant, writing| {
            let created = writing.wait_created(&self.config);
            if created.is_err() {
                pending.insert((*tenant).to_owned());
            }
            created
        });
        created.map_err(Trouble::of_idempotent)?;
        self.inherit_for_tenants(table, incarnation, tenants)?;
        if self.retried(|| {
            registry.mark_created(
                incarnation,
                tenants,
                |tenant| pending.contains(tenant),
                now_ms,
            )
        })? {
            let mut created = self.registry_state.created.borrow_mut();
            created.extend(tenants.iter().map(|tenant| name(tenant)));
            return Ok(());
        }
        // The incarnation was deleted while this worker was paused.
        let mut orphans = BTreeSet::from_iter(tenants.iter().copied());
        for kept in self.retried(|| registry.find(incarnation, tenants))? {
            orphans.remove(kept.tenant());
        }
        self.retried(|| self.delete_tenants(incarnation, orphans.iter().copied()))?;
        self.confirm_epoch()?;
        let message = format!("registrations of `{incarnation}` were deleted while it was written");
        Err(Error::retryable("no-incarnation", message))
    }

    /// Retries a step, because the host would repeat the requests of all tenants in the batch.
    fn retried<T>(&self, step: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
        retry(self.client.host(), Error::transient, step)
    }
}

fn too_many(table: &Table) -> Error {
    Error::permanent(
        "too-many-namespaces",
        format!(
            "view `{}` needs more than {MAX_NAMESPACES} namespaces, counting tenants whose rows \
             were deleted since its snapshot",
            table.view
        ),
    )
    .advise(
        "Check the column in `namespace` or divide the tenants among several sinks, and run \
         `mz-wasm-sink resnapshot`",
    )
}
