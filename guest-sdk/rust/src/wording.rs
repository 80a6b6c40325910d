//! The wording of errors that several built-in sinks report.

use std::ops::RangeInclusive;

use crate::{Error, Failure, HttpError, Level, Log, Result, View};

/// The maximum number of characters of a server's own text in a message.
const MAX_SERVER_TEXT: usize = 300;

/// The log field that holds a remedy.
pub(crate) const REMEDY: &str = "mz:remedy";

/// The log field that makes a line a finding.
const FINDING: &str = "mz:finding";

/// Returns a problem that does not stop the sink, for [`log_failure`] or [`report_finding`].
pub fn warning(problem: impl Into<String>, remedy: impl Into<String>) -> Failure {
    Failure::new("", problem).advise(remedy)
}

/// Logs a problem with its remedy.
pub fn log_failure(host: &impl Log, level: Level, failure: &Failure, fields: &[(&str, &str)]) {
    let mut fields = fields.to_vec();
    fields.extend(failure.remedy.as_deref().map(|remedy| (REMEDY, remedy)));
    host.log(level, &failure.message, &fields);
}

/// Reports `failure` as a finding. `sql` fixes it without changing rows, or is empty.
pub fn report_finding(host: &impl Log, level: Level, failure: &Failure, sql: &str) {
    log_failure(host, level, failure, &[(FINDING, sql)]);
}

/// Returns a configuration error. The message names the setting.
pub fn invalid(message: impl Into<String>) -> Error {
    Error::permanent("invalid-config", message)
}

/// Returns the error for a chunk that does not have the columns of its view.
pub fn mismatch(view: &str) -> Error {
    let message = format!("a chunk of view `{view}` has values that do not match its column types");
    Error::permanent("malformed-chunk", message)
}

/// Fails if `setting` names a column that no view has.
pub fn check_names<'a>(
    setting: &str,
    names: impl IntoIterator<Item = &'a String>,
    views: &[View],
) -> Result {
    let is_known = |name: &String| views.iter().any(|view| view.has_setting(name));
    match names.into_iter().find(|name| !is_known(name)) {
        Some(name) => Err(
            invalid(format!("`{setting}` names `{name}`, which no view has"))
                .advise("use a column's name, or `view.column`"),
        ),
        None => Ok(()),
    }
}

/// Fails unless the numeric `setting` is from `min` to `max`.
pub fn check_range(setting: &str, value: u32, range: RangeInclusive<u32>) -> Result {
    if range.contains(&value) {
        return Ok(());
    }
    let (min, max) = range.into_inner();
    Err(invalid(format!(
        "`{setting}` is {value}: it must be from {min} to {max}"
    )))
}

/// Classifies an HTTP error as its conversion to [`Error`] does, in a message about `request`.
pub fn unanswered(request: &str, mut error: HttpError) -> Error {
    let (why, text) = match &mut error {
        // The host recognises a denial by its text.
        HttpError::Denied(_) => return error.into(),
        HttpError::NotSent(text) => ("could not be sent", text),
        HttpError::MaybeSent(text) => ("got no response", text),
        HttpError::Limit(text) => ("exceeded a host limit", text),
        HttpError::Invalid(text) => ("is not valid HTTP", text),
    };
    *text = format!("{request} {why}: {text}");
    error.into()
}

/// Shortens a server's text and puts it on one line, without punctuation at its end.
pub fn shortened(text: &str) -> String {
    let text = text.trim_end_matches([';', '.', ' ', '\n']);
    let mut chars = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    let short = String::from_iter(chars.by_ref().take(MAX_SERVER_TEXT));
    short + chars.next().map_or("", |_| "…")
}

/// Marks a server's words as a quotation, so that a reader does not take them for the sink's.
pub fn quotation(text: &str) -> String {
    let inner = shortened(text).replace(['“', '”'], "\"").replace('`', "'");
    format!("“{inner}”")
}

/// Tells `check` that a row with NULL in its key becomes a dead letter, so that it looks for one.
pub fn report_rejected_null_keys(host: &impl Log, views: &[View]) {
    for view in views {
        let key = view.key.iter().map(|at| &view.columns[*at]);
        for column in key.filter(|column| column.nullable) {
            let fields = [
                ("mz:null-key", view.name.as_str()),
                ("mz:column", column.name.as_str()),
                (
                    REMEDY,
                    "replace NULL in the view, for example with COALESCE",
                ),
            ];
            host.log(Level::Warn, "it will become a dead letter", &fields);
        }
    }
}
