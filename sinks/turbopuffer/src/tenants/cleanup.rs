//! Deletes the namespaces of an incarnation, and selects those that maintenance sweeps.

use mz_sink_guest::{Clock, Error, Http, Log};

use super::registry::{PAGE, Registration};
use super::template;
use crate::client::Trouble;
use crate::sink::Turbopuffer;

/// Writes wait during maintenance, so it starts no further page of deletions after this time.
const BUDGET_NS: u64 = 20_000_000_000;

/// How long a key that cannot list keeps looking for a namespace whose creation was never confirmed.
const PENDING_GRACE_MS: u64 = 24 * 60 * 60 * 1000;

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// Whether an incarnation has a namespace for each tenant.
    pub(crate) fn is_routed(&self, incarnation: &str) -> Result<bool, Error> {
        Ok(self
            .inventory
            .listed_tenants
            .borrow()
            .contains_key(incarnation)
            || self.registry().template_of(incarnation)?.is_some())
    }

    /// Deletes an incarnation of either layout, and returns whether a namespace existed. Unless this
    /// `is_final`, it may leave a part to the next maintenance.
    pub(crate) fn delete_incarnation(
        &self,
        incarnation: &str,
        is_final: bool,
    ) -> Result<bool, Error> {
        if !self.is_routed(incarnation)? {
            let deleted = self.client.delete(&[incarnation.to_owned()]);
            return deleted.map_err(Trouble::of_idempotent);
        }
        let registry = self.registry();
        let host = self.client.host();
        let is_active = self.control.incarnations().is_active(incarnation);
        if is_active {
            registry.mark_retiring(incarnation)?;
        }
        let deadline_ns = host.monotonic_ns().saturating_add(BUDGET_NS);
        let is_out_of_time = || !is_final && host.monotonic_ns() > deadline_ns;
        let keeps_pending = !is_final && self.inventory.cannot_list.get();
        let is_kept = |registration: &Registration| {
            let is_recent = |since| host.now_ms().saturating_sub(since) < PENDING_GRACE_MS;
            keeps_pending && registration.pending_since.is_some_and(is_recent)
        };
        let listed = self
            .inventory
            .listed_tenants
            .borrow_mut()
            .remove(incarnation);
        let mut unregistered = listed.unwrap_or_default();
        let mut after = String::new();
        let mut existed = false;
        let mut is_complete = true;
        loop {
            let page = registry.page(incarnation, &after, PAGE)?;
            existed |= self.delete_tenants(incarnation, page.iter().map(Registration::tenant))?;
            let removed: Vec<_> = page.iter().filter(|entry| !is_kept(entry)).collect();
            is_complete &= removed.len() == page.len();
            registry.remove(
                incarnation,
                &Vec::from_iter(removed.iter().map(|entry| entry.tenant())),
            )?;
            // Delete pending namespaces again. A stale worker may have created one since the first
            // deletion, and cleans up only if it finds its registration gone.
            let pending = removed.iter().filter(|entry| entry.pending_since.is_some());
            existed |= self.delete_tenants(incarnation, pending.map(|entry| entry.tenant()))?;
            for registration in &page {
                unregistered.remove(registration.tenant());
            }
            match page.get(PAGE - 1) {
                None => break,
                Some(_) if is_out_of_time() => return Ok(existed),
                Some(last) => after = last.tenant().to_owned(),
            }
        }
        // Keep the document of an active incarnation, which the sink needs to open and repeat
        // `retire`.
        if is_complete && !is_active {
            registry.remove_incarnation(incarnation)?;
        }
        let unregistered = Vec::from_iter(unregistered);
        for part in unregistered.chunks(PAGE).take_while(|_| !is_out_of_time()) {
            existed |= self.delete_tenants(incarnation, part.iter().map(String::as_str))?;
        }
        Ok(existed)
    }

    pub(super) fn delete_tenants<'t>(
        &self,
        incarnation: &str,
        tenants: impl Iterator<Item = &'t str>,
    ) -> Result<bool, Error> {
        let names: Vec<_> = tenants
            .map(|tenant| template::namespace(incarnation, tenant))
            .collect();
        self.client.delete(&names).map_err(Trouble::of_idempotent)
    }

    /// Up to `limit` namespaces of an incarnation of either layout. `seed` selects them, so that repeated
    /// calls reach all tenants without a cursor that a restart would lose.
    pub(crate) fn sample_namespaces(
        &self,
        incarnation: &str,
        seed: u64,
        limit: usize,
    ) -> Result<Vec<String>, Error> {
        if !self.is_routed(incarnation)? {
            return Ok(vec![incarnation.to_owned()]);
        }
        let registry = self.registry();
        let start = template::tenant(&seed.to_string());
        let mut sample = registry.page(incarnation, &start, limit)?;
        if sample.len() < limit {
            let wrapped = registry.page(incarnation, "", limit - sample.len())?;
            sample.extend(
                wrapped
                    .into_iter()
                    .filter(|entry| entry.tenant() <= start.as_str()),
            );
        }
        let created = sample.iter().filter(|entry| entry.created);
        Ok(created
            .map(|entry| template::namespace(incarnation, entry.tenant()))
            .collect())
    }
}
