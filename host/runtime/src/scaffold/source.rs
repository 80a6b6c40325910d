//! Describes the objects that `--from` and `--query` name, and determines their keys.

use mz_sink_config::Config;
use mz_sink_config::provenance::Resolution;
use mz_sink_core::catalog::{ResolvedObject, SINGLETON_KEY, split_name};
use mz_sink_core::statements::identifier;
use mz_sink_core::types::{Column, ColumnType};
use mz_sink_driver::{Source as _, look_up};
use mz_sink_message::shell_word;

use super::catalog::Catalog;
use super::{bad_flag, split_key};
use crate::check::plan;
use crate::deployment::connect_options;
use crate::failure::Failure;
use crate::materialize::Materialize;

/// A view or query as it is written to the `[source]` section of a configuration.
#[derive(Clone)]
pub(super) struct View {
    /// The database, schema and name. For a query, the last part is `--name`, so an edited query is
    /// a schema change of the same sink.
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

/// Joins `parts` to a SQL name, with quotes only if they are needed.
pub(super) fn sql_name(parts: &[String]) -> String {
    let plain = parts.join(".");
    let is_plain = split_name(&plain).is_some_and(|parsed| parsed == parts);
    if is_plain { plain } else { quoted(parts) }
}

/// A description of a source object, as looked up in the Materialize server at `MATERIALIZE_URL`.
pub struct SourceObject {
    pub(super) resolved: ResolvedObject,
    cluster: String,
    role: String,
    /// The SQL and the name of a query.
    pub(super) query: Option<(String, String)>,
    /// The key from an earlier run. Set only if the object no longer exists.
    earlier_key: Option<Vec<String>>,
}

impl SourceObject {
    pub(super) fn new(resolved: ResolvedObject, catalog: &Catalog) -> Self {
        Self {
            resolved,
            cluster: catalog.cluster.clone(),
            role: catalog.role.clone(),
            query: None,
            earlier_key: None,
        }
    }

    /// Reconstructs an object that no longer exists. Only its name, column names and key are known,
    /// so the other fields are placeholders.
    pub(super) fn missing(earlier: Resolution, catalog: &Catalog) -> Self {
        let column = |name| Column {
            name,
            ty: ColumnType::Text,
            nullable: true,
        };
        let mut found = ResolvedObject::named_only(String::new(), earlier.full_name, String::new());
        let columns = earlier.columns.into_iter();
        found.object.columns = columns.map(|name| (column(name), String::new())).collect();
        Self {
            earlier_key: Some(earlier.key),
            ..Self::new(found, catalog)
        }
    }

    pub(super) fn is_missing(&self) -> bool {
        self.earlier_key.is_some()
    }

    pub(super) fn full_name(&self) -> &[String; 3] {
        &self.resolved.object.full_name
    }

    /// Returns whether the snapshot of any of `sources` must be read in slices. Errors are ignored,
    /// because the preflight check that runs afterwards reports them.
    pub(super) async fn is_any_large(sources: &[Self], config: &Config) -> bool {
        let Ok(options) = connect_options(config) else {
            return false;
        };
        let mut source = Materialize::new(options, None);
        let mut is_large = false;
        if look_up::connect(&mut source, config.materialize.cluster.as_deref())
            .await
            .is_ok()
        {
            for found in sources.iter().filter(|found| !found.is_missing()) {
                is_large =
                    is_large || plan::is_large(&mut source, &found.resolved.object, config).await;
            }
        }
        source.disconnect().await;
        is_large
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

    /// Returns the names of the object's columns.
    pub fn columns(&self) -> Vec<&str> {
        let columns = self.resolved.object.columns.iter();
        columns.map(|(column, _)| column.name.as_str()).collect()
    }

    /// Returns the `given` key columns as the catalog spells them. If `given` is empty, returns the
    /// key that Materialize has proved unique.
    ///
    /// # Errors
    /// Returns an error if a column does not exist, or there is no key.
    pub fn key(&self, given: &[String]) -> Result<Vec<String>, Failure> {
        let columns = self.columns();
        let refuse = |problem: &str| {
            bad_flag(format!("{} has {problem}", self.resolved.object.name())).advise(format!(
                "pass --key with the columns that identify a row (it has {})",
                mz_sink_message::names::quoted(&columns)
            ))
        };
        if given.is_empty() {
            let constant = self.resolved.has_at_most_one_row();
            return (self.earlier_key.clone())
                .or_else(|| constant.then(|| vec![SINGLETON_KEY.into()]))
                .or_else(|| self.resolved.proved_key())
                .ok_or_else(|| self.no_key(false, false));
        }
        if given == [SINGLETON_KEY] {
            return Ok(given.to_vec());
        }
        let find = |name: &String| {
            let similar: Vec<_> = columns
                .iter()
                .filter(|column| column.eq_ignore_ascii_case(name))
                .collect();
            match similar[..] {
                [column] => Ok((*column).to_owned()),
                _ if columns.contains(&name.as_str()) => Ok(name.clone()),
                _ => Err(refuse(&format!("no column {name:?}"))),
            }
        };
        let key = given.iter().map(find).collect::<Result<Vec<_>, _>>()?;
        match (1..key.len()).find(|at| key[..*at].contains(&key[*at])) {
            Some(at) => Err(bad_flag(format!("--key repeats the column {:?}", key[at]))
                .advise("remove it, or write --key VIEW=COLUMNS for each view")),
            None => Ok(key),
        }
    }

    /// The error for an object without a proved key. `is_one_of_many` says that the sink has other
    /// views, and `takes_no_key` that it can deliver a view without a key.
    pub(super) fn no_key(&self, is_one_of_many: bool, takes_no_key: bool) -> Failure {
        let columns = self.columns();
        let name = self.resolved.object.name();
        let mut example = columns.first().copied().unwrap_or("id").to_owned();
        if is_one_of_many {
            example = format!("{}={example}", self.view(Vec::new()).label());
        }
        let mut remedy = format!(
            "pass --key with the columns that identify a row (it has {}), as in --key {}",
            mz_sink_message::names::quoted(&columns),
            shell_word(&example)
        );
        if takes_no_key {
            remedy += ", or deliver the view without a key with --set source.envelope=diff";
        }
        bad_flag(format!("{name} has no key that Materialize has proved")).advise(remedy)
    }

    /// Returns the `GRANT` statements that let the connected role subscribe to this object.
    pub fn privileges(&self) -> String {
        let cluster = identifier(&self.cluster);
        let role = identifier(&self.role);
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

    /// Returns the [`Self::privileges`] of several objects, without duplicate statements.
    pub(super) fn privileges_of(sources: &[Self]) -> String {
        let all: String = sources.iter().map(Self::privileges).collect();
        let mut seen = std::collections::BTreeSet::new();
        all.split_inclusive('\n')
            .filter(|line| seen.insert(*line))
            .collect()
    }
}

/// Returns the key columns for each of `sources`, parsed from the `--key [VIEW=]COLUMNS` flags. A
/// flag without `VIEW=` applies to every source that no other flag names.
pub(super) fn keys_by_source(
    sources: &[SourceObject],
    flags: &[String],
) -> Result<Vec<Vec<String>>, Failure> {
    let mut keys = vec![Vec::new(); sources.len()];
    let mut default = Vec::new();
    let all = Vec::from_iter(sources.iter().flat_map(SourceObject::columns));
    for flag in flags {
        // A column name may contain `=`, so read the flag as `VIEW=COLUMNS` only if it is not a
        // list of known columns.
        let names = split_key(flag, &all);
        let scoped = if names.iter().all(|name| all.contains(&name.as_str())) {
            None
        } else {
            flag.split_once('=')
        };
        let Some((view, columns)) = scoped else {
            default.extend(names);
            continue;
        };
        let mut matches = sources
            .iter()
            .zip(&mut keys)
            .filter(|(source, _)| source.is_named(view) || source.is_named(view.trim()));
        let (Some((source, key)), None) = (matches.next(), matches.next()) else {
            let names: Vec<_> = sources
                .iter()
                .map(|source| source.view(Vec::new()).label())
                .collect();
            let problem = format!("--key: {view:?} does not name exactly one source");
            return Err(bad_flag(problem).advise(format!("use one of {}", names.join(", "))));
        };
        key.extend(split_key(columns, &source.columns()));
    }
    for key in keys.iter_mut().filter(|key| key.is_empty()) {
        key.clone_from(&default);
    }
    Ok(keys)
}
