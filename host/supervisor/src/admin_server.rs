//! Keeps the admin API in sync with the desired state.

use std::sync::Arc;

use mz_sink_admin::{Access, Fleet, Listening, RecentLog, Record, Token};
use mz_sink_config as config;
use mz_sink_config::tenants::{Listing, SinkName, TenantSink};
use mz_sink_health::Activity;
use mz_sink_message::excerpt::MAX_MESSAGE;
use mz_sink_runtime::Failure;

use crate::admin::{self, SinkOperations, deployed};
use crate::monitor::Monitor;
use crate::names::{admin_name, pause_file};
use crate::pause;

/// The admin API's listeners, tokens and operations.
pub struct AdminServer {
    access: Access,
    /// The tokens of the operators. Those of tenants come from their files.
    tokens: Vec<Token>,
    deployments: Arc<SinkOperations>,
    _listening: Vec<Listening>,
    monitor: Monitor,
}

impl Drop for AdminServer {
    fn drop(&mut self) {
        self.deployments.end();
    }
}

impl AdminServer {
    /// Starts listening.
    ///
    /// # Errors
    /// Returns an error if a setting cannot be used.
    pub async fn start(
        settings: &config::Admin,
        deployments: Arc<SinkOperations>,
        log: RecentLog,
    ) -> Result<Self, Failure> {
        let access = Access::default();
        let tokens = admin::tokens(settings)?;
        access.set(tokens.clone());
        Ok(Self {
            _listening: admin::listen(settings, access.clone(), log, &deployments).await?,
            monitor: Monitor::start(&deployments),
            access,
            tokens,
            deployments,
        })
    }

    /// Records the runs of sinks that have just started. Without a record, a process that is killed
    /// after its first commit would pass for a worker on another machine.
    pub(crate) fn record_runs(&self) {
        self.monitor.wake();
    }

    /// Updates sinks and tokens from a listing. Returns the errors of unusable tokens.
    pub fn update(&mut self, listing: &Listing) -> Vec<String> {
        let sinks = listing.sinks.iter();
        let sinks = sinks.map(|(name, sink)| (admin_name(name), sink.as_ref().ok().map(deployed)));
        self.deployments.set(sinks);
        if let Some(deployer) = &self.deployments.deployer {
            deployer.update(listing);
        }
        let mut errors = Vec::new();
        // A file with a token may have been replaced.
        match admin::tokens(&listing.serve.admin) {
            Ok(tokens) => self.tokens = tokens,
            Err(failure) => errors.push(failure.text().to_owned()),
        }
        let mut tokens = self.tokens.clone();
        errors.extend(admin::add_tenant_tokens(&mut tokens, listing));
        self.access.set(tokens);
        errors
    }

    /// Records configuration errors in the status of their sinks.
    pub fn report_errors(
        &self,
        fleet: &Fleet,
        listing: &Listing,
        runs: impl Fn(&SinkName) -> bool,
    ) {
        for (name, sink) in &listing.sinks {
            let Err(error) = sink else { continue };
            let message = error.message().bounded(MAX_MESSAGE);
            let record = record(fleet, name, None);
            record.configured(Err(message.clone()));
            let last = record.progress.last_message();
            // The directory is reread periodically, so record only a changed error.
            if last.is_none_or(|(_, last)| last != message) {
                record.progress.mention("config", message);
            }
            if !runs(name) {
                record.is(Activity::Failed);
            }
        }
    }
}

/// Returns the sink's record, creating it if needed. An invalid sink has no pause file.
pub fn record(fleet: &Fleet, name: &SinkName, sink: Option<&TenantSink>) -> Arc<Record> {
    let own = admin_name(name);
    fleet.get(&own).unwrap_or_else(|| {
        let is_declared = sink.is_some_and(|sink| sink.paused == Some(true));
        let record = Record::new(own, format!("{}.{}", name.tenant, name.sink), is_declared);
        if let Some(file) = sink.and_then(pause_file) {
            record.pause(pause::read(&file));
        }
        fleet.add(record.clone());
        record
    })
}
