//! The preflight checks that run before a sink starts. Problems are reported with their remedy.
//!
//! This module only evaluates responses that the caller has fetched. Something that could not be
//! checked is never reported as OK.

use serde::Serialize;

use crate::catalog::{Object, ResolvedObject, Table};
use crate::recovery::SinkSpec;
use crate::session::{KeyCheck, SessionConfig, SessionError, ViewConfig};
use crate::statements::identifier;
use crate::types::View;

mod compat;
mod history;
mod resume;
#[cfg(test)]
mod tests;

pub use compat::{Seen, checkpoint, checkpoint_with, key_proof, resumability};
pub use history::RetentionSupport;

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
        let own_words = crate::message::own_words_start(&text);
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

/// Checks an object's index, retention and timeline, and returns one finding for each.
pub fn fitness(object: &Object, kind: &str, config: &SessionConfig) -> Vec<Finding> {
    let name = object.name();
    let mut findings = Vec::new();
    findings.push(match object.check_index() {
        Ok(()) if object.index.is_some() => Finding::ok("index", &name, "its index is read"),
        Ok(()) => Finding::ok("index", &name, "none in this cluster"),
        Err(error) => Finding::bad("index", &name, Level::Error, error),
    });
    let needed = config.commit_lag();
    findings.push(match object.check_retention(kind, needed) {
        Ok(()) => {
            let kept = object.retention;
            Finding::ok(
                "retention",
                &name,
                format!("retains {kept:?}, but {needed:?} is needed"),
            )
        }
        Err(error) if config.allow_short_retention => {
            Finding::bad("retention", &name, Level::Warning, error)
        }
        Err(error) => Finding::bad("retention", &name, Level::Error, error),
    });
    findings.push(match object.check_timeline(config.views.len()) {
        Ok(()) if config.views.len() == 1 => Finding::ok(
            "timeline",
            &name,
            "there is no other object to compare with",
        ),
        Ok(()) => Finding::ok("timeline", &name, "milliseconds since the epoch"),
        Err(error) => Finding::bad("timeline", &name, Level::Error, error),
    });
    findings
}

/// Builds the view of an object, with a warning if a key column is nullable.
///
/// # Errors
/// Returns an error finding if the key is missing or names an unknown column.
pub fn view(
    object: &Object,
    configured: &ViewConfig,
    config: &SessionConfig,
) -> Result<(View, Option<Finding>), Finding> {
    let name = object.name();
    let called = configured.name.as_ref().unwrap_or(&object.full_name[2]);
    let view = object
        .view(called, &configured.key, config.envelope)
        .map_err(|error| Finding::bad("key", &name, Level::Error, error))?;
    let nullable = view.key.iter().map(|i| &view.columns[*i]);
    let nullable: Vec<_> = nullable
        .filter(|column| column.nullable)
        .map(|column| column.name.as_str())
        .collect();
    let finding = (!nullable.is_empty()).then(|| {
        let text = format!(
            "{} can be NULL; a sink may reject such rows: choose columns that are never NULL, or \
             filter them out in a view",
            nullable.join(", ")
        );
        Finding::bad("key-nulls", &name, Level::Warning, text)
    });
    Ok((view, finding))
}

impl SinkSpec {
    /// Reports whether `key` is proved unique by Materialize, checked for duplicates at run time,
    /// or trusted to be unique. Returns a warning if none of these applies.
    pub fn check_key(&self, found: &ResolvedObject, key: &[String]) -> Finding {
        let (name, columns) = (found.object.name(), key.join(", "));
        let ok = |how| Finding::ok("key-proof", &name, format!("({columns}) is {how}"));
        match self.settings.key_check {
            _ if found.proves(key) => ok("proved unique by Materialize"),
            _ if self.watches_key(found, key) => Finding::ok("key-proof", &name, watched_key(key)),
            KeyCheck::Trust => ok("trusted to be unique"),
            KeyCheck::Warn | KeyCheck::Watch => {
                Finding::bad("key-proof", &name, Level::Warning, unproved_key(key))
            }
        }
    }
}

/// Returns a message that explains the cost of checking `key` for duplicates at run time, and how
/// to turn that check off. Internal to the host.
#[doc(hidden)]
pub fn watched_key(key: &[String]) -> String {
    format!(
        "the key ({}) is watched for duplicates, because Materialize has not proved it unique. That \
         takes a second subscription, and cluster memory for every key; if there can be no \
         duplicates, opt out with source.key_check = \"trust\" (--set source.key_check=trust)",
        key.join(", ")
    )
}

/// Returns the warning for a key that is neither proved unique nor checked for duplicates at run
/// time.
pub fn unproved_key(key: &[String]) -> String {
    format!(
        "the key ({}) is not proved unique, and a temporary duplicate would silently delete its row \
         from the target; use GROUP BY or DISTINCT ON in the view, or set source.key_check = \
         \"watch\" to detect duplicates (with previous rows, also version = 2), \
         or \"trust\" if there can be none",
        key.join(", ")
    )
}

/// Returns a query that yields a row if `key` has duplicates in `object`.
pub fn doubled_key(object: &Object, key: &[String]) -> String {
    let key: Vec<_> = key.iter().map(|column| identifier(column)).collect();
    format!(
        "SELECT 1 FROM {} GROUP BY {} HAVING count(*) > 1 LIMIT 1",
        object.sql_name(),
        key.join(", ")
    )
}

/// Converts the response to [`doubled_key`] to a finding.
pub fn key(object: &Object, answer: &Table) -> Finding {
    let name = object.name();
    match answer.rows.is_empty() {
        true => Finding::ok("key", &name, "no two rows have the same key now"),
        false => Finding::bad(
            "key",
            &name,
            Level::Error,
            "several rows have the same key, so the target cannot hold all of them; choose \
             different columns in source.key, or make the key unique",
        ),
    }
}

/// Converts an error from the server or the sink to a finding.
pub fn failed(check: &'static str, subject: &str, error: &SessionError) -> Finding {
    Finding::bad(check, subject, Level::Error, error)
}
