//! Maintenance: the requests of [`convergent::clean_up`], pinning, and schema updates.

use mz_sink_guest::convergent::{self, Cleanup, CleanupState, Names, Unread};
use mz_sink_guest::{Clock, Error, Http, Level, Log, Maintain};
use serde_json::json;

use crate::client::Trouble;
use crate::namespace_settings::Pinning;
use crate::sink::Turbopuffer;

/// The maximum number of requests to delete tombstones in one call.
const MAX_SWEEPS: usize = 20;

/// The maximum number of tenants of a view whose tombstones are deleted in one call.
const MAX_SWEPT_TENANTS: usize = 100;

impl<H: Http + Clock + Log> Maintain for Turbopuffer<H> {
    fn maintain(&mut self, committed: u64) -> Result<(), Error> {
        if !convergent::is_current(self)? {
            return Ok(());
        }
        // This applies a changed setting, and repeats an attempt that failed.
        for namespace in self.control.incarnations().active.iter().flatten() {
            self.apply_pinning(namespace);
        }
        let cleaned = convergent::clean_up(self, self.epoch, committed);
        cleaned.and(self.update_schemas())
    }
}

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// Applies the configured or inherited pinning to the namespaces of an incarnation, once.
    pub(crate) fn apply_pinning(&mut self, incarnation: &str) {
        if let Some(pinning) = self.config.pinning
            && !self.pinned.contains(incarnation)
            && self.pin(incarnation, pinning)
        {
            self.pinned.insert(incarnation.to_owned());
        }
        // The name of a tenant's namespace begins with that of its incarnation.
        let is_applied = |namespace: &str, pinning| {
            namespace.starts_with(incarnation) && self.pin(namespace, pinning)
        };
        let mut inherited = self.inherited_pinning.borrow_mut();
        inherited.retain(|namespace, pinning| !is_applied(namespace, *pinning));
    }

    /// Returns whether the request has succeeded. A failure is only a warning, because searches still work.
    fn pin(&self, namespace: &str, pinning: Pinning) -> bool {
        let Err(trouble) = self.client.pin(namespace, pinning) else {
            return true;
        };
        let error = trouble.of_idempotent().to_string();
        let fields = [("namespace", namespace), ("error", &error)];
        let message = "failed to apply `pinning`; maintenance will retry";
        self.client.host().log(Level::Warn, message, &fields);
        false
    }
}

impl<H: Http + Clock + Log> Cleanup for Turbopuffer<H> {
    fn cleanup_state(&mut self) -> &mut CleanupState {
        &mut self.cleanup
    }

    fn all_names(&self) -> Vec<Names> {
        let mut known = self.control.incarnations();
        known.active.extend(self.recorded().into_iter().map(Some));
        Names::with_former(&self.names, &known)
    }

    fn candidates(&self) -> Result<Vec<String>, Error> {
        self.all_namespaces()
    }

    fn delete(&self, name: &str, why: Unread) -> Result<(), Error> {
        if self.delete_incarnation(name, false)? {
            let fields = [("namespace", name), ("why", why.why())];
            self.client
                .host()
                .log(Level::Info, "deleted a namespace", &fields);
        }
        Ok(())
    }

    fn sweep(&self, name: &str, committed: u64, before_ms: u64) -> Result<(), Error> {
        let mut result = Ok(());
        for namespace in self.sample_namespaces(name, committed, MAX_SWEPT_TENANTS)? {
            match self.sweep_namespace(&namespace, committed, before_ms) {
                Err(error @ Error::Retryable(_)) => return Err(error),
                swept => result = result.and(swept),
            }
        }
        result
    }
}

impl<H: Http + Clock + Log> Turbopuffer<H> {
    fn sweep_namespace(
        &self,
        namespace: &str,
        committed: u64,
        before_ms: u64,
    ) -> Result<(), Error> {
        // A comparison with null is true, so the second condition on `written_at` is necessary.
        let request = json!({
            "create_namespace": false,
            "delete_by_filter": ["And", [
                ["deleted", "Eq", true],
                ["mz_timestamp", "Lt", committed],
                ["written_at", "NotEq", null],
                ["written_at", "Lt", before_ms],
            ]],
            "delete_by_filter_allow_partial": true,
        });
        let body = request.to_string().into_bytes();
        let mut removed = 0;
        for _ in 0..MAX_SWEEPS {
            let written = self.client.write(namespace, body.clone());
            let written = written.map_err(Trouble::of_idempotent)?;
            removed += written.rows_deleted.unwrap_or(0);
            if written.rows_remaining != Some(true) {
                break;
            }
        }
        if removed > 0 {
            self.client.host().log(
                Level::Info,
                "deleted expired tombstones",
                &[("namespace", namespace), ("rows", &removed.to_string())],
            );
        }
        Ok(())
    }
}
