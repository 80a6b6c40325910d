//! Compares a deployed sink's target with its views, and repairs rows that differ.

mod cycle;
mod schedule;
mod spawned;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use mz_sink_core::classify::ErrorClass;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::message::{command, short_command};
use mz_sink_core::replay::{Replayed, wrong_row};
use mz_sink_core::session::{KeyCheck, OnKeyViolation, SessionError};
use mz_sink_core::types::Guarantee;
use mz_sink_core::verify::Fault;
use mz_sink_driver::{
    DeadLetters, ReplayOptions, Verified, VerifyFailure, VerifyLimits, VerifyOptions,
    VerifyProgress,
};

use crate::dead_letters::WorkerDeadLetters;
use crate::{Deployment, Failure, dead_letters, random_seed};
#[doc(hidden)]
pub use schedule::commented_settings;
pub(crate) use schedule::{Verifier, checks_at_start, is_enabled};
use spawned::SpawnedReadBack;

/// Stands for [`VerifyFailure::TooLarge`], which only the check at startup can get. It is never shown.
const TOO_LARGE: &str = "too-large";

/// What to compare.
pub struct VerifyRequest {
    /// Only this view.
    pub view: Option<String>,
    /// The fraction of keys to compare, above 0 and at most 1.
    pub sample: f64,
    /// Memory for rows. The rest is spilled.
    pub memory_bytes: usize,
    /// How many differences of each view to return.
    pub max_differences: usize,
}

/// Compares the target with its views. A complete match clears a worker's stored alert.
///
/// # Errors
/// When either side or the dead letters cannot be read.
pub async fn compare(
    deployment: &Deployment,
    request: VerifyRequest,
    progress: &VerifyProgress,
) -> Result<Vec<Verified>, Failure> {
    let is_complete = request.view.is_none() && request.sample >= 1.0;
    let verified = boxed(deployment, request, VerifyLimits::default(), progress).await?;
    if is_complete
        && verified.iter().all(|view| view.counts.is_right())
        && let Err(error) = deployment.state()?.clear_verification_alert()
    {
        tracing::warn!("the result of the last verification could not be removed: {error}");
    }
    Ok(verified)
}

/// Keeps the data path in this crate. An `async fn` is compiled in its callers, which are optimised for size.
#[inline(never)]
fn boxed<'a>(
    deployment: &'a Deployment,
    request: VerifyRequest,
    limits: VerifyLimits,
    progress: &'a VerifyProgress,
) -> Pin<Box<dyn Future<Output = Result<Vec<Verified>, Failure>> + Send + 'a>> {
    Box::pin(compare_views(deployment, request, limits, progress))
}

async fn compare_views(
    deployment: &Deployment,
    request: VerifyRequest,
    mut limits: VerifyLimits,
    progress: &VerifyProgress,
) -> Result<Vec<Verified>, Failure> {
    limits.keeps_duplicated_keys = keeps_duplicated_keys(deployment);
    let config = &deployment.config;
    // The callback below cannot report an unreadable file.
    dead_letters::list(config)?;
    let state = deployment.state()?;
    let options = VerifyOptions {
        view: request.view,
        sample: request.sample,
        memory: request.memory_bytes,
        folder: config.buffer.dir.clone().unwrap_or_else(std::env::temp_dir),
        differences: request.max_differences,
        is_transactional: deployment.inspection.guarantee == Guarantee::Transactional,
        rejected: &|| {
            dead_letters::list(&state.config())
                .ok()
                .flatten()
                .unwrap_or_default()
        },
    };
    let (mut source, mut side) = (deployment.source(), deployment.source());
    let (mut sink, session) = (
        SpawnedReadBack::new(deployment.sink()?),
        deployment.session(),
    );
    mz_sink_driver::verify_within(
        &mut source,
        &mut side,
        &mut sink,
        &session,
        &options,
        &limits,
        progress,
    )
    .await
    .map(in_order)
    .map_err(failure)
}

/// Whether the worker keeps one row of a duplicated key in the target.
fn keeps_duplicated_keys(deployment: &Deployment) -> bool {
    let settings = deployment.config.source_settings();
    settings.keeps_duplicated_keys
        && settings.key_check == KeyCheck::Watch
        && deployment.session().on_key_violation != OnKeyViolation::Stall
        && deployment.inspection.guarantee != Guarantee::AtLeastOnce
}

/// Sorts the differences, so that the output is deterministic.
fn in_order(mut verified: Vec<Verified>) -> Vec<Verified> {
    for view in &mut verified {
        view.differences
            .sort_by(|a, b| (a.fault, &a.key).cmp(&(b.fault, &b.key)));
    }
    verified
}

/// The rows that differ, as dead letters for [`repair`].
///
/// # Errors
/// When a view has no key.
pub fn rows_to_repair(sink_id: &str, verified: &[Verified]) -> Result<Vec<Entry>, Failure> {
    if verified.iter().any(|view| !view.form.has_key()) {
        let problem = "rows without a key cannot be repaired individually";
        return Err(Failure::failed("different", problem)
            .advise_with("use {} to rewrite all rows", [short_command("resnapshot")]));
    }
    let of_view = |view: &Verified| {
        let wrong = view.differences.iter().filter_map(|difference| {
            let key = view.form.key(&difference.key).into_iter();
            let key = key.map(|(name, text)| (name.to_owned(), text.map(str::to_owned)));
            let mut entry = wrong_row(sink_id, &view.view, key.collect())?;
            if difference.fault != Fault::Extra {
                // This lets the replay find the exact key in the view.
                entry.change.op = "put".into();
            }
            Some(entry)
        });
        wrong.collect::<Vec<_>>()
    };
    Ok(verified.iter().flat_map(of_view).collect())
}

/// The outcome of [`repair`].
pub struct Repaired {
    /// The number of rows written.
    pub written: usize,
    /// The number of rows not written, by reason.
    pub left: BTreeMap<String, usize>,
}

/// Writes rows as the views have them at the committed frontier.
///
/// # Errors
/// When they cannot be read or written.
pub async fn repair(
    deployment: &Deployment,
    wrong: Vec<Entry>,
    dry_run: bool,
) -> Result<Repaired, Failure> {
    let mut options = ReplayOptions::default();
    options.is_rehearsal = dry_run;
    let replayed = write_rows(deployment, wrong, options).await?;
    let mut left = BTreeMap::new();
    for (view, entry) in dead_letters::replayed_entries(&replayed) {
        if let Some(why) = view.stays(entry) {
            *left.entry(why.to_string()).or_insert(0) += 1;
        }
    }
    let written: usize = replayed.iter().map(Replayed::rows_written).sum();
    Ok(Repaired { written, left })
}

async fn write_rows(
    deployment: &Deployment,
    wrong: Vec<Entry>,
    mut options: ReplayOptions,
) -> Result<Vec<Replayed>, Failure> {
    options.writes_first_rows = keeps_duplicated_keys(deployment);
    let (mut source, mut sink) = (deployment.source(), deployment.sink()?);
    let (session, seed) = (deployment.session(), random_seed());
    let letters: Option<Arc<dyn DeadLetters>> = if options.is_rehearsal {
        None
    } else {
        let state = deployment.state()?.clone();
        Some(Arc::new(WorkerDeadLetters::new(&deployment.config, state)?))
    };
    let replayed = mz_sink_driver::replay_keeping(
        &mut source,
        &mut sink,
        &session,
        seed,
        wrong,
        options,
        letters,
    );
    replayed.await.map_err(dead_letters::replay_failure)
}

/// Converts an error of reading a target or its views.
pub fn failure(error: VerifyFailure) -> Failure {
    // The usual advice is for a worker.
    if let VerifyFailure::Session(
        cause @ SessionError::Server {
            class: ErrorClass::StreamPoisoned,
            error,
        },
    ) = &error
    {
        let problem = format!("the object produced an error: {error}");
        return Failure::needs_operator(cause.code(), problem).advise_with(
            "Fix its cause, and run {} again once the sink has recovered; a sink that has stopped on \
             the error needs {}",
            [short_command("verify"), command("resnapshot")],
        );
    }
    let message = error.message();
    // Exit code 1 says that the target differs, so that this needs another one.
    let code = match &error {
        VerifyFailure::Session(cause) => cause.code(),
        VerifyFailure::NoView(..) => return Failure::usage_with("arguments", message),
        VerifyFailure::NotReadable => return Failure::usage_with("component", message),
        VerifyFailure::HistoryLost(_) => "history-lost",
        VerifyFailure::NothingCommitted => "nothing-committed",
        VerifyFailure::TooLarge => TOO_LARGE,
        VerifyFailure::Disk(_) => "spill",
        _ => "verify",
    };
    Failure::needs_operator_with(code, message)
}
