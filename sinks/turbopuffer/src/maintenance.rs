//! Maintenance: deletes namespaces that nobody reads any more, and old tombstones.
//!
//! A worker that was fenced and does not know it yet may run this code. So each step must be harmless
//! then: see [`Names::unread`](mz_sink_guest::convergent::Names::unread) for namespaces. A tombstone is
//! deleted only when it is older than both the committed frontier and `tombstone_grace`.
//!
//! If a late write creates a namespace again, a later call deletes it again: the listing has every
//! namespace of this sink.

use mz_sink_guest::convergent::{Incarnations, retired_grace, tombstone_grace};
use mz_sink_guest::{Clock, Error, Http, Level, Log, Maintain};
use serde_json::json;

use crate::client::Trouble;
use crate::sink::Turbopuffer;

/// The maximum number of namespaces deleted in one call, and of requests to delete tombstones.
const MAX_DELETED: usize = 50;
const MAX_SWEEPS: usize = 20;

impl<H: Http + Clock + Log> Maintain for Turbopuffer<H> {
    fn maintain(&mut self, committed: u64) -> Result<(), Error> {
        // Another worker may have changed the document since this worker last read it.
        let stored = self.document.read(&self.client)?;
        let is_known = stored.as_ref() == self.control.stored();
        self.control.set(stored);
        if !is_known {
            return Ok(());
        }
        let incarnations = self.control.incarnations();
        self.remove_unread(&incarnations)?;
        for active in incarnations.active.iter().flatten() {
            self.sweep(active, committed)?;
        }
        Ok(())
    }
}

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// Deletes retired incarnations after `retired_grace`, and those of attempts that failed.
    fn remove_unread(&self, incarnations: &Incarnations) -> Result<(), Error> {
        let now_ms = self.client.host().now_ms();
        let grace = retired_grace(&self.config.retired_grace)?;
        let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
        let mut left = MAX_DELETED;
        for names in &self.all_names() {
            for name in self.own_namespaces(names)? {
                let unread = names.unread(&name, incarnations, self.epoch, now_ms, grace_ms);
                let Some(unread) = unread else {
                    continue;
                };
                if left == 0 {
                    return Ok(());
                }
                left -= 1;
                if self.client.delete(&name).map_err(Trouble::of_idempotent)? {
                    self.client.host().log(
                        Level::Info,
                        "deleted a namespace",
                        &[("namespace", &name), ("why", unread.why())],
                    );
                }
            }
        }
        Ok(())
    }

    /// Deletes tombstones that are older than any late write can be.
    fn sweep(&self, namespace: &str, committed: u64) -> Result<(), Error> {
        let Some(grace) = tombstone_grace(self.config.tombstone_grace.as_deref())? else {
            return Ok(());
        };
        let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
        let before_ms = self.client.host().now_ms().saturating_sub(grace_ms);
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
            removed += written.rows_deleted();
            if !written.rows_remaining() {
                break;
            }
        }
        if removed > 0 {
            self.client.host().log(
                Level::Info,
                "removed the documents of rows that were deleted long ago",
                &[("namespace", namespace), ("rows", &removed.to_string())],
            );
        }
        Ok(())
    }
}
