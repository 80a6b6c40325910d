//! Dead letters, the last failure, `verify`, `explain`, `resend` and `resnapshot`.
//!
//! | caller | lists dead letters | sees keys, runs commands | sees other values |
//! | --- | --- | --- | --- |
//! | status or deploy token | yes | no | no |
//! | operator's token | yes | yes | no |
//! | recovery token, socket | yes | yes | yes |

use axum::Json;
use axum::extract::{FromRequestParts, Path};
use axum::http::StatusCode;
use axum::http::request::Parts;
use mz_sink_message::Message;
use serde::Deserialize;
use serde_json::Value;
use utoipa::ToSchema;

use super::Admin;
use super::actions::{Audited, Done};
use super::caller::{Body, SinkPath, name_in_path};
use crate::access::{Caller, Scope};
use crate::audit::Busy;
use crate::problem::Problem;
use crate::recovery::{
    ActionError, Command, DeadLetterSummary, ExplainOptions, Explanation, RepairOptions,
    RepairReport, ReplayReport, ResendOptions, ResendReport, VerifyOptions, ViewReport,
};

type Response = Result<Json<Value>, ActionError>;

/// The views to act on.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Views {
    /// The view names. An empty list selects all views.
    views: Vec<String>,
    /// Accept that the sink now reads a different Materialize environment. This applies to all
    /// views. Operators only.
    accept_environment: bool,
}

/// The dead letters to act on.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Letters {
    /// The dead letter ids. An empty list selects all dead letters.
    ids: Vec<String>,
}

/// The dead letters to replay.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReplayOptions {
    /// The dead letter ids. An empty list selects all dead letters.
    ids: Vec<String>,
    /// Report what would be written, without writing anything.
    #[serde(default)]
    dry_run: bool,
}

#[derive(Deserialize)]
pub(super) struct DeadLetterPath {
    id: String,
}

/// A sink that the caller may see. On Kubernetes, another pod may be running it.
pub(super) struct Visible(Audited);

impl FromRequestParts<Admin> for Visible {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, admin: &Admin) -> Result<Self, Problem> {
        let caller = Caller::from_request_parts(parts, admin).await?;
        let name = name_in_path(parts).await?;
        let is_undeployed = parts.uri.path().ends_with("/failure")
            && admin.operations.undeployed_failure(&name).is_some();
        let exists = admin.fleet.get(&name).is_some() || admin.operations.runs_elsewhere(&name);
        if !caller.scope.has(&name) || !(exists || is_undeployed) {
            return Err(Problem::unknown_sink());
        }
        Ok(Self(Audited::new(admin, caller, parts, name)))
    }
}

impl Audited {
    /// Reads the dead-letter store. That cannot be cancelled, so the read keeps its permit even if
    /// the client disconnects.
    async fn read_store(&self, command: Command) -> Result<Value, ActionError> {
        let permit = self.enqueue().await?;
        let operations = self.admin.operations.clone();
        let name = self.name.clone();
        let read = tokio::spawn(async move {
            let _permit = permit;
            operations.recover(name, command).await
        });
        read.await
            .map_err(|error| Problem::failed("not-finished", Message::new(error)))?
    }
}

/// A sink that the caller may recover.
pub(super) struct Recoverable(Audited);

impl FromRequestParts<Admin> for Recoverable {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, admin: &Admin) -> Result<Self, Problem> {
        if !Caller::from_request_parts(parts, admin).await?.can_recover {
            return Err(Problem::cannot_recover());
        }
        Ok(Self(Visible::from_request_parts(parts, admin).await?.0))
    }
}

impl Recoverable {
    /// Runs a command that changes something, while holding `guard`.
    async fn change(
        self,
        action: &'static str,
        about: &str,
        command: Command,
        guard: Option<Busy>,
    ) -> Response {
        let Self(audited) = self;
        let admin = audited.admin.clone();
        let name = audited.name.clone();
        let permit = audited.enqueue().await?;
        let work = async move {
            let _guards = (guard, permit);
            admin.operations.recover(name, command).await
        };
        audited.run_command(action, about, work).await.map(Json)
    }

    /// Monitoring systems hold the operator's token, so it must not unlock whole rows.
    fn require_values(&self) -> Result<(), Problem> {
        let caller = &self.0.caller;
        if caller.scope == Scope::Operator && caller.digest.is_some() {
            let text = Message::new("an operator's token cannot read row values")
                .advise("run the command on the server, or use the tenant's `recovery_token`");
            return Err(Problem::new(StatusCode::FORBIDDEN, "no-values", text));
        }
        Ok(())
    }

    /// One comparison per tenant bounds the memory and the load on Materialize.
    fn begin_comparison(&self) -> Result<Busy, Problem> {
        self.0.begin_for_tenant("`verify`")
    }
}

/// List the rows of a sink that did not reach its target.
#[utoipa::path(get, path = "/api/v1/sinks/{tenant}/{sink}/dead-letters", tag = "sinks",
    params(SinkPath),
    responses(
        (status = 200, body = Vec<DeadLetterSummary>),
        (status = 409, body = Problem, content_type = "application/problem+json", description = "The sink does not store dead letters"),
    ))]
pub(super) async fn dead_letters(Visible(sink): Visible) -> Response {
    let mut listed = sink.read_store(Command::ListDeadLetters).await?;
    if !sink.caller.can_recover {
        let letters = listed.as_array_mut().into_iter().flatten();
        for letter in letters.filter_map(Value::as_object_mut) {
            // The hash is not salted, so it would confirm a guessed key.
            letter.extend(["key", "row_key"].map(|field| (field.into(), Value::Null)));
        }
    }
    Ok(Json(listed))
}

/// Get a dead letter with its values. Requires a recovery token or the socket.
#[utoipa::path(get, path = "/api/v1/sinks/{tenant}/{sink}/dead-letters/{id}", tag = "sinks",
    params(SinkPath, ("id" = String, Path)),
    responses(
        (status = 200, body = Object),
        (status = 403, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn dead_letter(sink: Recoverable, Path(path): Path<DeadLetterPath>) -> Response {
    sink.require_values()?;
    sink.0.log_start("show");
    sink.0
        .read_store(Command::ShowDeadLetter(path.id))
        .await
        .map(Json)
}

/// Get the sink's last failure with the target's response, or `null`. Requires a recovery token or the
/// socket.
#[utoipa::path(get, path = "/api/v1/sinks/{tenant}/{sink}/failure", tag = "sinks", params(SinkPath),
    responses(
        (status = 200, body = Object),
        (status = 403, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn last_failure(sink: Recoverable) -> Response {
    sink.require_values()?;
    let admin = &sink.0.admin;
    let audited = &sink.0;
    if let Some(failure) = admin.operations.undeployed_failure(&audited.name) {
        audited.log_start("show-failure");
        return Ok(Json(failure));
    }
    if admin.fleet.get(&audited.name).is_none() {
        let text =
            Message::new("another pod runs this sink, and only that one has its last failure")
                .advise("try again, or run the command in that pod");
        return Err(Problem::conflict("other-shard", text).into());
    }
    audited.log_start("show-failure");
    let failure = admin.operations.last_failure(audited.name.clone()).await?;
    Ok(Json(failure))
}

/// Write dead letters to the target after fixing their cause.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/dead-letters/replay", tag = "actions",
    params(SinkPath),
    request_body = ReplayOptions,
    responses((status = 200, body = ReplayReport), (status = 409, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn replay(sink: Recoverable, Body(options): Body<ReplayOptions>) -> Response {
    let ReplayOptions { ids, dry_run } = options;
    let action = if dry_run { "replay-dry-run" } else { "replay" };
    let about = ids.join(" ");
    let command = Command::Replay { ids, dry_run };
    sink.change(action, &about, command, None).await
}

/// Delete dead letters without delivering their rows.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/dead-letters/discard", tag = "actions",
    params(SinkPath),
    request_body = Letters,
    responses((status = 200, body = Done), (status = 409, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn discard(sink: Recoverable, Body(Letters { ids }): Body<Letters>) -> Response {
    let about = ids.join(" ");
    sink.change("discard", &about, Command::Discard(ids), None)
        .await
}

/// Take a new snapshot of views, and replace their rows in the target.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/resnapshot", tag = "actions",
    params(SinkPath),
    request_body = Views,
    responses((status = 200, body = Done), (status = 409, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn resnapshot(sink: Recoverable, Body(request): Body<Views>) -> Response {
    let (about, command) = if !request.accept_environment {
        (request.views.join(" "), Command::Resnapshot(request.views))
    } else if sink.0.caller.scope == Scope::Operator {
        ("accept_environment".into(), Command::AcceptEnvironment)
    } else {
        let text = "only the operator can accept another environment";
        return Err(Problem::new(StatusCode::FORBIDDEN, "read-only", text).into());
    };
    sink.change("resnapshot", &about, command, None).await
}

/// Compare the target with its views. Responds when the comparison has finished.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/verify", tag = "actions",
    params(SinkPath),
    request_body = VerifyOptions,
    responses((status = 200, body = Vec<ViewReport>), (status = 409, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn verify(sink: Recoverable, Body(options): Body<VerifyOptions>) -> Response {
    if options.sample <= 0.0 || options.sample > 100.0 {
        let text = "`sample` must be greater than 0 and at most 100";
        return Err(Problem::bad_request("body", text).into());
    }
    if options.values {
        sink.require_values()?;
    }
    let _slot = sink.begin_comparison()?;
    // It only reads, so it does not block other actions, and ends with its request.
    let admin = &sink.0.admin;
    let audited = &sink.0;
    let _permit = audited.enqueue().await?;
    audited.log_start("verify");
    let command = Command::Verify(options);
    admin
        .operations
        .recover(audited.name.clone(), command)
        .await
        .map(Json)
}

/// Compare the target with its views, and rewrite the rows that differ.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/repair", tag = "actions",
    params(SinkPath),
    request_body = RepairOptions,
    responses((status = 200, body = RepairReport), (status = 409, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn repair(sink: Recoverable, Body(options): Body<RepairOptions>) -> Response {
    let slot = sink.begin_comparison()?;
    let action = if options.dry_run {
        "repair-dry-run"
    } else {
        "repair"
    };
    let about = options.view.clone().unwrap_or_default();
    sink.change(action, &about, Command::Repair(options), Some(slot))
        .await
}

/// Explain why one row is in the target as it is. Its values require a recovery token or the socket.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/explain", tag = "actions",
    params(SinkPath),
    request_body = ExplainOptions,
    responses((status = 200, body = Explanation), (status = 409, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn explain(sink: Recoverable, Body(options): Body<ExplainOptions>) -> Response {
    let audited = &sink.0;
    let _permit = audited.enqueue().await?;
    audited.log_start("explain");
    let sees_values = sink.require_values().is_ok();
    let command = Command::Explain {
        options,
        sees_values,
    };
    let operations = &audited.admin.operations;
    operations
        .recover(audited.name.clone(), command)
        .await
        .map(Json)
}

/// Send some rows, or the events of a period, again. Responds when they are sent. If the client
/// disconnects, it stops after the current part.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/resend", tag = "actions",
    params(SinkPath),
    request_body = ResendOptions,
    responses(
        (status = 200, body = ResendReport),
        (status = 403, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn resend(sink: Recoverable, Body(options): Body<ResendOptions>) -> Response {
    // The number of rows that match a condition would reveal their values.
    if options.condition.is_some() {
        sink.require_values()?;
    }
    let slot = sink.0.begin_for_tenant("`resend`")?;
    let action = if options.dry_run {
        "resend-dry-run"
    } else {
        "resend"
    };
    let about = serde_json::json!(options).to_string();
    let (_connected, disconnected) = tokio::sync::oneshot::channel();
    let command = Command::Resend(options, disconnected);
    sink.change(action, &about, command, Some(slot)).await
}
