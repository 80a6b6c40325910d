//! Plans the statements that give an existing table another key.

use mz_sink_guest::{Error, Result};

use super::Planner;
use crate::names::{qualified, quoted};
use crate::null_key::{NullKey, primary_key_on_key};
use crate::soft_delete::SoftDelete;
use crate::table::ROW_ID;
use crate::{fit, mark};

impl Planner<'_> {
    /// Applies any other changed `rename` of one key column. The primary key tells its old name.
    pub(super) fn rename_key(&mut self) {
        let mut old = self.relation.primary_key_columns().to_vec();
        let key = self.key();
        let new: Vec<_> = key.iter().filter(|name| !old.contains(name)).collect();
        old.retain(|name| !key.contains(name));
        let has_same_key = self.former.is_some_and(|view| view.has_key_of(self.view));
        if let ([from], [to]) = (&old[..], &new[..])
            && has_same_key
            && !self.table.writes(from)
            && self.has_default(from) == Some(false)
            && self.relation.column(to).is_none()
        {
            self.rename(from, to);
        }
    }

    /// `None` if the table has no column with this name.
    fn has_default(&self, name: &str) -> Option<bool> {
        Some(self.relation.column(name)?.has_default)
    }

    pub(super) fn has_key(&self) -> bool {
        let mut indexes = self.relation.indexes.iter();
        indexes.any(|index| fit::is_key(self.table, index))
    }

    pub(super) fn key(&self) -> Vec<String> {
        Vec::from_iter(self.table.key_columns().map(|column| column.name.clone()))
    }

    pub(super) fn changes_key(&self) -> bool {
        let is_new = |name: &String| match self.relation.column(name) {
            Some(column) => mark::written_type(column).is_some() && !self.has_key(),
            None => true,
        };
        self.former
            .is_some_and(|former| !former.has_key_of(self.view) || self.key().iter().any(is_new))
    }

    pub(super) fn drop_key(&mut self) -> Result {
        let key = self.key();
        let mut obsolete: Vec<_> = self.removed().into_iter().map(|(name, _)| name).collect();
        let is_same = |a: &[String], b: &[String]| {
            a.len() == b.len() && a.iter().all(|name| b.contains(name))
        };
        // A key with a default is the application's own surrogate key.
        let mut old_key = self.relation.primary_key_columns().iter();
        let is_surrogate =
            old_key.any(|name| !self.table.writes(name) && self.has_default(name) == Some(true));
        let before_drop = self.statements.len();
        let primary_key = &mut self.relation.primary_key;
        let dropped = primary_key.take_if(|(_, columns)| !is_surrogate && !is_same(columns, &key));
        if let Some((name, columns)) = dropped {
            self.alter(&format!("DROP CONSTRAINT {}", quoted(&name)));
            self.forget_indexes(|index| is_same(&index.columns, &columns));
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
            self.forget_indexes(|index| fit::is_key(table, index));
        }
        Ok(())
    }

    /// Stops if rows that must stay have no value for the new key. Only the user knows which they are.
    /// With `marks`, the user may move the unmarked ones away, because the snapshot replaces them.
    fn require_key_values(&self, marks: Option<&SoftDelete>) -> Result {
        let table = &self.table.sql;
        let mut key = self.key();
        let admits_null = matches!(self.table.null_key, Some(NullKey::Planned(_)));
        let marks = if admits_null {
            marks.or(self.table.soft_delete.as_ref())
        } else {
            marks
        };
        if admits_null {
            // NULL is a value of the old key. In a new column, it makes the snapshot delete or mark the row,
            // but a NULL group of that column would overwrite a marked row.
            let columns = self.view.columns.iter().zip(&self.table.columns);
            for (_, column) in columns.filter(|(source, _)| marks.is_some() && !source.nullable) {
                key.retain(|name| *name != column.name);
            }
            key.retain(|name| !self.found.primary_key_columns().contains(name));
        }
        let mut values = Vec::new();
        let mut statements = Vec::new();
        let columns = self.model.columns.iter();
        for new in columns.filter(|new| key.contains(&new.name)) {
            let old = self.relation.column(&new.name);
            let mut column = old.unwrap_or(new).clone();
            if old.is_some() {
                column.name = self.current_name(&column);
                values.push(quoted(&column.name));
            } else {
                let name = quoted(&new.name);
                let ty = &new.full_type;
                statements.push(format!("ALTER TABLE {table} ADD COLUMN {name} {ty}"));
            }
            // Without the mark, the values that the user fills in would count as the application's.
            statements.push(mark::statement(table, &column, &column.ty.sql()));
        }
        // No row has a value in a column that has yet to be added.
        let lacks_key =
            (values.len() == key.len()).then(|| format!("num_nulls({}) > 0", values.join(", ")));
        let and_lacks_key = lacks_key.as_ref().map(|rows| format!(" AND {rows}"));
        let and_lacks_key = and_lacks_key.unwrap_or_default();
        let has_none = |rows: &str| {
            let query = format!("SELECT NOT EXISTS (SELECT FROM {table} WHERE {rows})");
            (self.holds)(query)
        };
        if key.is_empty() || has_none(lacks_key.as_deref().unwrap_or("true"))? {
            return Ok(());
        }
        if let Some(SoftDelete { sql, .. }) = marks
            && has_none(&format!("{sql} IS NOT NULL{and_lacks_key}"))?
        {
            if admits_null {
                return Ok(());
            }
            let copy = qualified(&self.config.schema, &format!("old_{}", self.table.name));
            let message = format!(
                "the table {table} has rows without a value for the new key ({}), so the sink \
                 cannot mark those that have left the view since its last commit. The snapshot \
                 writes the others again",
                self.table.key_sql()
            );
            return Err(Error::permanent("ddl-refused", message).advise(format!(
                "To move all these rows to another table, run CREATE TABLE {copy} AS WITH moved \
                 AS (DELETE FROM {table} WHERE {sql} IS NULL{and_lacks_key} RETURNING *) TABLE \
                 moved"
            )));
        }
        let (reason, rows) = match marks {
            Some(_) => ("keeps deleted rows", "marked rows"),
            None => ("has application columns or is referenced", "rows"),
        };
        let mut remedy = "set their key with UPDATE after you run";
        if self.table.is_counted
            && let Some(SoftDelete { sql, .. }) = marks
        {
            // Only the sink can compute a digest, but any unique value keeps a marked row.
            remedy = "run";
            statements.push(format!(
                "UPDATE {table} SET {ROW_ID} = gen_random_uuid() WHERE {ROW_ID} IS NULL AND {sql} IS NOT NULL"
            ));
        }
        let message = format!(
            "the table {table} {reason}, and has {rows} without a value for \
             the new key ({}). Either set another `name` in [sink.tables.{:?}] to leave it as it is, or {remedy} {};",
            self.table.key_sql(),
            self.table.view,
            statements.join("; ")
        );
        Err(Error::permanent("ddl-refused", message))
    }

    /// Removes what keeps NULL out of the key.
    pub(super) fn make_key_nullable(&mut self) {
        let table = self.table;
        if let Some(name) = primary_key_on_key(table, self.relation).cloned() {
            self.alter(&format!("DROP CONSTRAINT {}", quoted(&name)));
            self.relation.primary_key = None;
        }
        self.forget_indexes(|index| !index.has_one_null && fit::is_key(table, index));
        for name in self.key() {
            self.make_nullable(&name);
        }
    }

    pub(super) fn add_key(&mut self) {
        let kind = self.relation.key_kind();
        self.alter(&format!("ADD {}", self.table.key_constraint(kind)));
        self.relation.indexes.append(&mut self.model.indexes);
    }
}
