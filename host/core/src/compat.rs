//! Methods that are kept for compatibility with earlier releases.

use crate::catalog::ObjectRef;

/// Conversions to and from the single string that structs from earlier releases use: an object's
/// name, or `query SQL` for a query. The two forms cannot be confused, because an object name has
/// no space outside quotes.
impl ObjectRef {
    /// Parses an object name, or a query in the form `query SQL`.
    pub fn from_released(object: &str) -> Self {
        let sql = object.strip_prefix("query ");
        sql.map_or_else(|| Self::Named(object.into()), |sql| Self::Query(sql.into()))
    }

    /// Returns the object name, or the query in the form `query SQL`.
    pub fn to_released(&self) -> String {
        match self {
            Self::Named(name) => name.clone(),
            Self::Query(sql) => format!("query {sql}"),
        }
    }
}
