//! What turbopuffer adds to the SDK's transforms.

use mz_sink_guest::embeddings::Embedder;

use crate::config::{NATIVE_ENDPOINT, Vector};

/// The attribute that shows whether a document's vectors are still valid for its row.
pub(crate) const SOURCE_HASH: &str = "source_hash";

/// turbopuffer refuses an empty string in an attribute that it embeds, so that is omitted like a NULL. This
/// attribute tells them apart, with a bit for each of `Table::embedded_columns`.
pub(crate) const EMPTY_TEXTS: &str = "mz_empty_texts";

/// Whether turbopuffer computes the vectors.
pub(crate) fn is_native(transform: &Embedder) -> bool {
    transform.settings.endpoint == NATIVE_ENDPOINT
}

/// The type of the attribute.
pub(crate) fn vector(transform: &Embedder) -> Vector {
    Vector {
        dimensions: transform.settings.dimensions,
        element: transform.settings.element,
    }
}
