//! Counts the connections to Materialize that `sessions` does not limit.
//!
//! Key watches are not charged, because only Materialize knows which keys need one.

use std::collections::BTreeMap;

use mz_sink_config::tenants::{Listing, SinkName, TenantSink};
use mz_sink_core::session::KeyCheck;

/// A tenant's connections for the catalog, names and holds.
const SHARED: usize = 6;

/// Upper bounds, because only Materialize knows which keys are proved and need no watch.
#[derive(Clone, Copy, Default)]
struct Connections {
    charged: usize,
    watches: usize,
    shared: usize,
}

/// Returns how many connections the sink can keep open to watch its keys.
pub fn watch_connections(sink: &TenantSink) -> usize {
    if sink.config.source.key_check() != KeyCheck::Watch {
        return 0;
    }
    // A key that is not configured is inferred, and so proved.
    let views = sink.config.source.views();
    views.iter().filter(|view| !view.key.is_empty()).count()
}

impl Connections {
    fn of(sink: &TenantSink) -> Self {
        Self {
            charged: sink.config.source.views().len() + 1,
            watches: watch_connections(sink),
            shared: 0,
        }
    }

    fn add(&mut self, other: Self) {
        self.charged += other.charged;
        self.watches += other.watches;
        self.shared += other.shared;
    }

    /// The connections that remain open if sinks beyond `limit` have to wait.
    fn within(self, limit: usize) -> Self {
        let charged = self.charged.min(limit);
        Self {
            charged,
            watches: self.watches.min(charged.saturating_sub(1)),
            ..self
        }
    }

    fn warning(self, who: &str, limit: usize, file: &str) -> Option<String> {
        let Self {
            charged,
            watches,
            shared,
        } = self;
        let total = charged + watches + shared;
        (watches > 0 && total > limit).then(|| {
            format!(
                "{who} can keep up to {total} connections to Materialize open, although `sessions` \
                 in {file} is {limit}: {charged} within that limit, {watches} for key watches, and up \
                 to {shared} for catalog queries and holds. A duplicated key or a streamed snapshot \
                 briefly needs one more. Allow for them in Materialize's max_connections, or avoid \
                 the watches with keys that Materialize can prove, or with source.key_check = \"trust\""
            )
        })
    }
}

/// A warning for each tenant, and for the process, whose key watches can exceed its `sessions`.
pub(crate) fn warnings(listing: &Listing, runs_here: impl Fn(&SinkName) -> bool) -> Vec<String> {
    let of_process = listing.serve.sessions.max(1);
    let mut tenants = BTreeMap::new();
    for (name, sink) in &listing.sinks {
        let Some(sink) = sink
            .as_ref()
            .ok()
            .filter(|sink| sink.enabled && runs_here(name))
        else {
            continue;
        };
        let own = Connections::of(sink);
        // A sink that needs more by itself is refused.
        if own.charged <= sink.sessions.min(of_process) {
            let shared = Connections {
                shared: SHARED,
                ..Connections::default()
            };
            let (_, sum) = tenants
                .entry(&name.tenant)
                .or_insert((sink.sessions, shared));
            sum.add(own);
        }
    }
    let mut warnings = Vec::new();
    let mut all = Connections::default();
    for (tenant, (limit, sum)) in tenants {
        let sum = sum.within(limit.min(of_process));
        let who = format!("tenant {tenant}");
        let file = format!("tenants/{tenant}.toml");
        warnings.extend(sum.warning(&who, limit, &file));
        all.add(sum);
    }
    warnings.extend(
        all.within(of_process)
            .warning("the process", of_process, "serve.toml"),
    );
    warnings
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::fs;

    use crate::fixtures::{TENANT, one_tenant};

    #[test]
    fn key_watches_beyond_a_limit_are_counted() {
        let views = (0..20).map(|at| format!("{{ object = 'v{at}', key = ['k'] }},"));
        let views = format!("source.views = [{}]", views.collect::<String>());
        let tenant = "tenant acme can keep up to 47 connections to Materialize open, although \
                      `sessions` in tenants/acme.toml is 21: 21 within that limit, 20 for key watches";
        let process = "the process can keep up to 47 connections";
        for (limits, settings, expected) in [
            ((21, 30), "", &[tenant, process][..]),
            ((21, 47), "", &[tenant]),
            ((47, 30), "", &[process]),
            ((20, 30), "", &[]),
            ((21, 30), "enabled = false", &[]),
            ((21, 30), "source.key_check = 'trust'", &[]),
        ] {
            let directory = one_tenant();
            for (file, text) in [
                (
                    "tenants/acme.toml",
                    format!("{TENANT}\nsessions = {}", limits.0),
                ),
                ("serve.toml", format!("sessions = {}", limits.1)),
                ("sinks/acme/a.toml", format!("{settings}\n{views}")),
            ] {
                fs::write(directory.path().join(file), text).unwrap();
            }
            let listing = crate::read_directory(directory.path(), None).unwrap();
            let warnings = super::warnings(&listing, |_| true);
            assert_eq!(warnings.len(), expected.len(), "{settings}: {warnings:?}");
            for (warning, start) in warnings.iter().zip(expected) {
                assert!(warning.starts_with(start), "{warning}");
            }
        }
    }
}
