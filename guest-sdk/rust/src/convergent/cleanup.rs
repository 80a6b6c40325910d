//! Deletes unused incarnations and old tombstones.
//!
//! A worker that was fenced and does not know it yet may run this code, so each step must be
//! harmless even then. [`Names::unread`] explains why deleting an incarnation is safe. A tombstone
//! is deleted only when it is older than both the committed frontier and `tombstone_grace`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::control::{Control, Stored};
use super::graces::{retired_grace, tombstone_grace};
use super::names::{Names, Unread};
use super::target::Target;
use crate::error::Error;

/// The maximum number of incarnations deleted in one call.
const MAX_DELETED: usize = 50;

/// The settings of [`clean_up`], and the state that it keeps between calls.
#[derive(Debug)]
pub struct CleanupState {
    retired_grace_ms: u64,
    tombstone_grace_ms: Option<u64>,
    /// Maps each incarnation's name to the checkpoint that was current when this worker first saw
    /// the incarnation.
    first_seen: BTreeMap<String, String>,
}

impl CleanupState {
    /// Parses the settings `retired_grace` and `tombstone_grace`.
    pub fn new(retired: &str, tombstone: Option<&str>) -> Result<Self, Error> {
        let millis = |grace: Duration| u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
        Ok(Self {
            retired_grace_ms: millis(retired_grace(retired)?),
            tombstone_grace_ms: tombstone_grace(tombstone)?.map(millis),
            first_seen: BTreeMap::new(),
        })
    }
}

/// The operations on a target that [`clean_up`] needs.
pub trait Cleanup: Target {
    /// Returns the cleanup state that the sink keeps between calls.
    fn cleanup_state(&mut self) -> &mut CleanupState;

    /// Returns the naming schemes of the sink's current and former views.
    fn all_names(&self) -> Vec<Names>;

    /// Lists the incarnations that cleanup may consider for deletion. Omit any incarnation that
    /// readers can reach without going through the control document.
    fn candidates(&self) -> Result<Vec<String>, Error>;

    /// Deletes an incarnation. Succeeds if the incarnation does not exist.
    fn delete(&self, name: &str, why: Unread) -> Result<(), Error>;

    /// Deletes tombstones with a timestamp below `committed` that were written before `before_ms`.
    fn sweep(&self, name: &str, committed: u64, before_ms: u64) -> Result<(), Error>;
}

/// Returns whether the stored control document still matches this worker's cached copy. If it does
/// not, the cache is replaced by the stored document.
pub fn is_current(target: &mut impl Target) -> Result<bool, Error> {
    let stored = target.read()?;
    let is_current = is_same(target.control(), stored.as_ref());
    // Keep a matching cached copy, because it may list retired incarnations that have not been
    // written to the target yet.
    if !is_current {
        target.control().set(stored);
    }
    Ok(is_current)
}

fn is_same(known: &Control, stored: Option<&Stored>) -> bool {
    match (known.stored(), stored) {
        (Some(known), Some(stored)) => {
            known.text == stored.text && known.incarnations.active == stored.incarnations.active
        }
        (known, stored) => known.is_none() && stored.is_none(),
    }
}

/// Deletes unused incarnations and old tombstones. Call this after a commit, if [`is_current`]
/// returns true. A failed step does not prevent the others; the first error is returned.
pub fn clean_up(target: &mut impl Cleanup, epoch: u64, committed: u64) -> Result<(), Error> {
    let mut result = delete_unread(target, epoch);
    if let Some(grace_ms) = target.cleanup_state().tombstone_grace_ms {
        let before_ms = target.now_ms().saturating_sub(grace_ms);
        for name in target.control().incarnations().active.iter().flatten() {
            result = result.and(target.sweep(name, committed, before_ms));
        }
    }
    result
}

fn delete_unread(target: &mut impl Cleanup, epoch: u64) -> Result<(), Error> {
    let candidates = target.candidates()?;
    let all_names = target.all_names();
    let now_ms = target.now_ms();
    let known = target.control().incarnations();
    let text = target.control().text().unwrap_or_default().to_owned();
    let state = target.cleanup_state();
    state.first_seen.retain(|name, _| candidates.contains(name));
    let mut unused = Vec::new();
    for name in &candidates {
        let first_seen = state.first_seen.entry(name.clone());
        // Ignore the incarnation's epoch if the checkpoint has changed since this worker first saw
        // the incarnation. Activating it takes a compare-and-set against the checkpoint from the
        // time of its creation, which can no longer succeed. This also cleans up after workers with
        // higher epochs whose checkpoint was deleted.
        let is_older = *first_seen.or_insert_with(|| text.clone()) != text;
        let epoch = if is_older { u64::MAX } else { epoch };
        let unread =
            |names: &Names| names.unread(name, &known, epoch, now_ms, state.retired_grace_ms);
        unused.extend(all_names.iter().find_map(unread).map(|why| (name, why)));
    }
    let mut result = Ok(());
    for (name, why) in unused.into_iter().take(MAX_DELETED) {
        match target.delete(name, why) {
            // Stop early: the target is unavailable, and writes are blocked until cleanup returns.
            Err(error @ Error::Retryable(_)) => return result.and(Err(error)),
            deleted => result = result.and(deleted),
        }
    }
    result
}

/// Returns the incarnations among `candidates` that earlier workers left incomplete, so that the
/// caller can delete them before loading a snapshot. [`clean_up`] runs only after a commit, so it
/// never runs in a worker that keeps crashing. `read` fetches the stored control document.
pub fn abandoned(
    mut candidates: Vec<String>,
    names: &Names,
    control: &Control,
    epoch: u64,
    read: impl FnOnce() -> Result<Option<Stored>, Error>,
) -> Result<Vec<String>, Error> {
    let known = control.incarnations();
    candidates.retain(|name| names.is_abandoned_before(name, &known, epoch));
    // Return nothing to delete if the stored control document differs from this worker's cached
    // copy. A stale worker cannot rely on comparing epochs, because epochs restart when the
    // checkpoint is deleted.
    if !candidates.is_empty() && !is_same(control, read()?.as_ref()) {
        candidates.clear();
    }
    Ok(candidates)
}
