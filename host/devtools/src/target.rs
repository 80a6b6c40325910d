//! The sink under test, and the target of each run.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mz_sink_config::{ComponentPlace, Config, Emulator, PostgresConnection};
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::evolution::SchemaPolicy;
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::types::View;
use mz_sink_kit::{DeclaredTable, Facts, Target};
use mz_sink_runtime::deployment::load_component;
use mz_sink_runtime::previous_rows::{envelope, pairs_rows};
use mz_sink_runtime::spec;
use mz_sink_runtime::{Failure, Sandboxed, capabilities, load};
use mz_sink_sandbox::interpose::Interposer;
use mz_sink_sandbox::{Capabilities, Limits, PluginOptions, PluginSink, SinkComponent};

use crate::emulation::{Emulation, Server};
use crate::read_back::{ReadableSink, Reader};
use crate::{declared, hooks};

/// The time limits of one call. A run needs a fraction of this.
const CALL: Duration = Duration::from_secs(30);
const CPU: Duration = Duration::from_secs(20);

/// A real target may be remote, and get one request for each row of a full call.
const CALL_TO_REAL_TARGET: Duration = Duration::from_secs(240);

/// The idle timeout of transactions, so that a new worker does not wait long for a stalled one.
const TRANSACTION: Duration = Duration::from_secs(1);

/// The same for a COPY, which counts as one statement.
const STATEMENT: Duration = Duration::from_secs(3);

/// The limit on both if the configuration sets them, because each frozen worker costs that long.
const LONGEST_POSTGRES_TIMEOUT: Duration = Duration::from_secs(20);

/// A sink under test.
pub struct SinkUnderTest {
    component: SinkComponent,
    name: String,
    facts: Facts,
    mode: DeliveryMode,
    can_retire: bool,
    schema_policy: SchemaPolicy,
    config_schema: String,
    tables: Vec<DeclaredTable>,
    emulation: Emulation,
    scenarios: Option<PathBuf>,
}

/// Where one run writes.
pub struct RunTarget {
    run: String,
    config: Config,
    capabilities: Capabilities,
    servers: Arc<Vec<Server>>,
}

impl SinkUnderTest {
    /// Loads the component and its configuration.
    pub async fn prepare(
        place: &ComponentPlace,
        file: &Path,
        target: Option<Emulator>,
    ) -> Result<Self, Failure> {
        Self::of(place, Emulation::read(file, target)?).await
    }

    /// Like [`Self::prepare`], with a configuration that was read already.
    pub async fn of(place: &ComponentPlace, emulation: Emulation) -> Result<Self, Failure> {
        let config = emulation.config()?;
        let engine = load::development_engine(&config)?;
        let (component, inspection) = load_component(place, &config, Some(&engine)).await?;
        let SinkSpec {
            mode,
            schema: schema_policy,
            ..
        } = spec::resolve(&config, &inspection);
        let seeds = config.test.seed.is_some();
        if seeds && !schema_policy.shares_target() {
            let message = "needs a leased sink with `target.other_rows = \"keep\"`";
            return Err(config.wrong("test.seed", message).into());
        }
        Ok(Self {
            tables: declared::tables(&config, &inspection)?,
            name: format!("{} {}", inspection.name, inspection.version),
            mode,
            can_retire: component.has_retirement(),
            schema_policy,
            facts: Facts {
                never_deletes: spec::never_deletes(&inspection),
                removes_target: inspection.declaration.removes_target,
                seeds,
                pairs_rows: pairs_rows(&config, &inspection),
                guarantee: inspection.guarantee,
                envelope: envelope(&config, &inspection),
                netted: inspection.netted,
                has_maintenance: component.has_maintenance(),
                digest: inspection.digest,
            },
            config_schema: inspection.config_schema,
            component,
            emulation,
            scenarios: config.test.scenarios,
        })
    }

    /// The sink's name and version.
    pub fn name(&self) -> String {
        if self.mode.is_leased() {
            format!(
                "{} (leased: not tested with requests delayed past the lease)",
                self.name
            )
        } else {
            self.name.clone()
        }
    }

    /// The directory with scenarios of the author.
    pub fn scenarios(&self) -> Option<&Path> {
        self.scenarios.as_deref()
    }
}

impl Target for SinkUnderTest {
    type Sink = ReadableSink;
    type Place = RunTarget;

    fn facts(&self) -> &Facts {
        &self.facts
    }

    fn schema_policy(&self) -> SchemaPolicy {
        self.schema_policy.clone()
    }

    fn declared_tables(&self) -> &[DeclaredTable] {
        &self.tables
    }

    fn is_leased(&self) -> bool {
        self.mode.is_leased()
    }

    async fn seed(
        &self,
        place: &RunTarget,
        views: &[(View, serde_json::Value)],
    ) -> Result<(), String> {
        let command = place.config.test.seed.as_deref().unwrap_or_default();
        let seeded = hooks::run_with_records(command, views).await;
        seeded.map_err(|error| format!("test.seed: {error}"))
    }

    fn can_retire(&self) -> bool {
        self.can_retire
    }

    async fn place(&self, run: &str) -> Result<RunTarget, String> {
        let refused = |error: Failure| error.text().to_owned();
        let (mut config, servers) = self.emulation.start(run).await.map_err(refused)?;
        config.postgres.values_mut().for_each(shorten_timeouts);
        let mut capabilities = capabilities::configure(&config).map_err(refused)?;
        if self.mode.waits_out_throttling() {
            capabilities::retry_throttled(&mut capabilities);
        }
        Ok(RunTarget {
            run: run.into(),
            capabilities,
            config,
            servers: Arc::new(servers),
        })
    }

    async fn prepare(&self, place: &RunTarget, views: &[View]) -> Result<(), String> {
        match &place.config.test.prepare {
            None => Ok(()),
            Some(command) => hooks::run_with_views(command, views)
                .await
                .map_err(|error| format!("test.prepare: {error}")),
        }
    }

    async fn clean(&self, place: &RunTarget, views: &[View]) -> bool {
        match &place.config.test.clean {
            None => false,
            Some(command) => hooks::run_with_views(command, views).await.is_ok(),
        }
    }

    fn sink(
        &self,
        place: &RunTarget,
        interposer: Arc<dyn Interposer>,
    ) -> Result<ReadableSink, String> {
        let config = &place.config;
        let limits = load::limits(config);
        let call = if self.is_new(place) {
            CALL
        } else {
            CALL_TO_REAL_TARGET
        };
        // A limit that the configuration sets applies as it is, because errors advise raising it.
        let default = Limits::default();
        let shortened = |limit, default, short| if limit == default { short } else { limit };
        let mut sink = PluginSink::new(
            self.component.clone(),
            PluginOptions {
                limits: Limits {
                    call_timeout: shortened(limits.call_timeout, default.call_timeout, call),
                    idle_timeout: shortened(limits.idle_timeout, default.idle_timeout, call),
                    cpu_timeout: shortened(limits.cpu_timeout, default.cpu_timeout, CPU),
                    ..limits
                },
                capabilities: place.capabilities.clone(),
                sink_id: self.sink_id(place),
                config_json: load::sink_settings(config, &self.config_schema),
            },
        );
        sink.set_pairs_rows(self.facts.pairs_rows);
        let is_typed = self.schema_policy.value_form().is_typed();
        sink.set_typed_values(is_typed);
        if let Some(declaration) = &self.schema_policy.columns {
            sink.set_declaration(declaration.clone(), self.facts.envelope);
        }
        sink.interpose(interposer);
        let reader = match &config.test.read {
            Some(command) => Reader::Command {
                command: command.clone(),
                is_typed,
            },
            None => Reader::Sink(place.servers.clone()),
        };
        Ok(ReadableSink::new(Sandboxed(sink), reader))
    }

    fn view_name(&self, place: &RunTarget, view: &str) -> String {
        if self.is_new(place) {
            view.into()
        } else {
            format!("{}_{view}", place.run)
        }
    }

    fn sink_id(&self, place: &RunTarget) -> String {
        format!("{}-{}", place.config.sink_id, place.run)
    }

    fn is_new(&self, place: &RunTarget) -> bool {
        place.config.emulates_target()
            && place.config.postgres.is_empty()
            && place.config.capability_names().next().is_none()
    }
}

/// Errors advise raising these timeouts, so a configured one counts.
fn shorten_timeouts(connection: &mut PostgresConnection) {
    let default = PostgresConnection::default();
    let shorten = |timeout: &mut Duration, default, short| {
        *timeout = if *timeout == default {
            short
        } else {
            LONGEST_POSTGRES_TIMEOUT.min(*timeout)
        };
    };
    shorten(
        &mut connection.idle_timeout,
        default.idle_timeout,
        TRANSACTION,
    );
    shorten(
        &mut connection.statement_timeout,
        default.statement_timeout,
        STATEMENT,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_can_raise_the_timeouts_of_postgresql() {
        for (configured, expected) in [(300, [1, 3]), (2, [2, 2]), (10, [10, 10]), (900, [20, 20])]
        {
            let mut connection = PostgresConnection {
                idle_timeout: Duration::from_secs(configured),
                statement_timeout: Duration::from_secs(configured),
                ..PostgresConnection::default()
            };
            shorten_timeouts(&mut connection);
            let timeouts = [connection.idle_timeout, connection.statement_timeout];
            assert_eq!(timeouts, expected.map(Duration::from_secs));
        }
    }
}
