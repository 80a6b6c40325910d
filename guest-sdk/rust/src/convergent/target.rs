//! The write protocol of a convergent sink. Each step is safe even if its request arrives late or
//! twice.

use super::control::{Commit, Control, Stored};
use super::incarnations::Incarnations;
use crate::batch::{Batch, Info};
use crate::error::{Error, Failure, PullError};

/// The maximum number of times that [`open`] checks whether the active incarnations exist. A check
/// is repeated if another worker has replaced the incarnations meanwhile.
const MAX_OPEN_ATTEMPTS: usize = 5;

/// The incarnation to which a batch writes the rows of one view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The name of the incarnation.
    pub name: String,
    /// Whether this batch is loading a snapshot into the incarnation, so that no reader sees it
    /// yet.
    pub is_new: bool,
}

/// Why the rows of a batch could not be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unsent {
    /// The incarnation of the view with this index does not exist.
    Missing(usize),
    /// Any other error.
    Error(Error),
}

impl From<Error> for Unsent {
    fn from(error: Error) -> Self {
        Unsent::Error(error)
    }
}

impl From<PullError> for Unsent {
    fn from(error: PullError) -> Self {
        Unsent::Error(error.into())
    }
}

/// A target without transactions. [`open`], [`checkpoint`] and [`write()`] call these methods.
pub trait Target {
    /// Returns the worker's cached copy of the control document.
    fn control(&mut self) -> &mut Control;

    /// Returns the wall-clock time, in milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;

    /// Reads the control document. The read must reflect every acknowledged write.
    fn read(&mut self) -> Result<Option<Stored>, Error>;

    /// Replaces the control document by `next`, with a compare-and-set against `before`, the
    /// document that was last read or written. Creates the document if `before` is `None`. Returns
    /// false if a different document is stored.
    fn replace(
        &mut self,
        before: Option<&Stored>,
        next: &Stored,
        commit: Commit,
    ) -> Result<bool, Error>;

    /// Returns whether the incarnation `name`, which the control document lists, exists in the
    /// target.
    fn exists(&mut self, view: usize, name: &str) -> Result<bool, Error>;

    /// Creates an incarnation for a view, even when the snapshot has no rows, and returns its name.
    /// `next` is the checkpoint that will be written.
    fn create(&mut self, view: usize, info: &Info, next: &str) -> Result<String, Error>;

    /// Writes all rows of the batch, and returns once every request has succeeded. `places` is
    /// indexed by view, and is `Some` for each view that may have rows.
    fn send<B: Batch>(&mut self, batch: &mut B, places: &[Option<Place>]) -> Result<(), Unsent>;

    /// Deletes a new incarnation after its batch has failed. The checkpoint was not sent, so no
    /// control document will ever list the incarnation. Without this method, each failed attempt at
    /// a snapshot leaves an incarnation behind. Errors can be ignored, because maintenance deletes
    /// leftovers later. Do nothing if a late write would recreate the incarnation.
    fn discard(&mut self, name: &str) {
        let _ = name;
    }

    /// Switches readers to the active incarnations. Implement this if writing the control document
    /// does not switch them by itself. It is called after the control document is read or written,
    /// and must do nothing if readers already use the active incarnations.
    fn show(&mut self) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the error to report when the current control document lists an incarnation that does
    /// not exist.
    fn gone(&mut self, view: usize, name: &str) -> Error;

    /// Returns the error to report when a view was loaded, but has no incarnation in the control
    /// document.
    fn unnamed(&self, view: usize) -> Error;
}

/// Reads the checkpoint when the sink opens, and checks that all active incarnations exist. Without
/// this check, a missing incarnation would go unnoticed until its view changes.
///
/// # Errors
/// Returns any error of the target.
pub fn open<T: Target>(target: &mut T) -> Result<Option<String>, Error> {
    let mut found = checkpoint(target)?;
    for _ in 0..MAX_OPEN_ATTEMPTS {
        let Some((view, name)) = first_missing(target)? else {
            return Ok(found);
        };
        match missing(target, view, &name) {
            // Another worker has changed the control document meanwhile, so check its incarnations.
            Error::Conflict(newer) => found = newer,
            error => return Err(error),
        }
        target.show()?;
    }
    Err(Error::retryable(
        "changing",
        "other workers keep replacing what this sink has written",
    ))
}

fn first_missing<T: Target>(target: &mut T) -> Result<Option<(usize, String)>, Error> {
    let active = target.control().incarnations().active.into_iter();
    for (view, name) in active.enumerate() {
        if let Some(name) = name
            && !target.exists(view, &name)?
        {
            return Ok(Some((view, name)));
        }
    }
    Ok(None)
}

/// Reads the control document, switches readers to its active incarnations, and returns its
/// checkpoint.
///
/// # Errors
/// Returns any error of the target.
pub fn checkpoint<T: Target>(target: &mut T) -> Result<Option<String>, Error> {
    read(target)?;
    target.show()?;
    Ok(text(target))
}

fn read<T: Target>(target: &mut T) -> Result<(), Error> {
    let stored = target.read()?;
    target.control().set(stored);
    Ok(())
}

fn text<T: Target>(target: &mut T) -> Option<String> {
    target.control().text().map(str::to_owned)
}

/// Returns the error to report when the incarnation `name` is listed in the cached control document
/// but does not exist. Rereads the control document to distinguish a conflict with another worker
/// from lost data.
pub fn missing<T: Target>(target: &mut T, view: usize, name: &str) -> Error {
    let known = text(target);
    if let Err(error) = read(target) {
        return error;
    }
    let found = text(target);
    match found == known {
        true => target.gone(view, name),
        // The checkpoint has changed: either another worker has retired the incarnation, or both
        // the incarnation and the control document were deleted.
        false => Error::Conflict(found),
    }
}

/// Writes a batch and replaces the checkpoint `expected` by `next`, as
/// [`Sink::write`](crate::Sink::write) must.
///
/// # Errors
/// Returns [`Error::Conflict`] if a checkpoint other than `expected` is stored, or any error of the
/// target.
pub fn write<T: Target, B: Batch>(
    target: &mut T,
    batch: &mut B,
    expected: Option<&str>,
    next: &str,
) -> Result<(), Error> {
    // The cached incarnations are valid only for the checkpoint `expected`, so reread the control
    // document if the cached checkpoint differs. A fenced worker also stops here, before it writes
    // a row.
    if target.control().text() != expected {
        let found = checkpoint(target)?;
        if found.as_deref() != expected {
            return Err(Error::Conflict(found));
        }
    }
    let info = batch.info();
    let mut created = Vec::new();
    let incarnations = match send(target, batch, &info, next, &mut created) {
        Ok(incarnations) => incarnations,
        Err(error) => {
            created.iter().for_each(|name| target.discard(name));
            return Err(error);
        }
    };
    // The host only prepares a repair; see `mz:prepares-repairs`.
    if info.is_repair() && expected == Some(next) {
        return Ok(());
    }
    let is_first_claim = info.committed.is_none() && info.upper == info.lower;
    let commit = Commit {
        frontier: (!is_first_claim).then_some(info.upper),
        at_ms: target.now_ms(),
    };
    let next = Stored {
        text: next.to_owned(),
        incarnations,
    };
    let before = target.control().stored().cloned();
    if target.replace(before.as_ref(), &next, commit)? {
        target.control().set(Some(next));
        return target.show().map_err(into_unknown);
    }
    // The compare-and-set failed. Either another worker has written its checkpoint, or our request
    // was sent twice and the first copy succeeded.
    let found = checkpoint(target).map_err(into_unknown)?;
    match found.as_deref() == Some(&next.text) {
        true => Ok(()),
        false => Err(Error::Conflict(found)),
    }
}

/// Creates the incarnations for the snapshots of a batch, and sends its rows. Returns the
/// incarnations to store with the checkpoint.
fn send<T: Target, B: Batch>(
    target: &mut T,
    batch: &mut B,
    info: &Info,
    next: &str,
    created: &mut Vec<String>,
) -> Result<Incarnations, Error> {
    let mut incarnations = target.control().incarnations();
    let fresh = fresh_views(target, info, &incarnations)?;
    for &view in &fresh {
        let name = target.create(view, info, next)?;
        created.push(name.clone());
        incarnations.switch(view, name, target.now_ms());
    }
    if info.rows > 0 {
        let place = |(view, active): (usize, &Option<String>)| {
            let name = active.clone()?;
            let is_new = fresh.contains(&view);
            Some(Place { name, is_new })
        };
        let places: Vec<_> = incarnations.active.iter().enumerate().map(place).collect();
        match target.send(batch, &places) {
            Ok(()) => {}
            Err(Unsent::Error(error)) => return Err(error),
            Err(Unsent::Missing(view)) => return Err(missing_place_error(target, view, &places)),
        }
    }
    Ok(incarnations)
}

fn missing_place_error<T: Target>(target: &mut T, view: usize, places: &[Option<Place>]) -> Error {
    match places.get(view).and_then(Option::as_ref) {
        None => target.unnamed(view),
        // The error is retryable because the next attempt creates a new incarnation.
        Some(place) if place.is_new => Error::retryable(
            "no-incarnation",
            format!("`{}` was deleted while a snapshot was loading", place.name),
        ),
        Some(place) => missing(target, view, &place.name),
    }
}

/// Returns the indexes of the views that need a new incarnation. A view needs one if the batch has
/// a snapshot of it. Before the first commit, so does any view without an incarnation.
fn fresh_views<T: Target>(
    target: &mut T,
    info: &Info,
    known: &Incarnations,
) -> Result<Vec<usize>, Error> {
    let mut fresh = Vec::new();
    for (view, active) in known.active.iter().enumerate() {
        let is_first = info.committed.is_none() && info.upper > info.lower && active.is_none();
        if is_first || info.snapshot_of.contains(&(view as u32)) {
            fresh.push(view);
        } else if active.is_none()
            // A batch without data needs no incarnation: it only changes the checkpoint, for
            // example to request a snapshot.
            && info.upper > info.lower
            && info.committed.is_some()
            && target.control().stored().is_some()
        {
            return Err(target.unnamed(view));
        }
    }
    match info.snapshot_of.iter().max() {
        Some(&view) if view as usize >= known.active.len() => Err(Error::permanent(
            "malformed-batch",
            "the batch is a snapshot of an unknown view",
        )),
        _ => Ok(fresh),
    }
}

/// Turns a retryable error into [`Error::Unknown`], for use after the checkpoint was sent. The
/// write may have committed, so the host must read the checkpoint back.
fn into_unknown(error: Error) -> Error {
    match error {
        Error::Retryable(failure) => Error::Unknown(Failure {
            message: format!("after the checkpoint was written: {}", failure.message),
            ..failure
        }),
        other => other,
    }
}
