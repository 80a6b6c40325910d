//! The HTTP server of a process: health, metrics, the API and the page.

mod actions;
mod caller;
mod deploy;
mod events;
mod guard;
mod health;
mod listen;
mod overview;
mod page;
mod recovery;
mod sinks;
mod tls;

use std::sync::Arc;

use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::routing::get;
use utoipa::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub use deploy::TokenInfo;
pub use listen::{Listening, serve_socket, serve_tcp, serve_tls};
pub use tls::{Tls, TlsError};

use crate::access::Access;
use crate::audit::Audit;
use crate::fleet::Fleet;
use crate::history::History;
use crate::logs::RecentLog;
use crate::operations::Operations;
use crate::queue::CommandQueues;

/// Everything that the server shows and does. Clones share it.
#[derive(Clone)]
pub struct Admin {
    fleet: Fleet,
    access: Access,
    log: RecentLog,
    operations: Arc<dyn Operations>,
    audit: Arc<Audit>,
    queues: Arc<CommandQueues>,
    history: Arc<History>,
    /// Names of this machine that requests may use, besides addresses and `localhost`.
    hosts: Arc<[String]>,
}

impl Admin {
    /// For the sinks of a process.
    pub fn new(
        fleet: Fleet,
        access: Access,
        log: RecentLog,
        hosts: Vec<String>,
        operations: Arc<dyn Operations>,
    ) -> Self {
        Self {
            history: History::start(fleet.clone()),
            fleet,
            access,
            log,
            operations,
            audit: Arc::default(),
            queues: Arc::default(),
            hosts: hosts.into(),
        }
    }
}

#[derive(OpenApi)]
#[openapi(
    info(
        title = "mz-wasm-sink",
        description = "Inspect and control the sinks of a process. Requests over TCP require the header `authorization: Bearer TOKEN`. Actions accept the header `idempotency-key`: an action that is repeated with the same key runs only once. Commands that use a sink's stores are queued for each tenant, and get 429 when that queue is full.",
    ),
    tags(
        (name = "sinks", description = "Sink status"),
        (name = "actions", description = "Control a sink"),
        (name = "process", description = "Health, metrics and log")
    )
)]
struct Api;

fn api() -> OpenApiRouter<Admin> {
    OpenApiRouter::with_openapi(Api::openapi())
        .routes(routes!(health::live))
        .routes(routes!(health::ready))
        .routes(routes!(health::sink_ready))
        .routes(routes!(sinks::metrics))
        .routes(routes!(sinks::all))
        .routes(routes!(sinks::one, deploy::deploy, deploy::remove))
        .routes(routes!(deploy::token))
        .routes(routes!(sinks::settings))
        .routes(routes!(recovery::dead_letters))
        .routes(routes!(recovery::dead_letter))
        .routes(routes!(recovery::last_failure))
        .routes(routes!(overview::lag))
        .routes(routes!(overview::history))
        .routes(routes!(overview::with_dead_letters))
        .routes(routes!(events::sinks))
        .routes(routes!(events::log))
        .routes(routes!(actions::pause))
        .routes(routes!(actions::resume))
        .routes(routes!(actions::restart))
        .routes(routes!(deploy::rollback))
        .routes(routes!(recovery::resnapshot))
        .routes(routes!(recovery::replay))
        .routes(routes!(recovery::discard))
        .routes(routes!(recovery::verify))
        .routes(routes!(recovery::repair))
        .routes(routes!(recovery::explain))
        .routes(routes!(recovery::resend))
}

/// The OpenAPI description of the API, as JSON.
pub fn openapi() -> String {
    api().into_openapi().to_pretty_json().unwrap_or_default()
}

fn router(admin: Admin) -> Router {
    let (api, description) = api().split_for_parts();
    let description = description.to_json().unwrap_or_default();
    let json = [("content-type", "application/json")];
    api.route("/openapi.json", get(async move || (json, description)))
        .merge(page::files())
        .fallback(guard::unknown_path)
        .method_not_allowed_fallback(guard::unknown_method)
        .layer(from_fn_with_state(admin.clone(), guard::check))
        .with_state(admin)
}

#[cfg(test)]
mod deploy_tests;
#[cfg(test)]
mod queue_tests;
#[cfg(test)]
mod tests;
