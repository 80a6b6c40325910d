//! Reports how a run would continue from the stored checkpoint.

use mz_sink_core::catalog::{Change, Object};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::recovery::{Cause, Forecast, Recovery};
use mz_sink_core::release::resume_as_of;
use mz_sink_core::types::{CLOSED, Frontier, View};
use mz_sink_message::{Finding, Level, Message, command, setting};

/// Checks whether a run can continue from the `stored` checkpoint. Returns the findings, and
/// the frontier from which each view would resume, or none if any view would not.
pub fn check_checkpoint(
    forecast: &Forecast<'_>,
    stored: Option<&str>,
    views: &[View],
) -> (Vec<Finding>, Vec<Frontier>) {
    let config = forecast.config;
    let over = forecast.objects.iter().filter_map(|found| {
        let error = found.object.check_not_over(config.up_to?).err()?;
        let name = found.object.name();
        Some(Finding::new("up-to", &name, Level::Error, error.message()))
    });
    let ok = |text: &str| Finding::ok("checkpoint", "", text);
    let bad = |level, message: Message| Finding::new("checkpoint", "", level, message);
    let beginning = if forecast.spec.omits_first_snapshots {
        "omits the snapshot, and sends only later changes"
    } else {
        "begins with a snapshot"
    };
    let Some(stored) = stored else {
        let mut findings = vec![ok(&format!("none yet: a run {beginning}"))];
        findings.extend(over);
        return (findings, Vec::new());
    };
    let found = match Checkpoint::parse(stored, &config.sink_id) {
        Ok(found) => found,
        Err(error) => return (vec![bad(Level::Error, error.message())], Vec::new()),
    };
    let mut findings = Vec::new();
    if found.component != config.component_digest {
        let text = Message::new(format!(
            "a different component wrote the checkpoint ({})",
            found.component
        ))
        .advise_with(
            "pin {} if you did not intend to change the component",
            [setting("component.digest")],
        );
        findings.push(bad(Level::Warning, text));
    }
    let names: Vec<_> = views.iter().map(|view| view.name.as_str()).collect();
    match forecast.spec.schema.removed(&found, &names) {
        Ok(removed) => findings.extend(removed.into_iter().map(|view| {
            let text = "it is no longer configured, so a run removes it from the sink";
            Finding::new("resume", &view.object, Level::Warning, text)
        })),
        Err(error) => {
            findings.push(bad(Level::Error, error.message()));
            return (findings, Vec::new());
        }
    }
    let mut resumes = found.frontier;
    for (resolved, predicted) in forecast
        .objects
        .iter()
        .zip(forecast.next_start(&found, views))
    {
        let object = &resolved.object;
        let name = resolved.object.name();
        resumes = if matches!(predicted, Ok((_, Recovery::Resume, _))) {
            resumes
        } else {
            None
        };
        findings.push(match (predicted, found.frontier) {
            (Err(error), _) => Finding::new("resume", &name, Level::Error, error.message()),
            (Ok((Cause::Nothing, ..)), None) => Finding::ok("resume", &name, beginning),
            (Ok((cause, recovery, changes)), from) => {
                explain(object, from.unwrap_or_default(), cause, recovery, &changes)
            }
        });
    }
    if found.frontier.is_none() {
        findings.extend(over);
    }
    findings.push(match found.frontier {
        None => ok(&format!("nothing is committed yet: a run {beginning}")),
        Some(CLOSED) => ok("everything is committed, and the views can never change"),
        Some(frontier) if config.up_to.is_some_and(|up_to| up_to <= frontier) => {
            let text = Message::new(format!(
                "committed up to {frontier}, and source.up_to is before that: a run ends \
                 immediately"
            ))
            .advise("choose a later time, or remove it");
            bad(Level::Warning, text)
        }
        Some(frontier) => {
            let text = format!("committed up to {frontier}, epoch {}", found.epoch);
            ok(&text)
        }
    });
    let resumes = resumes.filter(|frontier| *frontier != CLOSED);
    let start_of = |view: &View| Some(found.annotations().start_of(&view.name, resumes?));
    (findings, views.iter().filter_map(start_of).collect())
}

fn explain(
    object: &Object,
    frontier: Frontier,
    cause: Cause,
    recovery: Recovery,
    changes: &[Change],
) -> Finding {
    let name = object.name();
    let effect = recovery.effect_after(changes);
    let bad = |level, message: Message| Finding::new("resume", &name, level, message);
    let read = object.frontiers.map(|frontiers| frontiers.read);
    if recovery == Recovery::Resume {
        let Some(read) = read else {
            let text = "cannot determine how far back its history reaches";
            return bad(Level::Warning, text.into());
        };
        let margin = resume_as_of(frontier).saturating_sub(read) / 1000;
        let mut text = format!("{effect}; history reaches {margin} s further back");
        text.extend(changes.iter().map(|change| match change {
            Change::Replaced { .. } => "; a replacement was applied to it",
            Change::NewColumns { .. } => "; added columns are ignored",
            Change::Followed { .. } => "; it has changed, and events continue without a snapshot",
            _ => "",
        }));
        return Finding::ok("resume", &name, text);
    }
    let reason = match (cause, changes.last()) {
        (Cause::HistoryLost, _) => format!(
            "its history reaches back to {}, but the last commit is before that ({frontier})",
            read.unwrap_or_default()
        ),
        (Cause::Interrupted, _) => "its resync was interrupted".into(),
        (Cause::Rewound, _) => "another view is behind the last commit".into(),
        (_, Some(Change::Added | Change::AddedWithoutSnapshot { .. })) => {
            "it was added to the sink".into()
        }
        (_, Some(Change::SnapshotAsked)) => "a snapshot was requested or interrupted".into(),
        (_, Some(Change::Followed { difference, .. } | Change::Swapped { difference, .. })) => {
            format!("it has changed ({difference})")
        }
        _ => "it is not the object that the checkpoint was written for".into(),
    };
    match (recovery, cause) {
        (Recovery::Stop, Cause::HistoryLost) => {
            let parts = [setting("source.on_history_loss"), command("resnapshot")];
            bad(
                Level::Error,
                Message::new(reason).advise_with("set {}, or run {}", parts),
            )
        }
        (Recovery::Stop, _) => bad(Level::Error, format!("{reason}; a run {effect}").into()),
        (_, Cause::HistoryLost) => bad(Level::Warning, format!("{reason}; a run {effect}").into()),
        _ => bad(
            Level::Warning,
            format!("{reason}, so a run {effect}").into(),
        ),
    }
}
