//! Errors of the API, in the form of RFC 9457.

use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::response::{IntoResponse, Response};
use mz_sink_message::Message;
use mz_sink_message::excerpt::MAX_ERROR;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Why a request was refused, or an action failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// The HTTP status.
    pub status: u16,
    /// A stable error code for scripts.
    pub code: String,
    /// What happened, and what to do.
    pub detail: String,
    /// The message as data, in which the problem and its remedy are apart. It may be missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub parts: Option<Message>,
}

impl Problem {
    /// With a status, a stable code, and a text that says what to do. A text above 4 KiB is cut.
    pub fn new(status: StatusCode, code: &str, detail: impl Into<Message>) -> Self {
        let message = detail.into().bounded(MAX_ERROR);
        Self {
            status: status.as_u16(),
            code: code.into(),
            detail: message.to_string(),
            parts: (!message.remedy().is_empty()).then_some(message),
        }
    }

    /// The sink, or the process, is not in a state in which this is possible.
    pub fn conflict(code: &str, detail: impl Into<Message>) -> Self {
        Self::new(StatusCode::CONFLICT, code, detail)
    }

    /// The request is wrong.
    pub fn bad_request(code: &str, detail: impl Into<Message>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, code, detail)
    }

    /// The sink does not exist, or belongs to somebody else.
    pub fn unknown_sink() -> Self {
        let text = Message::new("there is no such sink")
            .advise("`mz-wasm-sink sinks` and GET /api/v1/sinks list them");
        Self::new(StatusCode::NOT_FOUND, "unknown-sink", text)
    }

    /// The token may not deploy or control sinks.
    pub fn cannot_write() -> Self {
        let text = Message::new("this token cannot deploy or control sinks").advise(
            "ask the operator for the tenant's `deploy_token`, or on Kubernetes edit the Sink",
        );
        Self::new(StatusCode::FORBIDDEN, "read-only", text)
    }

    /// The token may not recover sinks.
    pub fn cannot_recover() -> Self {
        let text = Message::new(
            "this token can list dead letters, but cannot show, replay or discard them, show a \
             failure, verify or resnapshot",
        )
        .advise("ask the operator for the tenant's `recovery_token`");
        Self::new(StatusCode::FORBIDDEN, "read-only", text)
    }

    /// The process does not take its sinks from a directory.
    pub fn no_uploads() -> Self {
        let text = "only `serve --config-dir` deploys, rolls back and removes sinks; on Kubernetes, use \
             `kubectl`";
        Problem::conflict("no-uploads", text)
    }

    /// The action has failed.
    pub fn failed(code: &str, detail: impl Into<Message>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, code, detail)
    }
}

/// An error response whose body is a [`Problem`], or extends one.
pub(crate) fn response(status: u16, body: impl Serialize) -> Response {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let content_type = [(CONTENT_TYPE, "application/problem+json")];
    let retry_after = (status == StatusCode::TOO_MANY_REQUESTS).then_some([(RETRY_AFTER, "1")]);
    (status, content_type, retry_after, axum::Json(body)).into_response()
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        response(self.status, self)
    }
}
