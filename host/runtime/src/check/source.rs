//! Checks in Materialize: the connection, the objects, their keys, and whether they can be read.

use std::time::Duration;

use mz_sink_core::catalog::{Object, ResolvedObject};
use mz_sink_core::classify::{ErrorClass, Phase};
use mz_sink_core::recovery::{Forecast, Recovery, SinkSpec};
use mz_sink_core::release::Start;
use mz_sink_core::session::{OnViewError, SessionConfig, SessionError};
use mz_sink_core::statements::{self, LiveSubscribe};
use mz_sink_core::types::{Envelope, Frontier, View};
use mz_sink_driver::{Source, look_up};
use mz_sink_message::plural::counted;
use mz_sink_message::{Finding, Level, Message, setting};

use super::history::{RetentionSupport, check_history};
use super::object as check;
use super::plan::{SCAN_TIMEOUT, abandon_query};
use super::report::Report;
use super::report::failed;
use crate::failure::Failure;
use crate::materialize::Materialize;

/// How long to wait for a subscription's first row. A working cluster sends it within this time.
pub(super) const FIRST_ROW_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks the connection and every configured object. Returns the objects and their views, or
/// `None` if a run could not use all of them.
pub(super) async fn check(
    source: &mut Materialize,
    session: &SessionConfig,
    spec: &SinkSpec,
    no_data: bool,
    report: &mut Report,
) -> Result<Option<(Vec<ResolvedObject>, Vec<View>)>, Failure> {
    let cluster = match look_up::connect(source, session.cluster.as_deref()).await {
        Ok(cluster) => cluster,
        Err(error) => {
            report.add(failed("connection", "", &error))?;
            let later = ["object", "index", "retention", "timeline", "key"];
            report.skipped(&later, "there is no connection")?;
            return Ok(None);
        }
    };
    report.add(match source.version() {
        Some(version) => {
            let text = format!("Materialize {version}, cluster {cluster}");
            Finding::ok("connection", "", text)
        }
        None => Finding::new(
            "connection",
            "",
            Level::Error,
            Message::new("the server is not Materialize")
                .advise_with("check {}", [setting("materialize.url")]),
        ),
    })?;
    let results = async { look_up::look_up_all(source, &spec.object_names()?, &cluster).await };
    let results = match results.await {
        Ok(results) => results,
        Err(error) => {
            report.add(failed("object", "", &error))?;
            return Ok(None);
        }
    };
    let mut support = RetentionSupport::Unknown;
    let objects: Vec<_> = results.iter().flatten().cloned().collect();
    let forecast = Forecast::new(spec, session, &objects);
    let mut with_keys = Vec::new();
    let mut views = Vec::new();
    for (at, result) in results.into_iter().enumerate() {
        let configured = &session.views[at];
        let mut found = match result {
            Ok(found) => found,
            Err(error) => {
                let label = spec.objects[at].label();
                report.add(failed("object", label, &error.into()))?;
                continue;
            }
        };
        let object = found.object.clone();
        let kind = found.kind.clone();
        let text = format!(
            "{}, {}",
            kind.to_lowercase(),
            counted(object.columns.len(), "column", "columns")
        );
        report.add(Finding::ok("object", &object.name(), text))?;
        if support == RetentionSupport::Unknown {
            let probe = statements::probe_retention(&found.named()[0].full_name);
            support = RetentionSupport::from_probe(&source.run(&probe).await);
        }
        report.extend(check_history(
            &forecast,
            &found,
            configured.name.as_deref(),
            support,
        ))?;
        let relies_on_key = spec.relies_on_key(session, configured);
        if relies_on_key {
            // An error from `prove_keys` matters only if no key is configured, because a configured
            // key needs no proof.
            let proved = look_up::prove_keys(source, &mut found).await;
            if configured.key.is_empty()
                && let Err(error) = proved
            {
                // Report the error without a remedy. The remedy depends on the policy, and the
                // `subscribe` check reports it.
                let cause = error.cause();
                report.add(Finding::new("key", &object.name(), Level::Error, cause))?;
                continue;
            }
        }
        match check::view(&found, configured, session) {
            Err(finding) => report.add(finding)?,
            Ok((view, finding)) => {
                if relies_on_key {
                    let key = if no_data {
                        Finding::skipped("key", &object.name(), "disabled by a command-line option")
                    } else {
                        key(source, &object, &view, session).await
                    };
                    report.add(key)?;
                    report.add(check::check_key(spec, &found, &view.own_key_names()))?;
                }
                report.extend(finding)?;
                views.extend(declared_view(&found, view, session, spec, report)?);
            }
        }
        with_keys.push(found);
    }
    Ok((views.len() == session.views.len()).then_some((with_keys, views)))
}

/// Compares the object with the columns that the sink declares. Returns the view as the sink would
/// receive it, or `None` if the columns do not match.
fn declared_view(
    found: &ResolvedObject,
    whole: View,
    session: &SessionConfig,
    spec: &SinkSpec,
    report: &mut Report,
) -> Result<Option<View>, Failure> {
    let Some(declaration) = &spec.schema.columns else {
        return Ok(Some(whole));
    };
    let name = found.object.name();
    let view = found.view(Some(&whole.name), &whole.own_key_names(), session.envelope);
    report.add(
        match view.as_ref().map(|view| declaration.null_warning(view)) {
            Ok(None) => Finding::ok("columns", &name, "has the columns that the sink declares"),
            Ok(Some(warning)) => Finding::new("columns", &name, Level::Warning, warning),
            Err(error) => failed("columns", &name, &error.clone().into()),
        },
    )?;
    Ok(view.ok())
}

/// Checks that the key of `view` is currently unique in `object`.
async fn key(
    source: &mut Materialize,
    object: &Object,
    view: &View,
    session: &SessionConfig,
) -> Finding {
    // The timeout is enforced here, because Materialize does not apply `statement_timeout` to
    // SELECT.
    let sql = check::doubled_key(object, &view.own_key_names());
    let response = match tokio::time::timeout(SCAN_TIMEOUT, look_up::run(source, &sql)).await {
        Ok(response) => response.map_err(|error| error.in_relation(&object.sql_name()).to_string()),
        Err(_) => Err(abandon_query(source, session).await),
    };
    match response {
        Ok(response) => check::key(object, &response),
        Err(error) => {
            let message = Message::new(format!("cannot check whether it is unique: {error}"))
                .advise(format!("check it manually: {sql}"));
            Finding::new("key", &object.name(), Level::Warning, message)
        }
    }
}

/// Starts each subscription as a run would, but without a snapshot. This is needed because
/// Materialize checks privileges, the cluster and the history only when rows are requested.
pub(super) async fn probe_subscriptions(
    source: &mut Materialize,
    forecast: Forecast<'_>,
    views: &[View],
    starts: &[Frontier],
    report: &mut Report,
) -> Result<(), Failure> {
    for (index, (found, view)) in forecast.objects.iter().zip(views).enumerate() {
        let resumes = starts.get(index).copied();
        let object = &found.object;
        let session = forecast.config;
        let key: &[String] = match session.envelope {
            Envelope::Upsert => &view.key_names(),
            Envelope::Diff => &[],
        };
        let statements = statements::subscribe_live(&LiveSubscribe {
            of: object.relation(&view.key_names()),
            key,
            with_snapshot: false,
            as_of: resumes.and_then(|frontier| Start::Resume(frontier).as_of()),
            up_to: None,
        });
        let tried = first_row(source, &statements).await;
        // Roll back even after an error, because a failed transaction stays open.
        let _ = look_up::run(source, "ROLLBACK").await;
        let name = object.name();
        let recovers = forecast.after_expiry() != Recovery::Stop;
        let unreadable = |text: Message| Finding::new("subscribe", &name, Level::Error, text);
        report.add(match tried {
            // Without retention, the view's history can expire after an earlier check found it
            // readable.
            Err(SessionError::Server {
                class: ErrorClass::HistoryLost,
                ..
            }) if recovers => {
                let text = "the history since the last commit has just expired, so a run cannot \
                            resume from it";
                Finding::new("subscribe", &name, Level::Warning, text)
            }
            Ok(true) => {
                let text = match resumes {
                    Some(_) => "is readable from the last commit",
                    None => "is readable",
                };
                Finding::ok("subscribe", &name, text)
            }
            Ok(false) => unreadable(
                Message::new(format!("no data arrived within {FIRST_ROW_TIMEOUT:?}"))
                    .advise("check that the cluster has replicas and is not overloaded"),
            ),
            Err(error) => match error.in_relation(&object.sql_name()) {
                SessionError::Server {
                    class: ErrorClass::StreamPoisoned,
                    error,
                    ..
                } if forecast.spec.on_view_error == OnViewError::Wait => unreadable(
                    error
                        .to_message("the object produced an error: ")
                        .append_sentence(
                            "A run waits until the object can be queried, and then recovers",
                            [],
                        ),
                ),
                error => failed("subscribe", &name, &error),
            },
        })?;
    }
    source.disconnect().await;
    Ok(())
}

/// Starts a subscription, and returns whether its first row arrives within `FIRST_ROW_TIMEOUT`.
pub(super) async fn first_row(
    source: &mut Materialize,
    [begin, declare]: &[String; 2],
) -> Result<bool, SessionError> {
    look_up::run(source, begin).await?;
    let declared = source.run(declare).await;
    declared.map_err(|error| look_up::server_error(Phase::Declare, error))?;
    let fetched = source.run(&statements::fetch_one(FIRST_ROW_TIMEOUT)).await;
    let rows = fetched.map_err(|error| look_up::server_error(Phase::Fetch, error))?;
    Ok(!rows.rows.is_empty())
}
