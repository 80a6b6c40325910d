//! Checks an object and its key.

use mz_sink_core::catalog::{Object, ResolvedObject, Table};
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::{KeyCheck, SessionConfig, ViewConfig};
use mz_sink_core::statements::identifier;
use mz_sink_core::types::View;
use mz_sink_message::{Finding, Level, Message, assign, setting};

/// Checks an object's index, retention and timeline, and returns one finding for each.
pub fn fitness(object: &Object, kind: &str, config: &SessionConfig) -> Vec<Finding> {
    let name = object.name();
    let mut findings = Vec::new();
    findings.push(match object.check_index() {
        Ok(()) if object.index.is_some() => Finding::ok("index", &name, "its index is read"),
        Ok(()) => Finding::ok("index", &name, "none in this cluster"),
        Err(error) => Finding::new("index", &name, Level::Error, error.message()),
    });
    let needed = config.commit_lag();
    findings.push(match object.check_retention(kind, needed) {
        Ok(()) => {
            let kept = object.retention;
            Finding::ok(
                "retention",
                &name,
                format!("retains {kept:?}, and {needed:?} is needed"),
            )
        }
        Err(error) if config.allow_short_retention => {
            Finding::new("retention", &name, Level::Warning, error.message())
        }
        Err(error) => Finding::new("retention", &name, Level::Error, error.message()),
    });
    findings.push(match object.check_timeline(config.views.len()) {
        Ok(()) if config.views.len() == 1 => Finding::ok(
            "timeline",
            &name,
            "there is no other object to compare with",
        ),
        Ok(()) => Finding::ok("timeline", &name, "milliseconds since the epoch"),
        Err(error) => Finding::new("timeline", &name, Level::Error, error.message()),
    });
    findings
}

/// Builds the view of an object, with a warning if a key column is nullable.
///
/// # Errors
/// Returns an error finding if the key is missing or names an unknown column.
pub fn view(
    found: &ResolvedObject,
    configured: &ViewConfig,
    config: &SessionConfig,
) -> Result<(View, Option<Finding>), Finding> {
    let name = found.object.name();
    let view = found
        .whole_view(configured.name.as_deref(), &configured.key, config.envelope)
        .map_err(|error| Finding::new("key", &name, Level::Error, error.message()))?;
    let nullable = view.key.iter().map(|i| &view.columns[*i]);
    let nullable: Vec<_> = nullable
        .filter(|column| column.nullable)
        .map(|column| column.name.as_str())
        .collect();
    let finding = (!nullable.is_empty()).then(|| {
        let text = Message::new(format!(
            "{} can be NULL, which events and tables in PostgreSQL 15 or later can hold in a key",
            mz_sink_message::names::quoted(&nullable)
        ))
        .advise(
            "for another target, choose columns that are never NULL, or replace NULL with \
             COALESCE in the view",
        );
        Finding::new("key-nulls", &name, Level::Warning, text)
    });
    Ok((view, finding))
}

/// Reports whether `key` is proved unique by Materialize, checked for duplicates at run time,
/// or trusted to be unique. Returns a warning if none of these applies.
pub fn check_key(spec: &SinkSpec, found: &ResolvedObject, key: &[String]) -> Finding {
    let name = found.object.name();
    let columns = key.join(", ");
    let ok = |how| Finding::ok("key-proof", &name, format!("({columns}) is {how}"));
    match spec.key_check {
        _ if found.proves(key) => ok("proved unique by Materialize"),
        _ if spec.watches_key(found, key) => Finding::ok("key-proof", &name, watched_key(key)),
        KeyCheck::Trust => ok("trusted to be unique"),
        _ => Finding::new("key-proof", &name, Level::Warning, unproved_key(key)),
    }
}

/// Returns a message that explains the cost of checking `key` for duplicates at run time, and how
/// to turn that check off.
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
pub fn unproved_key(key: &[String]) -> Message {
    Message::new(format!(
        "the key ({}) is not proved unique, and a temporary duplicate would silently delete its \
         row from the target",
        key.join(", ")
    ))
    .advise_with(
        "use GROUP BY or DISTINCT ON in the view, or set {} to detect duplicates, or \"trust\" if \
         there can be none",
        [assign("source.key_check", "\"watch\"")],
    )
}

/// Returns a query that yields a row if `key` has duplicates in `object`.
pub fn doubled_key(object: &Object, key: &[String]) -> String {
    let name = object.sql_name();
    if object.with_key_column(key).columns.len() > object.columns.len() {
        // All rows have the same constant key.
        return format!("SELECT 1 FROM {name} LIMIT 1 OFFSET 1");
    }
    let key: Vec<_> = key.iter().map(|column| identifier(column)).collect();
    format!(
        "SELECT 1 FROM {name} GROUP BY {} HAVING count(*) > 1 LIMIT 1",
        key.join(", ")
    )
}

/// Converts the response to [`doubled_key`] to a finding.
pub fn key(object: &Object, answer: &Table) -> Finding {
    let name = object.name();
    match answer.rows.is_empty() {
        true => Finding::ok("key", &name, "no two rows have the same key now"),
        false => Finding::new(
            "key",
            &name,
            Level::Error,
            Message::new("several rows have the same key, so the target cannot hold all of them")
                .advise_with(
                    "choose different columns in {}, or make the key unique",
                    [setting("source.key")],
                ),
        ),
    }
}
