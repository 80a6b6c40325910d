//! Derives the statements that give an existing table the shape of its view.
//!
//! Tables are altered in place, so that their indexes, grants, views and further columns stay.

mod key;

use std::collections::BTreeMap;

use mz_sink_guest::{ColumnType, Error, Result, StoredView, View};

use crate::catalog::{Column, Index, Relation, Type};
use crate::config::{OnRemovedColumn, Settings, TableSettings};
use crate::form::{Form, is_record};
use crate::mark;
use crate::names::quoted;
use crate::null_key::{NullKey, drop_not_null};
use crate::removed_columns::KEEP_ADVICE;
use crate::schema_change::Ddl;
use crate::table::{COUNT, ROW_ID, Table};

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
    /// Returns the DDL, which is `None` if the table fits, and the [removed columns](Table::removed_columns).
    pub fn plan(mut self) -> Result<(Option<Ddl>, Vec<String>)> {
        let lock = self.relation.exists().then(|| self.table.sql.clone());
        let mut removed_columns = Vec::new();
        if self.relation.exists() {
            self.rename_columns();
            self.rename_key();
            // A history never gets another key, and its check refuses the planned table.
            let changes_key = self.table.history.is_none() && self.changes_key();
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
            removed_columns = self.columns_to_clear()?;
            // Marks alone must not stop a role that does not own the table.
            if self.relation.is_owned || !self.statements.is_empty() {
                self.mark_kept_columns();
            }
        } else {
            self.statements.extend(self.table.create());
            self.relation.columns = self.model.columns;
            self.relation.indexes = self.model.indexes;
        }
        let ddl = Ddl::new(self.config, &self.table.sql, self.statements);
        let ddl = (!ddl.statements.is_empty()).then_some(Ddl { lock, ..ddl });
        Ok((ddl, removed_columns))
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
                .and_then(|view| view.column_type(&from))
                .is_some();
            let is_pending =
                self.relation.column(&from).is_some() && self.relation.column(&to).is_none();
            if was_written && is_pending && !self.table.writes(&from) {
                self.rename(&from, &to);
            }
        }
    }

    fn rename(&mut self, from: &str, to: &str) {
        self.alter(&format!("RENAME {} TO {}", quoted(from), quoted(to)));
        let shape = &mut *self.relation;
        let mut names = Vec::from_iter(shape.columns.iter_mut().map(|column| &mut column.name));
        for index in &mut shape.indexes {
            names.extend(index.columns.iter_mut().chain(&mut index.computed_from));
        }
        names.extend(shape.references.iter_mut().flat_map(|key| &mut key.columns));
        names.extend(shape.primary_key.iter_mut().flat_map(|(_, key)| key));
        for name in names.into_iter().filter(|name| *name == from) {
            to.clone_into(name);
        }
    }

    /// Forgets the indexes that the statements drop, or that cannot serve as the key.
    fn forget_indexes(&mut self, is_gone: impl Fn(&Index) -> bool) {
        self.relation.indexes.retain(|index| !is_gone(index));
    }

    /// The columns that the sink wrote and no longer writes, with the SQL types of their values.
    fn removed(&self) -> Vec<(String, String)> {
        let Some(former) = self.former else {
            return Vec::new();
        };
        let renamed = former.columns.iter().filter_map(|(name, _)| {
            let renamed = self.settings.rename.get(name).unwrap_or(name);
            Some((renamed.as_str(), former.column_type(name)?))
        });
        let counters = if former.key.is_empty() {
            vec![(ROW_ID, ColumnType::Uuid), (COUNT, ColumnType::Int64)]
        } else {
            Vec::new()
        };
        let mut removed = BTreeMap::new();
        for column in &self.relation.columns {
            if mark::is_abandoned(column) {
                removed.insert(column.name.clone(), column.ty.sql());
            }
        }
        for (name, ty) in renamed.chain(counters) {
            removed.insert(name.to_owned(), Form::from(&ty).sql_type().into_owned());
        }
        removed.retain(|name, _| !self.table.writes(name) && self.relation.column(name).is_some());
        removed.into_iter().collect()
    }

    /// The removed columns that stay and can be assigned. Fails if clearing one would reach into
    /// another table.
    fn columns_to_clear(&self) -> Result<Vec<String>> {
        // A version had its values for as long as the view had the column.
        if self.table.history.is_some() {
            return Ok(Vec::new());
        }
        let mut names = Vec::from_iter(self.removed().into_iter().map(|(name, _)| name));
        names.retain(|name| {
            let column = self.relation.column(name);
            column.is_some_and(|column| !column.is_generated) && !self.table.marks_deletes_in(name)
        });
        if self.config.on_removed_column != OnRemovedColumn::Clear {
            return Ok(names);
        }
        for key in &self.relation.references {
            if let Some(name) = names.iter().find(|name| key.columns.contains(name)) {
                let message = format!(
                    "the column {name:?} of the table {} left the view, but the sink cannot set \
                     it to NULL, because the foreign key {:?} of the table {:?} refers to it",
                    self.table.sql, key.name, key.table
                );
                return Err(Error::permanent("ddl-refused", message).advise(format!(
                    "Drop that foreign key, or to keep the last values, {KEEP_ADVICE}"
                )));
            }
        }
        Ok(names)
    }

    fn mark_kept_columns(&mut self) {
        let removed = BTreeMap::from_iter(self.removed());
        // Only a marked row can bring an old value back.
        let is_cleared = self.config.on_removed_column == OnRemovedColumn::Clear
            && self.table.soft_delete.is_some();
        for column in &mut self.relation.columns {
            let comment = match removed.get(&column.name) {
                Some(ty) => mark::as_removed(column, ty, is_cleared),
                // The old setting has returned.
                None if mark::is_abandoned(column) => {
                    mark::as_removed(column, &column.ty.sql(), false)
                }
                None => continue,
            };
            if column.comment.as_ref() != Some(&comment) {
                let statement = mark::comment_on_column(&self.table.sql, &column.name, &comment);
                self.statements.push(statement);
                column.comment = Some(comment);
            }
        }
    }

    fn remove_columns(&mut self) {
        for (name, _) in self.removed() {
            if self.config.on_removed_column == OnRemovedColumn::Drop
                && self.table.history.is_none()
            {
                self.alter(&format!("DROP COLUMN {}", quoted(&name)));
                self.relation.columns.retain(|column| column.name != name);
                self.forget_indexes(|index| index.columns.contains(&name));
            } else {
                self.make_nullable(&name);
            }
        }
    }

    fn make_nullable(&mut self, name: &str) {
        let column = self.relation.column_mut(name);
        if column.is_some_and(|column| std::mem::take(&mut column.is_not_null)) {
            self.alter(&drop_not_null(&quoted(name)));
        }
    }

    fn add_columns(&mut self) {
        for column in self.model.columns.clone() {
            // The column for soft deletes is added earlier, together with its mark. No table becomes
            // a history.
            let is_due = !self.table.marks_deletes_in(&column.name)
                && !self.table.is_history_column(&column.name);
            if is_due && self.relation.column(&column.name).is_none() {
                let name = quoted(&column.name);
                self.alter(&format!("ADD COLUMN {name} {}", column.full_type));
                self.relation.columns.push(column);
            }
        }
    }

    /// Applies `types`, and follows a changed type unless the user has chosen the column's type.
    fn retype_columns(&mut self) -> Result {
        let mut conversions = Vec::new();
        let columns = self.view.columns.iter().zip(&self.table.columns);
        for ((source, column), new) in columns.zip(&self.model.columns) {
            let Some(old) = self.relation.column(&new.name) else {
                continue;
            };
            let ty = old.ty.sql();
            let former = self.former.and_then(|view| view.column_type(&source.name));
            let fits = column.form.fits_in(&ty);
            let is_outgrown = former.clone().is_some_and(|former| {
                // Unsigned 64-bit integers are stored in a `numeric` without a fraction.
                let is_limited = former == ColumnType::Uint64 && former != source.ty;
                let was_typed = ty == "jsonb" && is_record(&former);
                (Form::from(&former).fits_in(&ty) || was_typed) && (is_limited || !fits)
            });
            // A kept column may return with any type. Its mark is outdated if it has been retyped since.
            let has_other_values = mark::written_type(old).is_some_and(|written| {
                let is_limited = old.full_type == "numeric(20,0)" && former.is_none();
                let differs = written != column.form.sql_type() && !fits;
                (former.is_none() || written == ty)
                    && (differs || is_limited && new.ty.name == "numeric")
            });
            let is_configured = self.settings.types.contains_key(&source.name);
            if old.full_type != new.full_type && (is_outgrown || has_other_values || is_configured)
            {
                conversions.push((new, self.converted(old, new)?));
            }
        }
        for (column, _) in self.table.embedding_columns() {
            if let Some(old) = self.relation.column(&column.name)
                && let Some(new) = self.model.column(&column.name)
                && old.ty.is_vector()
                && old.full_type.ends_with(')')
                && old.full_type != new.full_type
            {
                conversions.push((new, "NULL".into()));
            }
        }
        let mut actions = Vec::new();
        for (new, value) in conversions {
            let name = quoted(&new.name);
            let to = &new.full_type;
            actions.push(format!("ALTER COLUMN {name} TYPE {to} USING {value}"));
            if let Some(old) = self.relation.column_mut(&new.name) {
                old.ty = new.ty.clone();
                old.full_type = to.clone();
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
        let name = quoted(&old.name);
        let to = &new.full_type;
        if widens(&old.ty, &new.ty) {
            return Ok(format!("{name}::{to}"));
        }
        let is_time =
            |ty: &Type| matches!(&*ty.name, "date" | "timestamp" | "timestamptz") && !ty.is_array;
        // A value without a time zone is in UTC, whatever the session's zone is.
        let zone = |ty: &Type| match &*ty.name {
            "timestamptz" => " AT TIME ZONE 'UTC'",
            _ => "",
        };
        let from = &old.ty;
        let into = &new.ty;
        let (cast, is_exact) = if is_time(from) && is_time(into) {
            let utc = format!("({name}{})::timestamp", zone(from));
            let cast = format!("({utc}{})::{to}", zone(into));
            let is_exact = format!("({cast}{})::timestamp = {utc}", zone(into));
            (cast, is_exact)
        } else if (from.category, into.category) == ('N', 'N') && from.is_array == into.is_array {
            let is_exact = format!("{name}::{to}::{} = {name}", from.sql());
            (format!("{name}::{to}"), is_exact)
        } else {
            let is_exact = format!("{name}::text::{to}::text = {name}::text");
            (format!("{name}::text::{to}"), is_exact)
        };
        if self.table.soft_delete.is_some() || self.table.history.is_some() {
            self.require_exact_cast(old, to, &is_exact)?;
            return Ok(cast);
        }
        let mut indexes = self.relation.indexes.iter();
        if old.is_checked || indexes.any(|index| index.columns.contains(&old.name)) {
            return Ok(cast);
        }
        let value = format!("CASE WHEN {is_exact} THEN {cast} END");
        let is_castable = (self.holds)(format!(
            "SELECT count({value}) >= 0 FROM (SELECT {} AS {name} FROM {}) AS t",
            quoted(&self.current_name(old)),
            self.table.sql
        ))?;
        Ok(if is_castable { value } else { "NULL".into() })
    }

    /// Stops unless every value `is_exact` in the type `to`. No snapshot restores the values of a row that
    /// is marked as deleted, that this snapshot marks, or that is a closed version.
    fn require_exact_cast(&self, old: &Column, to: &str, is_exact: &str) -> Result {
        let table = &self.table.sql;
        let name = quoted(&old.name);
        let current = self.current_name(old);
        let kept = quoted(&format!("{current}_old"));
        let current = quoted(&current);
        if (self.holds)(format!(
            "SELECT NOT EXISTS (SELECT FROM (SELECT {current} AS {name} FROM {table}) AS t WHERE NOT ({is_exact}))"
        ))? {
            return Ok(());
        }
        // The sink would give a renamed key column its name back.
        let remedy = if self.table.has_in_key(&old.name) {
            let view = &self.table.view;
            format!("this table as it is, set another `name` in [sink.tables.{view:?}]")
        } else {
            format!(
                "the values in another column, run ALTER TABLE {table} RENAME {current} TO {kept}"
            )
        };
        let message = format!(
            "the column {current} of the table {table} has values that its new type {to} cannot \
             hold. A row that has left the view would lose its value for good"
        );
        Err(Error::permanent("marked-rows", message)
            .advise(format!("Correct such values, or to keep {remedy}")))
    }

    /// The name of a column before the planned statements have run.
    fn current_name(&self, column: &Column) -> String {
        let mut columns = self.found.columns.iter();
        let found = columns.find(|found| found.number == column.number);
        found.unwrap_or(column).name.clone()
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
