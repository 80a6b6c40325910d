//! What can be seen of the sinks.

use axum::Json;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use mz_sink_message::Message;

use super::Admin;
use super::caller::{Operator, Sink, SinkPath};
use crate::access::Caller;
use crate::metrics;
use crate::problem::Problem;
use crate::record::Setting;
use crate::status::Status;

/// The metrics of all sinks, in the OpenMetrics format.
#[utoipa::path(get, path = "/metrics", tag = "process", responses(
    (status = 200, body = String, content_type = "application/openmetrics-text"),
    (status = 401, body = Problem, content_type = "application/problem+json"),
))]
pub(super) async fn metrics(State(admin): State<Admin>, caller: Caller) -> Response {
    const FORM: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    match metrics::text(&admin.fleet, &caller.scope) {
        Ok(text) => ([(CONTENT_TYPE, FORM)], text).into_response(),
        Err(error) => Problem::failed("metrics", Message::new(error)).into_response(),
    }
}

/// List all sinks.
#[utoipa::path(get, path = "/api/v1/sinks", tag = "sinks", responses(
    (status = 200, body = Vec<Status>),
    (status = 401, body = Problem, content_type = "application/problem+json"),
))]
pub(super) async fn all(State(admin): State<Admin>, caller: Caller) -> Json<Vec<Status>> {
    Json(statuses(&admin, &caller))
}

pub(super) fn statuses(admin: &Admin, caller: &Caller) -> Vec<Status> {
    let sinks = admin.fleet.seen_by(&caller.scope);
    sinks.iter().map(|sink| Status::of(sink)).collect()
}

/// Get one sink.
#[utoipa::path(get, path = "/api/v1/sinks/{tenant}/{sink}", tag = "sinks", params(SinkPath),
    responses(
        (status = 200, body = Status),
        (status = 404, body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn one(Sink(sink): Sink) -> Json<Status> {
    Json(Status::of(&sink))
}

/// The settings of a sink's current or last run, and the source of each. Secrets are not shown.
/// Operators only.
#[utoipa::path(get, path = "/api/v1/sinks/{tenant}/{sink}/settings", tag = "sinks",
    params(SinkPath),
    responses(
        (status = 200, body = Vec<Setting>),
        (status = 403, body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn settings(_: Operator, Sink(sink): Sink) -> Json<Vec<Setting>> {
    Json(sink.component().0.settings.clone())
}
