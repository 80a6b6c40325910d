//! CREATE, ALTER and DROP of objects, indexes, schemas and clusters, and ALTER SYSTEM.

use std::sync::{Arc, Mutex};

use crate::backend::DEFAULT_MAX_CONNECTIONS;
use crate::changes::value;
use crate::error::{SqlError, quoted};
use crate::ledger::{Ledger, Updates};
use crate::lexer::written;
use crate::object::{Content, Kind, Name, Object, Parts};
use crate::parser::bytes;
use crate::row::Row;
use crate::session::Session;
use crate::statement::{DropKind, Literal, ViewOptions, ViewQuery};
use crate::types::Column;
use crate::variables::is_known_to_the_system;
use crate::view_plan::plan_view;
use crate::world::DEFAULT_MAX_RESULT_SIZE;

impl Session {
    pub(crate) fn create_table(
        &self,
        name: &[String],
        columns: Vec<Column>,
        retention_ms: Option<u64>,
    ) -> Result<String, SqlError> {
        self.create(name, Parts::writable(Kind::Table, columns, retention_ms))?;
        Ok("CREATE TABLE".to_owned())
    }

    /// Returns the full name of a new object, whose schema must exist.
    pub(crate) fn new_name(&self, name: &[String]) -> Result<Name, SqlError> {
        let name = self.full_name(name);
        let known = (name.database.clone(), name.schema.clone());
        if !self.world.inner().schemas.contains(&known) {
            let text = format!("unknown schema '{}'", name.schema);
            return Err(SqlError::new("3F000", text));
        }
        Ok(name)
    }

    fn create(&self, name: &[String], parts: Parts) -> Result<(), SqlError> {
        let name = self.new_name(name)?;
        let kind = parts.kind.as_str();
        let item = name.item.clone();
        self.world
            .create(name, parts)
            .map(|_| ())
            .map_err(|_| SqlError::new("42710", format!("{kind} {} already exists", quoted(&item))))
    }

    pub(crate) fn create_view(
        &self,
        kind: Kind,
        name: &[String],
        query: ViewQuery,
        options: ViewOptions,
        replaces: Option<Vec<String>>,
    ) -> Result<String, SqlError> {
        let replaced = replaces.map(|name| self.resolve(&name)).transpose()?;
        let view = self.view(query)?;
        let unlike = |replaced: &Arc<Object>| {
            replaced.kind != Kind::MaterializedView || replaced.columns != view.columns
        };
        if replaced.as_ref().is_some_and(unlike) {
            let text = "replacement schema differs from that of the replaced view";
            return Err(SqlError::new("XX000", text));
        }
        let parts = Parts {
            kind,
            replaces: replaced,
            retention_ms: options.retention_ms,
            refresh: options.refresh,
            ..view
        };
        self.create(name, parts)?;
        Ok(format!("CREATE {}", kind.keyword()))
    }

    /// Makes a view from a query.
    pub(crate) fn view(&self, query: ViewQuery) -> Result<Parts, SqlError> {
        let (columns, content, derivation) = match query {
            ViewQuery::Values(rows, names) => {
                let (columns, content) = constant(&rows, &names)?;
                (columns, Some(content), None)
            }
            ViewQuery::Object {
                columns,
                from,
                filter,
                grouping,
            } => {
                let (columns, derivation) =
                    plan_view(self.relation(&from)?, columns, filter, grouping)?;
                (columns, None, Some(derivation))
            }
            ViewQuery::Union(first, second) => return self.union(*first, *second),
        };
        Ok(Parts {
            kind: Kind::View,
            columns,
            content,
            derivation,
            replaces: None,
            retention_ms: None,
            refresh: None,
        })
    }

    fn union(&self, first: ViewQuery, second: ViewQuery) -> Result<Parts, SqlError> {
        let mut first = self.view(first)?;
        let second = self.view(second)?;
        let types = |parts: &Parts| Vec::from_iter(parts.columns.iter().map(|column| column.oid));
        if types(&first) != types(&second) {
            return Err(SqlError::unsupported("a UNION of different types"));
        }
        if let Some(derivation) = &mut first.derivation {
            derivation.union = second.derivation.map(Box::new);
        }
        Ok(first)
    }

    /// Makes the object that a SUBSCRIBE to a query reads. It is like a view, but it is not in the
    /// catalog, and exists only as long as the subscription.
    pub(crate) fn object_of(&self, query: ViewQuery) -> Result<Arc<Object>, SqlError> {
        Ok(self.world.list_query(self.view(query)?))
    }

    pub(crate) fn apply_replacement(
        &self,
        view: &[String],
        replacement: &[String],
    ) -> Result<String, SqlError> {
        let view = self.resolve(view)?;
        let replacement = self.resolve(replacement)?;
        if !replacement.is_replacement_for(&view) {
            let name = replacement.name().item;
            let of = view.name().item;
            let text = format!("{} is not a replacement for {}", quoted(&name), quoted(&of));
            return Err(SqlError::new("XX000", text));
        }
        self.world.apply_replacement(&view, &replacement);
        Ok("ALTER MATERIALIZED VIEW".to_owned())
    }

    /// Returns `(database, schema)` for the name of a schema.
    pub(crate) fn schema_name(&self, name: &[String]) -> (String, String) {
        let mut parts = name.to_vec();
        // An additional part is added, so that the last given part is parsed as a schema.
        parts.push(String::new());
        let name = self.full_name(&parts);
        (name.database, name.schema)
    }

    pub(crate) fn swap_schemas(&self, schema: &[String], with: &str) -> Result<String, SqlError> {
        let (database, schema) = self.schema_name(schema);
        self.world
            .swap_schemas(&database, &schema, with)
            .map_err(|schema| SqlError::new("3F000", format!("unknown schema '{schema}'")))?;
        Ok("ALTER SCHEMA".to_owned())
    }

    pub(crate) fn alter_system(
        &mut self,
        name: &str,
        value: Option<&str>,
    ) -> Result<String, SqlError> {
        if !is_known_to_the_system(name) {
            let text = format!("unrecognized configuration parameter \"{name}\"");
            return Err(SqlError::new("42704", text));
        }
        let mut inner = self.world.inner();
        let on = value.is_some_and(|value| matches!(value, "true" | "on"));
        match (name, value) {
            ("max_result_size", None) => inner.max_result_size = DEFAULT_MAX_RESULT_SIZE,
            ("max_result_size", Some(text)) => {
                let size = bytes(text).ok_or_else(|| {
                    let text = "parameter \"max_result_size\" requires a \"byte size\" value";
                    SqlError::new("22023", text)
                })?;
                inner.max_result_size = size;
            }
            ("max_connections", None) => inner.max_connections = DEFAULT_MAX_CONNECTIONS,
            ("max_connections", Some(text)) => {
                let invalid = "parameter \"max_connections\" requires an integer value";
                inner.max_connections =
                    text.parse().map_err(|_| SqlError::new("22023", invalid))?;
            }
            ("enable_rbac_checks", _) => inner.privileges.checked = on,
            _ => inner.features.set(name, on),
        }
        drop(inner);
        let text = format!(
            "variable \"{name}\" was updated for the system, this will have no effect on the current session"
        );
        self.wire.notice("00000", text);
        Ok("ALTER SYSTEM".to_owned())
    }

    pub(crate) fn create_index(
        &self,
        name: Option<String>,
        on: &[String],
        cluster: Option<String>,
    ) -> Result<String, SqlError> {
        let object = self.resolve(on)?;
        let cluster = cluster.unwrap_or_else(|| self.variables.get("cluster").to_owned());
        self.world.create_index(&object, name, cluster);
        Ok("CREATE INDEX".to_owned())
    }

    pub(crate) fn create_schema(&self, name: &[String]) -> Result<String, SqlError> {
        let pair = self.schema_name(name);
        let schemas = &mut self.world.inner().schemas;
        if schemas.contains(&pair) {
            return Err(SqlError::new(
                "42P06",
                format!("schema '{}' already exists", pair.1),
            ));
        }
        schemas.push(pair);
        Ok("CREATE SCHEMA".to_owned())
    }

    pub(crate) fn drop_named(
        &mut self,
        kind: DropKind,
        parts: &[String],
        if_exists: bool,
        cascade: bool,
    ) -> Result<String, SqlError> {
        let item = parts.last().cloned().unwrap_or_default();
        let (keyword, found) = match kind {
            DropKind::Object(kind) => (kind.keyword(), self.drop_object(kind, parts, cascade)?),
            DropKind::Schema => ("SCHEMA", self.drop_schema(&item, cascade)?),
            DropKind::Cluster => ("CLUSTER", {
                let mut inner = self.world.inner();
                let before = inner.clusters.len();
                inner.clusters.retain(|name| *name != item);
                let found = inner.clusters.len() < before;
                drop(inner);
                if found && cascade {
                    self.wire.notice_with_detail(
                        "drop cascades to 1 other objects",
                        "drop cascades to CLUSTER REPLICA \"r1\"",
                    );
                }
                found
            }),
            DropKind::Index => ("INDEX", {
                let mut inner = self.world.inner();
                let before = inner.indexes.len();
                inner.indexes.retain(|index| index.name != item);
                inner.indexes.len() < before
            }),
        };
        self.world.notify();
        if !found && !if_exists {
            return Err(SqlError::unknown_item(&parts.join(".")));
        }
        if !found {
            let name = quoted(&written(parts));
            let text = format!("{keyword} {name} does not exist, skipping");
            self.wire.notice("42704", text);
        }
        Ok(format!("DROP {keyword}"))
    }

    fn drop_object(&self, kind: Kind, parts: &[String], cascade: bool) -> Result<bool, SqlError> {
        let name = self.full_name(parts);
        let Some(object) = self.world.inner().find(&name).cloned() else {
            return Ok(false);
        };
        if object.kind != kind {
            let item = &name.item;
            let is = object.kind.keyword();
            return Err(SqlError::new(
                "42809",
                format!("{} is a {is}", quoted(item)),
            ));
        }
        let mut dependents: Vec<Arc<Object>> = self
            .world
            .inner()
            .objects
            .iter()
            .filter(|o| o.reads(&object) || o.is_replacement_for(&object))
            .cloned()
            .collect();
        if !cascade && let Some(first) = dependents.first() {
            let what = kind.keyword().to_lowercase();
            let item = &name.item;
            let view = first.kind.keyword().to_lowercase();
            let text = format!(
                "cannot drop {what} {}: still depended upon by {view} {}",
                quoted(item),
                quoted(&first.name().item)
            );
            return Err(SqlError::new("2BP01", text));
        }
        dependents.push(object);
        self.world.drop_objects(&dependents);
        Ok(true)
    }

    fn drop_schema(&mut self, schema: &str, cascade: bool) -> Result<bool, SqlError> {
        let pair = (self.variables.get("database").to_owned(), schema.to_owned());
        if !self.world.inner().schemas.contains(&pair) {
            return Ok(false);
        }
        let inside = |o: &&Arc<Object>| {
            let name = o.name();
            name.database == pair.0 && name.schema == pair.1
        };
        let objects: Vec<_> = self
            .world
            .inner()
            .objects
            .iter()
            .filter(inside)
            .cloned()
            .collect();
        if !objects.is_empty() && !cascade {
            let text = format!(
                "schema {} cannot be dropped without CASCADE while it contains objects",
                quoted(schema)
            );
            return Err(SqlError::new("2BP01", text));
        }
        let mut dropped = self.world.inner().objects.clone();
        dropped.retain(|other| {
            objects
                .iter()
                .any(|object| Arc::ptr_eq(other, object) || other.reads(object))
        });
        if !dropped.is_empty() {
            let lines: Vec<String> = dropped
                .iter()
                .map(|object| {
                    let name = quoted(&object.name().to_string());
                    format!("drop cascades to {} {name}", object.kind.keyword())
                })
                .collect();
            let text = format!("drop cascades to {} other objects", lines.len());
            self.wire.notice_with_detail(&text, &lines.join("\n"));
        }
        self.world.drop_objects(&dropped);
        self.world.inner().schemas.retain(|known| *known != pair);
        Ok(true)
    }
}

/// Returns the columns and the content of VALUES.
fn constant(rows: &[Vec<Literal>], names: &[String]) -> Result<(Vec<Column>, Content), SqlError> {
    let width = rows.first().map_or(0, Vec::len);
    if rows.iter().any(|row| row.len() != width) {
        return Err(SqlError::syntax("VALUES lists must all be the same length"));
    }
    let columns: Vec<Column> = (0..width)
        .map(|at| {
            let literal = rows
                .iter()
                .map(|row| &row[at])
                .find(|l| **l != Literal::Null);
            let sql_type = match literal {
                Some(Literal::Number(text)) if text.parse::<i32>().is_ok() => "int",
                Some(Literal::Number(_)) => "numeric",
                Some(Literal::Bool(_)) => "bool",
                _ => "text",
            };
            let name = names.get(at).cloned();
            Column::new(
                name.unwrap_or_else(|| format!("column{}", at + 1)),
                sql_type,
            )
            .map_err(|error| SqlError::new("XX000", error.to_string()))
        })
        .collect::<Result<_, _>>()?;
    let rows = rows
        .iter()
        .map(|row| row.iter().zip(&columns).map(|(l, c)| value(c, l)).collect())
        .collect::<Result<Vec<Row>, SqlError>>()?;
    let changes = rows.into_iter().map(|row| (Arc::new(row), 1)).collect();
    let errors = Vec::new();
    let ledger = Ledger::constant(Updates { changes, errors });
    Ok((columns, Content::Ledger(Arc::new(Mutex::new(ledger)))))
}
