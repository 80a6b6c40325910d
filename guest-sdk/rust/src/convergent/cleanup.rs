//! Deletes unused incarnations and old tombstones.
//!
//! A worker that was fenced and does not know it yet may run this code, so each step must be harmless
//! then: see [`Names::unread`] for incarnations. A tombstone is deleted only when it is older than both
//! the committed frontier and `tombstone_grace`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::control::{Control, Stored};
use super::graces::{retired_grace, tombstone_grace};
use super::names::{Names, Unread};
use super::target::Target;
use crate::error::Error;

/// The maximum number of incarnations deleted in one call.
const MAX_DELETED: usize = 50;

/// The settings of [`clean_up`], and what it remembers between calls.
#[derive(Debug)]
pub struct CleanupState {
    retired_grace_ms: u64,
    tombstone_grace_ms: Option<u64>,
    /// The checkpoint that was stored when each incarnation was first seen.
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

/// The requests that [`clean_up`] needs.
pub trait Cleanup: Target {
    /// The state of this instance.
    fn cleanup_state(&mut self) -> &mut CleanupState;

    /// The naming schemes of current and former views.
    fn all_names(&self) -> Vec<Names>;

    /// The sink's incarnations, without any that readers can reach other than through the control
    /// document.
    fn candidates(&self) -> Result<Vec<String>, Error>;

    /// Deletes an incarnation. A missing one is no error.
    fn delete(&self, name: &str, why: Unread) -> Result<(), Error>;

    /// Deletes tombstones with a timestamp below `committed` that were written before `before_ms`.
    fn sweep(&self, name: &str, committed: u64, before_ms: u64) -> Result<(), Error>;
}

/// Whether the stored control document is still the one that this worker knows. If not, the worker
/// adopts the stored one.
pub fn is_current(target: &mut impl Target) -> Result<bool, Error> {
    let stored = target.read()?;
    let is_current = is_same(target.control(), stored.as_ref());
    // The known document is kept, because it may have retired incarnations that are not stored yet.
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

/// Deletes unused incarnations and old tombstones. Call it after a commit, if [`is_current`]. A failed
/// step does not prevent the others; the first error is returned.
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
    let (candidates, all_names) = (target.candidates()?, target.all_names());
    let now_ms = target.now_ms();
    let known = target.control().incarnations();
    let text = target.control().text().unwrap_or_default().to_owned();
    let state = target.cleanup_state();
    state.first_seen.retain(|name, _| candidates.contains(name));
    let mut unused = Vec::new();
    for name in &candidates {
        let first_seen = state.first_seen.entry(name.clone());
        // Only a checkpoint that expects the one before it can name a new incarnation. So one that is
        // older than the stored checkpoint, and not named there, is never named again. This also finds
        // what workers with higher epochs have left, when their checkpoint was deleted.
        let is_older = *first_seen.or_insert_with(|| text.clone()) != text;
        let epoch = if is_older { u64::MAX } else { epoch };
        let unread =
            |names: &Names| names.unread(name, &known, epoch, now_ms, state.retired_grace_ms);
        unused.extend(all_names.iter().find_map(unread).map(|why| (name, why)));
    }
    let mut result = Ok(());
    for (name, why) in unused.into_iter().take(MAX_DELETED) {
        match target.delete(name, why) {
            // The target is unavailable, and writes wait during this call.
            Err(error @ Error::Retryable(_)) => return result.and(Err(error)),
            deleted => result = result.and(deleted),
        }
    }
    result
}

/// Returns those `candidates` that earlier workers left incomplete, to be deleted before a snapshot.
/// [`clean_up`] runs only after a commit, which a worker in a crash loop never reaches. `read` reads the
/// control document.
pub fn abandoned(
    mut candidates: Vec<String>,
    names: &Names,
    control: &Control,
    epoch: u64,
    read: impl FnOnce() -> Result<Option<Stored>, Error>,
) -> Result<Vec<String>, Error> {
    let known = control.incarnations();
    candidates.retain(|name| names.is_abandoned_before(name, &known, epoch));
    // Epochs start again when the checkpoint is deleted, so a stale worker must not rely on its own.
    if !candidates.is_empty() && !is_same(control, read()?.as_ref()) {
        candidates.clear();
    }
    Ok(candidates)
}
