//! Looks up the objects that `--from` and `--query` name in Materialize's catalog.

use mz_sink_config::{Config, closest};
use mz_sink_connect::{ConnectOptions, Names};
use mz_sink_core::catalog::{CatalogError, Object, ObjectRef, split_name};
use mz_sink_core::session::SessionError;
use mz_sink_core::statements;
use mz_sink_driver::{Source as _, look_up};
use mz_sink_message::shell_word;

use super::source::{SourceObject, keys_by_source, sql_name};
use super::{PASSWORD, URL, bad_flag, variable};
use crate::deployment::connect_options;
use crate::failure::Failure;
use crate::materialize::Materialize;

const RELATIONS: &str = "SELECT d.name, s.name, r.name FROM mz_catalog.mz_relations r \
    JOIN mz_catalog.mz_schemas s ON s.id = r.schema_id \
    JOIN mz_catalog.mz_databases d ON d.id = s.database_id";

pub(super) type Found = Result<SourceObject, CatalogError>;

/// The session settings that determine which object an unqualified name refers to.
pub(super) struct Namespace {
    pub(super) environment: String,
    pub(super) database: String,
    /// The schemas on the search path, including any that do not exist.
    pub(super) search_path: Vec<String>,
}

pub(super) fn missing_url(flag: &str) -> Failure {
    bad_flag(format!("{flag} requires {URL}"))
        .advise("set it to postgres://USER@HOST:6875/materialize")
}

pub(super) fn options_from_environment() -> Result<ConnectOptions, Failure> {
    let url = variable(URL).ok_or_else(|| missing_url("--from"))?;
    let names = Names {
        url: URL.into(),
        password: PASSWORD.into(),
    };
    ConnectOptions::parse(names, &url, variable(PASSWORD))
        .map_err(|error| bad_flag(error.message()))
}

fn failure(error: impl Into<SessionError>) -> Failure {
    let error = error.into();
    Failure::failed(error.code(), error.message())
}

pub(super) struct Catalog {
    source: Materialize,
    pub(super) cluster: String,
    pub(super) role: String,
    /// Whether lookups resolve the element types of lists, maps and records.
    pub(super) needs_element_types: bool,
}

impl Catalog {
    /// Connects to the Materialize server that `config` names.
    pub(super) async fn of(config: &Config) -> Result<Self, Failure> {
        let settings = &config.materialize;
        // If the URL and the password come from environment variables, errors should name those
        // variables rather than the settings.
        let is_from_environment = variable(URL).as_ref() == Some(&settings.url)
            && settings.password_file.is_none()
            && settings
                .password_env
                .as_ref()
                .is_none_or(|env_name| env_name == PASSWORD);
        let options = if is_from_environment {
            options_from_environment()?
        } else {
            connect_options(config)?
        };
        Self::connect(options, settings.cluster.as_deref()).await
    }

    pub(super) async fn connect(
        options: ConnectOptions,
        cluster: Option<&str>,
    ) -> Result<Self, Failure> {
        let mut source = Materialize::new(options, None);
        let cluster = look_up::connect(&mut source, cluster).await;
        let mut catalog = Self {
            cluster: cluster.map_err(failure)?,
            role: String::new(),
            needs_element_types: false,
            source,
        };
        catalog.role = catalog.value("SELECT current_user").await?;
        Ok(catalog)
    }

    pub(super) async fn close(mut self) {
        self.source.disconnect().await;
    }

    async fn value(&mut self, sql: &str) -> Result<String, Failure> {
        let table = look_up::run(&mut self.source, sql).await.map_err(failure)?;
        Ok(table.rows.into_iter().flatten().flatten().collect())
    }

    pub(super) async fn namespace(&mut self) -> Result<Namespace, Failure> {
        let path = self.value("SHOW search_path").await?;
        let schema = |name: &str| split_name(name.trim())?.pop();
        Ok(Namespace {
            environment: self.value(statements::ENVIRONMENT).await?,
            database: self.value("SELECT current_database()").await?,
            search_path: path.split(',').filter_map(schema).collect(),
        })
    }

    /// Looks up objects, together with the keys that Materialize can prove unique.
    pub(super) async fn find(&mut self, objects: &[ObjectRef]) -> Result<Vec<Found>, Failure> {
        let parse =
            |object: &ObjectRef| Ok(object.parse()?.with_element_types(self.needs_element_types));
        let names: Result<Vec<_>, CatalogError> = objects.iter().map(parse).collect();
        let names = names.map_err(failure)?;
        let results = look_up::look_up_all(&mut self.source, &names, &self.cluster).await;
        let mut found = Vec::new();
        for mut result in results.map_err(failure)? {
            // Failing to prove which keys are unique is only a warning. The role may not have the
            // required privileges yet, and an explicitly given key needs no proof.
            if let Ok(resolved) = &mut result
                && let Err(error) = look_up::prove_keys(&mut self.source, resolved).await
            {
                let message = error.message().after("cannot infer a key: ");
                tracing::warn!(message = message.logged());
            }
            found.push(result.map(|resolved| SourceObject::new(resolved, self)));
        }
        Ok(found)
    }

    /// Converts a catalog error for the command line. For an unknown name, suggests a similar
    /// existing one.
    pub(super) async fn explain(&mut self, error: CatalogError) -> Failure {
        if let CatalogError::Unknown(name) = &error
            && let Some(similar) = self.suggestion(name).await
        {
            let remedy = format!("try --from {}", shell_word(&similar));
            let message = CatalogError::unknown(name).advise(remedy);
            return Failure::failed(SessionError::from(error).code(), message);
        }
        failure(error)
    }

    /// Returns the name of the existing relation that is most similar to `typed`. The result is
    /// fully qualified if `typed` is qualified.
    async fn suggestion(&mut self, typed: &str) -> Option<String> {
        let typed = split_name(typed)?;
        let rows = look_up::run(&mut self.source, RELATIONS).await.ok()?.rows;
        let names: Vec<Vec<String>> = rows
            .into_iter()
            .filter_map(|row| row.into_iter().collect())
            .collect();
        let folded = |name: &[String]| name.last().map(|part| part.to_lowercase());
        let short: Vec<_> = names.iter().filter_map(|name| folded(name)).collect();
        let best = closest(&folded(&typed)?, short.iter().map(String::as_str))?;
        let similar = names
            .iter()
            .filter(|name| folded(name).as_deref() == Some(best));
        let name =
            similar.max_by_key(|name| name.iter().filter(|part| typed.contains(part)).count())?;
        Some(sql_name(name.get(if typed.len() == 1 { 2 } else { 0 }..)?))
    }
}

impl SourceObject {
    /// Looks up an object, together with the keys that Materialize can prove unique.
    ///
    /// # Errors
    /// Returns an error if Materialize is unreachable, or the object cannot be subscribed to.
    pub async fn look_up(name: &str) -> Result<Self, Failure> {
        let mut found = Self::look_up_all(&[ObjectRef::Named(name.into())], false).await?;
        Ok(found.remove(0))
    }

    async fn look_up_all(
        objects: &[ObjectRef],
        needs_element_types: bool,
    ) -> Result<Vec<Self>, Failure> {
        let mut catalog = Catalog::connect(options_from_environment()?, None).await?;
        catalog.needs_element_types = needs_element_types;
        let found = match catalog.find(objects).await.map(Result::from_iter) {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(error)) => Err(catalog.explain(error).await),
            Err(failure) => Err(failure),
        };
        catalog.close().await;
        found
    }

    /// Looks up the objects of `new --from` with their element types. Returns the SQL name, the
    /// catalog entry and the key of each. `keys` has the values of `--key`.
    pub async fn describe(
        names: &[String],
        keys: &[String],
    ) -> Result<Vec<(String, Object, Vec<String>)>, Failure> {
        let objects: Vec<_> = names.iter().cloned().map(ObjectRef::Named).collect();
        let sources = Self::look_up_all(&objects, true).await?;
        let mut described = Vec::new();
        for (source, given) in sources.iter().zip(keys_by_source(&sources, keys)?) {
            let key = source.key(&given)?;
            let object = source.resolved.object.with_key_column(&key).into_owned();
            described.push((sql_name(source.full_name()), object, key));
        }
        Ok(described)
    }
}
