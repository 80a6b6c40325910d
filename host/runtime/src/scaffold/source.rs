//! The objects of `--from` and `--query`, and their keys.

use mz_sink_config::{Config, closest};
use mz_sink_connect::{ConnectOptions, Names};
use mz_sink_core::catalog::{CatalogError, ObjectRef, ResolvedObject, split_name};
use mz_sink_core::session::SessionError;
use mz_sink_core::statements::identifier;
use mz_sink_driver::{Source as _, look_up};

use super::{PASSWORD, URL, bad_flag, variable};
use crate::check::plan;
use crate::deployment::connect_options;
use crate::failure::Failure;
use crate::materialize::Materialize;

const RELATIONS: &str = "SELECT d.name, s.name, r.name FROM mz_catalog.mz_relations r \
    JOIN mz_catalog.mz_schemas s ON s.id = r.schema_id \
    JOIN mz_catalog.mz_databases d ON d.id = s.database_id";

/// A source as it is written to a configuration.
#[derive(Clone)]
pub(super) struct View {
    /// For a query, it ends in `--name`: an edited query is a schema change of the same sink.
    pub(super) full_name: [String; 3],
    pub(super) sql: Option<String>,
    pub(super) key: Vec<String>,
}

impl View {
    pub(super) fn example() -> Self {
        Self {
            full_name: ["materialize", "public", "orders"].map(String::from),
            sql: None,
            key: vec!["id".into()],
        }
    }

    pub(super) fn label(&self) -> String {
        match self.sql {
            Some(_) => format!("query {}", self.full_name[2]),
            None => sql_name(&self.full_name),
        }
    }
}

pub(super) fn quoted(parts: &[String]) -> String {
    Vec::from_iter(parts.iter().map(|part| identifier(part))).join(".")
}

/// Quotes the name only if it needs that.
fn sql_name(parts: &[String]) -> String {
    let plain = parts.join(".");
    let is_plain = split_name(&plain).is_some_and(|it| it == parts);
    if is_plain { plain } else { quoted(parts) }
}

pub(super) fn missing_url(flag: &str) -> Failure {
    bad_flag(format!(
        "{flag} requires {URL}; set it to postgres://USER@HOST:6875/materialize"
    ))
}

fn options_from_environment(flag: &str) -> Result<ConnectOptions, Failure> {
    let url = variable(URL).ok_or_else(|| missing_url(flag))?;
    let names = Names {
        url: URL.into(),
        password: PASSWORD.into(),
    };
    ConnectOptions::parse(names, &url, variable(PASSWORD)).map_err(bad_flag)
}

/// An object as the Materialize at `MATERIALIZE_URL` describes it.
pub struct SourceObject {
    resolved: ResolvedObject,
    cluster: String,
    role: String,
    /// The SQL and the name of a query.
    pub(super) query: Option<(String, String)>,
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
        let found = Self::find_all(options_from_environment(flag)?, None, &[object]).await;
        Ok(found?.remove(0))
    }

    /// Looks up objects in the Materialize of `config`.
    pub(super) async fn look_up_with(
        config: &Config,
        objects: &[ObjectRef],
    ) -> Result<Vec<Self>, Failure> {
        let settings = &config.materialize;
        // Errors should name the variables, unless flags have replaced them.
        let is_from_environment = variable(URL).as_ref() == Some(&settings.url)
            && settings.password_file.is_none()
            && settings
                .password_env
                .as_ref()
                .is_none_or(|it| it == PASSWORD);
        let options = if is_from_environment {
            options_from_environment("--from")?
        } else {
            connect_options(config)?
        };
        Self::find_all(options, settings.cluster.as_deref(), objects).await
    }

    /// Whether one of them needs slices. The check that follows reports errors.
    pub(super) async fn is_any_large(sources: &[Self], config: &Config) -> bool {
        let Ok(options) = connect_options(config) else {
            return false;
        };
        let (mut source, mut is_large) = (Materialize::new(options, None), false);
        if look_up::connect(&mut source, config.materialize.cluster.as_deref())
            .await
            .is_ok()
        {
            for found in sources {
                is_large =
                    is_large || plan::is_large(&mut source, &found.resolved.object, config).await;
            }
        }
        source.disconnect().await;
        is_large
    }

    async fn find_all(
        options: ConnectOptions,
        cluster: Option<&str>,
        objects: &[ObjectRef],
    ) -> Result<Vec<Self>, Failure> {
        let mut source = Materialize::new(options, None);
        let found = Self::query(&mut source, cluster, objects).await;
        let similar = match &found {
            Err(SessionError::Catalog(CatalogError::Unknown(name))) => {
                suggestion(&mut source, name).await
            }
            _ => None,
        };
        source.disconnect().await;
        found.map_err(|error| {
            let mut text = error
                .to_string()
                .replacen("source.object", "--from", 1)
                .replacen("source.query", "--query", 1);
            if let Some((name, (problem, _))) = similar.zip(text.rsplit_once("; ")) {
                text = format!("{problem}; try --from {name}");
            }
            Failure::failed(error.code(), text)
        })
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

    async fn query(
        source: &mut Materialize,
        cluster: Option<&str>,
        objects: &[ObjectRef],
    ) -> Result<Vec<Self>, SessionError> {
        let names = objects
            .iter()
            .map(ObjectRef::parse)
            .collect::<Result<Vec<_>, _>>()?;
        let cluster = look_up::connect(source, cluster).await?;
        let user = look_up::run(source, "SELECT current_user").await?;
        let role: String = user.rows.into_iter().flatten().flatten().collect();
        let mut found = Vec::new();
        for resolved in look_up::look_up_all(source, &names, &cluster).await? {
            let mut resolved = resolved?;
            // The role may not have its privileges yet, and an explicit key needs no proof.
            if let Err(error) = look_up::prove_keys(source, &mut resolved).await {
                tracing::warn!("cannot infer a key: {error}");
            }
            found.push(Self {
                resolved,
                cluster: cluster.clone(),
                role: role.clone(),
                query: None,
            });
        }
        Ok(found)
    }

    pub(super) fn view(&self, key: Vec<String>) -> View {
        let mut full_name = self.resolved.object.full_name.clone();
        if let Some((_, name)) = &self.query {
            full_name[2].clone_from(name);
        }
        let sql = self.query.as_ref().map(|(sql, _)| sql.clone());
        View {
            full_name,
            sql,
            key,
        }
    }

    fn is_named(&self, name: &str) -> bool {
        let own = self.view(Vec::new()).full_name;
        own[2] == name || split_name(name).is_some_and(|parts| own.ends_with(&parts))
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
        let key = given.iter().map(find).collect::<Result<Vec<_>, _>>()?;
        match (1..key.len()).find(|at| key[..*at].contains(&key[*at])) {
            Some(at) => Err(bad_flag(format!(
                "--key repeats the column {:?}; remove it, or write --key VIEW=COLUMNS for each view",
                key[at]
            ))),
            None => Ok(key),
        }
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

    /// [`Self::privileges`] for several objects, without repeats.
    pub(super) fn privileges_of(sources: &[Self]) -> String {
        let all: String = sources.iter().map(Self::privileges).collect();
        let mut seen = std::collections::BTreeSet::new();
        all.split_inclusive('\n')
            .filter(|line| seen.insert(*line))
            .collect()
    }
}

/// The columns that `--key [VIEW=]COLUMNS` gives each source. Those without a view are the default.
pub(super) fn keys_by_source(
    sources: &[SourceObject],
    flags: &[String],
) -> Result<Vec<Vec<String>>, Failure> {
    let (mut keys, mut default) = (vec![Vec::new(); sources.len()], Vec::new());
    let is_column = |name: &str| sources.iter().any(|it| it.columns().contains(&name));
    for flag in flags {
        // The name of a column may contain `=`.
        let scoped = flag
            .split_once('=')
            .filter(|_| !flag.split(',').all(is_column));
        let Some((view, columns)) = scoped else {
            default.extend(flag.split(',').map(String::from));
            continue;
        };
        let mut matches = sources
            .iter()
            .zip(&mut keys)
            .filter(|(it, _)| it.is_named(view));
        let (Some((_, key)), None) = (matches.next(), matches.next()) else {
            let names: Vec<_> = sources
                .iter()
                .map(|it| it.view(Vec::new()).label())
                .collect();
            return Err(bad_flag(format!(
                "--key: {view:?} does not name exactly one source; use one of {}",
                names.join(", ")
            )));
        };
        key.extend(columns.split(',').map(String::from));
    }
    for key in keys.iter_mut().filter(|key| key.is_empty()) {
        key.clone_from(&default);
    }
    Ok(keys)
}

/// The object that `typed` probably misspells, qualified if `typed` is.
async fn suggestion(source: &mut Materialize, typed: &str) -> Option<String> {
    let typed = split_name(typed)?;
    let rows = look_up::run(source, RELATIONS).await.ok()?.rows;
    let names: Vec<Vec<String>> = rows
        .into_iter()
        .filter_map(|row| row.into_iter().collect())
        .collect();
    let folded = |name: &[String]| name.last().map(|it| it.to_lowercase());
    let short: Vec<_> = names.iter().filter_map(|it| folded(it)).collect();
    let best = closest(&folded(&typed)?, short.iter().map(String::as_str))?;
    let similar = names
        .iter()
        .filter(|it| folded(it).as_deref() == Some(best));
    let name = similar.max_by_key(|it| it.iter().filter(|part| typed.contains(part)).count())?;
    Some(sql_name(name.get(if typed.len() == 1 { 2 } else { 0 }..)?))
}
