//! Rewrites the rows that a comparison has found to differ.

use std::collections::BTreeMap;
use std::sync::Arc;

use mz_sink_compare::Fault;
use mz_sink_compare::verification::{MAX_REPAIRS, Unrepaired};
use mz_sink_core::dead_letter::Entry;
use mz_sink_driver::budget::BudgetShare;
use mz_sink_driver::{
    DeadLetters, PauseWorker, RepairHooks, Verified, VerifyLimits, VerifyProgress,
    overlapping_views,
};
use mz_sink_message::{Message, short_command};
use mz_sink_replay::read::ReplayOptions;
use mz_sink_replay::{PackedKeys, Replayed, Stays, wrong_row};

use super::{VerifyRequest, compare_settled, failure, keeps_duplicated_keys, record};
use crate::dead_letters::{MEMORY_PER_KEY, WorkerDeadLetters};
use crate::worker::spill_files;
use crate::{Deployment, Failure, dead_letters};

/// Returns the keys that differ, which [`repair`] replays.
///
/// # Errors
/// Returns an error if a view has no key.
pub(super) fn rows_to_repair<'a>(
    sink_id: &'a str,
    verified: impl IntoIterator<Item = &'a Verified>,
) -> Result<impl Iterator<Item = Entry>, Failure> {
    let verified = Vec::from_iter(verified);
    if verified.iter().any(|view| !view.form.has_key()) {
        let problem = "rows without a key cannot be repaired individually";
        return Err(Failure::failed("different", problem)
            .advise_with("use {} to rewrite all rows", [short_command("resnapshot")]));
    }
    let of_view = move |view: &'a Verified| {
        view.differences.iter().filter_map(move |difference| {
            let key = view.form.key(&difference.key).into_iter();
            let key = key.map(|(name, text)| (name.to_owned(), text.map(str::to_owned)));
            let mut entry = wrong_row(sink_id, &view.view, key.collect())?;
            if difference.fault != Fault::Extra {
                // This row exists in the view. Mark it as a `put`, so that the replay looks up its
                // exact key in the view.
                entry.change.op = "put".into();
            }
            Some(entry)
        })
    };
    Ok(verified.into_iter().flat_map(of_view))
}

/// Returns how many keys of each view one [`repair`] can take, if it may use `memory` bytes.
pub fn max_repaired_keys(deployment: &Deployment, memory: usize) -> usize {
    let views = deployment.session().views.len().max(1);
    (memory / MEMORY_PER_KEY / views).max(MAX_REPAIRS)
}

/// The outcome of [`repair`].
pub struct Repaired {
    /// The number of rows written.
    pub written: usize,
    /// The number of rows not written, by reason.
    pub left: BTreeMap<String, usize>,
}

/// Rewrites the rows that a comparison has `found` with the values that the views have at the
/// committed frontier. `is_sampled` means that the comparison has skipped keys.
///
/// While a view has more differences than the comparison lists, only such views are repaired. The
/// caller repeats the repair, and the last one completes all views together.
///
/// # Errors
/// Returns an error if a view has no key, the rows cannot be read or written, or a leased sink cannot
/// safely delete the extra rows.
pub async fn repair(
    deployment: &Deployment,
    found: Vec<Verified>,
    is_sampled: bool,
    dry_run: bool,
) -> Result<Repaired, Failure> {
    let has_more = found.iter().any(is_truncated);
    let listed = found.iter().map(|view| view.differences.len()).max();
    let views = found.iter().filter(|view| !has_more || is_truncated(view));
    let wrong = rows_to_repair(&deployment.config.sink_id, views)?;
    let (first, mut deletes) = split_deletes(deployment, wrong);
    drop(found);
    let options = ReplayOptions {
        is_rehearsal: dry_run,
        is_partial_repair: is_sampled || has_more,
        ..ReplayOptions::default()
    };
    let mut repaired = Repaired {
        written: 0,
        left: BTreeMap::new(),
    };
    let mut withheld = withhold_unsafe_deletes(deployment, &mut deletes).await?;
    let mut accepted = Vec::new();
    if !first.is_empty() {
        accepted = repaired.write(deployment, first, options).await?;
        if !deletes.is_empty() && !dry_run {
            let mut request = VerifyRequest::of_all_keys(&deployment.config);
            request.max_differences = request.max_differences.max(listed.unwrap_or(0));
            let progress = VerifyProgress::default();
            let limits = VerifyLimits::default();
            let later = compare_settled(
                deployment,
                &request,
                &limits,
                &progress,
                has_no_missing_rows,
            )
            .await?;
            // A put may have taken over an extra record, which its former key would still delete.
            let still_wrong = record::differing_keys(&deployment.config.sink_id, &later);
            deletes.retain(|entry| still_wrong.contains(&record::digest(entry)));
            if !has_no_missing_rows(&later) {
                deletes = PackedKeys::default();
                let must_wait = repaired.left.contains_key(&Stays::JustChanged.to_string());
                withheld = Some(if must_wait {
                    Unrepaired::AwaitsCommit
                } else {
                    Unrepaired::NotListed
                });
            }
        }
    }
    if !deletes.is_empty() {
        accepted.extend(repaired.write(deployment, deletes, options).await?);
    }
    // A sink that reports a suspicion during the write may have skipped rows.
    if !dry_run && !is_sampled && repaired.left.is_empty() && !deployment.suspicions.is_pending() {
        record::accepted_repair(deployment.state()?, accepted);
    }
    withheld.map_or(Ok(repaired), |cause| {
        let problem = Message::new("the repair leaves extra rows in the target");
        Err(Failure::failed("different", cause.advise(problem)))
    })
}

/// Returns whether a view has more differences than its comparison has listed.
fn is_truncated(view: &Verified) -> bool {
    // An extra key can stand for several rows, so only the list's other entries can be counted.
    let others = view.differences.len() - view.differences.keys(Fault::Extra).count();
    view.counts.missing + view.counts.different > others as u64
}

impl Repaired {
    /// Writes the rows, and returns the digests of their keys.
    async fn write(
        &mut self,
        deployment: &Deployment,
        wrong: PackedKeys,
        options: ReplayOptions,
    ) -> Result<Vec<u64>, Failure> {
        let keys = wrong.iter().map(|entry| record::digest(&entry)).collect();
        let replayed = write_rows(deployment, wrong, options, None).await?;
        for (_, stays) in replayed.iter().flat_map(Replayed::outcomes) {
            if let Some(reason) = stays {
                *self.left.entry(reason.to_string()).or_insert(0) += 1;
            }
        }
        self.written += replayed.iter().map(Replayed::rows_written).sum::<usize>();
        Ok(keys)
    }
}

/// Splits `wrong` into the entries to write first and the deletes to defer. A leased sink defers
/// its deletes until the missing rows have appeared: if the target normalises keys, an extra row
/// and a missing row can be the same record.
pub(super) fn split_deletes(
    deployment: &Deployment,
    wrong: impl Iterator<Item = Entry>,
) -> (PackedKeys, PackedKeys) {
    let is_deferred = deployment.mode().is_leased();
    wrong.partition(|entry| !is_deferred || entry.change.op == "put")
}

pub(super) fn has_no_missing_rows(views: &[Verified]) -> bool {
    views.iter().all(|view| view.counts.missing == 0)
}

/// Removes the deletes that are unsafe even in a repair that an operator requested, and returns the
/// reason if it removed any.
pub(super) async fn withhold_unsafe_deletes(
    deployment: &Deployment,
    deletes: &mut PackedKeys,
) -> Result<Option<Unrepaired>, Failure> {
    // In a shared target, a row counts as extra only if it duplicates one of the view's rows, so
    // deleting its key could remove the correct row too.
    if !deletes.is_empty() && deployment.shares_target() {
        *deletes = PackedKeys::default();
        return Ok(Some(Unrepaired::Duplicates));
    }
    let session = deployment.session();
    if deletes.is_empty() || session.views.len() < 2 {
        return Ok(None);
    }
    let mut source = deployment.source();
    let mut sink = deployment.sink()?;
    let views = overlapping_views(&mut source, &mut sink, &session, deletes)
        .await
        .map_err(failure)?;
    deletes.retain(|entry| !views.contains(&entry.view));
    Ok((!views.is_empty()).then_some(Unrepaired::OtherView))
}

pub(crate) async fn write_rows(
    deployment: &Deployment,
    wrong: PackedKeys,
    options: ReplayOptions,
    worker: Option<(PauseWorker<'_>, BudgetShare)>,
) -> Result<Vec<Replayed>, Failure> {
    let options = ReplayOptions {
        selects_keys: true,
        writes_first_rows: keeps_duplicated_keys(deployment),
        ..options
    };
    let session = deployment.session();
    let letters: Option<Arc<dyn DeadLetters>> = if options.is_rehearsal {
        None
    } else {
        let state = deployment.state()?.clone();
        Some(Arc::new(WorkerDeadLetters::new(&deployment.config, state)?))
    };
    let (pause, budget) = worker.unzip();
    let hooks = RepairHooks {
        budget,
        dead_letters: letters,
        pause,
        spill: Some(Arc::new(spill_files(&deployment.config)?)),
        delivered: None,
        prefetch_sources: session.views.iter().map(|_| deployment.source()).collect(),
    };
    dead_letters::rewrite(deployment, wrong.into(), options, hooks).await
}
