//! Prepares sinks as `serve` does, without creating their state or running a command for a secret.
//!
//! `plan` often lacks the secrets and certificates of `serve`, so an error in the step that reads
//! them is a warning.

use mz_sink_config::tenants::{Listing, SinkName, TenantSink};
use mz_sink_runtime::deployment::{self, LoadedComponent};
use mz_sink_runtime::preparation::{self, Level};
use mz_sink_runtime::{Config, Deployment, Failure, fetch, load};
use mz_sink_sandbox::{Engine, EngineOptions};

use crate::{resources, sessions};

/// The parameters of a URL that name files.
const CERTIFICATES: [&str; 3] = ["sslrootcert=", "sslcert=", "sslkey="];

/// Returns the errors and the warnings of a directory and of all its sinks.
pub async fn review(listing: &Listing) -> Result<(Vec<String>, Vec<String>), Failure> {
    let mut run = DryRun::new(listing, listing, super::config_errors(listing))?;
    for (name, sink) in &listing.sinks {
        let Ok(sink) = sink else { continue };
        // A directory must remain valid on a machine without access to its registries.
        match fetch::scoped(&sink.component, Some(&run.config(name, sink))).await {
            Ok(_) => drop(run.prepare(name, sink).await),
            Err(failure) => run.warnings.push(format!("{name} is unchecked: {failure}")),
        }
    }
    Ok((run.errors, run.warnings))
}

pub(super) struct DryRun<'a> {
    engine: Engine,
    /// The directory of `serve`, if this user can share its cache.
    live: Option<&'a Listing>,
    pub(super) errors: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl<'a> DryRun<'a> {
    /// Compiles into the cache of `now` if possible, so that `serve` starts faster.
    pub fn new(now: &'a Listing, new: &Listing, errors: Vec<String>) -> Result<Self, Failure> {
        let open = |_| resources::new_engine(&now.serve, None).ok();
        let shared = (tempfile::tempfile_in(&now.serve.cache_dir).ok()).and_then(open);
        // The user's cache says nothing about the directory, so a refused one must not fail the plan.
        let uncached = |failure| {
            tracing::warn!("compiling without a cache: {failure}");
            load::new_engine(EngineOptions::default()).map_err(|_| failure)
        };
        Ok(Self {
            live: shared.is_some().then_some(now),
            engine: shared.map_or_else(|| load::engine(None, None).or_else(uncached), Ok)?,
            errors,
            warnings: sessions::warnings(new, |_| true),
        })
    }

    fn config(&self, name: &SinkName, sink: &TenantSink) -> Config {
        let mut config = sink.config.clone();
        config.component.cache_dir = None;
        config.component.fetched_dir = self.live.map(|live| live.serve.fetched_dir(&name.tenant));
        config
    }

    pub async fn load(&self, name: &SinkName, of: &TenantSink) -> Result<LoadedComponent, Failure> {
        deployment::load_component(&of.component, &self.config(name, of), Some(&self.engine)).await
    }

    /// Records the errors and warnings of a sink, and returns its component if that loads.
    pub async fn prepare(&mut self, name: &SinkName, sink: &TenantSink) -> Option<LoadedComponent> {
        let loaded = self.load(name, sink).await;
        let component = loaded.as_ref().ok().cloned();
        match loaded.and_then(|loaded| self.judge(name, &sink.config, loaded)) {
            Ok(()) => {}
            Err(failure) if sink.enabled => self.errors.push(format!("{name}: {failure}")),
            Err(failure) => self.warnings.push(format!("{name} (disabled): {failure}")),
        }
        component
    }

    fn judge(
        &mut self,
        name: &SinkName,
        config: &Config,
        loaded: LoadedComponent,
    ) -> Result<(), Failure> {
        let mut offline = config.clone();
        let _scratch = preparation::use_scratch_folder(&mut offline)?;
        let source = &mut offline.materialize;
        source.password_env = None;
        source.password_file = None;
        if let Some((address, query)) = source.url.split_once('?') {
            let names_file = |pair: &str| CERTIFICATES.iter().any(|name| pair.starts_with(name));
            let others = Vec::from_iter(query.split('&').filter(|pair| !names_file(pair)));
            source.url = format!("{address}?{}", others.join("&"));
        }
        deployment::check_operator_settings(&offline)?;
        let deployment = Deployment::with(loaded, offline)?;
        for warning in preparation::verdict(preparation::findings(&deployment, Level::Warning))? {
            self.warnings.push(format!("{name}: {warning}"));
        }
        if let Err(error) = self.read_secrets(name, config, &deployment) {
            let warning = format!("{name} cannot start in this environment: {error}");
            self.warnings.push(warning);
        }
        Ok(())
    }

    /// Reads the secrets of `config`, and warns of those that come from a command or a pipe. Reading a
    /// pipe could block, or take the value that is meant for `serve`.
    fn read_secrets(
        &mut self,
        name: &SinkName,
        config: &Config,
        offline: &Deployment,
    ) -> Result<(), Failure> {
        let mut unread = Vec::new();
        match &config.materialize.password_file {
            Some(file) if file.exists() && !file.is_file() => {
                unread.push("materialize.password_file")
            }
            _ => drop(deployment::connect_options(config)?),
        }
        let (skipped, others): (Vec<_>, Vec<_>) = (config.secret_sources.iter())
            .partition(|(secret, source)| source.command.is_some() || config.is_piped(secret));
        unread.extend(skipped.iter().map(|(secret, _)| secret.as_str()));
        if !unread.is_empty() {
            self.warnings.push(format!(
                "{name} has unchecked secrets, because `plan` runs no command and reads no pipe: {}",
                unread.join(", ")
            ));
        }
        if skipped.is_empty() {
            return offline.sink().map(drop);
        }
        Ok(others
            .iter()
            .try_for_each(|(secret, _)| config.secret(secret).map(drop))?)
    }
}
