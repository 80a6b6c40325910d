//! Recognizes a short name in a file that has fallen through to another schema while its object is dropped.
//! The session refuses that as a changed configuration, but the object is likely to come back.

use std::time::Duration;

use mz_sink_core::catalog::{CatalogError, ObjectName};
use mz_sink_core::session::{Outcome, SessionError};
use mz_sink_core::statements::identifier;
use mz_sink_driver::{Source as _, look_up};

use crate::Deployment;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// After so many polls the checkpoint is read again, because an operator may have accepted the other object.
const MAX_POLLS: usize = 30;

/// The full name of the dropped object, if that is why the session has ended.
pub(crate) async fn dropped_object(deployment: &Deployment, outcome: &Outcome) -> Option<String> {
    let Outcome::Failed(SessionError::Catalog(CatalogError::ConfigurationChanged {
        setting: "source.object",
        then,
        ..
    })) = outcome
    else {
        return None;
    };
    let is_unedited = deployment.state().ok()?.has_read_objects();
    (is_unedited && exists(deployment, then).await == Some(false)).then(|| then.clone())
}

/// Waits until the object exists, for about a minute at most.
pub(crate) async fn wait(deployment: &Deployment, full_name: &str) {
    for _ in 0..MAX_POLLS {
        tokio::time::sleep(POLL_INTERVAL).await;
        if exists(deployment, full_name).await == Some(true) {
            return;
        }
    }
}

/// `None` if Materialize does not say.
async fn exists(deployment: &Deployment, full_name: &str) -> Option<bool> {
    let quoted = Vec::from_iter(full_name.splitn(3, '.').map(identifier)).join(".");
    let (name, mut source) = (ObjectName::parse(&quoted).ok()?, deployment.source());
    let cluster = deployment.config.materialize.cluster.as_deref();
    let cluster = look_up::connect(&mut source, cluster).await.ok()?;
    let found = look_up::look_up_all(&mut source, &[name], &cluster).await;
    source.disconnect().await;
    Some(!matches!(found.ok()?[..], [Err(CatalogError::Unknown(_))]))
}
