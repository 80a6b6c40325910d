//! Explains one row, and resends some rows.

use mz_sink_admin::recovery::{ExplainOptions, Explanation, ResendOptions, ResendReport};
use mz_sink_driver::ResendRequest;
use mz_sink_runtime::resend::{self, ResendProgress};
use mz_sink_runtime::state::pause_file;
use mz_sink_runtime::{Failure, explain};

use super::Executor;
use crate::pause;

impl Executor {
    /// Explains why a row is in the target as it is. Without `sees_values`, the row may only be named
    /// by its key, and the result has no other values.
    ///
    /// # Errors
    /// Returns an error if the options name no key, or the view or the target cannot be read.
    pub async fn explain(
        &mut self,
        options: ExplainOptions,
        sees_values: bool,
    ) -> Result<Explanation, Failure> {
        let deployment = self.deployment().await?;
        if !sees_values && !explain::has_key(&deployment) {
            let problem = "the view has no key, and this token cannot read row values";
            return Err(Failure::failed("no-values", problem)
                .advise("run the command on the server, or use the tenant's `recovery_token`"));
        }
        let (found, letters) = explain::find(&deployment, options.view, options.row).await?;
        let file = pause_file::path(&deployment.config);
        let is_paused = pause::read(&file).is_some()
            || (found.pause.as_ref()).is_some_and(|pause| pause.lasts(pause_file::clock(&file)));
        let mut explanation =
            Explanation::new(&found, &letters, deployment.shares_target(), is_paused);
        if !sees_values {
            explanation.view_rows = None;
            explanation.target_rows = None;
        }
        Ok(explanation)
    }

    /// Sends the selected rows or events again.
    ///
    /// # Errors
    /// Returns an error if the options do not fit the sink, or a read or a write fails.
    pub async fn resend(
        &mut self,
        options: ResendOptions,
        progress: &ResendProgress,
    ) -> Result<ResendReport, Failure> {
        let request = ResendRequest {
            view: options.view,
            condition: options.condition,
            since: options.since,
            until: options.until,
        };
        let deployment = self.deployment().await?;
        let resent = resend::resend(&deployment, &request, options.dry_run, progress).await?;
        Ok(ResendReport {
            view: resent.view,
            selected: resent.selected,
            sent: resent.sent,
            followed: resent.followed,
            left: resent.left,
        })
    }
}
