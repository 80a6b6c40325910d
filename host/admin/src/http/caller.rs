//! Who makes a request, which sink it is about, and what is in its body.

use std::sync::Arc;

use axum::Json;
use axum::extract::{FromRequest, FromRequestParts, Path, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use mz_sink_message::Message;
use serde::de::DeserializeOwned;

use super::Admin;
use crate::access::{Caller, Scope};
use crate::problem::Problem;
use crate::record::{Name, Record};

/// A request over the unix socket, which only the user of the process can open. The number is that of
/// the user.
#[derive(Clone, Copy, Debug)]
pub(super) struct Local(pub(super) u32);

/// A request without TLS from another machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plaintext;

pub(super) fn require_private(parts: &Parts) -> Result<(), Problem> {
    if parts.extensions.get::<Plaintext>().is_none() {
        return Ok(());
    }
    let text = "requests from another machine require HTTPS; the operator must set `tls` in \
                serve.toml, and should replace this token, which was sent unencrypted";
    Err(Problem::new(StatusCode::FORBIDDEN, "tls-required", text))
}

pub(super) fn unauthorized() -> Problem {
    let text = Message::new("the token is missing or unknown").advise(
        "send it as `authorization: Bearer TOKEN`, or set MZ_WASM_SINK_TOKEN for a command",
    );
    Problem::new(StatusCode::UNAUTHORIZED, "unauthorized", text)
}

impl FromRequestParts<Admin> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, admin: &Admin) -> Result<Self, Problem> {
        if let Some(Local(user)) = parts.extensions.get() {
            return Ok(Self {
                who: format!("user {user}"),
                scope: Scope::Operator,
                can_write: true,
                can_recover: true,
                digest: None,
            });
        }
        let caller = admin
            .access
            .caller(&parts.headers)
            .ok_or_else(unauthorized)?;
        // The other kinds of tokens were released without TLS.
        if (caller.can_write || caller.can_recover) && caller.scope != Scope::Operator {
            require_private(parts)?;
        }
        Ok(caller)
    }
}

/// An operator, or a tenant with its deploy token.
pub(super) struct Writer(pub(super) Caller);

impl FromRequestParts<Admin> for Writer {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, admin: &Admin) -> Result<Self, Problem> {
        let caller = Caller::from_request_parts(parts, admin).await?;
        if !caller.can_write {
            return Err(Problem::cannot_write());
        }
        Ok(Self(caller))
    }
}

/// Somebody who may do everything.
pub(super) struct Operator;

impl FromRequestParts<Admin> for Operator {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, admin: &Admin) -> Result<Self, Problem> {
        let caller = Caller::from_request_parts(parts, admin).await?;
        match caller.scope {
            Scope::Operator => Ok(Self),
            Scope::Tenant(_) => {
                let text = Message::new("a tenant token does not allow this action")
                    .advise("ask the operator");
                Err(Problem::new(StatusCode::FORBIDDEN, "read-only", text))
            }
        }
    }
}

/// The parameters of every route about one sink.
#[derive(serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct SinkPath {
    tenant: String,
    sink: String,
}

/// Returns the sink that a request's path names, which may not exist.
pub(super) async fn name_in_path(parts: &mut Parts) -> Result<Name, Problem> {
    let path = Path::<SinkPath>::from_request_parts(parts, &()).await;
    let Path(SinkPath { tenant, sink }) =
        path.map_err(|error| Problem::bad_request("path", Message::new(error)))?;
    Ok(Name { tenant, sink })
}

/// The sink that the path names, if the caller may see it.
pub(super) struct Sink(pub(super) Arc<Record>);

impl FromRequestParts<Admin> for Sink {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, admin: &Admin) -> Result<Self, Problem> {
        let caller = Caller::from_request_parts(parts, admin).await?;
        let name = name_in_path(parts).await?;
        let found = admin.fleet.get(&name);
        // Nobody learns which sinks others have.
        let found = if caller.scope.has(&name) { found } else { None };
        found.map(Self).ok_or_else(Problem::unknown_sink)
    }
}

/// The JSON in the body of a request.
pub(super) struct Body<T>(pub(super) T);

impl<T: DeserializeOwned> FromRequest<Admin> for Body<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, admin: &Admin) -> Result<Self, Problem> {
        let json = Json::<T>::from_request(request, admin).await;
        json.map(|Json(body)| Self(body))
            .map_err(|error| Problem::bad_request("body", Message::new(error)))
    }
}
