//! Checks that need no connection: component, grants, secrets, files.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

use mz_sink_config::Config;
use mz_sink_message::{Finding, Level, Message};

use super::report::Report;
use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::ledger::SinkLedger;
use crate::preparation;

pub(super) fn check(deployment: &Deployment, report: &mut Report) -> Result<(), Failure> {
    let inspection = &deployment.inspection;
    let text = format!(
        "{} {}, contract materialize:sink@{}, {}",
        inspection.name, inspection.version, inspection.wit_version, inspection.digest
    );
    report.add(Finding::ok("component", "", text))?;
    let config = &deployment.config;
    let findings = preparation::findings(deployment, Level::Error);
    if findings.iter().all(|finding| finding.check != "limits") {
        let text = "are consistent and fit this machine";
        report.add(Finding::ok("limits", "", text))?;
    }
    report.extend(findings)?;
    report.add(mz_sink_http::check_secrets(config))?;
    report.add(match &config.dead_letter.path {
        None if config.dead_letter.store.is_some() => {
            match crate::dead_letters::summarize(config) {
                Ok(_) => Finding::ok("dead-letters", "", "the dead-letter table is reachable"),
                Err(failure) => Finding::new("dead-letters", "", Level::Error, failure.text()),
            }
        }
        None => Finding::new(
            "dead-letters",
            "",
            Level::Warning,
            crate::dead_letters::no_store().after("dead_letter.path "),
        ),
        // The name of the default dead-letter file is not known until the sink is first claimed and
        // gets its identity, so only the folder can be checked.
        Some(path) if config.has_default_dead_letters() && !path.exists() => {
            folder("dead-letters", path.parent().unwrap_or(path), config)
        }
        Some(path) => writable(path, config),
    })?;
    let spill = config.buffer.dir.clone().unwrap_or_else(std::env::temp_dir);
    report.add(folder("buffer", &spill, config))
}

/// Checks that the ledger's store is reachable.
pub(super) async fn ledger(deployment: &Deployment) -> Result<Finding, Failure> {
    let mut ledger = SinkLedger::locate(deployment)?;
    Ok(match ledger.exists().await {
        Ok(true) => Finding::ok("ledger", &ledger.location(), "is readable"),
        Ok(false) => Finding::ok("ledger", &ledger.location(), "does not exist yet"),
        Err(failure) => Finding::new("ledger", "", Level::Warning, failure.text()),
    })
}

/// Checks the dead-letter file without changing it, or its folder if it does not exist yet.
fn writable(path: &Path, config: &Config) -> Finding {
    let check = "dead-letters";
    let shown = path.display().to_string();
    if !path.exists() {
        let parent = path.parent().filter(|parent| *parent != Path::new(""));
        let found = folder(check, parent.unwrap_or(Path::new(".")), config);
        return match found.level {
            Level::Ok => Finding::ok(check, &shown, "can be created"),
            _ => found,
        };
    }
    if !path.is_file() {
        let text = Message::new("is not a regular file").advise("choose another path");
        return Finding::new(check, &shown, Level::Error, text);
    }
    access(check, path, OpenOptions::new().append(true).open(path))
}

fn folder(check: &'static str, folder: &Path, config: &Config) -> Finding {
    // `serve` creates a sink's folder, so the nearest one that exists decides.
    let nearest = folder
        .ancestors()
        .find(|path| path.symlink_metadata().is_ok());
    let folder = match nearest {
        Some(nearest) if config.is_served() => nearest,
        _ => folder,
    };
    access(check, folder, tempfile::tempfile_in(folder))
}

fn access(check: &'static str, path: &Path, opened: io::Result<File>) -> Finding {
    let shown = path.display().to_string();
    let Err(error) = opened else {
        return Finding::ok(check, &shown, "is writable");
    };
    let text = Message::new(format!("cannot be written: {error}"))
        .advise("check the path and its permissions");
    Finding::new(check, &shown, Level::Error, text)
}
