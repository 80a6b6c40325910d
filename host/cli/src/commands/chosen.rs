//! The arguments that name a sink.

use std::path::PathBuf;

use mz_sink_runtime::last_run::LastRun;
use mz_sink_runtime::{Builtin, Failure};
use mz_sink_supervisor::locate::{self, LocatedSink};

use crate::commands::endpoints::Endpoints;
use crate::commands::overrides::{OverrideArguments, SummarizedSink};
use crate::commands::remote::{ProcessArguments, ServedSink};
use crate::commands::{component, remote};
use crate::config::{ComponentPlace, Config};

/// A sink that is named, or derived from `--from` and `--to`.
#[derive(clap::Args)]
pub struct ChosenSink {
    #[command(flatten)]
    named: NamedSink,
    #[command(flatten)]
    endpoints: Endpoints,
}

impl ChosenSink {
    /// The name, if the request should go to a running process.
    pub fn running(&self) -> Option<&str> {
        let name = locate::as_name(self.named.component.as_ref()?)?;
        let is_bare = self.named.scope.is_empty() && !self.endpoints.is_given();
        (is_bare && remote::is_running(name)).then_some(name)
    }

    /// The name, if the arguments select a sink of `serve` or a running one by its name.
    pub fn served_name(&self) -> Option<&str> {
        let NamedSink { component, scope } = &self.named;
        let name = (scope.sink.as_deref()).or(component.as_ref().and_then(locate::as_name));
        if scope.is_named(component.as_ref(), &self.endpoints) {
            name
        } else {
            None
        }
    }

    /// As [`Scope::on_server`].
    ///
    /// # Errors
    /// As [`Scope::on_server`].
    pub fn on_server(&self, server: &ProcessArguments) -> Result<Option<ServedSink>, Failure> {
        let NamedSink { component, scope } = &self.named;
        scope.on_server(component.as_ref(), self.endpoints.is_given(), server)
    }

    /// The component and its configuration.
    ///
    /// # Errors
    /// Returns an error if the sink is not found, or its configuration cannot be used.
    pub fn find(&self) -> Result<(ComponentPlace, Config), Failure> {
        let (sink, _) = self.summarized()?;
        Ok((sink.component()?, sink.config))
    }

    /// The sink, and what its flags have derived and granted.
    ///
    /// # Errors
    /// As [`Self::find`].
    pub fn summarized(&self) -> Result<SummarizedSink, Failure> {
        let NamedSink { component, scope } = &self.named;
        scope.summarized(component.as_ref(), &self.endpoints)
    }

    /// The last run on this machine, for a sink whose configuration cannot be derived or found.
    pub fn last_run(&self) -> Option<LastRun> {
        let NamedSink { component, scope } = &self.named;
        if !scope.is_named(component.as_ref(), &self.endpoints) {
            let flags = self.endpoints.identity(
                component.as_ref(),
                scope.config.as_deref(),
                &scope.overrides,
            );
            return LastRun::with_flags(&flags?);
        }
        if !scope.is_empty() {
            return None;
        }
        let name = locate::as_name(component.as_ref()?)?;
        LastRun::with_id(name.strip_prefix("run/").unwrap_or(name))
    }

    /// As [`OverrideArguments::with_all_missing`].
    pub fn with_all_missing(&self, error: Failure) -> Failure {
        let NamedSink { component, scope } = &self.named;
        scope
            .overrides
            .with_all_missing(error, component.as_ref(), scope.config.as_deref())
    }
}

impl From<NamedSink> for ChosenSink {
    fn from(named: NamedSink) -> Self {
        Self {
            named,
            endpoints: Endpoints::default(),
        }
    }
}

/// A sink that is configured or running.
#[derive(Clone, clap::Args)]
pub struct NamedSink {
    #[arg(value_name = "SINK", help = component::HELP, conflicts_with = "sink", value_parser = component::argument())]
    component: Option<ComponentPlace>,
    #[command(flatten)]
    scope: Scope,
}

/// Where to look for a sink.
#[derive(Clone, clap::Args)]
pub struct Scope {
    /// The configuration file. Default: `mz-wasm-sink.toml` next to the component, or in the
    /// working directory.
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Look up the sink in this `serve` configuration directory.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "config")]
    config_dir: Option<PathBuf>,
    /// The sink name, as an alternative to the positional argument.
    #[arg(long, value_name = "TENANT/NAME", conflicts_with = "config")]
    sink: Option<String>,
    #[command(flatten)]
    overrides: OverrideArguments,
}

impl Scope {
    /// Whether none of these options is given.
    pub fn is_empty(&self) -> bool {
        self.config.is_none()
            && self.config_dir.is_none()
            && self.sink.is_none()
            && self.overrides.is_empty()
    }

    /// Whether `--sink` is given.
    pub fn names_sink(&self) -> bool {
        self.sink.is_some()
    }

    /// The sink on `server`, unless the command runs locally. `is_local` says that other options
    /// name local files or endpoints. MZ_WASM_SINK_URL applies only to a name that is not found
    /// locally, because scripts that predate it in these commands may have it set.
    ///
    /// # Errors
    /// Returns an error if the options conflict, or as [`ServedSink::connect`].
    pub fn on_server(
        &self,
        argument: Option<&ComponentPlace>,
        is_local: bool,
        server: &ProcessArguments,
    ) -> Result<Option<ServedSink>, Failure> {
        if !server.is_given() {
            return Ok(None);
        }
        let is_local = is_local
            || self.config.is_some()
            || self.config_dir.is_some()
            || !self.overrides.is_empty();
        let name = self.sink.as_deref().or(argument.and_then(locate::as_name));
        let is_unknown = || {
            self.find(argument)
                .is_err_and(|failure| failure.code() == "unknown-sink")
        };
        let name = if is_local { None } else { name };
        match name {
            Some(name) if server.is_explicit() || is_unknown() => {
                ServedSink::connect(server, name).map(Some)
            }
            None if server.is_explicit() => Err(Failure::usage(
                "arguments",
                "--server and --socket need the sink's name, and cannot be combined with files, \
                 --from or --set",
            )
            .advise("pass NAME or TENANT/NAME")),
            _ => Ok(None),
        }
    }

    /// Whether the sink is looked up by its name, so that flags cannot change it.
    fn is_named(&self, argument: Option<&ComponentPlace>, endpoints: &Endpoints) -> bool {
        let name = if endpoints.is_given() {
            None
        } else {
            argument.and_then(locate::as_name)
        };
        self.config_dir.is_some()
            || self.sink.is_some()
            || name.is_some_and(|name| Builtin::named(name).is_none())
    }

    /// `--sink-id` as a filter of dead letters. A sink that is looked up by its name keeps its id.
    pub fn sink_id_filter(
        &mut self,
        argument: Option<&ComponentPlace>,
        endpoints: &Endpoints,
        server: &ProcessArguments,
    ) -> Option<String> {
        if self.is_named(argument, endpoints) || server.is_explicit() {
            self.overrides.sink_id.take()
        } else {
            self.overrides.sink_id.clone()
        }
    }

    /// Derives the sink from `endpoints` if they are given, and otherwise finds it.
    ///
    /// # Errors
    /// Returns an error if it is not found, or its configuration cannot be used.
    pub fn summarized(
        &self,
        argument: Option<&ComponentPlace>,
        endpoints: &Endpoints,
    ) -> Result<SummarizedSink, Failure> {
        if !endpoints.is_given() && self.overrides.is_empty() {
            return Ok((self.locate(argument)?, Vec::new()));
        }
        if self.is_named(argument, endpoints) {
            let text = "--from, --set, --secret, --allow and --sink-id cannot be combined with a sink's \
                        name, --config-dir or --sink";
            let failure = Failure::usage("arguments", text);
            return Err(failure.advise("pass its component or file instead"));
        }
        match endpoints.derive(argument, &self.overrides)? {
            Some(sink) => Ok(sink),
            None => self.overrides.load(argument, self.config.as_deref()),
        }
    }

    /// Finds the sink.
    ///
    /// # Errors
    /// Returns an error if it is not found, or its configuration cannot be used.
    pub fn find(&self, argument: Option<&ComponentPlace>) -> Result<LocatedSink, Failure> {
        Ok(self.summarized(argument, &Endpoints::default())?.0)
    }

    fn locate(&self, argument: Option<&ComponentPlace>) -> Result<LocatedSink, Failure> {
        let directory = self.config_dir.as_deref();
        match (&self.sink, directory, argument) {
            (Some(name), ..) => locate::by_name(name, directory),
            (None, None, _) => locate::find(argument, self.config.as_deref()),
            (None, Some(_), Some(name)) => locate::by_name(&name.to_string(), directory),
            (None, Some(_), None) => {
                Err(Failure::usage("arguments", "--config-dir requires a sink")
                    .advise("add --sink TENANT/NAME"))
            }
        }
    }
}
