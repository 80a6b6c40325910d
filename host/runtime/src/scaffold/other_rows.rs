//! Chooses `target.other_rows` for a new configuration file.

use mz_sink_config::Document;
use mz_sink_driver::Sink as _;
use mz_sink_protocol::checkpoint::Checkpoint;
use mz_sink_protocol::other_rows::{self, OtherRows};

use super::Configured;
use crate::{Deployment, Failure};

impl Configured {
    /// Sets `target.other_rows` for a leased sink, unless a flag has set it. A new sink is made to
    /// refuse a target that already has rows. A sink that has run before keeps its behaviour.
    #[doc(hidden)]
    pub async fn protect_other_rows(&mut self, deployment: &Deployment) -> Result<(), Failure> {
        if !deployment.mode.is_leased() || deployment.other_rows().is_some() {
            return Ok(());
        }
        let (choice, name) = match stored_checkpoint(deployment).await {
            Some(stored) if other_rows::is_shared(&stored) => (OtherRows::Keep, "keep"),
            Some(stored) if stored.frontier.is_some() => return Ok(()),
            _ => (OtherRows::Refuse, "refuse"),
        };
        // Appending keeps the layout and the comments, which `Document::set` loses.
        let text = format!(
            "{}\n# What to do with rows that this sink has not written: \"refuse\", \"keep\" or \"replace\".\n\
             [target]\nother_rows = \"{name}\"\n",
            self.document.text()
        );
        self.document = Document::parse(&text, self.config.path())?;
        self.config.set_other_rows(choice);
        Ok(())
    }
}

/// Returns the stored checkpoint, or `None` if it is missing or unreadable. The preflight check
/// that runs afterwards reports read errors.
async fn stored_checkpoint(deployment: &Deployment) -> Option<Checkpoint> {
    let stored = deployment.unrecorded_sink().ok()?.checkpoint().await;
    Checkpoint::parse(&stored.ok()??, &deployment.config.sink_id).ok()
}
