//! Checks that need no connection: component, grants, secrets, files.

use std::fs::OpenOptions;
use std::path::Path;

use mz_sink_preflight::{Finding, Level};

use super::report::Report;
use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::ledger::SinkLedger;
use crate::machine;

pub(super) fn check(deployment: &Deployment, report: &mut Report) -> Result<(), Failure> {
    let inspection = &deployment.inspection;
    let text = format!(
        "{} {}, contract materialize:sink@{}, {}",
        inspection.name, inspection.version, inspection.wit_version, inspection.digest
    );
    report.add(Finding::ok("component", "", text))?;
    let config = &deployment.config;
    report.extend(crate::grants::check_imports(deployment))?;
    report.extend(crate::grants::check(deployment))?;
    report.add(mz_sink_http::check_secrets(config))?;
    for unset in config.unset_variables() {
        report.add(Finding::bad("config", "", Level::Error, unset))?;
    }
    report.warn("config", "", config.warnings())?;
    let of_schema = crate::route::schema_warnings(config, &inspection.name);
    report.warn("config", "", of_schema)?;
    let letters = &deployment.config.dead_letter.path;
    report.add(match letters {
        None if config.dead_letter_store.is_some() => match crate::dead_letters::list(config) {
            Ok(_) => Finding::ok("dead-letters", "", "the dead-letter table is reachable"),
            Err(failure) => Finding::bad("dead-letters", "", Level::Error, failure.text()),
        },
        None => Finding::bad(
            "dead-letters",
            "",
            Level::Warning,
            "rejected rows are only reported in the log; set dead_letter.path to store them",
        ),
        // The name of the default dead-letter file is not known until the sink is first claimed and
        // gets its identity, so only the folder can be checked.
        Some(path) if config.has_default_dead_letters() && !path.exists() => {
            folder("dead-letters", path.parent().unwrap_or(path))
        }
        Some(path) => writable("dead-letters", path),
    })?;
    let warnings = deployment.config.limits.warnings(machine::memory());
    if warnings.is_empty() {
        report.add(Finding::ok(
            "limits",
            "",
            "are consistent and fit this machine",
        ))?;
    }
    report.warn("limits", "", warnings)?;
    let spill = deployment.config.buffer.dir.clone();
    let spill = spill.unwrap_or_else(std::env::temp_dir);
    report.add(folder("buffer", &spill))
}

/// Checks that the ledger's store is reachable.
pub(super) async fn ledger(deployment: &Deployment) -> Result<Finding, Failure> {
    let mut ledger = SinkLedger::locate(deployment)?;
    Ok(match ledger.exists().await {
        Ok(true) => Finding::ok("ledger", &ledger.location(), "is readable"),
        Ok(false) => Finding::ok("ledger", &ledger.location(), "does not exist yet"),
        Err(failure) => Finding::bad("ledger", "", Level::Warning, failure.text()),
    })
}

/// Checks a file without changing it. If the file does not exist yet, its folder is checked.
fn writable(check: &'static str, path: &Path) -> Finding {
    let shown = path.display().to_string();
    if path.exists() && !path.is_file() {
        let text = "is not a regular file; choose another path";
        return Finding::bad(check, &shown, Level::Error, text);
    }
    if path.exists() {
        return match OpenOptions::new().append(true).open(path) {
            Ok(_) => Finding::ok(check, &shown, "is writable"),
            Err(error) => Finding::bad(check, &shown, Level::Error, unwritable(&error)),
        };
    }
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    let found = folder(check, parent.unwrap_or(Path::new(".")));
    match found.level {
        Level::Ok => Finding::ok(check, &shown, "can be created"),
        _ => found,
    }
}

fn folder(check: &'static str, folder: &Path) -> Finding {
    let shown = folder.display().to_string();
    match mz_sink_driver::SpillFiles::open(folder.into()) {
        Ok(_) => Finding::ok(check, &shown, "is writable"),
        Err(error) => Finding::bad(check, &shown, Level::Error, unwritable(&error)),
    }
}

fn unwritable(error: &std::io::Error) -> String {
    format!("cannot be written: {error}; check the path and its permissions")
}
