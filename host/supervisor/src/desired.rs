//! The desired state of one sink.

use std::sync::Arc;

use mz_sink_admin::OperatorRequest;
use mz_sink_config::tenants::TenantSink;
use tokio::sync::watch;

/// The desired configuration; `None` if the sink should stop.
pub type DesiredConfig = Option<Arc<TenantSink>>;

/// Watches a sink's desired configuration and operator requests.
#[derive(Clone)]
pub struct DesiredState {
    config: watch::Receiver<DesiredConfig>,
    request: watch::Receiver<OperatorRequest>,
}

impl DesiredState {
    /// Combines the two channels.
    pub fn new(
        config: watch::Receiver<DesiredConfig>,
        request: watch::Receiver<OperatorRequest>,
    ) -> Self {
        Self { config, request }
    }

    /// Returns the desired configuration and marks it as seen.
    pub fn config(&mut self) -> DesiredConfig {
        self.config.borrow_and_update().clone()
    }

    /// Returns the operator request and marks it as seen.
    pub fn request(&mut self) -> OperatorRequest {
        *self.request.borrow_and_update()
    }

    /// Waits until either changes, and returns the desired configuration.
    pub async fn changed(&mut self) -> DesiredConfig {
        tokio::select! {
            changed = self.config.changed() => changed.ok()?,
            // The sender lives as long as the sink.
            Ok(()) = self.request.changed() => {}
        }
        self.config()
    }

    /// Waits for different configuration content or a new operator request, without marking it as
    /// seen. Touching a file does not count.
    pub async fn superseded(&self) {
        let Self {
            mut config,
            mut request,
        } = self.clone();
        // Compare with the latest configuration: after a rollback, the running one already differs.
        let content = |desired: &DesiredConfig| desired.as_ref().map(|sink| sink.content);
        let present = content(&config.borrow());
        tokio::select! {
            _ = config.wait_for(|desired| content(desired) != present) => {}
            Ok(()) = request.changed() => {}
        }
    }
}
