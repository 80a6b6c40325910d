//! The form in which a component gets its views and their rows.

use std::sync::Arc;

use mz_sink_core::batch::SinkError;
use mz_sink_core::declared::DeclaredColumns;
use mz_sink_core::json::RowWriter;
use mz_sink_core::pairing;
use mz_sink_core::types::{Envelope, View};
use mz_sink_message::Message;

use super::PluginSink;
use crate::convert::host_failure;

impl PluginSink {
    /// Sets whether the sink's views get the columns of paired rows.
    pub fn set_pairs_rows(&mut self, pairs_rows: bool) {
        self.pairs_rows = pairs_rows;
    }

    /// Sets whether the sink gets typed values.
    pub fn set_typed_values(&mut self, typed_values: bool) {
        self.typed_values = typed_values;
    }

    /// Sets the declared columns, so that rows with an unexpected NULL are rejected.
    pub fn set_declaration(&mut self, declaration: Arc<DeclaredColumns>, envelope: Envelope) {
        self.declaration = Some((declaration, envelope));
    }

    /// The views as the component sees them.
    pub(super) fn sink_views(&self, views: &[View]) -> Result<Vec<RowWriter>, SinkError> {
        let extend = |view: &View| match pairing::reserved_column(view) {
            _ if !self.pairs_rows => Ok(RowWriter::new(view, self.typed_values)),
            None => Ok(RowWriter::paired(view, self.typed_values)),
            Some(column) => Err(SinkError::Permanent(host_failure(
                "reserved-column",
                Message::new(format!(
                    "the view {:?} has a column {column:?}, whose name is needed for previous rows",
                    view.name
                ))
                .advise("rename it"),
            ))),
        };
        views.iter().map(extend).collect()
    }
}
