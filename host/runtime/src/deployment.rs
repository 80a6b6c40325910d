//! Combines a configuration with its loaded component, from which workers and commands create their
//! source and their sink.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use mz_sink_checkpoints::Checkpoints;
use mz_sink_config::{ComponentPlace, Config, NewColumns};
use mz_sink_connect::{ConnectOptions, Names};
use mz_sink_core::catalog::{IdentityPolicy, ResolvedObject};
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::other_rows::OtherRows;
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::retry::RetryPolicy;
use mz_sink_core::session::{SessionConfig, ViewConfig};
use mz_sink_core::types::{Envelope, Guarantee};
use mz_sink_driver::Checkpointed;
use mz_sink_http::{HttpClient, RateLimiter, SinkQueue};
use mz_sink_sandbox::{Counts, Engine, Inspection, PluginOptions, PluginSink, SinkComponent};
use mz_sink_scheduler::Share;

use crate::capabilities::{self, CAPABILITIES};
use crate::failure::Failure;
use crate::last_failure::FailureFile;
use crate::materialize::Materialize;
use crate::sandbox::Sandboxed;
use crate::state::State;
use crate::verify::Suspicions;
use crate::{checkpoints, declared_columns, fetch, load, previous_rows, spec};

/// A sandboxed sink paired with the store of its checkpoint.
pub type DeployedSink = Checkpointed<Sandboxed, Checkpoints>;

/// A sink's quota usage, its tenant's CPU share, and its tenant's HTTP rate limiter.
pub type Accounting = (Counts, Share, RateLimiter);

/// A loaded component and its metadata.
pub type LoadedComponent = (SinkComponent, Inspection);

/// A sink with its configuration and its component.
pub struct Deployment {
    /// The configuration. Its `[sink]` table is valid for the component.
    pub config: Config,
    /// The component's metadata.
    pub inspection: Inspection,
    /// The quotas that sinks created from this deployment are charged to.
    pub accounting: Option<Accounting>,
    /// Catalog objects that are already resolved. Sources created from this deployment use them
    /// instead of querying the catalog.
    pub(crate) known_objects: Vec<ResolvedObject>,
    /// The reports by this deployment's sinks that their target may differ from its views.
    pub(crate) suspicions: Arc<Suspicions>,
    state: OnceLock<State>,
    failures: OnceLock<Arc<FailureFile>>,
    /// The quotas and pauses that the sinks of this deployment share.
    pub(crate) http_queue: Arc<SinkQueue>,
    component: SinkComponent,
    connect: ConnectOptions,
}

impl Deployment {
    /// Loads the component, using `engine` if one is given. Opens no connection unless the
    /// component has to be fetched from a registry.
    ///
    /// # Errors
    /// Returns an error if the component, the configuration or the password cannot be used.
    pub async fn load(
        component: &ComponentPlace,
        config: Config,
        engine: Option<&Engine>,
    ) -> Result<Self, Failure> {
        Self::with(load_component(component, &config, engine).await?, config)
    }

    /// Creates a deployment from a component that was already loaded and checked against `config`.
    ///
    /// # Errors
    /// Returns an error if the password cannot be used, or the source cannot provide the previous
    /// rows that the sink asks for.
    pub fn with(
        (component, inspection): LoadedComponent,
        mut config: Config,
    ) -> Result<Self, Failure> {
        if config.other_rows().is_none() && spec::never_deletes(&inspection) {
            config.set_other_rows(OtherRows::Keep);
        }
        crate::state::keep_by_default(&mut config);
        previous_rows::check(&config, &inspection)?;
        spec::check_histories(&config, &inspection)?;
        checkpoints::check_other_rows(&config, &inspection)?;
        let connect = connect_options(&config)?;
        let http_queue = Arc::new(SinkQueue::new(
            &config.limits.http_rate.quota,
            spec::mode(&config, &inspection).waits_out_throttling(),
        ));
        Ok(Self {
            config,
            inspection,
            accounting: None,
            known_objects: Vec::new(),
            suspicions: Arc::default(),
            state: OnceLock::new(),
            failures: OnceLock::new(),
            http_queue,
            component,
            connect,
        })
    }

    /// Creates a sandboxed sink with its granted capabilities. Reads the secrets.
    ///
    /// # Errors
    /// Returns an error if a grant, a secret or the checkpoint store cannot be used.
    pub fn sink(&self) -> Result<DeployedSink, Failure> {
        let mut sink = self.unrecorded_sink()?;
        sink.sink.0.set_recorder(self.failures());
        if self.can_read_back() {
            let handler = self.suspicions.clone().handler(self.state()?.clone());
            sink.sink.0.findings().on_suspicion(handler);
        }
        if self
            .inspection
            .declaration
            .diagnoses_runs
            .holds(&self.config.sink)
        {
            sink.sink.0.diagnose_before_first_rows();
        }
        Ok(sink)
    }

    pub(crate) fn failures(&self) -> Arc<FailureFile> {
        let open = || Arc::new(FailureFile::new(&self.config));
        self.failures.get_or_init(open).clone()
    }

    /// Creates a sink whose errors are not recorded as the last failure, for calls that are
    /// expected to fail.
    pub fn unrecorded_sink(&self) -> Result<DeployedSink, Failure> {
        let config = &self.config;
        let mut sink = PluginSink::new(
            self.component.clone(),
            PluginOptions {
                limits: load::limits(config),
                capabilities: capabilities::configure(config)?,
                sink_id: config.sink_id.clone(),
                config_json: load::sink_settings(config, &self.inspection.config_schema),
            },
        );
        sink.set_pairs_rows(self.pairs_rows());
        sink.set_typed_values(self.has_typed_values());
        sink.capabilities_mut()
            .update(|http: &mut HttpClient| http.set_queue(self.http_queue.clone()));
        if self
            .inspection
            .declaration
            .ignores_response_bodies
            .holds(&config.sink)
        {
            sink.capabilities_mut()
                .update(HttpClient::make_bodies_optional);
        }
        if let Some(declaration) = declared_columns::of(&self.inspection)? {
            let envelope = previous_rows::envelope(config, &self.inspection);
            sink.set_declaration(declaration, envelope);
        }
        if let Some((counts, processor, limiter)) = self.accounting.clone() {
            sink.join_others(counts, processor);
            let capabilities = sink.capabilities_mut();
            capabilities.update(|http: &mut HttpClient| http.set_tenant_limiter(limiter));
        }
        let mut sink = checkpoints::attach(Sandboxed(sink), config, &self.inspection)?;
        sink.state = Some(Arc::new(self.state()?.clone()));
        Ok(sink)
    }

    /// Returns the state (ledger and dead letters) that all sinks created from this deployment
    /// share.
    pub fn state(&self) -> Result<&State, Failure> {
        if let Some(state) = self.state.get() {
            return Ok(state);
        }
        let state = State::new(&self.config, &self.inspection, self.spec())?;
        Ok(self.state.get_or_init(|| state))
    }

    /// Reads the text of the sink's checkpoint, if it has one.
    pub async fn stored_checkpoint(&self) -> Result<Option<String>, Failure> {
        let mut source = self.source();
        let mut sink = self.sink()?;
        let standing = mz_sink_driver::standing(&mut source, &mut sink, &self.session()).await;
        let standing = standing.map_err(|error| Failure::of_session(&error))?;
        Ok(standing.stored)
    }

    /// Returns the loaded component, so that another deployment can reuse it.
    pub fn loaded(&self) -> LoadedComponent {
        (self.component.clone(), self.inspection.clone())
    }

    /// Creates an unconnected source.
    pub fn source(&self) -> Materialize {
        let password_file = self.config.materialize.password_file.clone();
        let mut source = Materialize::new(self.connect.clone(), password_file);
        source.allowed_objects = self.config.allowed_objects();
        source.known_objects.clone_from(&self.known_objects);
        source.memory_budget = Some(self.config.memory_budget());
        source
    }

    /// Returns the catalog objects that were looked up for `--from`, so that a run need not look
    /// them up again. Returns an empty list if that lookup is too old or does not match the
    /// configured names.
    pub(crate) fn prefetched_objects(&self) -> Vec<ResolvedObject> {
        const MAX_AGE: Duration = Duration::from_secs(10);
        match (&self.config.provenance.lookup, self.spec().object_names()) {
            (Some((at, objects)), Ok(names))
                if at.elapsed() < MAX_AGE && names.len() == objects.len() =>
            {
                let reused = names
                    .iter()
                    .zip(objects)
                    .map(|(name, found)| name.reuse(found));
                reused.collect::<Option<_>>().unwrap_or_default()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the description of the sink.
    pub fn spec(&self) -> SinkSpec {
        spec::resolve(&self.config, &self.inspection)
    }

    pub(crate) fn mode(&self) -> DeliveryMode {
        spec::mode(&self.config, &self.inspection)
    }

    /// Returns whether the sink computes embeddings, and can do so before a repair claims it.
    pub(crate) fn prepares_repairs(&self) -> bool {
        let declaration = &self.inspection.declaration;
        let settings = &self.config.sink;
        let has_work =
            declaration.embeddings.is_none() || !declaration.embeddings_in(settings).is_empty();
        declaration.prepares_repairs.holds(settings) && has_work
    }

    /// Returns whether the sink receives each change together with its previous row.
    pub(crate) fn pairs_rows(&self) -> bool {
        previous_rows::pairs_rows(&self.config, &self.inspection)
    }

    /// Returns the `target.other_rows` setting.
    pub fn other_rows(&self) -> Option<OtherRows> {
        self.config.other_rows()
    }

    /// Returns whether the target has rows of other writers, which must be kept.
    pub fn shares_target(&self) -> bool {
        self.other_rows() == Some(OtherRows::Keep)
    }

    /// Returns whether an extra row in the target may belong to another writer. This is the case
    /// for a leased sink whose `target.other_rows` is unset or `refuse`.
    pub(crate) fn has_unknown_writers(&self) -> bool {
        self.mode().is_leased() && matches!(self.other_rows(), None | Some(OtherRows::Refuse))
    }

    pub(crate) fn can_read_back(&self) -> bool {
        self.component.has_read_back()
    }

    pub(crate) fn has_typed_values(&self) -> bool {
        spec::value_form(&self.config, &self.inspection).is_typed()
    }

    /// Builds the configuration of the protocol core.
    pub fn session(&self) -> SessionConfig {
        let config = &self.config;
        let inspection = &self.inspection;
        let has_maintenance = self.component.has_maintenance();
        let envelope = previous_rows::envelope(config, inspection);
        // Decide whether to tell the sink its key. A sink that asks for the upsert envelope assumes one
        // change per key value, so it gets no key if it is forced to use the diff envelope. An event
        // sink always gets the key, which only tells it which changes must stay in order.
        let has_key = inspection.envelope == Envelope::Diff
            || envelope == Envelope::Upsert
            || inspection.guarantee == Guarantee::AtLeastOnce;
        let views = config.source.views().into_iter().map(|view| ViewConfig {
            object: view.object.label().into(),
            name: view.name,
            key: if has_key { view.key } else { Vec::new() },
        });
        SessionConfig {
            sink_id: config.sink_id.clone(),
            component_digest: inspection.digest.clone(),
            views: views.collect(),
            envelope,
            guarantee: inspection.guarantee,
            netted: inspection.netted && inspection.envelope == Envelope::Upsert,
            cluster: config.materialize.cluster.clone(),
            up_to: config.source.up_to,
            allow_short_retention: config.source.allows_short_retention(),
            identity: IdentityPolicy {
                refollow: config.source.refollow,
                ignore_new_columns: config.source.on_new_columns == NewColumns::Ignore,
            },
            on_key_violation: config.source.on_key_violation,
            on_failure: config.retry.on_failure,
            commit_interval: config.commit.interval,
            idle_commit_interval: config.commit.idle_interval,
            max_commit_bytes: config.commit.max_bytes as usize,
            memory_bytes: config.buffer.memory as usize,
            spill_bytes: config.buffer.spill,
            maintenance_interval: has_maintenance.then_some(config.commit.maintenance_interval),
            retry: RetryPolicy {
                attempts: config.retry.attempts,
                min_backoff: config.retry.min_backoff,
                max_backoff: config.retry.max_backoff,
                reset_after: config.retry.reset_after,
            },
            stop_within: config.limits.stop_within,
            take_over_after: None,
        }
    }
}

/// Loads and inspects a component, and validates the `[sink]` table against its schema.
///
/// # Errors
/// Returns an error if the component or the `[sink]` table cannot be used.
pub async fn load_component(
    component: &ComponentPlace,
    config: &Config,
    engine: Option<&Engine>,
) -> Result<LoadedComponent, Failure> {
    CAPABILITIES.check_sections(config)?;
    let (file, _temporary) = fetch::scoped(component, Some(config)).await?;
    let component = load::component(&file, config, engine)?;
    let inspection = component
        .inspect()
        .await
        .map_err(|e| Failure::usage("component", e.message()))?;
    config.check_sink(&inspection.config_schema)?;
    declared_columns::check(config, &inspection)?;
    Ok((component, inspection))
}

/// Builds the connection options for Materialize.
///
/// # Errors
/// Returns an error if the URL or the password cannot be used.
pub fn connect_options(config: &Config) -> Result<ConnectOptions, Failure> {
    let password = config.materialize_password()?;
    ConnectOptions::parse(Names::materialize(), &config.materialize.url, password)
        .map_err(|e| Failure::from(config.refused_url(e.message())))
}

/// Validates the settings that the config crate cannot check itself: the capability sections and
/// the Materialize URL. Reads no secrets.
pub fn check_operator_settings(config: &Config) -> Result<(), mz_sink_config::ConfigError> {
    capabilities::CAPABILITIES.check_sections(config)?;
    mz_sink_redis::check_settings(config)?;
    let options = ConnectOptions::parse(Names::materialize(), &config.materialize.url, None);
    options
        .map(drop)
        .map_err(|error| config.refused_url(error.message()))
}
