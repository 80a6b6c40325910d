//! Preflight checks of a deployment, its source and its target.

mod local;
mod plan;
mod report;
mod source;
mod target;

use mz_sink_driver::look_up;

use crate::capabilities::CAPABILITIES;
use crate::deployment::Deployment;
use crate::failure::Failure;
pub use report::Report;

/// Which checks to skip. By default all run.
#[derive(Clone, Copy, Debug, Default)]
pub struct CheckOptions {
    /// Do not read the objects to check their keys and sizes.
    pub skip_data: bool,
    /// Do not open the sink to check the target and its checkpoint.
    pub skip_target: bool,
}

/// Runs the checks and adds their findings to `report`.
///
/// # Errors
/// Returns an error if a check cannot be set up or the report's callback fails. A failed check is a
/// finding, not an error.
pub async fn run(
    deployment: &Deployment,
    options: CheckOptions,
    report: &mut Report,
) -> Result<(), Failure> {
    local::check(deployment, report)?;
    if deployment.source_policy().keeps_ledger {
        report.add(local::ledger(deployment).await?)?;
    }
    for finding in CAPABILITIES.preflight(&deployment.config).await {
        report.add(finding)?;
    }
    let session = deployment.session();
    let mut source = deployment.source();
    let policy = deployment.source_policy();
    let seen = source::check(&mut source, &session, &policy, options.skip_data, report).await?;
    for seen in seen.iter().flatten() {
        report.add(plan::check(&mut source, &session, &policy, seen, options.skip_data).await)?;
    }
    let resumes = match (&seen, options.skip_target) {
        (_, true) => {
            report.skipped(
                &["target", "checkpoint"],
                "disabled by a command-line option",
            )?;
            None
        }
        (None, _) => {
            report.skipped(&["target", "checkpoint"], "the views could not be resolved")?;
            None
        }
        (Some(seen), false) => {
            let table = look_up::run(&mut source, mz_sink_core::statements::ENVIRONMENT).await;
            let environment = table
                .ok()
                .and_then(|it| it.rows.into_iter().flatten().next()?);
            target::check(deployment, &session, seen, environment.as_deref(), report).await?
        }
    };
    match &seen {
        Some(seen) => {
            source::probe_subscriptions(&mut source, &session, &policy, seen, resumes, report).await
        }
        None => report.skipped(&["subscribe"], "the views could not be resolved"),
    }
}
