//! Detects that an unqualified object name in a configuration file resolves to another schema on
//! the search path, because the original object was dropped. The session reports this as a changed
//! configuration, but the object is likely to be recreated.

use std::time::Duration;

use mz_sink_core::catalog::{CatalogError, ObjectName};
use mz_sink_core::session::{Outcome, SessionError};
use mz_sink_core::statements::identifier;
use mz_sink_driver::{Source as _, look_up};

use crate::Deployment;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The maximum number of times to poll for a dropped object. The worker then reads the checkpoint
/// again, because an operator may have accepted a same-named object in another schema.
const MAX_POLLS: usize = 30;

/// Returns the full name of the sink's source object if the session failed because the object was
/// dropped and its unqualified name now resolves to a different object.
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

/// Returns whether the object exists, or `None` if the lookup fails.
async fn exists(deployment: &Deployment, full_name: &str) -> Option<bool> {
    let quoted = Vec::from_iter(full_name.splitn(3, '.').map(identifier)).join(".");
    let name = ObjectName::parse(&quoted).ok()?;
    let mut source = deployment.source();
    let cluster = deployment.config.materialize.cluster.as_deref();
    let cluster = look_up::connect(&mut source, cluster).await.ok()?;
    let found = look_up::look_up_all(&mut source, &[name], &cluster).await;
    source.disconnect().await;
    Some(!matches!(found.ok()?[..], [Err(CatalogError::Unknown(_))]))
}
