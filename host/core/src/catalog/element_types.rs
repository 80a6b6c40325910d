//! Fetches the element types of list, map and record columns, which `mz_columns` does not report.

use super::{CatalogError, Object, Table};
use crate::server_error::ServerError;
use crate::statements::{by_id, identifier};
use crate::typed::{catalog_name, lacks_element_types};
use crate::types::ColumnType;

impl Object {
    /// Returns the SQL that fetches the full column types, or `None` if no column lacks element
    /// types. The server folds the query to a constant and builds no dataflow, as the recorded
    /// server session `nested_types` shows.
    pub(super) fn element_types_query(&self) -> Option<String> {
        let columns = self
            .columns
            .iter()
            .filter(|(_, sql)| lacks_element_types(sql));
        let calls: Vec<_> = columns
            .map(|(column, _)| format!("pg_typeof({})", identifier(&column.name)))
            .collect();
        let relation = by_id(&self.id, &self.full_name);
        (!calls.is_empty()).then(|| {
            format!(
                "SELECT {} FROM (SELECT 1) LEFT JOIN {relation} ON false",
                calls.join(", ")
            )
        })
    }

    /// Sets the full column types from the response to [`Self::element_types_query`]. A reported
    /// type is ignored if it does not match the column's catalog type, and that column is then
    /// delivered as text.
    pub(super) fn set_element_types(&mut self, table: &Table) {
        let columns = self
            .columns
            .iter_mut()
            .filter(|(_, sql)| lacks_element_types(sql));
        for (at, (column, sql)) in columns.enumerate() {
            if let Some(full) = table.text(0, at).filter(|name| catalog_name(name) == *sql) {
                column.ty = ColumnType::Other(full.into());
                full.clone_into(sql);
            }
        }
    }

    /// Converts a failure of the element types query to an error. Returns `None` if the server can
    /// never run the query; the affected columns are then delivered as text. A fixable error, such
    /// as a missing privilege, gets no such fallback, because the target would mix text and typed
    /// values once it is fixed.
    pub(super) fn element_types_error(&self, error: &ServerError) -> Option<CatalogError> {
        // The SQLSTATEs for an unsupported feature, a syntax error and an ambiguous column.
        let is_unsupported = matches!(error.code.as_deref(), Some("0A000" | "42601" | "42702"));
        (!is_unsupported).then(|| CatalogError::ElementTypes {
            object: self.name(),
            message: crate::classify::view_error::redact(error.clone()).message,
        })
    }
}
