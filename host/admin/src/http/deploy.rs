//! Self-service: a tenant deploys and removes its own sinks.

use std::time::Duration;

use axum::Json;
use axum::body::to_bytes;
use axum::extract::{FromRequestParts, Request, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mz_sink_message::Message;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use utoipa::ToSchema;

use super::Admin;
use super::actions::{Answer, Audited, Done};
use super::caller::{SinkPath, Writer, name_in_path, require_private};
use crate::access::{Caller, Scope};
use crate::operations::Upload;
use crate::problem::Problem;

/// An upload must arrive within this time.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(300);

/// Room for the configuration beside the component, with every character escaped.
const CONFIG_BYTES: u64 = 1 << 20;

/// The longest `reference`, in bytes. An image's name has at most 255, besides its host and digest.
const MAX_REFERENCE: usize = 1024;

/// The longest `TENANT/NAME` in a path, in bytes. Valid names are shorter.
const MAX_NAME: usize = 256;

/// The permissions of a token.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct TokenInfo {
    /// Its tenant; `null` for an operator.
    pub tenant: Option<String>,
    /// Whether it may deploy, roll back, remove, pause, resume and restart sinks.
    pub can_write: bool,
    /// Whether it may see the keys of dead letters, replay and discard them, verify and resnapshot.
    #[serde(default)]
    pub can_recover: bool,
    /// The maximum component size that its tenant may upload, if this process accepts uploads.
    pub max_component_bytes: Option<u64>,
}

/// A sink to deploy.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Deployment {
    /// The sink's settings in TOML, as in `sinks/TENANT/NAME.toml`.
    config: String,
    /// The component, in Base64.
    component: Option<String>,
    /// A built-in sink or `oci://REGISTRY/NAME@sha256:DIGEST`, as an alternative to `component`. If
    /// neither is set, `config` names one, or the sink keeps its current component.
    reference: Option<String>,
}

/// The sink that the path names, which need not exist.
pub(super) struct Target(Audited);

impl FromRequestParts<Admin> for Target {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, admin: &Admin) -> Result<Self, Problem> {
        let Writer(caller) = Writer::from_request_parts(parts, admin).await?;
        require_private(parts)?;
        let name = name_in_path(parts).await?;
        if !caller.scope.has(&name) {
            let text = "the token belongs to another tenant; GET /api/v1/token shows which";
            return Err(Problem::new(StatusCode::FORBIDDEN, "other-tenant", text));
        }
        // The name goes into the log.
        let shown = name.to_string();
        if shown.len() > MAX_NAME || shown.chars().any(|c| !c.is_ascii_graphic()) {
            let text = "a name must be 1 to 60 characters from A-Z a-z 0-9 _ -";
            return Err(Problem::bad_request("path", text));
        }
        Ok(Self(Audited::new(admin, caller, parts, name)))
    }
}

/// Show the permissions of this request's token.
#[utoipa::path(get, path = "/api/v1/token", tag = "process",
    responses((status = 200, body = TokenInfo)))]
pub(super) async fn token(State(admin): State<Admin>, caller: Caller) -> Json<TokenInfo> {
    let tenant = match caller.scope {
        Scope::Operator => None,
        Scope::Tenant(tenant) => Some(tenant),
    };
    let limit = |tenant| admin.operations.max_component_bytes(tenant).ok();
    Json(TokenInfo {
        max_component_bytes: tenant.as_deref().and_then(limit),
        can_write: caller.can_write,
        can_recover: caller.can_recover,
        tenant,
    })
}

/// Create or replace a sink. Responds once the sink has started. If it fails to start, the change
/// is rolled back.
#[utoipa::path(put, path = "/api/v1/sinks/{tenant}/{sink}", tag = "actions", params(SinkPath),
    request_body = Deployment,
    responses(
        (status = 200, body = Done),
        (status = 400, body = Problem, content_type = "application/problem+json", description = "The sink is invalid, or exceeds the tenant's grants or quota; nothing was changed"),
        (status = 403, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json", description = "The change was rolled back, another upload is in progress, or the process does not accept uploads"),
        (status = 413, body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn deploy(State(admin): State<Admin>, target: Target, request: Request) -> Answer {
    let name = target.0.name.clone();
    let max_bytes = admin.operations.max_component_bytes(&name.tenant)?;
    // One upload per tenant bounds the memory, and keeps two of them from sharing the last slot.
    let exclusive = target.0.begin_for_tenant("upload")?;
    let upload = receive(request, max_bytes).await?;
    let digest = |bytes: &[u8]| format!("sha256:{}", hex::encode(Sha256::digest(bytes)));
    let component = upload.component.as_deref().map(digest);
    let component = component.or_else(|| Some(format!("{:?}", upload.reference.as_ref()?)));
    let about = format!(
        "config {}, component {}",
        digest(upload.config.as_bytes()),
        component.as_deref().unwrap_or("not uploaded")
    );
    let work = async move {
        let _exclusive = exclusive;
        admin.operations.deploy(name, upload).await
    };
    target.0.run("deploy", &about, work).await
}

/// Deploy the version that the sink's last deployment or rollback replaced. It is checked and
/// started like an upload.
#[utoipa::path(post, path = "/api/v1/sinks/{tenant}/{sink}/rollback", tag = "actions",
    params(SinkPath),
    responses(
        (status = 200, body = Done),
        (status = 400, body = Problem, content_type = "application/problem+json", description = "The previous version exceeds the tenant's current grants; nothing was changed"),
        (status = 403, body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json", description = "There is no previous version, or it failed to start"),
    ))]
pub(super) async fn rollback(State(admin): State<Admin>, target: Target) -> Answer {
    let name = target.0.name.clone();
    let permit = target.0.enqueue().await?;
    let work = async move {
        let _permit = permit;
        admin.operations.rollback(name).await
    };
    target.0.run("rollback", "", work).await
}

/// Stop a sink and delete its configuration and component. Its target, checkpoint and dead letters
/// are kept.
#[utoipa::path(delete, path = "/api/v1/sinks/{tenant}/{sink}", tag = "actions", params(SinkPath),
    responses(
        (status = 200, body = Done),
        (status = 403, body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn remove(State(admin): State<Admin>, target: Target) -> Answer {
    let name = target.0.name.clone();
    let permit = target.0.enqueue().await?;
    let work = async move {
        let _permit = permit;
        Ok(admin.operations.remove(name).await?)
    };
    target.0.run("remove", "", work).await
}

async fn receive(request: Request, max_bytes: u64) -> Result<Upload, Problem> {
    let too_large = || {
        let text = format!(
            "the upload was truncated or is too large: `limits.component.size` allows {max_bytes} \
             bytes"
        );
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body", text)
    };
    let limit = max_bytes
        .div_ceil(3)
        .saturating_mul(4)
        .saturating_add(CONFIG_BYTES);
    let announced = request.headers().get(header::CONTENT_LENGTH);
    if announced.and_then(|length| length.to_str().ok()?.parse().ok()) > Some(limit) {
        return Err(too_large());
    }
    let body = to_bytes(request.into_body(), limit.try_into().unwrap_or(usize::MAX));
    let body = tokio::time::timeout(UPLOAD_TIMEOUT, body)
        .await
        .map_err(|_| {
            let text = format!("the upload took longer than {UPLOAD_TIMEOUT:?}");
            Problem::new(StatusCode::REQUEST_TIMEOUT, "timeout", text)
        })?;
    let body = body.map_err(|_| too_large())?;
    let upload = tokio::task::spawn_blocking(move || decode(&body)).await;
    let upload = upload.map_err(|error| Problem::failed("not-finished", Message::new(error)))??;
    match &upload.component {
        Some(component) if component.len() as u64 > max_bytes => Err(too_large()),
        _ => Ok(upload),
    }
}

fn decode(body: &[u8]) -> Result<Upload, Problem> {
    let invalid = |text: Message| Problem::bad_request("body", text);
    let Deployment {
        config,
        component,
        reference,
    } = serde_json::from_slice(body).map_err(|error| invalid(Message::new(error)))?;
    if component.is_some() && reference.is_some() {
        return Err(invalid("set either `component` or `reference`".into()));
    }
    if reference
        .as_ref()
        .is_some_and(|reference| reference.len() > MAX_REFERENCE)
    {
        return Err(invalid(
            Message::new(format!("`reference` is longer than {MAX_REFERENCE} bytes"))
                .advise("name a built-in sink or an image"),
        ));
    }
    let component = component
        .map(|text| STANDARD.decode(text.replace(['\n', '\r'], "")))
        .transpose();
    Ok(Upload {
        config,
        component: component
            .map_err(|error| invalid(format!("`component` is not valid Base64: {error}").into()))?,
        reference,
    })
}
