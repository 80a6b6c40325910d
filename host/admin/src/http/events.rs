//! Live updates as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Sse;
use axum::response::sse::{Event, KeepAlive};
use futures::stream::{self, Stream, StreamExt};
use mz_sink_message::Message;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast::error::RecvError;
use utoipa::IntoParams;

use super::Admin;
use super::sinks::statuses;
use crate::access::Caller;
use crate::logs::Line;
use crate::problem::Problem;
use crate::record::Name;

/// Sinks for which a second between two updates is enough time.
const PER_SECOND: usize = 200;

/// Lines that are sent at first, if the request does not say how many.
const LINES: usize = 100;

type Events = Sse<
    axum::response::sse::KeepAliveStream<stream::BoxStream<'static, Result<Event, Infallible>>>,
>;

fn events(events: impl Stream<Item = Event> + Send + 'static) -> Events {
    Sse::new(events.map(Ok).boxed()).keep_alive(KeepAlive::default())
}

fn json(name: &str, data: &impl Serialize) -> Event {
    let event = Event::default().event(name);
    // These types have nothing that JSON cannot hold.
    event.json_data(data).unwrap_or_default()
}

/// Stream the status of all sinks every second, or less often if there are many.
#[utoipa::path(get, path = "/api/v1/events", tag = "sinks", responses(
    (status = 200, body = String, content_type = "text/event-stream", description = "`sinks` events, each with the same JSON as /api/v1/sinks"),
))]
pub(super) async fn sinks(State(admin): State<Admin>, caller: Caller) -> Events {
    let updates = stream::unfold((admin, caller, false), async |(admin, caller, is_later)| {
        if is_later {
            let sinks = admin.fleet.seen_by(&caller.scope).len();
            let wait = 1 + sinks / PER_SECOND;
            tokio::time::sleep(Duration::from_secs(wait as u64)).await;
        }
        if !admin.access.knows(&caller) {
            return None;
        }
        let event = json("sinks", &statuses(&admin, &caller));
        Some((event, (admin, caller, true)))
    });
    events(updates)
}

/// A filter for log lines.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct LogQuery {
    /// Only lines about this sink: `TENANT/NAME`.
    sink: Option<String>,
    /// The number of earlier lines to send first. Default: 100.
    lines: Option<usize>,
    /// Whether to keep streaming new lines.
    #[serde(default)]
    follow: bool,
}

/// Get recent log lines, and optionally stream new ones. The log never contains row values or
/// secrets.
#[utoipa::path(get, path = "/api/v1/logs", tag = "process", params(LogQuery), responses(
    (status = 200, body = String, content_type = "text/event-stream", description = "`line` events with JSON, and `missed` events with a count if the client reads too slowly"),
    (status = 404, body = Problem, content_type = "application/problem+json"),
))]
pub(super) async fn log(
    State(admin): State<Admin>,
    caller: Caller,
    query: Result<Query<LogQuery>, QueryRejection>,
) -> Result<Events, Problem> {
    let Query(query) = query.map_err(|error| Problem::bad_request("query", Message::new(error)))?;
    let only = match &query.sink {
        None => None,
        Some(name) => {
            let name: Name = name
                .parse()
                .map_err(|error| Problem::bad_request("sink", error))?;
            let record = if caller.scope.has(&name) {
                admin.fleet.get(&name)
            } else {
                None
            };
            Some(record.ok_or_else(Problem::unknown_sink)?)
        }
    };
    let fleet = admin.fleet.clone();
    let scope = caller.scope.clone();
    let is_wanted = move |line: &Line| match (&only, &scope) {
        (Some(record), _) => is_about(line, record),
        (None, crate::access::Scope::Operator) => true,
        (None, scope) => fleet
            .seen_by(scope)
            .iter()
            .any(|record| is_about(line, record)),
    };
    let (lines, news) = admin.log.read(query.lines.unwrap_or(LINES), &is_wanted);
    let first = stream::iter(lines).map(|line| json("line", &*line));
    if !query.follow {
        return Ok(events(first));
    }
    let state = (news, is_wanted, admin, caller);
    let next = stream::unfold(state, async |(mut news, is_wanted, admin, caller)| {
        loop {
            let received = news.recv().await;
            if !admin.access.knows(&caller) {
                return None;
            }
            let event = match received {
                Ok(line) if is_wanted(&line.line) => json("line", &*line),
                Ok(_) => continue,
                Err(RecvError::Lagged(missed)) => json("missed", &missed),
                Err(RecvError::Closed) => return None,
            };
            return Some((event, (news, is_wanted, admin, caller)));
        }
    });
    Ok(events(first.chain(next)))
}

/// Whether a line is about a sink. The process names it, and its worker uses its id.
fn is_about(line: &Line, record: &Arc<crate::record::Record>) -> bool {
    let sink = line.sink.as_deref();
    sink.is_some_and(|sink| sink == record.sink_id || sink == record.name.to_string())
}
