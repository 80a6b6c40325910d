//! Whether the process and its sinks work, for supervisors and load balancers.

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::HeaderMap;
use mz_sink_message::plural::counted;

use super::Admin;
use super::caller::{Sink, SinkPath};
use crate::access::Scope;
use crate::status::Status;

/// Liveness check. If it fails, restart the process.
#[utoipa::path(get, path = "/livez", tag = "process", responses((status = 200, body = String)))]
pub(super) async fn live() -> &'static str {
    "alive\n"
}

/// Readiness check: succeeds if no sink is stuck. With a token, the response lists the stuck sinks
/// and the reasons.
#[utoipa::path(get, path = "/readyz", tag = "process", responses(
    (status = 200, body = String, description = "No sink is stuck"),
    (status = 503, body = String, description = "At least one sink is stuck"),
))]
pub(super) async fn ready(State(admin): State<Admin>, headers: HeaderMap) -> (StatusCode, String) {
    let sinks = admin.fleet.seen_by(&Scope::Operator);
    let caller = admin.access.caller(&headers);
    let mut stuck = 0;
    let mut names = String::new();
    for sink in sinks {
        let Some(trouble) = Status::of(&sink).stuck else {
            continue;
        };
        stuck += 1;
        let is_seen = caller
            .as_ref()
            .is_some_and(|caller| caller.scope.has(&sink.name));
        if is_seen {
            names += &format!("{}: {}: {}\n", sink.name, trouble.code, trouble.text);
        }
    }
    match stuck {
        0 => (StatusCode::OK, "ready\n".into()),
        stuck => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("{} stuck\n{names}", counted(stuck, "sink is", "sinks are")),
        ),
    }
}

/// Check whether a sink is keeping its target up to date, and if not, why.
#[utoipa::path(get, path = "/sinks/{tenant}/{sink}/readyz", tag = "process", params(SinkPath),
    responses(
        (status = 200, body = String, description = "The sink is keeping its target up to date"),
        (status = 503, body = String, description = "The sink is not, or not yet, keeping its target up to date"),
    ))]
pub(super) async fn sink_ready(Sink(sink): Sink) -> (StatusCode, String) {
    let status = Status::of(&sink);
    let evidence = status.parts.evidence;
    let verdict = evidence.verdict();
    let problem = match status.stuck {
        Some(trouble) => format!("{}: {}", trouble.code, trouble.text),
        None if !status.is_ready => status.state,
        None if !verdict.is_up_to_date && evidence.facts.lag.is_some() => {
            verdict.state.name().into()
        }
        None => return (StatusCode::OK, "ready\n".into()),
    };
    (StatusCode::SERVICE_UNAVAILABLE, problem + "\n")
}
