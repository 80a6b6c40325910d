//! The connect timeout.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::error::ConnectError;

/// The time that is left for the network and the server. Local work between two waits does not count,
/// because deriving a SCRAM key can take seconds.
pub(crate) struct Deadline(pub Duration);

impl Deadline {
    pub(crate) async fn wait<T, E: Into<ConnectError>>(
        &mut self,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, ConnectError> {
        let start = Instant::now();
        let result = timeout(self.0, step).await;
        self.0 = self.0.saturating_sub(start.elapsed());
        result
            .map_err(|_| ConnectError::Timeout)?
            .map_err(Into::into)
    }
}
