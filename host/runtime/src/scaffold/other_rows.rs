//! Chooses `target.other_rows` for a new configuration file.

use mz_sink_config::Document;
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::other_rows::{self, OtherRows};
use mz_sink_driver::Sink as _;

use super::Configured;
use crate::{Deployment, Failure};

impl Configured {
    /// Sets `target.other_rows` to `keep` if the sink's checkpoint records that, unless a flag has set it.
    pub async fn protect_other_rows(&mut self, deployment: &Deployment) -> Result<(), Failure> {
        if !deployment.mode().is_leased() || deployment.other_rows().is_some() {
            return Ok(());
        }
        let stored = stored_checkpoint(deployment).await;
        if !stored.as_ref().is_some_and(other_rows::is_shared) {
            return Ok(());
        }
        // Appending keeps the layout and the comments, which `Document::set` loses.
        let text = format!(
            "{}\n# Other writers have rows in the target.\n[target]\nother_rows = \"keep\"\n",
            self.document.text()
        );
        self.document = Document::parse(&text, self.config.path())?;
        self.config.set_other_rows(OtherRows::Keep);
        Ok(())
    }
}

/// Returns the stored checkpoint, or `None` if it is missing or unreadable. The preflight check
/// that runs afterwards reports read errors.
async fn stored_checkpoint(deployment: &Deployment) -> Option<Checkpoint> {
    let stored = deployment.unrecorded_sink().ok()?.checkpoint().await;
    Checkpoint::parse(&stored.ok()??, &deployment.config.sink_id).ok()
}
