//! The element types of lists, maps and records, which `mz_columns` lacks.

use super::{CatalogError, Object, Table};
use crate::server_error::ServerError;
use crate::statements::{by_id, identifier};
use crate::typed::{catalog_name, lacks_element_types};
use crate::types::ColumnType;

impl Object {
    /// `None` if no column needs it. The server folds this query to a constant, so it builds no dataflow
    /// (recording `nested_types`).
    pub(super) fn element_types_query(&self) -> Option<String> {
        let columns = self.columns.iter().filter(|it| lacks_element_types(&it.1));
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

    /// Takes the response to [`Self::element_types_query`]. A column without a plausible type stays text.
    pub(super) fn set_element_types(&mut self, table: &Table) {
        let columns = self
            .columns
            .iter_mut()
            .filter(|it| lacks_element_types(&it.1));
        for (at, (column, sql)) in columns.enumerate() {
            if let Some(full) = table.text(0, at).filter(|it| catalog_name(it) == *sql) {
                column.ty = ColumnType::Other(full.into());
                full.clone_into(sql);
            }
        }
    }

    /// Values stay text only if the server can never run the query. After any other error, such as a
    /// privilege that is granted late, that would mix both forms in the target.
    pub(super) fn element_types_error(&self, error: &ServerError) -> Option<CatalogError> {
        // Not supported, a syntax error, or an ambiguous column.
        let is_unsupported = matches!(error.code.as_deref(), Some("0A000" | "42601" | "42702"));
        (!is_unsupported).then(|| CatalogError::ElementTypes {
            object: self.name(),
            message: crate::classify::view_error::redact(error.clone()).message,
        })
    }
}
