//! Judges whether a sink can start, for `serve`, `check`, `plan` and `deploy` alike.

use mz_sink_config::{CheckpointStore, Config};
pub use mz_sink_message::Level;
use mz_sink_message::{Finding, Message};
use tempfile::TempDir;

use crate::check::severity;
use crate::{Deployment, Failure, grants, machine, route};

/// Moves a tenant's checkpoint file into a temporary folder, which stands in for the one that `serve`
/// creates. Keep the result for as long as the sink is in use.
pub fn use_scratch_folder(config: &mut Config) -> Result<TempDir, Failure> {
    let scratch =
        tempfile::tempdir().map_err(|error| Failure::failed("runtime", Message::new(error)))?;
    if let Some(CheckpointStore::File(path)) = &mut config.checkpoint.store {
        *path = scratch.path().join("checkpoint");
    }
    Ok(scratch)
}

/// Judges a sink by its configuration and component. Reads no secret, and neither connects nor
/// writes. [`Deployment::sink`] is the step that reads the secrets.
///
/// A required import without a grant gets the level `ungranted`. A component may never use it, so it
/// must not stop a directory that `serve` already runs.
pub fn findings(deployment: &Deployment, ungranted: Level) -> Vec<Finding> {
    let config = &deployment.config;
    // `serve` starts a sink despite a problem that need not affect it.
    let doubt = severity(!config.is_served());
    let mut findings = grants::check(deployment, ungranted);
    let mut add = |check, level, text: Message| findings.push(Finding::new(check, "", level, text));
    let needed = deployment.spec().charged_connections(&deployment.session());
    if let Some(most) = config.provenance.sessions.filter(|most| needed > *most) {
        let text = Message::new(format!(
            "it needs {needed} connections to Materialize, but is limited to {most}"
        ))
        .advise("read fewer objects, or raise `sessions` in the tenant's file or in serve.toml");
        add("sessions", Level::Error, text);
    }
    for unset in config.unset_variables() {
        add("config", doubt, unset);
    }
    let of_schema = route::schema_warnings(config, &deployment.inspection.name);
    for warning in (config.warnings()).chain(of_schema) {
        add("config", Level::Warning, warning);
    }
    for warning in config.limits.warnings(machine::memory()) {
        add("limits", Level::Warning, warning);
    }
    findings
}

/// Returns the warnings among `findings`, or the first error.
pub fn verdict(findings: Vec<Finding>) -> Result<Vec<Message>, Failure> {
    let problems = findings
        .into_iter()
        .filter(|finding| finding.level >= Level::Warning);
    let judged = problems.map(|finding| {
        let code = match finding.check {
            code @ ("grants" | "sessions") => code,
            _ => "config",
        };
        match finding.level {
            Level::Error => Err(Failure::usage(code, finding.message)),
            _ => Ok(finding.message),
        }
    });
    judged.collect()
}
