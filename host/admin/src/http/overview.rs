//! Facts about sinks that are too costly to send with every status.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use mz_sink_message::Message;

use super::Admin;
use super::caller::{Sink, SinkPath};
use crate::access::Caller;
use crate::history::SinkHistory;
use crate::problem::Problem;

/// The lag of each sink over the last two minutes, in milliseconds, sampled every two seconds and
/// keyed by `TENANT/NAME`.
#[utoipa::path(get, path = "/api/v1/lag", tag = "sinks", responses(
    (status = 200, body = BTreeMap<String, Vec<u64>>),
    (status = 401, body = Problem, content_type = "application/problem+json"),
))]
pub(super) async fn lag(
    State(admin): State<Admin>,
    caller: Caller,
) -> Json<BTreeMap<String, Vec<u64>>> {
    Json(admin.history.recent_lags(&caller.scope))
}

/// A sink's lag and throughput over the last 15 minutes, and its recent events.
#[utoipa::path(get, path = "/api/v1/sinks/{tenant}/{sink}/history", tag = "sinks", params(SinkPath),
    responses(
        (status = 200, body = SinkHistory),
        (status = 404, body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn history(State(admin): State<Admin>, Sink(sink): Sink) -> Json<SinkHistory> {
    Json(admin.history.of(&sink))
}

/// The sinks with dead letters that were neither replayed nor discarded, as `TENANT/NAME`.
#[utoipa::path(get, path = "/api/v1/dead-letters", tag = "sinks", responses(
    (status = 200, body = Vec<String>),
    (status = 401, body = Problem, content_type = "application/problem+json"),
))]
pub(super) async fn with_dead_letters(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<Vec<String>>, Problem> {
    let names = tokio::task::spawn_blocking(move || {
        let mut sinks = admin.fleet.seen_by(&caller.scope);
        sinks.retain(|sink| admin.operations.has_dead_letters(sink));
        Json(sinks.iter().map(|sink| sink.name.to_string()).collect())
    });
    names
        .await
        .map_err(|error| Problem::failed("panicked", Message::new(error)))
}
