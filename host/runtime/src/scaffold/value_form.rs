//! Chooses between typed and text values when `source.typed_values` is not set.

use mz_sink_config::{ComponentPlace, Config, Document};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::owner::Claimed;
use mz_sink_core::typed::ValueForm;
use mz_sink_driver::{Sink as _, Source as _, look_up, open_keeping_keys};
use mz_sink_sandbox::Inspection;

use super::names::PROBE_TIMEOUT;
use super::{Configured, Request, bad_flag};
use crate::{Deployment, Failure};

impl Request<'_> {
    /// Returns whether `source.typed_values` is unset and the stored checkpoint records typed
    /// values. Returns false if the checkpoint cannot be read. That is safe, because the worker
    /// rejects a switch between typed and text values.
    pub(super) async fn continues_typed(
        &self,
        config: &Config,
        inspection: Option<&Inspection>,
    ) -> bool {
        let is_supported =
            |inspection: &Inspection| inspection.declaration.typed_values.holds(&config.sink);
        if config.typed_values().is_some() || !inspection.is_none_or(is_supported) {
            return false;
        }
        let read = tokio::time::timeout(PROBE_TIMEOUT, self.read_checkpoint(config.clone()));
        let Ok(Ok(Some(stored))) = read.await else {
            return false;
        };
        is_typed(&stored, &config.sink_id) == Some(true)
    }
}

/// Returns whether a checkpoint records typed values: the delivered rows are typed, or a pending
/// snapshot was requested with typed values.
fn is_typed(checkpoint: &str, sink_id: &str) -> Option<bool> {
    let delivered = ValueForm::of(&Checkpoint::parse(checkpoint, sink_id).ok()?);
    let claimed = Claimed::of(checkpoint);
    let is_requested =
        claimed.awaits_snapshot && claimed.binding.unwrap_or_default().has_typed_values;
    Some(delivered.is_typed() || is_requested)
}

impl Configured {
    /// Enables typed values if the component supports them, unless `source.typed_values` is already
    /// set or the checkpoint records text values. An unreadable checkpoint is ignored, because the
    /// worker rejects a switch between typed and text values.
    pub async fn prefer_typed_values(
        &mut self,
        component: &ComponentPlace,
        may_contact_target: bool,
    ) -> Result<(), Failure> {
        if self.config.typed_values().is_some() {
            return Ok(());
        }
        // Enable typed values in the copy that is used to read the checkpoint. Reading it opens the
        // sink, which may create the target.
        let mut config = self.config.clone();
        config.enable_typed_values();
        // Ignore a load error, because the preflight check that runs afterwards reports it.
        let Ok(deployment) = Deployment::load(component, config, None).await else {
            return Ok(());
        };
        if !deployment.has_typed_values()
            || (may_contact_target && is_stored_typed(&deployment).await == Some(false))
        {
            return Ok(());
        }
        self.config.enable_typed_values();
        // Inserting a line keeps the layout and the comments, which `Document::set` loses.
        let key = ["source", "typed_values"];
        let text =
            self.document
                .text()
                .replacen("\n[source]\n", "\n[source]\ntyped_values = true\n", 1);
        if let Ok(document) = Document::parse(&text, "".as_ref())
            && document.get(&key).is_some()
        {
            self.document = document;
            return Ok(());
        }
        let set = self.document.set("--typed-values", &key, true.into());
        set.map_err(bad_flag)
    }
}

async fn is_stored_typed(deployment: &Deployment) -> Option<bool> {
    let mut source = deployment.source();
    let mut sink = deployment.unrecorded_sink().ok()?;
    let names = deployment.spec().object_names().ok()?;
    let session = deployment.session();
    let found = look_up::views(&mut source, &names, &session).await;
    source.disconnect().await;
    let (objects, mut views) = found.ok()?;
    let stored = open_keeping_keys(&mut sink, &objects, &session, &mut views).await;
    sink.close().await;
    is_typed(&stored.ok()??, &deployment.config.sink_id)
}
