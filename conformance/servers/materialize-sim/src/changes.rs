//! Executes statements that change something. Changes of rows are implemented here.

use crate::error::{SqlError, quoted};
use crate::filter::Filter;
use crate::lexer::Token;
use crate::literal::stored_text;
use crate::object::{Name, Object};
use crate::privileges::Target;
use crate::row::{Change, Row};
use crate::session::Session;
use crate::statement::{Grant, GrantOn, Literal, Statement};
use crate::types::Column;

impl Session {
    /// Runs a statement that changes something, and returns its command tag.
    pub(crate) fn change(&mut self, statement: Statement) -> Result<String, SqlError> {
        self.world.inner().features.require(&statement.features())?;
        let world = self.world.clone();
        let _serialized = world.write_lock.lock();
        match statement {
            Statement::CreateTable {
                name,
                columns,
                retention_ms,
            } => self.create_table(&name, columns, retention_ms),
            Statement::CreateView {
                kind,
                name,
                query,
                options,
                replaces,
            } => self.create_view(kind, &name, query, options, replaces),
            Statement::CreateTemporaryView {
                name,
                query,
                tokens,
            } => self.create_temporary_view(name, query, &tokens),
            Statement::ApplyReplacement { view, replacement } => {
                self.apply_replacement(&view, &replacement)
            }
            Statement::CreateIndex { name, on, cluster } => self.create_index(name, &on, cluster),
            Statement::AddColumn { table, column } => self.add_column(&table, column),
            Statement::CreateSchema { name } => self.create_schema(&name),
            Statement::SwapSchemas { schema, with } => self.swap_schemas(&schema, &with),
            Statement::RenameSchema { schema, to } => self.rename_schema(&schema, &to),
            Statement::Rename { kind, name, to } => self.rename(kind, &name, &to),
            Statement::AlterCluster { name, paused } => {
                if !self.world.inner().clusters.contains(&name) {
                    return Err(SqlError::new("XX000", format!("unknown cluster '{name}'")));
                }
                self.world.pause_cluster(&name, paused);
                Ok("ALTER CLUSTER".to_owned())
            }
            Statement::AlterRole { role, name, value } => {
                self.variables.show(&name)?;
                let mut inner = self.world.inner();
                let defaults = inner.role_defaults.entry(role).or_default();
                match value {
                    Some(value) => defaults.insert(name, value),
                    None => defaults.remove(&name),
                };
                Ok("ALTER ROLE".to_owned())
            }
            Statement::CreateCluster { name, paused } => {
                self.world.pause_cluster(&name, paused);
                self.world.inner().clusters.push(name);
                Ok("CREATE CLUSTER".to_owned())
            }
            // Any role can log in, so there is nothing to create.
            Statement::CreateRole => Ok("CREATE ROLE".to_owned()),
            Statement::Grant(grant) => self.grant(grant),
            Statement::AlterSystem { name, value } => self.alter_system(&name, value.as_deref()),
            Statement::AlterRetention {
                name,
                kind,
                retention_ms,
            } => {
                let object = self.resolve(&name)?;
                object.set_retention_ms(retention_ms.unwrap_or(crate::DEFAULT_RETENTION_MS));
                Ok(format!("ALTER {}", kind.keyword()))
            }
            Statement::Drop {
                kind,
                name,
                if_exists,
                cascade,
            } => self.drop_named(kind, &name, if_exists, cascade),
            Statement::Insert {
                table,
                columns,
                rows,
            } => {
                let object = self.resolve(&table)?;
                let order = positions(&object, columns.as_deref())?;
                let rows = rows
                    .iter()
                    .map(|row| Ok((inserted(&object, &order, row)?, 1)))
                    .collect::<Result<Vec<Change>, SqlError>>()?;
                let count = rows.len();
                self.write(&object, rows)?;
                Ok(format!("INSERT 0 {count}"))
            }
            Statement::InsertSelect { table, query } => self.insert_select(&table, &query),
            Statement::Delete { table, filter } => {
                let object = self.resolve(&table)?;
                let found = matching(&object, filter.as_ref())?;
                let count: i64 = found.iter().map(|(_, count)| count).sum();
                self.write(
                    &object,
                    found.into_iter().map(|(row, n)| (row, -n)).collect(),
                )?;
                Ok(format!("DELETE {count}"))
            }
            Statement::Update { table, set, filter } => self.update(&table, &set, filter.as_ref()),
            _ => Err(SqlError::unsupported("this statement")),
        }
    }

    fn update(
        &mut self,
        table: &[String],
        set: &[(String, Literal)],
        filter: Option<&Filter>,
    ) -> Result<String, SqlError> {
        let object = self.resolve(table)?;
        let found = matching(&object, filter)?;
        let count: i64 = found.iter().map(|(_, count)| count).sum();
        let mut changes = Vec::with_capacity(found.len() * 2);
        for (row, count) in found {
            let mut updated = row.clone();
            for (column, literal) in set {
                let at = position(&object, column)?;
                updated[at] = value(&object.columns[at], literal)?;
            }
            changes.push((row, -count));
            changes.push((updated, count));
        }
        self.write(&object, changes)?;
        Ok(format!("UPDATE {count}"))
    }

    /// `INSERT INTO table SELECT ...`. The values are inserted as the query prints them.
    fn insert_select(&mut self, table: &[String], query: &[Token]) -> Result<String, SqlError> {
        let object = self.resolve(table)?;
        let rows = self.rows_of(query)?;
        let stored = |row: &Row| -> Result<Change, SqlError> {
            if row.len() != object.columns.len() {
                let text = "INSERT has a different number of expressions than target columns";
                return Err(SqlError::syntax(text));
            }
            let values = row.iter().zip(&object.columns);
            let values = values.map(|(text, column)| {
                let text = text.as_deref();
                text.map(|text| stored_text(column, text)).transpose()
            });
            Ok((values.collect::<Result<Row, SqlError>>()?, 1))
        };
        let rows = rows.iter().map(stored).collect::<Result<Vec<_>, _>>()?;
        let count = rows.len();
        self.write(&object, rows)?;
        Ok(format!("INSERT 0 {count}"))
    }

    fn grant(&self, grant: Grant) -> Result<String, SqlError> {
        let relation = |name: Name| Target::Relation(name.to_string());
        let targets = match grant.on {
            GrantOn::Relation(name) => vec![relation(self.resolve(&name)?.name())],
            GrantOn::AllRelations(schema) => {
                let schema = self.new_name(&[schema, vec![String::new()]].concat())?;
                let objects = &self.world.inner().objects;
                let names = objects.iter().map(|object| object.name());
                names
                    .filter(|name| name.database == schema.database && name.schema == schema.schema)
                    .map(relation)
                    .collect()
            }
            GrantOn::Cluster(name) => vec![Target::Cluster(name)],
            GrantOn::Schema(name) => vec![Target::Schema(name.join("."))],
        };
        let privileges = &mut self.world.inner().privileges;
        for target in targets {
            if grant.granted {
                privileges.grant(target, &grant.role);
            } else {
                privileges.revoke(target, &grant.role);
            }
        }
        Ok(if grant.granted { "GRANT" } else { "REVOKE" }.to_owned())
    }
}

pub(crate) fn position(object: &Object, column: &str) -> Result<usize, SqlError> {
    object
        .columns
        .iter()
        .position(|c| c.name == column)
        .ok_or_else(|| SqlError::new("42703", format!("column {} does not exist", quoted(column))))
}

/// The positions of these columns, or of all columns if none are named.
pub(crate) fn positions(
    object: &Object,
    columns: Option<&[String]>,
) -> Result<Vec<usize>, SqlError> {
    match columns {
        None => Ok((0..object.columns.len()).collect()),
        Some(names) => names.iter().map(|name| position(object, name)).collect(),
    }
}

pub(crate) fn value(column: &Column, literal: &Literal) -> Result<Option<String>, SqlError> {
    match literal.text() {
        Some(text) => stored_text(column, text).map(Some),
        None if column.nullable => Ok(None),
        None => {
            let text = format!(
                "null value in column {} violates not-null constraint",
                quoted(&column.name)
            );
            Err(SqlError::new("23502", text))
        }
    }
}

/// Returns a complete row for an INSERT. Columns that it does not name are NULL.
fn inserted(object: &Object, order: &[usize], literals: &[Literal]) -> Result<Row, SqlError> {
    if literals.len() > order.len() {
        return Err(SqlError::syntax(
            "INSERT has more expressions than target columns",
        ));
    }
    object
        .columns
        .iter()
        .enumerate()
        .map(|(at, column)| {
            let given = order
                .iter()
                .position(|o| *o == at)
                .and_then(|at| literals.get(at));
            value(column, given.unwrap_or(&Literal::Null))
        })
        .collect()
}

/// Returns the current rows that match a filter, or all rows if there is none.
fn matching(object: &Object, filter: Option<&Filter>) -> Result<Vec<Change>, SqlError> {
    let predicate = filter.map(|filter| filter.bind(object)).transpose()?;
    let mut found = Vec::new();
    object.for_each_row(u64::MAX, |row, count| {
        if predicate
            .as_ref()
            .is_none_or(|holds| holds(row) == Some(true))
        {
            found.push((row.clone(), count));
        }
    });
    Ok(found)
}
