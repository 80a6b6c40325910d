//! Checks what can be known before a run. Each finding says what to do.
//!
//! This module only evaluates answers that the caller has fetched. Something that could not be
//! checked is never reported as OK.

use serde::Serialize;

use crate::catalog::{Change, Object, ResolvedObject, Table};
use crate::checkpoint::Checkpoint;
use crate::release::resume_as_of;
use crate::session::{
    KeyCheck, OnHistoryLoss, SessionConfig, SessionError, SourcePolicy, ViewConfig,
};
use crate::statements::identifier;
use crate::types::{CLOSED, Frontier, View};

mod history;
#[cfg(test)]
mod tests;

pub use history::{RetentionSupport, resumability};

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// As it should be.
    Ok,
    /// It was not checked, because of another finding or on request.
    Skipped,
    /// A run starts, but somebody should know this.
    Warning,
    /// A run would not start, or would stop.
    Error,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The name of the check, in a word.
    pub check: &'static str,
    /// The object, place or secret that was checked; empty if there is only one.
    pub subject: String,
    /// How bad it is.
    pub level: Level,
    /// What was found.
    pub message: String,
    /// What to do about it.
    pub remedy: Option<String>,
}

impl Finding {
    /// As it should be.
    pub fn ok(check: &'static str, subject: &str, message: impl Into<String>) -> Self {
        Self {
            check,
            subject: subject.into(),
            level: Level::Ok,
            message: message.into(),
            remedy: None,
        }
    }

    /// Was not checked.
    pub fn skipped(check: &'static str, subject: &str, why: impl Into<String>) -> Self {
        Self {
            level: Level::Skipped,
            ..Self::ok(check, subject, why)
        }
    }

    /// A problem. The texts of this program say first what is wrong and, after a semicolon, what to
    /// do.
    pub fn bad(check: &'static str, subject: &str, level: Level, text: impl ToString) -> Self {
        let text = text.to_string();
        let (message, remedy) = match text.split_once("; ") {
            Some((message, remedy)) => (message.to_owned(), Some(remedy.to_owned())),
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

/// What is known of one configured view.
#[derive(Clone, Debug)]
pub struct Seen {
    /// The object.
    pub object: Object,
    /// Its kind in SQL.
    pub kind: String,
    /// As the sink sees it.
    pub view: View,
}

/// Whether an object can be read as it is: index, retention, timeline.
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

/// The view of an object, and what is to be said about its key.
///
/// # Errors
/// With the finding, when there is no such view.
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

/// Whether `key` stays unique: proved by Materialize, watched, trusted, or none of these.
pub fn key_proof(found: &ResolvedObject, key: &[String], policy: &SourcePolicy) -> Finding {
    let (name, columns) = (found.object.name(), key.join(", "));
    let ok = |how| Finding::ok("key-proof", &name, format!("({columns}) is {how}"));
    match policy.key_check {
        _ if found.proves(key) => ok("proved unique by Materialize"),
        KeyCheck::Watch if !policy.pairs_rows => ok("watched for duplicates"),
        KeyCheck::Trust => ok("trusted to be unique"),
        KeyCheck::Warn | KeyCheck::Watch => {
            Finding::bad("key-proof", &name, Level::Warning, unproved_key(key))
        }
    }
}

/// The warning about a key that is neither proved nor watched.
pub fn unproved_key(key: &[String]) -> String {
    format!(
        "the key ({}) is not proved unique, and a temporary duplicate would silently delete its row \
         from the target; use GROUP BY or DISTINCT ON in the view, or set source.key_check = \
         \"watch\" to detect duplicates (not with previous rows), or \"trust\" if there can be none",
        key.join(", ")
    )
}

/// A query that finds one key that several rows have.
pub fn doubled_key(object: &Object, key: &[String]) -> String {
    let key: Vec<_> = key.iter().map(|column| identifier(column)).collect();
    format!(
        "SELECT 1 FROM {} GROUP BY {} HAVING count(*) > 1 LIMIT 1",
        object.sql_name(),
        key.join(", ")
    )
}

/// What the answer to [`doubled_key`] means.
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

/// What the target's checkpoint means for a run, and the frontier from which it would resume.
pub fn checkpoint(
    stored: Option<&str>,
    config: &SessionConfig,
    seen: &[Seen],
) -> (Vec<Finding>, Option<Frontier>) {
    checkpoint_with(stored, config, &SourcePolicy::default(), seen)
}

/// [`checkpoint`] for a session with a source policy.
pub fn checkpoint_with(
    stored: Option<&str>,
    config: &SessionConfig,
    policy: &SourcePolicy,
    seen: &[Seen],
) -> (Vec<Finding>, Option<Frontier>) {
    let bad = |level, text: &dyn ToString| Finding::bad("checkpoint", "", level, text.to_string());
    let Some(stored) = stored else {
        let text = "none yet: a run begins with a snapshot";
        let mut findings = vec![Finding::ok("checkpoint", "", text)];
        findings.extend(over(config, seen));
        return (findings, None);
    };
    let found = match Checkpoint::parse(stored, &config.sink_id) {
        Ok(found) => found,
        Err(error) => return (vec![bad(Level::Error, &error)], None),
    };
    let mut findings = Vec::new();
    if found.component != config.component_digest {
        let text = format!(
            "a different component wrote the checkpoint ({}); pin component.digest if you did not \
             intend to change the component",
            found.component
        );
        findings.push(bad(Level::Warning, &text));
    }
    let names: Vec<_> = seen.iter().map(|seen| seen.view.name.as_str()).collect();
    match policy.schema.removed(&found, &names) {
        Ok(removed) => findings.extend(removed.into_iter().map(|view| {
            let text = "it is no longer configured, so a run removes it from the sink";
            Finding::bad("resume", &view.object, Level::Warning, text)
        })),
        Err(error) => {
            findings.push(bad(Level::Error, &error));
            return (findings, None);
        }
    }
    let mut resumes = found.frontier;
    for seen in seen {
        let (finding, can_resume) = one_view(seen, &found, config, policy);
        findings.push(finding);
        if !can_resume {
            resumes = None;
        }
    }
    if found.frontier.is_none() {
        findings.extend(over(config, seen));
    }
    findings.push(match found.frontier {
        None => Finding::ok(
            "checkpoint",
            "",
            "nothing is committed yet: a run begins with a snapshot",
        ),
        Some(CLOSED) => Finding::ok(
            "checkpoint",
            "",
            "everything is committed, and the views can never change",
        ),
        Some(frontier) if config.up_to.is_some_and(|up_to| up_to <= frontier) => {
            let text = format!(
                "committed up to {frontier}, and source.up_to is before that: a run ends \
                 immediately; choose a later time, or remove it"
            );
            bad(Level::Warning, &text)
        }
        Some(frontier) => {
            let text = format!("committed up to {frontier}, epoch {}", found.epoch);
            Finding::ok("checkpoint", "", text)
        }
    });
    (findings, resumes.filter(|frontier| *frontier != CLOSED))
}

/// Errors for objects that have already passed `source.up_to`.
fn over(config: &SessionConfig, seen: &[Seen]) -> Vec<Finding> {
    let Some(up_to) = config.up_to else {
        return Vec::new();
    };
    let errors = seen.iter().filter_map(|seen| {
        let error = seen.object.check_not_over(up_to).err()?;
        Some(Finding::bad(
            "up-to",
            &seen.object.name(),
            Level::Error,
            error,
        ))
    });
    errors.collect()
}

/// Whether one view can resume from the checkpoint, and what else happens to it.
fn one_view(
    seen: &Seen,
    stored: &Checkpoint,
    config: &SessionConfig,
    policy: &SourcePolicy,
) -> (Finding, bool) {
    let name = seen.object.name();
    let told = |level, text: &dyn ToString| Finding::bad("resume", &name, level, text.to_string());
    let view = seen.view.clone();
    let reconciled = match policy.reconcile(stored, &seen.object, view, config) {
        Ok(reconciled) => reconciled,
        Err(error) => return (told(Level::Error, &error), false),
    };
    if reconciled.needs_snapshot() {
        let reason = match reconciled.changes.last() {
            Some(Change::Added) => "it was added to the sink".into(),
            Some(Change::SnapshotAsked) => "a snapshot was requested or interrupted".into(),
            Some(Change::Followed { difference, .. }) => format!("it has changed ({difference})"),
            _ => "it is not the object that the checkpoint was written for".into(),
        };
        let text = format!("{reason}, so a run takes a new snapshot of it");
        return (told(Level::Warning, &text), false);
    }
    if let Some(Change::Swapped { difference }) = reconciled.changes.last() {
        let text = format!(
            "it has changed ({difference}), so a run {}",
            policy.recovery()
        );
        return (told(Level::Warning, &text), false);
    }
    let Some(frontier) = stored.frontier else {
        return (
            Finding::ok("resume", &name, "begins with a snapshot"),
            false,
        );
    };
    if let Err(error) = seen.object.check_reached(frontier) {
        return (told(Level::Error, &error), false);
    }
    let read = seen.object.frontiers.map(|frontiers| frontiers.read);
    let as_of = resume_as_of(frontier);
    match read {
        Some(read) if as_of < read && frontier != CLOSED => {
            let found = ResolvedObject::new(seen.object.clone(), seen.kind.clone());
            let recovers = format!("; a run {}", policy.recovery());
            let (level, then) = match policy.on_history_loss(&found, config) {
                _ if policy.resyncs => (Level::Warning, recovers.as_str()),
                OnHistoryLoss::Stall => (
                    Level::Error,
                    "; set source.on_history_loss, or run `mz-wasm-sink resnapshot`",
                ),
                OnHistoryLoss::Resnapshot => (Level::Warning, "; a run takes a new snapshot of it"),
                OnHistoryLoss::SkipToNow => (
                    Level::Warning,
                    "; a run continues from now, and the changes in between never reach the target",
                ),
            };
            let text = format!(
                "its history reaches back to {read}, but the last commit is before that \
                 ({frontier}){then}"
            );
            (told(level, &text), false)
        }
        Some(read) => {
            let margin = as_of.saturating_sub(read) / 1000;
            let mut text =
                format!("resumes after the last commit; history reaches {margin} s further back");
            for change in &reconciled.changes {
                text += match change {
                    Change::Replaced { .. } => "; a replacement was applied to it",
                    Change::NewColumns { .. } => "; added columns are ignored",
                    Change::Followed { .. } => {
                        "; it has changed, and events continue without a snapshot"
                    }
                    Change::Refollowed { .. }
                    | Change::Swapped { .. }
                    | Change::SnapshotAsked
                    | Change::Added
                    | Change::Removed => "",
                };
            }
            (Finding::ok("resume", &name, text), true)
        }
        None => (
            told(
                Level::Warning,
                &"cannot determine how far back its history reaches",
            ),
            true,
        ),
    }
}

/// An error of a server or a sink, as a finding.
pub fn failed(check: &'static str, subject: &str, error: &SessionError) -> Finding {
    Finding::bad(check, subject, Level::Error, error)
}
