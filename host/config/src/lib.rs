//! The configuration: one TOML file. Secrets come from the environment, from files or from
//! commands.
//!
//! ```text
//!  file ─> sections and defaults (file, values) ─> check ─> Config ─> secrets
//!                                         [sink] ─> schema of the component
//! ```

mod admin;
mod capabilities;
mod check;
mod checkpoint;
mod component;
mod credentials;
mod dead_letter;
mod document;
mod error;
mod expand;
mod file;
mod grants;
mod identity;
pub mod input;
mod json_schema;
mod ledger;
mod limits;
mod materialize;
mod parse;
mod postgres;
pub mod provenance;
mod rate;
mod registry;
mod schema;
mod secrets;
mod shape;
mod signing;
mod source;
mod target;
pub mod tenants;
mod test;
#[cfg(test)]
mod tests;
mod url_length;
mod values;
mod verify;
mod violation;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use mz_sink_core::other_rows::OtherRows;
use mz_sink_message::Message;
use serde_json::{Map, Value};

pub use admin::{Admin, ServerTls, TokenSource};
pub use checkpoint::{Checkpoint, CheckpointStore};
pub use component::{Component, ComponentLimits};
pub use dead_letter::{DeadLetter, DeadLetterStore};
pub use document::Document;
pub use error::ConfigError;
pub use error::closest;
pub use file::{Buffer, Commit, Retry};
pub use grants::{Grants, HttpGrant, Proxy};
pub use identity::{AwsIdentity, Cloud, GoogleIdentity, IdentityRule};
pub use ledger::{LedgerSettings, LedgerStore};
pub use limits::Limits;
pub use materialize::Materialize;
pub use postgres::PostgresConnection;
pub use rate::{HttpRate, RequestQuota, SinkRate};
pub use registry::{ComponentPlace, Image, Registry};
pub use secrets::from_file as password_from_file;
pub use secrets::{FileVersion, SecretSource, SecretValue};
pub use signing::{Signing, SigningRule, SigningScheme};
pub use source::{NewColumns, Source, SourceView};
pub use test::{Emulator, Test};
pub use url_length::{UrlError, parse_url};
pub use values::{bytes as deserialize_size, duration as deserialize_duration, parse_duration};
pub use verify::VerifySettings;
pub use violation::Violation;

/// A configuration with every setting, its default and its meaning.
pub const EXAMPLE: &str = include_str!("example.toml");

/// Checks that a sink's schema can be used. The settings are not known yet, so a schema that takes
/// too long to check for some of them can pass.
///
/// # Errors
/// [`ConfigError::Schema`] says why it cannot be used.
pub fn check_schema(schema_json: &str) -> Result<(), ConfigError> {
    let no_settings = Value::Object(Default::default());
    schema::validator(schema_json, &no_settings).map(drop)
}

/// The sections of what only an operator may decide.
const GRANTED: [&str; 11] = [
    "capabilities",
    "materialize",
    "grants",
    "secrets",
    "signing",
    "postgres",
    "registries",
    "checkpoint",
    "dead_letter.store",
    "ledger",
    "limits",
];

/// The settings that `run` reads from its file. Relative paths start at the file's directory.
#[derive(Clone, Debug)]
pub struct Config {
    /// Identifies this sink in its target. With another id, the sink starts again with a snapshot.
    pub sink_id: String,
    /// How Materialize is reached.
    pub materialize: Materialize,
    /// What is read.
    pub source: Source,
    /// When the sink commits.
    pub commit: Commit,
    /// Where changes wait.
    pub buffer: Buffer,
    /// How failures are retried.
    pub retry: Retry,
    /// Where rejected rows go.
    pub dead_letter: DeadLetter,
    /// What the sink may reach.
    pub grants: Grants,
    /// Where secrets come from, by name.
    pub secret_sources: BTreeMap<String, SecretSource>,
    /// How the host signs requests for the sink.
    pub signing: Signing,
    /// The PostgreSQL connections that the sink may use, by name.
    pub postgres: BTreeMap<String, PostgresConnection>,
    /// The registries from which components may come, by name.
    pub registries: BTreeMap<String, Registry>,
    /// Where the host keeps the checkpoint, if the sink cannot.
    pub checkpoint: Checkpoint,
    /// Where the host keeps the ledger.
    pub ledger: LedgerSettings,
    /// When the worker compares and repairs its target.
    pub verify: VerifySettings,
    /// The limits of the sandbox.
    pub limits: Limits,
    /// How operators reach the process.
    pub admin: Admin,
    /// The component itself.
    pub component: Component,
    /// The sink's own settings, a JSON object.
    pub sink: Value,
    /// What `mz-wasm-sink test` does in another way.
    pub test: Test,
    /// Facts about the configuration that do not come from its text.
    pub provenance: provenance::Provenance,
    has_placeholder_secrets: bool,
    /// The value that the host has put into `dead_letter.path`.
    default_dead_letters: Option<PathBuf>,
    named_component: Option<ComponentPlace>,
    target: target::TargetSection,
    runner: mz_sink_core::recovery::Runner,
    /// The patterns of a tenant's objects.
    allowed_objects: Option<Vec<String>>,
    capabilities: capabilities::CapabilitySections,
    file: PathBuf,
    /// The file with what is granted, if it is another one.
    operator_file: Option<PathBuf>,
    /// Whether the URL of Materialize comes from the environment.
    url_from_environment: bool,
    variables: Variables,
    notes: expand::Notes,
    /// The settings, if flags have derived them or changed those of the file.
    edited_settings: Option<Vec<tenants::Setting>>,
}

/// The environment variables that the file names.
#[derive(Clone)]
struct Variables(BTreeMap<String, String>);

/// Shows names only, since the values are secrets.
impl std::fmt::Debug for Variables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Config {
    /// Reads a file; `env` gives the content of environment variables.
    ///
    /// # Errors
    /// What is wrong with it, where, and what to do.
    pub fn load(path: &Path, env: impl Fn(&str) -> Option<String>) -> Result<Self, ConfigError> {
        Self::parse(&parse::read_file(path)?, path, env)
    }

    /// Parses and checks a configuration in TOML. The file `path` need not exist: errors name it, and
    /// relative paths start at its folder. `env` looks up an environment variable.
    ///
    /// # Errors
    /// Returns an error that names the first invalid setting, and how to correct it.
    ///
    /// # Examples
    ///
    /// ```
    /// # use mz_sink_config::Config;
    /// let text = "sink_id = 'orders'\nsource.object = 'orders'";
    /// let path = std::path::Path::new("orders.toml");
    /// let env = |name: &str| (name == "MATERIALIZE_URL").then(|| "postgres://mz".to_owned());
    /// assert!(Config::parse(text, path, env).is_ok());
    ///
    /// let error = Config::parse(text, path, |_| None).unwrap_err();
    /// assert!(error.to_string().contains("materialize.url: is missing"));
    /// ```
    pub fn parse(
        text: &str,
        path: &Path,
        env: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        Self::parse_dyn(text, path, &env)
    }

    /// Not generic, so that calling crates do not each compile the deserializer.
    fn parse_dyn(
        text: &str,
        path: &Path,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let (mut file, notes): (file::File, _) = parse::read_trusted(text, path, env)?;
        let url_from_environment = file.materialize.url.is_empty();
        complete(&mut file, path, env);
        let config = Self::new(file, path, url_from_environment, env)
            .map_err(|error| notes.explain(error, text))?;
        Ok(Self { notes, ..config })
    }

    /// Whether the sink belongs to a tenant of `serve`.
    pub fn is_served(&self) -> bool {
        self.runner == mz_sink_core::recovery::Runner::Supervisor
    }

    /// The warnings about `${VAR}`.
    pub fn warnings(&self) -> impl Iterator<Item = Message> {
        self.notes.warnings.iter().map(error::Issue::message)
    }

    /// A message for each `${VAR}` that was kept as text because the variable is not set.
    pub fn unset_variables(&self) -> impl Iterator<Item = Message> {
        self.notes.unset.iter().map(error::Issue::message)
    }

    /// A checked configuration. Errors name `path`, the file that its author can change.
    fn new(
        file: file::File,
        path: &Path,
        url_from_environment: bool,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let component = file.component.place(path);
        let named = file
            .secrets
            .values()
            .filter_map(|secret| secret.env.as_ref());
        let variables = named
            .chain(&file.materialize.password_env)
            .filter_map(|name| Some((name.clone(), env(name)?)))
            .collect();
        let mut config = Self {
            sink_id: file.sink_id,
            materialize: file.materialize,
            source: file.source,
            runner: Default::default(),
            allowed_objects: None,
            commit: file.commit,
            buffer: file.buffer,
            retry: file.retry,
            default_dead_letters: None,
            dead_letter: file.dead_letter,
            grants: file.grants,
            capabilities: file.capabilities,
            secret_sources: file.secrets,
            signing: file.signing,
            has_placeholder_secrets: false,
            postgres: file.postgres,
            registries: file.registries,
            checkpoint: file.checkpoint,
            ledger: file.ledger,
            verify: file.verify,
            target: file.target,
            limits: file.limits,
            admin: file.admin,
            named_component: None,
            component: file.component,
            sink: Value::Null,
            test: file.test,
            provenance: provenance::Provenance::default(),
            file: path.to_owned(),
            operator_file: None,
            url_from_environment,
            variables: Variables(variables),
            notes: expand::Notes::default(),
            edited_settings: None,
        };
        check::check(&config).map_err(|(field, message)| config.wrong(&field, message))?;
        config.sink = config.json("sink", &file.sink)?.into();
        url_length::check_settings("sink", &config.sink)
            .map_err(|(field, message)| config.wrong(&field, message))?;
        config.named_component = component.map_err(|why| config.wrong("component.image", why))?;
        Ok(config)
    }

    /// Converts the table `section` to the JSON that a sink gets.
    fn json(&self, section: &str, table: &toml::Table) -> Result<Map<String, Value>, ConfigError> {
        let message = Message::new("nan and inf cannot be passed to a sink")
            .advise("use a finite number or a string");
        values::object(section, table).map_err(|field| self.wrong(&field, message))
    }

    /// The configuration for a test: with the settings of `[test.sink]` in place of those in `[sink]`.
    ///
    /// # Errors
    /// When one of them cannot be given to a sink.
    pub fn for_test(mut self) -> Result<Self, ConfigError> {
        let settings = self.json("test.sink", &self.test.sink)?;
        if let Value::Object(sink) = &mut self.sink {
            sink.extend(settings);
        }
        // A real target can have rows that the test's views lack, and a repair would delete them.
        self.verify = VerifySettings::off();
        // `test` and `dev` check by themselves that the target is empty.
        if self.target.other_rows == Some(OtherRows::Refuse) {
            self.target.other_rows = Some(OtherRows::Replace);
        }
        Ok(self)
    }

    /// Sets `target.other_rows`.
    pub fn set_other_rows(&mut self, other_rows: OtherRows) {
        self.target.other_rows = Some(other_rows);
    }

    /// The file that it was read from.
    pub fn path(&self) -> &Path {
        &self.file
    }

    /// The component that `component.file` or `component.image` names in a file of `run`.
    pub fn named_component(&self) -> Option<&ComponentPlace> {
        self.named_component.as_ref()
    }

    /// The names of the `[capabilities.NAME]` sections.
    pub fn capability_names(&self) -> impl Iterator<Item = &str> {
        self.capabilities.0.keys().map(String::as_str)
    }

    /// Parses `[capabilities.NAME]`, if present. A setting named `*_secret` refers to a secret that
    /// only the host can use; read it with [`Self::secret`]. One named `*_file` is a path, and has been
    /// resolved against the folder of its file.
    ///
    /// # Errors
    /// Returns an error naming the field if the section does not match `T`.
    pub fn capability<T: serde::de::DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Option<T>, ConfigError> {
        let section = self.capabilities.0.get(name).cloned();
        section
            .map(serde_path_to_error::deserialize)
            .transpose()
            .map_err(|error| {
                let (field, message) = parse::explain(&error);
                let field = format!("capabilities.{name}.{field}");
                self.wrong(field.trim_end_matches('.'), message)
            })
    }

    /// All settings by name, and where each comes from. This reads the file again.
    pub fn settings(&self) -> Vec<tenants::Setting> {
        if let Some(settings) = &self.edited_settings {
            return settings.clone();
        }
        let text = parse::read_file(&self.file).unwrap_or_default();
        tenants::collect(self, "", &[(&self.file, &text)])
    }

    /// The PostgreSQL connections that the sink can use: all but those of the host's stores.
    pub fn postgres_for_sink(&self) -> impl Iterator<Item = (&String, &PostgresConnection)> {
        let of_letters = self
            .dead_letter
            .store
            .as_ref()
            .map(|store| &store.connection);
        let of_host = [
            self.checkpoint.connection(),
            self.ledger.connection(),
            of_letters,
        ];
        let connections = self.postgres.iter();
        connections.filter(move |(name, _)| !of_host.contains(&Some(*name)))
    }

    /// The registry of an image, with its name. There is none if the configuration has no registries
    /// at all: then components may come from everywhere.
    ///
    /// # Errors
    /// When there are registries, and none of them has the image.
    pub fn registry(&self, image: &Image) -> Result<Option<(&str, &Registry)>, ConfigError> {
        match registry::find(&self.registries, image) {
            None if !self.registries.is_empty() => {
                let message = Message::new(format!("no entry matches {image}"))
                    .advise("add one with its url, or remove all entries to allow any registry");
                Err(self.wrong("registries", message))
            }
            found => Ok(found),
        }
    }

    /// Checks the sink's own settings against the schema that it came with.
    ///
    /// # Errors
    /// When the settings do not match the schema, or the schema cannot be used.
    pub fn check_sink(&self, schema_json: &str) -> Result<(), ConfigError> {
        match &self.sink_violations(schema_json)?[..] {
            [] => Ok(()),
            violations => Err(ConfigError::of_sink(&self.file, violations)),
        }
    }

    /// Returns each violation that [`Self::check_sink`] reports. Fails if the schema cannot be used.
    pub fn sink_violations(&self, schema_json: &str) -> Result<Vec<Violation>, ConfigError> {
        schema::violations(schema_json, &self.sink)
    }

    /// An error about one field of this file.
    pub fn wrong(&self, field: &str, message: impl Into<Message>) -> ConfigError {
        let is_granted = GRANTED.iter().any(|section| field.starts_with(section));
        let of_operator = if is_granted {
            self.operator_file.as_ref()
        } else {
            None
        };
        ConfigError::at(of_operator.unwrap_or(&self.file), None, field, message)
    }

    /// An error about what is granted, whose text names the field.
    pub fn refused(&self, message: impl Into<Message>) -> ConfigError {
        error::refused(self.operator_file.as_ref().unwrap_or(&self.file), message)
    }

    /// An error about the URL of Materialize, which may come from elsewhere.
    pub fn refused_url(&self, message: impl Into<Message>) -> ConfigError {
        let message = message.into();
        self.refused(if self.url_from_environment {
            message.after("materialize.url is taken from MATERIALIZE_URL, which is invalid: ")
        } else {
            message
        })
    }
}

/// Fills in the URL from the environment, and makes paths relative to the file's directory.
fn complete(file: &mut file::File, path: &Path, env: impl Fn(&str) -> Option<String>) {
    if file.materialize.url.is_empty() {
        file.materialize.url = env("MATERIALIZE_URL").unwrap_or_default();
    }
    let directory = path.parent().unwrap_or(Path::new(""));
    file.admin.start_at(directory);
    file.capabilities.start_at(directory);
    for rule in file.signing.identities.values_mut() {
        rule.start_at(directory);
    }
    let paths = [
        &mut file.materialize.password_file,
        &mut file.buffer.dir,
        &mut file.dead_letter.path,
        &mut file.component.cache_dir,
        &mut file.test.scenarios,
    ];
    let checkpoint = match &mut file.checkpoint.store {
        Some(CheckpointStore::File(path)) => Some(path),
        _ => None,
    };
    let ledger = match &mut file.ledger.store {
        Some(LedgerStore::File(path)) => Some(path),
        _ => None,
    };
    let secrets = file.secrets.values_mut().map(|secret| &mut secret.file);
    let registries = file.registries.values_mut().flat_map(Registry::files);
    let paths = paths.into_iter().chain(secrets).chain(registries);
    let paths = paths.chain(file.grants.files());
    for path in paths.flatten().chain(checkpoint).chain(ledger) {
        *path = directory.join(&*path);
    }
}

/// The default `User-Agent` of the host's HTTP clients. Firewalls refuse requests without one.
pub const USER_AGENT: &str = concat!("mz-wasm-sink/", env!("CARGO_PKG_VERSION"));
