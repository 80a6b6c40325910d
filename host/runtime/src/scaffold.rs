//! Derives the configuration of a built-in sink from a source object and a target address.
//!
//! `run --from` and `init` derive the same sink id, so either continues from the other's checkpoint.

use std::path::Path;

use mz_sink_builtins::{Builtin, Preset};
use mz_sink_config::Config;
use mz_sink_connect::{ConnectOptions, Names};
use mz_sink_core::catalog::{ObjectRef, ResolvedObject, split_name};
use mz_sink_core::session::SessionError;
use mz_sink_core::statements::identifier;
use mz_sink_driver::{Source as _, look_up};
use sha2::{Digest, Sha256};
use toml::Value;

use crate::dead_letters::keep_by_default;
use crate::failure::Failure;
use crate::materialize::Materialize;

const URL: &str = "MATERIALIZE_URL";
const PASSWORD: &str = "MATERIALIZE_PASSWORD";

/// The longest object name that is used unchanged for an index or a namespace.
const MAX_NAME_LEN: usize = 40;

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// An object as the Materialize at `MATERIALIZE_URL` describes it.
pub struct SourceObject {
    resolved: ResolvedObject,
    cluster: String,
    role: String,
    /// The SQL and the name of a query.
    query: Option<(String, String)>,
}

impl SourceObject {
    /// Looks up an object and its proved keys.
    ///
    /// # Errors
    /// Returns an error if Materialize is unreachable, or the object cannot be subscribed to.
    pub async fn look_up(name: &str) -> Result<Self, Failure> {
        Self::find(ObjectRef::from_released(name), "--from").await
    }

    async fn find(object: ObjectRef, flag: &str) -> Result<Self, Failure> {
        let url = variable(URL).ok_or_else(|| {
            let text =
                format!("{flag} requires {URL}; set it to postgres://USER@HOST:6875/materialize");
            Failure::usage("arguments", text)
        })?;
        let names = Names {
            url: URL.into(),
            password: PASSWORD.into(),
        };
        let options = ConnectOptions::parse(names, &url, variable(PASSWORD))
            .map_err(|error| Failure::usage("arguments", error))?;
        let mut source = Materialize::new(options, None);
        let found = Self::query(&mut source, object).await;
        source.disconnect().await;
        found.map_err(|error| Failure::failed(error.code(), error))
    }

    /// [`Self::look_up`] for a query, which the sink sees under `name`. Internal.
    ///
    /// # Errors
    /// Returns an error if Materialize is unreachable, or the query cannot be subscribed to.
    #[doc(hidden)]
    pub async fn look_up_query(sql: &str, name: &str) -> Result<Self, Failure> {
        Ok(Self {
            query: Some((sql.into(), name.into())),
            ..Self::find(ObjectRef::query(sql), "--query").await?
        })
    }

    async fn query(source: &mut Materialize, object: ObjectRef) -> Result<Self, SessionError> {
        let names = [object.parse()?];
        let cluster = look_up::connect(source, None).await?;
        let user = look_up::run(source, "SELECT current_user").await?;
        let role = user.rows.into_iter().flatten().flatten().collect();
        let mut resolved = look_up::look_up_all(source, &names, &cluster)
            .await?
            .remove(0)?;
        // The role may not have its privileges yet, and an explicit key needs no proof.
        if let Err(error) = look_up::prove_keys(source, &mut resolved).await {
            tracing::warn!("cannot infer a key: {error}");
        }
        Ok(Self {
            resolved,
            cluster,
            role,
            query: None,
        })
    }

    /// The names of its columns.
    pub fn columns(&self) -> Vec<&str> {
        let columns = self.resolved.object.columns.iter();
        columns.map(|(column, _)| column.name.as_str()).collect()
    }

    /// The `given` columns as the catalog spells them, or the proved key if there are none.
    ///
    /// # Errors
    /// Returns an error if a column does not exist, or there is no key.
    pub fn key(&self, given: &[String]) -> Result<Vec<String>, Failure> {
        let columns = self.columns();
        let refuse = |problem: &str| {
            let text = format!(
                "{} has {problem}; pass --key with the columns that identify a row (it has {})",
                self.resolved.object.name(),
                columns.join(", ")
            );
            Failure::usage("arguments", text)
        };
        if given.is_empty() {
            return self
                .resolved
                .proved_key()
                .ok_or_else(|| refuse("no key that Materialize has proved"));
        }
        let find = |name: &String| {
            let similar: Vec<_> = columns
                .iter()
                .filter(|it| it.eq_ignore_ascii_case(name))
                .collect();
            match similar[..] {
                [column] => Ok((*column).to_owned()),
                _ if columns.contains(&name.as_str()) => Ok(name.clone()),
                _ => Err(refuse(&format!("no column {name:?}"))),
            }
        };
        given.iter().map(find).collect()
    }

    /// The statements that let the connected role subscribe to it.
    pub fn privileges(&self) -> String {
        let (cluster, role) = (identifier(&self.cluster), identifier(&self.role));
        let mut grants =
            format!("-- in Materialize\nGRANT USAGE ON CLUSTER {cluster} TO {role};\n");
        for object in self.resolved.named() {
            let [database, schema, name] = object.full_name.each_ref().map(|part| identifier(part));
            let usage = format!("GRANT USAGE ON SCHEMA {database}.{schema} TO {role};\n");
            if !grants.contains(&usage) {
                grants += &usage;
            }
            grants += &format!("GRANT SELECT ON {database}.{schema}.{name} TO {role};\n");
        }
        grants
    }
}

/// A derived configuration.
pub struct Scaffold {
    /// Depends only on the sink, the object's full name or the query's name and, for events, the receiver.
    pub sink_id: String,
    /// The object's full name.
    pub object: String,
    /// The key columns.
    pub key: Vec<String>,
    /// The settings for the target.
    pub preset: Preset,
    sink: &'static Builtin,
    watches_key: bool,
    query: Option<(String, String)>,
}

impl Scaffold {
    /// Derives the configuration that writes `source` to `target`. An empty `key` is inferred.
    ///
    /// # Errors
    /// Returns an error if the key or the target cannot be used.
    pub fn new(
        sink: &'static Builtin,
        source: &SourceObject,
        key: &[String],
        target: &str,
    ) -> Result<Self, Failure> {
        let mut full_name = source.resolved.object.full_name.clone();
        // An edited query is a schema change of the same sink, so its text is not part of the id.
        if let Some((_, name)) = &source.query {
            full_name[2].clone_from(name);
        }
        let mut scaffold = Self::derive(sink, &full_name, source.key(key)?, target)?;
        if let Some((_, name)) = &source.query {
            scaffold.object = format!("query {name}");
            scaffold.query.clone_from(&source.query);
        }
        // The end of a temporary duplicate looks like a delete, which foreign keys would cascade.
        scaffold.watches_key = sink.name == "postgres" && !source.resolved.proves(&scaffold.key);
        Ok(scaffold)
    }

    /// A configuration with example values.
    ///
    /// # Errors
    /// Returns an error if the sink refuses its own example.
    pub fn example(sink: &'static Builtin) -> Result<Self, Failure> {
        let name = ["materialize", "public", "orders"].map(String::from);
        Self::derive(sink, &name, vec!["id".into()], sink.example_target)
    }

    fn derive(
        sink: &'static Builtin,
        full_name: &[String; 3],
        key: Vec<String>,
        target: &str,
    ) -> Result<Self, Failure> {
        let collection = portable_name(&full_name[2]);
        let preset = sink.preset_in(target, &collection, &variable);
        let preset = preset.map_err(|error| {
            let text = format!("--to {error}; for example, --to {}", sink.example_target);
            Failure::usage("arguments", text)
        })?;
        // Checkpoints are stored under this id, so its derivation must never change.
        let quoted = full_name.each_ref().map(|part| identifier(part)).join(".");
        let receiver = preset.receiver.as_deref().unwrap_or_default();
        let digest = short_digest(&format!("{quoted}{receiver}"));
        let plain = full_name.join(".");
        let is_plain = split_name(&plain).is_some_and(|parts| parts == full_name);
        Ok(Self {
            sink_id: format!("{collection}-{}-{digest}", sink.name),
            object: if is_plain { plain } else { quoted },
            key,
            preset,
            watches_key: false,
            query: None,
            sink,
        })
    }

    /// The configuration for a run without a file. It contains no password.
    pub fn toml(&self) -> String {
        let (sink_id, sink) = (&self.sink_id, self.sink.name);
        let mut top = format!("sink_id = \"{sink_id}\"\ncomponent.file = \"builtin:{sink}\"\n");
        if variable(PASSWORD).is_some() {
            top += &format!("materialize.password_env = \"{PASSWORD}\"\n");
        }
        let quote = |text: &str| Value::from(text);
        let origin = match &self.query {
            Some((sql, name)) => format!("query = {}\nname = {}", quote(sql), quote(name)),
            None => format!("object = {}", quote(&self.object)),
        };
        let key = Value::from(self.key.clone());
        let mut source = format!(
            "[source]\n{origin}\nkey = {key}\non_schema_change = \"follow\"\non_view_error = \"wait\"\n"
        );
        if self.watches_key {
            source += "key_check = \"watch\"\n";
        }
        if self.preset.receiver.is_some() {
            top += &format!("checkpoint.store = \"file:{sink_id}.checkpoint\"\n");
        }
        format!("{top}\n{source}\n{}", self.preset.tables)
    }

    /// The configuration as a file.
    pub fn file(&self) -> String {
        format!(
            "# Connects to {URL}. More settings: mz-wasm-sink example-config {}\n{}",
            self.sink.name,
            self.toml()
        )
    }

    /// Parses [`Self::toml`] or [`Self::file`] as the file `path`, with the target URL's credential.
    ///
    /// # Errors
    /// Returns an error if a setting is invalid.
    pub fn parse(&self, text: &str, path: &Path) -> Result<Config, Failure> {
        let env = |name: &str| match &self.preset.credential {
            Some((variable, value)) if *variable == name => Some(value.clone()),
            _ => variable(name),
        };
        let mut config = Config::parse(text, path, env)?;
        keep_by_default(&mut config);
        Ok(config)
    }
}

/// A name that every target accepts. A name that has to be changed gets a digest, to stay distinct.
fn portable_name(name: &str) -> String {
    let mut portable = name.to_ascii_lowercase();
    portable.retain(|c| c.is_ascii_alphanumeric() || c == '_');
    portable.truncate(MAX_NAME_LEN);
    match portable.trim_start_matches('_') {
        "" => short_digest(name),
        same if same == name => name.into(),
        changed => format!("{changed}_{}", short_digest(name)),
    }
}

fn short_digest(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..4])
}
