//! What an operator can do with a sink. Each action is written to the log with who has asked for it.

use std::sync::Arc;

use axum::Json;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Admin;
use super::caller::{Body, Operator, Sink, Writer};
use crate::access::Caller;
use crate::audit::Asked;
use crate::operations::Operations;
use crate::problem::Problem;
use crate::record::{Name, Record};

/// The result of an action.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub(super) struct Done {
    /// A human-readable message.
    message: String,
}

/// The views to act on.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Views {
    /// The view names. An empty list selects all views.
    views: Vec<String>,
    /// Accept that the sink now reads a different Materialize environment. This applies to all
    /// views.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    accept_environment: bool,
}

/// The dead letters to act on.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Letters {
    /// The dead letter ids. An empty list selects all dead letters.
    ids: Vec<String>,
}

pub(super) type Answer = Result<Json<Done>, Problem>;

/// Who asks for an action, and for which sink.
pub(super) struct Audited {
    admin: Admin,
    who: String,
    pub(super) name: Name,
    sink_id: String,
    idempotency_key: Option<String>,
}

impl Audited {
    pub(super) fn new(
        admin: &Admin,
        caller: Caller,
        parts: &Parts,
        name: Name,
        sink_id: String,
    ) -> Self {
        let key = parts.headers.get("idempotency-key");
        Self {
            admin: admin.clone(),
            who: caller.who,
            name,
            sink_id,
            idempotency_key: key.map(|key| key.to_str().unwrap_or_default().to_owned()),
        }
    }

    /// Runs and logs the action, unless it has run before. It continues if the client disconnects.
    pub(super) async fn run(
        self,
        action: &'static str,
        about: &str,
        work: impl Future<Output = Result<String, Problem>> + Send + 'static,
    ) -> Answer {
        let Self {
            admin,
            who,
            name,
            sink_id,
            idempotency_key: key,
        } = self;
        let asked = format!("{action} {name} {about}");
        if let Asked::Before(answer) = admin.audit.ask(&who, key.as_deref(), &asked)? {
            return answer.map(|message| Json(Done { message }));
        }
        // The digests of an upload say what ran. Other details can be long lists of ids.
        let upload = (action == "deploy").then(|| about.to_owned());
        if upload.is_some() {
            // The process may end before the outcome is known.
            tracing::info!(%sink_id, action, by = who, upload, "action started for {name}");
        }
        let doing = tokio::spawn(async move {
            let done = match admin.audit.begin(&name, action) {
                Ok(_busy) => work.await,
                Err(busy) => Err(busy),
            };
            admin.audit.answer(&who, key.as_deref(), &done);
            match &done {
                Ok(_) => {
                    tracing::info!(%sink_id, action, by = who, upload, "action completed for {name}")
                }
                Err(problem) => tracing::warn!(
                    %sink_id,
                    action,
                    by = who,
                    upload,
                    code = %problem.code,
                    "action failed for {name}: {}",
                    problem.detail
                ),
            }
            done
        });
        let done = doing.await.unwrap_or_else(|_| {
            let text = "the process is shutting down, or the action failed; see the log";
            Err(Problem::failed("not-finished", text))
        });
        done.map(|message| Json(Done { message }))
    }
}

/// An action for an existing sink.
pub(super) struct Action {
    audited: Audited,
    sink: Arc<Record>,
}

impl FromRequestParts<Admin> for Action {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, admin: &Admin) -> Result<Self, Problem> {
        let Writer(caller) = Writer::from_request_parts(parts, admin).await?;
        let Sink(sink) = Sink::from_request_parts(parts, admin).await?;
        let audited = Audited::new(
            admin,
            caller,
            parts,
            sink.name.clone(),
            sink.sink_id.clone(),
        );
        Ok(Self { audited, sink })
    }
}

impl Action {
    /// What the process does for operators, and for which sink.
    fn of(&self) -> (Arc<dyn Operations>, Name) {
        (
            self.audited.admin.operations.clone(),
            self.sink.name.clone(),
        )
    }

    /// Pauses the sink, or lets it go on.
    async fn pause(self, is_paused: bool) -> Answer {
        let ((operations, _), sink) = (self.of(), self.sink.clone());
        let work = async move {
            let text = match (is_paused, operations.pause(&sink, is_paused)?) {
                (true, true) => "pausing after the write in flight",
                (true, false) => "already paused",
                (false, true) => "resuming from the last commit",
                (false, false) => "not paused",
            };
            Ok(text.to_owned())
        };
        let action = if is_paused { "pause" } else { "resume" };
        self.audited.run(action, "", work).await
    }
}

/// Pause a sink. It stops after the write in flight. Materialize continues to compact its history.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/pause", tag = "actions",
    params(("tenant" = String, Path), ("sink" = String, Path)),
    responses((status = 200, body = Done), (status = 403, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn pause(action: Action) -> Answer {
    action.pause(true).await
}

/// Resume a paused sink.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/resume", tag = "actions",
    params(("tenant" = String, Path), ("sink" = String, Path)),
    responses((status = 200, body = Done), (status = 403, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn resume(action: Action) -> Answer {
    action.pause(false).await
}

/// Restart a sink, including one that has failed and needs an operator.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/restart", tag = "actions",
    params(("tenant" = String, Path), ("sink" = String, Path)),
    responses((status = 200, body = Done), (status = 409, body = Problem, content_type = "application/problem+json", description = "The sink is paused")))]
pub(super) async fn restart(action: Action) -> Answer {
    let sink = action.sink.clone();
    let work = async move {
        if sink.wish().is_paused {
            let text = "the sink is paused; resume it instead";
            return Err(Problem::conflict("paused", text));
        }
        match sink.restart() {
            true => Ok("it restarts from its last commit".to_owned()),
            false => {
                let text = "one of its files is invalid (see the last error); it starts once that \
                            is fixed";
                Err(Problem::conflict("unusable", text))
            }
        }
    };
    action.audited.run("restart", "", work).await
}

/// Take a new snapshot of views, and replace their rows in the target.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/resnapshot", tag = "actions",
    params(("tenant" = String, Path), ("sink" = String, Path)),
    request_body = Views,
    responses((status = 200, body = Done), (status = 409, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn resnapshot(_: Operator, action: Action, Body(request): Body<Views>) -> Answer {
    let (operations, name) = action.of();
    if request.accept_environment {
        let work = async move { operations.accept_environment(name).await };
        return action
            .audited
            .run("resnapshot", "accept_environment", work)
            .await;
    }
    let about = request.views.join(" ");
    let work = async move { operations.resnapshot(name, request.views).await };
    action.audited.run("resnapshot", &about, work).await
}

/// Write dead letters to the target after fixing their cause.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/dead-letters/replay", tag = "actions",
    params(("tenant" = String, Path), ("sink" = String, Path)),
    request_body = Letters,
    responses((status = 200, body = Done), (status = 409, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn replay(
    _: Operator,
    action: Action,
    Body(Letters { ids }): Body<Letters>,
) -> Answer {
    let ((operations, name), about) = (action.of(), ids.join(" "));
    let work = async move { operations.replay(name, ids).await };
    action.audited.run("replay", &about, work).await
}

/// Delete dead letters without delivering their rows.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/dead-letters/discard", tag = "actions",
    params(("tenant" = String, Path), ("sink" = String, Path)),
    request_body = Letters,
    responses((status = 200, body = Done), (status = 409, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn discard(
    _: Operator,
    action: Action,
    Body(Letters { ids }): Body<Letters>,
) -> Answer {
    let ((operations, name), about) = (action.of(), ids.join(" "));
    let work = async move { operations.discard(name, ids).await };
    action.audited.run("discard", &about, work).await
}
