//! Keeps `init` from writing a file that changes an existing sink by accident. A file counts as the
//! operator's consent, so its first run would not stop.

use mz_sink_config::Config;
use mz_sink_core::owner::Origin;
use mz_sink_core::session::SessionError;
use mz_sink_driver::state::{Intent, Opening, SinkState as _};

use super::Request;
use super::names::PROBE_TIMEOUT;
use crate::{Deployment, Failure};

impl Request<'_> {
    /// Fails if `run` with these flags would stop with `receiver-changed`.
    pub(super) async fn refuse_changed_sink(&self, config: &Config) -> Result<(), Failure> {
        // `init` does not contact a target that the operator has not named.
        let default_target = self.builtin().and_then(|builtin| builtin.default_target);
        if config.provenance.command_line.is_none() || default_target == Some(self.target) {
            return Ok(());
        }
        // The check that follows `init` reports all other errors.
        match tokio::time::timeout(PROBE_TIMEOUT, self.refusal_of_run(config)).await {
            Ok(Some(
                error @ (SessionError::CommandLineChanged { .. }
                | SessionError::UrlQueryChanged { .. }),
            )) => Err(Failure::of_session(&error)),
            _ => Ok(()),
        }
    }

    async fn refusal_of_run(&self, config: &Config) -> Option<SessionError> {
        let stored = self.read_checkpoint(config.clone()).await.ok()?;
        let deployment = Deployment::load(self.component, config.clone(), None).await;
        let deployment = deployment.ok()?;
        let opening = Opening {
            stored: stored.as_deref(),
            origin: &Origin::of(&config.provenance.lookup.as_ref()?.1),
            views: &[],
            intent: Intent::Run,
        };
        deployment.state().ok()?.identify(opening).await.err()
    }
}
