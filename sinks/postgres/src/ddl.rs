//! Derives the statements that give an existing table the shape of its view.
//!
//! Tables are altered in place, so that their indexes, grants, views and further columns stay.

use mz_sink_guest::{ColumnType, Error, Result, StoredView, View};

use crate::catalog::{Column, Relation, Type};
use crate::config::{OnRemovedColumn, Settings, TableSettings};
use crate::form::{Form, is_record};
use crate::names::quoted;
use crate::null_key::{NullKey, primary_key_on_key};
use crate::schema_change::Ddl;
use crate::soft_delete::SoftDelete;
use crate::table::{COUNT, ROW_ID, Table};
use crate::{fit, mark};

/// Collects the statements for one table, and applies each to a copy of its catalog entry.
pub(crate) struct Planner<'a> {
    pub config: &'a Settings,
    pub settings: TableSettings,
    pub view: &'a View,
    pub table: &'a Table,
    /// The view that the table's rows came from.
    pub former: Option<&'a StoredView>,
    /// The table as the sink would create it.
    pub model: Relation,
    /// The table as it is.
    pub found: &'a Relation,
    /// The table as it will be.
    pub relation: &'a mut Relation,
    /// Runs a query. False if it returns false, or fails because of a value.
    pub holds: &'a dyn Fn(String) -> Result<bool>,
    pub statements: Vec<String>,
}

impl Planner<'_> {
    /// Returns `None` if the table fits.
    pub fn plan(mut self) -> Result<Option<Ddl>> {
        let lock = self.relation.exists().then(|| self.table.sql.clone());
        if self.relation.exists() {
            self.rename_columns();
            self.rename_key();
            let changes_key = self.changes_key();
            if changes_key {
                self.drop_key()?;
            }
            self.remove_columns();
            self.retype_columns()?;
            self.add_columns();
            let admits_null = matches!(self.table.null_key, Some(NullKey::Planned(_)));
            if admits_null {
                self.make_key_nullable();
            }
            if (changes_key || admits_null) && !self.has_key() {
                self.add_key();
            }
            // Marks alone must not stop a role that does not own the table.
            if self.relation.is_owned || !self.statements.is_empty() {
                self.mark_kept_columns();
            }
        } else {
            self.statements.extend(self.table.create());
            self.relation.columns = self.model.columns;
            self.relation.indexes = self.model.indexes;
        }
        Ok((!self.statements.is_empty()).then_some(Ddl {
            statements: self.statements,
            lock,
            tables: self.table.sql.clone(),
            lock_timeout_ms: self.config.lock_timeout_ms,
        }))
    }

    fn alter(&mut self, action: &str) {
        self.statements
            .push(format!("ALTER TABLE {} {action}", self.table.sql));
    }

    /// Renames the columns that still have their name from the view, but now have a `rename`.
    fn rename_columns(&mut self) {
        for (from, to) in self.settings.rename.clone() {
            let was_written = self
                .former
                .is_some_and(|former| former.column_type(&from).is_some());
            let is_pending =
                self.relation.column(&from).is_some() && self.relation.column(&to).is_none();
            if !was_written || !is_pending || self.table.writes(&from) {
                continue;
            }
            self.rename(&from, &to);
        }
    }

    /// Applies any other changed `rename` of one key column. The primary key tells its old name.
    fn rename_key(&mut self) {
        let Some((_, mut old)) = self.relation.primary_key.clone() else {
            return;
        };
        let key = self.key();
        let new: Vec<_> = key.iter().filter(|name| !old.contains(name)).collect();
        old.retain(|name| !key.contains(name));
        if let ([from], [to]) = (&old[..], &new[..])
            && self
                .former
                .is_some_and(|former| former.has_key_of(self.view))
            && !self.table.writes(from)
            && self
                .relation
                .column(from)
                .is_some_and(|column| !column.has_default)
            && self.relation.column(to).is_none()
        {
            self.rename(from, to);
        }
    }

    fn rename(&mut self, from: &str, to: &str) {
        self.alter(&format!("RENAME {} TO {}", quoted(from), quoted(to)));
        let Relation {
            columns,
            indexes,
            references,
            primary_key,
            ..
        } = &mut *self.relation;
        let names = columns
            .iter_mut()
            .map(|column| &mut column.name)
            .chain(indexes.iter_mut().flat_map(|index| &mut index.columns))
            .chain(references.iter_mut().flat_map(|key| &mut key.columns))
            .chain(primary_key.iter_mut().flat_map(|(_, columns)| columns));
        names
            .filter(|name| *name == from)
            .for_each(|name| to.clone_into(name));
    }

    /// The columns that the sink wrote and no longer writes, with the types of their values.
    fn removed(&self) -> Vec<(String, ColumnType)> {
        let Some(former) = self.former else {
            return Vec::new();
        };
        let renamed = former.columns.iter().filter_map(|(name, _)| {
            let renamed = self.settings.rename.get(name).unwrap_or(name);
            Some((renamed.as_str(), former.column_type(name)?))
        });
        let counters = [(ROW_ID, ColumnType::Uuid), (COUNT, ColumnType::Int64)]
            .into_iter()
            .filter(|_| former.key.is_empty());
        renamed
            .chain(counters)
            .filter(|(name, _)| !self.table.writes(name) && self.relation.column(name).is_some())
            .map(|(name, ty)| (name.to_owned(), ty))
            .collect()
    }

    fn mark_kept_columns(&mut self) {
        for (name, ty) in self.removed() {
            let ty = Form::from(&ty).sql_type();
            if let Some(column) = self.relation.column(&name)
                && mark::written_type(column) != Some(&ty)
            {
                self.statements
                    .push(mark::statement(&self.table.sql, column, &ty));
            }
        }
    }

    fn remove_columns(&mut self) {
        for (name, _) in self.removed() {
            if self.config.on_removed_column == OnRemovedColumn::Drop {
                self.alter(&format!("DROP COLUMN {}", quoted(&name)));
                self.relation.columns.retain(|column| column.name != name);
                self.relation
                    .indexes
                    .retain(|index| !index.columns.contains(&name));
            } else {
                self.make_nullable(&name);
            }
        }
    }

    fn make_nullable(&mut self, name: &str) {
        let column = self
            .relation
            .columns
            .iter_mut()
            .find(|column| column.name == name);
        if column.is_some_and(|column| std::mem::take(&mut column.is_not_null)) {
            self.alter(&format!("ALTER COLUMN {} DROP NOT NULL", quoted(name)));
        }
    }

    fn add_columns(&mut self) {
        for column in self.model.columns.clone() {
            if self.relation.column(&column.name).is_none() {
                self.alter(&format!(
                    "ADD COLUMN {} {}",
                    quoted(&column.name),
                    column.full_type
                ));
                self.relation.columns.push(column);
            }
        }
    }

    /// Applies `types`, and follows a changed type unless the user has chosen the column's type.
    fn retype_columns(&mut self) -> Result {
        let mut actions = Vec::new();
        for ((source, column), new) in self
            .view
            .columns
            .iter()
            .zip(&self.table.columns)
            .zip(&self.model.columns)
        {
            let Some(at) = self
                .relation
                .columns
                .iter()
                .position(|old| old.name == new.name)
            else {
                continue;
            };
            let old = &self.relation.columns[at];
            let ty = old.ty.sql();
            let holds =
                |form: &Form| form.sql_type() == ty || form.wider_types().contains(&ty.as_str());
            let former = self
                .former
                .and_then(|former| former.column_type(&source.name));
            let is_outgrown = former.clone().is_some_and(|former| {
                // Unsigned 64-bit integers are stored in a `numeric` without a fraction.
                let is_limited = former == ColumnType::Uint64 && former != source.ty;
                let was_typed = ty == "jsonb" && is_record(&former);
                (holds(&Form::from(&former)) || was_typed) && (is_limited || !holds(&column.form))
            });
            // A kept column may return with any type. Its mark is outdated if it has been retyped since.
            let has_other_values = mark::written_type(old).is_some_and(|written| {
                let is_limited = old.full_type == "numeric(20,0)" && former.is_none();
                let differs = written != column.form.sql_type() && !holds(&column.form);
                (former.is_none() || written == ty)
                    && (differs || is_limited && new.ty.name == "numeric")
            });
            if old.full_type == new.full_type
                || !(is_outgrown
                    || has_other_values
                    || self.settings.types.contains_key(&source.name))
            {
                continue;
            }
            let (name, to, value) = (&column.sql, &new.full_type, self.converted(old, new)?);
            actions.push(format!("ALTER COLUMN {name} TYPE {to} USING {value}"));
            let old = &mut self.relation.columns[at];
            (old.ty, old.full_type) = (new.ty.clone(), to.clone());
        }
        for (column, _) in self.table.embedding_columns() {
            let mut columns = self.relation.columns.iter_mut();
            if let Some(old) = columns.find(|old| old.name == column.name)
                && let Some(new) = self.model.column(&column.name)
                && old.ty.is_vector()
                && old.full_type.ends_with(')')
                && old.full_type != new.full_type
            {
                let (name, to) = (&column.sql, &new.full_type);
                actions.push(format!("ALTER COLUMN {name} TYPE {to} USING NULL"));
                (old.ty, old.full_type) = (new.ty.clone(), to.clone());
            }
        }
        // One statement rewrites the table once.
        if !actions.is_empty() {
            self.alter(&actions.join(", "));
        }
        Ok(())
    }

    /// The old value in the new type. The snapshot replaces it, except in a row that stays as a stale one.
    fn converted(&self, old: &Column, new: &Column) -> Result<String> {
        let (name, to) = (quoted(&old.name), &new.full_type);
        if widens(&old.ty, &new.ty) {
            return Ok(format!("{name}::{to}"));
        }
        let (cast, is_exact) = if old.ty.category == 'N'
            && new.ty.category == 'N'
            && old.ty.is_array == new.ty.is_array
        {
            (
                format!("{name}::{to}"),
                format!("::{} = {name}", old.ty.sql()),
            )
        } else {
            (
                format!("{name}::text::{to}"),
                format!("::text = {name}::text"),
            )
        };
        if self.table.soft_delete.is_some() {
            self.require_exact_cast(old, to, &format!("{cast}{is_exact}"))?;
            return Ok(cast);
        }
        let is_unique = self
            .relation
            .indexes
            .iter()
            .any(|index| index.columns.contains(&old.name));
        if old.is_checked || is_unique {
            return Ok(cast);
        }
        let value = format!("CASE WHEN {cast}{is_exact} THEN {cast} END");
        let is_castable = (self.holds)(format!(
            "SELECT count({value}) >= 0 FROM (SELECT {} AS {name} FROM {}) AS t",
            quoted(&self.current_name(old)),
            self.table.sql
        ))?;
        Ok(if is_castable { value } else { "NULL".into() })
    }

    /// Stops unless every value `is_exact` in the type `to`. No snapshot restores the values of a row that
    /// is marked as deleted, or that this snapshot marks.
    fn require_exact_cast(&self, old: &Column, to: &str, is_exact: &str) -> Result {
        let (table, name, current) = (&self.table.sql, quoted(&old.name), self.current_name(old));
        let (kept, current) = (quoted(&format!("{current}_old")), quoted(&current));
        if (self.holds)(format!(
            "SELECT NOT EXISTS (SELECT FROM (SELECT {current} AS {name} FROM {table}) AS t WHERE NOT ({is_exact}))"
        ))? {
            return Ok(());
        }
        // The sink would give a renamed key column its name back.
        let remedy = if self.key().contains(&old.name) {
            let view = &self.table.view;
            format!("this table as it is, set another `name` in [sink.tables.{view:?}]")
        } else {
            format!(
                "the values in another column, run ALTER TABLE {table} RENAME {current} TO {kept}"
            )
        };
        let message = format!(
            "the column {current} of the table {table} has values that its new type {to} cannot hold, and \
             rows that are marked as deleted would lose them for good. Delete or correct those rows, or to \
             keep {remedy}"
        );
        Err(Error::permanent("marked-rows", message))
    }

    /// The name of a column before the planned statements have run.
    fn current_name(&self, column: &Column) -> String {
        let found = self
            .found
            .columns
            .iter()
            .find(|found| found.number == column.number);
        found.unwrap_or(column).name.clone()
    }

    fn has_key(&self) -> bool {
        self.relation
            .indexes
            .iter()
            .any(|index| fit::is_key(self.table, index))
    }

    fn key(&self) -> Vec<String> {
        Vec::from_iter(self.table.key_columns().map(|column| column.name.clone()))
    }

    fn changes_key(&self) -> bool {
        self.former.is_some_and(|former| {
            !former.has_key_of(self.view)
                || self.key().iter().any(|name| {
                    self.relation.column(name).is_none_or(|column| {
                        mark::written_type(column).is_some() && !self.has_key()
                    })
                })
        })
    }

    fn drop_key(&mut self) -> Result {
        let key = self.key();
        let mut obsolete: Vec<_> = self.removed().into_iter().map(|(name, _)| name).collect();
        let is_same = |a: &[String], b: &[String]| {
            a.len() == b.len() && a.iter().all(|name| b.contains(name))
        };
        // A key with a default is the application's own surrogate key.
        let is_surrogate = self
            .relation
            .primary_key
            .iter()
            .flat_map(|(_, columns)| columns)
            .any(|name| {
                !self.table.writes(name)
                    && self
                        .relation
                        .column(name)
                        .is_some_and(|column| column.has_default)
            });
        let before_drop = self.statements.len();
        if let Some((name, columns)) = self
            .relation
            .primary_key
            .take_if(|(_, columns)| !is_surrogate && !is_same(columns, &key))
        {
            self.alter(&format!("DROP CONSTRAINT {}", quoted(&name)));
            self.relation
                .indexes
                .retain(|index| !is_same(&index.columns, &columns));
            for name in columns.iter().filter(|name| !key.contains(name)) {
                self.make_nullable(name);
            }
            obsolete.extend(columns);
            self.keep_replica_identity()?;
        }
        // Old rows may violate the new key. They are deleted unless that would lose application data.
        let is_derived = self.relation.columns.iter().all(|column| {
            column.is_generated
                || self.table.writes(&column.name)
                || self.table.marks_deletes_in(&column.name)
                || obsolete.contains(&column.name)
                || mark::written_type(column).is_some()
        });
        if self.has_key() {
            return Ok(());
        }
        if !is_derived || !self.relation.references.is_empty() || self.relation.is_inherited {
            return self.require_key_values(None);
        }
        if let Some(marks) = &self.table.soft_delete {
            return self.require_key_values(Some(marks));
        }
        let delete = format!("DELETE FROM {}", self.table.sql);
        // A published table refuses a DELETE while it has no primary key.
        self.statements.insert(before_drop, delete);
        Ok(())
    }

    /// Makes the new primary key the replica identity, if the dropped one was. A published table
    /// needs one for every UPDATE and DELETE.
    fn keep_replica_identity(&mut self) -> Result {
        let oid = self.found.oid;
        let names_the_key = (self.holds)(format!(
            "SELECT indisreplident FROM pg_catalog.pg_index WHERE indrelid = {oid} AND indisprimary"
        ))?;
        if names_the_key {
            self.alter("REPLICA IDENTITY DEFAULT");
        }
        let needs_primary_key = (self.holds)(format!(
            "SELECT (relreplident = 'd' OR {names_the_key}) AND EXISTS (SELECT FROM \
             pg_catalog.pg_publication) FROM pg_catalog.pg_class WHERE oid = {oid}"
        ))?;
        if needs_primary_key {
            // A unique index on the new key is not enough.
            let table = self.table;
            self.relation
                .indexes
                .retain(|index| !fit::is_key(table, index));
        }
        Ok(())
    }

    /// Stops if rows that must stay have no value for the new key. Only the user knows which they are.
    /// With `marks`, the user may delete the unmarked ones, because the snapshot replaces them.
    fn require_key_values(&self, marks: Option<&SoftDelete>) -> Result {
        let (table, key) = (&self.table.sql, self.key());
        let (mut values, mut statements) = (Vec::new(), Vec::new());
        for new in self
            .model
            .columns
            .iter()
            .filter(|new| key.contains(&new.name))
        {
            let column = if let Some(old) = self.relation.column(&new.name) {
                let name = self.current_name(old);
                values.push(quoted(&name));
                Column {
                    name,
                    ..old.clone()
                }
            } else {
                values.push("NULL".into());
                statements.push(format!(
                    "ALTER TABLE {table} ADD COLUMN {} {}",
                    quoted(&new.name),
                    new.full_type
                ));
                new.clone()
            };
            // Without the mark, the values that the user fills in would count as the application's.
            statements.push(mark::statement(table, &column, &column.ty.sql()));
        }
        let lacks_key = format!("num_nulls({}) > 0", values.join(", "));
        let has_none = |rows: &str| {
            (self.holds)(format!(
                "SELECT NOT EXISTS (SELECT FROM {table} WHERE {rows})"
            ))
        };
        if has_none(&lacks_key)? {
            return Ok(());
        }
        if let Some(SoftDelete { sql, .. }) = marks
            && has_none(&format!("{lacks_key} AND {sql} IS NOT NULL"))?
        {
            let message = format!(
                "the table {table} has rows without a value for the new key ({}), so the sink cannot \
                 mark those that have left the view since its last commit. The snapshot writes the \
                 others again. Copy the rows that you need, and run DELETE FROM {table} WHERE \
                 {lacks_key} AND {sql} IS NULL",
                self.table.key_sql()
            );
            return Err(Error::permanent("ddl-refused", message));
        }
        let (reason, rows) = match marks {
            Some(_) => ("keeps deleted rows", "marked rows"),
            None => ("has application columns or is referenced", "rows"),
        };
        let mut remedy = "set their key with UPDATE after you run";
        if let Some(SoftDelete { sql, .. }) = marks.filter(|_| self.table.is_counted) {
            // Only the sink can compute a digest, but any unique value keeps a marked row.
            remedy = "run";
            statements.push(format!(
                "UPDATE {table} SET {ROW_ID} = gen_random_uuid() WHERE {ROW_ID} IS NULL AND {sql} IS NOT NULL"
            ));
        }
        let message = format!(
            "the table {table} {reason}, and has {rows} without a value for \
             the new key ({}). Either delete these rows, or {remedy} {};",
            self.table.key_sql(),
            statements.join("; ")
        );
        Err(Error::permanent("ddl-refused", message))
    }

    /// Removes what keeps NULL out of the key.
    fn make_key_nullable(&mut self) {
        let table = self.table;
        if let Some(name) = primary_key_on_key(table, self.relation).cloned() {
            self.alter(&format!("DROP CONSTRAINT {}", quoted(&name)));
            self.relation.primary_key = None;
        }
        self.relation
            .indexes
            .retain(|index| index.has_one_null || !fit::is_key(table, index));
        for name in self.key() {
            self.make_nullable(&name);
        }
    }

    fn add_key(&mut self) {
        let kind = self.relation.key_kind();
        self.alter(&format!("ADD {}", self.table.key_constraint(kind)));
        self.relation.indexes.append(&mut self.model.indexes);
    }
}

/// Whether a cast keeps every value.
fn widens(old: &Type, new: &Type) -> bool {
    let is_wider = matches!(
        (old.name.as_str(), new.modified.as_str()),
        ("int2", "integer" | "real")
            | ("int2" | "int4", "bigint")
            | ("int2" | "int4" | "float4", "double precision")
            | ("int2" | "int4" | "int8" | "numeric", "numeric")
            | ("date", "timestamp without time zone")
            | (_, "text")
    );
    is_wider && old.is_array == new.is_array && !new.is_domain
}
