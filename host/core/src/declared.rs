//! The columns that a sink declares with `mz:columns`. Internal to the host; not a stable API.
//!
//! | value of the keyword | meaning |
//! | --- | --- |
//! | `{"id": "bigint not null", "email": "text"}` | the columns of every view |
//! | `{"orders": {"id": "bigint"}, "users": {"id": "uuid"}}` | the columns of each view, by its name |
//!
//! Such a sink's [`View`] has only the declared columns and the key, in their declared types, and sorted
//! by name. Checkpoints and ledgers describe that view, so they do not change when the object gains,
//! loses or reorders other columns, or when a type changes within its declaration.

mod parse;
#[cfg(test)]
mod tests;

use crate::catalog::{CatalogError, Object, column_type};
use crate::evolution::widens;
use crate::typed::Type;
use crate::types::{Column, ColumnType, View};

/// The schema keyword.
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

/// The columns that a sink reads of a view, in the order of their declaration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredView {
    /// `None` if the columns apply to every view.
    pub name: Option<String>,
    pub columns: Vec<DeclaredColumn>,
}

/// The value of [`KEYWORD`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declaration {
    pub views: Vec<DeclaredView>,
}

impl DeclaredColumn {
    /// Whether every value of the SQL type `actual` can be delivered in the declared type.
    pub fn accepts(&self, actual: &str) -> bool {
        let ty = Type::parse(&self.sql_type);
        let is_same_scalar = ty != Type::Other && !ty.is_container() && ty == Type::parse(actual);
        // Values are converted by parsing their text, and the text of a date is not a timestamp.
        let is_date_as_time = actual.starts_with("date") && !self.sql_type.starts_with("date");
        is_same_scalar || (widens(actual, &self.sql_type) && !is_date_as_time)
    }

    /// The column as the sink gets it, or the reason why the object has none that fits.
    fn find_in(&self, object: &Object, key: &[String]) -> Result<Column, String> {
        let Self { name, sql_type, .. } = self;
        let mut columns = object.columns.iter();
        let Some((column, actual)) = columns.find(|(column, _)| column.name == *name) else {
            return Err(format!("the column {name} is missing"));
        };
        let declared = column_type(sql_type, -1);
        let is_converted = declared.value_type() != column.ty.value_type();
        // Large values of `real` have another text as `double precision`, and keys are compared as text.
        let changes_key = is_converted && column.ty == ColumnType::Float32 && key.contains(name);
        if !self.accepts(actual) || changes_key {
            return Err(format!(
                "the column {name} is {actual}, but the sink declares {sql_type}"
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

impl Declaration {
    /// The entry for the view that a sink sees under `name`. In a real target, `test` and `dev` put
    /// the name of their run and an underscore before that name.
    pub fn view(&self, name: &str) -> Option<&DeclaredView> {
        let find = |name: &str| {
            let mut views = self.views.iter();
            views.find(|view| view.name.as_ref().is_none_or(|own| own == name))
        };
        find(name).or_else(|| find(name.split_once('_')?.1))
    }

    /// Checks the names of a sink's configured views.
    ///
    /// # Errors
    /// Returns the problem if a view has no entry of its own.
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
        let known = known.collect::<Vec<_>>().join(", ");
        format!("the sink declares columns for the views {known}, but not for {name}")
    }

    /// Reduces the whole `view` of `object` to what the sink gets.
    pub(crate) fn project(&self, object: &Object, view: &View) -> Result<View, CatalogError> {
        let mismatch = |difference| CatalogError::DeclaredColumns {
            object: object.name(),
            difference,
        };
        let declared = self.view(&view.name);
        let declared = declared.ok_or_else(|| mismatch(self.unknown_view(&view.name)))?;
        let key = view.key_names();
        let (mut columns, mut problems) = (Vec::new(), Vec::new());
        for column in &declared.columns {
            match column.find_in(object, &key) {
                Ok(column) => columns.push(column),
                Err(problem) => problems.push(problem),
            }
        }
        let key_columns = view.key.iter().map(|at| view.columns[*at].clone());
        columns.extend(key_columns.filter(|column| declared.column(&column.name).is_none()));
        columns.sort_by(|a, b| a.name.cmp(&b.name));
        View::with_key(&view.name, columns, &key)
            .filter(|_| problems.is_empty())
            .ok_or_else(|| mismatch(problems.join(", and ")))
    }

    /// The positions of the columns of `view` that might be NULL although the sink declares otherwise.
    pub fn unproved_not_null(&self, view: &View) -> Vec<usize> {
        let declared = self.view(&view.name);
        let is_unproved = |at: &usize| {
            let column = &view.columns[*at];
            let declared = declared.and_then(|view| view.column(&column.name));
            column.nullable && declared.is_some_and(|declared| !declared.nullable)
        };
        (0..view.columns.len()).filter(is_unproved).collect()
    }

    /// The warning about [`Self::unproved_not_null`], if there are such columns.
    pub fn null_warning(&self, view: &View) -> Option<String> {
        let columns = self.unproved_not_null(view).into_iter();
        let names: Vec<_> = columns.map(|at| view.columns[at].name.as_str()).collect();
        (!names.is_empty()).then(|| {
            format!(
                "the sink declares {} not null, but the view allows NULL, and such a row becomes a \
                 dead letter; filter those rows out in the view, or accept NULL in the sink",
                names.join(", ")
            )
        })
    }
}
