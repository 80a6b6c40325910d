//! The result of a check.

use mz_sink_core::session::SessionError;
use serde::Serialize;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// The check passed.
    Ok,
    /// The check did not run, because another finding prevented it or the user asked to skip it.
    Skipped,
    /// The sink can start, but the operator should know about the finding.
    Warning,
    /// The sink would fail to start, or would stop with an error.
    Error,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The short name of the check, such as `retention`.
    pub check: &'static str,
    /// The object, location or secret that was checked; empty if the check has only one subject.
    pub subject: String,
    /// The severity of the finding.
    pub level: Level,
    /// A description of the result.
    pub message: String,
    /// Advice on how to fix the problem, if there is any.
    pub remedy: Option<String>,
}

impl Finding {
    /// Creates a finding for a check that passed.
    pub fn ok(check: &'static str, subject: &str, message: impl Into<String>) -> Self {
        Self {
            check,
            subject: subject.into(),
            level: Level::Ok,
            message: message.into(),
            remedy: None,
        }
    }

    /// Creates a finding for a check that did not run.
    pub fn skipped(check: &'static str, subject: &str, why: impl Into<String>) -> Self {
        Self {
            level: Level::Skipped,
            ..Self::ok(check, subject, why)
        }
    }

    /// Creates a finding for a problem. The host's error messages have the form "problem; remedy",
    /// so `text` is split at the first semicolon that is not part of a quotation.
    pub fn bad(check: &'static str, subject: &str, level: Level, text: impl ToString) -> Self {
        let text = text.to_string();
        let own_words = mz_sink_message::own_words_start(&text);
        let (message, remedy) = match text[own_words..].split_once("; ") {
            Some((end, remedy)) => (text[..own_words].to_owned() + end, Some(remedy.to_owned())),
            None => (text, None),
        };
        Self {
            level,
            message,
            remedy,
            ..Self::ok(check, subject, "")
        }
    }
}

/// Converts an error from the server or the sink to a finding.
pub fn failed(check: &'static str, subject: &str, error: &SessionError) -> Finding {
    Finding::bad(check, subject, Level::Error, error)
}
