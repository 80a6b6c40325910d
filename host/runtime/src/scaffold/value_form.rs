//! Chooses the form of values where no setting does.

use mz_sink_config::{ComponentPlace, Config, Document};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::owner::Claimed;
use mz_sink_core::typed::{self, ValueForm};
use mz_sink_driver::{Sink as _, Source as _, look_up};
use mz_sink_sandbox::Inspection;

use super::names::PROBE_TIMEOUT;
use super::{Configured, Request, bad_flag_with};
use crate::{Deployment, Failure, previous_rows};

impl Request<'_> {
    /// Whether the flags leave the form open, and the checkpoint records typed values. A checkpoint that
    /// cannot be read now still refuses the other form later.
    pub(super) async fn continues_typed(
        &self,
        config: &Config,
        inspection: Option<&Inspection>,
    ) -> bool {
        let is_supported = |inspection| previous_rows::declares(config, inspection, typed::KEYWORD);
        if config.typed_values().is_some() || !inspection.is_none_or(is_supported) {
            return false;
        }
        let read = tokio::time::timeout(PROBE_TIMEOUT, self.read_checkpoint(config.clone()));
        let form = |text: String| form_in(&text, &config.sink_id);
        read.await
            .ok()
            .flatten()
            .and_then(form)
            .is_some_and(|form| form.is_typed())
    }
}

/// The form of the delivered rows, or typed values if the pending snapshot was requested with them.
fn form_in(checkpoint: &str, sink_id: &str) -> Option<ValueForm> {
    let delivered = ValueForm::of(&Checkpoint::parse(checkpoint, sink_id).ok()?);
    let claimed = Claimed::of(checkpoint);
    let is_requested =
        claimed.awaits_snapshot && claimed.binding.unwrap_or_default().has_typed_values;
    Some(ValueForm::resolve(
        Some(delivered.is_typed() || is_requested),
        true,
    ))
}

impl Configured {
    /// Turns typed values on if the component supports them, unless a flag has chosen the form or a
    /// checkpoint records text. A checkpoint that cannot be read now still refuses the switch later.
    #[doc(hidden)]
    pub async fn prefer_typed_values(
        &mut self,
        component: &ComponentPlace,
        may_contact_target: bool,
    ) -> Result<(), Failure> {
        if self.config.typed_values().is_some() {
            return Ok(());
        }
        // A sink may create its target when it is opened, so it is opened in the preferred form.
        let mut config = self.config.clone();
        config.enable_typed_values();
        // The check that follows reports why it cannot be loaded.
        let Ok(deployment) = Deployment::load(component, config, None).await else {
            return Ok(());
        };
        if !deployment.has_typed_values()
            || (may_contact_target && stored_form(&deployment).await == Some(ValueForm::Text))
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
        set.map_err(bad_flag_with)
    }
}

async fn stored_form(deployment: &Deployment) -> Option<ValueForm> {
    let (mut source, mut sink) = (deployment.source(), deployment.unrecorded_sink().ok()?);
    let names = deployment.spec().object_names().ok()?;
    let found = look_up::views(&mut source, &names, &deployment.session()).await;
    source.disconnect().await;
    let stored = sink.open(&found.ok()?.1).await;
    sink.close().await;
    form_in(&stored.ok()??, &deployment.config.sink_id)
}
