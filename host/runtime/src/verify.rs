//! Compares a deployed sink's target with its views, and repairs rows that differ.

mod cycle;
pub(crate) mod masked;
mod pacing;
mod record;
mod repair;
mod schedule;
mod settle;
mod spawned;
mod suspicion;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use mz_sink_compare::verification::{MAX_REPAIRS, RepairEffect};
use mz_sink_config::Config;
use mz_sink_core::classify::ErrorClass;
use mz_sink_core::session::{KeyCheck, OnKeyViolation, SessionError};
use mz_sink_core::types::Guarantee;
use mz_sink_driver::{Verified, VerifyFailure, VerifyLimits, VerifyOptions, VerifyProgress};
use mz_sink_message::{command, short_command};

use crate::{Deployment, Failure, dead_letters};
use pacing::ReadPacer;
pub(crate) use repair::write_rows;
pub use repair::{Repaired, max_repaired_keys, repair};
pub use schedule::commented_settings;
pub(crate) use schedule::{Verifier, checks_at_start, is_enabled};
use settle::{is_right, lasting_differences, settle_time};
use spawned::SpawnedReadBack;
pub(crate) use suspicion::Suspicions;

/// The internal error code for [`VerifyFailure::TooLarge`]. Only the comparison at startup can fail
/// this way, and the code is never shown to users.
const TOO_LARGE: &str = "too-large";

/// The minimum and the maximum bytes of rows that a comparison keeps in memory. `buffer.memory` is
/// clamped to this range.
const MEMORY_BOUNDS: (u64, u64) = (1 << 20, 128 << 20);

/// The scope and the limits of a comparison.
pub struct VerifyRequest {
    /// The name of the only view to compare, or `None` for all views.
    pub view: Option<String>,
    /// The fraction of keys to compare, above 0 and at most 1.
    pub sample: f64,
    /// The bytes of rows to keep in memory. Further rows are spilled to disk.
    pub memory_bytes: usize,
    /// The maximum number of differences to return for each view.
    pub max_differences: usize,
    /// The number of them whose values are shown.
    pub max_values: usize,
}

impl VerifyRequest {
    fn of_all_keys(config: &Config) -> Self {
        Self {
            view: None,
            sample: 1.0,
            memory_bytes: config.buffer.memory.clamp(MEMORY_BOUNDS.0, MEMORY_BOUNDS.1) as usize,
            // Request one extra difference to detect whether the list is truncated.
            max_differences: MAX_REPAIRS + 1,
            max_values: 0,
        }
    }
}

/// Compares the target with its views, and records the result for the sink's health. Any comparison
/// can record differences, but only a full one can clear them.
///
/// # Errors
/// Returns an error if the target, the views or the dead letters cannot be read.
pub async fn compare(
    deployment: &Deployment,
    mut request: VerifyRequest,
    progress: &VerifyProgress,
) -> Result<Vec<Verified>, Failure> {
    let state = deployment.state()?;
    let is_full = request.view.is_none() && request.sample >= 1.0;
    if is_full {
        state.examine_suspicion();
    }
    let last = state.verification().unwrap_or_default();
    if last.repair_effect != RepairEffect::Untried {
        // A short list could miss all keys that the repair has remembered.
        request.max_differences = request.max_differences.max(MAX_REPAIRS);
    }
    let mut limits = VerifyLimits::default();
    let verified = compare_settled(deployment, &request, &limits, progress, is_right).await?;

    // The operator sees every difference, but those that the application intends are no damage.
    let mut damage = None;
    if verified.iter().any(may_differ_on_purpose) {
        limits.ignores_application = true;
        let progress = VerifyProgress::default();
        damage = Some(compare_settled(deployment, &request, &limits, &progress, is_right).await?);
    }
    let damage = damage.as_ref().unwrap_or(&verified);
    if is_full {
        record::full_comparison(deployment, damage)?;
    } else {
        record::partial_comparison(deployment, damage)?;
    }
    Ok(verified)
}

/// Returns whether [`VerifyLimits::ignores_application`] could excuse some of a view's differences.
fn may_differ_on_purpose(view: &Verified) -> bool {
    let has_trigger_columns = !view.form.influences().trigger_columns.is_empty();
    (view.form.notes.is_shared_table && view.counts.extra > 0)
        || (has_trigger_columns && !view.counts.is_right())
}

/// Runs a comparison for an operator command. If the target has a settle time, repeats the
/// comparison and keeps only the differences that persist.
async fn compare_settled(
    deployment: &Deployment,
    request: &VerifyRequest,
    limits: &VerifyLimits,
    progress: &VerifyProgress,
    is_final: fn(&[Verified]) -> bool,
) -> Result<Vec<Verified>, Failure> {
    let time = settle_time(&deployment.config, &deployment.inspection);
    let pacer = ReadPacer::new(Arc::default(), deployment);
    let compare = || compare_views(deployment, request, limits.clone(), pacer.clone(), progress);
    let first = compare().await?;
    // Do not repeat a sampled comparison, because two samples have few keys in common.
    if time.is_zero() || request.sample < 1.0 {
        return Ok(first);
    }
    let again = || {
        progress.of_views.store(0, Relaxed);
        progress.of_targets.store(0, Relaxed);
        compare()
    };
    lasting_differences(first, (time, request.max_differences), again, is_final).await
}

/// Compares the views once. Boxed, so that the comparison is compiled in this crate. An `async fn`
/// would be compiled in the calling crates, which are optimised for size.
#[inline(never)]
fn compare_views<'a>(
    deployment: &'a Deployment,
    request: &'a VerifyRequest,
    mut limits: VerifyLimits,
    pacer: Arc<ReadPacer>,
    progress: &'a VerifyProgress,
) -> Pin<Box<dyn Future<Output = Result<Vec<Verified>, Failure>> + Send + 'a>> {
    Box::pin(async move {
        limits.keeps_duplicated_keys = keeps_duplicated_keys(deployment);
        limits.max_values = Some(request.max_values.max(masked::EXAMINED));
        limits.is_leased = deployment.mode().is_leased();
        limits.shares_target = deployment.shares_target();
        let config = &deployment.config;
        // Fail early if the dead letters are unreadable, because the `rejected` callback cannot return
        // an error.
        let has_letters =
            dead_letters::summarize(config)?.is_some_and(|letters| letters.stored > 0);
        let state = deployment.state()?;
        let options = VerifyOptions {
            view: request.view.clone(),
            sample: request.sample,
            memory: request.memory_bytes,
            folder: config.buffer.dir.clone().unwrap_or_else(std::env::temp_dir),
            differences: request.max_differences.max(masked::LISTED),
            is_transactional: deployment.inspection.guarantee == Guarantee::Transactional,
            rejected: &|visit| drop(dead_letters::for_each(&state.config(), visit)),
        };
        let mut source = deployment.source();
        let mut side = deployment.source();
        let mut sink = SpawnedReadBack::new(deployment.sink()?, pacer);
        let session = deployment.session();
        let verified = mz_sink_driver::verify(
            &mut source,
            &mut side,
            &mut sink,
            &session,
            &options,
            &limits,
            progress,
        );
        // A comparison can run inside `serve`, and must not get its workers killed.
        let mut verified = tokio::select! {
            verified = verified => verified.map_err(failure)?,
            exhausted = crate::machine::memory_exhausted() => return Err(exhausted),
        };
        masked::check(config, &verified)?;
        for found in &mut verified {
            let is_whole = request.sample >= 1.0 && found.form.left_out().is_empty();
            if has_letters && is_whole && found.counts.is_right() && found.counts.rejected == 0 {
                dead_letters::record_complete_view(
                    &state.config(),
                    &found.view.name,
                    found.frontier,
                );
            }
            found.differences.truncate(request.max_differences);
        }
        Ok(verified)
    })
}

/// Returns whether the worker leaves one row in the target when a view has several rows with the
/// same key.
fn keeps_duplicated_keys(deployment: &Deployment) -> bool {
    deployment.config.source.key_check() == KeyCheck::Watch
        && deployment.session().on_key_violation != OnKeyViolation::Stall
        && deployment.inspection.guarantee != Guarantee::AtLeastOnce
}

/// Converts an error from reading a target or its views to a [`Failure`].
pub fn failure(error: VerifyFailure) -> Failure {
    // Replace the usual remedy for a view error, because it is written for a worker, not for
    // `verify`.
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
    // Avoid exit code 1 for errors, because `verify` uses it to report that the target differs.
    let code = match &error {
        VerifyFailure::Session(cause) => cause.code(),
        VerifyFailure::NoView(..) | VerifyFailure::Request(_) => {
            return Failure::usage("arguments", message);
        }
        VerifyFailure::NotReadable => return Failure::usage("component", message),
        VerifyFailure::HistoryLost(_) => "history-lost",
        VerifyFailure::NothingCommitted => "nothing-committed",
        VerifyFailure::TooLarge => TOO_LARGE,
        VerifyFailure::Disk(_) => "spill",
        _ => "verify",
    };
    Failure::needs_operator(code, message)
}
