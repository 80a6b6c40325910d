//! Registers the capabilities of this host.

use mz_sink_config::Config;
use mz_sink_http::{HttpClient, SinkQueue};
use mz_sink_sandbox::{Capabilities, CapabilityRegistry, Registration, SetupError};
use tokio::task::JoinSet;

use crate::escape::inline;
use crate::failure::Failure;
use crate::traces;

/// Every capability that a component may import.
pub const CAPABILITIES: CapabilityRegistry = CapabilityRegistry(&REGISTRATIONS);

// This is a `static`, because a `const` would make every crate that uses the registry compile all
// the bindings again.
static REGISTRATIONS: [Registration; 3] = [
    Registration::of::<HttpClient>(),
    Registration::of::<mz_sink_postgres::PostgresClient>(),
    Registration::of::<mz_sink_redis::RedisClient>(),
];

/// Builds the capabilities of one sink. Reads the secrets.
///
/// # Errors
/// Returns an error if a grant or a secret is invalid.
pub fn configure(config: &Config) -> Result<Capabilities, Failure> {
    let mut capabilities = CAPABILITIES
        .configure(config)
        .map_err(|error| match error {
            SetupError::Config(error) => error.into(),
            SetupError::Failed { code, message } => Failure::failed(code, message),
        })?;
    capabilities.update(|http: &mut HttpClient| http.set_trace_headers(traces::headers()));
    Ok(capabilities)
}

/// Spawns a task that warns about server settings that can lose a sink's data. Dropping the returned
/// set cancels the task.
pub(crate) fn log_warnings(config: &Config) -> JoinSet<()> {
    let mut task = JoinSet::new();
    let config = config.clone();
    task.spawn(async move {
        for warning in mz_sink_redis::eviction_warnings(&config).await {
            tracing::warn!(sink_id = %config.sink_id, message = warning.map_text(inline).logged());
        }
    });
    task
}

/// Makes the host repeat requests that get a 429, as it does in a worker.
pub fn retry_throttled(capabilities: &mut Capabilities) {
    let queue = SinkQueue::new(&[], true);
    capabilities.update(|http: &mut HttpClient| http.set_queue(queue.into()));
}
