//! The columns that a sink declares with `mz:columns`.
//!
//! | value of the keyword | meaning |
//! | --- | --- |
//! | `{"id": "bigint not null", "email": "text"}` | the columns of every view |
//! | `{"orders": {"id": "bigint"}, "users": {"id": "uuid"}}` | the columns by view name |
//!
//! If a sink declares columns, its [`View`] has only those columns and the key, in the declared
//! types and sorted by name. Checkpoints and ledgers describe that view, so they do not change when
//! the object gains, loses or reorders other columns, or when a type changes but still fits its
//! declaration.

mod parse;
#[cfg(test)]
mod tests;

use mz_sink_message::Message;

use crate::catalog::{CatalogError, Object, column_type};
use crate::typed::{Type, widens};
use crate::types::{Column, ColumnType, View};

/// The keyword in a sink's configuration schema that declares its columns.
pub const KEYWORD: &str = "mz:columns";

/// The dead-letter category of a row with a NULL in a column that is declared `not null`.
pub const UNEXPECTED_NULL: &str = "mz-unexpected-null";

/// A column that a sink reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredColumn {
    pub name: String,
    /// The type as `pg_typeof` spells it.
    pub sql_type: String,
    pub nullable: bool,
}

/// The columns that a sink reads from one view, in declaration order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredView {
    /// The name of the view, or `None` if the columns apply to every view.
    pub name: Option<String>,
    pub columns: Vec<DeclaredColumn>,
}

/// A sink's column declaration: the parsed value of [`KEYWORD`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredColumns {
    pub views: Vec<DeclaredView>,
}

impl DeclaredColumn {
    /// Returns whether every value of the SQL type `actual` can be delivered in the declared type.
    pub fn accepts(&self, actual: &str) -> bool {
        let ty = Type::parse(&self.sql_type);
        let is_same_scalar = ty != Type::Other && !ty.is_container() && ty == Type::parse(actual);
        // Do not accept a `date` column that is declared as a timestamp. Values are converted by
        // parsing their text, and a date's text does not parse as a timestamp.
        let is_date_as_time = actual.starts_with("date") && !self.sql_type.starts_with("date");
        is_same_scalar || (widens(actual, &self.sql_type) && !is_date_as_time)
    }

    /// Finds this column in `object` and returns it as the sink receives it. The error describes a
    /// missing column or an incompatible type.
    fn find_in(&self, object: &Object, key: &[String]) -> Result<Column, String> {
        let Self { name, sql_type, .. } = self;
        let mut columns = object.columns.iter();
        let Some((column, actual)) = columns.find(|(column, _)| column.name == *name) else {
            return Err(format!("the column {name:?} is missing"));
        };
        let declared = column_type(sql_type, -1);
        let is_converted = declared.value_type() != column.ty.value_type();
        // A large `real` prints differently once it is widened to `double precision`. That would
        // change a key, because keys are compared as text.
        let changes_key = is_converted && column.ty == ColumnType::Float32 && key.contains(name);
        if !self.accepts(actual) || changes_key {
            return Err(format!(
                "the column {name:?} is {actual}, but the sink declares {sql_type}"
            ));
        }
        let mut column = column.clone();
        if is_converted {
            column.ty = declared;
        }
        Ok(column)
    }
}

impl DeclaredView {
    pub fn column(&self, name: &str) -> Option<&DeclaredColumn> {
        self.columns.iter().find(|column| column.name == name)
    }
}

impl DeclaredColumns {
    /// Returns the declared columns for the view called `name`. A name of the form `<run>_<view>`
    /// also matches the entry for `<view>`, because the `test` and `dev` commands add such a prefix
    /// when they write to a real target.
    pub fn view(&self, name: &str) -> Option<&DeclaredView> {
        let find = |name: &str| {
            let mut views = self.views.iter();
            views.find(|view| view.name.as_ref().is_none_or(|own| own == name))
        };
        find(name).or_else(|| find(name.split_once('_')?.1))
    }

    /// Checks that the declaration covers each of the configured views in `names`.
    ///
    /// # Errors
    /// Returns a message if a view has no entry, or if two views match the same named entry.
    pub fn check_names(&self, names: &[String]) -> Result<(), String> {
        let mut used = Vec::new();
        for name in names {
            let view = self.view(name).filter(|view| !used.contains(view));
            let view = view.ok_or_else(|| self.unknown_view(name))?;
            used.extend(view.name.is_some().then_some(view));
        }
        Ok(())
    }

    fn unknown_view(&self, name: &str) -> String {
        let known = self.views.iter().filter_map(|view| view.name.as_deref());
        let known = mz_sink_message::names::quoted(known);
        format!("the sink declares columns for the views {known}, but not for {name:?}")
    }

    /// Returns a copy of `view` with only the declared columns and the key columns. `view` must
    /// have all columns of `object`.
    pub(crate) fn project(&self, object: &Object, view: &View) -> Result<View, CatalogError> {
        let mismatch = |difference| CatalogError::DeclaredColumns {
            object: object.name(),
            difference,
        };
        let declared = self.view(&view.name);
        let declared = declared.ok_or_else(|| mismatch(self.unknown_view(&view.name)))?;
        let key = view.key_names();
        let mut columns = Vec::new();
        let mut problems = Vec::new();
        for column in &declared.columns {
            match column.find_in(object, &key) {
                Ok(column) => columns.push(column),
                Err(problem) => problems.push(problem),
            }
        }
        let key_columns = view.key.iter().map(|at| view.columns[*at].clone());
        columns.extend(key_columns.filter(|column| declared.column(&column.name).is_none()));
        columns.sort_by(|a, b| a.name.cmp(&b.name));
        match View::with_key(&view.name, columns, &key) {
            Some(projected) if problems.is_empty() => Ok(View {
                joined: view.joined,
                keeps_history: view.keeps_history,
                ..projected
            }),
            _ => Err(mismatch(problems.join(", and "))),
        }
    }

    /// Returns the positions of the nullable columns of `view` that the sink declares `not null`.
    pub fn unproved_not_null(&self, view: &View) -> Vec<usize> {
        let declared = self.view(&view.name);
        let is_unproved = |at: &usize| {
            let column = &view.columns[*at];
            let declared = declared.and_then(|view| view.column(&column.name));
            column.nullable && declared.is_some_and(|declared| !declared.nullable)
        };
        (0..view.columns.len()).filter(is_unproved).collect()
    }

    /// Returns a warning that names the columns of [`Self::unproved_not_null`], if there are any.
    pub fn null_warning(&self, view: &View) -> Option<Message> {
        let columns = self.unproved_not_null(view).into_iter();
        let names: Vec<_> = columns.map(|at| view.columns[at].name.as_str()).collect();
        (!names.is_empty()).then(|| {
            Message::new(format!(
                "the sink declares {} not null, but the view allows NULL, and such a row becomes \
                 a dead letter",
                mz_sink_message::names::quoted(names)
            ))
            .advise("filter those rows out in the view, or accept NULL in the sink")
        })
    }
}
