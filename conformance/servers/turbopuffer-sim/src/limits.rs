//! The limits of the server.

/// The maximum sizes that a server accepts, in bytes and rows. The defaults are the documented
/// limits of the real service. Tests use smaller ones.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The longest request body, in bytes after decompression.
    pub request_bytes: usize,
    /// The largest document, in bytes.
    pub document_bytes: usize,
    /// The longest attribute value, in bytes.
    pub attribute_bytes: usize,
    /// The longest value of a filterable attribute, in bytes; for arrays, of one element.
    pub filterable_bytes: usize,
    /// The maximum number of rows that one `delete_by_filter` may delete.
    pub delete_by_filter_rows: usize,
    /// The maximum number of rows that one `patch_by_filter` may change.
    pub patch_by_filter_rows: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            request_bytes: 512 << 20,
            document_bytes: 64 << 20,
            attribute_bytes: 8 << 20,
            filterable_bytes: 4 << 10,
            delete_by_filter_rows: 5_000_000,
            patch_by_filter_rows: 50_000,
        }
    }
}
