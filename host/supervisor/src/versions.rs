//! Which version of a sink its commands use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use mz_sink_admin::Record;
use mz_sink_config::ConfigError;
use mz_sink_config::tenants::{Listing, SinkName, TenantSink};
use mz_sink_runtime::deployment::LoadedComponent;

use crate::env;
use crate::resources::lock;

/// A configuration, with its component if that is loaded. Its file may have been replaced since.
pub type Version = (Arc<TenantSink>, Option<LoadedComponent>);

/// The worker that was started last.
struct Started {
    version: Version,
    /// The version that commands use until the worker has claimed the sink, since it may be
    /// refused.
    previous: Option<Version>,
    record: Arc<Record>,
    initial: (Option<u64>, u64),
}

fn position(record: &Record) -> (Option<u64>, u64) {
    let snapshot = record.progress.snapshot();
    (snapshot.epoch, snapshot.batches)
}

impl Started {
    fn running(&self) -> Option<Version> {
        if position(&self.record) == self.initial {
            self.previous.clone()
        } else {
            Some(self.version.clone())
        }
    }
}

#[derive(Default)]
struct Known {
    started: BTreeMap<SinkName, Started>,
    /// The last valid configuration of each sink.
    desired: BTreeMap<SinkName, Arc<TenantSink>>,
    /// The content of each valid configuration that the reconciler has acted on. It trails
    /// `desired` while a file settles.
    applied: BTreeMap<SinkName, u64>,
    /// The tenants' current grants.
    tenants: Listing,
}

/// The running and the desired versions of all sinks.
#[derive(Default)]
pub struct Versions(Mutex<Known>);

impl Versions {
    /// Takes the desired versions and the grants from a listing.
    pub fn update(&self, listing: &Listing) {
        let known = &mut *lock(&self.0);
        known
            .desired
            .retain(|name, _| listing.sinks.contains_key(name));
        for (name, sink) in &listing.sinks {
            if let Ok(sink) = sink
                && known
                    .desired
                    .get(name)
                    .is_none_or(|desired| desired.written != sink.written)
            {
                known.desired.insert(name.clone(), Arc::new(sink.clone()));
            }
        }
        known.tenants = listing.last_valid_grants(&known.tenants);
    }

    /// Notes that the reconciler has acted on `contents`, except for the `unstable` sinks.
    pub fn set_applied(
        &self,
        mut contents: BTreeMap<SinkName, u64>,
        unstable: &BTreeSet<SinkName>,
    ) {
        let applied = &mut lock(&self.0).applied;
        applied.retain(|name, _| unstable.contains(name));
        contents.retain(|name, _| !unstable.contains(name));
        applied.append(&mut contents);
    }

    /// Whether `sink` is the configuration that the reconciler has acted on last.
    pub fn is_applied(&self, name: &SinkName, sink: &TenantSink) -> bool {
        lock(&self.0).applied.get(name) == Some(&sink.content)
    }

    /// Notes a worker before it runs.
    pub fn start(&self, name: &SinkName, version: Version, record: Arc<Record>) {
        let mut known = lock(&self.0);
        let started = Started {
            previous: known.started.get(name).and_then(Started::running),
            initial: position(&record),
            version,
            record,
        };
        known.started.insert(name.clone(), started);
    }

    /// Notes that no earlier version will run again.
    pub fn forget(&self, name: &SinkName) {
        lock(&self.0).started.remove(name);
    }

    /// The running version, or else the desired one, with the tenant's current grants.
    pub fn get(
        &self,
        name: &SinkName,
        wants_desired: bool,
    ) -> Option<Result<Version, ConfigError>> {
        let known = lock(&self.0);
        let desired = known.desired.get(name)?;
        let regrant = |(sink, loaded): Version| {
            let sink = known.tenants.with_present_grants(name, &sink, env)?;
            Ok((Arc::new(sink), loaded))
        };
        let running = if wants_desired {
            None
        } else {
            known.started.get(name)
        };
        let running = running.and_then(Started::running).map(regrant);
        running
            .filter(Result::is_ok)
            .or_else(|| Some(regrant((desired.clone(), None))))
    }
}
