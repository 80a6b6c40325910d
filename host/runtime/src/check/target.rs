//! Checks of the target: whether it can be reached, and whether a run can use its checkpoint.

use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::other_rows::admit;
use mz_sink_core::owner::Origin;
use mz_sink_core::recovery::{Forecast, LedgerState};
use mz_sink_core::session::SessionError;
use mz_sink_core::types::{Frontier, Guarantee, View};
use mz_sink_driver::other_rows::refusals;
use mz_sink_driver::state::{Intent, Opening, SinkState as _};
use mz_sink_driver::{Sink, open_keeping_keys};
use mz_sink_message::{Finding, Level, Message, setting};

use super::first_commit;
use super::report::Report;
use super::report::failed;
use super::resume::check_checkpoint;
use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::grants::builtin;
use crate::ledger::SinkLedger;
use crate::materialize::Materialize;

/// Opens the sink and checks its target and checkpoint. Returns the frontier from which a run would
/// resume, if any. `views` then has the keys that a run would use. Without `source`, the checks that read
/// rows are skipped.
pub(super) async fn check(
    deployment: &Deployment,
    mut source: Option<&mut Materialize>,
    forecast: &mut Forecast<'_>,
    views: &mut Vec<View>,
    report: &mut Report,
) -> Result<Vec<Frontier>, Failure> {
    let mut sink = match deployment.sink() {
        Ok(sink) => sink,
        Err(failure) => return not_open(report, failure.message().clone()),
    };
    if let Some(client) = sink.sink.http_client() {
        super::http::check(deployment, &client, report).await?;
    }
    let mut opened = open_keeping_keys(&mut sink, forecast.objects, forecast.config, views).await;
    if let Ok(Some(_)) = opened {
        // Unlike `open`, this call fails if the sink cannot continue writing from its checkpoint.
        opened = sink.checkpoint().await;
    }
    let views = &views[..];
    let diagnosed = match &opened {
        Ok(_) => sink.sink.0.diagnose().await,
        Err(_) => Ok(Vec::new()),
    };
    let is_leased = deployment.mode().is_leased();
    let other_rows = match &opened {
        Ok(stored) if diagnosed.is_ok() => {
            let policy = &forecast.spec.schema;
            let stored = stored.as_deref();
            refusals(&mut sink, policy, views, stored, stored, false).await
        }
        _ => Ok(Vec::new()),
    };
    let credentials = if is_leased && opened.is_ok() && diagnosed.is_ok() {
        Some(super::credentials::check(&mut sink).await)
    } else {
        None
    };
    let has_shared_table = !sink.hooks().shared_views.is_empty();
    sink.close().await;
    report.extend(sink.sink.0.capabilities_mut().findings())?;
    let reported = sink.sink.0.findings().all();
    let mut findings = reported.clone();
    let mut null_keys = Vec::new();
    if let Some(source) = &mut source {
        let refusals = sink.sink.0.findings().null_keys();
        null_keys = first_commit::null_keys(source, forecast, views, refusals, &mut findings).await;
    }
    // The error of `open` repeats one of the findings, whose remedy a NULL may have ruled out.
    let mut both = reported.iter().zip(&findings);
    let has_wrong_remedy = both.any(|(before, after)| before.is_shown && before.sql != after.sql);
    report.add_sink_findings(findings)?;
    report.extend(null_keys)?;
    let stored = match opened {
        Ok(stored) => stored,
        Err(error) => {
            let mut message = SessionError::of_sink("open", error).message();
            if has_wrong_remedy {
                message = message.without_remedy();
            }
            return not_open(report, message);
        }
    };
    report.add(Finding::ok("target", "", "the sink can be opened"))?;
    report.extend(credentials)?;
    let unlisted = |error| vec![SessionError::of_sink("list", error).message()];
    for message in other_rows.unwrap_or_else(unlisted) {
        report.add(Finding::new("target", "", Level::Error, message))?;
    }
    match diagnosed {
        Ok(warnings) => report.warn("target", "", warnings)?,
        Err(error) => {
            let error = SessionError::of_sink("diagnose", error);
            report.add(failed("target", "", &error))?;
        }
    }
    let opening = Opening {
        stored: stored.as_deref(),
        origin: &Origin::of(forecast.objects),
        views,
        intent: Intent::Run,
    };
    if let Err(error) = deployment.state()?.identify(opening).await {
        let is_ledger = matches!(error, SessionError::ForeignState(_));
        let subject = if is_ledger { "ledger" } else { "checkpoint" };
        report.add(failed(subject, "", &error))?;
        return Ok(Vec::new());
    }
    report.warn("target", "", deployment.state()?.warnings())?;
    let sends_events = deployment.inspection.guarantee == Guarantee::AtLeastOnce;
    if sends_events
        && stored.is_none()
        && deployment.config.checkpoint.store.is_none()
        && !builtin(&deployment.inspection).is_some_and(|sink| sink.stores_checkpoint)
    {
        let text = Message::new("this sink sends events and may not be able to store a checkpoint")
            .advise_with(
                "if a run reports that, set {}",
                [setting("checkpoint.store")],
            );
        report.add(Finding::new("checkpoint", "", Level::Warning, text))?;
    }
    let stored = stored.as_deref();
    if sends_events
        && forecast.spec.keeps_ledger()
        && let Some(error) = SinkLedger::locate(deployment)?.refuses_events(stored).await
    {
        report.add(failed("checkpoint", "", &error))?;
        return Ok(Vec::new());
    }
    let found = stored.and_then(|stored| Checkpoint::parse(stored, &forecast.config.sink_id).ok());
    if let Some(found) = &found
        && let Err(error) = found
            .check_environment(forecast.objects[0].environment.as_deref())
            .and_then(|()| admit(found, &forecast.spec.schema))
    {
        report.add(failed("checkpoint", "", &error.into()))?;
        return Ok(Vec::new());
    }
    if let Some(stored) = stored
        && (forecast.spec.keeps_ledger() || has_shared_table)
        && found
            .as_ref()
            .is_some_and(|checkpoint| checkpoint.frontier.is_some())
        && !SinkLedger::locate(deployment)?.matches(stored).await
    {
        let text = if has_shared_table {
            "it is missing or does not match the checkpoint, so until a run has rebuilt it, a gap \
             deletes the application's own rows from the tables that the sink has not created"
        } else {
            "it is missing or does not match the checkpoint, so a gap cannot be resynced until a \
             run has rebuilt it"
        };
        report.add(Finding::new("ledger", "", Level::Warning, text))?;
        forecast.ledger = LedgerState::Invalid;
    }
    let (findings, resumes) = check_checkpoint(forecast, stored, views);
    report.extend(findings)?;
    if let (Some(source), Some(found)) = (source, &found) {
        first_commit::omitted_snapshots(source, forecast, found, views, report).await?;
    }
    Ok(resumes)
}

/// Reports that `error` has kept the sink from being opened, so there is no frontier to resume from.
fn not_open(report: &mut Report, error: impl Into<Message>) -> Result<Vec<Frontier>, Failure> {
    report.add(Finding::new("target", "", Level::Error, error))?;
    report.skipped(&["checkpoint"], "the sink is not open")?;
    Ok(Vec::new())
}
