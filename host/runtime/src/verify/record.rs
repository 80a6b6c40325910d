//! Records what a comparison has found, whether a worker or a command has made it.

use std::collections::HashSet;

use mz_sink_compare::verification::{RepairEffect, Unrepaired, Verdict, Verification};
use mz_sink_core::dead_letter::Entry;
use mz_sink_driver::Verified;

use super::repair::rows_to_repair;
use super::settle::is_right;
use crate::last_failure::now_ms;
use crate::state::{State, address};
use crate::{Deployment, Failure, last_run};

/// Records the result of a command's comparison of all keys of all views.
pub(super) fn full_comparison(deployment: &Deployment, found: &[Verified]) -> Result<(), Failure> {
    let state = deployment.state()?;
    let earlier = state.verification().unwrap_or_default();
    let has_alert = matches!(earlier.verdict, Verdict::Differs | Verdict::Failed)
        || earlier.unrepaired.is_some();
    let mut result = Verification {
        large_at: earlier.large_at,
        ..Verification::default()
    };
    if !is_right(found) {
        result = earlier;
    }
    let cause = cause(deployment, found);
    set_findings(&mut result, &deployment.config.sink_id, found, cause);
    // A match that ends no alert leaves the worker's schedule as it is.
    if has_alert || !is_right(found) {
        store(state, &mut result);
    }
    last_run::set_damage(&deployment.config, &result);
    state.end_suspicion();
    Ok(())
}

/// Adds the differences that a command has found in a sample or in one view to the known ones.
pub(super) fn partial_comparison(
    deployment: &Deployment,
    found: &[Verified],
) -> Result<(), Failure> {
    if is_right(found) {
        return Ok(());
    }
    let state = deployment.state()?;
    let earlier = state.verification().unwrap_or_default();
    let mut result = earlier.clone();
    let cause = match earlier.unrepaired {
        Some(Unrepaired::OtherRows) => earlier.unrepaired,
        _ => cause(deployment, found),
    };
    set_findings(&mut result, &deployment.config.sink_id, found, cause);
    result.missing = result.missing.max(earlier.missing);
    result.extra = result.extra.max(earlier.extra);
    result.different = result.different.max(earlier.different);
    result.rows = result.rows.max(earlier.rows);
    if earlier.has_damaged_rows() {
        result.repair_effect = RepairEffect::Untried;
    }
    store(state, &mut result);
    last_run::set_damage(&deployment.config, &result);
    Ok(())
}

/// Records that the target has accepted a command's repair of `keys`, so that the next comparison
/// can tell whether a repair is able to remove the differences.
pub(super) fn accepted_repair(state: &State, keys: Vec<u64>) {
    if let Some(mut result) = state.verification().filter(|last| last.differences() > 0) {
        result.remember(keys);
        result.repair_effect = RepairEffect::Unchecked;
        store(state, &mut result);
    }
}

fn store(state: &State, result: &mut Verification) {
    result.time = now_ms();
    // No worker has this epoch, so a running one soon compares again.
    result.epoch = 0;
    result.repaired = 0;
    result.error = None;
    result.failures = 0;
    if let Err(error) = state.store_verification(result) {
        tracing::warn!(
            "the result could not be stored, so `status`, `--once` and snapshots do not know it: {error}"
        );
    }
}

/// Returns the reason whose advice fits the differences that a command has found, if there are any.
fn cause(deployment: &Deployment, found: &[Verified]) -> Option<Unrepaired> {
    if is_right(found) {
        None
    } else if has_other_rows(deployment, found) {
        Some(Unrepaired::OtherRows)
    } else if deployment.shares_target() && found.iter().any(|view| view.counts.extra > 0) {
        Some(Unrepaired::Duplicates)
    } else if found.iter().any(|view| !view.form.has_key()) {
        Some(Unrepaired::NoKey)
    } else {
        Some(Unrepaired::Disabled)
    }
}

/// Returns whether a comparison has found rows that may belong to another writer.
pub(super) fn has_other_rows(deployment: &Deployment, found: &[Verified]) -> bool {
    deployment.has_unknown_writers() && found.iter().any(|view| view.counts.extra > 0)
}

/// Replaces the findings in `result`, which is that of the previous comparison, by those of `views`.
pub(super) fn set_findings(
    result: &mut Verification,
    sink_id: &str,
    views: &[Verified],
    cause: Option<Unrepaired>,
) {
    let sum = |count: fn(&Verified) -> u64| views.iter().map(count).sum();
    let missing = sum(|view| view.counts.missing);
    let resists_repair = result.repair_effect != RepairEffect::Untried
        && missing <= result.missing
        && !views.iter().any(|view| view.form.notes.awaits_refresh)
        && has_repaired_key(result, sink_id, views);
    // A worker must not take the keys of a command's repair for its own, which it would not repeat.
    if result.repair_effect == RepairEffect::Unchecked && !resists_repair {
        result.repaired_keys.clear();
    }
    result.repair_effect = if resists_repair {
        RepairEffect::Ineffective
    } else {
        RepairEffect::Untried
    };
    result.unrepaired = match cause {
        Some(Unrepaired::Disabled) if resists_repair => Some(Unrepaired::Ineffective),
        _ => cause,
    };
    result.missing = missing;
    result.extra = sum(|view| view.counts.extra);
    result.different = sum(|view| view.counts.different);
    result.other_rows = sum(|view| view.form.notes.other_rows);
    result.rows = sum(|view| view.counts.equal + view.counts.wrong()) + result.other_rows;
    result.not_compared = views
        .iter()
        .flat_map(|view| view.form.left_out())
        .cloned()
        .collect();
    result.verdict = if is_right(views) {
        result.leftovers.clear();
        Verdict::Matches
    } else {
        Verdict::Differs
    };
}

fn has_repaired_key(last: &Verification, sink_id: &str, views: &[Verified]) -> bool {
    let keys = differing_keys(sink_id, views);
    last.repaired_keys.iter().any(|key| keys.contains(key))
}

/// Returns the digests of the keys that differ.
pub(super) fn differing_keys(sink_id: &str, found: &[Verified]) -> HashSet<u64> {
    let wrong = rows_to_repair(sink_id, found).into_iter().flatten();
    wrong.map(|entry| digest(&entry)).collect()
}

pub(super) fn digest(entry: &Entry) -> u64 {
    u64::from_be_bytes(address::digest(&entry.key).0)
}
