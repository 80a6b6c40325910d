//! Runs each command of the executor on a [`Target`]: by a direct call, or through the admin API,
//! whose response is deserialized into the same type.
//!
//! Each method returns the error of the executor's method of the same name, or a connection error.

use mz_sink_admin::recovery::{
    DeadLetterSummary, ExplainOptions, Explanation, RepairOptions, RepairReport, ReplayReport,
    ResendOptions, ResendReport, VerifyOptions, ViewReport,
};
use mz_sink_core::dead_letter::Selection;
use mz_sink_runtime::Failure;
use mz_sink_runtime::resend::ResendProgress;
use serde_json::{Value, json};

use super::{Target, tell};
use crate::commands::remote::{ServedSink, part};

impl Target {
    /// Lists the selected dead letters, and prints the executor's notes about those that it ignores.
    pub async fn dead_letters(
        &mut self,
        selection: &Selection,
        mut visit: impl FnMut(DeadLetterSummary) -> Result<(), Failure> + Send,
    ) -> Result<(), Failure> {
        let selected = match self {
            Self::Local(executor) => {
                let letters = executor.dead_letters(selection, &mut visit).await;
                executor.take_notes().iter().for_each(|note| tell(note));
                letters
            }
            Self::Remote(sink) => {
                let mut letters: Vec<DeadLetterSummary> = sink.get("/dead-letters").await?;
                let mut matcher = selection.matcher();
                letters.retain(|letter| matcher.selects(&letter.to_entry()));
                (matcher.finish())
                    .map_err(|error| Failure::usage("arguments", error.message()))
                    .and_then(|()| letters.into_iter().try_for_each(visit))
            }
        };
        selected.map_err(|failure| match failure.code() {
            "arguments" => self.advise(failure),
            _ => failure,
        })
    }

    /// Returns a dead letter as it is stored, with its row.
    pub async fn dead_letter(&mut self, id: String) -> Result<Value, Failure> {
        match self {
            Self::Local(executor) => executor.dead_letter(id).await,
            Self::Remote(sink) => sink.get(&format!("/dead-letters/{}", part(&id))).await,
        }
    }

    /// Writes dead letters to the sink's target. An empty list selects all.
    pub async fn replay(
        &mut self,
        ids: Vec<String>,
        dry_run: bool,
    ) -> Result<ReplayReport, Failure> {
        match self {
            Self::Local(executor) => executor.replay(ids, dry_run).await,
            Self::Remote(sink) => {
                let body = json!({ "ids": ids, "dry_run": dry_run });
                sink.post("/dead-letters/replay", body).await
            }
        }
    }

    /// Deletes dead letters, and returns an unescaped summary. An empty list selects all.
    pub async fn discard(&mut self, ids: Vec<String>) -> Result<String, Failure> {
        match self {
            Self::Local(executor) => executor.discard(ids).await,
            Self::Remote(sink) => {
                summary(sink, "/dead-letters/discard", json!({ "ids": ids })).await
            }
        }
    }

    /// Requests a new snapshot, and returns an unescaped summary. An empty list selects all views.
    pub async fn resnapshot(&mut self, views: &[String]) -> Result<String, Failure> {
        match self {
            Self::Local(executor) => executor.resnapshot(views).await,
            Self::Remote(sink) => summary(sink, "/resnapshot", json!({ "views": views })).await,
        }
    }

    /// Moves the sink to the configured Materialize environment, and returns an unescaped summary.
    pub async fn accept_environment(&mut self) -> Result<String, Failure> {
        match self {
            Self::Local(executor) => executor.accept_environment().await,
            Self::Remote(sink) => {
                summary(sink, "/resnapshot", json!({ "accept_environment": true })).await
            }
        }
    }

    /// Compares the sink's target with its views.
    pub async fn verify(&mut self, options: VerifyOptions) -> Result<Vec<ViewReport>, Failure> {
        match self {
            Self::Local(executor) => executor.verify(options).await,
            Self::Remote(sink) => sink.post("/verify", json!(options)).await,
        }
    }

    /// Explains why a row is in the sink's target as it is.
    pub async fn explain(&mut self, options: ExplainOptions) -> Result<Explanation, Failure> {
        match self {
            Self::Local(executor) => executor.explain(options, true).await,
            Self::Remote(sink) => sink.post("/explain", json!(options)).await,
        }
    }

    /// Sends rows or events again. Only a local resend uses `progress`.
    pub async fn resend(
        &mut self,
        options: ResendOptions,
        progress: &ResendProgress,
    ) -> Result<ResendReport, Failure> {
        match self {
            Self::Local(executor) => executor.resend(options, progress).await,
            Self::Remote(sink) => sink.post("/resend", json!(options)).await,
        }
    }

    /// Rewrites the rows that differ in the sink's target.
    pub async fn repair(&mut self, options: RepairOptions) -> Result<RepairReport, Failure> {
        match self {
            Self::Local(executor) => executor.repair(options).await,
            Self::Remote(sink) => sink.post("/repair", json!(options)).await,
        }
    }
}

/// Runs a command whose response is only a summary. The command has taken effect by then, so a
/// response of another shape, which another version might send, is not an error.
async fn summary(sink: &ServedSink, route: &str, body: Value) -> Result<String, Failure> {
    let response: Value = sink.post(route, body).await?;
    Ok(response["message"].as_str().unwrap_or("done").into())
}
