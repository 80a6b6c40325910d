//! Names of tables and columns.

use mz_sink_guest::Error;

/// PostgreSQL cuts longer names without an error.
const MOST_BYTES: usize = 63;

/// Quotes an identifier, which preserves its case and special characters.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes a string, whatever `standard_conforming_strings` is.
pub(crate) fn literal(text: &str) -> String {
    let prefix = if text.contains('\\') { "E" } else { "" };
    let escaped = text.replace('\\', "\\\\").replace('\'', "''");
    format!("{prefix}'{escaped}'")
}

/// Quotes a table's name together with its schema.
pub(crate) fn qualified(schema: &str, name: &str) -> String {
    format!("{}.{}", quoted(schema), quoted(name))
}

/// Checks that PostgreSQL can have this name. `what` says what it is the name of, and `remedy` how to
/// change it.
pub(crate) fn check(what: &str, name: &str, remedy: &str) -> Result<(), Error> {
    let problem = if name.is_empty() {
        "is empty".to_owned()
    } else if name.contains('\0') {
        "has the character U+0000".to_owned()
    } else if name.len() > MOST_BYTES {
        let bytes = name.len();
        format!("has {bytes} bytes, and PostgreSQL allows {MOST_BYTES}")
    } else {
        return Ok(());
    };
    let message = format!("the name {name:?} of {what} {problem}");
    Err(Error::permanent("invalid-name", message).advise(remedy))
}
