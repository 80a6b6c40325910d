//! Recognises and redacts the errors that a view evaluates to, such as a division by zero. Their
//! messages can contain row values anywhere and without quotation marks, so only known phrases are
//! kept.

use mz_sink_message::{fill, text};

use crate::server_error::ServerError;

const CATEGORIES: [&str; 5] = [
    "Evaluation error",
    "Decode error",
    "Source error",
    "Envelope error",
    "Invalid data in source",
];

/// Known phrases that name the kind of an evaluation error. They contain no row values, so they are
/// safe to show. If one phrase contains another, the longer one comes first.
const KINDS: &[&str] = &[
    "division by zero",
    "more than one record produced in subquery",
    "invalid input syntax",
    "numeric field overflow",
    "value out of range: overflow",
    "value out of range: underflow",
    "smallint out of range",
    "integer out of range",
    "bigint out of range",
    "interval out of range",
    "timestamp out of range",
    "date out of range",
    "out of range",
    "value too long",
    "must not be null",
    "cannot cast jsonb",
    "cannot take square root of a negative number",
    "not defined for negative numbers",
    "not defined for zero",
    "invalid regular expression",
    "invalid time zone",
    "invalid byte sequence",
    "invalid encoding name",
    "invalid hash algorithm",
    "invalid hexadecimal",
    "decoding base64 sequence",
    "unterminated escape sequence in LIKE",
    "range lower bound must be less than or equal to range upper bound",
    "exceeded the recursion limit",
    "requested length too large",
    "not yet supported",
    "not supported",
    "not recognized",
    "source must be dropped and recreated",
    "saw retractions",
    "internal error",
];

const OMITTED: &str = "(details omitted, because they can quote a row)";

/// Returns whether the error comes from evaluating a view. Up to v26.40 the SQLSTATE is XX000. On
/// newer servers, a SELECT reports the code of the specific error.
pub(super) fn matches(code: &str, message: &str) -> bool {
    // 22000 and 22023 are excluded because the server uses them for invalid timestamps and session
    // variables.
    let is_data_exception = code.starts_with("22") && !matches!(code, "22000" | "22023");
    is_data_exception || code == "21000" || category(message).is_some()
}

fn is_view_error(error: &ServerError) -> bool {
    error
        .code
        .as_deref()
        .is_some_and(|code| matches(code, &error.message))
}

fn category(message: &str) -> Option<&'static str> {
    CATEGORIES
        .into_iter()
        .find(|category| message.starts_with(category))
}

/// Extracts the part of a message that names the kind of error and contains no row values.
fn kind(cause: &str) -> Option<&str> {
    // The next two forms are safe to keep: they name a column or a type, which is schema, not data.
    if cause.starts_with("column \"") && cause.ends_with("\" must not be null") {
        return Some(cause);
    }
    if cause.starts_with("invalid input syntax for type ")
        && let Some((kind, _)) = cause.split_once(':')
    {
        return Some(kind);
    }
    let found = KINDS
        .iter()
        .filter_map(|kind| Some((cause.find(kind)?, *kind)));
    found.min_by_key(|(at, _)| *at).map(|(_, kind)| kind)
}

/// Removes row values from a view's evaluation error, keeping only the kind of error, such as
/// "division by zero". Other errors are returned unchanged.
pub fn redact(error: ServerError) -> ServerError {
    if !is_view_error(&error) {
        return error;
    }
    let category = category(&error.message);
    let cause = error.message[category.map_or(0, str::len)..].trim_start_matches([':', ' ']);
    let category = category.unwrap_or(CATEGORIES[0]);
    let message = match kind(cause) {
        Some(kind) if kind == cause => format!("{category}: {kind}"),
        Some(kind) => format!("{category}: {kind} {OMITTED}"),
        None => format!("{category} {OMITTED}"),
    };
    ServerError {
        message,
        detail: None,
        remedy: Vec::new(),
        ..error
    }
}

/// If `error` comes from evaluating a view, adds a remedy with the `SELECT` statements that show the
/// unredacted error. `relations` must already be quoted for SQL.
pub fn add_hint(error: &mut ServerError, relations: impl IntoIterator<Item = impl AsRef<str>>) {
    let statement = |relation: &str| {
        // A parenthesized relation is a configured query, whose SQL must not be logged.
        if relation.starts_with('(') {
            "the query".to_owned()
        } else {
            format!("`SELECT * FROM {relation}`")
        }
    };
    let statements: Vec<_> = relations
        .into_iter()
        .map(|relation| statement(relation.as_ref()))
        .collect();
    if is_view_error(error) && !statements.is_empty() {
        let statements = statements.join(" or ");
        error.remedy = fill(
            "run {} in Materialize to see the full error",
            [text(statements)],
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server_error::ErrorKind;

    #[test]
    fn the_kind_is_kept_and_values_are_omitted() {
        for (code, message, expected) in [
            ("22012", "$: division by zero", "$: division by zero"),
            (
                "XX000",
                "$: column \"x\" must not be null",
                "$: column \"x\" must not be null",
            ),
            (
                "22P02",
                "$: invalid input syntax for type integer: invalid digit found in string: \"secret\"",
                "$: invalid input syntax for type integer ~",
            ),
            (
                "22007",
                "invalid input syntax for type date: unknown units secret: \"secret\"",
                "$: invalid input syntax for type date ~",
            ),
            (
                "22003",
                "$: \"4111111111\" integer out of range",
                "$: integer out of range ~",
            ),
            (
                "XX000",
                "$: invalid time zone 'secret'",
                "$: invalid time zone ~",
            ),
            ("0A000", "$: secret has no replicas available", "$ ~"),
            (
                "XX000",
                "Decode error: Text: secret (original bytes: [73])",
                "Decode error ~",
            ),
            ("42501", "permission denied", "permission denied; detail"),
        ] {
            let expand = |text: &str| text.replace('$', CATEGORIES[0]).replace('~', OMITTED);
            let error = ServerError {
                kind: ErrorKind::Server,
                code: Some(code.into()),
                message: expand(message),
                detail: Some("detail".into()),
                remedy: Vec::new(),
            };
            assert_eq!(redact(error).to_string(), expand(expected));
        }
    }
}
