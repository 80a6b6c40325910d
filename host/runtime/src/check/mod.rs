//! Preflight checks of a deployment, its source and its target.

mod credentials;
mod first_commit;
mod history;
pub(crate) mod http;
mod local;
pub(crate) mod object;
pub(crate) mod plan;
mod report;
mod resume;
mod source;
mod target;
#[cfg(test)]
mod tests;
mod verify;

use mz_sink_core::catalog::EarlierKey;
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::recovery::{Forecast, LedgerState, Recovery};
use mz_sink_core::session::SessionError;
use mz_sink_core::slice::Size;
use mz_sink_driver::{Source as _, look_up};

use crate::capabilities::CAPABILITIES;
use crate::deployment::Deployment;
use crate::failure::Failure;
pub use report::Report;
pub(crate) use report::severity;

/// Selects the preflight checks to skip. By default, all checks run.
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
    let spec = deployment.spec();
    if spec.keeps_ledger() {
        report.add(local::ledger(deployment).await?)?;
    }
    report.extend(CAPABILITIES.preflight(&deployment.config).await)?;
    let session = deployment.session();
    let mut source = deployment.source();
    let seen = source::check(&mut source, &session, &spec, options.skip_data, report).await?;
    let (objects, mut views) = seen.unwrap_or_default();
    let mut forecast = Forecast::new(&spec, &session, &objects);
    let mut total = (!objects.is_empty()).then(Size::default);
    for (found, view) in objects.iter().zip(&views) {
        let warning = spec.schema.text_form_warning(&found.object);
        report.warn("values", &found.object.name(), warning)?;
        let (findings, size) = plan::check(
            &mut source,
            forecast,
            &found.object,
            view,
            options.skip_data,
        )
        .await;
        report.extend(findings)?;
        total = total.zip(size).map(|(total, size)| Size {
            rows: total.rows.saturating_add(size.rows),
            bytes: total.bytes.saturating_add(size.bytes),
        });
    }
    report.extend(verify::check(deployment, total))?;
    report.extend(first_commit::checkpoint_size(&forecast, &views))?;
    let of_target = ["target", "checkpoint"];
    let unresolved = "the views could not be resolved";
    let mut resumes = Vec::new();
    if options.skip_target {
        report.skipped(&of_target, "disabled by a command-line option")?;
    } else if views.is_empty() {
        report.skipped(&of_target, unresolved)?;
    } else {
        let source = (!options.skip_data).then_some(&mut source);
        resumes = target::check(deployment, source, &mut forecast, &mut views, report).await?;
    }
    if views.is_empty() {
        return report.skipped(&["subscribe"], unresolved);
    }
    source::probe_subscriptions(&mut source, forecast, &views, &resumes, report).await
}

/// Predicts how a start from the checkpoint `stored` would recover each view, and returns the most
/// severe of these recoveries.
pub async fn next_start(
    deployment: &Deployment,
    stored: &Checkpoint,
    is_ledger_valid: bool,
) -> Result<Recovery, SessionError> {
    let mut source = deployment.source();
    let session = deployment.session();
    let spec = deployment.spec();
    let (objects, views) = look_up::views(&mut source, &spec.object_names()?, &session).await?;
    source.disconnect().await;
    let views = EarlierKey::Recorded(&stored.views).apply(&objects, &session, &views);
    let mut forecast = Forecast::new(&spec, &session, &objects);
    if !is_ledger_valid {
        forecast.ledger = LedgerState::Invalid;
    }
    let predicted = forecast.next_start(stored, &views).into_iter();
    let recoveries =
        predicted.map(|prediction| prediction.map_or(Recovery::Stop, |(_, recovery, _)| recovery));
    Ok(recoveries.fold(Recovery::Resume, Recovery::max))
}

/// Describes, as a verb phrase, what a running sink does when its query changes from that of `current`
/// to that of `proposed`. Opens no sink, and uses only the connection of `current`.
pub async fn effect_of_new_query(
    current: &Deployment,
    proposed: &Deployment,
) -> Result<String, SessionError> {
    let describe = async |deployment: &Deployment| {
        let mut source = current.source();
        let names = deployment.spec().object_names()?;
        let found = look_up::views(&mut source, &names, &deployment.session()).await;
        source.disconnect().await;
        found
    };
    let (former, former_views) = describe(current).await?;
    let (objects, views) = describe(proposed).await?;
    let spec = proposed.spec();
    let session = proposed.session();
    let envelope = current.session().envelope;
    let identities = former.iter().zip(&former_views);
    let identities = identities.map(|(found, view)| found.object.identity(view, envelope));
    let forecast = Forecast::new(&spec, &session, &objects);
    let stored = forecast.assumed_checkpoint(&current.spec(), identities.collect());
    let views = EarlierKey::Recorded(&stored.views).apply(&objects, &session, &views);
    let predicted = forecast.next_start(&stored, &views);
    let effects = predicted.into_iter().map(|prediction| match prediction {
        Ok((_, recovery, changes)) => recovery.effect_after(&changes).into(),
        Err(error) => format!("stops: {error}"),
    });
    Ok(effects.collect())
}
