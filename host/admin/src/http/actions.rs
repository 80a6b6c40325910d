//! What an operator can do with a sink. Each action is written to the log with who has asked for it.

use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use mz_sink_message::Message;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

use super::Admin;
use super::caller::{Sink, SinkPath, Writer, unauthorized};
use crate::access::Caller;
use crate::audit::Busy;
use crate::pause::PauseOptions;
use crate::problem::Problem;
use crate::queue::Permit;
use crate::record::{Name, Record};
use crate::recovery::ActionError;

/// The result of an action.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub(super) struct Done {
    /// A human-readable message.
    message: String,
}

pub(super) type Answer = Result<Json<Done>, ActionError>;

/// Who asks for an action, and for which sink.
pub(super) struct Audited {
    pub(super) admin: Admin,
    pub(super) caller: Caller,
    pub(super) name: Name,
    sink_id: String,
    idempotency_key: Option<String>,
}

impl Audited {
    pub(super) fn new(admin: &Admin, caller: Caller, parts: &Parts, name: Name) -> Self {
        let sink_id = match admin.fleet.get(&name) {
            Some(record) => record.sink_id.clone(),
            None => format!("{}.{}", name.tenant, name.sink),
        };
        let key = parts.headers.get("idempotency-key");
        Self {
            admin: admin.clone(),
            caller,
            name,
            sink_id,
            idempotency_key: key.map(|key| key.to_str().unwrap_or_default().to_owned()),
        }
    }

    /// Waits in the tenant's queue. The command must hold the permit until it has ended.
    pub(super) async fn enqueue(&self) -> Result<Permit, Problem> {
        let Self { admin, caller, .. } = self;
        let permit = admin.queues.acquire(&self.name.tenant, caller).await?;
        // The token may have been revoked during the wait.
        admin
            .access
            .knows(caller)
            .then_some(permit)
            .ok_or_else(unauthorized)
    }

    /// Lets a tenant run one `action` at a time, until the guard is dropped.
    pub(super) fn begin_for_tenant(&self, action: &'static str) -> Result<Busy, Problem> {
        // No sink can have this name.
        let tenant = self.name.tenant.clone();
        let sink = format!("*{action}");
        let begun = self.admin.audit.begin(&Name { tenant, sink }, action);
        let text = Message::new(format!("another {action} for this tenant is in progress"))
            .advise("try again when it finishes");
        begun.map_err(|_| Problem::conflict("busy", text))
    }

    /// Logs an action that changes nothing.
    pub(super) fn log_start(&self, action: &'static str) {
        let who = &self.caller.who;
        let name = &self.name;
        let sink_id = &self.sink_id;
        tracing::info!(%sink_id, action, by = who, "action started for {name}");
    }

    /// [`Self::run_command`] for an action whose result is a message.
    pub(super) async fn run(
        self,
        action: &'static str,
        about: &str,
        work: impl Future<Output = Result<String, ActionError>> + Send + 'static,
    ) -> Answer {
        let work = async { Ok(json!(work.await?)) };
        let message = self.run_command(action, about, work).await?;
        let message = message.as_str().unwrap_or_default().to_owned();
        Ok(Json(Done { message }))
    }

    /// Runs and logs the action, unless it has run before. It continues if the client disconnects.
    pub(super) async fn run_command(
        self,
        action: &'static str,
        about: &str,
        work: impl Future<Output = Result<Value, ActionError>> + Send + 'static,
    ) -> Result<Value, ActionError> {
        let Self {
            admin,
            caller: Caller { who, .. },
            name,
            sink_id,
            idempotency_key: key,
        } = self;
        let asked = format!("{action} {name} {about}");
        if let Some(answer) = admin.audit.ask(&who, key.as_deref(), &asked)? {
            return Ok(serde_json::from_str(&answer).unwrap_or_default());
        }
        // The digests of an upload say what ran. Other details can be long lists of ids.
        let upload = (action == "deploy").then(|| about.to_owned());
        if upload.is_some() || action == "rollback" {
            // The process may end before the outcome is known.
            tracing::info!(%sink_id, action, by = who, upload, "action started for {name}");
        }
        let doing = tokio::spawn(async move {
            let done = match admin.audit.begin(&name, action) {
                Ok(_busy) => work.await,
                Err(busy) => Err(busy.into()),
            };
            let outcome = done.as_ref().map(Value::to_string);
            let outcome = outcome.map_err(|error| error.problem.clone());
            admin.audit.answer(&who, key.as_deref(), &outcome);
            match &outcome {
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
        doing.await.unwrap_or_else(|_| {
            let text = Message::new("the process is shutting down, or the action failed")
                .advise("see the log");
            Err(Problem::failed("not-finished", text).into())
        })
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
        let audited = Audited::new(admin, caller, parts, sink.name.clone());
        Ok(Self { audited, sink })
    }
}

impl Action {
    /// Pauses the sink, or resumes it for `None`.
    async fn pause(self, options: Option<PauseOptions>) -> Answer {
        let operations = self.audited.admin.operations.clone();
        let sink = self.sink.clone();
        let is_paused = options.is_some();
        let about = json!(options).to_string();
        let work = async move {
            let pause = options.map(|options| options.start(sink.current_pause()));
            let text = match (is_paused, operations.pause(&sink, pause)?) {
                (true, true) => "pausing after the write in flight",
                (true, false) => "already paused",
                (false, true) => "resuming from the last commit",
                (false, false) => "not paused",
            };
            Ok(text.to_owned())
        };
        let action = if is_paused { "pause" } else { "resume" };
        self.audited.run(action, &about, work).await
    }
}

/// Pause a sink, also across restarts. It stops after the write in flight. Materialize continues to
/// compact its history.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/pause", tag = "actions",
    params(SinkPath),
    request_body = Option<PauseOptions>,
    responses((status = 200, body = Done), (status = 403, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn pause(action: Action, body: Bytes) -> Answer {
    let body = body.trim_ascii();
    let body = if body.is_empty() { b"null" } else { body };
    let options: Option<PauseOptions> = serde_json::from_slice(body)
        .map_err(|error| Problem::bad_request("body", Message::new(error)))?;
    action.pause(Some(options.unwrap_or_default())).await
}

/// Resume a paused sink.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/resume", tag = "actions",
    params(SinkPath),
    responses((status = 200, body = Done), (status = 403, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn resume(action: Action) -> Answer {
    action.pause(None).await
}

/// Restart a sink, including one that has failed and needs an operator.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/restart", tag = "actions",
    params(SinkPath),
    responses((status = 200, body = Done), (status = 409, body = Problem, content_type = "application/problem+json", description = "The sink is paused")))]
pub(super) async fn restart(action: Action) -> Answer {
    let sink = action.sink.clone();
    let work = async move {
        if sink.current_pause().is_some() {
            let text = Message::new("the sink is paused").advise("resume it instead");
            return Err(Problem::conflict("paused", text).into());
        }
        match sink.restart() {
            true => Ok("it restarts from its last commit".to_owned()),
            false => {
                let text = "one of its files is invalid (see the last error); it starts once that \
                            is fixed";
                Err(Problem::conflict("unusable", text).into())
            }
        }
    };
    action.audited.run("restart", "", work).await
}
