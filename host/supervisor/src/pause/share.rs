//! Copies a pause to the sink's checkpoint, where the workers of other machines find it.

use std::time::Duration;

use mz_sink_admin::Record;
use mz_sink_runtime::escape::one_line;
use mz_sink_runtime::state::pause_file;
use mz_sink_runtime::{Deployment, Failure, checkpoint_ops};
use mz_sink_sandbox::Engine;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::admin::SinkSpec;

/// How long a pause waits for a target that does not respond. It has room for another worker's lease.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Stores the pause of `record` in the checkpoint, unless it is there already. The sink's worker must have
/// stopped. After a failure, the next `pause` or start of the process tries again.
pub(crate) async fn share(record: &Record, sink: SinkSpec, engine: Option<Engine>) {
    let local = record.current_pause().filter(|pause| pause.is_local);
    let Some((pause, file)) = local
        .and_then(|pause| pause.stored())
        .zip(sink.pause_file.clone())
    else {
        return;
    };
    let stored = pause.clone();
    let (_waiting, abandoned) = oneshot::channel::<()>();
    let write = async move {
        let mut deployment = match sink.loaded {
            Some(loaded) => Deployment::with(loaded, sink.config)?,
            None => Deployment::load(&sink.component, sink.config, engine.as_ref()).await?,
        };
        deployment.accounting = sink.accounting;
        let write = tokio::time::timeout(TIMEOUT, checkpoint_ops::store_pause(&deployment, stored));
        let late = |_| Failure::failed("timeout", "the checkpoint was not written in time");
        write.await.map_err(late)?
    };
    let written = tokio::task::spawn_blocking(move || {
        Handle::current().block_on(async {
            tokio::select! {
                written = Box::pin(write) => written,
                _ = abandoned => Ok(()),
            }
        })
    });
    match written.await {
        Ok(Ok(())) => {
            // Without this file, the next start only writes the checkpoint again.
            drop(pause_file::record_shared(&file, &pause));
            record.set_pause_shared(&pause);
            record.set_pause_error(None);
        }
        Ok(Err(failure)) => {
            let error = one_line(&failure.message().clone().without_remedy().to_string());
            tracing::warn!(
                sink_id = %record.sink_id,
                "a worker on another machine would not see the pause: {error}"
            );
            record.set_pause_error(Some(error));
        }
        // Tokio has reported the panic.
        Err(_) => {}
    }
}
